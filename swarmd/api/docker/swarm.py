"""`/swarm`: init, join, unlock and leave, which the local node answers."""

import asyncio
import ipaddress
from collections.abc import Awaitable, Callable, Mapping

import msgspec

from swarmd.api import respond
from swarmd.api.cluster import Cluster
from swarmd.api.message import Handler, Request, Response
from swarmd.api.read import read_json
from swarmd.api.writes.subnet_checks import check_ipv6_pool
from swarmd.ca.locks import parse_unlock_key
from swarmd.ca.rotate import KEY_ALONE
from swarmd.errors import (
    BadRequestError,
    ConflictError,
    ErrorCode,
    InvalidArgumentError,
    SwarmError,
    UnavailableError,
    UnclassifiedError,
    UnsupportedError,
)
from swarmd.model.cluster import ClusterSpec
from swarmd.model.ids import NodeID, id_of
from swarmd.model.node import Role
from swarmd.model.routing.routes import ACME_DNS
from swarmd.model.settings import BACKUP_TO, FLOATING_ADDRESS
from swarmd.volumes.messages import Departure
from swarmd.wire.codec import decode
from swarmd.wire.errors import IN_SWARM, IS_REMOVED, REMOVED_ADVICE, message_of
from swarmd.wire.swarm import (
    InitRequest,
    JoinRequest,
    SpecChange,
    UnlockRequest,
    decode_init,
    update_after_recovery,
)
lazy from swarmd.api.writes.swarm import check_spec

_NOT_IN_SWARM = "This node is not part of a swarm"
_LOCKED = (
    "Swarm is encrypted and locked. Please unlock it first or use `--force` to ignore this message."
)
_LEAVING = "You are attempting to leave the swarm on a node that is participating as a manager. "
_LAST_MANAGER = (
    "Removing the last manager erases all current state of the swarm. Use `--force` to ignore this "
    "message. "
)
_RESTORE = (
    "The only way to restore a swarm that has lost consensus is to reinitialize it with "
    "`--force-new-cluster`. Use `--force` to suppress this message."
)
_CONSENSUS = "Doing so may lose the consensus of your cluster. " + _RESTORE
_EXTERNAL_CA_LATER = (
    "a new swarm needs the key of its root certificate, and cannot begin with an external CA: "
    "after `swarm init`, run `swarm ca --rotate --ca-cert FILE --external-ca ...`"
)
_SETTINGS_UNCHANGED = (
    "the swarm is recovered, but its settings were not changed: {}. Change them with `swarm update`"
)
_DATA_PATH_PORTS = range(1024, 49152)
_MAX_SUBNET_SIZE = 29
#: How long a leave waits for a demotion that this manager knows of.
_DEMOTION_TIMEOUT_S = 15.0
#: How long a leave waits for a demotion that this manager may have missed.  The leader can remove a
#: follower from Raft before the follower has applied its own demotion.
_MISSED_DEMOTION_TIMEOUT_S = 3.0
_POLL_INTERVAL_S = 0.1

#: Returns what becomes of this node's data if the node leaves.  With "" as its argument, it only
#: reports.  With the id of a forced leave, it first moves the replicas that have a mirror (a copy
#: of their volumes) to other nodes.
Depart = Callable[[str], Awaitable[Departure]]


