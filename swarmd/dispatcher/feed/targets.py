"""Finds the port and protocol at which a route reaches the tasks of each version of a service.

A *route* sends the HTTP requests for a host name to a service, and its *target* is the port and
protocol of the tasks.  Routes follow the newest spec at once, but during an update an old task
still listens on the port of its own version.  A change of labels alone replaces no task, so such a
change applies to the running tasks too.
"""

from collections.abc import Iterator

from msgspec.structs import replace

from swarmd.lib.memo import Memo
from swarmd.model.routing.routes import PROTOCOL, Route, has_traefik_routers, routes_of
from swarmd.model.sameness import is_same_work
from swarmd.model.service import Service
from swarmd.model.spec import ServiceSpec
from swarmd.model.traefik.routers import Router, leading_routers
from swarmd.ports.proxy import Target
from swarmd.store.view import View


def find_other_targets(view: View, service: Service) -> dict[str, dict[int, Target]]:
    """Return the targets that differ from the current version's, by route address and version."""
    spec = view.spec(service)
    targets: dict[str, dict[int, Target]] = {}
    for version, other_spec in _list_other_versions(view, service):
        for route in routes_of(spec):
            counterpart = _find_counterpart(route, spec, other_spec)
            if counterpart and counterpart.port:
                target = _list_targets(other_spec)[counterpart.address]
                if target != _list_targets(spec)[route.address]:
                    targets.setdefault(route.address, {})[version] = target
    return targets


def list_routed_ports(view: View, service: Service) -> tuple[int, ...]:
    """Return the ports to which the proxies may send the service's requests."""
    ports = {route.port for route in routes_of(view.spec(service))}
    for targets in find_other_targets(view, service).values():
        ports.update(target.port for target in targets.values())
    return tuple(sorted(ports))


def _list_other_versions(view: View, service: Service) -> Iterator[tuple[int, ServiceSpec]]:
    """Yield each version that runs a different container, with the last spec that described it."""
    spec = view.spec(service)
    versions = view.specs_of(service.id).values()
    targets = _list_targets(spec)
    if not targets or all(_list_targets(stored.spec) == targets for stored in versions):
        return
    for stored in versions:
        if not _is_same_server(stored.spec, spec):
            same_server_versions = (
                other for other in versions if _is_same_server(other.spec, stored.spec)
            )
            last_proven = max(
                same_server_versions, key=lambda other: (other.proven_at or 0, other.version)
            )
            yield stored.version, last_proven.spec


def _is_same_server(first: ServiceSpec, second: ServiceSpec) -> bool:
    """Return whether the specs run the same container.

    The placement is ignored, because new constraints need not replace a task.
    """
    placement = second.task_template.placement
    if first.task_template.placement != placement:
        first = replace(first, task_template=replace(first.task_template, placement=placement))
    return is_same_work(first, second)


def _find_counterpart(route: Route, spec: ServiceSpec, other: ServiceSpec) -> Route | None:
    """Find the route of `other` that corresponds to `route`.

    A route with a new host corresponds to a route that shares its port.  Failing that, if each spec
    uses only one port, any route of `other` corresponds.
    """
    other_routes = {candidate.address: candidate for candidate in routes_of(other)}
    for sibling in (route, *routes_of(spec)):
        if sibling.port == route.port and sibling.address in other_routes:
            return other_routes[sibling.address]
    if all(len({candidate.port for candidate in routes_of(side)}) == 1 for side in (spec, other)):
        return routes_of(other)[0]
    return None


@Memo
def _list_targets(spec: ServiceSpec) -> dict[str, Target]:
    """Map the address of each route to its port and protocol."""
    routers = leading_routers(spec) if spec.reads_traefik and has_traefik_routers(spec) else {}
    targets = {}
    for route in routes_of(spec):
        candidates = routers.get((route.host, route.path), [Router("")])
        router = candidates[0]
        protocol = router.choose_protocol(spec.labels.get(PROTOCOL, ""))
        targets[route.address] = Target(route.port, protocol == "h2c", protocol == "https")
    return targets
