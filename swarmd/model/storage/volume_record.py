"""The record of a kept volume, and all its transitions.  Only the leader applies them.

    yet to be stamped ──by its node───▶ STAMPED ──the node reports──▶ MISSING, DAMAGED, REPLACED
         ▲                                 ▲                                  │
         └── a person's choice, a lost home └── a move, restore or import ◀────┘

Each arrow that points back begins a *generation*.  The former current copy is then an old one.  A
copy that may have writes which the current one lacks, and that nobody has given up, is a *rival*.
"""

from collections.abc import Callable

from msgspec.structs import replace

from swarmd.model.base import Record
from swarmd.model.ids import NO_NODE, NodeID
from swarmd.model.storage.stamps import Condition, CopyRole, ExpectedCopy, Sighting, Stamp, admits

#: The home labels that a record keeps, and its copies on nodes that were removed.
_MAX_HOMES, _MAX_REMOVED_COPIES = 16, 3


class Copy(Record, frozen=True, kw_only=True):
    """A copy that is not the current one."""

    node_id: NodeID
    #: 0 if it has no stamp
    generation: int = 0
    is_rival: bool = False
    #: a person has chosen another copy, to which the writes of this one were not carried
    has_own_writes: bool = False


class VolumeRecord(Record, frozen=True, kw_only=True):
    """One kept volume, with its copies on all nodes; from `features.STAMPS_LEVEL` on."""

    id: str
    #: other records have the same name if slots on different nodes each have such a volume
    name: str
    #: the stack that owns it, if any
    stack: str = ""
    #: the home labels of the slots that have used it, also under former names; the latest last
    homes: tuple[str, ...] = ()
    generation: int
    #: has the current copy.  Empty if that was removed (NEW), or if only old ones were found (REPLACED)
    node_id: NodeID = NO_NODE
    condition: Condition = Condition.NEW
    copies: tuple[Copy, ...] = ()
    #: a person has named this node's copy; it becomes the current one once that node is the home
    requested_node: NodeID = NO_NODE
    #: a person was told that a newer copy exists, and went on without it: all earlier ones are old
    chosen_at: int = 0
    #: counts the changes, so that a node's report of an earlier state is ignored
    revision: int = 0

    @property
    def node_ids(self) -> tuple[NodeID, ...]:
        """The nodes with a copy."""
        return tuple(filter(None, (self.node_id, *(copy.node_id for copy in self.copies))))

    @property
    def is_full(self) -> bool:
        """Whether another home label would replace the earliest one."""
        return len(self.homes) >= _MAX_HOMES

    def find_copy(self, node_id: str) -> Copy | None:
        """The node's old or rival copy."""
        return next((copy for copy in self.copies if copy.node_id == node_id), None)

    def make_stamp(self, generation: int, role: CopyRole) -> Stamp:
        """The stamp for one of its copies."""
        home = self.homes[-1] if self.homes else ""
        return Stamp(
            name=self.name,
            id=self.id,
            generation=generation,
            role=role,
            stack=self.stack,
            home=home,
        )

    def expect(self, node_id: str) -> ExpectedCopy:
        """What one of `node_ids` should have."""
        if copy := self.find_copy(node_id):
            role = CopyRole.CURRENT if copy.is_rival else CopyRole.OLD
            return ExpectedCopy(stamp=self.make_stamp(copy.generation or 1, role))
        stamp = self.make_stamp(self.generation, CopyRole.CURRENT)
        return ExpectedCopy(stamp=stamp, condition=self.condition)


def _change(record: VolumeRecord, **fields: object) -> VolumeRecord:
    changed = replace(record, **fields)
    return record if changed == record else replace(changed, revision=record.revision + 1)


def _without_copy(record: VolumeRecord, node_id: str) -> tuple[Copy, ...]:
    return tuple(copy for copy in record.copies if copy.node_id != node_id)


def from_stamp(stamp: Stamp) -> VolumeRecord:
    """A record for a stamp that has none.  Where its current copy is, is yet to be reported."""
    return VolumeRecord(
        id=stamp.id,
        name=stamp.name,
        stack=stamp.stack,
        homes=(stamp.home,) if stamp.home else (),
        generation=0,
        condition=Condition.REPLACED,
    )


def add_home(record: VolumeRecord, label: str, stack: str) -> VolumeRecord:
    """A slot uses the volume.  The first stack that declares it owns it."""
    homes = record.homes if label in record.homes else (*record.homes, label)[-_MAX_HOMES:]
    return _change(record, homes=homes, stack=record.stack or stack)


def remove_home(record: VolumeRecord, label: str) -> VolumeRecord:
    """A slot of this name no longer returns to the volume."""
    return _change(record, homes=tuple(home for home in record.homes if home != label))


def request(record: VolumeRecord, node_id: NodeID) -> VolumeRecord:
    """A person has named the node whose copy is to be the current one."""
    return _change(record, requested_node=node_id)


def withdraw(record: VolumeRecord, node_id: NodeID) -> VolumeRecord:
    """A request for this node's copy no longer holds."""
    return _change(record, requested_node=NO_NODE) if record.requested_node == node_id else record


