"""The sequencer, which is the one place on the leader where a write is decided.

A request is a function of the state *as proposed*: the committed state, plus everything that was
decided before it and is not yet in the log.  Requests that arrive while a batch is being committed
are decided together.  They run one after the other, each seeing what those before it did, and go
into the log as one batch of entries.

So the entries of one Raft term never conflict when they are applied, no write is refused because
another write came in between, and a batch costs one disk write whatever its size.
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
    called either at once or after other writes.  If it returns no changes, the write succeeds
    without an entry.
    """

    request_id: RequestID
    principal: str
    decide: Callable[[View, Timestamp], Sequence[Change]]
    #: whether a client waits for the result.  If so, even a write that changes nothing is answered
    #: only after this manager has confirmed that it still leads
    is_answered: bool = True


def nothing(_view: View, _now: Timestamp) -> Sequence[Change]:
    """Decide no changes.  A `Write` with this function only confirms that the view is current."""
    return ()


class Decided(msgspec.Struct, frozen=True, kw_only=True):
    """The outcome of deciding one write; exactly one field is set."""

    #: the entry to propose
    entry: Entry | None = None
    #: the index at which the write is visible, if it changes nothing or is a retry of an applied one
    done: Version | None = None
    refused: SwarmError | None = None


def sequence(
    committed: Tables, writes: Sequence[Write], *, proposer: str, now: Timestamp
) -> list[Decided]:
    """Decide `writes`, whose request ids differ, in their order.

    The caller must propose the entries in that order, without awaiting anything first.
    """
    proposed = Tables.of(committed)
    resets_before = count_time_resets(committed.cluster)
    decided = []
    for write in writes:
        if count_time_resets(proposed.cluster) == resets_before:
            decided.append(_decide(proposed, write, proposer=proposer, now=now))
        else:
            # An earlier write has reset cluster time, so `now` is obsolete.  The caller retries.
            decided.append(Decided(refused=NoLeaderError()))
    return decided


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

    Raises SequenceError.  swarmkit compares with the last write of any part, so a status report
    between a client's read and its write makes the write fail.  That race is not part of the
    contract.
    """
    if not last_change <= version <= view.index:
        raise SequenceError
