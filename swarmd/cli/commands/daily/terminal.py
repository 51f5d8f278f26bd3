"""Joins this process's input, output and terminal to those of a process in a task."""

import contextlib
import os
import signal
import sys
import threading
from collections.abc import Iterator
lazy import termios
lazy import tty

from swarmd.cli.commands.service.logs import frames
from swarmd.client.duplex import CHUNK_BYTES, Duplex
from swarmd.client.http import Client
from swarmd.errors import InvalidArgumentError, SwarmError

_STDOUT = 1


def choose_tty(*, is_asked: bool | None, is_refused: bool, has_input: bool) -> bool:
    """Whether to allocate a terminal.  `is_asked` is the flag `-t`, and `is_refused` is `-T`.

    If `-t` was not given, `is_asked` is None, and the result is whether input and output are
    terminals.
    """
    if is_refused:
        return False
    if is_asked is None:
        return os.isatty(0) and os.isatty(1)
    if is_asked and has_input and not os.isatty(0):
        raise InvalidArgumentError("the input device is not a TTY: leave out -t")
    return is_asked


def read_size() -> tuple[int, int] | None:
    """Return the rows and columns of the terminal, or None if standard output is no terminal."""
    if not os.isatty(1):
        return None
    size = os.get_terminal_size(1)
    return size.lines, size.columns


def resize(client: Client, resize_path: str) -> None:
    """Give the remote terminal the size of this one."""
    if size := read_size():
        with contextlib.suppress(SwarmError):  # the process may have ended
            rows, columns = size
            client.post(resize_path, query={"h": str(rows), "w": str(columns)})


@contextlib.contextmanager
def lend_terminal(client: Client, resize_path: str, *, has_input: bool) -> Iterator[None]:
    """Within this context, pass all keys to the remote terminal and keep its size in step."""
    with contextlib.ExitStack() as stack:
        if sys.platform != "win32":
            previous_handler = signal.signal(
                signal.SIGWINCH, lambda *_: resize(client, resize_path)
            )
            stack.callback(signal.signal, signal.SIGWINCH, previous_handler)
            if has_input:
                stack.callback(termios.tcsetattr, 0, termios.TCSADRAIN, termios.tcgetattr(0))
                tty.setraw(0, termios.TCSANOW)
        resize(client, resize_path)
        yield


def relay(duplex: Duplex, output: Iterator[bytes], *, has_tty: bool, has_input: bool) -> None:
    """Send the input and print the output, until the output ends."""
    if has_input:
        threading.Thread(target=_send_input, args=(duplex,), daemon=True).start()
    chunks = ((_STDOUT, chunk) for chunk in output) if has_tty else frames(output)
    for stream, data in chunks:
        file = sys.stdout if stream == _STDOUT else sys.stderr
        file.buffer.write(data)
        file.flush()


def _send_input(duplex: Duplex) -> None:
    with contextlib.suppress(OSError):  # The remote process may end before it has read all input.
        try:
            while data := os.read(0, CHUNK_BYTES):
                duplex.send(data)
        finally:
            duplex.send_eof()
