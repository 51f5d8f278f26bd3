"""Lists the steps of a plan, in the order in which they are carried out.

A *slot* is one replica of a service, and its *home* is the node that has its volumes.  A *folder*
is a directory of the project that is uploaded into a volume.  A *take-over* replaces containers of
Docker Compose, and keeps their data.
"""

import hashlib
import json
from collections.abc import Callable, Iterator, Mapping

from swarmd import compose
from swarmd.compose import api
from swarmd.compose.project.data import Group, Swarm
from swarmd.compose.project.shared_networks import SharedNetworks
from swarmd.deploy import answers
from swarmd.deploy.planner._steps import (
    AdoptVolume,
    AwaitMigration,
    AwaitOverlay,
    BuildImages,
    CheckArrival,
    CommitWrites,
    CreateOverlay,
    Preparation,
    PullImage,
    ReleaseCopies,
    SendFolder,
    SetHome,
    StartServer,
    Step,
    UpdateStores,
    Write,
    WriteSpecs,
)
from swarmd.deploy.planner.data import DataPlan
from swarmd.deploy.planner.folders import FolderPlanner, find_group
from swarmd.deploy.planner.image_volumes import VolumePlanner
from swarmd.deploy.planner.images import ImagePlanner
from swarmd.deploy.planner.plan import Plan
from swarmd.model.scheduling.dependencies import Condition, parse_dependencies

#: Returns the outcome of the plan's dry run.  It is called only if a step depends on that outcome.
type Forecast = Callable[[], answers.Outcome]


def list_steps(plan: Plan, forecast: Forecast | None = None) -> tuple[Step, ...]:
    """Return all that the plan does.

    Without a forecast, a folder that has no home gets no node, and each anonymous volume that may be
    set aside is listed.
    """
    steps: list[Step] = list(list_preparations(plan))
    if plan.volumes:
        steps += list_adoptions(plan.volumes, forecast)
    steps += list_uploads(plan.folders, plan.data, forecast)
    if not plan.request.is_one_off:
        steps += list_migrations(plan.data.swarm.services)
    return (*steps, plan_commit(plan), *list_arrivals(plan.folders))


def list_preparations(plan: Plan) -> Iterator[Preparation]:
    """Yield the first steps, which end with the images on their nodes."""
    if take_over := plan.take_over:
        if plan.shared:
            yield from list_overlays(plan.shared)
            yield from list_overlay_waits(plan.shared)
        if not take_over.is_resumed and (request := take_over.describe_release()):
            yield ReleaseCopies(node_id=take_over.origin.node_id, request=request)
    if plan.needs_build:
        services = plan.data.files.loaded.written["services"]
        yield BuildImages(services=tuple(name for name in services if "build" in services[name]))
    yield from list_pulls(plan.rollout.images)


def list_overlays(shared: SharedNetworks) -> Iterator[CreateOverlay]:
    """Yield a step for each shared overlay that does not exist yet."""
    for name, _, body in shared.extensions.values():
        if body:
            yield CreateOverlay(name=name, request=body)


def list_overlay_waits(shared: SharedNetworks) -> Iterator[AwaitOverlay]:
    """Yield a step for each overlay that running containers of Docker Compose are to join."""
    assert shared.origin is not None
    running = [item for item in shared.origin.installation.containers if item.is_running]
    for name, bridge, _ in shared.extensions.values():
        if members := frozenset(item.name for item in running if bridge.name in item.endpoints):
            yield AwaitOverlay(name=name, containers=members)


def list_pulls(images: ImagePlanner) -> Iterator[PullImage]:
    """Yield a step for each image that is pulled before anything changes.

    The leader also pulls a service's image before it updates the service, on the remaining nodes.
    But by then other services may have changed already.
    """
    for name, image in images.list_needed():
        yield PullImage(
            service=name,
            tag=images.tags[name],
            image=image,
            policy=images.policies[name],
            constraints=tuple(images.list_constraints(name)),
        )


def list_adoptions(volumes: VolumePlanner, forecast: Forecast | None) -> Iterator[AdoptVolume]:
    """Yield a step for each anonymous volume that gets a name."""
    for old, name, is_set_aside in volumes.select_adoptions(forecast):
        yield AdoptVolume(
            task_id=old.task_id,
            volume=old.volume,
            name=name,
            is_set_aside=is_set_aside,
            subject=f"{old.path} of {old.service} on {volumes.plan.swarm.names({old.node_id})}",
        )


