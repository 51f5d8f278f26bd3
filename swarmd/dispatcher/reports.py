"""Keeps each node's last report of its faults and its clock, in the leader's memory."""

from collections.abc import Iterator, Sequence

import msgspec
from msgspec.structs import replace

from swarmd.lib.printable import one_line
from swarmd.model.faults import MAX_DETAIL_CHARS, MAX_FAULTS_PER_KIND, Fault, FaultKind, NodeHealth
from swarmd.model.ids import NodeID
from swarmd.ports import Timestamp

_MAX_SUBJECT_CHARS = 64
#: The upper bound of counts and ages.  In seconds, it is three years.
_MAX_NUMBER = 10**8


class NodeReport(msgspec.Struct, frozen=True, kw_only=True):
    """What a node reports about itself.  The texts are short and printable, but may be untrue."""

    faults: tuple[Fault, ...] = ()
    #: when the report arrived, in cluster time
    received_at: Timestamp = 0
    #: nanoseconds by which its wall clock is ahead of cluster time
    clock_offset: int = 0


class NodeReports:
    """The reports of the nodes that have a session."""

    def __init__(self) -> None:
        self.by_node: dict[NodeID, NodeReport] = {}
        self._last_offsets: dict[NodeID, int] = {}

    def record(self, node_id: NodeID, health: NodeHealth | None, now: Timestamp) -> None:
        """Replace a node's report.  It is forgotten if `health` is None."""
        if health is None:
            self.forget(node_id)
            return
        offset = health.wall - now
        self.by_node[node_id] = NodeReport(
            faults=tuple(_sanitize(health.faults)) if health.faults else (),
            received_at=now,
            # A delayed heartbeat looks like a slow clock, so take the smaller of the last two
            # offsets.
            clock_offset=min(offset, self._last_offsets.get(node_id, 0), key=abs),
        )
        self._last_offsets[node_id] = offset

    def forget(self, node_id: NodeID) -> None:
        """Drop the report of a node whose session has ended."""
        self.by_node.pop(node_id, None)
        self._last_offsets.pop(node_id, None)


def _sanitize(faults: Sequence[Fault]) -> Iterator[Fault]:
    """Yield a limited number of faults of each kind, with bounded texts and numbers."""
    faults = faults[: MAX_FAULTS_PER_KIND * len(FaultKind)]
    for kind in FaultKind:
        of_kind = [fault for fault in faults if fault.kind == kind]
        for fault in of_kind[:MAX_FAULTS_PER_KIND]:
            yield replace(
                fault,
                subject=_shorten(fault.subject, _MAX_SUBJECT_CHARS),
                detail=_shorten(fault.detail, MAX_DETAIL_CHARS),
                count=min(max(fault.count, 0), _MAX_NUMBER),
                behind_nat=tuple(NodeID(end[:_MAX_SUBJECT_CHARS]) for end in fault.behind_nat[:2]),
                age_s=min(max(fault.age_s, 0), _MAX_NUMBER),
            )


def _shorten(text: str, max_chars: int) -> str:
    return one_line(text[:max_chars])[:max_chars]
