"""Builds the entries of the nodes' network configuration from the committed records.

That configuration is called the *data plane*, and each entry a *part*.  A part describes one node,
network, service, endpoint or backend.

A *backend* is a task that may get new connections: it is meant to run, is ready, and its node may
serve.  An *endpoint* is any task that may have a container.  So packets reach a task before its
name resolves, and after its name stops resolving.
"""

from collections.abc import Iterator

import msgspec

from swarmd.defaults import TUNNEL_PORT
from swarmd.dispatcher.assignments import is_assigned
from swarmd.dispatcher.control.spared import is_serving_unattended
from swarmd.dispatcher.control.versions import canary_shares
from swarmd.dispatcher.feed.targets import list_routed_ports
from swarmd.model.deployment.project import container_name, is_compose
from swarmd.model.features import LEVEL_0_7
from swarmd.model.ids import NetworkID, NodeID, ServiceID, TaskID
from swarmd.model.names import NAMESPACE_LABEL
from swarmd.model.network import MTU_OPTION, Network
from swarmd.model.networking.dataplane import (
    Backend,
    Endpoint,
    PlaneNetwork,
    PlaneNode,
    PlanePort,
    ServiceNetwork,
)
from swarmd.model.networking.dataplane_delta import (
    BackendPart,
    EndpointPart,
    NetworkPart,
    NodePart,
    Part,
    ServicePart,
)
from swarmd.model.networking.extensions import read_extended
from swarmd.model.networking.port_addresses import addresses_of, port_addresses
from swarmd.model.networking.standalone import StandaloneContainer
from swarmd.model.node import Node, NodeDescription, NodeState
from swarmd.model.routing.routes import is_in_mesh
from swarmd.model.scheduling.autoscale import policy_of
from swarmd.model.service import Service
from swarmd.model.settings import (
    EARLY_NAMES,
    NAMED_PORTS,
    PUBLISH_ON,
    has_ipv6_vip,
    home_label,
    is_stateful,
    move_after,
    port_map,
    value,
)
from swarmd.model.spec import ServiceSpec
from swarmd.model.storage.volumes import home_slot
from swarmd.model.task import Attachment, Task, task_name
from swarmd.store.homes import is_bound
from swarmd.store.view import View
from swarmd.wire.container import hostname_of

#: The length of the id prefix that the engine uses as a container's hostname.
_SHORT_ID_CHARS = 12
#: Linux accepts an MTU of up to 65535.
_MAX_MTU_DIGITS = 5


def node_parts(view: View) -> Iterator[NodePart]:
    """Yield the parts of the nodes whose address is known."""
    for node in view.nodes().values():
        if entry := plane_node(node):
            yield NodePart(id=node.id, node=entry)


def parts_of(view: View, network_id: NetworkID) -> Iterator[Part]:
    """Yield all parts of a network except its header, which describes the network itself."""
    for node in view.nodes().values():
        address = node.address_in(network_id)
        if address is not None:
            yield node_part(view, node.id, network_id, address)
    for task_id in dict.fromkeys(view.holders(network_id).values()):
        task = view.task(task_id)
        if task is not None and has_endpoint(task):
            yield endpoint_part(view, task.id, network_id, task)
    for service in view.services_attached(network_id):
        for part in service_parts(view, service):
            if part.network_id == network_id:
                yield part
                yield from _backend_parts(view, service, network_id)
        if has_early_names(view, service.id):
            tasks = view.tasks_of(service.id).values()
            early = (part for task in tasks for part in early_parts(view, task))
            yield from (part for part in early if part.network_id == network_id)
    for container in view.containers().values():
        yield from (
            part for part in standalone_parts(view, container) if part.network_id == network_id
        )


def all_parts(view: View) -> Iterator[Part]:
    """Yield the parts of all networks, their headers and the nodes, each once."""
    yield from node_parts(view)
    for node in view.nodes().values():
        for address in node.addresses:
            yield node_part(view, node.id, address.network_id, address.address)
    for network in view.networks().values():
        yield network_part(network)
    for service_id in view.services_with_tasks():
        yield from _task_parts(view, service_id)
    for service in view.services().values():
        yield from service_parts(view, service)
    for container in view.containers().values():
        yield from standalone_parts(view, container)