class SwarmHandlers:
    """Handlers for swarm init, join, unlock and leave."""

    def __init__(self, cluster: Cluster, update: Handler, depart: Depart | None = None) -> None:
        self._cluster = cluster
        self._depart = depart
        #: The handler of `POST /swarm/update`.
        self._update = update

    def handlers(self) -> Mapping[str, Handler]:
        """The handlers by route name."""
        return {
            "swarm_init": self.init,
            "swarm_join": self.join,
            "swarm_leave": self.leave,
            "swarm_leave_check": self._check_leave,
            "swarm_unlock": self.unlock,
        }

    async def init(self, request: Request) -> Response:
        """Create a swarm, or recover this manager's swarm.  Responds with this node's id."""
        init_request, change = read_json(request, decode_init, decode_init(b"{}"))
        is_in_swarm = self._cluster.standing().state != "inactive"
        if not init_request.force_new_cluster:
            self._require_no_swarm()
        elif is_in_swarm and not self._cluster.standing().has_log:
            self._cluster.require_manager()
        _check_settings(init_request.spec)
        if init_request.data_path_port and init_request.data_path_port not in _DATA_PATH_PORTS:
            raise BadRequestError(
                "Datapath port number is not in valid range (1024-49151) : "
                f"{init_request.data_path_port}"
            )
        _check_pools(init_request.default_addr_pool, init_request.subnet_size)
        if not is_in_swarm:
            _check_root(init_request)
        node_id = await self._cluster.init(init_request)
        if is_in_swarm:
            await self._change_settings(request, change)
        return respond.json(node_id)

    async def _change_settings(self, request: Request, change: SpecChange) -> None:
        """Update the recovered swarm with the settings that the request names."""
        cluster = self._cluster.view().cluster
        assert cluster is not None
        if body := update_after_recovery(change, cluster.spec):
            query = {"version": str(cluster.meta.version)}
            try:
                await self._update(msgspec.structs.replace(request, query=query, body=body))
            except SwarmError as error:
                raise UnclassifiedError(_SETTINGS_UNCHANGED.format(message_of(error))) from error

    async def join(self, request: Request) -> Response:
        """Join the swarm of the managers named, in the role that the token is for."""
        join_request = read_json(request, lambda body: decode(body, JoinRequest), JoinRequest())
        self._require_no_swarm()
        if not join_request.remote_addrs:
            raise BadRequestError("at least 1 RemoteAddr is required to join")
        if not join_request.join_token:
            raise BadRequestError("A valid join token is necessary to join this cluster").with_code(
                ErrorCode.INVALID_JOIN_TOKEN
            )
        await self._cluster.join(join_request)
        return respond.empty()

    async def leave(self, request: Request) -> Response:
        """Leave the swarm.

        A manager needs `force`, and so does a node that has a replica's data, which may be lost.
        """
        departure = await self._prepare_leave(request, id_of(self._cluster.token(16)))
        await self._cluster.leave()
        if departure.warnings:
            return respond.json({"Warnings": departure.warnings})
        return respond.empty()

    async def _check_leave(self, request: Request) -> Response:
        """Refuse as `leave` would, or respond with the moves that it would wait for."""
        departure = await self._prepare_leave(request, "")
        return respond.json({"Moves": departure.moves, "Warnings": departure.warnings})

    async def _prepare_leave(self, request: Request, leave_id: str) -> Departure:
        """Raise if the node may not leave.  For `leave_id`, see `Depart`."""
        force = request.flag("force")
        if not force:
            await self._await_demotion()
        standing = self._cluster.standing()
        if standing.state == "inactive":
            raise UnavailableError(_NOT_IN_SWARM)
        if standing.state == "locked" and not force:
            raise UnavailableError(_LOCKED)
        if self._depart:
            departure = await self._depart(leave_id if force else "")
        else:
            departure = Departure()
        if force:
            return departure
        if standing.is_manager or standing.has_log:
            loss = self._describe_quorum_loss()
            code = (
                ErrorCode.FAILED_PRECONDITION if loss is _LAST_MANAGER else ErrorCode.QUORUM_AT_RISK
            )
            reasons = filter(None, (departure.refusal, _LEAVING + loss))
            raise UnavailableError("\n".join(reasons)).with_code(code)
        if departure.refusal:
            raise UnavailableError(departure.refusal).with_code(ErrorCode.FAILED_PRECONDITION)
        return departure

    async def _await_demotion(self) -> None:
        """Wait for a pending demotion of this node.

        `node demote` returns before the role has changed, and a leave often follows at once.
        """
        waited_s = 0.0
        while waited_s < self._choose_demotion_timeout():
            await asyncio.sleep(_POLL_INTERVAL_S)
            waited_s += _POLL_INTERVAL_S

    def _choose_demotion_timeout(self) -> float:
        """Seconds within which this node may become a worker; 0 if it is one, or will not be."""
        standing = self._cluster.standing()
        if not standing.has_log or standing.error:
            return 0
        node_id = NodeID(standing.node_id)
        node = self._cluster.view().node(node_id)
        if node and node.spec.role is Role.WORKER:
            return _DEMOTION_TIMEOUT_S
        status = self._cluster.manager_statuses().get(node_id)
        return 0 if status and status.is_leader else _MISSED_DEMOTION_TIMEOUT_S

    async def unlock(self, request: Request) -> Response:
        """Unlock this manager with the unlock key."""
        unlock_request = read_json(
            request, lambda body: decode(body, UnlockRequest), UnlockRequest()
        )
        if self._cluster.standing().state != "locked":
            self._cluster.require_manager()
            raise ConflictError("swarm is not locked")
        await self._cluster.unlock(parse_unlock_key(unlock_request.unlock_key))
        return respond.empty()

    def _require_no_swarm(self) -> None:
        standing = self._cluster.standing()
        if standing.error == IS_REMOVED:
            cause = f"{IN_SWARM}\n{REMOVED_ADVICE.cause}, so leave with --force."
            raise UnavailableError(cause).with_steps(*REMOVED_ADVICE.steps)
        if standing.state != "inactive":
            raise UnavailableError(IN_SWARM)

    def _describe_quorum_loss(self) -> str:
        """Return Docker's message about the managers that would remain."""
        statuses = self._cluster.manager_statuses().values()
        reachable = sum(status.is_reachable for status in statuses)
        unreachable = len(statuses) - reachable
        if not reachable:  # the store is older than this manager's own membership
            return _CONSENSUS
        if len(statuses) <= 1:
            return _LAST_MANAGER
        if reachable - 2 <= unreachable:  # Docker's formula for the loss of the quorum
            return (
                f"Removing this node leaves {reachable - 1} managers out of {len(statuses)}. "
                "Without a Raft quorum your swarm will be inaccessible. " + _RESTORE
            )
        return _CONSENSUS


