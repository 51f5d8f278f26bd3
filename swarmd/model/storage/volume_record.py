"""The record of a kept volume, and all its transitions.  Only the leader applies them.

A *kept volume* is a named local volume of a replica (*slot*) that stays on the node with its data.
That node is the slot's *home*, and a *home label* is the key that names the slot.  Several nodes
may have a copy of the volume.  A *stamp* is a small file beside each copy that identifies its data.

**The invariant: a volume has at most one current copy, and only a person makes another copy the
current one**, by a command or by a setting that allows it in advance.  Three things follow:

1. Another copy becomes the current one only with a new *generation*, which its stamp then has.  The
   former copy stays in the record, as an *old* one.  `_switch` alone does this.
2. A node's report is not a choice.  It can block starts, or add a *rival*: a copy that may have
   writes which the current one lacks.  The next choice makes each rival old, and notes those writes.
   The one exception is a choice that the record has missed, as after a restore of the swarm.  If
   the hosts agree on such a choice, the record follows them.
3. Each change raises the `revision`, so a report that a node has made before it is ignored.

The *condition* says what the current copy's node has to find before a task starts (`stamps.admits`):

    NEW, CHOSEN, CLAIMED ──confirm, observe_current──▶ STAMPED ──observe_current──▶ MISSING, DAMAGED,
        ▲                                                 ▲                         REPLACED
        └── start_on, accept_loss, take_over              └── fill                  (no task starts)

Each public function applies one event, and returns the same record if that changes nothing.
Callers say what has happened, and never set a field.  The `generation` that they pass is the number
to use if the event begins a new generation.
"""

from collections.abc import Callable, Sequence

from msgspec.structs import replace

from swarmd.model.base import Record
from swarmd.model.ids import NO_NODE, NodeID
from swarmd.model.storage.stamps import Condition, CopyRole, ExpectedCopy, Sighting, Stamp, admits

#: The most home labels that a record keeps.
_MAX_HOMES = 16
#: The most copies on removed nodes that a record keeps.
_MAX_REMOVED_COPIES = 3


class Copy(Record, frozen=True, kw_only=True):
    """A copy that is not the current one."""

    node_id: NodeID
    #: 0 if it has no stamp
    generation: int = 0
    is_rival: bool = False
    #: whether a person has chosen another copy, to which the writes of this one were not carried
    has_own_writes: bool = False


class VolumeRecord(Record, frozen=True, kw_only=True):
    """One kept volume, with its copies on all nodes."""

    id: str
    #: other records have the same name if slots on different nodes each have such a volume
    name: str
    #: the stack that owns it, if any
    stack: str = ""
    #: the home labels of the slots that have used the volume, even under former names; oldest first
    homes: tuple[str, ...] = ()
    generation: int
    #: the node with the current copy; empty if that copy was removed (NEW), or if only old ones
    #: were found (REPLACED)
    node_id: NodeID = NO_NODE
    condition: Condition = Condition.NEW
    copies: tuple[Copy, ...] = ()
    #: the node whose copy a person has asked for; `dispatcher.control.kept_volumes` makes that copy
    #: the current one once the node is the home
    requested_node: NodeID = NO_NODE
    #: the generation at which a person chose to continue without a newer copy that was known to
    #: exist; all earlier generations are old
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
        """Return the node's old or rival copy, or None."""
        return next((copy for copy in self.copies if copy.node_id == node_id), None)

    def make_stamp(self, generation: int, role: CopyRole) -> Stamp:
        """Return the stamp for one of the volume's copies."""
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
        """Return the stamp and condition that are expected on one of the nodes in `node_ids`."""
        if copy := self.find_copy(node_id):
            role = CopyRole.CURRENT if copy.is_rival else CopyRole.OLD
            return ExpectedCopy(stamp=self.make_stamp(copy.generation or 1, role))
        stamp = self.make_stamp(self.generation, CopyRole.CURRENT)
        return ExpectedCopy(stamp=stamp, condition=self.condition)


# ---- a record begins


def create(
    identity: str, name: str, node_id: NodeID, generation: int, *, stack: str = "", label: str = ""
) -> VolumeRecord:
    """Return a record for the node's volume of this name, or for the one that it will create."""
    homes = (label,) if label else ()
    return VolumeRecord(
        id=identity, name=name, stack=stack, homes=homes, generation=generation, node_id=node_id
    )


def from_stamp(stamp: Stamp) -> VolumeRecord:
    """Return a record for a stamp that has none.

    No current copy is known until a node reports one.
    """
    return VolumeRecord(
        id=stamp.id,
        name=stamp.name,
        stack=stamp.stack,
        homes=(stamp.home,) if stamp.home else (),
        generation=0,
        condition=Condition.REPLACED,
    )


def add_old_copy(record: VolumeRecord, node_id: NodeID) -> VolumeRecord:
    """Record that another node has an unstamped copy, from before there were records."""
    return _change(record, copies=(*_without_copy(record, node_id), Copy(node_id=node_id)))


