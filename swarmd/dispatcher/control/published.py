"""Detects conflicts of published ports and routes with other services and with swarmd itself.

A *route* sends the HTTP requests for a host name to a service. swarmd's proxies serve the routes on
ports 80 and 443.  A service *claims* a port on each node where it may publish that port (see
`scheduler.port_claims`).
"""

import re
from collections.abc import Collection, Iterator

from swarmd.defaults import VXLAN_PORT
from swarmd.dispatcher.scheduler.port_claims import (
    find_claimant,
    find_tunnel_port,
    list_claims,
    may_run_on,
)
from swarmd.model.ids import ServiceID
from swarmd.model.names import NAMESPACE_LABEL
from swarmd.model.networking.devices import GOSSIP_PORT, RELAY_PORT, RESOLVER_PORT
from swarmd.model.networking.floating import select_proxies
from swarmd.model.node import Node
from swarmd.model.routing.auth_callbacks import is_callback, list_offered_callbacks, yields_host
from swarmd.model.routing.routes import (
    HTTP_PORT,
    HTTPS_PORT,
    ROUTE,
    Route,
    reads_traefik,
    routes_of,
)
from swarmd.model.service import Service
from swarmd.model.spec import PortConfig, ServiceSpec
from swarmd.net.addresses import split_address
from swarmd.ports import Address
from swarmd.store.encryption import get_encryption, list_paired
from swarmd.store.marks import MANAGING
from swarmd.store.view import PortKey, View

_TRAEFIK = re.compile(r"(^|/)traefik([:@][^/]*)?$")
_RESET_HINT = "An override file removes a service's ports with `ports: !reset []`"
#: The ports that a node opens when it needs them, and their purposes.  Only a port in host mode has
#: a socket that conflicts with them.
_LISTENERS = {
    ("tcp", RESOLVER_PORT): "the names of services",
    ("udp", RESOLVER_PORT): "the names of services",
    ("tcp", RELAY_PORT): "IPv6 clients of published ports",
    ("udp", RELAY_PORT): "IPv6 clients of published ports",
}
#: The number of nodes that a message names.
_NAMED_NODES = 3


def taken_port(view: View, identity: ServiceID, spec: ServiceSpec) -> str:
    """Explain in Docker's words why a service cannot have the ports of `spec`, or return "".

    A port conflicts with the same port of another service unless both are in host mode.
    """
    if not spec.ports:
        return ""
    requested_ports = {
        (port.protocol, port.published_port): port for port in spec.ports if port.published_port
    }
    for other, port in _iter_published_ports(view, requested_ports, identity):
        requested = requested_ports.get((port.protocol, port.published_port))
        if requested is not None and (requested.is_ingress or port.is_ingress):
            kind = "an ingress port" if port.is_ingress else "a host-published port"
            return (
                f"port '{port.published_port}' is already in use by service "
                f"'{other.name}' ({other.id}) as {kind}"
            )
    return ""


def taken_route(view: View, identity: ServiceID, spec: ServiceSpec) -> str:
    """Explain why a service cannot have the routes of `spec`, or return "" if it can.

    A host belongs to one stack, and the services outside of stacks count as one stack.  The
    exception is described in `auth_callbacks`.
    """
    if not (routes := routes_of(spec)):
        return ""
    own_stack = spec.labels.get(NAMESPACE_LABEL, "")
    callbacks = _list_callbacks(view, spec)
    hosts = {route.host for route in routes if route not in callbacks}
    addresses = {route.address for route in routes if not route.is_vague}
    for other in view.services().values():
        other_spec = view.spec(other)
        if other.id == identity or not routes_of(other_spec):
            continue
        stack = other_spec.labels.get(NAMESPACE_LABEL, "")
        for route in routes_of(other_spec):
            is_foreign = route.host in hosts and stack != own_stack
            if is_foreign and not _may_share(view, spec, other_spec, route):
                owner = f"stack {stack}" if stack else f"service {other.name}, which is in no stack"
                return f"host {route.host} belongs to {owner}: remove its routes there first"
            if route.address in addresses and not route.is_vague:
                return f"route {route.address} leads to service {other.name}: remove it there first"
    return ""


