"""What a mirror costs, and how long PostgreSQL is away when its host dies.

    python -m benchmarks.mirrors [--small 1024] [--large 10240] [--seconds 30] [--deaths 3]

Three managers have a pool in a file each.  `pgbench` runs on the engine's disk and in the pool by
turns, and then under a mirror of 10 s.  For the rounds, the database's volume gets `--small` and
then `--large` MiB of random data, of which 8 MiB are overwritten in each interval.

A client on another host commits a row five times a second, while the database's host loses its
power: `--deaths` times with the mirror, and once with only a backup.

Needs btrfs-progs, restic, and four times `--large` on the disk.
"""

import contextlib
import hmac
import itertools
import os
import re
import sys
import tempfile
import time
from collections.abc import Iterator
from datetime import datetime
from pathlib import Path
from typing import Any

from benchmarks.peers import Member, arguments, cut_power, dockerd, form, hosts, swarmd_on, until
from swarmd.linux import programs
from tools.images import bases, oci
from tools.lab.lab import Lab

IMAGE = "bench.invalid/postgres:debian"
INTERVAL_S = 10
CHANGED_MIB = 8
_DATA = "/var/lib/postgresql/data"
_PASSWORD = os.urandom(16).hex()
_LONGEST_S = 1800.0
_ENV = (
    f"--env=POSTGRES_PASSWORD={_PASSWORD}",
    f"--env=PGPASSWORD={_PASSWORD}",
    "--env=PGUSER=postgres",
)
_INSERT = "insert into rows default values returning id, extract(epoch from clock_timestamp())"
_CLIENT = f"while :; do timeout 1 psql -qAt -h $0 -c '{_INSERT}' 2>/dev/null; sleep 0.2; done"


class Database:
    """The slot db.1 on three managers."""

    def __init__(self, lab: Lab, folder: Path) -> None:
        self.lab = lab
        self.folder = folder
        self.members = [swarmd_on(lab, number) for number in (1, 2, 3)]
        #: the host on which commands run; it is never the one that dies
        self.desk = self.members[0]

    def swarmd(self, *argv: str, on: Member | None = None) -> str:
        """A command's output."""
        command = [sys.executable, "-m", "swarmd", *argv]
        return self.lab.run((on or self.desk).host, command, longest_s=_LONGEST_S)

    def docker(self, member: Member, *argv: str) -> str:
        """The same for a host's engine."""
        command = [
            str(Path(dockerd()).with_name("docker")),
            "--host=unix:///run/docker.sock",
            *argv,
        ]
        return self.lab.run(member.host, command, longest_s=_LONGEST_S)

    def prepare(self, pool_mib: int) -> None:
        """Form the swarm, and make the pools."""
        (self.folder / "image.tar").write_bytes(oci.archive(bases.postgres(), IMAGE))
        (self.folder / "password").write_text(_PASSWORD)
        form(self.members, managers=3)
        for member in self.members:
            self.docker(member, "load", "-qi", str(self.folder / "image.tar"))
            self.swarmd("volume", "pool", "create", f"--size={pool_mib}M", on=member)

    def create(self) -> None:
        """Start the service, with its mirror."""
        health = ("--health-cmd=pg_isready -h 127.0.0.1", "--health-start-interval=500ms")
        self.swarmd(
            *("service", "create", "--name=db", "--no-resolve-image", "--publish=5432:5432"),
            *(*health, "--health-start-period=5m", *_ENV, "--update-monitor=1s"),
            *(f"--mount=type=volume,source=data,target={_DATA},per=slot", "--pull-policy=never"),
            *(f"--mirror={INTERVAL_S}s", "--failover-max-loss=10m", IMAGE),
        )
        self.client("psql", "-c", "create table rows (id serial, at float default 0)")

    def client(self, *argv: str) -> str:
        """Run one of PostgreSQL's programs against the service."""
        flags = ("--rm", "--network=host", *_ENV, f"--env=PGHOST={self.desk.address}")
        return self.docker(self.desk, "run", *flags, f"--entrypoint={argv[0]}", IMAGE, *argv[1:])

    def list_work(self) -> Any:
        """`GET /swarmd/operations`."""
        return self.desk.api().record("GET", "/swarmd/operations")

    def find_home(self) -> Member:
        """The host that has the slot."""
        (home,) = self.list_work()["Homes"]
        node: Any = self.desk.api().record("GET", f"/nodes/{home['NodeID']}")
        return next(m for m in self.members if m.host == node["Description"]["Hostname"])

    def locate(self, member: Member, name: str) -> str:
        """A path below a host's engine, as that host sees it."""
        return f"{self.lab.host_folder(member.host)}/docker/{name}"

    def await_copy(self) -> None:
        """Until the mirror has all that was written so far."""
        now = time.time()  # noqa: TID251 - the hosts share this clock

        def is_copied() -> bool:
            times = [mirror["Time"] for mirror in self.list_work().get("Mirrors", ())]
            return any(at and datetime.fromisoformat(at).timestamp() > now for at in times)

        until(is_copied, _LONGEST_S, 0.5)

    def await_fence(self) -> None:
        """Until the home may die."""

        def is_fenced() -> bool:
            text = self.swarmd("service", "explain", "db")
            return "fails over once" in text and "could not fail over" not in text

        until(is_fenced, _LONGEST_S, 1.0)


