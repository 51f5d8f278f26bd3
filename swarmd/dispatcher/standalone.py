"""Allocates and frees the addresses of standalone containers in cluster networks.

A *standalone* container belongs to no service: it was started with `docker run` or Compose, and
attached to a network of the swarm.  This module does no I/O.  A node requests an address before its
engine creates an endpoint, and reports all its containers whenever one is added or removed.  The
records follow the reports, so an address is freed no matter who removed the container.  A reported
address is accepted unless something else holds it.

Source: swarmkit manager/resourceapi/allocator.go, which represents each such container as a task
without a service.
"""

import ipaddress
import re
from collections.abc import Iterable, Iterator, Mapping, Sequence

import msgspec

from swarmd.dispatcher.control.addresses import free_addresses
from swarmd.dispatcher.control.allocate import allocate_networks, allocate_node, no_address
from swarmd.dispatcher.control.draft import Draft
from swarmd.dispatcher.control.enforce import given_up, is_away
from swarmd.dispatcher.scheduler.refusals import NO_ENCRYPTION
from swarmd.errors import (
    ConflictError,
    InvalidArgumentError,
    NotPermittedError,
    PreconditionError,
    UnsupportedError,
)
from swarmd.model.ids import ID_LENGTH, NetworkID, NodeID, TaskID, id_from
from swarmd.model.network import Network
from swarmd.model.networking.standalone import (
    AttachRequest,
    Misplaced,
    StandaloneContainer,
    StandaloneContainers,
)
from swarmd.model.task import Attachment
from swarmd.ports import Timestamp
from swarmd.store.entry import Change, Delete, Kind, PutContainer, PutNetwork
from swarmd.store.find import find_network
from swarmd.store.view import View

#: The size limit of one node's container records, which every manager stores: thousands fit.
MOST_BYTES_OF_NODE = 2 << 20
_ID = re.compile(rf"[0-9a-z-]{{1,{ID_LENGTH}}}")


def attached(
    view: View, node_id: NodeID, request: AttachRequest, now: Timestamp
) -> Sequence[Change]:
    """Allocate addresses in one network for a container and its node, unless it has them.

    Raises SwarmError, in Docker's words where there are any.
    """
    draft = Draft(view, now)
    # A network that was just created has no subnet yet.
    draft.add(allocate_networks(draft.after))
    network = find_network(draft.after, request.network)
    check_attachable(network, request)
    _check_encryption(view, node_id, network)
    container = record_of(view, node_id, request) or StandaloneContainer(
        id=request.id, node_id=node_id, container_id=request.container_id
    )
    if container.node_id != node_id or not _is_id_available(view, container.id):
        raise NotPermittedError(f"{container.id} is not a standalone container of node {node_id}")
    if container.in_network(network.id) is not None:
        return ()
    address: str | None = _validate_address(draft.after, network, request.address)
    if not address:
        address = next(free_addresses(network, draft.after.holders(network.id)), None)
    if address is None:
        raise PreconditionError(no_address(view, network))
    attachment = Attachment(network_id=network.id, addresses=(address,))
    attachments = (*container.attachments, attachment)
    draft.add([PutContainer(record=msgspec.structs.replace(container, attachments=attachments))])
    _check_size(_containers_on(draft.after, node_id).values())
    if not request.address:
        draft.add([PutNetwork(record=msgspec.structs.replace(network, last_address=address))])
    draft.add(allocate_node(draft.after, node_id, [network.id]))
    node = draft.after.node(node_id)
    if node is None or node.address_in(network.id) is None:
        raise PreconditionError(no_address(view, network))
    return draft.changes()


def holder_here(view: View, node_id: NodeID, request: AttachRequest) -> TaskID:
    """Return the id of the node's own container that holds the requested address, or "".

    Compose creates a container's successor, with the same address, before it removes the container.
    The engine allows that, and only refuses to start the successor while the old container runs.
    """
    network = find_network(view, request.network)
    if request.container_id or not request.address:
        return TaskID("")
    address = str(_parse_address(network, request.address))
    holder = view.container(view.holders(network.id).get(address, ""))
    return holder.id if holder and holder.node_id == node_id and holder.container_id else TaskID("")


def _is_id_available(view: View, record_id: str) -> bool:
    """Return whether a node may choose this id for a container.

    In the data plane, containers share one space of ids with tasks, services and nodes.
    """
    is_taken = view.task(record_id) or view.service(record_id) or view.node(record_id)
    return bool(_ID.fullmatch(record_id)) and not is_taken


def _check_size(containers: Iterable[StandaloneContainer]) -> None:
    # The data plane repeats a container's names in each of its networks.
    sizes = (
        _encoded_size(container) + _encoded_size(container.names) * (len(container.attachments) - 1)
        for container in containers
    )
    if sum(sizes) > MOST_BYTES_OF_NODE:
        raise InvalidArgumentError(
            "the records of this node's standalone containers exceed "
            f"{MOST_BYTES_OF_NODE >> 20} MiB: remove some containers or aliases"
        )


