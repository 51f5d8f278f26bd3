"""Finds the services whose routes, ports or volumes a spec takes over, as after a rename.  Pure.

A *predecessor* is an earlier spec from the history of the same stack.
"""

from swarmd.lib.sites import covers
from swarmd.model.names import NAMESPACE_LABEL
from swarmd.model.networking.port_addresses import Addresses, Key, map_addresses
from swarmd.model.routing.routes import Route, routes_of
from swarmd.model.spec import ServiceSpec
from swarmd.model.storage.homes import list_local_volumes
from swarmd.store.view import View


def _list_earlier_specs(view: View, spec: ServiceSpec) -> list[ServiceSpec]:
    """Return the specs in the stack's history, newest first, but not those of the deployed namesake."""
    stack = spec.labels.get(NAMESPACE_LABEL)
    if not stack:
        return []
    is_deployed = view.service_named(spec.name) is not None
    versions = sorted(view.stack_objects(stack).values(), key=lambda version: -version.number)
    return [
        version.service.spec
        for version in versions
        if version.service and not (is_deployed and version.name == spec.name)
    ]


def _find_current(view: View, spec: ServiceSpec) -> ServiceSpec | None:
    """Return what the service of that name is now, if it is in the same stack."""
    service = view.service_named(spec.name)
    current = view.spec(service) if service else None
    if current and current.labels.get(NAMESPACE_LABEL) == spec.labels.get(NAMESPACE_LABEL):
        return current
    return None


def map_route_predecessors(view: View, spec: ServiceSpec) -> dict[Route, ServiceSpec]:
    """Return, for each route that is new to the service, the spec that last served its pages."""
    service = view.service_named(spec.name)
    served = {route.address for route in routes_of(view.spec(service))} if service else set()
    new_routes = [route for route in routes_of(spec) if route.address not in served]
    earlier_specs = _list_earlier_specs(view, spec) if new_routes else []
    predecessors: dict[Route, ServiceSpec] = {}
    for route in new_routes:
        same = (former for former in earlier_specs if _has_address(former, route.address))
        nested = (former for former in earlier_specs if _has_left_nested(view, former, route))
        if former := next(same, None) or next(nested, None):
            predecessors[route] = former
    return predecessors


def _has_address(spec: ServiceSpec, address: str) -> bool:
    return any(route.address == address for route in routes_of(spec))


def _has_left_nested(view: View, former: ServiceSpec, route: Route) -> bool:
    """Whether `former` had a path above or below that of `route`, which nobody serves any more."""
    for other in routes_of(former):
        is_nested = covers(other.path, route.path) or covers(route.path, other.path)
        if other.host == route.host and is_nested and not _is_served(view, former, other):
            return True
    return False


def _is_served(view: View, former: ServiceSpec, route: Route) -> bool:
    """Whether any service of the former spec's stack has the route now."""
    specs = map(view.spec, view.services_in(former.labels.get(NAMESPACE_LABEL, "")))
    return any(_has_address(spec, route.address) for spec in specs)


def find_inherited_addresses(view: View, spec: ServiceSpec) -> dict[Key, Addresses]:
    """Return the addresses with which the ports that are new to the service were last published."""
    service = view.service_named(spec.name)
    published = map_addresses(view.spec(service)) if service else {}
    new_ports = map_addresses(spec).keys() - published.keys()
    if not new_ports:
        return {}
    inherited: dict[Key, Addresses] = {}
    for former in _list_earlier_specs(view, spec):
        current = _find_current(view, former)
        still_published = map_addresses(current) if current else {}
        for key, addresses in map_addresses(former).items():
            # Several services may have a port to one target.  A number passes from one to the next.
            is_passed = not key.is_target or key not in still_published
            if key in new_ports and is_passed:
                inherited.setdefault(key, addresses)
    return {key: addresses for key, addresses in inherited.items() if addresses}


def find_data_predecessors(view: View, spec: ServiceSpec) -> list[ServiceSpec]:
    """Return the last specs of the removed services that mounted a volume of the new service."""
    volumes = list_local_volumes(spec)
    if not volumes:
        return []
    last_specs: dict[str, ServiceSpec] = {}
    for former in _list_earlier_specs(view, spec):
        last_specs.setdefault(former.name, former)
    return [
        former
        for former in last_specs.values()
        if volumes & list_local_volumes(former) and view.service_named(former.name) is None
    ]