def _check_root(init_request: InitRequest) -> None:
    """Raise unless a new swarm can sign its first certificate itself."""
    if init_request.spec.ca_config.external_cas or (
        init_request.root_certificate and not init_request.root_key
    ):
        raise UnsupportedError(_EXTERNAL_CA_LATER)
    if init_request.root_key and not init_request.root_certificate:
        raise InvalidArgumentError(KEY_ALONE)


def _check_settings(spec: ClusterSpec) -> None:
    """Check the settings before a swarm is created.  Raises SwarmError.

    Docker creates the swarm first, and only then reports that it could not apply them.
    """
    if spec.labels.get(BACKUP_TO):
        raise InvalidArgumentError(
            "backups need a secret, and a new swarm has none: create it afterwards, and run "
            "`swarmd swarm update --backup-to`"
        )
    if spec.labels.get(ACME_DNS):
        raise InvalidArgumentError(
            "DNS-01 needs a secret, and a new swarm has none: create it afterwards, and run "
            "`swarmd swarm update --acme-dns`"
        )
    if spec.labels.get(FLOATING_ADDRESS):
        raise InvalidArgumentError(
            "the nodes must check a floating address, and a new swarm has none: run "
            "`swarmd swarm update --floating-address` afterwards"
        )
    try:
        check_spec(spec)
    except BadRequestError:
        raise
    except InvalidArgumentError as error:
        message = f"error updating cluster settings: {message_of(error)}"
        raise UnclassifiedError(message) from error


def _check_pools(pools: tuple[str, ...], size: int) -> None:
    """Raise unless every pool is CIDR and holds at least one subnet of that size."""
    if size > _MAX_SUBNET_SIZE or size < 0:
        raise BadRequestError(f"subnet size is out of range: {size}")
    for pool in pools:
        try:
            network = ipaddress.ip_network(pool)
        except ValueError:
            raise BadRequestError(f'invalid CIDR: "{pool}"') from None
        if isinstance(network, ipaddress.IPv6Network):
            check_ipv6_pool(network)
        elif size and network.prefixlen > size:
            raise BadRequestError(
                f'invalid CIDR: "{pool}". Subnet size is too small for pool: {size}'
            )
