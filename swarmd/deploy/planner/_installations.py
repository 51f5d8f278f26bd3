"""Finds where Docker Compose has a project, so that a plain `up` does not start without its data.

An *installation* is a project's containers and data under Docker Compose on one node, and an
`Origin` pairs it with that node.  A *take-over* replaces the installation by a stack.  A
*hand-back* returns the data to Compose, and marks the swarm's volumes as *old copies*.
"""

import re
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import replace

import msgspec

from swarmd import compose
from swarmd.compose.dialects.relations import name_in
from swarmd.compose.project.data import Swarm
from swarmd.compose.project.take_over import Origin
from swarmd.deploy import answers
from swarmd.deploy.planner.facts import Facts
from swarmd.errors import ErrorCode, PreconditionError
from swarmd.lib.advice import NextStep, name_administrator
from swarmd.lib.printable import one_line
from swarmd.model.deployment.project import TAKEN_FROM_LABEL
from swarmd.model.storage.data_labels import old_copy_label
from swarmd.model.storage.take_over import Installation, Phase


def _read_installations(
    response: answers.Installations, stack: str, swarm: Swarm
) -> tuple[list[Origin], Mapping[str, str]]:
    """Return the project's Compose installations, and why each skipped node was not searched."""
    missing = {key: reason for key, reason in response["Missing"].items() if key in swarm.nodes}
    return _make_origins(response["Installations"], stack, swarm), missing


def _make_origins(installations: Mapping[str, object], stack: str, swarm: Swarm) -> list[Origin]:
    return [
        Origin(stack, node_id, swarm.names({node_id}), msgspec.convert(found, Installation))
        for node_id, found in sorted(installations.items())
        if node_id in swarm.nodes
    ]


def _describe_busy(origin: Origin) -> str:
    return f"a take-over of {origin.stack} is under way on {origin.host}"


def _advise_take_over(purpose: str) -> NextStep:
    return NextStep(purpose, ("swarmd", "up", "--take-over"), "Compose's containers stop")


def find_origin(
    facts: Facts, stack: str, swarm: Swarm, node: str | None, warn: Callable[[str], None]
) -> Origin:
    """Wait until any earlier take-over has ended, and return the installation to take over.

    Raises PreconditionError.
    """
    for attempt, response in enumerate(facts.watch_installations(stack)):
        origins, missing = _read_installations(response, stack, swarm)
        if not origins:
            lines = [
                (
                    f"no node has containers of the Compose project {stack}: check its name with "
                    "`docker compose ls --all`, and that its host is in `swarmd node ls`. If they were "
                    "removed, let Compose create them there first"
                ),
                *(
                    f"  {swarm.names({key})} was not searched: {reason}"
                    for key, reason in missing.items()
                ),
            ]
            raise PreconditionError("\n".join(map(one_line, lines)))
        origins_on_named_node = [found for found in origins if node in (found.host, found.node_id)]
        origin, *others = origins_on_named_node or origins
        if others:
            hosts = swarm.names({found.node_id for found in origins})
            raise PreconditionError(
                one_line(f"Docker Compose has {stack} on {hosts}: choose one with --node")
            )
        handover = facts.fetch_project(stack).handover
        if handover and handover.lacks_start and origin.installation.phase is Phase.DEPLOYED:
            # The project was handed back, but failed to start under Compose.  So the node still
            # reports the phase of the last take-over, which no longer applies.
            installation = msgspec.structs.replace(origin.installation, phase=Phase.NONE)
            origin = replace(origin, installation=installation)
        if not (origin.installation.phase.is_busy or (handover and not handover.stage.has_ended)):
            if attempt and facts.look_at(stack, ()).services != swarm.services:
                error = PreconditionError(f"{stack} has moved meanwhile")
                raise error.with_code(ErrorCode.PLAN_OUTDATED)
            return origin
        if not attempt:
            warn(one_line(f"Waiting, because {_describe_busy(origin)}"))
    raise PreconditionError(one_line(f"{_describe_busy(origin)}: try again when it has ended"))