def _may_share(view: View, spec: ServiceSpec, auth: ServiceSpec, route: Route) -> bool:
    """Return whether `spec` may share a host with the callback `route` of the service `auth`.

    The service that `auth` protects is in the stack of `spec`, but after `swarmd down` it may not be
    the first to be deployed again.  So the specs in the stack's earlier revisions count too.
    """
    stack = spec.labels.get(NAMESPACE_LABEL, "")
    stack_specs = [
        stack_spec
        for stack_spec in _current_specs(view)
        if stack_spec.labels.get(NAMESPACE_LABEL, "") == stack
    ]
    claims = (
        claim
        for stack_spec in stack_specs
        for claim in routes_of(stack_spec)
        if claim not in list_offered_callbacks(stack_spec)
    )
    if any(claim.host == route.host for claim in claims):
        return route in list_offered_callbacks(auth)
    former_specs = (
        entry.service.spec for entry in view.stack_objects(stack).values() if entry.service
    )
    return yields_host(auth, route, spec, former_specs)


def _list_callbacks(view: View, spec: ServiceSpec) -> list[Route]:
    """Return the spec's routes that are authentication callbacks for other stacks."""
    if not (offered := list_offered_callbacks(spec)):
        return []
    stack = spec.labels.get(NAMESPACE_LABEL, "")
    others = [
        other for other in _current_specs(view) if other.labels.get(NAMESPACE_LABEL, "") != stack
    ]
    return [route for route in offered if is_callback(spec, route, others)]


def own_port(view: View, before: Collection[PortConfig], spec: ServiceSpec) -> str:
    """Return the error text if `spec` publishes a port that swarmd itself uses, else "".

    Ports that the service had `before` are allowed, so that it can still be updated.
    """
    if not spec.ports:
        return ""
    reserved = own_ports(view)
    previous = {(port.protocol, port.published_port) for port in before}
    for port in spec.ports:
        port_key = (port.protocol, port.published_port)
        if port_key in previous:
            continue
        if port_key in reserved:
            return (
                f"port {port.published_port}/{port.protocol} cannot be published: swarmd uses it "
                "for traffic between nodes. Publish another port"
            )
        if port_key in _LISTENERS and not port.is_ingress:
            return (
                f"port {port.published_port}/{port.protocol} cannot be published in host mode: "
                f"swarmd uses it for {_LISTENERS[port_key]}. Publish another port"
            )
        is_route_port = port_key in (("tcp", HTTP_PORT), ("tcp", HTTPS_PORT))
        if is_route_port and (problem := _describe_route_port(view, spec, port)):
            return problem
    return ""


def _describe_route_port(view: View, spec: ServiceSpec, port: PortConfig) -> str:
    """Return the error text if the service may not begin to publish a routes' port, else ""."""
    if reads_traefik(view.cluster) and _TRAEFIK.search(spec.image):
        return (
            f"port {port.published_port}/tcp cannot be published: with --traefik-labels the "
            f"swarm does Traefik's work there. Remove the service {spec.name} from its file; "
            "to keep its middlewares, give it no ports and 0 replicas"
        )
    if not port.is_ingress:
        return _describe_proxies(view, spec, port.published_port)
    if any(map(routes_of, (spec, *_current_specs(view)))):
        return (
            f"port {port.published_port}/tcp cannot be published: the swarm's routes answer "
            f"there. Use --route or the label {ROUTE}, or publish another port. {_RESET_HINT}"
        )
    return ""


def describe_displaced_routes(view: View, spec: ServiceSpec) -> Iterator[str]:
    """Yield a warning for each port that the routes give up when this spec becomes current.

    A rollback may bring such a port back, and an update may let its service come to more nodes.
    """
    for port in spec.ports:
        number = port.published_port
        if port.is_ingress or port.protocol != "tcp" or number not in (HTTP_PORT, HTTPS_PORT):
            continue
        if nodes := _list_displaced_proxies(view, spec, number):
            yield (
                f"the swarm's routes lose port {number} on {name_nodes(nodes)}, because {spec.name} "
                "publishes it and may now run there: remove the port, or add a constraint"
            )


def _list_displaced_proxies(view: View, spec: ServiceSpec, port: int) -> list[Node]:
    """Return the nodes whose proxy has this port, and would leave it to the spec's host port."""
    if not any(map(routes_of, _current_specs(view))):
        return []
    claims = list_claims(view, ("tcp", port))
    return [
        node
        for node in select_proxies(view.nodes().values())
        if may_run_on(view, spec, node) and not find_claimant(view, claims, node)
    ]