def add_rival(record: VolumeRecord, node_id: NodeID, generation: int = 0) -> VolumeRecord:
    """Record that another node's copy may have writes that the current one lacks."""
    rival = Copy(node_id=node_id, generation=generation, is_rival=True)
    return _change(record, copies=(*_without_copy(record, node_id), rival))


# ---- slots use the volume


def add_home(record: VolumeRecord, label: str, stack: str) -> VolumeRecord:
    """Record that a slot uses the volume.  The first stack that declares the volume owns it."""
    homes = record.homes if label in record.homes else (*record.homes, label)[-_MAX_HOMES:]
    return _change(record, homes=homes, stack=record.stack or stack)


def remove_home(record: VolumeRecord, label: str) -> VolumeRecord:
    """Record that a slot of this name no longer returns to the volume."""
    return _change(record, homes=tuple(home for home in record.homes if home != label))


def start_on(
    record: VolumeRecord, node_id: NodeID, generation: int, *, is_contested: bool = False
) -> VolumeRecord:
    """Make this node's copy the current one, on request or because the slot may start empty.

    A copy that is given up on request is marked as having writes of its own.  With `is_contested`,
    nobody has given up the former copy: a task has merely written to the node's copy already.  The
    former copy then becomes a rival.
    """
    condition = _choose_condition(record, node_id)
    switched = _switch(record, node_id, generation, condition)
    if condition is not Condition.NEW and record.condition is Condition.STAMPED:
        switched = note_own_writes(switched, record.node_id)
    return add_rival(switched, record.node_id, record.generation) if is_contested else switched


def split(record: VolumeRecord, label: str, own: VolumeRecord) -> tuple[VolumeRecord, VolumeRecord]:
    """Split the record: one slot moves to another node's copy, and another keeps this one.

    `own` is a new record for that node's copy.  Returns what remains of the record, and the record
    of the slot that moves.
    """
    rest = remove_home(discard(record, own.node_id), label)
    return rest, replace(own, condition=_choose_condition(record, own.node_id))


def _choose_condition(record: VolumeRecord, node_id: NodeID) -> Condition:
    """Return what the node has to find.

    A person who has asked for a rival copy did not ask for an empty volume.
    """
    if record.requested_node != node_id:
        return Condition.NEW
    copy = record.find_copy(node_id)
    return Condition.CLAIMED if copy and copy.is_rival and copy.generation else Condition.CHOSEN


# ---- a person decides


def request(record: VolumeRecord, node_id: NodeID) -> VolumeRecord:
    """Record that a person has asked for this node's copy to become the current one."""
    return _change(record, requested_node=node_id)


def withdraw(record: VolumeRecord, node_id: NodeID) -> VolumeRecord:
    """Withdraw the request for this node's copy, if there is one."""
    return _change(record, requested_node=NO_NODE) if record.requested_node == node_id else record


def fill(
    record: VolumeRecord, node_id: NodeID, generation: int, stamp: Stamp | None
) -> VolumeRecord:
    """Record that a move, restore or import has filled the node's copy, with this stamp if any."""
    if stamp and stamp.id == record.id:
        return _switch(record, node_id, stamp.generation, Condition.STAMPED)
    return _switch(record, node_id, generation, Condition.CHOSEN)


def note_own_writes(record: VolumeRecord, node_id: NodeID) -> VolumeRecord:
    """Record that the node's old copy has writes which no other copy has, and were given up."""
    copies = (
        replace(copy, has_own_writes=copy.has_own_writes or copy.node_id == node_id)
        for copy in record.copies
    )
    return _change(record, copies=tuple(copies))


def accept_loss(record: VolumeRecord, generation: int) -> VolumeRecord:
    """Continue with whatever is in the current copy's place, or without any copy.

    This is a person's choice.  The loss of a whole home does not change the record: the next task's
    `start_on` makes that copy old.
    """
    condition = Condition.CHOSEN if record.node_id else Condition.NEW
    return _switch(record, record.node_id, generation, condition)


def discard(record: VolumeRecord, node_id: NodeID) -> VolumeRecord:
    """Record that a person has removed this node's copy.

    If it was the current one, the next task starts empty.
    """
    record = withdraw(record, node_id)
    if node_id != record.node_id:
        return _change(record, copies=_without_copy(record, node_id))
    return _change(record, node_id=NO_NODE, condition=Condition.NEW)


def release(record: VolumeRecord, *, has_own_writes: bool = False) -> VolumeRecord:
    """Record that the data continues outside the swarm.

    All copies become old, and no task starts until a person chooses one.  With `has_own_writes`,
    the data outside lacks some writes of the current copy.
    """
    released = _switch(record, NO_NODE, record.generation, Condition.REPLACED)
    return note_own_writes(released, record.node_id) if has_own_writes else released


def take_over(record: VolumeRecord, node_id: NodeID, generation: int) -> VolumeRecord:
    """Record that the data comes into the swarm from outside, as whatever this node has."""
    return _switch(record, node_id, generation, Condition.CHOSEN)


# ---- a node reports


def confirm(record: VolumeRecord, stamp: Stamp) -> VolumeRecord:
    """Record that a task which expected this stamp has started, so the current copy has it."""
    is_awaited = record.condition.awaits_stamp and record.generation == stamp.generation
    return _change(record, condition=Condition.STAMPED) if is_awaited else record


