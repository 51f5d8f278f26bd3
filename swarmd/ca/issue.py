"""Decides the content of a requested certificate, or refuses the request.

A joining node presents a token and gets the token's role.  A renewing node presents its certificate
and gets the role in its current record, so a promotion is a renewal.  The request (CSR) contributes
only a key; `Crypto.issue` checks it.
"""

import hashlib
import hmac
from collections.abc import Iterable

from msgspec.structs import replace

from swarmd.ca.tokens import SECRET_BYTES, join_token, new_secret
from swarmd.errors import ErrorCode, InvalidArgumentError, SwarmError
from swarmd.model.cluster import HOUR, Cluster, to_logical_time
from swarmd.model.ids import NodeID
from swarmd.model.node import Node, Role
from swarmd.ports import CertificateFacts, Crypto, Timestamp

#: Clocks of joining nodes may be behind by this much (swarmkit's CertBackdate).
BACK_DATE: Timestamp = HOUR
#: Docker's minimum validity.
SHORTEST_LIFE: Timestamp = HOUR

_UNITS = {Role.MANAGER: "swarm-manager", Role.WORKER: "swarm-worker"}


def role_of_token(token: str, cluster: Cluster) -> Role:
    """Return the role that a join token grants.

    Raises InvalidArgumentError with Docker's message.
    """
    secrets = cluster.join_secrets
    for role, secret in (
        (Role.MANAGER, secrets.manager),
        (Role.WORKER, secrets.worker),
    ):
        expected = join_token(cluster.root_certificate, secret)
        if hmac.compare_digest(expected.encode(), token.strip().encode()):
            return role
    raise _refuse_token()


def _refuse_token() -> SwarmError:
    return InvalidArgumentError("A valid join token is necessary to join this cluster").with_code(
        ErrorCode.INVALID_JOIN_TOKEN
    )


def make_invitation(cluster: Cluster, node_id: NodeID) -> str:
    """Return an invitation: a join token by which a host becomes exactly this node.

    Invitations are used while the cluster is *arriving*: a take-over has founded it, and is still
    adding the objects of a Docker swarm.
    """
    key = cluster.join_secrets.manager.encode()
    digest = hmac.digest(key, f"invitation {node_id}".encode(), "sha256")
    return join_token(cluster.root_certificate, new_secret(digest[:SECRET_BYTES]))


def find_invited(token: str, cluster: Cluster, nodes: Iterable[Node]) -> Node | None:
    """Return the node that a token invites, or None.

    An invitation is valid until its host has reported, or the arrival ends.
    """
    if not cluster.is_arriving:
        return None
    for node in nodes:
        is_awaited = node.description is None and node.member is None
        expected = make_invitation(cluster, node.id)
        if is_awaited and hmac.compare_digest(expected.encode(), token.strip().encode()):
            return node
    return None


def use_invitation(cluster: Cluster, node_id: NodeID, request: str) -> Cluster:
    """Bind a node's invitation to one certificate request, which a host may repeat.

    Raises InvalidArgumentError if another request has used it, or if the arrival has ended.
    """
    digest = hashlib.sha256(request.encode()).hexdigest()
    is_used_by_another = cluster.used_invitations.get(node_id, digest) != digest
    if not cluster.is_arriving or is_used_by_another:
        raise _refuse_token()
    return replace(cluster, used_invitations={**cluster.used_invitations, node_id: digest})


def issue(request: str, facts: CertificateFacts, cluster: Cluster, crypto: Crypto) -> str:
    """Sign a request, and return the certificate with its chain to each trusted root.

    Raises InvalidArgumentError if the request does not verify.
    """
    return crypto.issue(request, cluster.signing_root, facts) + cluster.chain


def facts_of_node(
    node_id: NodeID, role: Role, cluster: Cluster, now: Timestamp, wall: Timestamp = 0
) -> CertificateFacts:
    """Return the content of a certificate that is issued to this node now.

    The start of validity is based on cluster time (`now`).  That can lag far behind a wall clock
    that was set forward, so the expiry counts from the later of `now` and `wall`.
    """
    now = to_logical_time(cluster, now)
    lifetime = max(cluster.spec.ca_config.node_cert_expiry, SHORTEST_LIFE)
    return CertificateFacts(
        node_id=node_id,
        organizational_unit=_UNITS[role],
        cluster_id=cluster.id,
        serial="",
        not_before=now - BACK_DATE,
        not_after=max(now, wall) + lifetime,
    )
