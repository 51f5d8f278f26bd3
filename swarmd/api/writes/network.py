"""Decides the writes of cluster networks against the cluster's state.

A network is stored as the client has requested it. The leader allocates its VXLAN id (VNI) and its
subnets afterwards. An overlay with disjoint subnets has one segment for each subnet, and each
segment has its own bridge and VNI.

Source: swarmkit manager/controlapi/network.go, moby daemon/cluster/networks.go.
"""

import ipaddress
from collections.abc import Iterator, Sequence

import msgspec

from swarmd.api.cluster import Decide
from swarmd.api.writes.subnet_checks import check_ipv6_size, check_range, check_subnets, warnings
from swarmd.dispatcher.control.addresses import subnet_config
from swarmd.dispatcher.control.pools import avoidable
from swarmd.errors import (
    BadRequestError,
    ConflictError,
    InvalidArgumentError,
    NotFoundError,
    NotPermittedError,
    OnlyOneError,
    PreconditionError,
    UnsupportedError,
)
from swarmd.health.stranded import assess_slots
from swarmd.lib.advice import Advice, NextStep, chain_steps
from swarmd.model.ids import NetworkID, RequestID, id_from
from swarmd.model.names import PREDEFINED_NETWORKS, VXLAN_IDS, dns_name_problem
from swarmd.model.network import (
    ENCRYPTED,
    LAN_DRIVERS,
    MTU_OPTION,
    Network,
    NetworkSpec,
    segmented,
    supernet_of,
    unused_subnets,
    vni_problem,
    wished_vnis,
)
from swarmd.model.networking.devices import NETWORK_LABEL
from swarmd.model.networking.encryption import Encryption
from swarmd.model.networking.extensions import EXTENDS_LABEL, read_extended
from swarmd.model.node import Node, NodeState, Role
from swarmd.model.node_steps import advise_removing
from swarmd.model.routing.routes import is_in_mesh
from swarmd.model.settings import read_encryption
from swarmd.ports import Timestamp
from swarmd.store.encryption import get_enforced
from swarmd.store.entry import Change, Delete, Kind, PutContainer, PutNetwork
from swarmd.store.find import check_new, find_network
from swarmd.store.losses import list_stranded_slots
from swarmd.store.view import View

#: IPv4 needs 68 (RFC 791); an IP packet has at most 65535.
_MTUS = range(68, 1 << 16)
#: IPv6 needs an MTU of at least 1280 (RFC 8200).
_IPV6_MTUS = range(1280, 1 << 16)

#: Every engine already has one network of each of these drivers, and creates no second one.
_ONE_PER_ENGINE = ("host", "null")

#: Each segment takes a bridge on every node, and a route in every container.
_MAX_SEGMENTS = 64

_IPNetwork = ipaddress.IPv4Network | ipaddress.IPv6Network


def network_id(request_id: RequestID) -> NetworkID:
    """Return the id of the network that a request creates."""
    return NetworkID(id_from("network", request_id))


def check(spec: NetworkSpec) -> None:
    """Validate the spec without the cluster's state, and raise for the first problem."""
    _check_name(spec.name)
    if NETWORK_LABEL in spec.labels:
        raise BadRequestError(f"label {NETWORK_LABEL} is reserved for swarmd: leave it out")
    if spec.ingress and spec.attachable:
        raise InvalidArgumentError("ingress network cannot be attachable")
    if spec.ingress and spec.driver != "overlay":
        raise UnsupportedError("only overlay driver is currently supported for ingress network")
    if spec.driver in _ONE_PER_ENGINE:
        raise NotPermittedError(
            f"only one instance of {spec.driver!r} network is allowed: services name it themselves, "
            "with `--network host`"
        )
    check_subnets(spec)
    if spec.driver in (*LAN_DRIVERS, "bridge") and ENCRYPTED in spec.options:
        raise InvalidArgumentError(
            f"the driver {spec.driver} cannot encrypt: leave the option out, or use an overlay"
        )
    if spec.is_node_local:
        if spec.attachable and spec.ipam_configs:
            raise UnsupportedError(
                "standalone containers cannot join a network whose subnet the nodes share: leave "
                "--attachable out, or give each node a part of the subnet by --config-from"
            )
        if any(":" in config.subnet for config in spec.ipam_configs):
            raise UnsupportedError(
                "the nodes cannot share an IPv6 subnet yet: give each node its own by --config-from"
            )
        return
    _check_families(spec)
    if problem := vni_problem(spec):
        raise InvalidArgumentError(problem)
    _check_mtu(spec.options.get(MTU_OPTION, ""), _IPV6_MTUS if spec.enable_ipv6 else _MTUS)


