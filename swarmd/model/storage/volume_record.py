"""The record of a kept volume, and all its transitions.  Only the leader applies them.

**The invariant: a volume has at most one current copy, and only a person makes another copy the
current one**, by a command or by a setting that allows it in advance.  Three things follow:

1. Another copy becomes the current one only with a new *generation*, which its stamp then has.  The
   former copy stays in the record, as an *old* one.  `_switch` alone does this.
2. What a node reports is no choice.  It can block starts, or add a *rival*: a copy that may have
   writes which the current one lacks.  The next choice makes each rival old, and notes those writes.
   Only where the hosts agree on a choice that the record has missed does it follow them.
3. Each change raises the `revision`, so a report that a node has made before it is ignored.

The *condition* says what the current copy's node has to find before a task starts (`stamps.admits`):

    NEW, CHOSEN, CLAIMED ──confirm, observe_current──▶ STAMPED ──observe_current──▶ MISSING, DAMAGED,
        ▲                                                 ▲                         REPLACED
        └── start_on, accept_loss, take_over              └── fill                  (no task starts)

Each public function is an event, and returns the record itself if that changes nothing.  Callers say
what has happened, and never set a field.  A `generation` that they pass is the number for a new one.
"""

from collections.abc import Callable, Sequence

from msgspec.structs import replace

from swarmd.model.base import Record
from swarmd.model.ids import NO_NODE, NodeID
from swarmd.model.storage.stamps import Condition, CopyRole, ExpectedCopy, Sighting, Stamp, admits

#: The home labels that a record keeps, and its copies on nodes that were removed.
_MAX_HOMES = 16
_MAX_REMOVED_COPIES = 3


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
    #: a person has named this node's copy; it becomes the current one once that node is the home,
    #: which `dispatcher.control.kept_volumes` carries out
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


# ---- a record begins


def create(
    identity: str, name: str, node_id: NodeID, generation: int, *, stack: str = "", label: str = ""
) -> VolumeRecord:
    """A record for whatever the node has under this name, or for the volume that it will create."""
    homes = (label,) if label else ()
    return VolumeRecord(
        id=identity, name=name, stack=stack, homes=homes, generation=generation, node_id=node_id
    )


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


def add_old_copy(record: VolumeRecord, node_id: NodeID) -> VolumeRecord:
    """Another node has a copy without a stamp, which was left behind before there were records."""
    return _change(record, copies=(*_without_copy(record, node_id), Copy(node_id=node_id)))


def add_rival(record: VolumeRecord, node_id: NodeID, generation: int = 0) -> VolumeRecord:
    """Another node's copy may have writes that the current one lacks."""
    rival = Copy(node_id=node_id, generation=generation, is_rival=True)
    return _change(record, copies=(*_without_copy(record, node_id), rival))


# ---- slots use the volume


def add_home(record: VolumeRecord, label: str, stack: str) -> VolumeRecord:
    """A slot uses the volume.  The first stack that declares it owns it."""
    homes = record.homes if label in record.homes else (*record.homes, label)[-_MAX_HOMES:]
    return _change(record, homes=homes, stack=record.stack or stack)


def remove_home(record: VolumeRecord, label: str) -> VolumeRecord:
    """A slot of this name no longer returns to the volume."""
    return _change(record, homes=tuple(home for home in record.homes if home != label))


def start_on(
    record: VolumeRecord, node_id: NodeID, generation: int, *, is_contested: bool = False
) -> VolumeRecord:
    """The slot goes on with this node's copy: it was requested, or the slot may start empty.

    A copy that is given up by request has writes of its own.  With `is_contested`, nobody has given
    it up: a task merely wrote to the node's copy already, so the former one is a rival.
    """
    condition = _choose_condition(record, node_id)
    switched = _switch(record, node_id, generation, condition)
    if condition is not Condition.NEW and record.condition is Condition.STAMPED:
        switched = note_own_writes(switched, record.node_id)
    return add_rival(switched, record.node_id, record.generation) if is_contested else switched


def split(record: VolumeRecord, label: str, own: VolumeRecord) -> tuple[VolumeRecord, VolumeRecord]:
    """One slot goes on with another node's copy, while another slot still uses the current one.

    `own` is a new record of that node's copy.  Returns what remains of the record, and the slot's own.
    """
    rest = remove_home(discard(record, own.node_id), label)
    return rest, replace(own, condition=_choose_condition(record, own.node_id))


def _choose_condition(record: VolumeRecord, node_id: NodeID) -> Condition:
    """What the node has to find.  Whoever has asked for a rival did not ask for an empty volume."""
    if record.requested_node != node_id:
        return Condition.NEW
    copy = record.find_copy(node_id)
    return Condition.CLAIMED if copy and copy.is_rival and copy.generation else Condition.CHOSEN


# ---- a person decides


def request(record: VolumeRecord, node_id: NodeID) -> VolumeRecord:
    """A person has named the node whose copy is to be the current one."""
    return _change(record, requested_node=node_id)


def withdraw(record: VolumeRecord, node_id: NodeID) -> VolumeRecord:
    """A request for this node's copy no longer holds."""
    return _change(record, requested_node=NO_NODE) if record.requested_node == node_id else record


def fill(
    record: VolumeRecord, node_id: NodeID, generation: int, stamp: Stamp | None
) -> VolumeRecord:
    """A move, restore or import has filled the node's copy, and has written this stamp, if any."""
    if stamp and stamp.id == record.id:
        return _switch(record, node_id, stamp.generation, Condition.STAMPED)
    return _switch(record, node_id, generation, Condition.CHOSEN)