def _task_parts(view: View, service_id: ServiceID) -> Iterator[Part]:
    """Yield the endpoints, backends and early names of a service's tasks."""
    tasks = view.tasks_of(service_id).values()
    tasks_with_endpoints = [task for task in tasks if task.attachments and has_endpoint(task)]
    if not tasks_with_endpoints:
        return
    service = view.service(service_id)
    service_networks = {part.network_id for part in service_parts(view, service)} if service else ()
    for task in tasks_with_endpoints:
        networks = [attachment.network_id for attachment in task.attachments]
        for network_id in networks:
            yield endpoint_part(view, task.id, network_id, task)
        if is_serving(view, task):
            for network_id in networks:
                if network_id in service_networks:
                    yield backend_part(view, task, network_id)
        yield from early_parts(view, task)


StandalonePart = EndpointPart | ServicePart | BackendPart


def has_early_names(view: View, service_id: ServiceID) -> bool:
    """Return whether the service's tasks have names while they are not ready."""
    service = view.service(service_id)
    return service is not None and view.spec(service).labels.get(EARLY_NAMES) == "yes"


def early_parts(view: View, task: Task) -> Iterator[StandalonePart]:
    """Yield the parts that make a task's names resolve before it is ready, if its service asks.

    Like a standalone container, the task appears as a service of its own without a virtual address
    or a port.  It therefore gets no traffic, and its addresses are added to the names that it
    shares with other tasks.
    """
    if not (has_early_names(view, task.service_id) and has_endpoint(task) and task.is_wanted):
        return
    service = view.services()[task.service_id]
    node = view.node(task.node_id)
    if node is None or not node.may_serve:
        return
    spec = view.spec(service)
    stand_in_id = ServiceID(task.id)
    for network in spec.task_template.networks:
        network_id = NetworkID(network.target)
        if _find_attachment(task, network_id) is None or view.network(network_id) is None:
            continue
        names = (service.name, *network.aliases)
        aliases = tuple(f"tasks.{name}" for name in names)
        if not spec.uses_vip:
            aliases += names
        yield ServicePart(
            id=stand_in_id,
            network_id=network_id,
            name=task.id,
            stack=_service_stack(view, service),
            part=ServiceNetwork(
                network_id=network_id, aliases=aliases, named_ports=_list_named_ports(spec)
            ),
        )
        plain = msgspec.structs.replace(backend(view, task, network_id), is_plain=True)
        yield BackendPart(
            service_id=stand_in_id, network_id=network_id, task_id=task.id, backend=plain
        )


def standalone_parts(view: View, container: StandaloneContainer) -> Iterator[StandalonePart]:
    """Yield a standalone container's endpoint in each network and, while it runs, its names."""
    node = view.node(container.node_id)
    is_serving = container.is_running and node is not None and node.may_serve
    for attachment in container.attachments:
        network_id = attachment.network_id
        network = view.network(attachment.network_id)
        if network is None:
            continue
        addresses = network.addresses(attachment.addresses)
        endpoint = Endpoint(addresses=addresses, node_id=container.node_id, task_id=container.id)
        yield EndpointPart(network_id=network_id, task_id=container.id, endpoint=endpoint)
        if is_serving:
            yield from _name_parts(container, network_id, addresses)


def _name_parts(
    container: StandaloneContainer, network_id: NetworkID, addresses: tuple[str, ...]
) -> Iterator[StandalonePart]:
    """Yield the parts that make a standalone container's names resolve in one network."""
    service_id = ServiceID(container.id)
    aliases = container.aliases.get(network_id, ())
    yield ServicePart(
        id=service_id,
        network_id=network_id,
        name=container.id,
        part=ServiceNetwork(network_id=network_id, aliases=aliases),
    )
    yield BackendPart(
        service_id=service_id,
        network_id=network_id,
        task_id=container.id,
        backend=Backend(
            addresses=addresses,
            node_id=container.node_id,
            task_id=container.id,
            names=container.names,
            is_plain=True,
        ),
    )