def check_installations(
    facts: Facts, stack: str, loaded: compose.Loaded, swarm: Swarm, names: Collection[str]
) -> Iterator[str]:
    """Yield warnings about the project's installations under Docker Compose.

    Raises PreconditionError if a new service would start without the data that it has there.
    """
    new_services = [name for name in names if name_in(stack, name) not in swarm.services]
    if not new_services:
        return
    response = facts.find_installations(stack)
    origins, unsearched_nodes = _read_installations(response, stack, swarm)
    for origin in _make_origins(response.get("Removed", {}), stack, swarm):
        _check_diverged(facts, origin, loaded, swarm, new_services)
    if not swarm.services and (origins or _has_old_copies(swarm, stack)):
        _check_returned(facts, stack, origins, swarm)
    for origin in origins:
        phase = origin.installation.phase
        if phase.is_busy or phase is Phase.COMMITTED:
            raise PreconditionError(one_line(_describe_busy(origin))).with_steps(
                _advise_take_over("go on with it, if it was interrupted")
            )
        if phase is Phase.DEPLOYED or not any(map(origin.list_replicas, new_services)):
            continue
        is_running = any(container.is_running for container in origin.installation.containers)
        state = f"{stack} {'runs' if is_running else 'is stopped'} under Docker Compose on {origin.host}"
        if left_behind := origin.find_left_behind(loaded, swarm, new_services):
            _check_left_behind(origin, loaded, swarm, left_behind, state)
            yield one_line(f"{state}, and starts here without {' and '.join(left_behind)}")
            continue
        _check_diverged(facts, origin, loaded, swarm, new_services)
        yield one_line(f"{state}. `swarmd up --take-over` replaces it, with its images and data")
    for node_id, reason in unsearched_nodes.items():
        yield from _check_unsearched(stack, loaded, swarm, new_services, (node_id, reason))


def _check_left_behind(
    origin: Origin, loaded: compose.Loaded, swarm: Swarm, left_behind: Sequence[str], state: str
) -> None:
    """Refuse to start without this data, unless the user has chosen the swarm's own copies."""
    swarm_has_own_copies = origin.has_rivals(loaded, swarm)
    if swarm_has_own_copies and swarm.is_ignored(origin.node_id):
        return
    lines = [
        f"{state}, and would start here without this data:",
        *(f"  {title}" for title in left_behind),
    ]
    steps = [
        _advise_take_over("bring it along"),
        NextStep("for a second, empty installation, give another --project-name"),
    ]
    if swarm_has_own_copies and not any(
        container.has_run for container in origin.installation.containers
    ):
        # A take-over would set the swarm's data aside for containers that never ran.
        steps.insert(0, origin.advise_choosing_swarm(swarm, left_behind))
    raise PreconditionError("\n".join(map(one_line, lines))).with_steps(*steps)


def _check_diverged(
    facts: Facts, origin: Origin, loaded: compose.Loaded, swarm: Swarm, names: Collection[str]
) -> None:
    """Refuse to start on the swarm's volumes if Compose has run again since the take-over."""
    if swarm.services or swarm.is_ignored(origin.node_id):
        return
    diverged = origin.find_diverged(loaded, swarm, names)
    if diverged and _has_run_again(facts, origin, names):
        lines = [
            f"{origin.stack} has run since its take-over, under Docker Compose on {origin.host}. The swarm lacks what it wrote to:",
            *(f"  {title}" for title in diverged),
        ]
        raise PreconditionError("\n".join(map(one_line, lines))).with_steps(
            _advise_take_over("go on with Compose's data"),
            swarm.advise_ignoring(
                origin.node_id,
                "go on with the swarm's data, once Compose is stopped for good",
                "what Compose has written stays behind",
            ),
        )