def note_own_writes(record: VolumeRecord, node_id: NodeID) -> VolumeRecord:
    """The node's old copy has writes that no other has, although a person has given them up."""
    copies = (
        replace(c, has_own_writes=c.has_own_writes or c.node_id == node_id) for c in record.copies
    )
    return _change(record, copies=tuple(copies))


def accept_loss(record: VolumeRecord, generation: int) -> VolumeRecord:
    """A person goes on with whatever is in the current copy's place, or without any copy.

    The loss of a whole home leaves the record alone: the next task's `start_on` makes that copy old.
    """
    condition = Condition.CHOSEN if record.node_id else Condition.NEW
    return _switch(record, record.node_id, generation, condition)


def discard(record: VolumeRecord, node_id: NodeID) -> VolumeRecord:
    """A person has removed this node's copy.  Without the current one, the next task starts empty."""
    record = withdraw(record, node_id)
    if node_id != record.node_id:
        return _change(record, copies=_without_copy(record, node_id))
    return _change(record, node_id=NO_NODE, condition=Condition.NEW)


def release(record: VolumeRecord, *, has_own_writes: bool = False) -> VolumeRecord:
    """The data goes on outside the swarm.  All copies are old, and no task starts without a choice.

    With `has_own_writes`, the data that goes on lacks writes of the current copy.
    """
    released = _switch(record, NO_NODE, record.generation, Condition.REPLACED)
    return note_own_writes(released, record.node_id) if has_own_writes else released


def take_over(record: VolumeRecord, node_id: NodeID, generation: int) -> VolumeRecord:
    """The data comes into the swarm from outside, as whatever this node has."""
    return _switch(record, node_id, generation, Condition.CHOSEN)


# ---- a node reports


def confirm(record: VolumeRecord, stamp: Stamp) -> VolumeRecord:
    """A task that expected this stamp has started, so the current copy has it."""
    is_awaited = record.condition.awaits_stamp and record.generation == stamp.generation
    return _change(record, condition=Condition.STAMPED) if is_awaited else record


def observe_current(
    record: VolumeRecord, sighting: Sighting | None, generation: int
) -> VolumeRecord:
    """Apply what the current copy's node has found; None if it has no such volume.

    `generation` is the number for a new one.
    """
    found = sighting.stamp if sighting else None
    expected = record.expect(record.node_id).stamp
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
        return _switch(record, node_id, stamp.generation, Condition.STAMPED)
    known = record.find_copy(node_id)
    if known and known.is_rival != is_old and known.generation >= stamp.generation:
        return record
    copy = Copy(node_id=node_id, generation=stamp.generation, is_rival=not is_old)
    return _change(record, copies=(*_without_copy(record, node_id), copy))


# ---- a host joins again, or the records were restored


def follow_claim(record: VolumeRecord, node_id: NodeID, *, can_stamp: bool) -> VolumeRecord:
    """The node remembers being the slot's home, and no home contradicts it.

    If it can prove that with a stamp, it has to.  Otherwise its memory counts as a request.
    """
    if can_stamp and _needs_proof(record, node_id):
        return _relocate(record, node_id)
    return request(record, node_id)


def lose_node(record: VolumeRecord, heir: NodeID, rivals: Sequence[NodeID]) -> VolumeRecord:
    """The current copy's node was removed, and its host may be in the swarm as another node.

    That is the `heir`, which remembers being the home and can stamp; or else the only one of the
    `rivals`, if it has shown the very same stamp.  Without either, the record goes on naming the node.
    """
    if heir and _needs_proof(record, heir):
        return _relocate(record, heir)
    copy = record.find_copy(rivals[0]) if len(rivals) == 1 else None
    if copy and copy.generation == record.generation:
        return _relocate(record, copy.node_id)
    return record


def _needs_proof(record: VolumeRecord, node_id: NodeID) -> bool:
    """Whether the data has a stamp, and the node has shown none that competes with it."""
    copy = record.find_copy(node_id)
    has_stamp = not (record.condition.awaits_stamp or record.condition is Condition.UNCHECKED)
    return has_stamp and not (copy and copy.is_rival)


def trim(record: VolumeRecord, is_member: Callable[[NodeID], bool]) -> VolumeRecord:
    """Forget all but the last copies on removed nodes, whose hosts may join again."""
    removed = [copy for copy in record.copies if not is_member(copy.node_id)]
    forgotten = removed[:-_MAX_REMOVED_COPIES]
    return _change(record, copies=tuple(c for c in record.copies if c not in forgotten))


# ---- the steps of which those events are made


def _switch(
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


def _relocate(record: VolumeRecord, node_id: NodeID) -> VolumeRecord:
    """Expect the current copy on another node, such as a host that has joined again.

    Unlike `_switch`, this admits nothing: the node still has to show the stamp, or a later one.
    """
    condition = Condition.STAMPED if record.condition is Condition.REPLACED else record.condition
    copies = _without_copy(record, node_id)
    return _change(record, node_id=node_id, condition=condition, copies=copies)


def _change(record: VolumeRecord, **fields: object) -> VolumeRecord:
    changed = replace(record, **fields)
    return record if changed == record else replace(changed, revision=record.revision + 1)


def _without_copy(record: VolumeRecord, node_id: str) -> tuple[Copy, ...]:
    return tuple(copy for copy in record.copies if copy.node_id != node_id)