def has_endpoint(task: Task) -> bool:
    """Return whether the task may have a container on some node, and so needs an endpoint."""
    return bool(task.node_id) and task.holds_resources and is_assigned(task)


def is_serving(view: View, task: Task) -> bool:
    """Return whether new connections may go to the task.

    The tasks of a removed service stay wanted until the next round of control.
    """
    if not (task.is_ready and task.is_wanted) or view.service(task.service_id) is None:
        return False
    node = view.node(task.node_id)
    return node is not None and node.may_serve


def is_abandoned(view: View, task: Task) -> bool:
    """Return whether the task's peers must reset their connections, though no end is reported.

    This concerns a task that was replaced while its node is down.  A task that is still wanted is
    not abandoned, because its node may return.  If the host still answers, the replaced task goes
    on serving its open connections.  The exception is a task whose data has moved to another node:
    it is either cut off from the network, or writing to an outdated copy.
    """
    node = None if task.is_wanted else view.node(task.node_id)
    if node is None or node.status.state is not NodeState.DOWN:
        return False
    if not node.status.is_host_up:
        return True
    service = view.service(task.service_id)
    if service is None:
        return False
    if not is_bound(view, service, task.slot):
        return False
    labels = view.bound_spec(service).labels
    return home_label(*home_slot(labels, service.name, task.slot)) not in node.homes


def is_confined(view: View, task: Task) -> bool:
    """Return whether the task is in the ingress network, and otherwise only in internal networks."""
    configs = view.spec_of(task).task_template.networks
    for config in configs:
        network = view.network(config.target)
        spec = network.spec if network else config.node_local
        if spec is None or not spec.internal:
            return False
    attached = (view.network(attachment.network_id) for attachment in task.attachments)
    return bool(configs) and any(network and network.is_ingress for network in attached)


def _backend_parts(view: View, service: Service, network_id: NetworkID) -> Iterator[BackendPart]:
    for task in view.tasks_of(service.id).values():
        if is_serving(view, task) and _find_attachment(task, network_id):
            yield backend_part(view, task, network_id)


def backend_part(view: View, task: Task, network_id: NetworkID) -> BackendPart:
    """Return the part for a task that new connections may go to, in one network of its service."""
    return BackendPart(
        service_id=task.service_id,
        network_id=network_id,
        task_id=task.id,
        backend=backend(view, task, network_id),
    )


def plane_node(node: Node) -> PlaneNode | None:
    """Return the node's entry in the data plane, or None until its address is known."""
    address = node.status.addr
    if not address:
        return None
    description = node.description or NodeDescription()
    # Whoever has the address of an older node that is down must not get its plain traffic.
    is_down_and_old = node.status.state is NodeState.DOWN and node.feature_level < LEVEL_0_7
    is_level_unknown = node.description is None or is_down_and_old
    return PlaneNode(
        id=node.id,
        data_path=node.data_path,
        addresses=(address,),
        tunnel_key=description.tunnel_key,
        tunnel_port=description.tunnel_port or TUNNEL_PORT,
        port=description.port,
        other_addresses=description.other_addresses,
        feature_level=0 if is_level_unknown else description.feature_level,
    )


def network_part(network: Network) -> NetworkPart:
    """Return a network's header, which is the part that describes the network itself."""
    bridge_node_id, bridge = read_extended(network.spec.labels) or ("", "")
    return NetworkPart(
        id=network.id,
        created_at=network.meta.created_at,
        network=PlaneNetwork(
            id=network.id,
            name=network.spec.name,
            vni=network.vni,
            subnets=network.bridge_subnets,
            segments=network.segments,
            endpoints=(),
            is_internal=network.spec.internal,
            is_ingress=network.is_ingress,
            is_attachable=network.spec.attachable,
            mtu=_parse_mtu(network),
            is_encrypted=network.spec.is_encrypted,
            bridge=bridge,
            bridge_node_id=bridge_node_id,
        ),
    )


