"""Runs tiers of the tests in parallel, for `make check`, `make test` and `make test-all`.

Groups run in parallel, and the commands of a group one after another.  Three groups share the tests
with engines, which wait about half of their time.  A fourth runs the simulator, which only computes:
at a lower priority, so that it cannot slow the others down.  Whichever group has finished takes a
share of all that is left.  When all have finished, the tests that boot hosts with systemd get the
machine to themselves.

The first group's output is shown live, the others' when they finish, and then the slowest tests.
An interruption is passed once to each part, which then removes its engines and hosts.
With `--remember`, files that have passed for this source do not run again (`tools/memory.py`).
`pytest tests` takes the same `--tier`, `--shard` and `--area`, and runs the tests one by one.
"""

import argparse
import asyncio
import contextlib
import itertools
import json
import os
import shlex
import shutil
import signal
import subprocess
import sys
import tempfile
from collections import defaultdict
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import IO, NamedTuple

from tools import memory, sharing, tiers
from tools.lab.linux import die_with_parent
from tools.memory import Memory, Result
from tools.tiers import COMPUTING_FOLDERS, ENGINE_FOLDERS, QUICK_FOLDERS, SHARDS, Tier

_TIERS = [tier.value for tier in Tier if tier is not Tier.MACHINE]
_SLOWEST = 20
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
    #: its name in the folder that it shares
    part: str = ""


Group = Sequence[Command]
#: Groups that run at once.
Stage = Sequence[Group]


class _Outcome(NamedTuple):
    """What has become of the tests."""

    results: list[Result]
    #: tests that were collected and have no result
    missing: set[str]
    parts: Mapping[str, sharing.Part]

    def list_unfinished_files(self) -> set[str]:
        """Return the files with a test that has failed or is missing."""
        failed = {result.file for result in self.results if result.has_failed}
        return failed | {test.partition("::")[0] for test in self.missing}


def main() -> int:
    """Run the selected tests; 0 if there are some, and all of them passed."""
    args = _parse_args()
    # Or each run of pytest, and each start of a daemon, compiles the same files again.
    os.environ.pop("PYTHONDONTWRITEBYTECODE", None)
    if args.fresh and memory.FOLDER.exists():
        shutil.rmtree(memory.FOLDER)
    fingerprints = _take_fingerprints() if args.remember else {}
    with tempfile.TemporaryDirectory() as scratch:
        notes = Path(scratch)
        (notes / sharing.FINGERPRINTS).write_text(json.dumps(fingerprints))
        suite = Suite(stop_files=[notes / sharing.STOP])
        asyncio.run(suite.run(*_Planner(args, notes).plan()))
        _tell("the slowest tests, with their setup and teardown:")
        for seconds, name in sharing.slowest(notes, _SLOWEST):
            print(f"{seconds:7.1f} s  {name}")
        outcome = _read_outcome(notes)
    broken = _find_broken_parts(suite, outcome)
    if fingerprints:
        _forget_what_is_in_doubt(fingerprints, [file for _, files in broken for file in files])
    if args.record:
        tiers.save_durations(_sum_durations(outcome, is_shard=bool(args.shard)))
    troubles = [trouble for trouble, _ in broken]
    if suite.interrupted.is_set():
        troubles.append("the run was interrupted")
    return 0 if _conclude(args, outcome, troubles) else 1


def _parse_args() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="suite", description="the test suite")
    add = parser.add_argument
    add("--tier", action="append", choices=_TIERS, help="run this tier; repeatable (default: all)")
    add("--quick", action="append_const", dest="tier", const=Tier.QUICK, help="--tier quick")
    add("--shard", choices=[*map(str, SHARDS), "auto"], help="run it, smoke and upgrade")
    add("--area", default="", help="run only the files whose path contains this text")
    add("--record", action="store_true", help="write the durations to tests/durations.json")
    add("--remember", action="store_true", help="leave out the files that have passed before")
    add("--fresh", action="store_true", help="first forget all that has passed")
    args = parser.parse_args()
    if args.shard:
        args.shard = tiers.choose_shard() if args.shard == "auto" else int(args.shard)
    args.tier = args.tier or (list(tiers.SHARD_TIERS) if args.shard else _TIERS)
    return args


