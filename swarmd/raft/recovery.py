"""Prepares a disk to restart a cluster, after a lost majority or from a restored state.

A surviving member keeps its id, its state and its whole log.  That includes entries that are not
known to be committed, because the lost leader may have acknowledged them.  New entries then remove
all other members, and take effect as soon as they are in the log.

The former members do not know of this and may elect their own leader.  The caller must reject their
certificates, and choose a first term that they will never reach.  Then entries of the two clusters
cannot be confused, and a node that follows the new cluster ignores the old one.
"""

from collections.abc import Iterable, Sequence

from swarmd.errors import StateError
from swarmd.ports import Disk, Random
from swarmd.raft import identity
from swarmd.raft.interface import RaftID
from swarmd.raft.membership import NO_OP, Change, Configuration
from swarmd.raft.records import Log
from swarmd.raft.snapshot import FORMAT, Head, encode_head, join
from swarmd.raft.storage import Storage


async def go_alone(me: RaftID, storage: Storage, first_term: int) -> None:
    """Force a new cluster with this member as its only voter; idempotent.

    The member must be stopped.  Raises CorruptError, JournalError, NoSpaceError, and StateError if
    the member is not a voter in its own log.
    """
    log, _ = await storage.open()
    try:
        if depart(log, me, first_term):
            await storage.save(log.take(), None)
    finally:
        await storage.close()


def depart(log: Log, me: RaftID, first_term: int) -> bool:
    """Append the removal of all other members, in a term of at least `first_term`.

    Returns False if nothing changed.  Raises StateError.
    """
    configuration = log.membership.current
    if me not in configuration.voters:
        raise StateError(f"raft member {me} has no vote: it may not know all of the swarm's state")
    changes = departures(configuration, me)
    lowest_term = log.term + 1 if changes else log.term
    term = max(lowest_term, first_term)
    if term == log.term:
        return False
    log.setCurrentTerm(term, None)
    for change in changes:
        log.add(change.command(), log.last_index + 1, term)
    return True


def departures(configuration: Configuration, me: RaftID) -> Sequence[Change]:
    """Return the membership changes that remove every member except `me`."""
    return [
        *(Change("rem", voter) for voter in configuration.voters if voter != me),
        *(Change("forget", learner) for learner in configuration.learners),
    ]


async def begin_with(
    state: Iterable[bytes],
    index: int,
    first_term: int,
    disk: Disk,
    storage: Storage,
    random: Random,
) -> RaftID:
    """Create a cluster from `state`, a `StateMachine.snapshot` as of entry `index`.

    This disk's member becomes the only voter, and its new id is returned.  Raises StateError if the
    disk is in use, and JournalError, NoSpaceError or OSError if it cannot be written.
    """
    me = await disk.run(lambda: identity.new_id(disk, random))
    previous = (bytes((NO_OP,)), index + 1, first_term)
    last = (Change("add", me).command(), index + 2, first_term)
    log = Log()
    log.setCurrentTerm(first_term, None)
    log.add(*previous)
    log.add(*last)
    head = Head(FORMAT, previous, last, Configuration((me,)))
    try:
        await storage.save(log.take(), join((encode_head(head), *state)))
    finally:
        await storage.close()
    await disk.run(lambda: identity.keep_id(disk, me))
    return me
