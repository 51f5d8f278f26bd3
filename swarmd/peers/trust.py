"""Decides which peers to trust, from certificates, local records and the leader's last message.

A manager has the records; a worker knows its managers and who was demoted from its last session, and
keeps both on its disk.
"""

from collections.abc import Callable

from swarmd.ca.authorize import (
    AccessPolicy,
    Standing,
    access_policy,
    authorize,
    authorize_server,
    has_ended,
    is_manager,
    read_standing,
)
from swarmd.errors import NotManagerError, NotPermittedError
from swarmd.model.cluster import Cluster, Demoted
from swarmd.model.node import Role
from swarmd.peers import methods
from swarmd.peers.identity import Identity
from swarmd.ports import Clock, Crypto, Peer, Timestamp
from swarmd.store.view import View
from swarmd.wire.errors import IS_WORKER


class Trust:
    """Authorizes the peers of this node's incoming and outgoing connections."""

    def __init__(
        self,
        identity: Callable[[], Identity],
        view: Callable[[], View | None],
        clock: Clock,
        crypto: Crypto,
    ) -> None:
        #: the records; None on a worker
        self._identity = identity
        self._view = view
        self._clock = clock
        self._crypto = crypto
        #: what calls are judged by, and what that was made from
        self._policy = AccessPolicy(rules=methods.RULES, cluster_id=identity().cluster_id)
        self._made_from: tuple[Cluster | None, tuple[Demoted, ...]] = (None, ())
        #: own certificate, and since when it is valid
        self._own: tuple[str, Timestamp] = ("", 0)

    # ---- who calls

    def permit(self, method: str, peer: Peer) -> None:
        """Check that `peer` may call `method`.

        Raises NotPermittedError, or NotManagerError for an API request that a demoted manager
        forwards.
        """
        # The records of a former epoch of the swarm do not know who leads it now.
        standing = None if method == methods.SUMMON else self._standing(peer)
        known = self._known()
        if method == methods.FORWARD and _was_manager(peer, known, standing):
            # Said to the client of a manager that was demoted and has not heard of it.
            raise NotManagerError(IS_WORKER)
        authorize(method, peer, known, self._clock.wall(), standing)

    def believes_member(self, peer: Peer) -> bool:
        """Whether the peer may send Raft messages."""
        try:
            self.permit(methods.STEP, peer)
        except NotPermittedError:
            return False
        return True

    def is_over(self, peer: Peer) -> bool:
        """Whether to close a connection, as for a removed node or an expired certificate."""
        return has_ended(peer, self._known(), self._clock.wall(), self._standing(peer))

    # ---- who answers

    def judge_manager(self, peer: Peer, address: str, node_id: str) -> None:
        """Raise NotPermittedError unless the peer is the manager expected at `address`."""
        now = self._clock.wall()
        own = self._identity()
        authorize_server(peer, self._known(), now, self._standing(peer), node_id=node_id)
        if peer.node_id == own.node_id:
            return  # a backup may have the former node at this address
        known = [m.node_id for m in own.managers if m.address == address]
        # One that came while this node was away may have the address of one that went.
        if known and peer.node_id not in known and peer.valid_from <= self._own_valid_from():
            raise NotPermittedError(f"{peer.host} is node {peer.node_id}, not {known[0]}")

    def judge_node(self, peer: Peer, _address: str, node_id: str) -> None:
        """Raise NotPermittedError unless the peer is in this swarm, and is `node_id` if given."""
        authorize(methods.FOUND, peer, self._known(), self._clock.wall(), self._standing(peer))
        if node_id and peer.node_id != node_id:
            raise NotPermittedError(f"{peer.host} is node {peer.node_id}, not {node_id}")

    # ---- what is known

    def _known(self) -> AccessPolicy:
        view = self._view()
        told = self._identity().demoted
        cluster = view.cluster if view is not None else None
        if self._made_from[0] is not cluster or self._made_from[1] is not told:
            self._made_from = (cluster, told)
            if cluster is not None:
                self._policy = access_policy(methods.RULES, cluster, told)
            else:
                cluster_id = self._identity().cluster_id
                self._policy = AccessPolicy(
                    rules=methods.RULES, cluster_id=cluster_id, demoted=told
                )
        return self._policy

    def _standing(self, peer: Peer) -> Standing | None:
        view = self._view()
        if view is None:
            return None
        return read_standing(view.node(peer.node_id), view.cluster, view.time)

    def _own_valid_from(self) -> Timestamp:
        certificate = self._identity().certificate
        if certificate != self._own[0]:
            self._own = (certificate, self._crypto.facts(certificate).not_before)
        return self._own[1]


def _was_manager(peer: Peer, known: AccessPolicy, standing: Standing | None) -> bool:
    """It is a worker, or a manager again that still shows its certificate of before."""
    if peer.node_id in known.removed or standing is None or not standing.role:
        return False
    shows_manager = peer.role == Role.MANAGER
    return standing.role == Role.WORKER or (shows_manager and not is_manager(peer, known, standing))
