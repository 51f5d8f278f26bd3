"""A move and a backup of a volume, against the bare programs.

    python -m benchmarks.volumes [--mebibytes 2048] [--files 20000] [--rounds 3] [--changes 1]

A manager and a worker pass a sticky slot with random data back and forth.  Bare rsync has swarmd's
options, pulls the same files between the same hosts, and syncs.  Each backup is the first in its
repository; bare restic's is initialised before.  swarmd's times are those of the whole command.
CPU time is that of all processes in both hosts.

In one more move, 1 % of the data is overwritten after the first copy has passed it.  `away` is from
the end of the old container to the start of the new one.  That needs a copy that takes seconds, so
`--changes 0` leaves it out.

Needs `sshd` (`make .sshd/fetched`), which runs only in the lab's hosts, and three times the data's
size on the disk.
"""

import os
import shutil
import statistics
import subprocess
import sys
import tempfile
import time
from collections import defaultdict
from collections.abc import Callable, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from datetime import datetime
from pathlib import Path
from typing import Any

from benchmarks.memory import mebibytes
from benchmarks.peers import Member, arguments, form, hosts, sum_processor_s, swarmd_on, until
from swarmd.linux import programs
from swarmd.volumes.volume_files import OPTIONS
from tests.real.sshd import find_sshd_command
from tests.real.swarm import SLEEP
from tools.lab.lab import Lab
from tools.lab.unix_http import call

VOLUME = "data-1"
_PASSWORD = os.urandom(16).hex()
_LONGEST_S = 600.0
_PING_S = 0.2
_FILES_IN_FOLDER = 200
#: The final copy compares the contents of all files that were written just before the move.
_LONG_AGO = 10**9
#: Starts sshd and rsync's daemon in a host, which has its own /etc and /run.
_SERVE = """
folder=$1 address=$2 volume=$3; shift 3
id sshd || useradd --system sshd
usermod --shell /bin/sh root  # bash would read the slow .bashrc of this machine
mkdir -p /run/sshd
"$@" -f /dev/null -h "$folder/key" -o "ListenAddress=$address" -o StrictModes=no \
    -o "AuthorizedKeysFile=$folder/key.pub" -o PasswordAuthentication=no
printf '[volume]\\npath = %s\\nuid = 0\\ngid = 0\\nreverse lookup = no\\n' "$volume" >/run/rsyncd.conf
rsync --daemon --config=/run/rsyncd.conf "--address=$address" </dev/null
"""
#: What is measured, and against what.
_RATIOS = (
    ("volume move", "rsync over ssh"),
    ("volume move", "rsync's daemon, unencrypted"),
    ("volume backup", "restic backup"),
)


