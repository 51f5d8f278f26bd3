"""Runs a program that may take hours.  It ends when its caller is cancelled, or swarmd dies."""

import asyncio
import contextlib
import ctypes
import os
import re
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
from collections import deque
from collections.abc import AsyncIterator, Callable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import IO

import msgspec

from swarmd.errors import ProgramError
from swarmd.lib.printable import one_line
from swarmd.linux.confinement import (
    OldKernel,
    OldKernelError,
    confine_thread,
    enter_directory,
    remove_link_trees,
)

#: The time that a program gets to end after each signal. restic uses it to remove its lock.
_SIGNAL_GRACE_S = 5.0
_POLL_INTERVAL_S = 0.01
_EXIT_CHECK_INTERVAL_S = 0.5
_MAX_ERROR_LINES = 20
_MAX_LINE_CHARS = 500
_READ_BYTES = 1 << 16
#: A Python that was built for an old C library, as conda's is, has no `os.memfd_create`.
_LIBC = ctypes.CDLL(None, use_errno=True)
_MFD_CLOEXEC = 1
_CLONE_NEWUTS = 0x4000000
#: The variables of swarmd's own environment that a program inherits.
_PASSED_VARIABLES = re.compile(
    r"PATH|TMPDIR|SSL_CERT_(FILE|DIR)|(HTTPS?|NO)_PROXY|PYTHONPATH", re.IGNORECASE
)


class Ended(msgspec.Struct, frozen=True):
    """How a program ended."""

    status: int
    #: The last lines of the program's standard error.
    errors: Sequence[str]

    @property
    def how(self) -> str:
        """A phrase that describes the exit status, for a program that has printed no error."""
        return (
            f"was killed by signal {-self.status}"
            if self.status < 0
            else f"ended with {self.status}"
        )


def find(name: str) -> str:
    """Return the program that was shipped beside swarmd, or else the host's.  Raises ProgramError."""
    path = shutil.which(name, path=Path(sys.executable).parent) or shutil.which(name)
    if path is None:
        raise ProgramError(f"{name} is not installed on this host: install it, and try again")
    return path


@contextlib.contextmanager
def in_memory(data: bytes) -> Iterator[IO[bytes]]:
    """Provide a file with this content that exists only in memory."""
    descriptor = _LIBC.memfd_create(b"swarmd", _MFD_CLOEXEC)
    if descriptor < 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
    with os.fdopen(descriptor, "w+b") as file:
        file.write(data)
        file.seek(0)
        yield file


async def run(  # noqa: PLR0913 - options of a process
    argv: Sequence[str],
    *,
    environment: Mapping[str, str] | None = None,
    cwd: str = "/",
    stdin: int = subprocess.DEVNULL,
    stdout: int | Callable[[bytes], None] = subprocess.DEVNULL,
    errors: deque[str] | None = None,
    inherits: Sequence[int] = (),
    volumes: Sequence[str] = (),
    old_kernel: OldKernel = OldKernel.REFUSE,
    hostname: str = "",
    binds: Mapping[str, str] | None = None,
) -> Ended:
    """Run a program to its end.  Raises ProgramError or OSError.

    If `stdout` is a function, it is called with each line.  Error lines are also appended to
    `errors`, for a caller that stops waiting.  The program gets the descriptors in `inherits` under
    the same numbers.  It can follow no link and open no device in the directories `volumes` (see
    `confinement`).  If `hostname` is given, the program sees that as the host's name (see
    `can_set_hostname`).  With `volumes`, it sees each value of `binds` at the key's path.
    """
    errors = error_lines() if errors is None else errors

    def on_error(line: bytes) -> None:
        if text := line.decode(errors="replace").strip():
            errors.append(one_line(text[:_MAX_LINE_CHARS]))

    inherited_variables = {
        name: value for name, value in os.environ.items() if _PASSED_VARIABLES.fullmatch(name)
    }

    # This avoids asyncio's subprocesses, for the reasons in `kernel._Command`.
    def start() -> subprocess.Popen[bytes]:
        if volumes:
            enter_directory(cwd)
        return subprocess.Popen(
            [find("setpriv"), "--pdeathsig=KILL", "--", find(argv[0]), *argv[1:]],
            env={**inherited_variables, **(environment or {})},
            cwd=None if volumes else cwd,
            stdin=stdin,
            stdout=subprocess.PIPE if callable(stdout) else stdout,
            stderr=subprocess.PIPE,
            pass_fds=inherits,
            start_new_session=True,
        )

    async with _manage_process(start, volumes, old_kernel, hostname, binds) as process:
        _raise_oom_score(process.pid)
        async with asyncio.TaskGroup() as group:
            pipes = ((process.stderr, on_error), (process.stdout, stdout))
            readers = [
                group.create_task(_read_lines(pipe, on_line))
                for pipe, on_line in pipes
                if pipe and callable(on_line)
            ]
            # Wait for the pipes to close or the program to exit.  A child that it leaves behind may
            # keep the pipes open.
            while True:
                _, pending = await asyncio.wait(readers, timeout=_EXIT_CHECK_INTERVAL_S)
                if not pending or process.poll() is not None:
                    break
            _, pending = await asyncio.wait(readers, timeout=_EXIT_CHECK_INTERVAL_S)
            for reader in pending:
                reader.cancel()
        await _wait_for_exit(process)
    return Ended(process.returncode, errors)