def _check_name(name: str) -> None:
    if not name.strip():
        raise BadRequestError("invalid name: name is empty")
    if name in PREDEFINED_NETWORKS:
        raise NotPermittedError(f"operation is not permitted on predefined {name} network ")
    if problem := dns_name_problem(name):
        raise InvalidArgumentError(problem)


def _check_families(spec: NetworkSpec) -> None:
    """Check the IPv6 settings, given that each IPv6 address is derived from an IPv4 address."""
    subnets = [ipaddress.ip_network(config.subnet) for config in spec.ipam_configs]
    families = [subnet.version for subnet in subnets]
    if any(":" in address for config in spec.ipam_configs for address in config.auxiliary.values()):
        raise UnsupportedError(
            "an IPv6 address cannot be reserved, because it is derived from the IPv4 address: "
            "reserve the IPv4 address at the same offset in its subnet"
        )
    if 6 in families and not spec.enable_ipv6:
        raise InvalidArgumentError("an IPv6 subnet needs --ipv6")


def _check_mtu(text: str, mtus: range) -> None:
    """Refuse an invalid MTU at once.  Docker instead fails each task that joins the network."""
    is_number = text.isascii() and text.isdecimal() and len(text) <= len(str(mtus.stop))
    if text and not (is_number and int(text) in mtus):
        raise InvalidArgumentError(
            f"invalid value {text!r} of {MTU_OPTION}: it must be a number from {mtus.start} to "
            f"{mtus[-1]}{' in a network with IPv6' if mtus is _IPV6_MTUS else ''}"
        )


def create(request_id: RequestID, spec: NetworkSpec) -> Decide:
    """Return the write that creates a network."""

    def decide(view: View, now: Timestamp) -> Sequence[Change]:
        if view.id_by_name("network", spec.name) is not None:
            raise ConflictError(f"network with name {spec.name} already exists")
        ingress = view.ingress()
        if spec.ingress and ingress is not None:
            raise OnlyOneError(f"ingress network ({ingress.id}) is already present")
        requested_subnets = [ipaddress.ip_network(config.subnet) for config in spec.ipam_configs]
        for requested in requested_subnets:
            if any(map(requested.overlaps, _list_used_subnets(view))):
                raise NotPermittedError("Pool overlaps with other one on this address space")
        check_new(view, Kind.NETWORK, network_id(request_id))
        _check_vni(view, spec)
        _check_hosts(view, () if spec.is_node_local else requested_subnets, now)
        network = _build_network(view, request_id, spec)
        if spec.enable_ipv6:
            assert view.cluster is not None
            check_ipv6_size(network, view.cluster.subnet_size)
        if EXTENDS_LABEL in spec.labels:
            _check_extension(view, spec)
        if spec.is_node_local:
            _check_driver(view, spec.driver)
            subnets = tuple(map(subnet_config, spec.ipam_configs))
            network = msgspec.structs.replace(network, subnets=subnets)
            check_range(network)
        return [PutNetwork(record=network)]

    return decide