def list_uploads(
    folders: FolderPlanner, data: DataPlan, forecast: Forecast | None
) -> Iterator[SendFolder]:
    """Yield a step for each version of a folder that has to be sent.

    A folder without a home goes to the node on which the forecast starts its tasks.
    """
    for item in folders.items:
        # The empty version stands for an import of the whole folder.
        versions = [""] if item.is_seeded else []
        if item.needs_sending:
            versions.append(item.version)
        group = find_group(data.groups, item.folder)
        if group is None or not versions:
            continue
        node_id = group.node_id
        if forecast and not node_id:
            node_id = find_ready_node(data.swarm, _find_host(forecast(), group))
        specs = (data.whole or data.specs(data.files.loaded)).services
        placements = (specs[name]["TaskTemplate"]["Placement"] for name in group.services)
        constraints = {
            constraint
            for placement in placements
            for constraint in placement.get("Constraints", ())
        }
        for version in versions:
            yield SendFolder(
                volume=item.folder.volume,
                version=version,
                slot=f"{group.owner}.1",
                node_id=node_id,
                constraints=tuple(sorted(constraints)),
            )


def _find_host(forecast: answers.Outcome, group: Group) -> str:
    """Return the hostname of a node on which the dry run places a task of the group, or ""."""
    changed = (diff for diff in forecast["Differences"] if diff["Name"] in group.services)
    return next((task["After"] for diff in changed for task in diff["Tasks"] if task["After"]), "")


def find_ready_node(swarm: Swarm, hostname: str) -> str:
    """Return the id of the ready node with this hostname, or "" unless there is exactly one."""
    node_ids = swarm.find_named(hostname)
    ready_ids = [
        node_id for node_id in node_ids if swarm.nodes[node_id]["Status"]["State"] == "ready"
    ]
    return ready_ids[0] if len(ready_ids) == 1 else ""


def list_migrations(deployed: Mapping[str, api.ServiceSpec]) -> list[AwaitMigration]:
    """Return a step for each migration, which is a service whose completion another one awaits."""
    awaited = {
        name
        for spec in deployed.values()
        for name, condition in parse_dependencies(spec["Labels"]).items()
        if condition is Condition.COMPLETED and name in deployed
    }
    return [AwaitMigration(service=name) for name in sorted(awaited)]


def plan_commit(plan: Plan) -> CommitWrites:
    """Return the step that changes the stack."""
    data = plan.take_over.add_homes(plan.data) if plan.take_over else plan.data
    writes: list[Write] = [*list_homes(data), plan_specs(plan)]
    terms: tuple[str, ...] = ()
    if not plan.request.is_one_off:
        writes += list_store_updates(plan.folders, plan.specs)
        writes += [StartServer(service_id=key) for key in plan.tasks.list_started()]
        terms = (*plan.rollout.terms, f"source={plan.request.source}")
    return CommitWrites(
        writes=tuple(writes),
        terms=terms,
        premises=plan.deployed.premises,
        take_over_from=plan.take_over.origin.node_id if plan.take_over else "",
    )


def list_homes(data: DataPlan) -> Iterator[SetHome]:
    """Yield a step for each slot unless the node with its data is already its only home."""
    swarm = data.swarm
    if len(swarm.nodes) <= 1:
        return
    places = swarm.places
    homes = {(group.owner, 1): group.node_id for group in data.groups} | dict(data.homes)
    for (service, slot), node_id in homes.items():
        former_ids = places.find_homes(service, slot) & swarm.nodes.keys()
        if not node_id or former_ids == {node_id}:
            continue
        names = (name for group in data.groups if group.owner == service for name in group.data)
        yield SetHome(
            service=service,
            slot=slot,
            node_id=node_id,
            hostname=swarm.names({node_id}),
            former_ids=tuple(sorted(former_ids)),
            volumes=tuple(name for name in names if node_id not in places.find_old_copies(name)),
        )


def plan_specs(plan: Plan) -> WriteSpecs:
    """Return the write of the plan's specs."""
    return WriteSpecs(
        services=tuple(plan.specs.services),
        digest=_compute_digest(plan.specs),
        prune=plan.request.remove_orphans,
        lookups=dict(plan.list_lookups()),
        restarted=plan.list_recreated() | plan.folders.restarted,
    )


def _compute_digest(specs: compose.StackSpecs) -> str:
    """Hash the specs.  Secrets' data is left out, since a hash would help to guess a password."""
    secrets = {name: {**spec, "Data": ""} for name, spec in specs.secrets.specs.items()}
    text = json.dumps(
        [specs.services, specs.networks, secrets, specs.configs.specs], sort_keys=True
    )
    return hashlib.sha256(text.encode()).hexdigest()


def list_store_updates(folders: FolderPlanner, specs: compose.StackSpecs) -> Iterator[UpdateStores]:
    """Yield a step for each deployed service that the specs leave out, and that mounts a changed folder."""
    for name, mounts in sorted(folders.find_outdated(specs).items()):
        yield UpdateStores(service=name, mounts=mounts)


def list_arrivals(folders: FolderPlanner) -> Iterator[CheckArrival]:
    """Yield a step for each folder that gets a new version."""
    for item in folders.items:
        if item.update.version and not item.obstacle:
            yield CheckArrival(
                volume=item.folder.volume, version=item.version, node_id=item.node_id
            )