class Slot:
    """The slot db.1 on one of two hosts.  It keeps each step's times, by the clock and of the CPU."""

    def __init__(self, lab: Lab, folder: Path) -> None:
        self._lab = lab
        self._folder = folder
        self.members = [swarmd_on(lab, number) for number in (1, 2)]
        self._home, self._other = self.members
        self._files: list[str] = []
        self.seconds: dict[str, list[float]] = defaultdict(list)
        self.processor_s: dict[str, list[float]] = defaultdict(list)

    def create(self, size_bytes: int, files: int) -> None:
        """Form the swarm, start the service, and fill its volume."""
        form(self.members, managers=1)
        self._swarmd("secret", "create", "store", "-", text=_PASSWORD)
        self._swarmd("node", "update", "--label-add=swarmd.home.db.1=yes", self._home.host)
        mount = "--mount=type=volume,source=data,target=/data,per=slot"
        flags = ("--name=db", "--no-resolve-image", "--backup-mode=live", "--update-monitor=1s")
        self._swarmd("service", "create", *flags, mount, *SLEEP)
        self._files = [f"{n // _FILES_IN_FOLDER:05}/{n:08}" for n in range(files)]
        for name in self._files:
            path = self._data(self._home) / name
            path.parent.mkdir(exist_ok=True)
            path.write_bytes(os.urandom(size_bytes // files))
            os.utime(path, (_LONG_AGO, _LONG_AGO))

    def serve(self, sshd: Sequence[str]) -> None:
        """Let bare rsync reach both hosts.  One new key is the user's and the hosts'."""
        key = self._folder / "key"
        subprocess.run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", key], check=True)
        (self._folder / "known").write_text(f"* {key.with_suffix('.pub').read_text()}")
        for one in self.members:
            words = (str(self._folder), one.address, str(self._data(one)), *sshd)
            self._lab.run(one.host, ["sh", "-ec", _SERVE, "sh", *words])

    def rsync_over_ssh(self) -> None:
        """With ssh's default cipher."""
        ssh = f"ssh -F none -i {self._folder}/key -o UserKnownHostsFile={self._folder}/known"
        source = f"{self._home.address}:{self._data(self._home)}/"
        self._rsync("rsync over ssh", f"--rsh={ssh} -o BatchMode=yes -o IdentityAgent=none", source)

    def rsync_plain(self) -> None:
        """Without encryption, and without a program between rsync and the network."""
        self._rsync("rsync's daemon, unencrypted", f"rsync://{self._home.address}/volume/")

    def _rsync(self, what: str, *source: str) -> None:
        copy = self._lab.host_folder(self._other.host) / "copy"
        script = 'rsync "$@" "$0" && sync --file-system "$0"'
        argv = ["sh", "-c", script, str(copy), *OPTIONS, *source]
        self._timed(what, lambda: self._lab.run(self._other.host, argv, longest_s=_LONGEST_S))
        shutil.rmtree(copy)

    def move(self) -> None:
        """Nothing changes meanwhile."""
        self._timed("volume move", self._move)
        self._remove_source()

    def move_with_changes(self) -> None:
        """How long the service is away."""
        with ThreadPoolExecutor() as pool:
            changing = pool.submit(self._change)
            old = self._container(self._home)
            self._timed("volume move, 1 % changes", self._move)
            changed_at = changing.result()
        subprocess.run(["diff", "-rq", *map(self._data, self.members)], check=True)
        stopped_at = _moment(self._home, old, "FinishedAt")
        assert changed_at < stopped_at, "the first copy was over too soon: use more data"
        started_at = _moment(self._other, self._container(self._other), "StartedAt")
        self.seconds["away in that move"].append(started_at - stopped_at)
        self._remove_source()

    def _change(self) -> float:
        """Overwrite the first hundredth of the data, once it is copied.  Returns when that ended."""
        paths = [self._data(self._home) / name for name in self._files]
        size = paths[0].stat().st_size
        left = size * len(paths) // 100
        last = self._files[left // size]
        volumes = self._data(self._other).parents[1]
        until(lambda: any(volumes.glob(f"{VOLUME}-incoming-*/_data/{last}")), _LONGEST_S)
        for path, done in zip(paths, range(0, left, size), strict=False):
            with path.open("r+b") as file:
                file.write(os.urandom(min(size, left - done)))
        return paths[(left - 1) // size].stat().st_mtime

    def _move(self) -> None:
        self._swarmd("volume", "move", "db.1", self._other.host)

    def _remove_source(self) -> None:
        self._swarmd("volume", "rm", "--force", VOLUME)
        self._home, self._other = self._other, self._home

    def update(self) -> None:
        """How long the service is away for its own stop and start."""
        old = self._container(self._home)
        self._swarmd("service", "update", "--force", "db")
        started_at = _moment(self._home, self._container(self._home), "StartedAt")
        away_s = started_at - _moment(self._home, old, "FinishedAt")
        self.seconds["away in service update --force"].append(away_s)

    def backup(self) -> None:
        """The command also initialises the service's repository."""
        store = tempfile.mkdtemp(dir=self._folder)
        self._swarmd("swarm", "update", f"--backup-to={store}", "--backup-secret=store")
        self._timed("volume backup", lambda: self._swarmd("volume", "backup", "db.1"))
        for pack in Path(store).glob("**/data/*/*"):
            pack.unlink()

    def restic(self) -> None:
        """The same program that swarmd runs."""
        with tempfile.TemporaryDirectory(dir=self._folder) as store:
            restic = ["env", f"RESTIC_PASSWORD={_PASSWORD}", programs.find("restic")]
            restic += [f"--repo={store}/repository", f"--cache-dir={store}/cache"]
            host = self._home.host
            argv = [*restic, "backup", str(self._data(self._home))]
            self._lab.run(host, [*restic, "init"])
            self._timed("restic backup", lambda: self._lab.run(host, argv, longest_s=_LONGEST_S))

    def _timed(self, what: str, work: Callable[[], object]) -> None:
        for _ in range(2):  # a backup of the swarm's state may follow the last step, then a prune
            time.sleep(_PING_S)
            until(self._is_idle, _LONGEST_S)
        os.sync()
        before_s = self._processor_s()
        with ThreadPoolExecutor() as pool:
            working = pool.submit(_seconds_of, work)
            pings = [pool.submit(_slowest_ping_s, one, working) for one in self.members]
        self.seconds[what].append(working.result())
        self.processor_s[what].append(self._processor_s() - before_s)
        print(
            f"{what:32}{working.result():9.2f}{self.processor_s[what][-1]:9.2f}"
            f"{max(ping.result() for ping in pings) * 1000:18.0f}{os.getloadavg()[0]:7.1f}",
            flush=True,
        )

    def _is_idle(self) -> bool:
        listed: Any = self.members[0].api().record("GET", "/swarmd/operations")
        return all(one["Phase"] in ("done", "failed") for one in listed["Operations"])

    def _processor_s(self) -> float:
        return sum_processor_s(self._lab, [one.host for one in self.members])

    def _data(self, member: Member) -> Path:
        return self._lab.host_folder(member.host) / "docker" / "volumes" / VOLUME / "_data"

    def _container(self, member: Member) -> str:
        def list_tasks() -> list[str]:
            rows = member.api().rows("/containers/json")
            return [str(row["Id"]) for row in rows if "swarmd.keeps" not in row["Labels"]]

        until(lambda: bool(list_tasks()))
        (running,) = list_tasks()
        return running

    def _swarmd(self, *argv: str, text: str = "") -> None:
        manager = f"--host=unix://{self.members[0].process.socket_path}"
        command = [sys.executable, "-m", "swarmd", manager, *argv]
        done = subprocess.run(
            command, input=text, capture_output=True, text=True, timeout=_LONGEST_S, check=False
        )
        if done.returncode:
            raise SystemExit(f"swarmd {' '.join(argv)}: {done.stdout}{done.stderr}")


def _seconds_of(work: Callable[[], object]) -> float:
    began = time.perf_counter()
    work()
    return time.perf_counter() - began


def _slowest_ping_s(member: Member, working: Future[float]) -> float:
    slowest_s = 0.0
    path = member.process.socket_path
    while not working.done():
        took_s = _seconds_of(lambda: call(path, "GET", "/_ping", longest_s=_LONGEST_S))
        slowest_s = max(slowest_s, took_s)
        time.sleep(_PING_S)
    return slowest_s


def _moment(member: Member, container: str, field: str) -> float:
    state: Any = member.api().record("GET", f"/containers/{container}/json")["State"]
    return datetime.fromisoformat(state[field]).timestamp()


def _sessions(lab: Lab, members: Sequence[Member]) -> int:
    logs = (lab.host_folder(one.host) / "swarmd.log" for one in members)
    return sum(log.read_text().count("opened a session with the leader") for log in logs)


def _row(what: str, rounds: Sequence[float]) -> None:
    each = "".join(f"{one:8.2f}" for one in rounds)
    print(f"{what:50}{statistics.median(rounds):8.2f}  {each}")


def main() -> None:
    """Run and print."""
    options = arguments(__doc__, mebibytes=2048, files=20_000, rounds=3, changes=1)
    sshd = find_sshd_command()
    with tempfile.TemporaryDirectory() as folder, hosts(2) as lab:
        slot = Slot(lab, Path(folder))
        slot.create(options.mebibytes << 20, options.files)
        slot.serve(sshd)
        before = [mebibytes(one)[0] for one in slot.members]
        sessions = _sessions(lab, slot.members)
        assert sessions, "the logs name no session"
        steps = [slot.rsync_plain, slot.rsync_over_ssh, slot.move]
        steps += [slot.move_with_changes] if options.changes else []
        steps += [slot.update, slot.restic, slot.backup]
        print(f"{'':32}{'seconds':>9}{'CPU s':>9}{'slowest ping, ms':>18}{'load':>7}")
        for _ in range(options.rounds):
            for step in steps:
                step()
            steps.reverse()
        print(f"\n{'':50}{'median':>8}    rounds")
        for what, rounds in slot.seconds.items():
            _row(f"{what}, s", rounds)
        for what, base in _RATIOS:
            for kind, times in (("", slot.seconds), (", CPU", slot.processor_s)):
                pairs = zip(times[what], times[base], strict=True)
                _row(f"{what} / {base}{kind}", [one / other for one, other in pairs])
        for role, member, was in zip(("manager", "worker"), slot.members, before, strict=True):
            print(f"the {role}'s memory: {was:.1f} MiB before, {mebibytes(member)[1]:.1f} at most")
        print(f"sessions lost: {_sessions(lab, slot.members) - sessions}")


if __name__ == "__main__":
    main()