def _describe_proxies(view: View, spec: ServiceSpec, port: int) -> str:
    """Return the error text if a new host port would end the routes on some node, else ""."""
    nodes = _list_displaced_proxies(view, spec, port)
    if not nodes:
        return ""
    return (
        f"port {port}/tcp cannot be published: the swarm's routes answer there on "
        f"{name_nodes(nodes)}, where {spec.name} may run. Use --route or the label {ROUTE}, or "
        "publish another port. To have both, give some nodes the label swarmd.proxy=no, and limit "
        "the service to those by a constraint"
    )


def name_nodes(nodes: Collection[Node]) -> str:
    """Return the first few host names, and the number of the others."""
    names = sorted(node.hostname or node.id for node in nodes)
    listed = ", ".join(names[:_NAMED_NODES])
    others = len(names) - _NAMED_NODES
    return f"{listed} and {others} more" if others > 0 else listed


def list_route_ports(spec: ServiceSpec) -> list[int]:
    """Return the ports of the routes' proxy that the service takes on every node."""
    in_mesh = (port for port in spec.ports if port.is_ingress and port.protocol == "tcp")
    return sorted({port.published_port for port in in_mesh} & {HTTP_PORT, HTTPS_PORT})


def find_route_blockers(view: View) -> list[Service]:
    """Return the services that keep the routes' proxy from one of its ports."""
    ids = {
        service_id
        for port in (HTTP_PORT, HTTPS_PORT)
        for service_id in view.publishers().get(("tcp", port), ())
    }
    services = (view.services()[service_id] for service_id in sorted(ids))
    return [service for service in services if list_route_ports(view.spec(service))]


def list_nodes_without_port(view: View, port: int) -> list[Node]:
    """Return the nodes whose proxy leaves the port to a service in host mode."""
    claims = [claim for claim in list_claims(view, ("tcp", port)) if not claim.is_ingress]
    proxies = select_proxies(view.nodes().values()) if claims else ()
    return [node for node in proxies if find_claimant(view, claims, node)]


def describe_blocked_route(old: ServiceSpec, new: ServiceSpec) -> str:
    """Return the error text if a service gets its first route but keeps the proxy's port, else ""."""
    if old.labels.get(ROUTE) or not new.labels.get(ROUTE):
        return ""
    ports = list_route_ports(new)
    if not ports:
        return ""
    return (
        f"a route needs port {ports[0]}/tcp, which {new.name} publishes: remove that port, since "
        f"the route replaces it. {_RESET_HINT}"
    )


def _current_specs(view: View) -> Iterator[ServiceSpec]:
    return map(view.spec, view.services().values())


def own_ports(view: View) -> Collection[tuple[str, int]]:
    """Return the (protocol, port) pairs that swarmd uses on every node.

    ("tcp", 2377) is among them unless a manager was given another port.
    """
    members = [node.member for node in view.nodes_marked(MANAGING) if node.member is not None]
    addresses = (split_address(Address(member.address)) for member in members)
    manager_ports = {("tcp", port) for _, port in addresses}
    # If the managers' ports differ, none is reserved.  On a manager swarmd then keeps its own port
    # from a service that publishes it, and the other nodes answer for the service.
    common = manager_ports if len(manager_ports) == 1 else set()
    vxlan_port = view.cluster.data_path_port if view.cluster else VXLAN_PORT
    paired = list_paired(view, get_encryption(view.cluster))
    tunnel_ports = {("udp", find_tunnel_port(node)) for node in paired}
    return {*common, *tunnel_ports, ("udp", GOSSIP_PORT), ("udp", vxlan_port)}


def _iter_published_ports(
    view: View, ports: Collection[PortKey], excluding: ServiceID
) -> Iterator[tuple[Service, PortConfig]]:
    """Yield the allocated and requested ports of the other services that have one of `ports`."""
    others = {other for port in ports for other in view.publishers().get(port, ())}
    for other in sorted(others - {excluding}):
        service = view.services()[other]
        for port in (*service.ports, *view.spec(service).ports):
            yield service, port
