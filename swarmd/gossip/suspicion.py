"""How long a suspect has to refute before it is declared dead (Lifeguard, §IV-B).

The first accuser's own network may be at fault.  So the timeout starts long, and shrinks with each
independent confirmation:

    timeout = max(low, high - (high - low) · log(c + 1) / log(k + 1))

with c of k expected confirmations.
"""

import math

from swarmd.ports import Seconds


def shortest_s(node_count: int, interval_s: Seconds, multiplier: float) -> Seconds:
    """Return the timeout with all confirmations: a few probe intervals, more in a larger cluster."""
    return multiplier * max(1.0, math.log10(max(1, node_count))) * interval_s


def expected_confirmations(node_count: int, most: int) -> int:
    """Return the confirmations to wait for: `most`, or 0 if there are too few other nodes.

    The accuser and the suspect cannot confirm.  In a cluster of two or three nodes, waiting for
    confirmations would only cost time.
    """
    others = node_count - 2
    return most if others >= most else 0


def timeout_s(confirmations: int, expected: int, low_s: Seconds, high_s: Seconds) -> Seconds:
    """Return the time from the first accusation until the suspect is declared dead."""
    if expected < 1:
        return low_s
    share = math.log(confirmations + 1) / math.log(expected + 1)
    return max(low_s, high_s - (high_s - low_s) * share)
