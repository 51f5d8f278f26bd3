"""The test suite, its parts at once: `python -m tools.suite` is `make test`, with `--quick` `make check`.

Groups run in parallel, and the commands of a group one after another.  Three groups share the tests
with engines, which wait about half of their time.  A fourth runs the simulator, which only computes:
at a lower priority, so that it cannot slow the others down.  Whichever group has finished takes a
share of all that is left.

The first group's output is shown live, the others' when they finish, and then the slowest tests.
An interruption is passed once to each part, which then removes its engines and hosts.
`pytest tests` runs the same tests one by one.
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
from collections.abc import Sequence
from pathlib import Path
from typing import IO, NamedTuple

from tools.lab.linux import die_with_parent
from tools.sharing import slowest

#: Tests with engines; each folder has hosts of its own.
_REAL, _COMPARED = "tests/real", "tests/compat"
#: Tests that know no real time, so that they may wait for a processor as long as it takes.
_COMPUTING = ("tests/sim", "tests/fuzz")
_SEEDS = ("-m", "swarmd.sim", "--seeds", "3")
_SLOWEST = 20
#: How far what computes steps back: about a tenth of a processor that both want.
_NICENESS = 10
_INTERRUPTIONS = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)


class Command(NamedTuple):
    """One part of the suite."""

    argv: Sequence[str]
    #: it has the lower priority
    gives_way: bool = False


Group = Sequence[Command]


def main() -> int:
    """Run everything; 0 if all of it passed."""
    parser = argparse.ArgumentParser(prog="suite", description="the test suite")
    parser.add_argument(
        "--quick", action="store_true", help="only unit tests, house tests and a few seeds"
    )
    parser.add_argument(
        "--also", metavar="PYTHON", help="also run most unit tests with this Python"
    )
    asked = parser.parse_args()
    # Or each run of pytest, and each start of a daemon, compiles the same files again.
    os.environ.pop("PYTHONDONTWRITEBYTECODE", None)
    with tempfile.TemporaryDirectory() as scratch:
        notes = Path(scratch)
        groups = _quick(notes) if asked.quick else _whole(notes)
        if asked.also:  # before the last commands, which share what is left and so end together
            groups[-1].insert(-1, Command((asked.also, *_SEEDS), gives_way=True))
            for group in groups[:2]:
                group.insert(-1, _also(notes / "also", asked.also))
        has_passed = asyncio.run(Suite().run(groups))
        _tell("the slowest tests, with their setup and teardown:")
        for seconds, name in slowest(notes, _SLOWEST):
            print(f"{seconds:7.1f} s  {name}")
    _tell("passed" if has_passed else "FAILED")
    return 0 if has_passed else 1


def _quick(notes: Path) -> list[list[Command]]:
    return [[_unit(notes)], [Command((sys.executable, *_SEEDS)), _unit(notes)]]


def _whole(notes: Path) -> list[list[Command]]:
    real, compared = _pytest(notes, _REAL), _pytest(notes, _COMPARED)
    name = os.environ.get("SWARMD_TEST_LAB", "test")[:6]
    # Each group's hosts have a prefix of their own.
    second, third = (("env", f"SWARMD_TEST_LAB={letter}{name}") for letter in "yz")
    groups = [
        [Command(real)],
        [Command((*second, *real))],
        [Command(compared), Command((*third, *real))],
        [Command(_pytest(notes, *_COMPUTING), gives_way=True)],
    ]
    return [[*group, _all_but(notes, _REAL, _COMPARED)] for group in groups]


def _unit(notes: Path) -> Command:
    return _all_but(notes, _REAL, _COMPARED, *_COMPUTING)


def _also(notes: Path, python: str) -> Command:
    return Command(_pytest(notes, "-q", "-p", "tests.few_swarms", "tests/unit", python=python))


def _all_but(notes: Path, *folders: str) -> Command:
    """Some unit tests use sockets and processes in real time, so they never give way."""
    ignored = (f"--ignore={folder}" for folder in folders)
    return Command(_pytest(notes, "-q", "tests", *ignored))


def _pytest(notes: Path, *words: str, python: str = sys.executable) -> tuple[str, ...]:
    return (python, "-m", "pytest", "-p", "tools.sharing", f"--share={notes}", *words)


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
