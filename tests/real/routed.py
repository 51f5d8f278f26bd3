"""A service behind a route, and clients of routes on a host outside the swarm."""

import json
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

import msgspec

from tests.real.swarm import DockerError, RealSwarm
from tools.lab.waits import stretch

OUTSIDE = 4
_HERE = Path(__file__).parent


def swarmd(swarm: RealSwarm, *argv: str, text: str = "") -> str:
    command = [sys.executable, "-m", "swarmd", "-H", swarm.daemons[1].url, *argv]
    done = subprocess.run(
        command, input=text, capture_output=True, text=True, timeout=stretch(120), check=False
    )
    if done.returncode and argv[0] != "doctor":
        raise DockerError(done.stdout + done.stderr)
    return done.stdout + done.stderr


def create(swarm: RealSwarm, name: str, *options: str, server: str = "route_server.py") -> None:
    trees = dict.fromkeys(("/usr", "/lib", "/lib64", sys.base_prefix, str(_HERE)))
    mounts = [f"--mount=type=bind,src={tree},dst={tree},ro" for tree in trees]
    check = ("--health-cmd", "test -e /ready", "--health-interval", "1m")
    start = ("--health-start-period", "1m", "--health-start-interval", "300ms")
    program = (str(Path(sys.executable).resolve()), "-S", str(_HERE / server), name)
    argv = ("service", "create", "-d", "--name", name, *mounts, *check, *start, *options)
    swarmd(swarm, *argv, "busybox", *program)


class Client:
    """curl on the host outside."""

    def __init__(self, swarm: RealSwarm, ca: Path) -> None:
        self.swarm = swarm
        self.ca = ca

    def ask(self, url: str, *options: str, node: int = 1) -> tuple[int, str]:
        argv = ["curl", "-q", "-s", "--noproxy", "*", "-m30", "--cacert", str(self.ca), *options]
        argv += ["--connect-to", f"::{self.swarm.ip(node)}:", "-w", "%{http_code}", url]
        said = self.swarm.lab.run(self.swarm.host(OUTSIDE), ["sh", "-c", '"$@"; true', "-", *argv])
        return int(said[-3:]), said[:-3]

    def told(self, url: str, *options: str, node: int = 1) -> dict[str, str]:
        status, body = self.ask(url, *options, node=node)
        assert status == 200, body
        return dict(json.loads(body))

    def awaits(self, status: int, url: str, *options: str) -> None:
        for node in self.swarm.numbers:
            self.swarm.eventually(
                f"{url} gives {status} on node {node}",
                lambda node=node: self.ask(url, *options, node=node)[0] == status,
            )


def shop_site(swarm: RealSwarm, ca: Path, replicas: int) -> Client:
    """`web` answers shop.test on all nodes, and `api` its path /api from the first host."""
    hosts = ("--route=shop.test:8000", "--route=*.shop.test:8000")
    # The time-out also ends an `idle_connection`, which must outlast a slow test.
    create(swarm, "web", f"--replicas={replicas}", "--route-timeout=5m", *hosts)
    place = f"--constraint=node.hostname=={swarm.host(1)}"
    create(swarm, "api", "--route=shop.test/api:8000", "--route-strip-path", place)
    swarm.settled("web", replicas)
    swarm.settled("api", 1)
    client = Client(swarm, ca)
    ca.write_text(swarmd(swarm, "route", "ca"))
    client.awaits(200, "https://shop.test/")
    client.awaits(200, "https://shop.test/api")
    return client


_IDLE = """
import http.client, socket, ssl, sys
connection, tls = http.client.HTTPConnection("shop.test"), ssl.create_default_context(cafile=sys.argv[1])
connection.sock = tls.wrap_socket(socket.create_connection((sys.argv[2], 443), 30), server_hostname="shop.test")
for _ in sys.stdin:
    connection.request("GET", "/")
    answer = connection.getresponse()
    answer.read()
    print(answer.status, "closed" if answer.will_close else "kept", flush=True)
"""


@contextmanager
def idle_connection(client: Client) -> Iterator[Callable[[], str]]:
    """Each call asks `shop_site` on the same connection, as a browser does after a pause."""
    swarm = client.swarm
    argv = [sys.executable, "-S", "-c", _IDLE, str(client.ca), swarm.ip(1)]
    command = swarm.lab.command(swarm.host(OUTSIDE), argv)
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as one:

        def ask() -> str:
            print(file=one.stdin, flush=True)
            assert one.stdout is not None
            return one.stdout.readline().strip()

        yield ask


class Seen(msgspec.Struct):
    """What `route_clients` saw."""

    answered: dict[str, int] = {}
    lost: list[str] = []


@contextmanager
def asking(client: Client) -> Iterator[Seen]:
    """Clients ask `shop_site` on every node meanwhile; then the result is filled in."""
    swarm = client.swarm
    seen = Seen()
    argv = [sys.executable, "-S", str(_HERE / "route_clients.py"), str(client.ca), "shop.test"]
    command = swarm.lab.command(swarm.host(OUTSIDE), [*argv, *map(swarm.ip, swarm.numbers)])
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as clients:
        assert clients.stdout is not None
        assert clients.stdout.readline() == b"asking\n"
        yield seen
        result = json.loads(clients.communicate(timeout=stretch(60))[0])
    seen.answered = result["answered"]
    seen.lost = result["lost"]
