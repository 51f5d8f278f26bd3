"""Runs tiers of the tests in parallel, for `make check`, `make test` and `make test-all`.

Groups run in parallel, and the commands of a group one after another.  Three groups share the tests
with engines, which wait about half of their time.  A fourth runs the simulator, which only computes:
at a lower priority, so that it cannot slow the others down.  Whichever group has finished takes a
share of all that is left.

The first group's output is shown live, the others' when they finish, and then the slowest tests.
An interruption is passed once to each part, which then removes its engines and hosts.
`pytest tests` takes the same `--tier`, `--shard` and `--area`, and runs the tests one by one.
"""

import argparse
import asyncio
import contextlib
import os
import shlex
import shutil
import signal
import sys
import tempfile
from collections import defaultdict
from collections.abc import Sequence
from pathlib import Path
from typing import IO, NamedTuple

from tools import tiers
from tools.lab.linux import die_with_parent
from tools.sharing import Result, read_results, slowest
from tools.tiers import COMPUTING_FOLDERS, ENGINE_FOLDERS, QUICK_FOLDERS, SHARDS, Tier

_TIERS = [tier.value for tier in Tier if tier is not Tier.MACHINE]
_SLOWEST = 20
#: These tests boot up to four hosts with systemd, and two of them at once overload two processors.
#: So one group begins with them, and the others join it only when they have no other real test left.
_HEAVY_FOLDER = "tests/real/install"
#: How far what computes steps back: about a tenth of a processor that both want.
_NICENESS = 10
#: Runs that end together remove the same old temporary folders, and the slower one warns.
_ALLOW_CLEANUP_RACE = "-Wdefault:(rm_rf) error:pytest.PytestWarning"
_INTERRUPTIONS = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)


class Command(NamedTuple):
    """One part of the suite."""

    argv: Sequence[str]
    #: it has the lower priority
    gives_way: bool = False


Group = Sequence[Command]


def main() -> int:
    """Run the selected tests; 0 if there are some, and all of them passed."""
    args = _parse_args()
    # Or each run of pytest, and each start of a daemon, compiles the same files again.
    os.environ.pop("PYTHONDONTWRITEBYTECODE", None)
    with tempfile.TemporaryDirectory() as scratch:
        notes = Path(scratch)
        has_passed = asyncio.run(Suite().run(_plan_groups(args, notes)))
        _tell("the slowest tests, with their setup and teardown:")
        for seconds, name in slowest(notes, _SLOWEST):
            print(f"{seconds:7.1f} s  {name}")
        results = read_results(notes)
        if args.record:
            tiers.save_durations(_sum_durations(results, is_shard=bool(args.shard)))
        results += read_results(notes / "also")
    failed = sorted(result.test for result in results if result.has_failed)
    for test in failed:
        has_passed = False
        _tell(f"failed: {test}")
    if not results:
        has_passed = False
        _tell("no test has run: check the area and the shard")
    _tell(
        ("passed" if has_passed else "FAILED") + (f" with SHARD={args.shard}" if args.shard else "")
    )
    _tell(f"{len(results) - len(failed)} passed, {len(failed)} failed")
    return 0 if has_passed else 1


def _parse_args() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="suite", description="the test suite")
    add = parser.add_argument
    add("--tier", action="append", choices=_TIERS, help="run this tier; repeatable (default: all)")
    add("--quick", action="append_const", dest="tier", const=Tier.QUICK, help="--tier quick")
    add("--shard", choices=[*map(str, SHARDS), "auto"], help="run it, upgrade and data")
    add("--area", default="", help="run only the files whose path contains this text")
    add("--also", metavar="PYTHON", help="also run most unit tests and some seeds with this Python")
    add("--record", action="store_true", help="write the durations to tests/durations.json")
    args = parser.parse_args()
    if args.shard:
        args.shard = tiers.choose_shard() if args.shard == "auto" else int(args.shard)
    args.tier = args.tier or (list(tiers.SHARD_TIERS) if args.shard else _TIERS)
    return args


def _plan_groups(args: argparse.Namespace, notes: Path) -> list[list[Command]]:
    selection = [*(f"--tier={tier}" for tier in args.tier), f"--area={args.area}"]
    if args.shard:
        selection.append(f"--shard={args.shard}")
    pytest = _build_pytest(sys.executable, notes, *selection)
    # Some unit tests use sockets and processes in real time, so they never give way.
    rest = Command((*pytest, "-q", *COMPUTING_FOLDERS, *QUICK_FOLDERS))
    if args.tier == [Tier.QUICK]:
        groups = [[rest], [rest]]
    else:
        real, compat, benchmarks = ENGINE_FOLDERS
        name = os.environ.get("SWARMD_TEST_LAB", "test")[:6]
        # Each group's hosts have a prefix of their own.
        second, third = (("env", f"SWARMD_TEST_LAB={letter}{name}", *pytest) for letter in "yz")
        heavy, light = (_HEAVY_FOLDER,), (real, f"--ignore={_HEAVY_FOLDER}")
        groups = [
            [Command(pytest + heavy), Command(pytest + light), rest],
            [
                Command((*second, benchmarks)),
                Command(second + light),
                Command(second + heavy),
                rest,
            ],
            [Command((*pytest, compat)), Command(third + light), Command(third + heavy)],
            [Command((*pytest, *COMPUTING_FOLDERS), gives_way=True), rest],
        ]
    if args.also:
        groups[-1][-1:-1] = _plan_second_python(args, notes / "also")
    return groups