def _has_old_copies(swarm: Swarm, stack: str) -> bool:
    return any(name.startswith(f"{stack}_") for name in swarm.places.old_copies)


def _check_returned(facts: Facts, stack: str, origins: Collection[Origin], swarm: Swarm) -> None:
    """Refuse to deploy a project whose data was handed back to Docker Compose.

    It is accepted only if Compose no longer has the project, and the user has removed the marks
    that make the swarm's volumes old copies.
    """
    handover = facts.fetch_project(stack).handover
    if handover is None or not handover.is_returned:
        return
    state = f"{stack} was handed back to Docker Compose on {handover.host or 'a former node'}, which has its data"
    # A restored swarm may not know of a later take-over.
    if any(handover.lacks_start or not o.installation.phase.is_committed for o in origins):
        raise PreconditionError(one_line(state)).with_steps(_advise_take_over("move it in"))
    names = {volume["Name"] for volume in swarm.volumes()["Volumes"]}
    outdated = sorted(
        name
        for name in names
        if name.startswith(f"{stack}_") and not swarm.find_current(name)
        if {copy["NodeID"] for copy in swarm.copies(name)} <= swarm.places.find_old_copies(name)
    )
    if outdated:
        raise PreconditionError(one_line(state)).with_steps(
            _advise_take_over("move it in, once Compose has created its containers there"),
            *name_administrator(_advise_unmarking(swarm, outdated)),
        )


def _advise_unmarking(swarm: Swarm, volumes: Collection[str]) -> Iterator[NextStep]:
    """Yield a step for each node that has old copies of these volumes."""
    flags: dict[str, list[str]] = {}
    for name in volumes:
        for copy in swarm.copies(name):
            flags.setdefault(copy["NodeID"], []).extend(("--label-rm", old_copy_label(name)))
    for node_id in sorted(flags):
        purpose = f"go on with the swarm's old copies on {swarm.names({node_id})}"
        loss = "what Compose has written stays behind"
        yield swarm.advise_labelling(node_id, flags[node_id], purpose, loss)


def _has_run_again(facts: Facts, origin: Origin, names: Collection[str]) -> bool:
    """Return whether the project has run under Compose since its take-over.

    The revisions are asked too, because the node may have forgotten the take-over when Compose
    replaced its containers.
    """
    if origin.installation.has_run_again:
        return True
    specs = facts.find_last_specs(origin.stack, {name_in(origin.stack, name) for name in names})
    has_run = any(container.has_run for container in origin.installation.containers)
    return has_run and any(TAKEN_FROM_LABEL in spec["Labels"] for spec in specs.values())


def _check_unsearched(
    stack: str, loaded: compose.Loaded, swarm: Swarm, names: Collection[str], node: tuple[str, str]
) -> Iterator[str]:
    """Refuse or warn if a node that was not searched may have the project's Compose data.

    If the node has listed its volumes, the names of their containers give that away.
    """
    node_id, reason = node
    host = swarm.names({node_id})
    if swarm.is_ignored(node_id):
        return
    pattern = re.compile(rf"{re.escape(stack)}[-_]({'|'.join(map(re.escape, names))})[-_][0-9]+")
    for volume in swarm.volumes()["Volumes"]:
        if volume["NodeID"] != node_id or not volume["IsAnonymous"]:
            continue
        for user in filter(pattern.fullmatch, volume["UsedBy"]):
            raise PreconditionError(
                one_line(
                    f"container {user} of Docker Compose on {host} has data that cannot be taken "
                    f"over yet, because {reason}"
                )
            ).with_steps(_advise_take_over("move it in after that"))
    mounts = (m for name in names for m in loaded.model["services"][name].get("volumes", ()))
    if any(mount.get("is_relative") and not mount.get("read_only") for mount in mounts):
        yield one_line(
            f"If Docker Compose has {stack} on {host}, its folders stay behind: {reason}"
        )