def _check_extension(view: View, spec: NetworkSpec) -> None:
    """Check an overlay that extends an existing bridge network of one node to the other nodes."""
    bridge = read_extended(spec.labels)
    is_plain = spec.attachable and not spec.is_node_local and len(spec.ipam_configs) <= 1
    if not (bridge and view.node(bridge.node_id) and is_plain):
        raise InvalidArgumentError(
            f"label {EXTENDS_LABEL} needs the value NODE_ID/BRIDGE, and an attachable overlay with "
            "one subnet: `swarmd up --take-over` creates such a network"
        )
    for other in view.networks().values():
        if read_extended(other.spec.labels) == bridge:
            raise ConflictError(f"network {other.spec.name} extends that bridge already: use it")


def _build_network(view: View, request_id: RequestID, spec: NetworkSpec) -> Network:
    supernet = "" if spec.is_node_local else supernet_of(spec)
    network = Network(
        id=network_id(request_id), spec=_apply_default_encryption(view, spec), supernet=supernet
    )
    if unused_subnets(network) and not _explain_single_bridge(spec):
        return segmented(network)
    return network


def _explain_single_bridge(spec: NetworkSpec) -> str:
    """Return why this overlay cannot have segments, or an empty string if it can."""
    if spec.ingress:
        return "the ingress network uses one CIDR block"
    if len(spec.ipam_configs) > _MAX_SEGMENTS:
        return f"an overlay has at most {_MAX_SEGMENTS} disjoint subnets"
    return ""


def warning(view: View, request_id: RequestID, spec: NetworkSpec) -> str:
    """Return the warning for the user who creates this network, or an empty string."""
    unused = ", ".join(unused_subnets(_build_network(view, request_id, spec)))
    unused_warning = ""
    if unused:
        unused_warning = (
            f"network {spec.name} assigns no addresses from {unused}: "
            f"{_explain_single_bridge(spec)}. For more addresses, create it with one larger subnet"
        )
    return "; ".join(filter(None, (unused_warning, *warnings(spec))))


def _check_hosts(view: View, subnets: Sequence[_IPNetwork], now: Timestamp) -> None:
    """Raise NotPermittedError if a subnet would hide a live node's range, or any node's address.

    Nodes refuse a network that contains another node's address, even if that node is down (see
    `dataplane.overlay.subnet_conflicts`).
    """
    if not subnets or view.cluster is None:
        return
    live = (node for node in view.nodes().values() if node.status.state is not NodeState.DOWN)
    hostnames = {
        in_use: node.hostname or node.id for node in live for in_use in node.host_subnets()
    }
    for in_use in avoidable(hostnames, view.cluster.default_addr_pool):
        for subnet in subnets:
            if subnet.overlaps(ipaddress.ip_network(in_use, strict=False)):
                raise NotPermittedError(
                    f"subnet {subnet} overlaps {in_use}, which node {hostnames[in_use]} uses for an "
                    "interface, a route or a name server: choose another subnet, or give none"
                )
    for node in view.nodes().values():
        if node.status.state is not NodeState.DOWN:
            continue
        for address in node.host_addresses():
            for subnet in subnets:
                if ipaddress.ip_address(address) in subnet:
                    cause = (
                        f"subnet {subnet} contains {address}, an address of node "
                        f"{node.hostname or node.id}, which is down"
                    )
                    raise NotPermittedError.from_advice(
                        _advise_on_lost_address(view, node, cause, now)
                    )


def _advise_on_lost_address(view: View, node: Node, cause: str, now: Timestamp) -> Advice:
    """Return advice for a subnet that contains the address of a node that is down.

    The user can choose another subnet, or restore the node's data elsewhere and then remove the
    node.
    """
    name = node.hostname or node.id
    slots = list_stranded_slots(view, node)
    remarks, (first, *restores) = assess_slots(view, slots, node, now, hides_names=True).advice
    condition = "" if restores else ", if it is lost for good"
    removal = advise_removing(node.id, name, condition, is_manager=node.spec.role is Role.MANAGER)
    steps = [NextStep("choose another subnet")]
    if slots:
        steps.append(first)
    steps.append(chain_steps(*restores, removal))
    return Advice(". ".join(filter(None, (cause, remarks))), steps)


