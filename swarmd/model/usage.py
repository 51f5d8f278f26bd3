"""The usage figures that a node reports to a manager, and their sums over nodes.

A series has no timestamps.  It ends at the moment of the request, so the nodes' clocks need not agree.
"""

from collections.abc import Mapping, Sequence
from itertools import zip_longest
from typing import Annotated

import msgspec

from swarmd.model.ids import NodeID, ServiceID

#: The time that one point of a series covers.
STEP_S = 60
#: The most points in a series: one day.
POINTS = 24 * 60
_MAX_TIME_CLASSES = 32

#: The bounds also refuse NaN, so that one faulty node cannot spoil a sum.
Amount = Annotated[float, msgspec.Meta(ge=0, le=1e18)]
Points = Annotated[Sequence[Amount], msgspec.Meta(max_length=POINTS)]


class Load(msgspec.Struct, frozen=True, kw_only=True, rename="pascal", gc=False):
    """What one service uses on one node."""

    #: the number of tasks whose CPU and memory are included
    tasks: Annotated[int, msgspec.Meta(ge=0)] = 0
    cores: Amount = 0
    memory_bytes: Amount = 0
    #: new connections per second to the service's published ports on this node, and to its virtual
    #: addresses if it is scaled by them
    connections: Amount = 0
    #: packets per second from clients, for a service that may scale to zero
    packets: Amount = 0
    #: requests per second to the service's routes on this node
    requests: Amount = 0


class Current(msgspec.Struct, frozen=True, kw_only=True, rename="pascal"):
    """A node's latest sample."""

    cores: Amount = 0
    memory_bytes: Amount = 0
    #: the used space of the file system with the engine's data; 0 if it cannot be read
    disk_bytes: Amount = 0
    #: the size of that file system; 0 if it cannot be read
    disk_total_bytes: Amount = 0
    services: dict[ServiceID, Load] = {}


class Series(msgspec.Struct, frozen=True, kw_only=True, rename="pascal"):
    """A service's mean load and its counts in each step, oldest first."""

    cores: Points = ()
    memory_bytes: Points = ()
    connections: Points = ()
    #: empty if no proxy has counted them
    requests: Points = ()
    #: the requests that have ended.  This series and those below are counts, not means.  They may
    #: begin later than the means
    answers: Points = ()
    #: the requests that have failed
    errors: Points = ()
    #: the processes that ran out of memory
    oom_kills: Points = ()
    #: the good answers, for each class of `ports.proxy.ANSWER_TIMES_MS`
    answer_times: Annotated[Sequence[Points], msgspec.Meta(max_length=_MAX_TIME_CLASSES)] = ()

    def plus(self, other: Series) -> Series:
        """Add two series that end at the same moment."""
        times = zip_longest(self.answer_times, other.answer_times, fillvalue=())
        return Series(
            cores=_add_points(self.cores, other.cores),
            memory_bytes=_add_points(self.memory_bytes, other.memory_bytes),
            connections=_add_points(self.connections, other.connections),
            requests=_add_points(self.requests, other.requests),
            answers=_add_points(self.answers, other.answers),
            errors=_add_points(self.errors, other.errors),
            oom_kills=_add_points(self.oom_kills, other.oom_kills),
            answer_times=tuple(_add_points(*pair) for pair in times),
        )


def _add_points(first: Sequence[float], second: Sequence[float]) -> Sequence[float]:
    """Add two sequences that are aligned at their ends."""
    if not second:
        return first
    newest_first = zip_longest(reversed(first), reversed(second), fillvalue=0.0)
    return [left + right for left, right in newest_first][::-1]


#: The latest sample of each node.
Usage = Mapping[NodeID, Current]
