"""The effect of a recovery or restore ("beginning anew") on nodes.

The records stay: services, networks, secrets, nodes and the root of trust.  The other managers
become workers.  No node trusts them as managers any more, and they discard their Raft state when
they learn of the recovery.  `Cluster.begun_at` identifies each epoch of a swarm, and the later
epoch wins.
"""

import msgspec

from swarmd.ca.issue import BACK_DATE
from swarmd.model.assignment import ManagerAddress
from swarmd.model.base import Record
from swarmd.model.cluster import Lock
from swarmd.model.node import Role
from swarmd.model.spec import SECOND
from swarmd.peers.identity import Identity
from swarmd.ports import CertificateFacts, Timestamp
from swarmd.store.entry import FEATURE_LEVEL

_replace = msgspec.structs.replace

#: Within this time after a recovery or restore, the records show the demoted managers.
SETTLED: Timestamp = 30 * SECOND


class LeaderAnnouncement(Record, frozen=True, kw_only=True):
    """The managers' addresses, sent by the leader to a node that has not found it."""

    begun_at: Timestamp
    managers: tuple[ManagerAddress, ...]


class AnnouncementReply(Record, frozen=True, kw_only=True):
    """The reply to a `LeaderAnnouncement`: the managers that the node used until then.

    The sender may have no record of these managers.  They may still lead the rest of the old swarm,
    or a swarm that was recovered later than the sender's.
    """

    managers: tuple[ManagerAddress, ...] = ()


def alone(identity: Identity, now: Timestamp) -> Identity:
    """Return the identity of a manager that recovers or restores the swarm on its own."""
    return _replace(
        identity,
        managers=(own_address(identity),),
        # The new epoch must be later, even if the clock was set back since the last one began.
        begun_at=max(now, identity.begun_at + 1),
        is_beginning_anew=True,
        swarm_level=FEATURE_LEVEL,
        lock=_mark_outdated(identity.lock),
    )


def _mark_outdated(lock: Lock) -> Lock:
    """Return the lock with a number below all others, so that the new epoch's lock replaces it.

    The new epoch's records may have missed changes of the lock, so their number may be lower than
    this lock's real one.
    """
    return _replace(lock, number=-1)


def own_address(identity: Identity) -> ManagerAddress:
    """Return this manager's entry in a list of managers."""
    return ManagerAddress(
        node_id=identity.node_id, raft_id=identity.raft_id, address=identity.advertise_address
    )


def first_term(identity: Identity) -> int:
    """Return the first Raft term after this manager recovers or restores the swarm.

    It is the time of the recovery in seconds.  Elections happen less than once a second, so the
    terms of the earlier swarm never reach it.
    """
    return identity.begun_at // SECOND


def is_of_former_life(identity: Identity, certificate: CertificateFacts) -> bool:
    """Whether this manager's certificate was issued before the last recovery or restore.

    Another manager may have recovered the swarm a moment earlier.  It treats such a certificate as
    a worker's, and would reject the news of the later recovery.
    """
    issued = certificate.not_before + BACK_DATE
    return identity.role is Role.MANAGER and issued <= identity.begun_at


def following(identity: Identity, announcement: LeaderAnnouncement, key: bytes) -> Identity:
    """Return the identity of a node after it learns of a later recovery or restore.

    The node gives up its Raft membership.  `key` is the Raft key for a future membership.
    """
    return _replace(
        identity,
        managers=announcement.managers or identity.managers,
        begun_at=announcement.begun_at,
        is_beginning_anew=False,
        lock=_mark_outdated(identity.lock),
        raft_id="",
        raft_key=key,
        former_raft_key=b"",
    )
