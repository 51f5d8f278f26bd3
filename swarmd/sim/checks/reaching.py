"""Checks at the end that each service is reachable from everywhere, at its running tasks only."""

from collections.abc import Iterator, Sequence

import msgspec

from swarmd.dispatcher.control.versions import canary_shares
from swarmd.model.labels import TASK_ID_LABEL
from swarmd.model.network import Network
from swarmd.model.networking.devices import BRIDGE_PREFIX, VXLAN_PREFIX, bridge_name, vxlan_name
from swarmd.model.node import Node
from swarmd.model.routing.routes import reads_traefik, routes_of
from swarmd.model.service import Service
from swarmd.model.settings import PUBLISH_ON
from swarmd.model.task import Task
from swarmd.ports import Container
from swarmd.sim.fakes.packets import Backend, Wire, ask, limits, published, virtual
from swarmd.sim.world import Machine, World
from swarmd.store.view import View


def unreached(view: View, machines: Sequence[Machine]) -> str:
    """Describe the first unreachable, misrouted or leftover item, or return "" if there is none.

    Each `_check` function in this module reports in the same way.
    """
    wire = Wire(machines)
    for machine in machines:
        node = view.node(machine.node_id)
        assert node is not None, machine.name
        problem = (
            _check_leftovers(view, machine, node)
            or _check_ports(view, machine, wire)
            or _check_routes(view, machine, wire)
            or _check_containers(view, machine, node, wire)
        )
        if problem:
            return f"{machine.name}: {problem}"
    return ""


# ---- what should be gone


def _check_leftovers(view: View, machine: Machine, node: Node) -> str:
    """Check that the node has links, networks and resolvers only for the networks that it is in."""
    networks = [view.networks()[held.network_id] for held in node.addresses]
    wanted = {
        name for network in networks for name in (bridge_name(network.vni), vxlan_name(network.vni))
    }
    links = {name for name in machine.host.kernel.links if name.startswith(_OWN_LINK_PREFIXES)}
    if links != wanted:
        return f"has the links {sorted(links)}, not {sorted(wanted)}"
    if len(machine.engine.networks) != len(networks):
        return f"its engine has {[network.name for network in machine.engine.networks.values()]}"
    resolvers = set(machine.host.kernel.resolvers)
    own = {held.address for held in node.addresses}
    return "" if resolvers == own else f"answers for names at {resolvers}, not {own}"


_OWN_LINK_PREFIXES = (BRIDGE_PREFIX, VXLAN_PREFIX)


# ---- published ports


def _check_ports(view: View, machine: Machine, wire: Wire) -> str:
    """Check that each published port on this node leads to every running task of its service."""
    rules = published(machine.host.kernel)
    ingress = next(network for network in view.networks().values() if network.is_ingress)
    expected = {
        port.published_port: [Backend(address, port.target_port) for address in sorted(backends)]
        for service in view.services().values()
        if (backends := _find_backends(view, service, ingress))
        for port in service.ports
        if port.is_ingress
    }
    if rules != expected:
        return f"published ports lead to {rules}, not {expected}"
    served = (
        service for service in view.services().values() if _find_backends(view, service, ingress)
    )
    limited = {view.spec(service).labels.get(PUBLISH_ON, "") for service in served} - {""}
    if limits(machine.host.kernel) != limited:
        return f"ports are limited to {sorted(limits(machine.host.kernel))}, not {sorted(limited)}"
    for port, port_backends in rules.items():
        for backend in port_backends:
            container = wire.routed(machine, ingress, backend.address)
            if problem := _check_destination(view, ingress, container, backend.address):
                return f"port {port} {problem}"
    return ""


def _check_routes(view: View, machine: Machine, wire: Wire) -> str:
    """Check that the node's proxy has every route, and that each leads to its running tasks."""
    proxy = machine.host.proxy
    routed = [service for service in view.services().values() if routes_of(view.spec(service))]
    for spec in map(view.spec, view.services().values()):
        if spec.reads_traefik and not reads_traefik(view.cluster):
            return f"{spec.name} has routes from Traefik's labels, which the swarm does not read"
    actual = {route.key for route in proxy.table.routes if not route.is_closed}
    expected = {
        (service.id, route.address) for service in routed for route in routes_of(view.spec(service))
    }
    if actual != expected:
        return f"the proxy has the routes {sorted(actual)}, not {sorted(expected)}"
    guarded = {
        service.id
        for service in routed
        if any("forwardauth" in label for label in view.spec(service).labels)
    }
    auth_servers = {route.key for route in proxy.table.routes if route.is_auth_server}
    for route in proxy.table.routes:
        has_auth = route.forward_auth and route.forward_auth.route in auth_servers
        is_guarded = has_auth and route.identity_headers is not None
        if route.service_id in guarded and not (route.is_closed or is_guarded):
            return f"the route {route.key[1]} lacks its forward auth"
    ingress = next(network for network in view.networks().values() if network.is_ingress)
    for service in routed:
        servers = proxy.servers.get(service.id, {})
        shares = canary_shares(view, service)
        tasks = [
            other
            for other in view.tasks_of(service.id).values()
            if other.is_running and other.is_wanted
        ]
        backends = {
            attachment.addresses[0]: shares.get(task.spec_version)
            for task in tasks
            for attachment in task.attachments
            if attachment.network_id == ingress.id
        }
        if servers != backends or len(servers) != len(tasks):
            return f"the route of {service.name} leads to {servers}, not to its {len(tasks)} tasks"
        for address in servers:
            if problem := _check_destination(
                view, ingress, wire.routed(machine, ingress, address), address
            ):
                return f"the route of {service.name} {problem}"
    return ""


