"""A server that only echoes empty lines, and a client that keeps two connections to each address.

    waiting_peers.py NAME
    waiting_peers.py keep ADDRESS:PORT...

One connection waits for an answer that never comes.  The other is idle until SIGTERM, and then sends.
The client prints, for each address, when the first failed and what became of the second.
"""

import contextlib
import json
import signal
import socket
import sys
import threading
import time
from pathlib import Path

PORT = 7000


def _echo(connection):
    with connection, contextlib.suppress(OSError):
        while data := connection.recv(4096):
            if data == b"\n":
                connection.sendall(data)


def serve():
    signal.signal(signal.SIGTERM, lambda *_: sys.exit())
    with socket.create_server(("", PORT), family=socket.AF_INET6, dualstack_ipv6=True) as listener:
        Path("/ready").touch()
        while True:
            threading.Thread(target=_echo, args=(listener.accept()[0],), daemon=True).start()


def _ask(connection):
    try:
        connection.sendall(b"\n")
        return "answered" if connection.recv(1) else "ended"
    except TimeoutError:
        return "hangs"
    except OSError:
        return "ended"


def _wait(connection, result):
    connection.settimeout(None)
    with contextlib.suppress(OSError):
        connection.recv(1)
    result["failed_at"] = time.perf_counter()


def keep(targets):
    is_over = threading.Event()
    signal.signal(signal.SIGTERM, lambda *_: is_over.set())
    results = {target: {"failed_at": None} for target in targets}
    idle = {}
    for target in targets:
        host, _, port = target.rpartition(":")
        waiting, idle[target] = (socket.create_connection((host, int(port)), 5) for _ in range(2))
        assert _ask(waiting) == _ask(idle[target]) == "answered", target
        waiting.sendall(b"?")
        threading.Thread(target=_wait, args=(waiting, results[target]), daemon=True).start()
    print("connected", flush=True)
    is_over.wait(600)
    for target, connection in idle.items():
        connection.settimeout(2)
        print(json.dumps({"target": target, **results[target], "idle": _ask(connection)}))


if __name__ == "__main__":
    serve() if sys.argv[2:] == [] else keep(sys.argv[2:])
