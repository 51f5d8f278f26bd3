"""Plans which version of each mounted project folder the tasks are to get.

A *folder* is a path of the project that becomes a volume.  A *version* is one uploaded state of its
files, and is kept in a second volume, the folder's *store*.  A *part* is a path inside the folder
that has a mount of its own.  A folder is *seeded* if it is first imported as a whole, and *adopted*
if a take-over fills its volume with the data that Docker Compose used.
"""

import os
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from functools import partial
from pathlib import Path

import msgspec

from swarmd import compose
from swarmd.compose import api, model
from swarmd.compose.dialects.relations import name_in
from swarmd.compose.project.data import Group
from swarmd.compose.project.folders import find_owner, mount_versions
from swarmd.compose.project.mounts import Folder, Use, get_target, list_uses
from swarmd.compose.project.versions import (
    Scan,
    Update,
    add_mount_points,
    plan_adoption,
    plan_update,
    select_within,
)
from swarmd.deploy.folder_scans import scan_folder
from swarmd.deploy.planner.data import DataPlan
from swarmd.deploy.planner.facts import Facts
from swarmd.deploy.planner.folder_plans import (
    FolderPlan,
    check_complete,
    check_not_stale,
    describe_absent_parts,
    describe_changes,
    describe_conflicts,
    describe_exchange,
    describe_lacking,
    describe_omissions,
    describe_parts,
    describe_volume,
)
from swarmd.errors import InvalidArgumentError, PreconditionError
from swarmd.lib.printable import one_line
from swarmd.model.storage.folders import STORE_SUFFIX, UNKNOWN_VERSION, find_versions
from swarmd.model.storage.merge import Entries, FolderQuery, FolderState
from swarmd.model.storage.volumes import expand_slot, volumes
from swarmd.model.storage.writers import is_within
from swarmd.ports.trees import ROOT