def _parse_mtu(network: Network) -> int:
    # This is user input.  An invalid value counts as unset: raising here would break the data
    # plane of every other network too.
    text = network.spec.options.get(MTU_OPTION, "")
    is_mtu = text.isascii() and text.isdecimal() and len(text) <= _MAX_MTU_DIGITS
    return int(text) if is_mtu else 0


def node_part(
    view: View, node_id: NodeID, network_id: NetworkID, address: str | None
) -> EndpointPart:
    """Return a node's own endpoint in a network, or its removal if `address` is None."""
    endpoint = None
    if address is not None:
        endpoint = Endpoint(
            addresses=_dual_stack_addresses(view, network_id, (address,)), node_id=node_id
        )
    return EndpointPart(network_id=network_id, node_id=node_id, endpoint=endpoint)


def endpoint_part(
    view: View, task_id: TaskID, network_id: NetworkID, task: Task | None
) -> EndpointPart:
    """Return a task's endpoint in a network, or its removal if `task` is None."""
    endpoint = None
    attachment = _find_attachment(task, network_id) if task else None
    if task is not None and attachment is not None:
        endpoint = Endpoint(
            addresses=_dual_stack_addresses(view, network_id, attachment.addresses),
            node_id=task.node_id,
            task_id=task.id,
            stack=stack_of(view, task),
            is_abandoned=is_abandoned(view, task),
            is_confined=is_confined(view, task),
        )
    return EndpointPart(network_id=network_id, task_id=task_id, endpoint=endpoint)


def _dual_stack_addresses(
    view: View, network_id: NetworkID, addresses: tuple[str, ...]
) -> tuple[str, ...]:
    network = view.network(network_id)
    return addresses if network is None else network.addresses(addresses)


def stack_of(view: View, task: Task) -> str:
    """Return the stack of a task's service.

    A task of a removed service stays in its stack while it stops.
    """
    service = view.service(task.service_id)
    if service is None:
        return view.spec_of(task).labels.get(NAMESPACE_LABEL, "")
    return _service_stack(view, service)


def _service_stack(view: View, service: Service) -> str:
    return view.spec(service).labels.get(NAMESPACE_LABEL, "")


def _find_attachment(task: Task, network_id: NetworkID) -> Attachment | None:
    return next(
        (attachment for attachment in task.attachments if attachment.network_id == network_id), None
    )


def service_parts(view: View, service: Service) -> Iterator[ServicePart]:
    """Yield a service's aliases, VIPs and ports for each of its networks."""
    spec = view.spec(service)
    aliases = {NetworkID(config.target): config.aliases for config in spec.task_template.networks}
    network_ids = list(aliases)
    if is_in_mesh(spec) and (ingress := view.ingress()):
        network_ids.append(ingress.id)
    if not network_ids:
        return
    if replica_names := _list_sole_replica_names(spec):
        aliases = {
            network_id: tuple(dict.fromkeys((*own_aliases, *replica_names)))
            for network_id, own_aliases in aliases.items()
        }
    policy = policy_of(spec)
    ports = _list_plane_ports(service, spec, wakes=policy is not None and policy.wakes)
    routed_ports = list_routed_ports(view, service)
    for position, network_id in enumerate(network_ids):
        if (network := view.network(network_id)) is None:
            continue
        vips = tuple(vip.address for vip in service.virtual_ips if vip.network_id == network_id)
        part = ServiceNetwork(
            network_id=network_id,
            aliases=aliases.get(network_id, ()),
            virtual_ips=vips if spec.uses_vip else (),
            is_counted=policy is not None and policy.counts_connections,
            wakes=policy is not None and policy.wakes,
            port_map=port_map(spec.labels),
            named_ports=() if network.is_ingress else _list_named_ports(spec),
            has_ipv6_vip=has_ipv6_vip(spec.labels),
            routed_ports=routed_ports if network.is_ingress else (),
            has_lease=move_after(spec.labels) is not None,
        )
        yield ServicePart(
            id=service.id,
            name=service.name,
            stack=_service_stack(view, service),
            network_id=network_id,
            part=part,
            ports=tuple(port for port in ports if not port.addresses),
            limited_ports=tuple(port for port in ports if port.addresses),
            position=position,
        )