def _encoded_size(value: object) -> int:
    return len(msgspec.msgpack.encode(value))


def check_attachable(network: Network, request: AttachRequest) -> None:
    """Raise NotPermittedError unless the network is attachable."""
    if not network.spec.attachable:
        raise NotPermittedError(
            f"Could not attach to network {request.network}: rpc error: code = PermissionDenied "
            f"desc = network {request.network} not manually attachable"
        )


def _check_encryption(view: View, node_id: NodeID, network: Network) -> None:
    """Raise PreconditionError if the node would send an encrypted network's frames in clear text."""
    node = view.node(node_id)
    if node is None or not network.spec.is_encrypted:
        return
    if node.description is None or not node.description.tunnel_key:
        raise PreconditionError(
            f"this node cannot join the encrypted network {network.spec.name}: {NO_ENCRYPTION.text}"
        )


def record_of(view: View, node_id: NodeID, request: AttachRequest) -> StandaloneContainer | None:
    """Return the record of the container that a request is about."""
    if not request.container_id:
        return view.container(request.id)
    for container in _containers_on(view, node_id).values():
        if container.container_id == request.container_id:
            return container
    return view.container(request.id)


def _validate_address(view: View, network: Network, address: str) -> str:
    """Return the address that a user requested, or "".  Raise if it is invalid or unavailable."""
    if not address:
        return ""
    requested = _parse_address(network, address)
    subnets = [ipaddress.ip_network(config.subnet) for config in network.used]
    if not any(requested in subnet for subnet in subnets):
        subnet_list = ", ".join(map(str, subnets))
        raise InvalidArgumentError(
            f"address {address} is not in network {network.spec.name}: choose one of {subnet_list}"
        )
    network_and_broadcast = {
        end for subnet in subnets for end in (subnet.network_address, subnet.broadcast_address)
    }
    reserved = {
        ip for config in network.subnets for ip in (config.gateway, *config.auxiliary.values())
    }
    is_allocated = str(requested) in view.holders(network.id)
    if is_allocated or str(requested) in reserved or requested in network_and_broadcast:
        raise ConflictError(
            f"Address already in use: {address} in network {network.spec.name}. Choose another, or "
            "leave --ip out"
        )
    return str(requested)


def _parse_address(network: Network, address: str) -> ipaddress.IPv4Address:
    """Parse an address.  An IPv6 address is converted to the IPv4 address that it stands for."""
    try:
        requested = ipaddress.ip_address(address)
    except ValueError:
        raise InvalidArgumentError(f"invalid address {address}") from None
    return (
        _ipv4_of(network, requested) if isinstance(requested, ipaddress.IPv6Address) else requested
    )


def _ipv4_of(network: Network, address: ipaddress.IPv6Address) -> ipaddress.IPv4Address:
    if ipv4_address := network.ipv4_of(address):
        return ipv4_address
    name = network.spec.name
    if not network.spec.enable_ipv6:
        raise UnsupportedError(f"network {name} has no IPv6: create it with --ipv6")
    subnet = ipaddress.IPv4Network(network.used[0].subnet)
    # `addresses` returns the IPv4 address, followed by the IPv6 address that stands for it.
    *_, first = network.addresses((str(subnet.network_address),))
    *_, last = network.addresses((str(subnet.broadcast_address),))
    raise InvalidArgumentError(
        f"address {address} matches no IPv4 address of network {name}: choose one between {first} "
        f"and {last}"
    )


