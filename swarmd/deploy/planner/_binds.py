"""Finds the host paths of the mounts that remain bind mounts.

Most paths of a project are uploaded or become volumes.  The others are mounted from the node, so
their paths on that node are needed.  They come from the deployed or removed services, or from the
project's containers under Docker Compose.
"""

import msgspec

from swarmd import compose
from swarmd.compose.dialects.relations import name_in
from swarmd.compose.project import binds
from swarmd.compose.project.data import Swarm
from swarmd.compose.project.mounts import check_bound_paths
from swarmd.compose.project.take_over import Origin
from swarmd.deploy.planner.facts import Facts
from swarmd.model.storage.take_over import Installation


def plan_binds(
    facts: Facts, stack: str, loaded: compose.Loaded, swarm: Swarm, origin: Origin | None = None
) -> tuple[compose.Loaded, binds.Binds]:
    """Return the project with the node's paths as the sources of the bind mounts that stay.

    `origin` is the installation that is taken over, if any.
    """
    check_bound_paths(loaded)
    is_take_over = origin is not None
    known_locations = binds.read_locations(swarm.services.values())
    candidates = binds.list_candidates(loaded)
    if not (candidates or known_locations):
        return binds.note_copies(loaded, {}, {}), binds.Binds()
    undeployed = {name_in(stack, name) for name in loaded.model["services"]} - swarm.services.keys()
    if undeployed and candidates - known_locations.keys():
        former_locations = binds.read_locations(facts.find_last_specs(stack, undeployed).values())
        known_locations = {**former_locations, **known_locations}
    if not origin:
        bound_paths = binds.choose_binds(loaded, known_locations, ())
        if not all(known_locations.get(path) for path in bound_paths):
            origin = _find_only_origin(facts, stack, swarm)
    compose_locations = binds.find_locations(loaded, origin) if origin else {}
    return binds.keep_binds(loaded, known_locations, compose_locations, is_take_over=is_take_over)


def _find_only_origin(facts: Facts, stack: str, swarm: Swarm) -> Origin | None:
    """Return the project's installation under Compose, if exactly one node has one.

    Even after a take-over, Compose's stopped containers show which host paths they mounted.
    """
    answer = facts.find_installations(stack)
    node_ids = answer["Installations"].keys() & swarm.nodes.keys()
    if len(node_ids) != 1:
        return None
    (node_id,) = node_ids
    installation = msgspec.convert(answer["Installations"][node_id], Installation)
    return Origin(stack, node_id, swarm.names(node_ids), installation)