def _parse_rate(output: str) -> float:
    rates = re.findall(r"tps = ([\d.]+)", output)
    if not rates:  # pgbench counts the time in which it connects, and still exits with 0
        raise SystemExit(f"pgbench has finished no transaction: raise --seconds\n{output}")
    return float(rates[-1])


def _run_pgbench(database: Database, directory: str, seconds: int) -> float:
    """Transactions per second of a new server, without swarmd."""
    member = database.desk
    database.lab.run(member.host, ["mkdir", directory])
    server = database.docker(
        member, "run", "-d", *_ENV, f"--volume={directory}:{_DATA}", IMAGE
    ).strip()
    script = "until pg_isready -qh 127.0.0.1; do sleep 1; done; pgbench -qis 10"
    output = database.docker(
        member, "exec", server, "sh", "-c", f"{script}; pgbench -c4 -T{seconds}"
    )
    database.docker(member, "rm", "-f", server)
    database.lab.run(member.host, ["rm", "-rf", directory])
    return _parse_rate(output)


def compare_pgbench(database: Database, seconds: int, rounds: int) -> None:
    """The pool against the engine's disk, and a mirrored service against one that is only in the pool."""
    places = [database.locate(database.desk, name) for name in ("bench", "volumes-pool/bench")]
    for _ in range(rounds):
        plain, pooled = (_run_pgbench(database, place, seconds) for place in places)
        print(
            f"pgbench: {plain:.0f} tps, in the pool {pooled:.0f} tps: {pooled / plain:.2f} x",
            flush=True,
        )
    database.client("pgbench", "-qis", "10")
    for _ in range(rounds):
        rates = []
        for interval in ("1h", f"{INTERVAL_S}s"):
            flags = (f"--mirror={interval}", "--failover-max-loss=2h", "--no-resolve-image", "-d")
            database.swarmd("service", "update", *flags, "db")
            time.sleep(INTERVAL_S)
            rates.append(_parse_rate(database.client("pgbench", "-c4", f"-T{seconds}")))
        idle, mirrored = rates
        print(
            f"without rounds {idle:.0f} tps, with them {mirrored:.0f} tps: {mirrored / idle:.2f} x",
            flush=True,
        )


def _read_costs(database: Database) -> tuple[float, int]:
    """The CPU seconds of the daemons with their programs, and the bytes that the hosts have received."""
    ticks = received = 0
    for member in database.members:
        process = Path(f"/proc/{member.process.pid()}")
        ticks += sum(map(int, (process / "stat").read_text().rsplit(")", 1)[1].split()[11:15]))
        received += int(re.findall(r"eth0: *(\d+)", (process / "net/dev").read_text())[0])
    return ticks / os.sysconf("SC_CLK_TCK"), received