def _list_sole_replica_names(spec: ServiceSpec) -> tuple[str, ...]:
    """Return the names of a project's single replica that resolve to its service's VIP.

    Under Compose a container keeps its address through a crash, and proxies such as nginx resolve a
    name only once.  The VIP gives them that stable address.  Early names and a port map need the
    task's own address instead.
    """
    replicated = spec.mode.replicated
    if not (is_compose(spec) and spec.uses_vip and replicated and replicated.replicas == 1):
        return ()
    if policy_of(spec) or port_map(spec.labels) or spec.labels.get(EARLY_NAMES) == "yes":
        return ()
    container = spec.task_template.container_spec
    hostname = container.hostname if container and "{{" not in container.hostname else ""
    return tuple(name for name in dict.fromkeys((container_name(spec, 1), hostname)) if name)


def _list_plane_ports(service: Service, spec: ServiceSpec, *, wakes: bool) -> list[PlanePort]:
    """Return the ports that a service has in the mesh.  There may be thousands."""
    is_plain = PUBLISH_ON not in spec.labels and service.ports == spec.ports
    bindings = {} if is_plain else port_addresses(spec, is_ingress=True)
    ports = []
    for port in service.ports:
        if not (port.is_ingress and port.published_port):
            continue
        addresses = () if is_plain else addresses_of(bindings, port)
        if addresses is None:
            continue  # the spec has dropped this port, but it is listed until the next allocation
        ports.append(
            PlanePort(
                protocol=port.protocol,
                published_port=port.published_port,
                target_port=port.target_port,
                wakes=wakes,
                addresses=addresses,
            )
        )
    return ports


def _list_named_ports(spec: ServiceSpec) -> tuple[tuple[str, str, int], ...]:
    """Return the ports of the `NAMED_PORTS` label, and the published ports that have a name."""
    ports = spec.endpoint_spec.ports if spec.endpoint_spec else ()
    published = [
        (port.name.lower(), port.protocol or "tcp", port.target_port) for port in ports if port.name
    ]
    return (*(value(spec.labels, NAMED_PORTS) or ()), *published)


def backend(view: View, task: Task, network_id: NetworkID) -> Backend:
    """Return the backend entry of a task that new connections may go to."""
    attachment = _find_attachment(task, network_id)
    service = view.service(task.service_id)
    assert attachment is not None
    assert service is not None
    network = view.network(network_id)
    return Backend(
        addresses=_dual_stack_addresses(view, network_id, attachment.addresses),
        node_id=task.node_id,
        task_id=task.id,
        names=(
            task_name(task, service.name),
            *filter(None, _container_names(view, task, network_id)),
        ),
        canary_share=canary_shares(view, service).get(task.spec_version),
        version=task.spec_version if network and network.is_ingress else 0,
        is_fallback=is_serving_unattended(view, task),
    )


def _container_names(view: View, task: Task, network_id: NetworkID) -> Iterator[str]:
    """Yield the names of the task's container: hostname, Compose's name, and short id."""
    spec = view.spec_of(task)
    node = view.node(task.node_id)
    container = spec.task_template.container_spec
    if container is not None and node is not None:
        hostname = hostname_of(task, spec, node)
        yield hostname
        # A stateful task also has names such as `db-0.db`, as in a Kubernetes StatefulSet.
        if hostname and is_stateful(spec.labels):
            for network in spec.task_template.networks:
                if network.target == network_id:
                    yield from (f"{hostname}.{alias}" for alias in network.aliases)
    yield container_name(spec, task.slot)
    if task.status.container is not None:
        yield task.status.container.container_id[:_SHORT_ID_CHARS]
