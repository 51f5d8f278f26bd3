"""Plans and sends the files of a project's mounted folders.

Sending only adds a version to a folder's store.  The volume changes when a task with that version
starts, so a deployment that is refused or interrupted changes no file.
"""

import functools
import os
from collections.abc import Callable, Collection, Iterator, Sequence
from dataclasses import replace
from pathlib import Path
from typing import cast

import msgspec

from swarmd import compose
from swarmd.client.http import Client, path
from swarmd.client.planned import PlannedClient
from swarmd.client.polling import Deadline, poll
from swarmd.client.progress import report_upload
from swarmd.compose import api
from swarmd.compose.project.data import Group
from swarmd.compose.project.folders import find_owner, mount_versions
from swarmd.compose.project.mounts import Folder
from swarmd.compose.project.versions import Scan, Update, plan_adoption, plan_update
from swarmd.compose.relations import name_in
from swarmd.deploy import answers
from swarmd.deploy._folder_plans import (
    FolderPlan,
    check_complete,
    check_not_stale,
    describe_changes,
    describe_conflicts,
    describe_omissions,
    describe_volume,
)
from swarmd.deploy.folder_scans import pack_version, scan_folder
from swarmd.deploy.long_calls import post_with_retry
from swarmd.deploy.messages import Messages
from swarmd.deploy.tar_streams import TarStream, read_folder
from swarmd.deploy.up import DataPlan
from swarmd.deploy.volume_copies import Target, import_volume
from swarmd.errors import InvalidArgumentError, PreconditionError, SwarmError
from swarmd.lib.printable import one_line
from swarmd.model.features import FOLDERS_LEVEL
from swarmd.model.storage.folders import (
    STORE_SUFFIX,
    UNKNOWN_VERSION,
    find_versions,
)
from swarmd.model.storage.merge import Entries, FolderQuery, FolderState
from swarmd.model.storage.volumes import expand_slot, volumes
from swarmd.model.storage.writers import is_within
from swarmd.ports.trees import ROOT, EntryKind


