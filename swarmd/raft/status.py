"""Builds the `Status` that a member reports about itself and its peers."""

from swarmd.raft.core import Core
from swarmd.raft.interface import MemberStatus, RaftID, Status
from swarmd.raft.links import RaftLinks


def status_of(me: RaftID, core: Core | None, links: RaftLinks, *, is_stuck: bool) -> Status:
    """Return the status of member `me`, which is all zeros if `core` is None.

    A member whose disk is full or hangs (`is_stuck`) reports no leader.
    """
    if core is None:
        return Status(
            id=me,
            leader=None,
            is_leader=False,
            is_voter=False,
            term=0,
            commit=0,
            applied=0,
            last_index=0,
            snapshot_index=0,
            members=(),
        )
    syncobj = core.syncobj
    configuration = core.configuration
    return Status(
        id=me,
        leader=None if is_stuck else syncobj.leader,
        is_leader=syncobj.leads and not is_stuck,
        is_voter=me in configuration.voters,
        term=syncobj.term,
        commit=syncobj.commit,
        applied=syncobj.applied,
        last_index=core.log.last_index,
        snapshot_index=core.transfers.index,
        members=tuple(
            _member_status(me, core, links, member)
            for member in sorted(configuration.voters + configuration.learners)
        ),
        is_changing=core.log.membership.last_voter_change() > syncobj.commit,
    )


def _member_status(me: RaftID, core: Core, links: RaftLinks, member: RaftID) -> MemberStatus:
    is_me = member == me
    match = core.syncobj.match_index(member) if core.syncobj.leads else 0
    return MemberStatus(
        id=member,
        is_voter=member in core.configuration.voters,
        is_connected=is_me or links.is_up(member),
        match_index=core.log.last_index if is_me else match,
    )