def _apply_default_encryption(view: View, spec: NetworkSpec) -> NetworkSpec:
    """Return the spec with the encryption option, if all pairs are to encrypt, and some do not yet."""
    cluster = view.cluster
    is_wanted = cluster is not None and read_encryption(cluster.spec.labels) is Encryption.ALL
    if not is_wanted or get_enforced(cluster) is Encryption.ALL:
        return spec
    if spec.ingress or spec.is_node_local or spec.is_encrypted:
        return spec
    return msgspec.structs.replace(spec, options={**spec.options, ENCRYPTED: ""})


def _check_vni(view: View, spec: NetworkSpec) -> None:
    """Raise ConflictError if the VXLAN id that the user chose is another network's."""
    for vni in wished_vnis(spec):
        if other := next((one for one in view.networks().values() if vni in one.vnis), None):
            raise ConflictError(
                f"VXLAN id {vni} is in use by network {other.spec.name}: choose another, or leave "
                f"{VXLAN_IDS} out"
            )


def _check_driver(view: View, driver: str) -> None:
    """Raise NotFoundError unless the engine of some node has the network driver."""
    descriptions = [node.description for node in view.nodes().values() if node.description]
    if not any(
        (plugin.type, plugin.name) == ("Network", driver)
        for description in descriptions
        for plugin in description.engine.plugins
    ):
        raise NotFoundError("plugin", f'"{driver}"')


def _list_used_subnets(view: View) -> Iterator[_IPNetwork]:
    for network in view.networks().values():
        for config in network.subnets or network.spec.ipam_configs:
            if config.subnet:
                yield ipaddress.ip_network(config.subnet, strict=False)


def remove(reference: str) -> Decide:
    """Return the write that removes a network, unless a service or task uses it."""

    def decide(view: View, _now: Timestamp) -> Sequence[Change]:
        network = find_network(view, reference)
        _check_unused(view, network)
        return [*_detach_stopped(view, network), Delete(kind=Kind.NETWORK, id=network.id)]

    return decide


def _check_unused(view: View, network: Network) -> None:
    # Removed services do not count, because their tasks are about to stop.  `docker stack rm` removes
    # the network right after the services, and does not try again.
    services = view.services_attached(network.id)
    for service in services:
        spec = view.spec(service)
        if network.is_ingress and is_in_mesh(spec):
            raise PreconditionError(
                f"ingress network cannot be removed because service {service.id} depends on it"
            )
        if any(config.target == network.id for config in spec.task_template.networks):
            raise PreconditionError(f"network {network.id} is in use by service {service.id}")
    for service in services:
        for task in view.tasks_of(service.id).values():
            is_attached = any(
                attachment.network_id == network.id for attachment in task.attachments
            )
            if task.is_active and is_attached:
                raise PreconditionError(f"network {network.id} is in use by task {task.id}")

    bridge = read_extended(network.spec.labels)
    for container in view.containers().values():
        if bridge and bridge.node_id == container.node_id:
            continue  # the node disconnects this container, which stays on the extended bridge
        if container.is_running and container.in_network(network.id) is not None:
            # Docker's text ends with the id, which no command shows.
            node = view.node(container.node_id)
            name = container.names[0] if container.names else container.container_id
            raise PreconditionError(
                f"network {network.id} is in use by task {container.id}: stop or disconnect "
                f"container {name} on node {(node and node.hostname) or container.node_id}"
            )


def _detach_stopped(view: View, network: Network) -> Iterator[Change]:
    """Detach stopped standalone containers from a removed network.

    They lose their address there and, as in Docker, cannot start again.
    """
    for container in view.containers().values():
        if container.in_network(network.id) is not None:
            others = tuple(
                attachment
                for attachment in container.attachments
                if attachment.network_id != network.id
            )
            if others:
                yield PutContainer(record=msgspec.structs.replace(container, attachments=others))
            else:
                yield Delete(kind=Kind.CONTAINER, id=container.id)