class FolderPlanner:
    """Gives each mounted folder of a plan its version.

    Attributes:
        plan: with the mounts of the stores.
    """

    def __init__(
        self,
        client: Client,
        plan: DataPlan,
        levels: api.Versions,
        *,
        keep: Sequence[str] = (),
        overwrite: Sequence[str] = (),
        adopted: Collection[str] = (),
    ) -> None:
        """Scan and plan.  `levels` is `GET /swarmd/versions`; a take-over fills `adopted`.

        `keep` and `overwrite` are paths from the project's folder.  Raises SwarmError.
        """
        self._client, self._swarm, self._levels = client, plan.swarm, levels
        self._project, self._adopted = Path(plan.files.loaded.folder), adopted
        self._keep = self._resolve(keep, plan.files.folders)
        self._overwrite = self._resolve(overwrite, plan.files.folders)
        self._plans = [self._plan_folder(folder, plan) for folder in plan.files.folders]
        for item in self._plans:
            item.former_volume = _find_former_volume(plan, item.folder) if item.is_new else ""
            if item.folder.volume not in self._overwrite:
                check_not_stale(item)
        if conflicts := [text for item in self._plans for text in describe_conflicts(item)]:
            raise PreconditionError("\n".join(map(one_line, conflicts)))
        self._versions = {item.folder.volume: item.version for item in self._plans}
        uncopied = [item.folder.volume for item in self._plans if self._keeps_owner(item, plan)]
        loaded = mount_versions(plan.files.loaded, plan.stack, self._versions, uncopied)
        self.plan = replace(plan, files=replace(plan.files, loaded=loaded))

    def _resolve(self, names: Sequence[str], folders: Sequence[Folder]) -> dict[str, list[str]]:
        """Group the paths that a flag names by their volume, relative to its root."""
        paths: dict[str, list[str]] = {}
        for name in names:
            full = os.path.normpath(self._project / name)
            holders = [folder for folder in folders if is_within(full, folder.path)]
            if not holders:
                choices = (
                    ", ".join(folder.shown for folder in folders) or "this deployment has none"
                )
                raise InvalidArgumentError(
                    f"{name} is in no mounted folder that is a volume: name a path in one ({choices})"
                )
            folder = max(holders, key=lambda holder: len(holder.path))
            paths.setdefault(folder.volume, []).append(os.path.relpath(full, folder.path))
        return paths

    def _plan_folder(self, folder: Folder, plan: DataPlan) -> FolderPlan:
        owner = find_owner(plan.files.loaded, plan.stack, folder) if plan.root else None
        swarm, scan = self._swarm, scan_folder(self._project, folder, owner)
        group = _find_group(plan.groups, folder)
        deployed = self._list_deployed_versions(folder.volume)
        item = FolderPlan(
            folder=folder,
            scan=scan,
            owner=owner,
            is_new=not (folder.volume in self._adopted or swarm.has_volume(folder.volume)),
            node_id=group.node_id if group else "",
            version=max(deployed.values(), default=""),
            obstacle=self._explain_obstacle(group),
        )
        if item.is_new:
            check_complete(item)
            item.is_seeded = not item.obstacle and _needs_seed(scan)
        has_store = item.version or (not deployed and swarm.copies(folder.volume + STORE_SUFFIX))
        if not (scan.has_files or has_store) or (item.obstacle and not item.is_new):
            if group and item.obstacle and not deployed and (has_store or swarm.takes_folders()):
                item.version = UNKNOWN_VERSION  # the node would mistake no version for a rollback
            return item
        if item.node_id and not item.obstacle:
            item.state = self._fetch_state(item)
        item.update = self._plan_update(item)
        if version := item.update.version:
            version = msgspec.structs.replace(version, follows_unversioned="" in deployed.values())
            item.update, item.version = replace(item.update, version=version), version.encode()[0]
        elif item.state.version or item.version not in item.state.stored:
            item.version = item.state.version
        return item

    def _plan_update(self, item: FolderPlan) -> Update:
        folder = item.folder
        if item.is_seeded or folder.volume in self._adopted:
            return plan_adoption(item.scan, item.state)

        def inspect(paths: Collection[str]) -> Entries:
            if item.is_new or not item.node_id:
                return {}
            query = FolderQuery(paths=tuple(paths), is_read_only=not folder.is_written)
            entries: Entries = msgspec.convert(self._query_node(item, query), Entries)
            return entries

        return plan_update(
            item.scan,
            item.state,
            inspect,
            is_read_only=not folder.is_written,
            keep=self._keep.get(folder.volume, ()),
            overwrite=self._overwrite.get(folder.volume, ()),
        )

    def _query_node(self, item: FolderPlan, query: FolderQuery) -> object:
        url = path("swarmd", "volumes", item.folder.volume, "files")
        body = msgspec.to_builtins(query)
        return post_with_retry(self._client, url, body, {"node": item.node_id})

    def _fetch_state(self, item: FolderPlan) -> FolderState:
        return msgspec.convert(self._query_node(item, FolderQuery()), FolderState)

    def _list_deployed_versions(self, volume: str) -> dict[str, str]:
        return {
            spec["Name"]: find_versions([(v.name, v.target) for v in volumes(spec)])[volume]
            for spec in self._swarm.users(volume)
        }

    def _explain_obstacle(self, group: Group | None) -> str:
        if group is None:
            return "each node has a volume of its own: to upload the files, mount them with :ro"
        node = self._levels.get("Nodes", {}).get(group.node_id, self._levels)
        is_old = any(level.get("FeatureLevel", 0) < FOLDERS_LEVEL for level in (self._levels, node))
        if is_old or not (group.node_id or self._swarm.takes_folders()):
            return "a node has an older swarmd: upgrade all nodes, then run `swarmd up` again"
        if not group.node_id:
            if self._swarm.is_lost(group.owner):
                return f"{group.owner} has lost its node: run `swarmd up` again when it has one"
            return ""
        state = self._swarm.nodes[group.node_id]["Status"]["State"]
        reason = f"{self._swarm.names({group.node_id})} is {state}: run `swarmd up` when it is back"
        return "" if state == "ready" else reason

    def _keeps_owner(self, item: FolderPlan, plan: DataPlan) -> bool:
        """Whether to set NoCopy, or an empty volume gets the image's owner, whatever `user` is."""
        volume = item.folder.volume
        if deployed := [
            m for spec in self._swarm.users(volume) for m in _find_mounts(spec, volume)
        ]:
            return all(mount.get("VolumeOptions", {}).get("NoCopy") for mount in deployed)
        if volume in self._adopted:
            return True  # under Compose, even an empty folder hid the image's owner and files
        return (item.is_seeded or not item.is_new) and any(
            f"{plan.stack}_{mount.get('source')}" == volume and service.get("user")
            for service in plan.files.loaded.model["services"].values()
            for mount in service.get("volumes", ())
        )

    @property
    def restarted(self) -> frozenset[str]:
        """The services that name their version already, but had to start without it."""
        return frozenset(
            name
            for item in self._plans
            for name, version in self._list_deployed_versions(item.folder.volume).items()
            if item.needs_sending and version == item.version
        )

    def describe(self) -> Iterator[str]:
        """Yield the plan as lines for the user."""
        for item in self._plans:
            yield describe_volume(item)
            yield from (f"  {line}" for line in describe_changes(item))

    def list_warnings(self) -> Iterator[str]:
        """Yield a warning for the project's files that are not sent."""
        for item in self._plans:
            yield from map(one_line, describe_omissions(item))

    def list_changed(self) -> list[str]:
        """The folders that have a volume already, and get a new version."""
        return [item.folder.shown for item in self._plans if item.needs_sending and not item.is_new]

    def list_contents(self) -> dict[str, object]:
        """By volume, what the project's folders have now, or why that is not sent."""
        return {
            item.folder.volume: item.obstacle
            or {name: (e.content, e.mode, e.uid) for name, e in item.scan.entries.items()}
            for item in self._plans
        }

    def send(
        self, plan: DataPlan, simulate: Callable[[], PlannedClient], messages: Messages
    ) -> None:
        """Upload the files to their nodes.  A first home is where `simulate` starts the tasks."""
        forecast, homes = (
            functools.cache(lambda: cast("answers.Outcome", simulate().outcome())),
            dict[str, str](),
        )
        for item in self._plans:
            group, folder = _find_group(plan.groups, item.folder), item.folder
            if group is None or not (item.is_seeded or item.needs_sending):
                continue
            specs = (plan.whole or plan.specs(plan.files.loaded)).services
            placements = (specs[name]["TaskTemplate"]["Placement"] for name in group.services)
            constraints = {text for found in placements for text in found.get("Constraints", ())}
            for volume, source in _list_archives(item):
                target = Target(
                    slot=f"{group.owner}.1",
                    volume=volume,
                    node=homes.get(group.owner)
                    or group.node_id
                    or self._find_node(_find_host(forecast(), group)),
                    is_undeployed=True,
                    constraints=sorted(constraints),
                )
                item.node_id = homes[group.owner] = self._import(folder, target, source, messages)

    def _find_node(self, hostname: str) -> str:
        """The id of the host's ready node: one that rejoined has left another of the same name."""
        ready = (
            key for key, node in self._swarm.nodes.items() if node["Status"]["State"] == "ready"
        )
        return next((key for key in ready if self._swarm.names({key}) == hostname), "")

    def _import(self, folder: Folder, target: Target, source: TarStream, messages: Messages) -> str:
        """Upload an archive into a volume, and return the id of its node."""
        show_once = functools.cache(messages.progress)

        def on_progress(operation: answers.Operation) -> None:
            if operation["Text"].startswith("waiting:"):
                show_once(one_line(f"  {operation['Text']}"))

        messages.progress(one_line(f"Sending {folder.shown}"))
        try:
            with report_upload(messages.progress, source.chunks) as chunks:
                source = source._replace(chunks=chunks)
                operation = import_volume(self._client, target, source, on_progress)
            return self._find_node(operation["Node"])
        except SwarmError as error:
            raise PreconditionError(
                f"failed to send {folder.shown}, so nothing was deployed: {error}"
            ) from error

    def update_others(self, client: Client, specs: compose.StackSpecs) -> Iterator[str]:
        """Give the new versions to deployed services that are left out, and yield their ids.

        Their next tasks would otherwise bring the former files back.
        """
        services = specs.services
        outdated: dict[str, dict[str, api.Mount]] = {}
        for volume, wanted in self._versions.items():
            store = volume + STORE_SUFFIX
            mounts = [mount for spec in services.values() for mount in _find_mounts(spec, store)]
            for name, version in self._list_deployed_versions(volume).items():
                if mounts and version != wanted and name not in services:
                    outdated.setdefault(name, {})[store] = mounts[0]
        for name, stores in sorted(outdated.items()):
            # An orphan may be removed by now.
            if service := cast("api.Service | None", client.find(path("services", name))):
                container = service["Spec"]["TaskTemplate"]["ContainerSpec"]
                mounts = [
                    stores.pop(mount.get("Source", ""), mount) for mount in container["Mounts"]
                ]
                container["Mounts"] = [*mounts, *stores.values()]
                query = {"version": str(service["Version"]["Index"])}
                client.post(path("services", service["ID"], "update"), service["Spec"], query)
                yield service["ID"]

    def check_arrival(self, timeout_s: float = 0) -> None:
        """Raises PreconditionError if the application has changed a file since it was planned.

        It waits this long for a task to start with the new version of an existing folder.
        """
        deadline = Deadline(timeout_s)
        for item in self._plans:
            if (version := item.update.version) and item.node_id and not item.obstacle:
                for state in poll(functools.partial(self._fetch_state, item), interval_s=0.5):
                    if item.is_new or state.version == item.version or deadline.has_passed:
                        break
                missing = {name for name, _ in state.entries.items() ^ version.entries.items()}
                if missing and state.version == item.version:
                    raise PreconditionError(
                        f"the services are deployed, but without your change of {item.join(missing)}, "
                        "which the application has changed meanwhile: deploy again"
                    )