def switch(
    record: VolumeRecord, node_id: NodeID, generation: int, condition: Condition
) -> VolumeRecord:
    """Begin a generation on this node.  All other copies are old from now on."""
    copies = [
        replace(copy, is_rival=False, has_own_writes=copy.has_own_writes or copy.is_rival)
        for copy in _without_copy(record, node_id)
    ]
    if record.node_id not in (NO_NODE, node_id):
        copies.append(Copy(node_id=record.node_id, generation=record.generation))
    is_outdated = record.condition is Condition.REPLACED
    gives_up_newer = is_outdated and node_id == record.node_id and condition.awaits_stamp
    return _change(
        record,
        node_id=node_id,
        generation=generation,
        condition=condition,
        copies=tuple(copies),
        requested_node=NO_NODE,
        chosen_at=generation if gives_up_newer else record.chosen_at,
    )


def release(record: VolumeRecord) -> VolumeRecord:
    """The data goes on outside the swarm.  All copies are old, and no task starts without a choice."""
    return switch(record, NO_NODE, record.generation, Condition.REPLACED)


def note_own_writes(record: VolumeRecord, node_id: NodeID) -> VolumeRecord:
    """The node's old copy has writes that no other has, although a person has given them up."""
    copies = (
        replace(c, has_own_writes=c.has_own_writes or c.node_id == node_id) for c in record.copies
    )
    return _change(record, copies=tuple(copies))


def relocate(record: VolumeRecord, node_id: NodeID) -> VolumeRecord:
    """Expect the current copy on another node, such as a host that has joined again.

    Unlike `switch`, this admits nothing: the node still has to show the stamp, or a later one.
    """
    condition = Condition.STAMPED if record.condition is Condition.REPLACED else record.condition
    copies = _without_copy(record, node_id)
    return _change(record, node_id=node_id, condition=condition, copies=copies)


def add_rival(record: VolumeRecord, node_id: NodeID, generation: int = 0) -> VolumeRecord:
    """Another node's copy may have writes that the current one lacks."""
    rival = Copy(node_id=node_id, generation=generation, is_rival=True)
    return _change(record, copies=(*_without_copy(record, node_id), rival))


def add_old_copy(record: VolumeRecord, node_id: NodeID) -> VolumeRecord:
    """Another node has a copy without a stamp, which was left behind before there were records."""
    return _change(record, copies=(*_without_copy(record, node_id), Copy(node_id=node_id)))


def confirm(record: VolumeRecord, stamp: Stamp) -> VolumeRecord:
    """A task that expected this stamp has started, so the current copy has it."""
    is_awaited = record.condition.awaits_stamp and record.generation == stamp.generation
    return _change(record, condition=Condition.STAMPED) if is_awaited else record


def discard(record: VolumeRecord, node_id: NodeID) -> VolumeRecord:
    """A person has removed this node's copy.  Without the current one, the next task starts empty."""
    record = withdraw(record, node_id)
    if node_id != record.node_id:
        return _change(record, copies=_without_copy(record, node_id))
    return _change(record, node_id=NO_NODE, condition=Condition.NEW)


def trim(record: VolumeRecord, is_member: Callable[[NodeID], bool]) -> VolumeRecord:
    """Forget all but the last copies on removed nodes, whose hosts may join again."""
    removed = [copy for copy in record.copies if not is_member(copy.node_id)]
    forgotten = removed[:-_MAX_REMOVED_COPIES]
    return _change(record, copies=tuple(c for c in record.copies if c not in forgotten))


def observe_current(
    record: VolumeRecord, sighting: Sighting | None, generation: int
) -> VolumeRecord:
    """Apply what the current copy's node has found; None if it has no such volume.

    `generation` is the number for a new one.
    """
    found, expected = sighting.stamp if sighting else None, record.expect(record.node_id).stamp
    if sighting and sighting.is_unchecked:
        condition = Condition.UNCHECKED
    elif found and found.is_of(expected) and found.role is not CopyRole.OLD:
        condition = Condition.STAMPED
    elif record.condition.awaits_stamp and admits(
        record.expect(record.node_id), sighting or Sighting()
    ):
        return record
    elif sighting and sighting.is_damaged:
        condition = Condition.DAMAGED
    elif record.condition in (Condition.NEW, Condition.UNCHECKED):
        is_old = found is not None and found.role is not CopyRole.CURRENT
        condition = Condition.REPLACED if is_old else Condition.NEW
    elif found and found.role is CopyRole.OLD:
        condition = Condition.REPLACED
    elif found and found.generation > record.generation:
        # The data has come back, or was restored there, and the records have lost that.
        return _change(record, generation=generation, condition=Condition.CHOSEN)
    elif found and record.condition is Condition.REPLACED:
        return record
    else:
        condition = Condition.MISSING
    return _change(record, condition=condition)


def observe_other(record: VolumeRecord, node_id: NodeID, stamp: Stamp) -> VolumeRecord:
    """Apply a stamp that a node has found, which the record does not name as the current one's."""
    old = [copy for copy in record.copies if not copy.is_rival]
    is_given_up = stamp.role is not CopyRole.CURRENT or stamp.generation < record.chosen_at
    is_old = is_given_up or any(
        stamp.generation == copy.generation
        or (copy.node_id == node_id and stamp.generation < copy.generation)
        for copy in old
    )
    is_latest = all(stamp.generation > copy.generation for copy in old)
    if not (is_old or record.node_id) and record.condition is Condition.REPLACED and is_latest:
        return switch(record, node_id, stamp.generation, Condition.STAMPED)
    known = record.find_copy(node_id)
    if known and known.is_rival != is_old and known.generation >= stamp.generation:
        return record
    copy = Copy(node_id=node_id, generation=stamp.generation, is_rival=not is_old)
    return _change(record, copies=(*_without_copy(record, node_id), copy))
