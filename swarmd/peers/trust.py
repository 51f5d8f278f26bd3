"""Decides which peers to trust, from certificates, local records and the leader's last message.

A manager checks a peer against the swarm's records.  A worker has no records.  It learns from the
leader which nodes are managers and which were demoted, and keeps both lists on its disk.  A peer's
`Standing` is what the records say about the peer, such as its role; it is None on a worker.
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
        self._identity = identity
        #: Returns the swarm's records, or None on a worker.
        self._view = view
        self._clock = clock
        self._crypto = crypto
        #: The cached policy by which calls are authorized.
        self._policy = AccessPolicy(rules=methods.RULES, cluster_id=identity().cluster_id)
        #: The values from which that policy was built.
        self._policy_inputs: tuple[Cluster | None, tuple[Demoted, ...]] = (None, ())
        #: This node's certificate, and the time from which it is valid.
        self._own_validity: tuple[str, Timestamp] = ("", 0)

    # ---- incoming calls

    def permit(self, method: str, peer: Peer) -> None:
        """Check that `peer` may call `method`.

        Raises NotPermittedError, or NotManagerError for an API request that a demoted manager
        forwards.
        """
        # With SUMMON, the leader of a recovered or restored swarm announces itself.  Our records
        # are older than the recovery, and may not know this leader, so they are not consulted.
        standing = None if method == methods.SUMMON else self._read_peer_standing(peer)
        policy = self._get_policy()
        if method == methods.FORWARD and _was_manager(peer, policy, standing):
            # This error reaches the client of a manager that does not know yet that it was demoted.
            raise NotManagerError(IS_WORKER)
        authorize(method, peer, policy, self._clock.wall(), standing)

    def believes_member(self, peer: Peer) -> bool:
        """Whether the peer may send Raft messages."""
        try:
            self.permit(methods.STEP, peer)
        except NotPermittedError:
            return False
        return True

    def is_over(self, peer: Peer) -> bool:
        """Whether to close a connection, as for a removed node or an expired certificate."""
        return has_ended(
            peer, self._get_policy(), self._clock.wall(), self._read_peer_standing(peer)
        )

    # ---- outgoing connections

    def judge_manager(self, peer: Peer, address: str, node_id: str) -> None:
        """Raise NotPermittedError unless the peer is the manager expected at `address`."""
        now = self._clock.wall()
        identity = self._identity()
        authorize_server(
            peer, self._get_policy(), now, self._read_peer_standing(peer), node_id=node_id
        )
        if peer.node_id == identity.node_id:
            return  # After a restore, the records may have the former node at this address.
        expected_ids = [
            manager.node_id for manager in identity.managers if manager.address == address
        ]
        is_unexpected = expected_ids and peer.node_id not in expected_ids
        # A manager that joined while this node was away may have the address of one that left.  So
        # an unexpected manager is accepted if its certificate is newer than ours.
        if is_unexpected and peer.valid_from <= self._own_valid_from():
            raise NotPermittedError(f"{peer.host} is node {peer.node_id}, not {expected_ids[0]}")

    def judge_node(self, peer: Peer, _address: str, node_id: str) -> None:
        """Raise NotPermittedError unless the peer is in this swarm, and is `node_id` if given."""
        authorize(
            methods.FOUND,
            peer,
            self._get_policy(),
            self._clock.wall(),
            self._read_peer_standing(peer),
        )
        if node_id and peer.node_id != node_id:
            raise NotPermittedError(f"{peer.host} is node {peer.node_id}, not {node_id}")

    # ---- what the checks are based on

    def _get_policy(self) -> AccessPolicy:
        view = self._view()
        demoted = self._identity().demoted
        cluster = view.cluster if view is not None else None
        cached_cluster, cached_demoted = self._policy_inputs
        if cached_cluster is not cluster or cached_demoted is not demoted:
            self._policy_inputs = (cluster, demoted)
            if cluster is not None:
                self._policy = access_policy(methods.RULES, cluster, demoted)
            else:
                cluster_id = self._identity().cluster_id
                self._policy = AccessPolicy(
                    rules=methods.RULES, cluster_id=cluster_id, demoted=demoted
                )
        return self._policy

    def _read_peer_standing(self, peer: Peer) -> Standing | None:
        view = self._view()
        if view is None:
            return None
        return read_standing(view.node(peer.node_id), view.cluster, view.time)

    def _own_valid_from(self) -> Timestamp:
        certificate = self._identity().certificate
        cached_certificate, valid_from = self._own_validity
        if certificate != cached_certificate:
            valid_from = self._crypto.facts(certificate).not_before
            self._own_validity = (certificate, valid_from)
        return valid_from


def _was_manager(peer: Peer, policy: AccessPolicy, standing: Standing | None) -> bool:
    """Whether the peer is now a worker, or a manager again that still shows its old certificate."""
    if peer.node_id in policy.removed or standing is None or not standing.role:
        return False
    shows_manager = peer.role == Role.MANAGER
    return standing.role == Role.WORKER or (
        shows_manager and not is_manager(peer, policy, standing)
    )
