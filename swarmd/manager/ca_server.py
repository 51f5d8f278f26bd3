"""Answers the CA's calls, which return the root certificate, admit nodes and renew certificates.

Any manager returns the root certificate.  The leader handles the other calls, because they write to
the store.  A new node's id is derived from its certificate request, so a repeated request yields
the same node, and a joining host cannot choose its id.  The exception is a host that joins with an
invitation, which names the id in advance.
"""

import asyncio
from collections.abc import Awaitable, Callable, Sequence

import msgspec

from swarmd.ca.authorize import access_policy, authorize, read_standing
from swarmd.ca.former import is_former_manager, last_end
from swarmd.ca.issue import facts_of_node, find_invited, role_of_token, use_invitation
from swarmd.errors import (
    WAS_REMOVED,
    ErrorCode,
    NoLeaderError,
    NotFoundError,
    NotPermittedError,
    PreconditionError,
    UnavailableError,
)
from swarmd.lib.redact import redacted
from swarmd.manager.join_tunnels import check_untried_host
from swarmd.manager.signer import Signer
from swarmd.model.assignment import ManagerAddress
from swarmd.model.cluster import Cluster, Lock, to_logical_time
from swarmd.model.features import OLDEST_LEVEL, WAY_UP
from swarmd.model.ids import ClusterID, NodeID, RequestID, id_from
from swarmd.model.node import Availability, Node, NodeSpec, NodeStatus, Role, limit_availability
from swarmd.model.spec import SECOND
from swarmd.peers import methods
from swarmd.ports import Crypto, Peer, Seconds, Timestamp
from swarmd.store.entry import Change, PutCluster, PutNode
from swarmd.store.find import managers_of
from swarmd.store.sequencer import Write
from swarmd.store.store import Store
from swarmd.store.view import View
from swarmd.wire.packed import pack, unpack

#: The pause between checks whether a new certificate would be dated after the node's demotion.
DATE_AGAIN_S: Seconds = 0.25
#: 0.6.0 is refused too, because its request is the same as that of the versions before it.
_UNKNOWN_VERSION = (
    "only a host with swarmd 0.7 or newer can join this swarm: upgrade it here, and join again. "
    f"Hosts that are in a swarm with a version before 0.6.0 have two ways up. {WAY_UP}"
)


class JoinCall(msgspec.Struct, frozen=True, kw_only=True):
    """A node's request to be admitted."""

    token: str
    request: str
    availability: Availability = Availability.ACTIVE
    #: empty if it is the address from which the node calls
    data_path_address: str = ""
    #: see `join_tunnels`
    has_tried_tunnel: bool = False
    #: the feature level of its swarmd; versions before 0.7 send none
    feature_level: int = 0

    def __repr__(self) -> str:
        return redacted(self, "token")


class RenewCall(msgspec.Struct, frozen=True, kw_only=True):
    """A node's request for a new certificate, in the role that was granted to it."""

    request: str


class Issued(msgspec.Struct, frozen=True, kw_only=True):
    """A node's new certificate, and what the node needs to know about the cluster."""

    node_id: NodeID
    cluster_id: ClusterID
    role: Role
    certificate: str
    trusted: str
    managers: tuple[ManagerAddress, ...]
    gossip_keys: tuple[bytes, ...] = ()
    #: `Cluster.begun_at`
    begun_at: Timestamp = 0
    #: the lock that encrypts a manager's keys; a worker's keys are not encrypted
    lock: Lock = Lock()
    #: `Cluster.feature_level`; a leader of 0.6.0 sends none
    swarm_level: int = 0

    def __repr__(self) -> str:
        return redacted(self, "gossip_keys")