def observe_current(
    record: VolumeRecord, sighting: Sighting | None, generation: int
) -> VolumeRecord:
    """Apply what the node with the current copy has found.

    `sighting` is None if the node has no such volume.  `generation` is used if a new generation
    begins.
    """
    stamp = sighting.stamp if sighting else None
    expected = record.expect(record.node_id)
    if sighting and sighting.is_unchecked:
        condition = Condition.UNCHECKED
    elif stamp and stamp.is_of(expected.stamp) and stamp.role is not CopyRole.OLD:
        condition = Condition.STAMPED
    elif record.condition.awaits_stamp and admits(expected, sighting or Sighting()):
        return record  # the node may use this copy, and has just not stamped it yet
    elif sighting and sighting.is_damaged:
        condition = Condition.DAMAGED
    elif record.condition in (Condition.NEW, Condition.UNCHECKED):
        is_old = stamp is not None and stamp.role is not CopyRole.CURRENT
        condition = Condition.REPLACED if is_old else Condition.NEW
    elif stamp and stamp.role is CopyRole.OLD:
        condition = Condition.REPLACED
    elif stamp and stamp.generation > record.generation:
        # The data has come back, or was restored there, and the records have lost that.
        return _change(record, generation=generation, condition=Condition.CHOSEN)
    elif stamp and record.condition is Condition.REPLACED:
        return record
    else:
        condition = Condition.MISSING
    return _change(record, condition=condition)


def observe_other(record: VolumeRecord, node_id: NodeID, stamp: Stamp) -> VolumeRecord:
    """Apply a stamp that was found on a node which the record does not name as current."""
    is_old = _is_old_stamp(record, node_id, stamp)
    lacks_current_copy = not record.node_id and record.condition is Condition.REPLACED
    is_latest = all(stamp.generation > copy.generation for copy in _list_old_copies(record))
    if lacks_current_copy and is_latest and not is_old:
        # So far only old copies were known.  This is the copy that has replaced them.
        return _switch(record, node_id, stamp.generation, Condition.STAMPED)
    is_rival = not is_old
    recorded = record.find_copy(node_id)
    if recorded and recorded.is_rival == is_rival and recorded.generation >= stamp.generation:
        return record
    copy = Copy(node_id=node_id, generation=stamp.generation, is_rival=is_rival)
    return _change(record, copies=(*_without_copy(record, node_id), copy))


def _is_old_stamp(record: VolumeRecord, node_id: NodeID, stamp: Stamp) -> bool:
    """Whether the node's copy is known to be old, so that it is no rival of the current one."""
    if stamp.role is not CopyRole.CURRENT or stamp.generation < record.chosen_at:
        return True
    for copy in _list_old_copies(record):
        if stamp.generation == copy.generation:
            return True
        if copy.node_id == node_id and stamp.generation < copy.generation:
            return True
    return False


def _list_old_copies(record: VolumeRecord) -> list[Copy]:
    return [copy for copy in record.copies if not copy.is_rival]


# ---- a host joins again, or the records were restored


def follow_claim(record: VolumeRecord, node_id: NodeID) -> VolumeRecord:
    """Follow a node that remembers being the slot's home, when no home contradicts it.

    If the node can prove its claim with a stamp, it has to.  Otherwise the claim counts as a
    request.
    """
    if _needs_proof(record, node_id):
        return _relocate(record, node_id)
    return request(record, node_id)


def lose_node(record: VolumeRecord, heir: NodeID, rivals: Sequence[NodeID]) -> VolumeRecord:
    """Record that the node with the current copy was removed from the swarm.

    Its host may have joined again under a new node id, and the record then follows it there.  The
    first candidate is the `heir`, a node that remembers being the home and can stamp.  The second
    is a single node in `rivals`, if it has shown a stamp of the current generation.  Without
    either, the record continues to name the removed node.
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
    """Forget all but the last few copies on removed nodes, whose hosts may join again."""
    removed = [copy for copy in record.copies if not is_member(copy.node_id)]
    forgotten = removed[:-_MAX_REMOVED_COPIES]
    return _change(record, copies=tuple(copy for copy in record.copies if copy not in forgotten))


# ---- helpers for all transitions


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
    # A person who keeps a copy that was known to be replaced gives up the newer one (`chosen_at`).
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

    Unlike `_switch`, this begins no generation.  The node still has to show the expected stamp, or
    the stamp of a later generation.
    """
    condition = Condition.STAMPED if record.condition is Condition.REPLACED else record.condition
    copies = _without_copy(record, node_id)
    return _change(record, node_id=node_id, condition=condition, copies=copies)


def _change(record: VolumeRecord, **fields: object) -> VolumeRecord:
    """Set these fields and raise the revision.  Return the same record if nothing changes."""
    changed = replace(record, **fields)
    return record if changed == record else replace(changed, revision=record.revision + 1)


def _without_copy(record: VolumeRecord, node_id: str) -> tuple[Copy, ...]:
    return tuple(copy for copy in record.copies if copy.node_id != node_id)