@contextlib.contextmanager
def make_mount_point() -> Iterator[str]:
    """Yield an empty directory for the `binds` of `run`, whose path no other user can change."""
    with tempfile.TemporaryDirectory(prefix="swarmd-bind-", dir="/run") as directory:
        yield directory


async def can_refuse_links(volume: str) -> bool:
    """Whether the kernel can confine a program to that directory.  Raises ProgramError, OSError."""
    try:
        await run(("true",), volumes=[volume])
    except OldKernelError:
        return False
    return True


def can_set_hostname() -> bool:
    """Whether `run` can give a program a host name of its own.  That takes CAP_SYS_ADMIN."""
    with ThreadPoolExecutor(1, "confined") as thread:
        return thread.submit(_set_thread_hostname, socket.gethostname()).exception() is None


def _set_thread_hostname(hostname: str) -> None:
    """Set the host name for the calling thread and its children alone.  Raises OSError."""
    if _LIBC.unshare(_CLONE_NEWUTS):
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
    socket.sethostname(hostname)


@contextlib.asynccontextmanager
async def _manage_process(
    start: Callable[[], subprocess.Popen[bytes]],
    volumes: Sequence[str],
    old_kernel: OldKernel,
    hostname: str,
    binds: Mapping[str, str] | None,
) -> AsyncIterator[subprocess.Popen[bytes]]:
    """Start a process, confined if it walks volumes, and end it afterwards."""
    async with contextlib.AsyncExitStack() as stack:
        if volumes or hostname:
            # The process inherits this thread's namespaces, and is killed when the thread ends.
            thread = ThreadPoolExecutor(1, "confined")
            stack.callback(thread.shutdown, wait=False)
            if old_kernel is OldKernel.READ_LINK_TREE:
                in_thread = asyncio.get_running_loop().run_in_executor
                stack.push_async_callback(in_thread, thread, remove_link_trees, volumes)
            if volumes:
                await asyncio.wrap_future(thread.submit(confine_thread, volumes, old_kernel, binds))
            if hostname:
                await asyncio.wrap_future(thread.submit(_set_thread_hostname, hostname))
            # `start` returns at once.  An `await` could be cancelled, which would lose the process.
            process = thread.submit(start).result()
        else:
            process = start()
        stack.push_async_callback(_end, process)
        yield process


def error_lines() -> deque[str]:
    """Return an empty buffer to pass as `errors` to `run`."""
    return deque(maxlen=_MAX_ERROR_LINES)


def _raise_oom_score(pid: int) -> None:
    """Undo swarmd's protection from the OOM killer, so that a database outlives this program."""
    with contextlib.suppress(OSError):
        Path(f"/proc/{pid}/oom_score_adj").write_text("500")


async def _read_lines(pipe: IO[bytes], on_line: Callable[[bytes], None]) -> None:
    unfinished_line = bytearray()
    async for data in _read_chunks(pipe.fileno()):
        *line_ends, next_line_start = data.split(b"\n")
        for line_end in line_ends:
            on_line(bytes(unfinished_line + line_end))
            unfinished_line.clear()
        unfinished_line += next_line_start
    if unfinished_line:
        on_line(bytes(unfinished_line))


async def _read_chunks(descriptor: int) -> AsyncIterator[bytes]:
    loop = asyncio.get_running_loop()
    readable = asyncio.Event()
    os.set_blocking(descriptor, False)
    while True:
        loop.add_reader(descriptor, readable.set)
        try:
            await readable.wait()
        finally:
            loop.remove_reader(descriptor)
            readable.clear()
        with contextlib.suppress(BlockingIOError):
            if not (data := os.read(descriptor, _READ_BYTES)):
                return
            yield data


async def _wait_for_exit(process: subprocess.Popen[bytes]) -> None:
    """Wait for the exit of a process that has closed its output or was signalled."""
    # Nothing announces the exit, so it is polled.
    while process.poll() is None:  # noqa: ASYNC110
        await asyncio.sleep(_POLL_INTERVAL_S)


async def _end(process: subprocess.Popen[bytes]) -> None:
    """End the process if it still runs, and then kill its children."""
    try:
        for signal_number in (signal.SIGINT, signal.SIGKILL):
            if process.poll() is None:
                os.killpg(process.pid, signal_number)
                with contextlib.suppress(TimeoutError):
                    async with asyncio.timeout(_SIGNAL_GRACE_S):
                        await _wait_for_exit(process)
    finally:
        with contextlib.suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
        for pipe in filter(None, (process.stdout, process.stderr)):
            pipe.close()