class Authority:
    """Answers the CA's calls on one manager."""

    def __init__(
        self,
        store: Store,
        crypto: Crypto,
        issuing: Signer,
        to_leader: Callable[[str, bytes], Awaitable[bytes]],
        is_leader: Callable[[], bool],
    ) -> None:
        self._store = store
        self._crypto = crypto
        self._signer = issuing
        #: makes the same call at the leader: (method, payload)
        self._to_leader = to_leader
        self._is_leader = is_leader

    async def root(self, _peer: Peer, _payload: bytes) -> bytes:
        """Return the root certificate as PEM.  The caller checks it against its join token."""
        return self._cluster().root_certificate.encode()

    async def join(self, peer: Peer, payload: bytes) -> bytes:
        """Admit a node to the swarm: `JoinCall` → `Issued`."""
        call = unpack(payload, JoinCall)
        if call.feature_level < OLDEST_LEVEL:
            raise PreconditionError(_UNKNOWN_VERSION)
        is_forwarded = peer.role == Role.MANAGER
        if not (call.has_tried_tunnel or is_forwarded):
            check_untried_host(self._store.view(), call.token, call.data_path_address or peer.host)
        if not self._is_leader():
            return await self._to_leader(methods.JOIN, payload)
        invited = find_invited(call.token, self._cluster(), self._store.view().nodes().values())
        role = invited.role if invited else role_of_token(call.token, self._cluster())
        node_id = invited.id if invited else NodeID(id_from("node", call.request))
        # A repeated request does not prove that the caller has the node's key, so it never raises
        # the role.  A node that was promoted since its first request has to renew its certificate,
        # and a node that was demoted stays a worker.
        existing = self._store.view().node(node_id)
        if existing is not None and existing.role is Role.WORKER:
            role = Role.WORKER
        now = self._store.now()
        certificate, serial, expires_at = await self._issue(call.request, node_id, role, now)

        def decide(view: View, decided_at: Timestamp) -> Sequence[Change]:
            cluster = view.cluster or self._cluster()
            availability = limit_availability(cluster, call.availability)
            node = view.node(node_id) or Node(
                id=node_id,
                spec=NodeSpec(labels={}, role=role, availability=availability),
                status=NodeStatus(since=now),
                role=role,
                certificate_expires_at=expires_at,
            )
            changes: list[Change] = [
                PutNode(record=_with_certificate(node, serial, expires_at, decided_at))
            ]
            if invited:
                changes.append(PutCluster(record=use_invitation(cluster, node_id, call.request)))
            return changes

        await self._store.write(
            Write(request_id=RequestID(""), principal=f"join:{node_id}", decide=decide)
        )
        return pack(self._build_answer(node_id, role, certificate))

    async def renew(self, peer: Peer, payload: bytes) -> bytes:
        """Renew the caller's certificate: `RenewCall` → `Issued`."""
        if not self._is_leader():
            raise UnavailableError("only the leader renews certificates")
        call = unpack(payload, RenewCall)
        node = self._store.view().node(peer.node_id)
        if node is None:
            raise NotFoundError("node", peer.node_id)
        now = await self._wait_for_issue_time(node)
        certificate, serial, expires_at = await self._issue(call.request, node.id, node.role, now)

        def decide(view: View, decided_at: Timestamp) -> Sequence[Change]:
            current = view.node(peer.node_id)
            if current is None:
                raise NotPermittedError(f"node {peer.node_id} {WAS_REMOVED}").with_code(
                    ErrorCode.NODE_REMOVED
                )
            if peer.expires_at:  # another call may have used up the node's readmission
                cluster = view.cluster or self._cluster()
                policy = access_policy(methods.RULES, cluster)
                standing = read_standing(current, cluster, decided_at)
                authorize(methods.RENEW, peer, policy, self._signer.wall(), standing)
            if current.role is not node.role:
                # The certificate that was just signed would outlive the role by months.
                raise UnavailableError("the node's role has changed meanwhile: ask again")
            return [PutNode(record=_with_certificate(current, serial, expires_at, decided_at))]

        await self._store.write(
            Write(request_id=RequestID(""), principal=peer.node_id, decide=decide)
        )
        return pack(self._build_answer(node.id, node.role, certificate))

    async def _wait_for_issue_time(self, node: Node) -> Timestamp:
        """Wait until a later second than the node's last demotion, and return cluster time.

        Certificates are dated to the second, so one from the second of the demotion would count as
        issued before it, and thus as a worker's.
        """
        while node.role is Role.MANAGER:
            now = to_logical_time(self._cluster(), self._store.now())
            if not is_former_manager(node.id, now // SECOND * SECOND, self._cluster().demoted):
                break
            await asyncio.sleep(DATE_AGAIN_S)
        return self._store.now()

    async def _issue(
        self, request: str, node_id: NodeID, role: Role, now: Timestamp
    ) -> tuple[str, str, Timestamp]:
        """Return a signed certificate, its serial number, and when it expires."""
        cluster = self._cluster()
        facts = facts_of_node(node_id, role, cluster, now, self._signer.wall())
        certificate = await self._signer.issue(request, facts, cluster)
        issued = self._crypto.facts(certificate)
        return certificate, issued.serial, issued.not_after

    def _build_answer(self, node_id: NodeID, role: Role, certificate: str) -> Issued:
        cluster = self._cluster()
        return Issued(
            node_id=node_id,
            cluster_id=cluster.id,
            role=role,
            certificate=certificate,
            trusted=cluster.trusted,
            managers=managers_of(self._store.view()),
            gossip_keys=cluster.gossip_keys,
            begun_at=cluster.begun_at,
            swarm_level=cluster.feature_level,
            lock=cluster.lock if role is Role.MANAGER else Lock(),
        )

    async def lock(self, _peer: Peer, _payload: bytes) -> bytes:
        """Return the cluster's `Lock`.  Raises NoLeaderError unless this manager is the leader."""
        if not self._is_leader():
            raise NoLeaderError
        return pack(self.present_lock())

    def present_lock(self) -> Lock:
        """Return the cluster's autolock state.  It is up to date only on the leader."""
        return self._cluster().lock

    def _cluster(self) -> Cluster:
        cluster = self._store.view().cluster
        if cluster is None:
            raise UnavailableError("this manager has not caught up yet")
        return cluster


def _with_certificate(node: Node, serial: str, expires_at: Timestamp, now: Timestamp) -> Node:
    """Return the node with a new certificate recorded.

    An earlier certificate may expire later, if the operator has shortened their lifetime.
    """
    latest_expiry = max(last_end(node, now), expires_at)
    return msgspec.structs.replace(
        node, certificate_serial=serial, certificate_expires_at=latest_expiry, readmitted_until=0
    )
