"""The whole test suite, its parts at once: `python -m tools.suite`, which is `make test`.

Tests with real engines mostly wait, while unit and simulator tests only compute.  So three groups
run in parallel: two share the tests with engines, and one computes.  That one has a lower priority,
so that it cannot slow the others down or make them fail.

The first group's output is shown live, the others' when they finish.  An interruption is passed
once to each part, which then removes its engines and hosts.  `pytest tests` runs the same tests one
by one.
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
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import IO

from tools.lab.linux import die_with_parent

#: Folders of the tests that have engines, each with hosts of its own; all other tests compute.
_REAL, _COMPARED = "tests/real", "tests/compat"
#: What another Python is tried with: everything that needs no engine, and some seeds.
_OTHER = ("-m pytest -q tests/unit tests/house", "-m swarmd.sim --seeds 3")
#: How far what computes steps back: about a tenth of a processor that both want.
_NICENESS = 10
_INTERRUPTIONS = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)
Command = Sequence[str]


def main() -> int:
    """Run everything; 0 if all of it passed."""
    parser = argparse.ArgumentParser(prog="suite", description="the whole test suite")
    parser.add_argument(
        "--also", metavar="PYTHON", help="also run the tests that need no engine with this Python"
    )
    also = parser.parse_args().also
    pytest = (sys.executable, "-m", "pytest")
    # A prefix of its own for the hosts of the second row.
    elsewhere = ("env", f"SWARMD_TEST_LAB=z{os.environ.get('SWARMD_TEST_LAB', 'test')[:6]}")
    others = [(*pytest, "tests", *(f"--ignore={folder}" for folder in (_REAL, _COMPARED)))]
    if also:
        others += [(also, *shlex.split(words)) for words in _OTHER]
    with tempfile.TemporaryDirectory() as notes:
        real = (*pytest, "-p", "tools.sharing", "--share", notes, _REAL)
        beside = [(*pytest, _COMPARED), (*elsewhere, *real)]
        return asyncio.run(Suite().run(real, beside, others))


class Suite:
    """A command in the foreground, a row of them beside it, and another that gives way to both."""

    def __init__(self) -> None:
        self._running: list[asyncio.subprocess.Process] = []
        self._interrupted = asyncio.Event()

    async def run(
        self, foreground: Command, beside: Iterable[Command], others: Iterable[Command]
    ) -> int:
        """0 if every command was run and ended with 0, 1 otherwise."""
        for number in _INTERRUPTIONS:
            asyncio.get_running_loop().add_signal_handler(number, self._interrupt)
        with tempfile.TemporaryFile() as told, tempfile.TemporaryFile() as computed:
            _tell("running three groups in parallel; the first group's output follows")
            async with asyncio.TaskGroup() as group:
                parts = [
                    group.create_task(self._run(foreground)),
                    group.create_task(self._run_each(beside, told)),
                    group.create_task(self._run_each(others, computed, gives_way=True)),
                ]
                await parts[0]
                if not all(part.done() for part in parts):
                    _tell("waiting for the other groups; their output follows when they finish")
            for said in (told, computed):
                said.seek(0)
                shutil.copyfileobj(said, sys.stdout.buffer)
        has_passed = all(part.result() for part in parts)
        _tell("passed" if has_passed else "FAILED")
        return 0 if has_passed else 1

    async def _run_each(
        self, commands: Iterable[Command], said: IO[bytes], *, gives_way: bool = False
    ) -> bool:
        """One after another, the next also after a failure; whether all passed."""
        return all([await self._run(command, said, gives_way=gives_way) for command in commands])

    async def _run(
        self, command: Command, said: IO[bytes] | None = None, *, gives_way: bool = False
    ) -> bool:
        """Whether it was run and passed.  `said` takes its output."""
        if self._interrupted.is_set():
            return False
        _tell(shlex.join(command), said)
        process = await asyncio.create_subprocess_exec(
            *command,
            stdin=asyncio.subprocess.DEVNULL,
            stdout=said,
            stderr=said,
            # Of a session of its own, it is not interrupted by the terminal and by us: a second
            # interruption would end pytest in the middle of its cleaning up.
            start_new_session=True,
            preexec_fn=_give_way if gives_way else _follow,
        )
        self._running.append(process)
        if self._interrupted.is_set():  # while it was made
            _end(process)
        status = await process.wait()
        self._running.remove(process)
        if status:
            _tell(f"status {status}: {shlex.join(command)}", said)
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