def _find_group(groups: Sequence[Group], folder: Folder) -> Group | None:
    return next((group for group in groups if folder.volume in group.data), None)


def _find_mounts(spec: api.ServiceSpec, volume: str) -> list[api.Mount]:
    mounts = spec["TaskTemplate"]["ContainerSpec"].get("Mounts", ())
    return [mount for mount in mounts if mount.get("Source") == volume]


def _find_host(forecast: answers.Outcome, group: Group) -> str:
    changed = (diff for diff in forecast["Differences"] if diff["Name"] in group.services)
    return next((task["After"] for diff in changed for task in diff["Tasks"] if task["After"]), "")


def _needs_seed(scan: Scan) -> bool:
    """Whether a new volume needs an import, since no version holds a database or only directories.

    An empty folder of root's needs none: a new volume is just that.
    """
    is_plain = all(
        name == ROOT and (e.uid, e.mode) == (0, 0o755) for name, e in scan.entries.items()
    )
    return bool(scan.databases) or not (scan.has_files or is_plain)


def _find_former_volume(plan: DataPlan, folder: Folder) -> str:
    for name, service in plan.files.loaded.model["services"].items():
        targets = {
            os.path.normpath(mount.get("target", ""))
            for mount in service.get("volumes", ())
            if f"{plan.stack}_{mount.get('source')}" == folder.volume
        }
        deployed = plan.swarm.services.get(name_in(plan.stack, name))
        if not deployed:
            continue
        for volume in volumes(deployed):
            is_replaced = (
                os.path.normpath(volume.target) in targets and volume.name != folder.volume
            )
            if is_replaced and volume.keeps_data:
                return expand_slot(volume.name, 1)
    return ""


def _list_archives(item: FolderPlan) -> Iterator[tuple[str, TarStream]]:
    folder, root = item.folder, Path(item.folder.path)
    if item.is_seeded:
        yield (
            folder.volume,
            read_folder(root, with_files=bool(item.scan.databases), owner=item.owner),
        )
    if item.update.version and item.needs_sending:
        files = {
            root if folder.file_name else root / name: entry
            for name, entry in item.update.merged.changes.items()
            if entry and entry.kind is EntryKind.FILE
        }
        yield folder.volume + STORE_SUFFIX, pack_version(item.update.version, files)