class _Reconciler:
    """Reconciles the records of a node's containers with its report."""

    def __init__(self, view: View, node_id: NodeID, report: StandaloneContainers) -> None:
        self._view = view
        self._node_id = node_id
        self._report = report
        self._records = _containers_on(view, node_id)
        self._record_ids_by_engine_id = {
            container.container_id: container.id
            for container in self._records.values()
            if container.container_id
        }
        self._reserved = {(entry.id, entry.network_id) for entry in report.reserved}

    def changes(self) -> Iterator[Change]:
        """Yield the changes that make the records match the report, keeping reserved addresses."""
        new_records = {container.id: container for container in self._build_records()}
        for container in self._records.values():
            updated = new_records.get(
                container.id, msgspec.structs.replace(container, attachments=())
            )
            reserved = tuple(
                attachment
                for attachment in container.attachments
                if (container.id, attachment.network_id) in self._reserved
                and updated.in_network(attachment.network_id) is None
            )
            new_records[container.id] = msgspec.structs.replace(
                updated, attachments=(*updated.attachments, *reserved)
            )
        _check_size(container for container in new_records.values() if container.attachments)
        for record_id, updated in new_records.items():
            old_record = self._records.get(record_id)
            if updated.attachments and updated != old_record:
                yield PutContainer(record=updated)
            elif old_record is not None and not updated.attachments:
                yield Delete(kind=Kind.CONTAINER, id=record_id)

    def misplaced(self) -> Iterator[tuple[str, NetworkID]]:
        """Yield the container and the network of each reported address that may not be used."""
        for record_id, reported in self._iter_reported():
            for attachment in reported.attachments:
                network = self._view.network(attachment.network_id)
                holder = self._records.get(self._holder(attachment))
                if network is None:
                    continue
                is_duplicate = (
                    reported.is_running and holder and holder.is_running and holder.id != record_id
                )
                if is_duplicate or not self._may_use_address(record_id, attachment):
                    yield reported.container_id, attachment.network_id

    def _iter_reported(self) -> Iterator[tuple[TaskID, StandaloneContainer]]:
        for reported in self._report.containers:
            yield self._record_id(reported), reported

    def _record_id(self, reported: StandaloneContainer) -> TaskID:
        """Find a container's record id by its engine id or a reserved address, or derive one."""
        if reported.container_id in self._record_ids_by_engine_id:
            return self._record_ids_by_engine_id[reported.container_id]
        for attachment in reported.attachments:
            holder = self._records.get(self._holder(attachment))
            if holder is not None and not holder.container_id:
                return holder.id
        return TaskID(id_from("container", self._node_id, reported.container_id))

    def _build_records(self) -> Iterator[StandaloneContainer]:
        """Yield the record of each reported container, with the addresses that it may keep.

        If several containers claim an address, a running one gets it, else its present holder, else
        the first in the report.  A container has one address in each network.
        """
        granted: set[Attachment] = set()

        def precedence(claim: tuple[TaskID, StandaloneContainer]) -> tuple[bool, bool]:
            record_id, reported = claim
            return not reported.is_running, record_id not in self._records

        for record_id, reported in sorted(self._iter_reported(), key=precedence):
            by_network: dict[NetworkID, Attachment] = {}
            for attachment in reported.attachments:
                if attachment not in granted and self._may_use_address(record_id, attachment):
                    first_in_network = by_network.setdefault(attachment.network_id, attachment)
                    granted.add(first_in_network)
            yield msgspec.structs.replace(
                reported,
                id=record_id,
                node_id=self._node_id,
                attachments=tuple(by_network.values()),
            )

    def _may_use_address(self, record_id: TaskID, attachment: Attachment) -> bool:
        """Return whether the container may use the address of the attachment.

        The network must be attachable, and the address must be free or this node's to reassign.
        """
        network = self._view.network(attachment.network_id)
        if (
            network is None
            or not network.spec.attachable
            or not _is_valid_attachment(network, attachment)
        ):
            return False
        holder = self._holder(attachment)
        is_ours = holder in self._records and (holder, attachment.network_id) not in self._reserved
        return holder in ("", record_id) or is_ours

    def _holder(self, attachment: Attachment) -> TaskID:
        """Return the id of whatever holds the attachment's address, or "" if it is free."""
        holders = self._view.holders(attachment.network_id)
        return TaskID(
            next((holders[address] for address in attachment.addresses if address in holders), "")
        )


def followed(view: View, node_id: NodeID, told: StandaloneContainers) -> Iterator[Change]:
    """Yield the changes that make the records of a node's containers match its report."""
    return _Reconciler(view, node_id, told).changes()


def misplaced(view: View, node_id: NodeID, told: StandaloneContainers) -> Misplaced:
    """Return the reported containers that use an address allocated to something else."""
    return Misplaced(places=tuple(_Reconciler(view, node_id, told).misplaced()))


def forgotten(view: View, now: Timestamp) -> Iterator[Change]:
    """Yield deletions of the containers whose node was removed, has left or was down for a day."""
    for container in view.containers().values():
        node_id = container.node_id
        if is_away(view, node_id):
            given_up_at, _ = given_up(view.node(node_id), now)
            if given_up_at <= now:
                yield Delete(kind=Kind.CONTAINER, id=container.id)


def _containers_on(view: View, node_id: NodeID) -> Mapping[TaskID, StandaloneContainer]:
    return {
        container.id: container
        for container in view.containers().values()
        if container.node_id == node_id
    }


def _is_valid_attachment(network: Network, attachment: Attachment) -> bool:
    """Return whether the attachment has exactly one address, canonical and inside the network."""
    try:
        (address,) = map(ipaddress.IPv4Address, attachment.addresses)
    except ValueError:
        return False
    if any(str(address) in segment.gateways for segment in network.segments):
        return False  # its holder would get the routed traffic and DNS queries of other nodes
    return any(address in ipaddress.ip_network(config.subnet) for config in network.used)
