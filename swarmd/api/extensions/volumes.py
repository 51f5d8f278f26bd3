"""`/swarmd/volumes` and `/swarmd/backups`: the volumes of all nodes, and their backups.

The manager that receives a request asks the nodes or runs restic itself, without the leader. A slot
is one replica of a service, and its home is the node that has its volumes. A foreign writer is a
container that is no task, and that can write to a volume or a host's directory.
"""

import asyncio
import contextlib
from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Any

import msgspec

from swarmd.api import respond
from swarmd.api.access.ownership import sees_named, sees_task, sees_volume, stack_of
from swarmd.api.access.slots import check_slot
from swarmd.api.access.writes import check_changes, check_exec, check_volume
from swarmd.api.message import Handler, Request, Response, Upload
from swarmd.api.read import read_json
from swarmd.errors import BadRequestError, ConflictError, NotFoundError
from swarmd.health.stranded import assess_slots
from swarmd.lib.advice import encode_advice
from swarmd.model.ids import NodeID
from swarmd.model.node import Node, NodeState
from swarmd.model.storage.folders import is_folder_volume
from swarmd.model.storage.merge import FolderQuery
from swarmd.model.storage.operation import Action, Operation, Phase
from swarmd.model.storage.volumes import UNNAMED, VOLUME_NAME
from swarmd.model.storage.writers import build_stop_command, find_shared_source
from swarmd.model.user import Rights
from swarmd.ports import Connection, Seconds, Timestamp, Volume
from swarmd.ports.engine import Writer
from swarmd.stacks.stopped import find_stopped_servers
from swarmd.store.data_location import whereabouts
from swarmd.store.entry import PutOperation
from swarmd.store.find import find_node, find_unique_node
from swarmd.store.homes import homes_of
from swarmd.store.losses import find_newest_copy, list_stranded_slots
from swarmd.store.view import View
from swarmd.store.volume_records import find_current_node
from swarmd.volumes import archives
from swarmd.volumes.ancestry import find_ancestry, find_foreign_ids
from swarmd.volumes.anonymous import NameOrder
from swarmd.volumes.catalog import Catalog
from swarmd.volumes.local import name_kept_copy
from swarmd.volumes.report import VolumeReports
from swarmd.volumes.states import NodeVolume, State, node_volumes
from swarmd.volumes.status import shown_backup

#: How long to wait for an operation, because this manager may learn of it later than its client.
_CATCH_UP_TIMEOUT_S = 2.0


class _Repository(msgspec.Struct, frozen=True, rename="pascal", forbid_unknown_fields=True):
    location: str = ""
    secret_name: str = ""


class _Naming(msgspec.Struct, frozen=True, rename="pascal", forbid_unknown_fields=True):
    volume: str = ""
    name: str = ""
    is_set_aside: bool = False


