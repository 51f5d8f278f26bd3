"""Moves, backs up and restores the fleet's database, and checks that its data survives.

The invariant is that a slot has one writer, which starts on the newest copy. A restore gives the
slot a backup, or its mirror's recent copy. After the loss of its home it may start empty, but never
on an old copy. If the home was removed and a backup exists, it may start empty only after a user
has accepted the loss, and until then no new backup is made.
"""

import asyncio
import base64
import json
from collections.abc import AsyncIterator
from random import Random

from swarmd.api.message import Request, Upload
from swarmd.daemon.daemon import Daemon
from swarmd.errors import UnavailableError
from swarmd.model import settings
from swarmd.model.labels import NODE_ID_LABEL
from swarmd.model.node import Node
from swarmd.model.storage.host_folders import is_folder_name
from swarmd.model.storage.loss import Loss
from swarmd.model.storage.operation import OPERATION_LABEL, Action, Operation, Phase
from swarmd.ports import Container
from swarmd.sim.checks.history import UnansweredError
from swarmd.sim.workloads.client import API, Client, at
from swarmd.sim.world import Machine, World
from swarmd.store.losses import find_newest_copy
from swarmd.store.view import View
from swarmd.volumes.repository import index_files_by_dump

LOCATION = "s3:https://s3.test/backups"
SECRET = "store"  # noqa: S105 - the name of a secret
#: Labels for each mode of backups.
MODES: tuple[dict[str, str], ...] = (
    {},
    {settings.BACKUP_MODE: "live"},
    {settings.BACKUP_COMMAND: "dump", settings.RESTORE_COMMAND: "load"},
)
#: The second volume of a database that is dumped.  The dump does not cover it.
UPLOADS = "uploads"
#: A host that was in trouble this recently may not have stopped a slot in time.
_RECENT_S = 10.0
_IMPORTED = "imported"


async def set_up_backups(client: Client, manager: Machine) -> None:
    """Run `secret create` and `swarm update --backup-to`. Raises SwarmError or UnansweredError."""
    assert manager.daemon is not None
    if manager.daemon.view().id_by_name("secret", SECRET) is None:
        data = base64.b64encode(b"a password that is long enough").decode()
        await client.write(
            "secret_create", "POST", "", json.dumps({"Name": SECRET, "Data": data}).encode()
        )
    body = json.dumps({"Location": LOCATION, "SecretName": SECRET}).encode()
    headers = {"content-type": "application/json"}
    request = Request(method="POST", target="/", version=API, headers=headers, body=body)
    await at(manager, lambda daemon: daemon.volumes.create_repository(request))
    spec = {
        "Name": "default",
        "Labels": {settings.BACKUP_TO: LOCATION, settings.BACKUP_SECRET: SECRET},
    }
    version = await client.version("swarm_inspect", "")
    await client.write("swarm_update", "POST", "", json.dumps(spec).encode(), version=version)


async def upload_archive(manager: Machine, run: str, *, is_complete: bool = True) -> None:
    """Send the archive of an import.  Raises SwarmError or UnansweredError."""

    async def generate() -> AsyncIterator[bytes]:
        for write in list_imported_writes(run):
            yield write.encode()
            await asyncio.sleep(0.2)
            if not is_complete:
                raise UnavailableError("the client is gone")

    request = Upload(method="POST", target="/", version=API, params={"id": run}, chunks=generate())
    await at(manager, lambda daemon: daemon.volumes.upload(request))


async def download_archive(manager: Machine, run: str) -> tuple[str, ...]:
    """The writes in the archive of an export.  Raises SwarmError or UnansweredError."""
    request = Request(method="GET", target="/", version=API, params={"id": run})
    writes = []

    async def download(daemon: Daemon) -> None:
        body = (await daemon.volumes.download(request)).body
        assert not isinstance(body, bytes)
        writes.extend([chunk.decode() async for chunk in body])

    await at(manager, download)
    return tuple(writes)


def list_imported_writes(run: str) -> tuple[str, ...]:
    """What `upload_archive` sends."""
    return tuple(f"{_IMPORTED} {run} {part}" for part in range(3))


def _list_homes(view: View, service: str) -> list[tuple[Node, str, int]]:
    """Each home of the service, with its label and its slot."""
    return [
        (node, label, int(label.rpartition(".")[2]))
        for node in view.nodes().values()
        for label in node.spec.labels
        if settings.home_service(label) == service
    ]


def _has_lease(view: View, name: str) -> bool:
    service = view.service_named(name)
    return service is None or settings.move_after(view.spec(service).labels) is not None


