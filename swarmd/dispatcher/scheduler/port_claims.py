"""Decides on which nodes a published port belongs to a service, also while none of its tasks runs.

The service then *claims* the port, and swarmd's own listeners do not use it.  It is not enough to
check whether the port is free at the moment, because the service may be restarting, stopped, or
scaled to zero.
"""

from collections.abc import Iterable, Iterator
from typing import NamedTuple

from swarmd.defaults import TUNNEL_PORT
from swarmd.dispatcher.control.versions import previous, way_back
from swarmd.dispatcher.scheduler._engines import matches_platform
from swarmd.dispatcher.scheduler.constraints import matches, untolerated
from swarmd.model.containers.container_options import options_of
from swarmd.model.containers.grants import missing_grants
from swarmd.model.node import Node
from swarmd.model.service import Service
from swarmd.model.settings import is_sticky
from swarmd.model.spec import Placement, ServiceSpec
from swarmd.store.encryption import get_encryption, is_paired
from swarmd.store.homes import homes_of
from swarmd.store.view import PortKey, View
from swarmd.store.volume_records import make_home_label


class Claim(NamedTuple):
    """A version of a service that publishes a port."""

    service: Service
    spec: ServiceSpec
    #: It publishes the port in the mesh, and so on every node.
    is_ingress: bool


def list_claims(view: View, port: PortKey) -> list[Claim]:
    """Return the claims to the port, those of current versions first."""
    publishers = (view.services()[key] for key in sorted(view.publishers().get(port, ())))
    current = _select_claims([(service, view.spec(service)) for service in publishers], port)
    former = _select_claims(_list_versions_in_reserve(view), port)
    # An earlier version keeps its claim only to a port in host mode.  The mesh publishes only the
    # current version's ports, so nothing would answer on an earlier version's ingress port.
    return [*current, *(claim for claim in former if not claim.is_ingress)]


def _select_claims(versions: Iterable[tuple[Service, ServiceSpec]], port: PortKey) -> list[Claim]:
    return [
        Claim(service, spec, config.is_ingress)
        for service, spec in versions
        for config in spec.ports
        if (config.protocol, config.published_port) == port
    ]


def find_claimant(view: View, claims: Iterable[Claim], node: Node) -> Service | None:
    """Return the first service whose claim covers the node."""
    for claim in claims:
        if claim.is_ingress or may_run_on(view, claim.spec, node):
            return claim.service
    return None


def may_run_on(view: View, spec: ServiceSpec, node: Node) -> bool:
    """Return whether a task of the spec may come to the node.

    Temporary conditions do not count, such as that the node is down, drained or full.
    """
    return (
        matches(spec.constraints, node)
        and not untolerated(node.spec.labels, spec.labels)
        and not missing_grants(options_of(spec), node.grants)
        and _has_platform(spec, node)
        and _may_be_home(view, spec, node)
    )


def find_tunnel_port(node: Node) -> int:
    """Return the UDP port that the node opens for its encrypted traffic."""
    return (node.description and node.description.tunnel_port) or TUNNEL_PORT


def has_tunnel(view: View, node: Node) -> bool:
    """Return whether the node encrypts for a network or a partner, and so has opened that port."""
    networks = (view.network(address.network_id) for address in node.addresses)
    if any(network and network.spec.is_encrypted for network in networks):
        return True
    return is_paired(view, get_encryption(view.cluster), node)


def _has_platform(spec: ServiceSpec, node: Node) -> bool:
    platforms = (spec.task_template.placement or Placement()).platforms
    if not platforms or node.description is None:
        return True
    return any(matches_platform(wanted, node.description.platform) for wanted in platforms)


def _may_be_home(view: View, spec: ServiceSpec, node: Node) -> bool:
    """Return whether the node is, or may become, the home of one of the spec's slots.

    A slot (replica) with a *home*, the node with its data, runs only there.  So its claim moves
    with its data.
    """
    if not is_sticky(spec.labels):
        return True
    for slot in range(1, max(spec.replicas, 1) + 1):
        homes = homes_of(view, make_home_label(spec, slot))
        if not homes or any(home.id == node.id for home in homes):
            return True
    return False


def _list_versions_in_reserve(view: View) -> Iterator[tuple[Service, ServiceSpec]]:
    """Yield the earlier versions whose tasks may restart or return until an update has completed."""
    for service in view.services().values():
        if _is_updating(view, service):
            for stored in (previous(view, service), way_back(view, service)):
                if stored:
                    yield service, stored.spec


def _is_updating(view: View, service: Service) -> bool:
    if status := service.update_status:
        return status.state.is_under_way or status.state.is_paused
    # A write clears the status, and the leader begins the update only in its next round.
    former = previous(view, service)
    if former is None or former.spec.ports == view.spec(service).ports:
        return False
    tasks = view.tasks_of(service.id).values()
    return any(task.is_wanted and task.spec_version == former.version for task in tasks)