class FolderPlanner:
    """Gives each mounted folder of a plan its version.

    Attributes:
        plan: the given plan, with the mounts of the folders' stores added.
        items: the plan for each folder.
    """

    def __init__(
        self,
        facts: Facts,
        plan: DataPlan,
        *,
        keep: Sequence[str] = (),
        overwrite: Sequence[str] = (),
        adopted: Collection[str] = (),
        checkouts: Mapping[str, str] | None = None,
    ) -> None:
        """Scan the folders, and plan their versions.  Raises SwarmError.

        `keep` and `overwrite` are paths relative to the project's folder.  `adopted` are the volumes
        that a take-over fills, and `checkouts` names the folder from which it fills each.
        """
        self.facts = facts
        self._swarm = plan.swarm
        self._project = Path(plan.files.loaded.folder)
        self._adopted = adopted
        self._checkouts = checkouts or {}
        self._uses: dict[str, list[Use]] = {}
        for use in list_uses(plan.files.loaded):
            self._uses.setdefault(f"{plan.stack}_{use.mount.get('source')}", []).append(use)
        self._deployed_mounts = _index_mounts(self._swarm.services.values())
        self._deployed_versions = _index_versions(self._swarm.services.values())
        self._former_volumes = _index_data_volumes(self._swarm.services)
        self._keep = self._resolve(keep, plan.files.folders)
        self._overwrite = self._resolve(overwrite, plan.files.folders)
        self.items = [self._plan_folder(folder, plan) for folder in plan.files.folders]
        for item in self.items:
            item.former_volume = self._find_former_volume(item, plan.stack) if item.is_new else ""
            if item.folder.volume not in self._overwrite:
                check_not_stale(item)
        if conflicts := [text for item in self.items for text in describe_conflicts(item)]:
            raise PreconditionError("\n".join(map(one_line, conflicts)))
        self._versions = {item.folder.volume: item.version for item in self.items}
        uncopied = [item.folder.volume for item in self.items if self._keeps_owner(item)]
        loaded = mount_versions(plan.files.loaded, plan.stack, self._versions, uncopied)
        self.plan = replace(plan, files=replace(plan.files, loaded=loaded))

    def _resolve(self, names: Sequence[str], folders: Sequence[Folder]) -> dict[str, list[str]]:
        """Map each folder's volume to those of the named paths that lie in the folder.

        `names` come from --keep-files or --overwrite-files.  The result's paths are relative to the
        folder.
        """
        paths: dict[str, list[str]] = {}
        for name in names:
            path = Path(name).expanduser() if name.startswith("~/") else self._project / name
            absolute_path = os.path.normpath(path)
            containing_folders = [
                folder for folder in folders if is_within(absolute_path, folder.path)
            ]
            if not containing_folders:
                choices = (
                    ", ".join(folder.shown for folder in folders) or "this deployment has none"
                )
                raise InvalidArgumentError(
                    f"{name} is in no mounted folder that is a volume: name a path in one ({choices})"
                )
            folder = max(containing_folders, key=lambda holder: len(holder.path))
            paths.setdefault(folder.volume, []).append(os.path.relpath(absolute_path, folder.path))
        return paths

    def _plan_folder(self, folder: Folder, plan: DataPlan) -> FolderPlan:
        owner = find_owner(plan.files.loaded, plan.stack, folder) if plan.root else None
        scan_files = plan.project.scan if plan.project else partial(scan_folder, self._project)
        swarm = self._swarm
        parts = plan.files.parts.get(folder.volume, ())
        scan = scan_files(folder, owner, [part.subpath for part in parts])
        # An adopted folder already has the mount points that Compose created.
        if scan and parts and folder.volume not in self._adopted:
            scan = add_mount_points(scan, parts, owner)
        group = find_group(plan.groups, folder)
        deployed_versions = self._deployed_versions.get(folder.volume, {})
        item = FolderPlan(
            folder=folder,
            scan=scan or Scan(),
            owner=owner,
            parts=parts,
            deployed_parts={
                mount.get("VolumeOptions", {}).get("Subpath", "")
                for mount in self._deployed_mounts.get(folder.volume, ())
            },
            is_new=not (folder.volume in self._adopted or swarm.has_volume(folder.volume)),
            node_id=group.node_id if group else "",
            version=max(deployed_versions.values(), default=""),
            obstacle=self._explain_obstacle(group),
        )
        if scan is None:
            return item
        if item.is_new:
            check_complete(item)
            item.is_seeded = not item.obstacle and _needs_seed(scan)
        has_store = item.version or (
            not deployed_versions and swarm.copies(folder.volume + STORE_SUFFIX)
        )
        needs_version = scan.has_files or parts or has_store
        is_blocked = item.obstacle and not item.is_new
        if not needs_version or is_blocked:
            if group and item.obstacle and not deployed_versions:
                # If the spec named no version, the node would take the deployment for a rollback.
                item.version = UNKNOWN_VERSION
            return item
        if item.node_id and not item.obstacle:
            item.state = self.facts.fetch_folder_state(folder.volume, item.node_id)
        if folder.volume in self._adopted:  # a volume from an earlier take-over is set aside
            item.state = FolderState(stored=item.state.stored)
        item.absent = self._find_absent_parts(item)
        self._check_parts(item)
        item.update = self._plan_update(item)
        if version := item.update.version:
            version = msgspec.structs.replace(
                version, follows_unversioned="" in deployed_versions.values()
            )
            item.update = replace(item.update, version=version)
            item.version, _ = version.encode()
        elif item.state.version or item.version not in item.state.stored:
            item.version = item.state.version
        return item

    def _find_absent_parts(self, item: FolderPlan) -> set[str]:
        """Return the parts that an existing volume lacks.  The query reads no database's files."""
        names = {part.subpath for part in item.parts}
        if not (names and item.node_id) or item.is_new or item.folder.volume in self._adopted:
            return set()
        query = FolderQuery(paths=tuple(sorted(names)), is_read_only=False)
        return names - self.facts.inspect_folder(item.folder.volume, item.node_id, query).keys()

    def _check_parts(self, item: FolderPlan) -> None:
        """Refuse a part that cannot be sent, such as a database, if the volume lacks it."""
        unsendable_paths = [*item.scan.databases, *item.scan.problems]
        unsendable_parts = select_within([part.subpath for part in item.parts], unsendable_paths)
        if (
            unsendable_parts
            and item.node_id
            and not (item.is_new or item.folder.volume in self._adopted)
        ):
            query = FolderQuery(paths=tuple(sorted(unsendable_parts)), is_read_only=True)
            volume_entries = self.facts.inspect_folder(item.folder.volume, item.node_id, query)
            if lacking := unsendable_parts - volume_entries.keys():
                raise PreconditionError(describe_lacking(item, lacking))

    def _plan_update(self, item: FolderPlan) -> Update:
        folder = item.folder
        if item.is_seeded or folder.volume in self._adopted:
            return plan_adoption(item.scan, item.state, self._checkouts.get(folder.volume, ""))

        def inspect(paths: Collection[str]) -> Entries:
            if item.is_new or not item.node_id:
                return {}
            query = FolderQuery(paths=tuple(paths), is_read_only=not folder.is_written)
            return self.facts.inspect_folder(folder.volume, item.node_id, query)

        return plan_update(
            item.scan,
            item.state,
            inspect,
            is_read_only=not folder.is_written,
            keep=self._keep.get(folder.volume, ()),
            overwrite=self._overwrite.get(folder.volume, ()),
        )

    def _find_former_volume(self, item: FolderPlan, stack: str) -> str:
        """Return the volume that a deployed service writes to in the folder's place, or ""."""
        volume = item.folder.volume
        targets = ((name_in(stack, use.name), get_target(use.mount)) for use in self._uses[volume])
        former_volumes = (self._former_volumes.get(target, volume) for target in targets)
        return next((expand_slot(name, 1) for name in former_volumes if name != volume), "")

    def _explain_obstacle(self, group: Group | None) -> str:
        """Return why no files can be sent to the node of this group of services, or ""."""
        if group is None:
            return "each node has a volume of its own: to upload the files, mount them with :ro"
        if not group.node_id:
            if self._swarm.is_lost(group.owner):
                return f"{group.owner} has lost its node: run `swarmd up` again when it has one"
            return ""
        state = self._swarm.nodes[group.node_id]["Status"]["State"]
        reason = f"{self._swarm.names({group.node_id})} is {state}: run `swarmd up` when it is back"
        return "" if state == "ready" else reason

    def _keeps_owner(self, item: FolderPlan) -> bool:
        """Return whether to set NoCopy.  Without it, an empty volume gets the image's owner."""
        volume = item.folder.volume
        if deployed := self._deployed_mounts.get(volume):
            return all(mount.get("VolumeOptions", {}).get("NoCopy") for mount in deployed)
        if volume in self._adopted:
            return True  # under Compose, even an empty folder hid the image's owner and files
        has_user = any(use.service.get("user") for use in self._uses[volume])
        return has_user and (item.is_seeded or not item.is_new)

    @property
    def restarted(self) -> frozenset[str]:
        """The services that must restart although their specs already name the planned version.

        The store lacks that version, so their tasks had to start without its files.
        """
        return frozenset(
            name
            for item in self.items
            for name, version in self._deployed_versions.get(item.folder.volume, {}).items()
            if item.needs_sending and version == item.version
        )

    def describe(self) -> Iterator[str]:
        """Yield the plan as lines for the user."""
        mounted: dict[str, list[model.Mount]] = {}
        for use in list_uses(self.plan.files.loaded):
            mounted.setdefault(f"{self.plan.stack}_{use.mount.get('source')}", []).append(use.mount)
        for item in self.items:
            mounts = mounted.get(item.folder.volume, ())
            is_uncopied = all(mount.get("volume", {}).get("nocopy") for mount in mounts)
            yield describe_volume(item, is_uncopied=is_uncopied)
            yield from describe_parts(item)
            yield from (f"  {line}" for line in describe_changes(item))

    def list_warnings(self) -> Iterator[str]:
        """Yield a warning for the project's files that are not sent."""
        for item in self.items:
            yield from map(one_line, describe_omissions(item))
            yield from map(one_line, describe_absent_parts(item))
        yield from describe_exchange(
            [
                item.folder
                for item in self.items
                if item.is_new or item.folder.volume in self._adopted
            ],
            self._adopted,
        )

    def list_changed(self) -> list[str]:
        """Return the folders that have a volume already, and get a new version."""
        return [item.folder.shown for item in self.items if item.needs_sending and not item.is_new]

    def list_contents(self) -> dict[str, object]:
        """Return, by volume, what the project's folder has now, or why that is not sent."""
        return {
            item.folder.volume: item.obstacle
            or {
                name: (entry.content, entry.mode, entry.uid)
                for name, entry in item.scan.entries.items()
            }
            for item in self.items
        }

    def find_outdated(self, specs: compose.StackSpecs) -> dict[str, dict[str, api.Mount]]:
        """Find the deployed services that `specs` leaves out, and whose folders get a new version.

        Return the new mounts of the folders' stores, by service and then by the store's name.
        """
        services = specs.services
        planned_mounts = _index_mounts(services.values())
        outdated: dict[str, dict[str, api.Mount]] = {}
        for volume, planned_version in self._versions.items():
            store = volume + STORE_SUFFIX
            mounts = planned_mounts.get(store)
            for name, version in self._deployed_versions.get(volume, {}).items():
                if mounts and version != planned_version and name not in services:
                    outdated.setdefault(name, {})[store] = mounts[0]
        return outdated


