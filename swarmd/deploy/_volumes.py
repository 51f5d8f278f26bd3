"""Prepares a project's volumes: sends the files of mounted folders, and adopts anonymous volumes.

A mounted folder of the project becomes a volume.  A second volume, the folder's *store*, holds the
uploaded versions of its files.  Sending only adds a version to the store.  The mounted volume
changes when a task with that version starts, so a deployment that is refused or interrupted changes
no file.

To *adopt* an anonymous volume is to give it a name, so that later tasks can mount its data.
"""

import functools
from collections.abc import Callable
from pathlib import Path
from typing import cast

from swarmd.client.http import Client, path
from swarmd.client.planned import PlannedClient
from swarmd.client.polling import Deadline, poll
from swarmd.client.progress import report_upload
from swarmd.compose import api
from swarmd.compose.project.mounts import Folder
from swarmd.deploy import answers
from swarmd.deploy.folder_scans import pack_version
from swarmd.deploy.messages import Messages
from swarmd.deploy.planner._sequence import find_ready_node
from swarmd.deploy.planner._steps import AdoptVolume, CheckArrival, SendFolder, UpdateStores
from swarmd.deploy.planner.folder_plans import FolderPlan
from swarmd.deploy.planner.folders import FolderPlanner
from swarmd.deploy.tar_streams import TarStream, read_folder
from swarmd.deploy.volume_copies import Target, import_volume
from swarmd.errors import PreconditionError, SwarmError
from swarmd.lib.printable import one_line
from swarmd.model.storage.folders import STORE_SUFFIX
from swarmd.ports.trees import EntryKind


class FolderUploader:
    """Carries out the steps for the folders of a plan.

    Attributes:
        node_ids: maps the volume of each uploaded folder to the node that has received it.
    """

    def __init__(self, client: Client, planner: FolderPlanner) -> None:
        self._client = client
        self._planner = planner
        self._plans_by_volume = {item.folder.volume: item for item in planner.items}
        self._node_ids_by_slot: dict[str, str] = {}
        self.node_ids: dict[str, str] = {}

    def upload(self, step: SendFolder, messages: Messages) -> None:
        """Upload a folder's files.

        All folders of one replica (`step.slot`) go to the node that received its first folder.
        """
        item = self._plans_by_volume[step.volume]
        target = Target(
            slot=step.slot,
            volume=step.volume + STORE_SUFFIX if step.version else step.volume,
            node=self._node_ids_by_slot.get(step.slot) or step.node_id,
            is_undeployed=True,
            constraints=list(step.constraints),
        )
        source = _pack_changes(item) if step.version else _pack_whole(item)
        node_id = self._import(item.folder, target, source, messages)
        self.node_ids[step.volume] = self._node_ids_by_slot[step.slot] = node_id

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
            swarm = self._planner.plan.swarm
            return operation.get("TargetID") or find_ready_node(swarm, operation["Node"])
        except SwarmError as error:
            raise PreconditionError(
                f"failed to send {folder.shown}, so nothing was deployed: {error}"
            ) from error

    def check_version(self, step: CheckArrival, deadline: Deadline) -> None:
        """Check that the volume has the files of the new version.

        For a folder that existed before, wait until the deadline for a task to start with that
        version.  Raises PreconditionError if the application has changed a file since the plan was
        made.
        """
        item = self._plans_by_volume[step.volume]
        node_id = self.node_ids.get(step.volume, step.node_id)
        if not node_id:
            return
        assert item.update.version is not None
        fetch = functools.partial(self._planner.facts.fetch_folder_state, step.volume, node_id)
        for state in poll(fetch, interval_s=0.5):
            if item.is_new or state.version == step.version or deadline.has_passed:
                break
        differing_entries = state.entries.items() ^ item.update.version.entries.items()
        differing_paths = {name for name, _ in differing_entries}
        if differing_paths and state.version == step.version:
            raise PreconditionError(
                f"the services are deployed, but without your change of {item.join(differing_paths)}, "
                "which the application has changed meanwhile: deploy again"
            )


def update_stores(client: Client, step: UpdateStores) -> list[str]:
    """Update a service's store mounts.  Return its id in a list, or [] if it has been removed."""
    service = cast("api.Service | None", client.find(path("services", step.service)))
    if not service:
        return []
    container = service["Spec"]["TaskTemplate"]["ContainerSpec"]
    stores = dict(step.mounts)
    mounts = [stores.pop(mount.get("Source", ""), mount) for mount in container["Mounts"]]
    container["Mounts"] = [*mounts, *stores.values()]
    query = {"version": str(service["Version"]["Index"])}
    client.post(path("services", service["ID"], "update"), service["Spec"], query)
    return [service["ID"]]


def adopt_volume(client: Client, step: AdoptVolume, messages: Messages) -> None:
    """Give an anonymous volume a name.  Its task keeps using it until the task is replaced."""
    body = {"Volume": step.volume, "Name": step.name, "IsSetAside": step.is_set_aside}
    response = client.post(path("swarmd", "tasks", step.task_id, "volumes"), body)
    given_name = cast("api.Volume", response)["Name"]
    messages.progress(one_line(f"Keeping {step.subject} as volume {given_name}"))


def forecast_of(rehearse: Callable[[], PlannedClient]) -> Callable[[], answers.Outcome]:
    """Return a function that fetches the outcome of the dry run once, and caches it."""
    return functools.cache(lambda: cast("answers.Outcome", rehearse().outcome()))


def _pack_whole(item: FolderPlan) -> TarStream:
    root = Path(item.folder.path)
    return read_folder(root, with_files=bool(item.scan.databases), owner=item.owner)


def _pack_changes(item: FolderPlan) -> TarStream:
    assert item.update.version is not None
    root = Path(item.folder.path)
    files = {
        root if item.folder.file_name else root / name: entry
        for name, entry in item.update.merged.changes.items()
        if entry and entry.kind is EntryKind.FILE
    }
    return pack_version(item.update.version, files)
