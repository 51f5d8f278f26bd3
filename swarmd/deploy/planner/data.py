"""Plans what becomes of a project's mounts, and which services stay with which data.

A *group* is a set of services that have to run on one node, because they share data.  That node is
their *home*.  A *slot* is one replica of a service, such as `db.1`.
"""

import functools
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path

from swarmd import compose
from swarmd.compose.containers import volume_name
from swarmd.compose.convert import IMAGE_LABEL
from swarmd.compose.dialects.relations import list_required, name_in
from swarmd.compose.notes import Remark, Severity
from swarmd.compose.project.carry import carry_paths
from swarmd.compose.project.data import Group, Swarm, groups, tied
from swarmd.compose.project.deployed_mounts import DeployedMounts
from swarmd.compose.project.finder_files import keep_finder_files
from swarmd.compose.project.image_volumes import Paths, add_mounts, label_adopted
from swarmd.compose.project.layout import decide_layout
from swarmd.compose.project.mounts import (
    Carried,
    LocalFile,
    Use,
    find_covered_by_path,
    find_uses,
    list_explicit_names,
    list_uses,
    name_data_directory,
    show_path,
)
from swarmd.compose.project.path_facts import Disk
from swarmd.compose.project.payload_modes import PayloadModes
from swarmd.compose.project.private_files import convert_private_configs
from swarmd.compose.project.protection import keep_protection
from swarmd.compose.project.tmpfs import open_owned_tmpfs
from swarmd.compose.project.trees import get_bound_device, mount_devices
from swarmd.compose.selection import only
from swarmd.compose.unstartable import check_startable
from swarmd.deploy.project import Project, confine, read_payload
from swarmd.deploy.ship.platforms import architecture_of, node_platforms
from swarmd.deploy.ship.recipes import recipes
from swarmd.deploy.ship.steps import with_images
from swarmd.errors import PreconditionError
from swarmd.lib.advice import Advice
from swarmd.model.names import BUILT, NOT_BUILT, built_name
from swarmd.model.storage.path_names import name_anonymous_volume
from swarmd.model.storage.storage_steps import advise_restoring_lost
from swarmd.model.storage.writers import is_within

#: The mode of a folder that Compose creates.
_FOLDER_MODE = 0o755


