"""What a node tells a manager about usage, and sums over nodes.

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

    #: tasks whose CPU and memory are included
    tasks: Annotated[int, msgspec.Meta(ge=0)] = 0
    cores: Amount = 0
    memory_bytes: Amount = 0
    #: new connections per second to the service's published ports on this node, and to its virtual
    #: addresses if it is scaled by them
    connections: Amount = 0
    #: packets per second from clients, of a service that may scale to zero
    packets: Amount = 0
    #: requests per second to the service's routes on this node
    requests: Amount = 0


class Current(msgspec.Struct, frozen=True, kw_only=True, rename="pascal"):
    """A node's latest sample."""

    cores: Amount = 0
    memory_bytes: Amount = 0
    #: of the file system with the engine's data; both are 0 if it cannot be read
    disk_bytes: Amount = 0
    disk_total_bytes: Amount = 0
    services: dict[ServiceID, Load] = {}


class Series(msgspec.Struct, frozen=True, kw_only=True, rename="pascal"):
    """A service's mean load and its counts in each step, oldest first."""

    cores: Points = ()
    memory_bytes: Points = ()
    connections: Points = ()
    #: empty if no proxy has counted them
    requests: Points = ()
    #: Counts, which may begin later than the means, and which nodes before 0.4 lack: the requests
    #: that have ended, those of them that failed, and the processes that ran out of memory.
    answers: Points = ()
    errors: Points = ()
    oom_kills: Points = ()
    #: the good answers, for each class of `ports.proxy.ANSWER_TIMES_MS`
    answer_times: Annotated[Sequence[Points], msgspec.Meta(max_length=_MAX_TIME_CLASSES)] = ()

    def plus(self, other: "Series") -> "Series":
        """The sum of two series that end at the same moment."""
        times = zip_longest(self.answer_times, other.answer_times, fillvalue=())
        return Series(
            cores=_added(self.cores, other.cores),
            memory_bytes=_added(self.memory_bytes, other.memory_bytes),
            connections=_added(self.connections, other.connections),
            requests=_added(self.requests, other.requests),
            answers=_added(self.answers, other.answers),
            errors=_added(self.errors, other.errors),
            oom_kills=_added(self.oom_kills, other.oom_kills),
            answer_times=tuple(_added(*pair) for pair in times),
        )


def _added(first: Sequence[float], other: Sequence[float]) -> Sequence[float]:
    if not other:
        return first
    return [a + b for a, b in zip_longest(reversed(first), reversed(other), fillvalue=0.0)][::-1]


#: The latest sample of each node.
Usage = Mapping[NodeID, Current]