def _take_fingerprints() -> dict[str, str]:
    try:
        return memory.take_fingerprints(Path.cwd())
    except (FileNotFoundError, subprocess.CalledProcessError):
        _tell("git cannot list the source here, so this run remembers nothing")
        return {}


def _forget_what_is_in_doubt(fingerprints: Mapping[str, str], of_broken: Sequence[str]) -> None:
    """If a file has changed during the run, nobody knows which of its versions was tested."""
    current = _take_fingerprints()
    changed = [file for file in fingerprints if current.get(file) != fingerprints[file]]
    if changed:
        _tell(f"the source has changed during the run, so {len(changed)} files will run again")
    passed = Memory(memory.FOLDER, fingerprints)
    for file in (*changed, *of_broken):
        passed.forget(file)


def _read_outcome(notes: Path) -> _Outcome:
    results = sharing.read_results(notes)
    parts = sharing.read_parts(notes)
    begun = {result.file for result in results}
    expected = set()
    for part in parts.values():
        # Several parts collect a file.  The list of the one that has run it counts.
        of_others = begun.difference(part.files)
        expected |= {test for test in part.collected if test.partition("::")[0] not in of_others}
    return _Outcome(results, expected - {result.test for result in results}, parts)


def _find_broken_parts(suite: "Suite", outcome: _Outcome) -> list[tuple[str, list[str]]]:
    """Describe each part that has ended badly although none of its tests has; add its files."""
    if suite.interrupted.is_set():
        return []
    unfinished = outcome.list_unfinished_files()
    broken = []
    for command, status in suite.statuses:
        part = outcome.parts.get(command.part, sharing.Part([], [], has_ended=False))
        if (status or not part.has_ended) and unfinished.isdisjoint(part.files):
            how = f"with status {status}" if status else "early"
            broken.append((f"this part ended {how}: {shlex.join(command.argv)}", part.files))
    return broken


def _conclude(args: argparse.Namespace, outcome: _Outcome, troubles: list[str]) -> bool:
    """Print the last lines, in which each trouble counts as a failure.  Return whether all passed."""
    results = outcome.results
    failed = sorted(result.test for result in results if result.has_failed)
    missing = len(outcome.missing)
    remembered = sum(result.is_remembered for result in results)
    if not results:
        troubles = troubles or ["no test has run: check the area and the shard"]
    for failure in (*failed, *troubles):
        _tell(f"failed: {failure}")
    if missing:
        _tell(f"failed: {missing} tests were collected and did not run")
    if remembered:
        _tell(f"{memory.FOLDER} remembers what has passed for this source; FRESH=1 runs all again")
    failures = len(failed) + missing + len(troubles)
    _tell(
        ("FAILED" if failures else "passed") + (f" with SHARD={args.shard}" if args.shard else "")
    )
    remark = f" ({remembered} of the passed are remembered from earlier runs)" if remembered else ""
    _tell(f"{len(results) - len(failed)} passed, {failures} failed{remark}")
    return not failures


def _sum_durations(outcome: _Outcome, *, is_shard: bool) -> tiers.Durations:
    """A remembered test has the time of its run.  A file that has not passed keeps its old time.

    So do striped cases after a shard, which has run too few of them to tell.
    """
    durations: dict[str, dict[str, float]] = defaultdict(lambda: defaultdict(float))
    unfinished = outcome.list_unfinished_files()
    for result in outcome.results:
        if result.file not in unfinished and not (is_shard and result.tier == tiers.STRIPED):
            durations[result.tier][result.file] += result.seconds
    return durations


