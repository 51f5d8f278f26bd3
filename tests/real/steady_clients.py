"""Clients that ask without a pause, until SIGTERM: a program for a host or a container's network.

    steady_clients.py PORT ADDRESS…

For each address: new and kept connections, new and kept UDP sockets, side by side.  Prints `asking`
when they begin, and in the end one line of JSON for each way (see `Way`).
"""

import json
import os
import signal
import socket
import sys
import threading
import time
from collections.abc import Callable

#: Between two questions of one client.
_PAUSE_S = 0.03
#: Sockets of each kind that are kept, so that most backends have one.
_KEPT = 3
#: That of `tools/lab/waits.py`, which this program cannot import.
_WAIT_FACTOR = float(os.environ.get("SWARMD_TEST_WAIT_FACTOR") or 1)
#: How long a client waits for an answer.
_TCP_S = 10.0 * _WAIT_FACTOR
_UDP_S = 2.0 * _WAIT_FACTOR
#: The first question by IPv6 starts the relay's process, and waits in its socket meanwhile.  It must
#: be answered like any other, and its delay counts as a gap.
_FIRST_UDP_S = _TCP_S


class Way:
    """What came of the questions of one kind to one address."""

    def __init__(self, name: str) -> None:
        self.name = name
        self.asked = 0
        #: (seconds on the wall clock, what happened)
        self.lost: list[tuple[float, str]] = []
        #: longest time between two answers to one client
        self.gap_s = 0.0

    def __call__(
        self, ask: Callable[[], None], forget: Callable[[], None], last: Callable[[], str]
    ) -> None:
        """Ask until the end; after a failure, `last` tells of the answer before it."""
        answered = time.perf_counter()
        while not _IS_OVER.wait(_PAUSE_S):
            self.asked += 1
            try:
                ask()
            except OSError as error:
                self.lost.append((time.time(), f"{error!r} {last()}"))
                forget()
                continue
            now = time.perf_counter()
            self.gap_s = max(self.gap_s, now - answered)
            answered = now
        self.gap_s = max(self.gap_s, time.perf_counter() - answered)


_IS_OVER = threading.Event()


class Stream:
    """A TCP client."""

    def __init__(self, address: str, port: int, *, is_kept: bool) -> None:
        self._place = (address, port)
        self._is_kept = is_kept
        self._connection: socket.socket | None = None
        #: answers over this connection, and the last of them
        self._count = 0
        self._answer = b""

    def ask(self) -> None:
        """Raises OSError, also if the connection ends without an answer."""
        if self._connection is None:
            self._connection = socket.create_connection(self._place, _TCP_S)
            self._connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            self._count = 0
        self._connection.sendall(b"who?\n")
        answer = b""
        while not answer.endswith(b"\n"):
            part = self._connection.recv(99)
            if not part:
                raise ConnectionError(f"closed after {answer!r}")
            answer += part
        self._count = self._count + 1
        self._answer = answer
        if not self._is_kept or b"close" in answer:
            self.forget()

    def forget(self) -> None:
        """Connect anew next time."""
        if self._connection is not None:
            self._connection.close()
            self._connection = None

    def last(self) -> str:
        """How far the connection came, and who answered last."""
        return f"after {self._count} answers, last by {self._answer!r}"


class Datagrams:
    """A UDP client."""

    def __init__(self, address: str, port: int, *, is_kept: bool) -> None:
        self._place = (address, port)
        self._is_kept = is_kept
        self._count = 0
        self._answer = b""
        self._socket = self._opened()

    def ask(self) -> None:
        """Raises OSError, also if no answer comes."""
        if not self._is_kept:
            self._socket.close()
            self._socket = self._opened()
        self._count += 1
        question = str(self._count).encode()
        self._socket.settimeout(_FIRST_UDP_S if self._count == 1 else _UDP_S)
        self._socket.send(question)
        while not (answer := self._socket.recv(99)).startswith(question + b" "):
            pass  # late: it was given up
        self._answer = answer

    def forget(self) -> None:
        """The socket stays: there is no connection."""

    def last(self) -> str:
        """Which question it was, and who answered last."""
        return f"at question {self._count}, last answer {self._answer!r}"

    def _opened(self) -> socket.socket:
        family = socket.AF_INET6 if ":" in self._place[0] else socket.AF_INET
        made = socket.socket(family, socket.SOCK_DGRAM)
        made.connect(self._place)
        return made


def main(port: int, addresses: list[str]) -> None:
    """Returns after SIGTERM."""
    signal.signal(signal.SIGTERM, lambda *_: _IS_OVER.set())
    ways = []
    threads = []
    for address in addresses:
        for kind in (Stream, Datagrams):
            for is_kept in (False, True):
                word = f"{'kept' if is_kept else 'new'} {'TCP' if kind is Stream else 'UDP'}"
                for _ in range(_KEPT if is_kept else 1):
                    client = kind(address, port, is_kept=is_kept)
                    way = Way(f"{word} to {address}")
                    ways.append(way)
                    argv = (client.ask, client.forget, client.last)
                    threads.append(threading.Thread(target=way, args=argv, daemon=True))
    print("asking", flush=True)
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    for way in ways:
        print(json.dumps(vars(way)))


if __name__ == "__main__":
    main(int(sys.argv[1]), sys.argv[2:])
