"""Finds the volume that a project's short name means, also before the project is deployed.

For example, `db` may stand for the volume `shop_data` of `shop_db.1`.  Such a replica is a *slot*,
and the node that has its volumes is its *home*.
"""

import posixpath
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path

from swarmd.client.http import Client
from swarmd.compose import api, model
from swarmd.compose.dialects.relations import name_in
from swarmd.compose.project.carry import carry_paths
from swarmd.compose.project.data import Swarm, groups
from swarmd.compose.project.layout import decide_layout
from swarmd.compose.project.mounts import LocalFile, name_data_directory
from swarmd.compose.project.path_facts import Disk
from swarmd.compose.project.tasks import choose_nodes, pin_services
from swarmd.compose.project.trees import find_roots
from swarmd.compose.unstartable import check_startable
from swarmd.deploy.facts import look_at
from swarmd.deploy.planner.data import DataPlan, resolve_devices, unbuilt
from swarmd.deploy.project import Project, local_files
from swarmd.deploy.volume_copies import Target
from swarmd.errors import InvalidArgumentError
from swarmd.model.settings import is_sticky
from swarmd.model.storage.folders import check_import_target
from swarmd.model.storage.volumes import expand_slot, home_slot, volumes
from swarmd.model.storage.writers import is_system_path


def resolve_target(client: Client, project: Project, asked: Target, source: str = "") -> Target:
    """Translate a target that names a project's service or volume, and return any other unchanged.

    Without a Compose file, every target is taken to name one of the project's services.  If the
    service has several mounts, the one that mounts the folder `source` is chosen.  Raises
    SwarmError.
    """
    if not project.texts:
        return replace(
            asked, slot=name_in(project.name, asked.slot.removeprefix(f"{project.name}_"))
        )
    services = project.load_all().model["services"]
    name, _, slot_number = asked.slot.rpartition(".")
    if not (name and slot_number.isdecimal()):
        name = asked.slot
        slot_number = ""
    volume_reference = asked.volume
    if name not in services:
        users = (key for key, service in services.items() if _match_mounts(service, name))
        if volume_reference or (user := next(users, None)) is None:
            return asked
        volume_reference = name
        name = user
    mounts = _select_mounts(services[name], volume_reference, source)
    swarm = look_at(client, project.name)
    full_name = name_in(project.name, name)
    if deployed := swarm.services.get(full_name):
        path = mounts[0]["target"] if len(mounts) == 1 else volume_reference
        if len(mounts) != 1 or _find_volume(deployed, path):
            return replace(
                asked, slot=f"{full_name}.{slot_number}" if slot_number else full_name, volume=path
            )
    if len(mounts) != 1:
        choices = (f"{name}:{mount['target']}" for mount in _select_mounts(services[name], "", ""))
        remedy = " or ".join(choices) or "one into the Compose file"
        raise InvalidArgumentError(f"name one volume of {name}: write {remedy}")
    target = _plan_target(
        project, swarm, name, int(slot_number or 1), mounts[0], is_import=bool(source)
    )
    if target.node:
        home = swarm.names({target.node})
        if asked.node not in ("", target.node, home):
            raise InvalidArgumentError(f"{name} has data on {home} already: leave out --node")
    return replace(target, node=target.node or asked.node)


def _match_mounts(service: model.Service, wanted: str) -> list[model.Mount]:
    return [
        mount
        for mount in service.get("volumes", ())
        if posixpath.normpath(wanted)
        in map(posixpath.normpath, (mount.get("source", ""), mount.get("target", "")))
    ]


def _select_mounts(service: model.Service, wanted: str, source: str) -> list[model.Mount]:
    """Return the mounts that `wanted` names, else those of `source`, else all that may hold data."""
    if wanted:
        return _match_mounts(service, wanted)
    if source and (bound := _match_mounts(service, str(Path(source).absolute()))):
        return bound
    return [
        mount
        for mount in service.get("volumes", ())
        if mount["type"] == "volume"
        or (
            mount["type"] == "bind"
            and not mount.get("read_only")
            and _may_hold_data(mount["source"])
        )
    ]


def _may_hold_data(path: str) -> bool:
    return not (is_system_path(path) or Path(path).is_file())


def _find_volume(spec: api.ServiceSpec, path: str) -> str:
    """Return the name of the plain local volume at the path, or "" if there is none."""
    for volume in volumes(spec):
        is_at_path = posixpath.normpath(volume.target) == posixpath.normpath(path)
        if is_at_path and volume.is_local and not volume.device:
            return volume.name
    return ""


def _check_whole_volume(spec: api.ServiceSpec, target: str) -> None:
    """Check an import for a service that is not deployed, whose mounts the leader does not know."""
    for mount in spec["TaskTemplate"]["ContainerSpec"].get("Mounts", ()):
        if posixpath.normpath(mount["Target"]) == posixpath.normpath(target):
            subpath = mount.get("VolumeOptions", {}).get("Subpath", "")
            check_import_target(spec["Name"], target, mount.get("Source", ""), subpath)


def _plan_target(
    project: Project, swarm: Swarm, name: str, slot: int, mount: model.Mount, *, is_import: bool
) -> Target:
    """Find the volume and the home that `up` will give this mount.

    The plan assumes that this mount, and the folders that cannot be uploaded, have been imported.
    """

    def read_mount(path: str) -> Sequence[LocalFile] | None:
        if path == posixpath.normpath(mount.get("source", "")):
            return None
        try:
            return local_files(project.folder, path)
        except InvalidArgumentError:
            return None

    loaded, _ = project.load((), [name])
    loaded = resolve_devices(project.name, loaded, swarm)
    loaded = unbuilt(project, loaded, swarm)
    loaded = pin_services(loaded, swarm, choose_nodes(loaded, project.name, swarm, None))
    check_startable(loaded)
    path = posixpath.normpath(mount.get("source", ""))
    root = find_roots(loaded).get(path)
    # An imported folder gets a volume of its own, unless it shares that of a mounted parent folder.
    gets_own_volume = is_import and root == path
    imported_volume = (
        f"{project.name}_{name_data_directory(loaded.folder, path)}" if gets_own_volume else ""
    )

    def has_volume(volume: str) -> bool:
        return volume == imported_volume or swarm.has_volume(volume)

    disk = Disk(look=read_mount, is_file=project.is_file, leads_out=project.leads_out)
    layout = decide_layout(loaded, project.name, swarm, disk, has_volume)
    files = carry_paths(loaded, project.name, layout)
    plan = DataPlan(project.name, swarm, files)
    specs = plan.specs(plan.files.loaded)
    full_name = name_in(project.name, name)
    services = specs.services
    labels = services[full_name]["Labels"]
    if is_import:
        _check_whole_volume(services[full_name], mount["target"])
    volume = _find_volume(services[full_name], mount["target"])
    group = next(
        (group for group in groups(specs, swarm, services) if full_name in group.services), None
    )
    if not volume or not (group or is_sticky(labels)):
        raise InvalidArgumentError(
            f"{name} does not stay with a local volume at {mount['target']}: mount a named, writable "
            "volume without driver options there"
        )
    owner, slot = (group.owner, 1) if group else home_slot(labels, full_name, slot)
    member_names = group.services if group else [full_name]
    members = (services[member] for member in member_names)
    placements = (spec["TaskTemplate"]["Placement"] for spec in members)
    return Target(
        slot=f"{owner}.{slot}",
        volume=expand_slot(volume, slot),
        node=group.node_id if group else "",
        is_undeployed=True,
        constraints=sorted(
            {text for placement in placements for text in placement.get("Constraints", ())}
        ),
    )