class VolumeHandlers:
    """The handlers of volumes.  The callables raise NotManagerError on other nodes."""

    def __init__(
        self,
        view: Callable[[], View],
        reports: Callable[[], VolumeReports],
        catalog: Catalog,
        now: Callable[[], Timestamp] | None = None,
    ) -> None:
        self._view = view
        self._reports = reports
        self._catalog = catalog
        self._now = now

    def handlers(self) -> Mapping[str, Handler]:
        """Return the handlers by route name."""
        return {
            "swarm_volumes": self.of_nodes,
            "swarm_volume_remove": self.remove,
            "task_volume_name": self.name_anonymous,
            "swarm_volume_files": self.inspect_folder,
            "archive_download": self.download,
            "archive_upload": self.upload,
            "backup_list": self.backups,
            "backup_repository": self.create_repository,
        }

    async def collect(self) -> Mapping[NodeID, Sequence[Volume]]:
        """Return the volumes of the nodes that answer."""
        inventory, _ = await self._reports().collect(self._view(), with_sizes=False)
        return inventory

    async def of_nodes(self, request: Request) -> Response:
        """Respond with each node's volumes.

        The query's flag `sizes` adds their sizes, and `writers` adds each node's foreign writers.
        """
        view = self._view()
        rights = request.rights
        inventory, errors = await self._reports().collect(view, with_sizes=request.flag("sizes"))
        body = await self._show(view, rights, inventory, errors)
        if request.flag("writers"):
            writers = await self._reports().collect_writers(
                view, inventory.keys(), with_stopped=True
            )
            body["Writers"] = {
                node_id: list(_show_writers(view, rights, of_node))
                for node_id, of_node in writers.items()
            }
        return respond.json(body)

    async def list_for(self, view: View, rights: Rights, *, timeout_s: Seconds) -> object:
        """Return the body of `of_nodes` for this caller, from the nodes that answer in that time."""
        inventory, errors = await self._reports().collect(
            view, with_sizes=False, timeout_s=timeout_s
        )
        return await self._show(view, rights, inventory, errors)

    async def _show(
        self,
        view: View,
        rights: Rights,
        inventory: Mapping[NodeID, Sequence[Volume]],
        errors: Mapping[NodeID, str],
    ) -> dict[str, object]:
        missing = [
            {
                "NodeID": node.id,
                "Hostname": node.hostname,
                "Error": errors.get(node.id) or _explain_silence(node),
                **self._advise(view, node),
            }
            for node in view.nodes().values()
            if node.id not in inventory and not node.status.has_left
        ]
        volumes = []
        own_tasks = _own_task_names(view, rights)
        exited = {
            task.id
            for service in view.services().values()
            if stack_of(view.spec(service))
            for task in find_stopped_servers(view, service, view.time)
        }
        for volume in node_volumes(view, inventory, exited):
            users = {*volume.used_by, *volume.tasks}
            if sees_volume(view, rights, volume.name) or own_tasks & users:
                volumes.append(_hide_other_users(view, rights, volume))
            await asyncio.sleep(0)  # there may be thousands, each with templates to expand
        lost = [
            loss
            for loss in view.losses().values()
            if not homes_of(view, loss.id) and sees_named(view, rights, "service", loss.service)
        ]
        return {
            "Volumes": volumes,
            "Missing": missing,
            "Kept": list(_show_current_copies(view, rights)),
            "LostSlots": [loss.subject for loss in lost],
            "UndecidedSlots": [
                loss.subject
                for loss in lost
                if not (loss.is_accepted or find_newest_copy(view, (loss.service, loss.slot)))
                if not whereabouts(view, loss.id).heir
            ],
        }

    def _advise(self, view: View, node: Node) -> dict[str, Any]:
        slots = list_stranded_slots(view, node) if node.status.state is NodeState.DOWN else []
        if not slots:
            return {}
        now = self._now() if self._now else view.time
        advice = assess_slots(view, slots, node, now, hides_names=True).advice
        return {"Advice": str(advice), **encode_advice(advice)}

    async def remove(self, request: Request) -> Response:
        """Remove a volume of the node in `node` (204), unless a service names it there."""
        view = self._view()
        name = request.params["id"]
        node = find_unique_node(view, request.query.get("node", ""))
        (volume,) = node_volumes(view, {node.id: [Volume(name=name, driver="local")]})
        if volume.state in (State.IN_USE, State.IDLE):
            raise ConflictError(f"volume {name} is used by {volume.used_by[0]}: remove that first")
        if request.flag("ended-tasks"):
            await self._reports().release(node, name)
        await self._reports().remove(node, name)
        return respond.empty()

    async def name_anonymous(self, request: Request) -> Response:
        """Move the files of a task's anonymous volume into a named volume of the task's stack.

        Respond with the name of that volume.
        """
        view = self._view()
        task_id = request.params["id"]
        task = view.task(task_id)
        if not (task and task.node_id and sees_task(view, request.rights, task)):
            raise NotFoundError("task", task_id)
        if request.caller and not request.rights.is_root:
            check_exec(view, task, request.caller)
        naming = read_json(request, msgspec.json.Decoder(_Naming).decode, _Naming())
        spec = view.bound_spec_of(task)
        node = find_node(view, task.node_id)
        stack = stack_of(spec) or spec.name  # as `swarmd protect` names the stack of a lone service
        is_stack_name = naming.name.startswith(f"{stack}_{UNNAMED}") and VOLUME_NAME.fullmatch(
            naming.name
        )
        if not (is_stack_name and sees_volume(view, request.rights, naming.name)):
            raise BadRequestError(f"give a volume's name that begins with {stack}_{UNNAMED}")
        (anonymous,) = node_volumes(view, {node.id: [Volume(name=naming.volume, driver="local")]})
        if (
            not anonymous.is_anonymous
            or set(anonymous.used_by) - {spec.name}
            or view.mounters(anonymous.name)
        ):
            raise BadRequestError("give an anonymous volume that no service mounts by its name")
        aside_name = name_kept_copy(naming.name, view.time)
        names = (aside_name,) if naming.is_set_aside else (naming.name, aside_name)
        order = NameOrder(task_id=task.id, stack=stack, volume=anonymous.name, names=names)
        return respond.json({"Name": await self._reports().name_volume(node, order)})

    async def inspect_folder(self, request: Request) -> Response:
        """Respond with what the node in `node` has in the volume of a project's folder."""
        view = self._view()
        name = request.params["id"]
        query = read_json(request, msgspec.json.Decoder(FolderQuery).decode, FolderQuery())
        if not (is_folder_volume(name) and sees_volume(view, request.rights, name)):
            raise NotFoundError("data directory", name)
        node = find_node(view, request.query.get("node", ""))
        check_volume(view, name, node, request.caller)
        return respond.json(await self._reports().inspect_folder(node, name, query))

    async def download(self, request: Request) -> Response:
        """Stream the archive of an export.  The response is cut off if it is incomplete."""
        chunks = archives.receive_chunks(await self._connect(request, Action.EXPORT))
        return Response(headers={"Content-Type": "application/x-tar"}, body=chunks)

    async def upload(self, request: Request) -> Response:
        """Pass the archive of an import on to its node (204).  The operation has the outcome."""
        if not isinstance(request, Upload):
            raise BadRequestError("send the archive to a manager's own API")
        with contextlib.closing(await self._connect(request, Action.IMPORT)) as connection:
            async for chunk in request.chunks:
                await archives.send_chunk(connection, chunk)
            await archives.finish(connection)
        return respond.empty()

    async def _connect(self, request: Request, action: Action) -> Connection:
        """Connect to the operation's node, if the caller could have asked for that operation."""
        run = request.params["id"]

        def find() -> Operation | None:
            view = self._view()
            for operation in view.operations().values():
                is_named = (operation.run, operation.action) == (run, action)
                if is_named and sees_named(view, request.rights, "service", operation.service):
                    return operation
            return None

        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(_CATCH_UP_TIMEOUT_S):
                await archives.poll(lambda: find() is not None)
        view = self._view()
        operation = find()
        if operation is None:
            raise NotFoundError(action, run)
        check_changes(view, [PutOperation(record=operation)], view.time, request.caller)
        if operation.phase not in (Phase.QUEUED, Phase.ONLINE):
            raise ConflictError(f"the {operation.title} is {operation.phase}: begin a new one")
        return await self._reports().connect_archive(find_node(view, operation.node_id), run)

    async def backups(self, request: Request) -> Response:
        """Respond with the backups of the service or slot in `of`; without it, of the swarm's state.

        Another swarm that was restored from the same state may write to the same repository.  Its
        backups are listed only with `all`, so that no client mistakes them for this swarm's.
        """
        view = self._view()
        reference = request.query.get("of", "")
        check_slot(view, request.rights, reference)
        service, all_backups = await self._catalog.backups(view, reference)
        assert view.cluster is not None
        ancestry = find_ancestry(view.cluster)
        foreign_ids = find_foreign_ids(ancestry, all_backups)
        shown = [
            msgspec.structs.replace(
                shown_backup(service, backup),
                writer=ancestry.identify(backup.mark, backup.at),
                is_foreign=backup.id in foreign_ids or msgspec.UNSET,
            )
            for backup in all_backups
            if backup.id not in foreign_ids or request.flag("all")
        ]
        return respond.json(shown)

    async def create_repository(self, request: Request) -> Response:
        """Create the repository at a location, or verify that a secret opens the one there."""
        view = self._view()
        repository = read_json(request, msgspec.json.Decoder(_Repository).decode, _Repository())
        await self._catalog.create(view, repository.location, repository.secret_name)
        return respond.empty()


