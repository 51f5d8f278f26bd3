"""`swarmd pipe`: runs a command in a container, for a dump or its restore.  The daemon starts it.

It exits with 0 only if the command did, and a dump was not empty.  So restic keeps no broken dump.
"""

import json
import socket
import sys
import threading
import time

from swarmd.cli.command import Session, command, switch
from swarmd.client.http import Client, path
from swarmd.engine.streams import STDOUT, Frames
from swarmd.errors import ProgramError
from swarmd.lib.printable import one_line

_CHUNK_BYTES = 1 << 20
#: Of what the command printed last, for the error.
_SAID_BYTES = 300
_POLL_S = 0.05


@command("pipe", "ENGINE CONTAINER COMMAND [ARG...]", count=(3, None), is_interspersed=False)
@switch("--input", "has_input", text="Feed standard input to the command, and drop its output")
def pipe(session: Session, args: list[str], *, has_input: bool) -> None:
    """Copy the output of a command in a container to standard output."""
    del session
    engine, container, *argv = args
    client = Client(f"unix://{engine}")
    body = {"Cmd": argv, "AttachStdin": has_input, "AttachStdout": True, "AttachStderr": True}
    created = client.call("POST", path("containers", container, "exec"), body=body)
    exec_id = json.loads(created.read())["Id"]
    fed, printed, said, last = threading.Event(), 0, b"", b""
    with socket.socket(socket.AF_UNIX) as connection:
        connection.connect(engine)
        _start(connection, exec_id)
        if has_input:
            threading.Thread(target=_feed, args=(connection, fed), daemon=True).start()
        frames = Frames()
        while data := _receive(connection):
            for stream, payload in frames.feed(data):
                if stream != STDOUT:
                    said = (said + payload)[-_SAID_BYTES:]
                elif not has_input:
                    sys.stdout.buffer.write(payload)
                if stream == STDOUT:
                    printed, last = printed + len(payload), payload
    sys.stdout.buffer.flush()
    while (state := client.get(path("exec", exec_id, "json")))["Running"]:
        time.sleep(_POLL_S)
    if status := state["ExitCode"]:
        # The engine prints to standard output why it could not start a command.
        said = said or (last[-_SAID_BYTES:] if status in (126, 127) else b"")
        words = one_line(" ".join(said.decode(errors="replace").split()))
        raise ProgramError(f"{argv[0]} exited with {status}" + (f": {words}" if words else ""))
    if not (fed.is_set() if has_input else printed):
        raise ProgramError(
            f"{argv[0]} {'did not read the dump' if has_input else 'printed nothing'}"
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


def _receive(connection: socket.socket) -> bytes:
    try:
        return connection.recv(_CHUNK_BYTES)
    except ConnectionResetError:  # the command left some of its input unread
        return b""


def _feed(connection: socket.socket, fed: threading.Event) -> None:
    try:
        with open(sys.stdin.fileno(), "rb", buffering=0, closefd=False) as dump:
            while data := dump.read(_CHUNK_BYTES):
                connection.sendall(data)
        fed.set()
        connection.shutdown(socket.SHUT_WR)
    except OSError:
        return  # the command has ended, and its status tells why
