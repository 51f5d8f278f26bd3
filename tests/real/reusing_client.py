"""A client that reuses its source ports within seconds, as a busy load balancer does.

    reusing_client.py PORT ADDRESS

It asks twice over each connection, with a pause, and then resets it.  Output as `steady_clients`.
"""

import itertools
import json
import signal
import socket
import struct
import sys
import threading
import time
from collections import deque

_PORTS = range(20_000, 22_000)
#: Connections that are open at once.
_OPEN = 50
_PAUSE_S = 0.001
_TCP_S = 10.0


def _stays(connection):
    connection.sendall(b"who?\n")
    answer = connection.recv(99)
    if not answer:
        raise ConnectionError("closed without an answer")
    return b"stay" in answer


def main(port, address):
    is_over = threading.Event()
    waiting = deque()
    done = []
    lost = []
    asked = 0
    signal.signal(signal.SIGTERM, lambda *_: is_over.set())
    print("asking", flush=True)
    for own in itertools.cycle(_PORTS):
        if is_over.wait(_PAUSE_S):
            break
        asked += 1
        while done:  # after the pause, so that the reset does not overtake an acknowledgement
            done.pop().close()
        try:
            connection = socket.create_connection((address, port), _TCP_S, ("", own))
            connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
            (waiting if _stays(connection) else done).append(connection)
            if len(waiting) > _OPEN:
                done.append(waiting.popleft())
                _stays(done[-1])
        except OSError as error:
            lost.append((time.time(), repr(error)))
    print(json.dumps({"name": f"reused ports to {address}", "asked": asked, "lost": lost}))


if __name__ == "__main__":
    main(int(sys.argv[1]), sys.argv[2])