@dataclass(frozen=True, slots=True)
class DataPlan:
    """What becomes of a project's files and data."""

    stack: str
    swarm: Swarm
    #: the project with its mounts rewritten, so that none needs the client's machine
    files: Carried
    groups: Sequence[Group] = ()
    #: the specs of all services, including unselected ones, before `kept` and `groups` are applied
    whole: compose.StackSpecs | None = None
    #: the mount paths whose anonymous volumes get a name
    kept: Paths = field(default_factory=dict)
    #: The id of each slot's node, by service and slot number.  It overrides the node in `groups`,
    #: and is empty if the leader assigns the home itself.
    homes: Mapping[tuple[str, int], str] = field(default_factory=dict)
    #: the mount paths whose existing anonymous volume is adopted, now or earlier
    adopted: Paths = field(default_factory=dict)
    #: the repository or upload that all files must be in, or None; see `Project.root`
    root: Path | None = None
    #: the project through which files are read; None to read this machine's disk directly
    project: Project | None = None
    #: the files of each mounted path of the whole project; a path that is a volume has none
    mounted: Mapping[str, Sequence[LocalFile]] = field(default_factory=dict, repr=False)
    #: None if the plan is not for a deployment
    modes: PayloadModes | None = None

    @property
    def has_builds(self) -> bool:
        """Whether any of the services has an image to build."""
        return any("build" in service for service in self.files.loaded.written["services"].values())

    def specs(self, loaded: compose.Loaded) -> compose.StackSpecs:
        """Return the specs of `loaded`, which is `files.loaded` or a copy with other images.

        Raises ComposeError.
        """

        def read(file: str, kind: str) -> bytes:
            if data := self.files.data.get(file):
                return data
            if self.project:
                return self.project.read_payload(file, kind)
            return read_payload(self.root, file, kind)

        if self.modes:  # This follows the build, because a new image may make a secret private.
            loaded = self.modes.restrict_secrets(loaded)
        specs = add_mounts(compose.specs(loaded, self.stack, read_data=read), self.kept)
        specs = tied(label_adopted(specs, self.adopted), self.groups, self._list_required(loaded))
        return keep_protection(specs, self.swarm.protection)

    def _list_required(self, loaded: compose.Loaded) -> set[tuple[str, str]]:
        """Return the service and target of each mount with `create_host_path: false`.

        A mount that is already deployed with `CreateMountpoint` is left out, so that its spec does
        not change.
        """
        deployed = DeployedMounts(self.stack, self.swarm)
        return {
            (name_in(self.stack, use.name), use.mount.get("target", ""))
            for use in list_uses(loaded)
            if use.mount.get("bind", {}).get("create_host_path") is False
            if not (deployed.find_mount(use) or {}).get("BindOptions", {}).get("CreateMountpoint")
        }

    def lines(self) -> Iterator[str]:
        """Yield the plan as lines for the user."""
        for name, service in self.files.loaded.written["services"].items():
            if "build" in service:
                brief = "built here, and changes too if its sources have changed"
                yield Remark(f"{name} is {brief}", brief, name)
        yield from self.files.lines
        display_names = self._name_data()
        for group in self.groups:
            names = [name.removeprefix(f"{self.stack}_") for name in group.services]
            verb = "stay together" if len(names) > 1 else "stays"
            node = self.swarm.names({group.node_id}) if group.node_id else "one node"
            line = f"{', '.join(names)} {verb} on {node}, with "
            mounted = dict.fromkeys(
                display_names.get(name) or name.removeprefix(f"{self.stack}_")
                for name in group.data
            )
            yield Remark(line + ", ".join(group.data), line + ", ".join(mounted))

    def list_explicit_names(self) -> set[str]:
        """Return the names that the files set with the key `name`.  They are shown in full."""
        return list_explicit_names(self.files.loaded, self.stack)

    def _name_data(self) -> dict[str, str]:
        """Map volumes to their names in the file.  An anonymous one goes by its path in the container."""
        display_names = {name: name for name in self.list_explicit_names()}
        display_names |= {folder.volume: folder.shown for folder in self.files.folders}
        for name, service in self.files.loaded.model["services"].items():
            targets = [mount.get("target", "") for mount in service.get("volumes", ())]
            for target in (*targets, *self.kept.get(name_in(self.stack, name), ())):
                display_names.setdefault(
                    f"{self.stack}_{name_anonymous_volume(name, target)}", target
                )
        return display_names

    def warnings(self) -> Iterator[str]:
        """Yield warnings about nodes whose volumes are unknown, and about lost data."""
        has_new_home = any(
            group.node_id not in self.swarm.homes(group.owner) for group in self.groups
        )
        if has_new_home:
            for node in self.swarm.volumes()["Missing"]:
                yield f"Volumes on {node['Hostname'] or node['NodeID']} are not considered: {node['Error']}"
        if homeless := [group for group in self.groups if not group.node_id]:
            yield from self._describe_losses(homeless)

    def _describe_losses(self, homeless: Sequence[Group]) -> Iterator[str]:
        owners = {group.owner for group in homeless}
        for slot in self.swarm.volumes().get("LostSlots", ()):
            if (service := slot.rpartition(".")[0]) in owners:
                yield (
                    f"{slot} has lost the node with its data, and starts empty unless it waits for "
                    f"a restore: see `swarmd service explain {service}`"
                )
            elif service.startswith(f"{self.stack}_"):
                cause = (
                    f"{slot} has lost the node with its data. If you have renamed that service, it "
                    "waits for a restore, or starts empty if it has no backup"
                )
                yield str(Advice(cause, [advise_restoring_lost("restore it")]))


def unbuilt(project: Project, loaded: compose.Loaded, swarm: Swarm) -> compose.Loaded:
    """Give each service with `build` its deployed image or a placeholder, for planning.

    Raises ComposeError for a `build` that cannot work.
    """
    build_recipes = recipes(loaded, str(project.folder), node_platforms(swarm.nodes.values()))
    images = {}
    for recipe in build_recipes:
        labels = swarm.services.get(name_in(project.name, recipe.service), {}).get("Labels", {})
        placeholder = built_name(
            project.name, recipe.service, architecture_of(recipe.platform), NOT_BUILT
        )
        is_built = labels.get(IMAGE_LABEL, "").startswith(BUILT)
        images[recipe.service] = labels[IMAGE_LABEL] if is_built else placeholder
    return with_images(
        loaded, images, [name for recipe in build_recipes for name in recipe.secrets]
    )