class _Planner:
    """Says which commands run, and which of them at once."""

    def __init__(self, args: argparse.Namespace, notes: Path) -> None:
        self._args = args
        self._notes = notes
        self._numbers = itertools.count(1)

    def plan(self) -> list[Stage]:
        """Return the stages, in their order."""
        if self._args.tier == [Tier.QUICK]:
            return [[[self._plan_rest()], [self._plan_rest()]]]
        real, compat, benchmarks = ENGINE_FOLDERS
        booting = [file for file in tiers.list_booting_files(Path.cwd()) if self._args.area in file]
        (self._notes / "not-booting").write_text("\n".join(f"--ignore={file}" for file in booting))

        def plan_engines(folder: str, lab: str = "") -> Command:
            return self._plan_tests(folder, f"@{self._notes}/not-booting", lab=lab)

        computing = self._plan_tests(*COMPUTING_FOLDERS)._replace(gives_way=True)
        together = [
            [plan_engines(real), self._plan_rest()],
            [plan_engines(benchmarks, "y"), plan_engines(real, "y"), self._plan_rest()],
            [plan_engines(compat), plan_engines(real, "z")],
            [computing, self._plan_rest()],
        ]
        if not booting:
            return [together]
        return [together, [[self._plan_tests(*booting)]]]

    def _plan_rest(self) -> Command:
        """Some unit tests use sockets and processes in real time, so they never give way."""
        return self._plan_tests("-q", *COMPUTING_FOLDERS, *QUICK_FOLDERS)

    def _plan_tests(self, *arguments: str, lab: str = "") -> Command:
        """`lab` is the letter that sets a group's hosts apart from those of the first group."""
        selection = [*(f"--tier={tier}" for tier in self._args.tier), f"--area={self._args.area}"]
        if self._args.shard:
            selection.append(f"--shard={self._args.shard}")
        command = self._plan_pytest(*selection, *arguments)
        if not lab:
            return command
        name = os.environ.get("SWARMD_TEST_LAB", "test")[:6]
        return command._replace(argv=("env", f"SWARMD_TEST_LAB={lab}{name}", *command.argv))

    def _plan_pytest(self, *arguments: str) -> Command:
        part = str(next(self._numbers))
        options = (
            "-p",
            "tools.sharing",
            f"--share={self._notes}",
            f"--part={part}",
            _ALLOW_CLEANUP_RACE,
        )
        return Command((sys.executable, "-m", "pytest", *options, *arguments), part=part)


class Suite:
    """Stages of groups of commands."""

    def __init__(self, stop_files: Sequence[Path] = ()) -> None:
        """`stop_files` are made at an interruption."""
        self.interrupted = asyncio.Event()
        #: each command that has run, with its exit status
        self.statuses: list[tuple[Command, int]] = []
        self._stop_files = stop_files
        self._running: list[asyncio.subprocess.Process] = []

    async def run(self, *stages: Stage) -> bool:
        """Run one stage after another.  Return whether every command was run and ended with 0."""
        for number in _INTERRUPTIONS:
            asyncio.get_running_loop().add_signal_handler(number, self._interrupt)
        return all([await self._run_stage(stage) for stage in stages])

    async def _run_stage(self, groups: Stage) -> bool:
        with contextlib.ExitStack() as files:
            outputs = [files.enter_context(tempfile.TemporaryFile()) for _ in groups[1:]]
            if outputs:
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
        if self.interrupted.is_set():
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
        if self.interrupted.is_set():  # while it was made
            _end(process)
        status = await process.wait()
        self._running.remove(process)
        self.statuses.append((command, status))
        if status:
            _tell(f"status {status}: {shlex.join(command.argv)}", said)
        return status == 0

    def _interrupt(self) -> None:
        """Once: `make` passes on what it gets, and whoever ends a group has told us as well."""
        if not self.interrupted.is_set():
            self.interrupted.set()
            for file in self._stop_files:
                file.touch()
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
