"""`swarmd pipe`: runs a database's dump or restore command in its container, for the daemon.

The dump streams to or from restic.  This program exits with 0 only if the command exited with 0 and
the dump was not empty, so that restic never keeps a broken dump.  If this program ends in any other
way, even by SIGKILL, `ExecGuard` ends the command and its children too.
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
from swarmd.errors import ProgramError, UnavailableError
from swarmd.lib.printable import one_line
from swarmd.linux.exec_guard import ExecGuard
lazy from swarmd.engine.streams import STDOUT, Frames

_CHUNK_BYTES = 1 << 20
#: How much of the command's last error output is quoted in the error message.
_ERROR_TAIL_BYTES = 300
#: The most output to buffer after the command has ended.  The engine's buffers hold far less.
_MAX_BUFFERED_BYTES = 32 << 20
#: The start of the message that the engine sends on standard output if a command cannot start.
_NOT_STARTED = b"OCI runtime exec failed"
#: How long restic may read nothing before the dump fails.  This is longer than restic's retries
#: take.  A limit is needed because, after an error, restic 0.18 waits for this program without
#: reading.
_MAX_STALL_S = 20 * 60
#: A dump fails if its command prints nothing on either stream for this long.
_MAX_SILENCE_MINUTES = 60
_POLL_INTERVAL_S = 0.05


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
    parent_pid = os.getppid()
    body = {"Cmd": argv, "AttachStdin": has_input, "AttachStdout": True, "AttachStderr": True}
    created = client.call("POST", path("containers", container, "exec"), body=body)
    exec_id = json.loads(created.read())["Id"]
    input_sent = threading.Event()
    state_path = path("exec", exec_id, "json")
    # No outage is tolerated, because an engine that restarts forgets the command.
    states = poll(lambda: client.get(state_path), interval_s=_POLL_INTERVAL_S, max_outage_s=0)

    def wait_for_pid() -> int:
        first_state = next(state for state in states if state["Pid"] or not state["Running"])
        return int(first_state["Pid"])

    guard = ExecGuard(container, wait_for_pid)
    with socket.socket(socket.AF_UNIX) as connection:
        connection.connect(engine)
        _start(connection, exec_id)
        if has_input:
            threading.Thread(target=_feed, args=(connection, input_sent), daemon=True).start()
        pid = wait_for_pid()
        guard.watch(pid)
        dump_bytes, error_tail = _copy(connection, pid, parent_pid, is_dump=not has_input)
    state = next(state for state in states if not state["Running"])
    if state["ExitCode"] != 0:
        error_text = one_line(" ".join(error_tail.decode(errors="replace").split()))
        detail = f": {error_text}" if error_text else ""
        raise ProgramError(f"{argv[0]} exited with {state['ExitCode']}{detail}")
    if has_input and not input_sent.is_set():
        raise ProgramError(f"{argv[0]} did not read the dump")
    if not has_input and not dump_bytes:
        raise ProgramError(f"{argv[0]} printed nothing")
    guard.release()


def _copy(
    connection: socket.socket, pid: int, parent_pid: int, *, is_dump: bool
) -> tuple[int, bytes]:
    """Read the command's output to its end.  Return the dump's size, and the end of its stderr.

    The engine drops unread output two seconds after a command has ended.  So once the command has
    ended, its output is read into a buffer, without waiting for restic.
    """
    frames = Frames()
    unwritten = bytearray()
    dump_bytes = 0
    error_tail = b""
    output = sys.stdout.fileno()
    is_open = True
    os.set_blocking(output, not is_dump)
    stalled_polls = 0
    silent_polls = 0
    while is_open or unwritten:
        has_room = not unwritten or (
            len(unwritten) < _MAX_BUFFERED_BYTES and not Path(f"/proc/{pid}").exists()
        )
        reading = [connection] if is_open and has_room else []
        readable, writable, _ = select.select(
            reading, [output] if unwritten else [], [], _POLL_INTERVAL_S
        )
        stalled_polls = stalled_polls + 1 if unwritten and not writable else 0
        silent_polls = silent_polls + 1 if is_dump and not (readable or unwritten) else 0
        _check_progress(
            parent_pid,
            stall_s=stalled_polls * _POLL_INTERVAL_S,
            silence_s=silent_polls * _POLL_INTERVAL_S,
        )
        if writable:
            written_bytes = os.write(output, unwritten)
            del unwritten[:written_bytes]
        if readable:
            data = _receive(connection, is_dump=is_dump)
            is_open = bool(data)
            for stream, payload in frames.feed(data):
                if stream != STDOUT or (not dump_bytes and payload.startswith(_NOT_STARTED)):
                    error_tail = (error_tail + payload)[-_ERROR_TAIL_BYTES:]
                elif is_dump:
                    unwritten += payload
                    dump_bytes += len(payload)
    return dump_bytes, error_tail


def _check_progress(parent_pid: int, *, stall_s: float, silence_s: float) -> None:
    """Raises ProgramError if the reader has gone or hangs, or if the command hangs."""
    if os.getppid() != parent_pid:
        raise ProgramError("the program that started this one has ended")
    if stall_s > _MAX_STALL_S:
        raise ProgramError("restic stopped reading the dump: check the storage, and room in /tmp")
    if silence_s > _MAX_SILENCE_MINUTES * 60:
        raise ProgramError(
            f"the command printed nothing for {_MAX_SILENCE_MINUTES} minutes, and was ended: see "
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


def _feed(connection: socket.socket, input_sent: threading.Event) -> None:
    try:
        with open(sys.stdin.fileno(), "rb", buffering=0, closefd=False) as dump:
            while data := dump.read(_CHUNK_BYTES):
                connection.sendall(data)
        input_sent.set()
        connection.shutdown(socket.SHUT_WR)
    except OSError:
        return  # the command has ended, and its status tells why