def plan_data(
    project: Project,
    loaded: compose.Loaded,
    swarm: Swarm,
    names: Collection[str] = (),
    recreated: Collection[str] = (),
) -> DataPlan:
    """Decide on the mounts of a project in which each service has an image.  Raises ComposeError.

    With `names` only those services are deployed, but each stays with the data of all.
    The services in `recreated` get new tasks in any case.
    """
    loaded = resolve_devices(project.name, loaded, swarm)
    loaded = _note_absolute_devices(project.name, loaded, swarm)
    grants = [node.get("Description", {}).get("Grants", []) for node in swarm.nodes.values()]
    selected = compose.within_grants(only(loaded, names) if names else loaded, lambda: grants)
    _check_dependencies(project.name, selected, loaded, swarm)
    covered = find_covered_by_path(find_uses(loaded))
    for mounted in covered:
        confine(project.root, mounted)
    check_startable(loaded)
    disk = Disk(
        look=lambda mounted: project.read_mount(mounted, covered[mounted]),
        is_file=project.is_file,
        is_private=project.is_private,
        leads_out=project.leads_out,
        resolve=project.resolve_links,
    )
    has_volume = functools.partial(_has_data_directory, project.name, swarm)
    layout = decide_layout(loaded, project.name, swarm, disk, has_volume)
    # Confine these paths too.  The scan that sends them checks nothing, and the loop above covers
    # only the paths that a mount names directly.
    for path in (*layout.payloads, *(folder.path for folder in layout.folders)):
        confine(project.root, path)
    deployed = DeployedMounts(project.name, swarm)
    choose_mode = functools.partial(_choose_mode, project, deployed)
    stat_file = functools.cache(project.stat_file)
    modes = PayloadModes(project.name, swarm, deployed, stat_file, recreated)

    def make_plan(source: compose.Loaded) -> DataPlan:
        files = carry_paths(source, project.name, layout, project.is_private, choose_mode)
        adapted = keep_finder_files(files.loaded, project.name, swarm.services)
        adapted = open_owned_tmpfs(adapted, deployed)
        adapted = convert_private_configs(adapted, project.is_private)
        adapted = modes.note_differences(adapted)
        return DataPlan(
            project.name,
            swarm,
            replace(files, loaded=adapted),
            root=project.root,
            project=project,
            modes=modes,
        )

    plan = make_plan(selected)
    selected_services = {name_in(project.name, name) for name in selected.model["services"]}
    whole_plan = plan if selected.left_out == loaded.left_out else make_plan(loaded)
    specs = whole_plan.specs(whole_plan.files.loaded)
    plan = replace(plan, mounted={path: layout.uploads.get(path, ()) for path in covered})
    return replace(plan, groups=groups(specs, swarm, selected_services), whole=specs)


def resolve_devices(stack: str, loaded: compose.Loaded, swarm: Swarm) -> compose.Loaded:
    """Turn each volume whose `device` is a relative path into mounts of that path.

    A volume that already exists is left as it is.  The exception is one that no service uses, if
    the volume that swarmd makes for that path (its data directory) exists too.
    """

    def stays(key: str) -> bool:
        volume = loaded.model["volumes"][key]
        name = volume_name(stack, key, volume)
        directory = f"{stack}_{name_data_directory(loaded.folder, volume['device_path'])}"
        is_replaced = not any(swarm.users(name)) and swarm.has_volume(directory)
        return swarm.has_volume(name) and not is_replaced

    return mount_devices(loaded, stays)


def _note_absolute_devices(stack: str, loaded: compose.Loaded, swarm: Swarm) -> compose.Loaded:
    """Add a note on each new volume that binds a folder of the project by its absolute path."""
    notes = list(loaded.notes)
    for use in list_uses(loaded):
        key = use.mount.get("source", "")
        volume = loaded.model["volumes"].get(key, {})
        device = get_bound_device(volume)
        is_in_project = loaded.folder != "/" and device and is_within(device, loaded.folder)
        if is_in_project and not swarm.has_volume(volume_name(stack, key, volume)):
            why = (
                f"{key} binds {device} on the task's node, and nothing copies it there. To send "
                f"the project's folder, mount {show_path(loaded, device)} instead of {key}"
            )
            notes.append(use.at.remark(Severity.DOUBTFUL, why))
    return replace(loaded, notes=tuple(notes))


def _choose_mode(project: Project, deployed: DeployedMounts, path: str, use: Use) -> int | None:
    """Return the mode of an uploaded folder.

    A folder that was deployed without a mode gets none, because adding one would restart its tasks.
    """
    mount = deployed.find_mount(use)
    if not mount or mount["Type"] != "tmpfs":
        return project.read_folder_mode(path) or _FOLDER_MODE
    mode = mount.get("TmpfsOptions", {}).get("Mode")
    return (project.read_folder_mode(path) or mode) if mode else None


def _has_data_directory(stack: str, swarm: Swarm, volume: str) -> bool:
    """Return whether the volume exists.

    Raises PreconditionError if a node that does not answer may have the volume.  Only `up` creates
    such a volume, so only the homes of the stack's removed services are in question.
    """
    if swarm.has_volume(volume):
        return True
    former_homes = swarm.places.find_homes_of_services(
        lambda name: name.startswith(f"{stack}_") and name not in swarm.services
    )
    if doubt := swarm.advise_on_doubt(volume, former_homes):
        raise PreconditionError().with_advice(doubt).with_code(swarm.classify_doubt(former_homes))
    return False


def _check_dependencies(
    stack: str, selected: compose.Loaded, whole: compose.Loaded, swarm: Swarm
) -> None:
    """Refuse a selection that needs a service, or its image, that is not selected or deployed."""
    services = whole.model["services"]
    for other in sorted(services.keys() - selected.model["services"].keys()):
        if name_in(stack, other) in swarm.services:
            continue
        for name, service in selected.model["services"].items():
            shares_image = (
                "build" in services[other] and service.get("image") == services[other]["image"]
            )
            if shares_image or other in list_required(service):
                needed = f"the image of {other}" if shares_image else other
                raise PreconditionError(
                    f"{name} needs {needed}, which is not deployed: name {other} too"
                )
