"""`swarmd pipe`: runs a command in a container, for a dump or its restore.  The daemon starts it.

It exits with 0 only if the command did, and a dump was not empty.  So restic keeps no broken dump.
If it ends in any other way, even by SIGKILL, the command and its children are ended too.
"""

import json
import os
import select
import socket
import sys
import threading
from pathlib import Path

from swarmd.cli.command import Session, command, switch
from swarmd.client.http import Client, path
from swarmd.client.polling import poll
from swarmd.engine.streams import STDOUT, Frames
from swarmd.errors import ProgramError, UnavailableError
from swarmd.lib.printable import one_line
from swarmd.linux.exec_guard import ExecGuard

_CHUNK_BYTES = 1 << 20
#: Of what the command printed last, for the error.
_SAID_BYTES = 300
#: Far more than the engine's buffers hold.
_REST_BYTES = 32 << 20
#: How the engine says, on standard output, why it could not start a command.
_NOT_STARTED = b"OCI runtime exec failed"
#: Longer than restic retries.  After an error, restic 0.18 waits for this command and reads nothing.
_STALL_S = 20 * 60
#: A dump fails if its command prints nothing for so long, on either stream.
_SILENCE_MINUTES = 60
_POLL_S = 0.05


@command("pipe", "ENGINE CONTAINER COMMAND [ARG...]", count=(3, None), is_interspersed=False)
@switch("--input", "has_input", text="Feed standard input to the command, and drop its output")
def pipe(session: Session, args: list[str], *, has_input: bool) -> None:
    """Copy the output of a command in a container to standard output."""
    del session
    engine, container, *argv = args
    try:
        _run(engine, container, argv, has_input=has_input)
    except (UnavailableError, ConnectionError) as error:
        raise ProgramError(f"the engine stopped answering while {argv[0]} ran") from error


def _run(engine: str, container: str, argv: list[str], *, has_input: bool) -> None:
    client = Client(f"unix://{engine}")
    parent = os.getppid()
    body = {"Cmd": argv, "AttachStdin": has_input, "AttachStdout": True, "AttachStderr": True}
    created = client.call("POST", path("containers", container, "exec"), body=body)
    exec_id = json.loads(created.read())["Id"]
    fed = threading.Event()
    target = path("exec", exec_id, "json")
    # An engine that restarts forgets the command.
    states = poll(lambda: client.get(target), interval_s=_POLL_S, max_outage_s=0)

    def wait_for_pid() -> int:
        return int(next(state for state in states if state["Pid"] or not state["Running"])["Pid"])

    guard = ExecGuard(container, wait_for_pid)
    with socket.socket(socket.AF_UNIX) as connection:
        connection.connect(engine)
        _start(connection, exec_id)
        if has_input:
            threading.Thread(target=_feed, args=(connection, fed), daemon=True).start()
        guard.watch(pid := wait_for_pid())
        printed, said = _copy(connection, pid, parent, is_dump=not has_input)
    state = next(state for state in states if not state["Running"])
    if state["ExitCode"] != 0:
        words = one_line(" ".join(said.decode(errors="replace").split()))
        raise ProgramError(f"{argv[0]} exited with {state['ExitCode']}{words and ': '}{words}")
    if not (fed.is_set() if has_input else printed):
        what = "did not read the dump" if has_input else "printed nothing"
        raise ProgramError(f"{argv[0]} {what}")
    guard.release()


def _copy(connection: socket.socket, pid: int, parent: int, *, is_dump: bool) -> tuple[int, bytes]:
    """Read the command's output to its end.  Returns the size of a dump, and the last errors.

    The engine drops what is unread two seconds after a command's end.  So from then on, a slow
    restic does not slow the reading.
    """
    frames = Frames()
    unwritten = bytearray()
    printed = 0
    said = b""
    output = sys.stdout.fileno()
    is_open = True
    os.set_blocking(output, not is_dump)
    stalls = silences = 0
    while is_open or unwritten:
        has_room = not unwritten or (
            len(unwritten) < _REST_BYTES and not Path(f"/proc/{pid}").exists()
        )
        reading = [connection] if is_open and has_room else []
        readable, writable, _ = select.select(reading, [output] if unwritten else [], [], _POLL_S)
        stalls = stalls + 1 if unwritten and not writable else 0
        silences = silences + 1 if is_dump and not (readable or unwritten) else 0
        _check_progress(parent, stall_s=stalls * _POLL_S, silence_s=silences * _POLL_S)
        if writable:
            del unwritten[: os.write(output, unwritten)]
        if readable:
            is_open = bool(data := _receive(connection, is_dump=is_dump))
            for stream, payload in frames.feed(data):
                if stream != STDOUT or (not printed and payload.startswith(_NOT_STARTED)):
                    said = (said + payload)[-_SAID_BYTES:]
                elif is_dump:
                    unwritten += payload
                    printed += len(payload)
    return printed, said


def _check_progress(parent: int, *, stall_s: float, silence_s: float) -> None:
    """Raises ProgramError if the reader has gone or hangs, or if the command hangs."""
    if os.getppid() != parent:
        raise ProgramError("the program that started this one has ended")
    if stall_s > _STALL_S:
        raise ProgramError("restic stopped reading the dump: check the storage, and room in /tmp")
    if silence_s > _SILENCE_MINUTES * 60:
        raise ProgramError(
            f"the command printed nothing for {_SILENCE_MINUTES} minutes, and was ended: see "
            "whether it waits for a lock. If it needs longer, let it print its progress to stderr"
        )


def _start(connection: socket.socket, exec_id: str) -> None:
    """Start the command, and read the engine's answer up to the command's first byte."""
    lines = (
        f"POST /exec/{exec_id}/start HTTP/1.1",
        *("Host: engine", "Connection: Upgrade", "Upgrade: tcp"),
        *("Content-Type: application/json", "Content-Length: 2", "", "{}"),
    )
    connection.sendall("\r\n".join(lines).encode())
    head = b""
    while not head.endswith(b"\r\n\r\n") and (byte := connection.recv(1)):
        head += byte
    if not head.startswith(b"HTTP/1.1 101"):
        raise ProgramError("the engine did not start the command: the task may have ended")


def _receive(connection: socket.socket, *, is_dump: bool) -> bytes:
    try:
        return connection.recv(_CHUNK_BYTES)
    except ConnectionResetError:
        if is_dump:
            raise
        return b""  # the command left some of its input unread


def _feed(connection: socket.socket, fed: threading.Event) -> None:
    try:
        with open(sys.stdin.fileno(), "rb", buffering=0, closefd=False) as dump:
            while data := dump.read(_CHUNK_BYTES):
                connection.sendall(data)
        fed.set()
        connection.shutdown(socket.SHUT_WR)
    except OSError:
        return  # the command has ended, and its status tells why