class DataClient:
    """Asks for operations on the slots of one service, cancels some, and breaks disks and storage."""

    def __init__(self, world: World, client: Client, service: str) -> None:
        self._world = world
        self._client = client
        self._service = service
        self._chance = Random(f"data {world.seed}")

    async def once(self) -> None:
        """Send one random request, or inject one fault. Raises SwarmError or UnansweredError."""
        world = self._world
        chance = self._chance
        managers = [
            machine
            for machine in world.live()
            if machine.manager and machine.daemon and machine.daemon.standing().is_manager
        ]
        if not managers:
            raise UnansweredError("no manager")
        manager = chance.choice(managers)
        assert manager.manager is not None
        view = manager.manager.store.view()
        roll = chance.random()
        if view.cluster is None or settings.BACKUP_TO not in view.cluster.spec.labels:
            await set_up_backups(self._client, manager)
        elif view.losses() and roll < 0.5:
            await self._end_loss(view, view.losses()[chance.choice(sorted(view.losses()))])
        elif roll > 0.6 and (absent := self._list_absent_homes(view)):
            await self._release(*chance.choice(absent))
        elif roll < 0.06:
            engine = chance.choice(world.machines).engine
            engine.is_full = True
            world.loop.call_later(4.0, setattr, engine, "is_full", False)
        elif roll < 0.1:
            world.storage.is_reachable = False
            world.loop.call_later(4.0, setattr, world.storage, "is_reachable", True)
        elif roll < 0.15 and (
            found := sorted(operation.run for operation in view.open_operations().values())
        ):
            await self._client.write("operation_cancel", "DELETE", chance.choice(found))
        elif roll > 0.9:
            self._start_foreign_writer()
        elif roll > 0.75:
            await self._copy_archive(manager)
        else:
            await self._client.write(
                "operation_create", "POST", "", json.dumps(self._build_request(view)).encode()
            )

    async def _copy_archive(self, manager: Machine) -> None:
        """Import or export an archive. Some imports break off."""
        action = self._chance.choice((Action.IMPORT, Action.EXPORT))
        slot = f"{self._service}.1"
        request = {"Action": action, "Slot": slot, "Volume": "/d", "Replace": True}
        await self._client.write("operation_create", "POST", "", json.dumps(request).encode())
        await asyncio.sleep(0.2)
        view = manager.manager.store.view() if manager.manager else View()
        if (operation := view.open_operations().get(f"{slot}/{action}")) is None:
            return
        if action is Action.IMPORT:
            await upload_archive(manager, operation.run, is_complete=self._chance.random() < 0.7)
        else:
            await download_archive(manager, operation.run)

    def _list_absent_homes(self, view: View) -> list[tuple[Node, str]]:
        """Return the homes that are not ready and that no lease will release, with their labels."""
        if _has_lease(view, self._service):
            return []
        homes = _list_homes(view, self._service)
        return [(node, label) for node, label, _ in homes if not node.is_ready]

    async def _release(self, node: Node, label: str) -> None:
        """Release a home with `node update --label-rm`. `node rm` is left to `operators`."""
        labels = {key: value for key, value in node.spec.labels.items() if key != label}
        spec = {"Labels": labels, "Role": node.spec.role, "Availability": node.spec.availability}
        body = json.dumps(spec).encode()
        version = str(node.meta.version)
        await self._client.write("node_update", "POST", node.id, body, version=version)

    async def _end_loss(self, view: View, loss: Loss) -> None:
        backup = find_newest_copy(view, (loss.service, loss.slot))
        if backup is None or self._chance.random() < 0.3:
            await self._client.write("loss_accept", "DELETE", loss.subject)
            return
        request = {
            "Action": "restore",
            "Slot": loss.subject,
            "Backup": backup.id,
            "Mode": backup.mode,
            "Mirror": backup.is_mirror,
            "IfLost": loss.awaits_restore,
        }
        await self._client.write("operation_create", "POST", "", json.dumps(request).encode())

    def _start_foreign_writer(self) -> None:
        """Start a foreign container on a task's volume, and crash the task. The next one must wait."""
        running = [
            (machine.engine, container.id)
            for machine in self._world.machines
            for container in machine.engine.containers.values()
            if container.status == "running" and container.name.startswith(f"{self._service}.")
        ]
        if not running:
            return
        engine, own = self._chance.choice(running)
        foreign = engine.add_foreign("foreign", engine.volumes_of(own)[0], {})
        engine.exited(own, 1)

        def remove() -> None:
            if foreign in engine.containers:
                engine.lose(foreign)

        self._world.loop.call_later(4.0, remove)

    def _build_request(self, view: View) -> dict[str, object]:
        slot = f"{self._service}.{self._chance.choice((1, 1, 2))}"
        roll = self._chance.random()
        last = view.operations().get(f"{slot}/{Action.BACKUP}")
        if roll < 0.3 and last and last.backup:
            return {
                "Action": "restore",
                "Slot": slot,
                "Backup": last.backup.id,
                "Mode": last.backup.mode,
            }
        if roll < 0.35 and view.mirrors():
            return {"Action": "restore", "Slot": slot, "Mirror": True}
        return {"Action": "backup" if roll < 0.5 else "move", "Slot": slot}


