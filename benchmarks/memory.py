"""Memory of all that swarmd runs on an installed host, and of its daemons after churn.

    python -m benchmarks.memory [--updates 3000] [--services 300] [--tasks 60] [--idle 10]

First the package on Debian 12 with systemd: a manager and a worker, with a route, a published port
and a floating address.  The figure is the proportional set size of each unit's processes, in which
a page that several processes share counts once.

Then the resident memory of two daemons from the checkout, idle and after so many updates of one
service's labels, services created and removed, and containers started and ended on both nodes: an
hour of a busy cluster in a minute or two.  `peak` is the largest it ever was, and `anonymous` leaves
out the mapped files.  The figure of the engine in swarm mode includes the engine.
"""

import contextlib
import io
import re
import tempfile
import time
from collections import Counter
from fnmatch import fnmatch
from functools import partial
from pathlib import Path

from benchmarks.peers import (
    Api,
    Member,
    arguments,
    engine_on,
    form,
    hosts,
    running_hosts,
    sleeper,
    swarmd_on,
    until,
)
from tests.real.debian_hosts import FLOATING_ADDRESS, DebianHost, boot_site
from tests.real.packages import newest
from tests.real.swarm import WEB
from tools.lab.busybox import busybox_tar

IDLE_S = 10.0
#: Tasks of a service that comes and goes.
TASKS = 20
#: The units of swarmd, and those of the packages that it brings.
_UNITS = ("swarmd*.service", "haproxy.service", "keepalived.service")
#: The fields of a process's status that a row shows.
_COLUMNS = ("VmRSS", "VmHWM", "RssAnon")


def mebibytes(member: Member) -> tuple[float, float]:
    """Resident now, and at most."""
    status = _read_status(member)
    return _field(status, "VmRSS"), _field(status, "VmHWM")


def _read_status(member: Member) -> str:
    pid = member.process.pid()
    assert pid is not None, "it has died"
    return Path(f"/proc/{pid}/status").read_text()


def _field(status: str, name: str) -> float:
    found = re.search(rf"^{name}:\s+(\d+) kB$", status, re.MULTILINE)
    assert found
    return int(found[1]) / 1024


def update(api: Api, count: int) -> None:
    """Write a service's labels so many times."""
    for number in range(count):
        found = api.record("GET", "/services/updated")
        version = found["Version"]
        assert isinstance(version, dict)
        spec = {**sleeper("updated", 0), "Labels": {"number": str(number)}}
        api.ask("POST", f"/services/{found['ID']}/update?version={version['Index']}", spec)


def come_and_go(api: Api, count: int, replicas: int) -> None:
    """Create so many services, one after the other, wait until they run, and remove each."""
    for number in range(count):
        name = f"passing{number}"
        api.ask("POST", "/services/create", sleeper(name, replicas))
        if replicas:
            until(partial(_runs, api, name, replicas))
        api.ask("DELETE", f"/services/{name}")


def _runs(api: Api, service: str, replicas: int) -> bool:
    return len(running_hosts(api, service)) == replicas


def row(what: str, members: list[Member]) -> None:
    statuses = map(_read_status, members)
    figures = [_field(status, name) for status in statuses for name in _COLUMNS]
    print(f"{what:56}" + "".join(f"{figure:10.1f}" for figure in figures), flush=True)


def read_units(host: DebianHost) -> Counter[str]:
    """The PSS in MiB of each of `_UNITS` that has a process."""
    sizes = Counter[str]()
    for line in host.run("ps", "-e", "--no-headers", "-o", "pid,unit:80").splitlines():
        pid, unit = line.split()
        if any(fnmatch(unit, pattern) for pattern in _UNITS):
            is_gone, rollup = host.tried("cat", f"/proc/{pid}/smaps_rollup")
            sizes[unit] += 0 if is_gone else _field(rollup, "Pss")
    return sizes


def measure_installed(idle_s: float) -> None:
    """Install a manager and a worker, let them serve, and print their units."""
    with (
        tempfile.TemporaryDirectory() as folder,
        contextlib.redirect_stdout(io.StringIO()),
        boot_site(Path(folder), "bookworm") as site,
    ):
        package = site.install_command(newest())
        nodes = site.hosts[:2]
        site.swarmd("node", "add", "--install-engine", "--package", package, *site.logins[:2])
        for host in nodes:
            host.run("docker", "import", "-", "busybox:latest", data=busybox_tar())
        flags = "--quiet --no-resolve-image --mode=global --route=web.test:80 --publish=8080:80"
        site.swarmd("network", "create", "web")
        site.swarmd(
            "service", "create", *flags.split(), "--network=web", "busybox", "sh", "-c", WEB
        )
        site.swarmd("swarm", "update", "--floating-address", FLOATING_ADDRESS)
        site.await_holder()
        for host in nodes:
            route = ("-kf", "--connect-to", f"::{host.address}:", "https://web.test")
            site.laptop.run("curl", "--retry", "5", "--retry-all-errors", *route)
        time.sleep(idle_s)
        manager, worker = map(read_units, nodes)
    print(f"{'PSS in MiB, installed':56}{'manager':>10}{'worker':>10}")
    for unit in sorted(manager | worker):
        print(f"{unit:56}{manager[unit]:10.1f}{worker[unit]:10.1f}")
    print(f"{'together':56}{manager.total():10.1f}{worker.total():10.1f}\n", flush=True)


def main() -> None:
    """Run and print."""
    options = arguments(__doc__, updates=3_000, services=300, tasks=60, idle=IDLE_S)
    measure_installed(options.idle)
    titles = ("manager", "peak", "anonymous", "worker", "peak", "anonymous")
    print(f"{'MiB':56}" + "".join(f"{title:>10}" for title in titles))
    with hosts(2) as lab:
        members = [swarmd_on(lab, number) for number in (1, 2)]
        form(members, managers=1)
        time.sleep(options.idle)
        row("swarmd, idle", members)
        api = members[0].api()
        api.ask("POST", "/services/create", sleeper("updated", 0))
        update(api, options.updates)
        row(f"after {options.updates} updates", members)
        come_and_go(api, options.services, 0)
        row(f"after {options.services} services created and removed", members)
        come_and_go(api, max(1, options.tasks // TASKS), min(options.tasks, TASKS))
        row(f"after {options.tasks} containers started and ended", members)
        time.sleep(options.idle)
        row("idle again", members)
    with hosts(2) as lab:
        members = [engine_on(lab, number) for number in (1, 2)]
        form(members, managers=1)
        time.sleep(options.idle)
        row("the engine in swarm mode, idle (the engine included)", members)


if __name__ == "__main__":
    main()