def _plan_second_python(args: argparse.Namespace, notes: Path) -> list[Command]:
    shards = tiers.assign_shards(tiers.list_test_files(), tiers.load_durations())
    files = [
        file
        for file, shard in sorted(shards.items())
        if file.startswith("tests/unit/") and args.area in file and args.shard in (None, shard)
    ]
    if not files:
        return []
    notes.mkdir()
    (notes / "files").write_text("\n".join(files))
    seeds = f"--seed={args.shard}" if args.shard else "--seeds=3"
    return [
        Command(_build_pytest(args.also, notes, "-q", "-p", "tests.few_swarms", f"@{notes}/files")),
        Command((args.also, "-m", "swarmd.sim", seeds), gives_way=True),
    ]


def _build_pytest(python: str, notes: Path, *args: str) -> tuple[str, ...]:
    sharing = ("-p", "tools.sharing", f"--share={notes}", _ALLOW_CLEANUP_RACE)
    return (python, "-m", "pytest", *sharing, *args)


def _sum_durations(results: Sequence[Result], *, is_shard: bool) -> tiers.Durations:
    durations: dict[str, dict[str, float]] = defaultdict(lambda: defaultdict(float))
    for result in results:
        scale = len(SHARDS) if is_shard and result.tier == tiers.STRIPED else 1
        durations[result.tier][result.test.partition("::")[0]] += scale * result.seconds
    return durations


class Suite:
    """Groups of commands that run at once."""

    def __init__(self) -> None:
        self._running: list[asyncio.subprocess.Process] = []
        self._interrupted = asyncio.Event()

    async def run(self, groups: Sequence[Group]) -> bool:
        """Whether every command was run and ended with 0."""
        for number in _INTERRUPTIONS:
            asyncio.get_running_loop().add_signal_handler(number, self._interrupt)
        with contextlib.ExitStack() as files:
            outputs = [files.enter_context(tempfile.TemporaryFile()) for _ in groups[1:]]
            _tell(f"running {len(groups)} groups in parallel; the first group's output follows")
            async with asyncio.TaskGroup() as tasks:
                parts = [
                    tasks.create_task(self._run_each(group, said))
                    for group, said in zip(groups, (None, *outputs), strict=True)
                ]
                await parts[0]
                if not all(part.done() for part in parts):
                    _tell("waiting for the other groups; their output follows when they finish")
            for said in outputs:
                said.seek(0)
                shutil.copyfileobj(said, sys.stdout.buffer)
        return all(part.result() for part in parts)

    async def _run_each(self, group: Group, said: IO[bytes] | None) -> bool:
        """One after another, the next also after a failure; whether all passed."""
        return all([await self._run(command, said) for command in group])

    async def _run(self, command: Command, said: IO[bytes] | None) -> bool:
        """Whether it was run and passed.  `said` takes its output."""
        if self._interrupted.is_set():
            return False
        _tell(shlex.join(command.argv), said)
        process = await asyncio.create_subprocess_exec(
            *command.argv,
            stdin=asyncio.subprocess.DEVNULL,
            stdout=said,
            stderr=said,
            # Of a session of its own, it is not interrupted by the terminal and by us: a second
            # interruption would end pytest in the middle of its cleaning up.
            start_new_session=True,
            preexec_fn=_give_way if command.gives_way else _follow,
        )
        self._running.append(process)
        if self._interrupted.is_set():  # while it was made
            _end(process)
        status = await process.wait()
        self._running.remove(process)
        if status:
            _tell(f"status {status}: {shlex.join(command.argv)}", said)
        return status == 0

    def _interrupt(self) -> None:
        """Once: `make` passes on what it gets, and whoever ends a group has told us as well."""
        if not self._interrupted.is_set():
            self._interrupted.set()
            for process in self._running:
                _end(process)


def _end(process: asyncio.subprocess.Process) -> None:
    """As pytest is asked to: it cleans up then."""
    with contextlib.suppress(ProcessLookupError):  # it has just ended
        process.send_signal(signal.SIGINT)


def _follow() -> None:
    """In the new process: it ends with this one, even if this one is killed."""
    die_with_parent(signal.SIGINT)


def _give_way() -> None:
    """In the new process, too: it has the lower priority."""
    _follow()
    os.nice(_NICENESS)
    # Where the kernel weighs sessions (sched_autogroup), niceness counts only within one.
    with contextlib.suppress(OSError):
        Path("/proc/self/autogroup").write_text(str(_NICENESS))


def _tell(words: str, said: IO[bytes] | None = None) -> None:
    """On the terminal, or among what is said beside."""
    if said is None:
        print(f"suite: {words}", flush=True)
    else:
        said.write(f"suite: {words}\n".encode())
        said.flush()


if __name__ == "__main__":
    sys.exit(main())