def uncertified(view: View, world: World) -> str:
    """Check that each proxy shows the certificate that the CA issued, unless the CA refused one."""
    issued = dict(world.acme.issued.values())
    refused = {
        certificate.host for certificate in view.certificates().values() if certificate.failures
    }
    for machine in world.machines:
        for certificate in machine.host.proxy.table.certificates:
            if certificate.host not in refused and not certificate.pem.startswith(
                issued.get(certificate.host, "none")
            ):
                return f"{machine.name} does not show the CA's certificate for {certificate.host}"
    return next((f"the TXT record {txt.name} is left" for txt in world.acme.dns.records), "")


def _find_backends(view: View, service: Service, network: Network) -> dict[str, Task]:
    """Return the service's running tasks in the network by address, without canaries at 0%."""
    shares = canary_shares(view, service)
    return {
        address: task
        for task in view.tasks_of(service.id).values()
        if task.is_running and task.is_wanted
        if shares.get(task.spec_version) != 0
        for attachment in task.attachments
        if attachment.network_id == network.id
        for address in attachment.addresses
    }


def _check_destination(
    view: View, network: Network, container: Container | None, address: str
) -> str:
    """Check that `container`, which a packet for the address reached, is the task that holds it."""
    holder = view.holders(network.id).get(address, "")
    reached = container.labels.get(TASK_ID_LABEL, "") if container else "nobody"
    return "" if reached == holder else f"leads to {address}, where {reached} is, not {holder}"


# ---- names, and what they stand for, in each container


def _check_containers(view: View, machine: Machine, node: Node, wire: Wire) -> str:
    for container in machine.engine.containers.values():
        task = view.task(container.labels.get(TASK_ID_LABEL, ""))
        if container.status != "running" or task is None:
            continue
        for network, source in _list_task_networks(view, task):
            resolver = node.address_in(network.id) or ""
            for service in view.services().values():
                asker = Asker(machine, container, network, source, resolver)
                if problem := _check_names(view, service, asker) or _check_paths(
                    view, service, asker, wire
                ):
                    return f"in {container.name}, {service.name} {problem}"
    return ""


class Asker(msgspec.Struct, frozen=True):
    """A container in one of its networks."""

    machine: Machine
    container: Container
    network: Network
    #: The container's address in that network.
    source: str
    #: The node's address in that network, at which its resolver answers.
    resolver: str


def _list_task_networks(view: View, task: Task) -> Iterator[tuple[Network, str]]:
    """Yield each user-defined network of the task, with the task's address in it."""
    for attachment in task.attachments:
        network = view.network(attachment.network_id)
        if network is not None and not network.is_ingress:
            yield network, attachment.addresses[0]


def _check_names(view: View, service: Service, asker: Asker) -> str:
    """Check that a service's name resolves to its virtual IP or tasks, and only in its networks."""
    tasks = tuple(sorted(_find_backends(view, service, asker.network)))
    expected: dict[str, tuple[str, ...] | None] = {
        service.name: None,
        f"tasks.{service.name}": None,
    }
    if _is_attached(view, service, asker.network):
        vip = _find_virtual_ip(view, service, asker.network)
        expected = {service.name: (vip,) if vip else tasks, f"tasks.{service.name}": tasks}
    kernel = asker.machine.host.kernel
    for name, addresses in expected.items():
        if (answer := ask(kernel, asker.resolver, asker.source, name)) != addresses:
            return f"resolves to {answer}, not {addresses}"
    return ""


def _check_paths(view: View, service: Service, asker: Asker, wire: Wire) -> str:
    """Check that each address behind a service's name leads to the task that has it."""
    if not _is_attached(view, service, asker.network):
        return ""
    tasks = sorted(_find_backends(view, service, asker.network))
    vip = _find_virtual_ip(view, service, asker.network)
    if vip:
        rules = virtual(asker.machine.host.kernel, asker.container).get(vip)
        expected = [Backend(address, 0) for address in tasks]
        if rules != expected:
            return f"has a virtual address that leads to {rules}, not {expected}"
    for address in tasks:
        reached = wire.bridged(asker.machine, asker.network, address)
        if problem := _check_destination(view, asker.network, reached, address):
            return problem
    return ""


def _is_attached(view: View, service: Service, network: Network) -> bool:
    targets = [network.target for network in view.spec(service).task_template.networks]
    return network.id in targets


def _find_virtual_ip(view: View, service: Service, network: Network) -> str:
    if not view.spec(service).uses_vip:
        return ""
    return next((vip.address for vip in service.virtual_ips if vip.network_id == network.id), "")