def find_group(groups: Sequence[Group], folder: Folder) -> Group | None:
    """Return the group of services that stay with the folder's volume, if there is one."""
    return next((group for group in groups if folder.volume in group.data), None)


def _index_mounts(specs: Iterable[api.ServiceSpec]) -> dict[str, list[api.Mount]]:
    """Return the mounts of these specs by their sources."""
    mounts: dict[str, list[api.Mount]] = {}
    for spec in specs:
        for mount in spec["TaskTemplate"].get("ContainerSpec", {}).get("Mounts", ()):
            mounts.setdefault(mount.get("Source", ""), []).append(mount)
    return mounts


def _index_versions(specs: Iterable[api.ServiceSpec]) -> dict[str, dict[str, str]]:
    """Return, for each folder's volume, the version that each of its services has."""
    versions: dict[str, dict[str, str]] = {}
    for spec in specs:
        for volume, version in find_versions([(v.name, v.target) for v in volumes(spec)]).items():
            versions.setdefault(volume, {})[spec["Name"]] = version
    return versions


def _index_data_volumes(specs: Mapping[str, api.ServiceSpec]) -> dict[tuple[str, str], str]:
    """Return the volumes that keep data, by service and target."""
    return {
        (name, os.path.normpath(volume.target)): volume.name
        for name, spec in specs.items()
        for volume in volumes(spec)
        if volume.keeps_data
    }


def _needs_seed(scan: Scan) -> bool:
    """Return whether a new volume must be filled by an import of the whole folder.

    That is so if the folder has a database, or has only directories, because a version can carry
    neither.  An empty folder that belongs to root and has mode 755 needs no import: a new volume
    looks just like it.
    """
    is_default_empty_folder = all(
        name == ROOT and (entry.uid, entry.mode) == (0, 0o755)
        for name, entry in scan.entries.items()
    )
    return bool(scan.databases) or not (scan.has_files or is_default_empty_folder)
