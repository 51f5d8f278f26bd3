"""The record of where a slot that is not sticky has written to its local volumes.

A *slot* is one replica of a service.  Unless it is *sticky*, its next task may run on any node.
Every node has its own volume of each name, so a task on another node starts without the data.
The record is named after the slot, and outlives its service as the volumes do.
"""

from collections.abc import Sequence

from msgspec.structs import replace

from swarmd.model.base import Record
from swarmd.model.ids import NO_NODE, NodeID
from swarmd.model.node import Node
from swarmd.model.storage.homes import SlotRecord
from swarmd.ports import Timestamp

#: A slot remembers this many nodes that it has left.  It keeps the first, which may have the only
#: real data, and the latest ones.
MAX_LEFT_COPIES = 8


class LeftCopy(Record, frozen=True, kw_only=True):
    """Data that stayed on a node when its slot started elsewhere."""

    node_id: NodeID
    hostname: str
    #: the names of the volumes
    names: tuple[str, ...]
    left_at: Timestamp


class SlotVolumes(SlotRecord, frozen=True, kw_only=True):
    """The node on which a slot has run last; from `features.SLOT_VOLUMES_LEVEL` on."""

    #: empty once the slot is sticky, because its home then says where it runs
    node_id: NodeID = NO_NODE
    hostname: str = ""
    #: the volumes that only this slot has used there, so that their data would be missed
    names: tuple[str, ...] = ()
    #: when the slot came to that node
    since: Timestamp = 0
    #: the copies that the slot has left behind and whose loss no user has accepted, oldest first
    left: tuple[LeftCopy, ...] = ()
    #: whether a user has chosen that node, and the leader has yet to stop the tasks on others
    is_returning: bool = False
    #: whether that node has reported a driver or options for all of the slot's volumes
    is_remote: bool = False

    def record_run(
        self,
        node: Node,
        mounted: Sequence[str],
        own: Sequence[str],
        remote: Sequence[str] | None,
        now: Timestamp,
    ) -> "SlotVolumes":
        """Return the record after a task has run on that node.

        `mounted` are the task's volumes, and `own` those of them that no other replica mounts.
        `remote` are those that a driver keeps elsewhere, so that nothing of them stays behind.  It
        is None if the node has not reported them.
        """
        if remote is None:
            is_remote = self.is_remote and node.id == self.node_id
        else:
            is_remote = set(mounted).issubset(remote)
        with_data = tuple(name for name in self.names if name in mounted)
        left = [copy for copy in self.left if copy.node_id != node.id]
        if node.id == self.node_id:
            names = tuple(name for name in mounted if name in own or name in with_data)
            return replace(
                self, hostname=node.hostname, names=names, left=tuple(left), is_remote=is_remote
            )
        # The slot has moved, so its data stays on the former node, unless a driver keeps it.
        left_behind = tuple(name for name in with_data if name not in (remote or ()))
        if left_behind:
            left.append(
                LeftCopy(
                    node_id=self.node_id, hostname=self.hostname, names=left_behind, left_at=now
                )
            )
        while len(left) > MAX_LEFT_COPIES:
            del left[1]  # the first copy always stays
        return replace(
            self,
            node_id=node.id,
            hostname=node.hostname,
            names=tuple(own),
            since=now,
            left=tuple(left),
            is_remote=is_remote,
        )

    def inherit(self, former: "SlotVolumes") -> "SlotVolumes":
        """Return the record of a slot that takes over the volumes of a former one."""
        left = {copy.node_id: copy for copy in (*former.left, *self.left)}
        return replace(former, service=self.service, slot=self.slot, left=tuple(left.values()))

    def return_to(self, copy: LeftCopy, now: Timestamp) -> "SlotVolumes":
        """Return the record after a user has chosen one copy, and thereby given up the others."""
        return replace(
            self,
            node_id=copy.node_id,
            hostname=copy.hostname,
            names=copy.names,
            since=now,
            left=(),
            is_returning=True,
            is_remote=False,
        )

    def accept(self) -> "SlotVolumes":
        """Return the record after a user has given up the data that stayed behind."""
        return replace(self, left=())

    def forget_node(self) -> "SlotVolumes":
        """Return the record of a slot that has a home now.  It keeps only what stayed behind."""
        return SlotVolumes(service=self.service, slot=self.slot, left=self.left)