class DataChecks:
    """Follows the content of each slot's volume `VOLUME-SLOT`."""

    def __init__(self, world: World, service: str, volume: str) -> None:
        self._world = world
        self._service = service
        self._volume = volume
        #: For each slot, the writes that its next task must find, and the container that made the
        #: last.
        self._newest: dict[int, tuple[tuple[str, ...], str]] = {}
        #: For each slot, the dump that was restored since its last start.
        self._restored: dict[int, str] = {}
        self._view: View | None = None
        #: The slots and former homes where the slot was restored elsewhere while that home was
        #: down.
        self._given_up: set[tuple[int, str]] = set()
        #: For each slot that has lost its home and has not started since, whether it may start
        #: empty.
        self._lost: dict[int, bool] = {}
        #: For each slot, its writes at the times when its mirror's last three copies were recorded.
        self._copied: dict[int, list[tuple[str, ...]]] = {}
        #: For each slot that was restored from its mirror and has not started since, the writes
        #: that it must at least find.
        self._mirrored: dict[int, tuple[str, ...]] = {}
        #: the first write of each copy on which a slot has run
        self._origins: set[str] = set()

    def forget(self, slot: int) -> None:
        """Expect nothing of the slot's next start, because a user has chosen its data."""
        self._newest.pop(slot, None)
        self._restored.pop(slot, None)
        self._mirrored.pop(slot, None)

    def follow(self, before: View, view: View) -> list[Operation]:
        """Follow a new state, and return the moves, restores and imports that have just succeeded."""
        self._view = view
        ended = []
        self._follow_homes(before, view)
        self._follow_mirrors(before, view)
        for operation in view.operations().values():
            old = before.operations().get(operation.id)
            is_new = old is None or (old.run, old.phase) != (operation.run, operation.phase)
            if is_new and operation.has_ended:
                self._world.trace("operation", operation.title, operation.phase, operation.problem)
            if is_new and operation.phase is Phase.DONE and operation.action is Action.BACKUP:
                self._check_backup(before, operation)
            if (
                is_new
                and operation.phase is Phase.DONE
                and operation.action in (Action.MOVE, Action.RESTORE)
            ):
                ended.append(operation)
                self._check_lease(operation)
                if operation.reads_mirror:
                    self._given_up.add((operation.slot, operation.source))
                    self._lost.pop(operation.slot, None)
                    self._mirrored[operation.slot] = self._copied[operation.slot][0]
                    self._newest[operation.slot] = self._copied[operation.slot][-1], ""
                elif operation.backup:
                    self._mirrored.pop(operation.slot, None)
                    self._given_up.add((operation.slot, operation.source))
                    self._lost.pop(operation.slot, None)
                    contents = self._world.storage.contents[operation.backup.id]
                    (saved,) = (contents[name] for name in contents if not is_folder_name(name))
                    assert isinstance(saved, tuple)
                    self._newest[operation.slot] = self._select_own_writes(saved), ""
                    self._restored[operation.slot] = operation.backup.id
                self._given_up.discard((operation.slot, operation.node_id))
            if is_new and operation.phase is Phase.DONE and operation.action is Action.IMPORT:
                ended.append(operation)
                self.forget(operation.slot)
                self._lost.pop(operation.slot, None)
                self._newest[operation.slot] = list_imported_writes(operation.run), ""
        return ended

    def _follow_homes(self, before: View, view: View) -> None:
        for node, label, slot in _list_homes(before, self._service):
            later = view.node(node.id)
            loss = view.losses().get(label)
            if later is None:
                self._world.trace("home removed", slot)
                self._lost.setdefault(slot, not find_newest_copy(before, (self._service, slot)))
            elif label not in later.spec.labels and loss and loss.node_id == node.id:
                self._world.trace("home released", slot)
                self._lost[slot] = True
                if not _has_lease(view, self._service):
                    self._given_up.add((slot, node.id))
        self._given_up -= {(slot, node.id) for node, _, slot in _list_homes(view, self._service)}
        for loss in view.losses().values():
            if loss.is_accepted and loss.service == self._service:
                self._lost[loss.slot] = True

    def _follow_mirrors(self, before: View, view: View) -> None:
        for mirror in (
            candidate for candidate in view.mirrors().values() if candidate.service == self._service
        ):
            old = before.mirrors().get(mirror.id)
            # A slot that has gone on without its data is not mirrored.
            if mirror.copy and (old is None or old.copy != mirror.copy):
                earlier = self._copied.get(mirror.slot, []) if old and old.copy else []
                writes, _ = self._newest.get(mirror.slot, ((), ""))
                self._copied[mirror.slot] = [*(earlier or [(), ()]), writes][-3:]

    def _check_lease(self, restore: Operation) -> None:
        if restore.is_failover:
            self._world.trace("failed over", restore.subject, restore.reads_mirror)
            for machine in self._world.machines:
                if self._should_have_stopped(machine, restore.slot):
                    self._world.violate(
                        f"{restore.subject} fails over while {machine.name} runs it"
                    )

    def _check_backup(self, before: View, backup: Operation) -> None:
        label = settings.home_label(backup.service, backup.slot)
        if label in before.losses() and not backup.allows_empty:
            self._world.violate(f"{backup.subject} was saved without its data")

    def _may_start_on(self, slot: int, found: tuple[str, ...], newest: tuple[str, ...]) -> bool:
        least = self._mirrored.pop(slot, None)
        if not found and self._lost.get(slot):
            return True
        if least is not None:
            # The node may have a later copy than the leader has recorded.
            is_own = found[: len(newest)] == newest[: len(found)]
            return is_own and found[: len(least)] == least
        if found == newest or not found or slot not in self._lost:
            return found == newest
        # Its last home may have gone on writing after it was given up.
        return found[: len(newest)] == newest or found[0] not in self._origins

    def _select_own_writes(self, writes: tuple[str, ...]) -> tuple[str, ...]:
        """Return the writes without those of a scratch service."""
        return tuple(
            write
            for write in writes
            if f" {self._service}." in write or write.startswith(_IMPORTED)
        )

    def acted(self, machine: Machine, what: str, container: Container) -> None:
        """Check the start or the end of one of the service's containers."""
        slot = int(container.name.split(".")[1])
        writes = self._select_own_writes(
            machine.engine.directories.get(machine.engine.locate(f"{self._volume}-{slot}"), ())
        )
        if self._is_given_up(container, slot):
            return
        expected, writer = self._newest.get(slot, (None, ""))
        if what == "start":
            self._check_uploads(machine, container, slot)
            if expected is not None and not self._may_start_on(slot, writes[:-1], expected):
                self._world.violate(
                    f"{container.name} starts on {machine.name} with {len(writes) - 1} writes, and "
                    f"the newest copy has {len(expected)}"
                )
            self._lost.pop(slot, None)
            self._origins.update(writes[:1])
            for other in self._world.machines:
                if other is not machine and self._should_have_stopped(other, slot):
                    self._world.violate(
                        f"{container.name} starts while {other.name} runs slot {slot}"
                    )
        if what == "start" or writer == container.id:
            self._newest[slot] = writes, container.id

    def _check_uploads(self, machine: Machine, container: Container, slot: int) -> None:
        """Check that the first task after a restore finds the files that were saved beside the dump."""
        name = f"{UPLOADS}-{slot}"
        dump_id = self._restored.pop(slot, "")
        if not dump_id or name not in machine.engine.volumes_of(container.id):
            return
        storage = self._world.storage
        snapshots = [snapshot for listed in storage.snapshots.values() for snapshot in listed]
        files = index_files_by_dump(snapshots).get(dump_id)
        saved = storage.contents[files.id].get(name) if files else None
        found = self._select_own_writes(machine.engine.directories[machine.engine.locate(name)])[
            :-1
        ]
        if not isinstance(saved, tuple) or found != self._select_own_writes(saved):
            self._world.violate(f"{container.name} starts without the {name} of its backup")

    def _should_have_stopped(self, machine: Machine, slot: int) -> bool:
        """Whether the machine runs the slot, although its swarmd and engine could have stopped it."""
        troubled_at = max(machine.started_at, machine.engine.failed_at)
        if machine.daemon is None or self._world.loop.now - troubled_at < _RECENT_S:
            return False
        running = (
            container
            for container in machine.engine.containers.values()
            if container.status == "running"
        )
        own = (
            container
            for container in running
            if container.name.startswith(f"{self._service}.{slot}.")
        )
        return any(not self._is_given_up(item, slot) for item in own)

    def _is_given_up(self, container: Container, slot: int) -> bool:
        """Whether an operator has decided to go on without the container's node."""
        node_id = container.labels[NODE_ID_LABEL]
        is_removed = self._view is None or self._view.node(node_id) is None
        return is_removed or (slot, node_id) in self._given_up

    def unsettled(self, view: View) -> str:
        """Describe an unfinished operation, or a volume that one has left behind, or return ""."""
        for operation in view.open_operations().values():
            if operation.is_under_way:
                return f"the {operation.title} is {operation.phase}: {operation.problem}"
        for machine in self._world.machines:
            for volume in machine.engine.volumes.values():
                if OPERATION_LABEL in volume.labels:
                    return f"{machine.name} still has {volume.name}"
        return ""
