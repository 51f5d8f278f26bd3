"""Asking again and again, without taking the processor from what is waited for."""

import time
from collections.abc import Iterator

from tools.lab.waits import stretch

_SHORTEST_S = 0.1
_LONGEST_S = 1.0


def attempts(longest_s: float) -> Iterator[None]:
    """Yields for each attempt, until one has begun after `longest_s`, stretched for this machine.

    Cheap attempts come ten times a second.  Those that start programs come more seldom as the wait
    goes on, until they take a fifth of the time.
    """
    began = time.perf_counter()
    while True:
        asked = time.perf_counter()
        yield
        if asked - began > stretch(longest_s):
            return
        now = time.perf_counter()
        time.sleep(max(_SHORTEST_S, min(4 * (now - asked), (now - began) / 4, _LONGEST_S)))