def _show_current_copies(view: View, rights: Rights) -> Iterator[object]:
    """Yield the recorded node of the current copy of each volume to which a slot would return."""
    for record in view.volumes().values():
        node = find_current_node(view, record)
        if node and record.homes and sees_volume(view, rights, record.name):
            yield {"Name": record.name, "NodeID": node.id, "Condition": record.condition}


def _show_writers(view: View, rights: Rights, writers: Sequence[Writer]) -> Iterator[object]:
    """Yield a node's foreign writers, with those of their sources that the caller may see."""
    paths = [grant.removeprefix("bind=") for grant in rights.grants if grant.startswith("bind=")]

    def is_shown(source: str) -> bool:
        if source.startswith("/"):
            return rights.is_root or bool(find_shared_source(paths, [source]))
        return sees_volume(view, rights, source)

    for writer in writers:
        if not writer.task_id and (sources := list(filter(is_shown, writer.sources))):
            yield {
                "Name": writer.name,
                "Project": writer.project,
                "IsRunning": writer.is_running,
                "Sources": sources,
                "AnonymousTargets": writer.anonymous_targets if rights.sees_specs else (),
                "Command": build_stop_command(writer, writers),
            }


def _own_task_names(view: View, rights: Rights) -> set[str]:
    return {
        task.short_name(service.name)
        for stack in view.stacks_with_services()
        if rights.stacks and rights.sees(stack)
        for service in view.services_in(stack)
        for task in view.tasks_of(service.id).values()
        if sees_task(view, rights, task)
    }


def _hide_other_users(view: View, rights: Rights, volume: NodeVolume) -> NodeVolume:
    """Leave out the stacks that the caller does not see, and their services and tasks."""

    def is_shown(user: str) -> bool:
        service = view.service_named(user.partition(".")[0])
        return service is None or rights.sees(stack_of(view.spec(service)))

    tasks = {name: task_id for name, task_id in volume.tasks.items() if is_shown(name)}
    stack = volume.stack if rights.sees(volume.stack) else ""
    used_by = tuple(filter(is_shown, volume.used_by))
    return msgspec.structs.replace(volume, used_by=used_by, tasks=tasks, stack=stack)


def _explain_silence(node: Node) -> str:
    is_ready = node.status.state is NodeState.READY
    return "it did not answer in time" if is_ready else f"it is {node.status.state}"
