"""Two ledgers on a host with systemd, each with a client that keeps its connection.

`guarded` fails over and `plain` does not.  They share a host, so each fault strikes both.
"""

import contextlib
import itertools
import socket
import threading
import time

from tests.real.debian_hosts import boot_site
from tests.real.packages import newest
from tests.real.shop_load import Street
from tools.lab.busybox import busybox_tar

PORTS = {"guarded": 5001, "plain": 5002}
SERVER = (
    "echo 'while read row; do echo $row >>/data/rows && sync /data/rows && echo $row || exit; done'"
    " >/serve; exec nc -ll -p 5000 -e sh /serve"
)
POOL = "/var/lib/docker/volumes-pool"
#: The two clients time out and connect again at different moments.
NOISE_S = 4.0


class Client:
    """Writes five rows a second through one connection, and opens another only after a failure."""

    def __init__(self, address: str, port: int) -> None:
        self._target = (address, port)
        self.confirmed = {}
        self.is_done = threading.Event()

    def run(self) -> None:
        rows = map(str, itertools.count())
        while not self.is_done.wait(0.2):
            with contextlib.suppress(OSError), socket.create_connection(self._target, 2) as kept:
                answers = kept.makefile()
                while not self.is_done.wait(0.2):
                    kept.sendall(f"{(row := next(rows))}\n".encode())
                    if answers.readline().strip() != row:
                        break
                    self.confirmed[row] = time.perf_counter()

    def measure_outage(self, since: float) -> float:
        times = [since, *(at for at in list(self.confirmed.values()) if at > since)]
        return max(b - a for a, b in itertools.pairwise([*times, time.perf_counter()]))


class Trial:
    """The slots begin on h2, and the clients come through h3."""

    def __init__(self, site) -> None:
        self.site = site
        (self.leader, self.home, self.entrance) = site.hosts
        self.clients = {name: Client(self.entrance.address, port) for name, port in PORTS.items()}

    def await_protection(self) -> None:
        def is_protected() -> bool:
            said = self.site.try_swarmd("service", "explain", "guarded")[1]
            is_ready = "fails over once h2" in said and "could not fail over" not in said
            is_ready &= "is mirrored to" in self.site.try_swarmd("service", "explain", "plain")[1]
            return is_ready and all(c.measure_outage(time.perf_counter() - 3) < 2 for c in clients)

        clients = self.clients.values()
        self.site.laptop.eventually("the slot could fail over", is_protected, 180)
        self.site.try_swarmd("swarm", "transfer-leadership", "h1")
        time.sleep(6)

    def await_rows(self, timeout_s: float, *names: str) -> None:
        clients = [self.clients[name] for name in names or PORTS]
        self.site.laptop.eventually(
            "rows are confirmed",
            lambda: all(c.measure_outage(time.perf_counter() - 3) < 1 for c in clients),
            timeout_s,
        )

    def measure_outages(self, title: str, since: float) -> dict[str, float]:
        outages = {name: client.measure_outage(since) for name, client in self.clients.items()}
        print(f"{title}: {outages}")  # noqa: T201
        return outages

    def bring_home(self, *names: str) -> None:
        for move in (("volume", "move", name, "h2") for name in names or PORTS):
            self.site.laptop.eventually(
                "the slot is back", lambda move=move: self.site.try_swarmd(*move)[0] == 0
            )

    def list_containers(self) -> str:
        return self.home.run("docker", "ps", "--quiet", "--filter=label=com.docker.swarm.task")

    def check_survives(self, title: str, fault, afterwards_s: float) -> None:
        self.await_protection()
        before = self.list_containers()
        began = time.perf_counter()
        fault()
        time.sleep(afterwards_s)
        outages = self.measure_outages(title, began)
        assert self.list_containers() == before, title
        assert outages["guarded"] <= outages["plain"] + NOISE_S, title

    def drop(self, match: str, seconds: float) -> None:
        rules = f"table inet cut {{ chain c {{ type filter hook prerouting priority -400; {match} drop; }}; }}"
        self.home.run("nft", rules)
        time.sleep(seconds)
        self.home.run("nft", "delete table inet cut")

    def stop_for(self, seconds: float) -> None:
        self.home.run("systemctl", "stop", "swarmd")
        time.sleep(seconds)
        self.home.run("systemctl", "start", "swarmd")

    def signal(self, name: str) -> None:
        self.home.run("systemctl", "kill", "--kill-whom=main", f"--signal={name}", "swarmd")

    def check_fails_over(self, title: str, fault) -> None:
        self.await_protection()
        client = self.clients["guarded"]
        began = time.perf_counter()
        fault()
        self.site.laptop.eventually(
            "status names the pool", lambda: "its pool" in self.site.try_swarmd("status")[1], 60
        )
        self.site.laptop.eventually("it has moved", lambda: self.find_host() is not self.home, 60)
        self.await_rows(60, "guarded")
        self.measure_outages(title, began)
        lost = [client.confirmed.pop(row) for row in self.list_lost_rows()]
        assert all(at > began - 12 for at in lost), "more than two intervals"

    def find_host(self, name: str = "guarded"):
        tasks = ("service", "ps", "--filter=desired-state=running", "--format={{.Node}}", name)
        return self.site.find(self.site.try_swarmd(*tasks)[1].strip() or "h2")

    def list_lost_rows(self) -> set[str]:
        confirmed = set(self.clients["guarded"].confirmed)
        read = (
            "docker",
            "run",
            "--rm",
            "--volume=guarded:/data:ro",
            "busybox",
            "cat",
            "/data/rows",
        )
        return confirmed - set(self.find_host().run(*read).split())


def deploy(site) -> None:
    package = site.install_command(newest())
    site.swarmd("node", "add", "--install-engine", "--package", package, *site.logins)

    def prepare(host) -> None:
        host.run("swarmd", "volume", "pool", "create", "--size", "1G")
        host.run("docker", "import", "-", "busybox:latest", data=busybox_tar())

    site.on_each(prepare)
    for name, port in PORTS.items():
        site.swarmd("node", "update", f"--label-add=swarmd.home.{name}.1=yes", "h2")
        flags = ["--sticky", "--init", f"--mount=source={name},target=/data", "--mirror=5s"]
        flags += ["--failover-max-loss=2m"] if name == "guarded" else []
        create = ("service", "create", "--quiet", "--no-resolve-image", f"--name={name}")
        site.swarmd(*create, *flags, f"--publish={port}:5000", "busybox", "sh", "-c", SERVER)


@contextlib.contextmanager
def run_trial(folder):
    with boot_site(folder, "trixie", expected="swarmd.service") as site:
        deploy(site)
        trial = Trial(site)
        with Street(site.laptop.network, dict, str).threads(2) as threads:
            try:
                for client in trial.clients.values():
                    threads.submit(client.run)
                yield trial
            finally:
                for client in trial.clients.values():
                    client.is_done.set()
