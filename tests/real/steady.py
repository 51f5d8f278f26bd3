"""A service that loses nothing by itself, and clients that notice whatever the swarm loses.

The service is `steady_server`, in containers that see this machine's Python.  The clients are
`steady_clients`: one outside, which asks the published port of every node, and one in the service's
network, which asks its virtual address.
"""

import subprocess
import sys
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

import msgspec

from tests.real.swarm import BRIEFLY, SLEEP, RealSwarm
from tools.lab.waits import stretch

PORT = 8080
NETWORK = "shop"
SERVICE = "web"
WITNESS = "witness"
_INSIDE = 80
_HERE = Path(__file__).parent
_PYTHON = Path(sys.executable).resolve()
#: What Python is made of on this machine.
_TREES = ("/usr", "/lib", "/lib64", sys.base_prefix)


class Way(msgspec.Struct, frozen=True):
    """What came of the questions of one kind to one address."""

    name: str
    asked: int
    #: (seconds on the wall clock, what happened)
    lost: tuple[tuple[float, str], ...]
    #: longest time between two answers to one client
    gap_s: float = 0.0


def create_service(swarm: RealSwarm, *options: str, has_ipv6: bool = False) -> None:
    """A service in a network of its own, published by TCP and UDP, that answers once it runs."""
    ipv6 = ("--ipv6",) if has_ipv6 else ()
    swarm.docker(1, "network", "create", "--driver", "overlay", *ipv6, NETWORK)
    trees = [f"--mount=type=bind,src={t},dst={t},ro" for t in dict.fromkeys((*_TREES, str(_HERE)))]
    # Each check starts a process, so they are frequent only until the first has passed.
    check = ("--health-cmd", "test -e /ready", "--health-interval", "1m")
    check += ("--health-start-period", "1m", "--health-start-interval", "300ms")
    ports = (f"-p={PORT}:{_INSIDE}/tcp", f"-p={PORT}:{_INSIDE}/udp")
    argv = ("service", "create", "--name", SERVICE, "--network", NETWORK, *trees, *check, *ports)
    program = (str(_PYTHON), "-S", str(_HERE / "steady_server.py"), str(_INSIDE), *ipv6)
    labels = ("--label=swarmd.ipv6=yes",) if has_ipv6 else ()
    swarm.docker(1, *argv, "--stop-grace-period=20s", *labels, *options, "busybox", *program)


def create_witness(swarm: RealSwarm, number: int) -> None:
    """A container in the service's network, on one host, for clients of the virtual address."""
    place = f"--constraint=node.hostname=={swarm.host(number)}"
    argv = ("service", "create", BRIEFLY, "--name", WITNESS, "--network", NETWORK, place)
    swarm.docker(1, *argv, *SLEEP)


def virtual_ips(swarm: RealSwarm) -> list[str]:
    """The service's addresses in its network."""
    network_id = swarm.docker(1, "network", "inspect", "-f", "{{.ID}}", NETWORK).strip()
    form = "{{range .Endpoint.VirtualIPs}}{{.NetworkID}} {{.Addr}}\n{{end}}"
    lines = swarm.docker(1, "service", "inspect", "-f", form, SERVICE).splitlines()
    found = [line.split()[1].partition("/")[0] for line in lines if line.startswith(network_id)]
    assert found, lines
    return found


@contextmanager
def asking(swarm: RealSwarm) -> Iterator[list[Way]]:
    """Clients ask meanwhile, outside and beside the witness; then the list has what came of it."""
    host, inside = _beside_witness(swarm)
    swarm.add_ipv6()
    addresses = [address(number) for address in (swarm.ip, swarm.ipv6) for number in swarm.numbers]
    published = [str(PORT), *addresses]
    program = _python("steady_clients.py")
    virtual = [*inside, *program, str(_INSIDE), *virtual_ips(swarm)]
    with (
        _clients(swarm, f"{swarm.lab.prefix}4", [*program, *published]) as outside,
        _clients(swarm, host, virtual) as beside,
        _results(outside, beside) as found,
    ):
        yield found


@contextmanager
def reusing_ports(swarm: RealSwarm, number: int) -> Iterator[list[Way]]:
    """Like `asking`, with one client outside that reuses its ports to one host."""
    argv = [*_python("reusing_client.py"), str(PORT), swarm.ip(number)]
    with _clients(swarm, f"{swarm.lab.prefix}4", argv) as client, _results(client) as found:
        yield found


@contextmanager
def holding(swarm: RealSwarm, published: int, target: int) -> Iterator[list[Way]]:
    """Like `asking`, with clients that keep their connections to the service's echo server open."""
    host, inside = _beside_witness(swarm)
    program = _python("holding_client.py")
    nodes = [*program, str(published), *map(swarm.ip, swarm.numbers)]
    with (
        _clients(swarm, f"{swarm.lab.prefix}4", nodes) as outside,
        _clients(swarm, host, [*inside, *program, str(target), *virtual_ips(swarm)]) as beside,
        _results(outside, beside) as found,
    ):
        yield found


def _beside_witness(swarm: RealSwarm) -> tuple[str, list[str]]:
    """The witness's host, and the command that enters its network namespace there."""
    (witness,) = swarm.running(WITNESS)
    pid = swarm.docker(witness.place, "inspect", "-f", "{{.State.Pid}}", witness.container_id)
    return swarm.host(witness.place), ["nsenter", "-t", pid.strip(), "-n", "--"]


def _python(program: str) -> list[str]:
    return [sys.executable, "-S", str(_HERE / program)]


@contextmanager
def _results(*clients: subprocess.Popen[str]) -> Iterator[list[Way]]:
    found: list[Way] = []
    yield found
    for client in clients:
        client.terminate()
    for client in clients:
        lines = client.communicate(timeout=stretch(60))[0].splitlines()
        found += [msgspec.json.decode(line, type=Way) for line in lines]


@contextmanager
def _clients(swarm: RealSwarm, host: str, argv: Sequence[str]) -> Iterator[subprocess.Popen[str]]:
    client = swarm.lab.popen(host, argv, output=subprocess.PIPE)
    try:
        assert client.stdout is not None
        began = client.stdout.readline()
        assert began == "asking\n", began
        yield client
    finally:
        client.kill()
        client.communicate()