def measure_rounds(database: Database, sizes_mib: tuple[int, int], rounds: int) -> None:
    """The same changes, in a small volume and in a large one."""
    home = database.find_home()
    filled_mib = 0
    ballast = database.locate(home, "volumes/data-1/_data/ballast")

    def write(at_mib: int, count_mib: int) -> None:
        operands = (f"of={ballast}", f"seek={at_mib}", f"count={count_mib}", "conv=notrunc,fsync")
        database.lab.run(
            home.host, ["dd", "if=/dev/urandom", "bs=1M", *operands], longest_s=_LONGEST_S
        )

    for size_mib in sizes_mib:
        write(filled_mib, size_mib - filled_mib)
        filled_mib = size_mib
        database.await_copy()
        cpu_s, received = _read_costs(database)
        for number in range(rounds):
            write(number * size_mib // rounds, min(CHANGED_MIB, size_mib // rounds))
            database.await_copy()
        later_s, later = _read_costs(database)
        print(
            f"a round with {size_mib} MiB: {(later_s - cpu_s) / rounds:.2f} CPU s, "
            f"{(later - received) / rounds / (1 << 20):.1f} MiB received",
            flush=True,
        )


@contextlib.contextmanager
def _write_rows(database: Database) -> Iterator[list[tuple[int, float]]]:
    """Each confirmed row with its time.  The list is filled when a later row than any gap is in."""
    desk = database.desk
    rows = list[tuple[int, float]]()
    flags = ("-d", "--network=host", *_ENV, "--entrypoint=sh", IMAGE, "-c", _CLIENT, desk.address)
    client = database.docker(desk, "run", *flags).strip()

    def read() -> list[tuple[int, float]]:
        found = re.findall(
            r"^(\d+)\|([\d.]+)$", database.docker(desk, "logs", client), re.MULTILINE
        )
        return [(int(number), float(at)) for number, at in found]

    until(lambda: bool(read()), _LONGEST_S, 0.5)
    yield rows
    now = time.time()  # noqa: TID251 - the hosts share this clock
    until(lambda: read()[-1][1] > now, _LONGEST_S, 1.0)
    rows += read()
    database.docker(desk, "rm", "-f", client)


def _find_longest_gap(rows: list[tuple[int, float]]) -> tuple[float, float]:
    times = [at for _, at in rows]
    return max(itertools.pairwise(times), key=lambda pair: pair[1] - pair[0])


def measure_move(database: Database) -> None:
    """To the mirror's node."""
    database.await_copy()
    with _write_rows(database) as rows:
        began = time.perf_counter()
        database.swarmd("volume", "move", "db.1")
        took_s = time.perf_counter() - began
    before, after = _find_longest_gap(rows)
    print(f"a move: {took_s:.1f} s, without writes for {after - before:.1f} s", flush=True)


def measure_death(database: Database, what: str, pause_s: float) -> None:
    """From the last confirmed row before the power cut to the first one after it."""
    home = database.find_home()
    database.desk = next(member for member in database.members if member is not home)
    database.await_fence()
    with _write_rows(database) as rows:
        time.sleep(pause_s)
        cut_power(database.lab, home.host)
    before, after = _find_longest_gap(rows)
    stored = set(database.client("psql", "-Atc", "select id from rows").split())
    reused = {number for number, at in rows if at >= after}
    lost = [
        at
        for number, at in rows
        if at <= before and (str(number) not in stored or number in reused)
    ]
    print(
        f"{what}: away {after - before:.1f} s, lost {before - min(lost, default=before):.1f} s",
        flush=True,
    )
    database.lab.heal(home.host)
    database.lab.poweron(home.host)
    home.start()


def measure_backup(database: Database) -> None:
    """A fail-over without the mirror, and the bare restore of the same backup."""
    store = database.folder / "store"
    store.mkdir()
    database.swarmd("secret", "create", "store", str(database.folder / "password"))
    database.swarmd("swarm", "update", f"--backup-to={store}", "--backup-secret=store")
    flags = (
        "--label-rm=swarmd.mirror",
        "--backup=@yearly",
        "--backup-mode=live",
        "--move-after=35s",
    )
    database.swarmd("service", "update", "--no-resolve-image", "-d", *flags, "db")
    database.swarmd("volume", "backup", "db.1")
    measure_death(database, "from a backup, after 35 s", 0)
    (restore,) = (op for op in database.list_work()["Operations"] if op["Action"] == "restore")
    log = (database.lab.host_folder(restore["Node"]) / "swarmd.log").read_text()
    began = re.findall(r"^(\S+) .*operation=restore of db.1 phase=online", log, re.MULTILINE)[-1]
    took = datetime.fromisoformat(restore["Since"]) - datetime.fromisoformat(began).astimezone()
    password = hmac.digest(_PASSWORD.encode(), b"db", "sha256").hex()
    restic = ["env", f"RESTIC_PASSWORD={password}", programs.find("restic"), "--no-cache"]
    restic += [f"--repo={store}/services/db", "--retry-lock=5m"]
    # The swarm may be tidying the repository.  Wait for that before the clock starts.
    database.lab.run(database.desk.host, [*restic, "snapshots"], longest_s=_LONGEST_S)
    script = '"$@" --target "$0" && sync --file-system "$0"'
    argv = ["sh", "-c", script, str(database.folder / "restored"), *restic]
    began_s = time.perf_counter()
    database.lab.run(database.desk.host, [*argv, "restore", "latest"], longest_s=_LONGEST_S)
    bare_s = time.perf_counter() - began_s
    print(
        f"its restore: {took.total_seconds():.1f} s, bare {bare_s:.1f} s: {took.total_seconds() / bare_s:.2f} x"
    )


def main() -> None:
    """Run and print."""
    options = arguments(__doc__, small=1024, large=10240, seconds=30, rounds=3, deaths=3)
    with tempfile.TemporaryDirectory() as folder, hosts(3) as lab:
        database = Database(lab, Path(folder))
        database.prepare(options.large * 6 // 5 + 2048)
        database.create()
        compare_pgbench(database, options.seconds, options.rounds)
        measure_rounds(database, (options.small, options.large), options.rounds)
        measure_move(database)
        home = database.find_home()
        ballast = database.locate(home, "volumes/data-1/_data/ballast")
        lab.run(home.host, ["truncate", f"--size={options.small}M", ballast])
        for number in range(options.deaths):
            database.await_copy()
            measure_death(database, "with a mirror", INTERVAL_S * (number + 0.9) / options.deaths)
        measure_backup(database)


if __name__ == "__main__":
    main()
