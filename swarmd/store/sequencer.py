"""The sequencer: on the leader, the one place where a write is decided.

A request is a function of the state *as proposed*: committed, plus everything decided before it and
not yet in the log.  Requests that arrive while a batch is on its way are decided together, one
after the other, each seeing what those before it did, and go into the log as one batch of entries.
So entries of one term never conflict when they are applied, no plan is refused because somebody
else wrote in between, and a batch costs one disk write whatever its size.
"""

from collections.abc import Callable, Sequence

import msgspec

from swarmd.errors import NoLeaderError, SequenceError, SwarmError
from swarmd.model.ids import PROPOSED, RequestID, Version
from swarmd.ports import Timestamp
from swarmd.store.apply import change_one
from swarmd.store.entry import Change, Entry, count_time_resets, level_of
from swarmd.store.tables import Tables
from swarmd.store.view import View


class Write(msgspec.Struct, frozen=True, kw_only=True):
    """A request to change the cluster.

    `decide(view, now)` returns the changes, or raises a SwarmError, which is the answer.  It is
    called once, at once or after other writes; no changes = nothing to write, which succeeds.
    """

    request_id: RequestID
    principal: str
    decide: Callable[[View, Timestamp], Sequence[Change]]
    #: a client gets the result, so even "nothing to do" must be confirmed
    is_answered: bool = True


def nothing(_view: View, _now: Timestamp) -> Sequence[Change]:
    """The `decide` of a read: an empty write, answered once the view is known to be current."""
    return ()


class Decided(msgspec.Struct, frozen=True, kw_only=True):
    """The outcome of deciding one write; exactly one field is set."""

    #: the entry to propose
    entry: Entry | None = None
    #: the index at which the write is visible, if it changes nothing or was answered before
    done: Version | None = None
    refused: SwarmError | None = None


def sequence(
    committed: Tables, writes: Sequence[Write], *, proposer: str, now: Timestamp
) -> list[Decided]:
    """Decide `writes`, whose request ids differ, in their order.

    The caller must propose the entries in that order, without awaiting anything first.
    """
    proposed = Tables.of(committed)
    resets = count_time_resets(committed.cluster)
    return [
        _decide(proposed, write, proposer=proposer, now=now)
        if count_time_resets(proposed.cluster) == resets
        else Decided(refused=NoLeaderError())  # `now` is obsolete, and the caller tries again
        for write in writes
    ]


def _decide(proposed: Tables, write: Write, *, proposer: str, now: Timestamp) -> Decided:
    """Decide one write, and apply its changes to `proposed` so that later writes see them."""
    index = proposed.answered(write.request_id)
    if index is not None:
        return Decided(done=index)
    try:
        changes = tuple(write.decide(proposed, now))
    except SwarmError as error:
        return Decided(refused=error)
    if not changes:
        return Decided(done=proposed.index)
    # Read the level first, so that older managers can still read the entry that raises it.
    level = level_of(proposed.cluster)
    for change in changes:
        change_one(proposed, PROPOSED, now, change)
    return Decided(
        entry=Entry(
            feature_level=level,
            time=now,
            proposer=proposer,
            principal=write.principal,
            request_id=write.request_id,
            changes=changes,
        )
    )


def check_version(view: View, last_change: Version, version: int) -> None:
    """Check that a client's `version` exists and that the spec has not changed since.

    Raises SequenceError.  swarmkit compares with the last write of any part, so that a status
    report between read and write makes a client lose; that race is not part of the contract.
    """
    if not last_change <= version <= view.index:
        raise SequenceError
