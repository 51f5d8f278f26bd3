"""A client that keeps its connections to an echo server open, as clients of databases do.

    holding_client.py PORT ADDRESS...

It sends a line over each connection in turn, and never connects again.  Output as `steady_clients`.
"""

import json
import signal
import socket
import sys
import threading
import time

#: Enough to reach each of three replicas twice.
_PER_ADDRESS = 6
_PAUSE_S = 0.05
_TCP_S = 10.0


def _echo(connection):
    connection.sendall(b"\n")
    if not connection.recv(1):
        raise ConnectionError("closed without an answer")


def main(port, addresses):
    is_over = threading.Event()
    signal.signal(signal.SIGTERM, lambda *_: is_over.set())
    ways = {one: {"name": f"open to {one}", "asked": 0, "lost": []} for one in addresses}
    held = {socket.create_connection((a, port), _TCP_S): ways[a] for a in addresses * _PER_ADDRESS}
    print("asking", flush=True)
    is_last = False
    while not is_last:
        is_last = is_over.wait(_PAUSE_S)
        for connection, way in list(held.items()):
            way["asked"] += 1
            try:
                _echo(connection)
            except OSError as error:
                way["lost"].append((time.time(), repr(error)))
                del held[connection]
    for way in ways.values():
        print(json.dumps(way))


if __name__ == "__main__":
    main(int(sys.argv[1]), sys.argv[2:])
