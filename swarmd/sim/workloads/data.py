"""Moves, backups and restores of the fleet's database, and their invariant.

The invariant: a slot has one writer, and that starts on the newest copy.  Only a restore, or the
loss of the slot's home, lets it start on other data.
"""

import base64
import json
from random import Random

from swarmd.api.message import Request
from swarmd.model import settings
from swarmd.model.labels import NODE_ID_LABEL
from swarmd.model.storage.operation import OPERATION_LABEL, Action, Operation, Phase
from swarmd.ports import Container
from swarmd.sim.checks.history import UnansweredError
from swarmd.sim.fakes.engine_state import volume_path
from swarmd.sim.workloads.client import API, Client, at
from swarmd.sim.world import Machine, World
from swarmd.store.view import View
from swarmd.volumes.repository import index_files_by_dump

LOCATION, SECRET = "s3:https://s3.test/backups", "store"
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


async def set_up_backups(client: Client, manager: Machine) -> None:
    """`secret create`, and `swarm update --backup-to`.  Raises SwarmError or UnansweredError."""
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


class DataClient:
    """Asks for operations on the slots of one service, cancels some, and breaks disks and storage."""

    def __init__(self, world: World, client: Client, service: str) -> None:
        self._world, self._client, self._service = world, client, service
        self._chance = Random(f"data {world.seed}")

    async def once(self) -> None:
        """Raises SwarmError or UnansweredError."""
        world, chance = self._world, self._chance
        managers = [
            one
            for one in world.live()
            if one.manager and one.daemon and one.daemon.standing().is_manager
        ]
        if not managers:
            raise UnansweredError("no manager")
        manager = chance.choice(managers)
        assert manager.manager is not None
        view, roll = manager.manager.store.view(), chance.random()
        if view.cluster is None or settings.BACKUP_TO not in view.cluster.spec.labels:
            await set_up_backups(self._client, manager)
        elif roll < 0.06:
            engine = chance.choice(world.machines).engine
            engine.is_full = True
            world.loop.call_later(4.0, setattr, engine, "is_full", False)
        elif roll < 0.1:
            world.storage.is_reachable = False
            world.loop.call_later(4.0, setattr, world.storage, "is_reachable", True)
        elif roll < 0.15 and (found := sorted(one.run for one in view.open_operations().values())):
            await self._client.write("operation_cancel", "DELETE", chance.choice(found))
        else:
            await self._client.write(
                "operation_create", "POST", "", json.dumps(self._request(view)).encode()
            )

    def _request(self, view: View) -> dict[str, object]:
        slot, roll = f"{self._service}.{self._chance.choice((1, 1, 2))}", self._chance.random()
        last = view.operations().get(f"{slot}/{Action.BACKUP}")
        if roll < 0.3 and last and last.backup:
            return {
                "Action": "restore",
                "Slot": slot,
                "Backup": last.backup.id,
                "Mode": last.backup.mode,
            }
        return {"Action": "backup" if roll < 0.5 else "move", "Slot": slot}


class DataChecks:
    """Follows the content of each slot's volume `VOLUME-SLOT`."""

    def __init__(self, world: World, service: str, volume: str) -> None:
        self._world, self._service, self._volume = world, service, volume
        #: slot → the writes that its next task must find, and who made the last
        self._newest: dict[int, tuple[tuple[str, ...], str]] = {}
        #: slot → the dump that was restored since its last start
        self._restored: dict[int, str] = {}
        self._view: View | None = None
        #: (slot, node): the slot was restored elsewhere while that home was down
        self._given_up: set[tuple[int, str]] = set()

    def forget(self, slot: int) -> None:
        """The slot has lost its home, and may start on anything."""
        self._newest.pop(slot, None)
        self._restored.pop(slot, None)

    def follow(self, before: View, view: View) -> list[Operation]:
        """Note the restores that have ended.  Returns them, with the moves."""
        self._view, ended = view, []
        for one in view.operations().values():
            old = before.operations().get(one.id)
            is_new = old is None or (old.run, old.phase) != (one.run, one.phase)
            if is_new and one.has_ended:
                self._world.trace("operation", one.title, one.phase, one.problem)
            if is_new and one.phase is Phase.DONE and one.action in (Action.MOVE, Action.RESTORE):
                ended.append(one)
                if one.backup:
                    self._given_up.add((one.slot, one.source))
                    (saved,) = self._world.storage.contents[one.backup.id].values()
                    assert isinstance(saved, tuple)
                    self._newest[one.slot] = self._own(saved), ""
                    self._restored[one.slot] = one.backup.id
                self._given_up.discard((one.slot, one.node_id))
        return ended

    def _own(self, writes: tuple[str, ...]) -> tuple[str, ...]:
        """Without those of a scratch service."""
        return tuple(one for one in writes if f" {self._service}." in one)

    def acted(self, machine: Machine, what: str, container: Container) -> None:
        """A container of the service was started, or has ended."""
        slot = int(container.name.split(".")[1])
        writes = self._own(
            machine.engine.directories.get(volume_path(f"{self._volume}-{slot}"), ())
        )
        if self._is_given_up(container, slot):
            return
        expected, writer = self._newest.get(slot, (None, ""))
        if what == "start":
            self._check_uploads(machine, container, slot)
            if expected is not None and writes[:-1] != expected:
                self._world.violate(
                    f"{container.name} starts on {machine.name} with {len(writes) - 1} writes, and "
                    f"the newest copy has {len(expected)}"
                )
            for other in self._world.machines:
                if other is not machine and self._should_have_stopped(other, slot):
                    self._world.violate(
                        f"{container.name} starts while {other.name} runs slot {slot}"
                    )
        if what == "start" or writer == container.id:
            self._newest[slot] = writes, container.id

    def _check_uploads(self, machine: Machine, container: Container, slot: int) -> None:
        """The first task after a restore finds the files that were saved beside the dump."""
        name, dump_id = f"{UPLOADS}-{slot}", self._restored.pop(slot, "")
        if not dump_id or name not in machine.engine.volumes_of(container.id):
            return
        storage = self._world.storage
        snapshots = [snapshot for listed in storage.snapshots.values() for snapshot in listed]
        files = index_files_by_dump(snapshots).get(dump_id)
        saved = storage.contents[files.id].get(name) if files else None
        found = self._own(machine.engine.directories[volume_path(name)])[:-1]
        if not isinstance(saved, tuple) or found != self._own(saved):
            self._world.violate(f"{container.name} starts without the {name} of its backup")

    def _should_have_stopped(self, machine: Machine, slot: int) -> bool:
        """Whether it runs the slot, although its swarmd and its engine could have stopped that."""
        troubled_at = max(machine.started_at, machine.engine.failed_at)
        if machine.daemon is None or self._world.loop.now - troubled_at < _RECENT_S:
            return False
        running = (one for one in machine.engine.containers.values() if one.status == "running")
        own = (one for one in running if one.name.startswith(f"{self._service}.{slot}."))
        return any(not self._is_given_up(one, slot) for one in own)

    def _is_given_up(self, container: Container, slot: int) -> bool:
        """Whether an operator has decided to go on without the container's node."""
        node_id = container.labels[NODE_ID_LABEL]
        is_removed = self._view is None or self._view.node(node_id) is None
        return is_removed or (slot, node_id) in self._given_up

    def unsettled(self, view: View) -> str:
        """An operation that has not ended, or a volume that one has left; empty if there is none."""
        for one in view.open_operations().values():
            if one.is_under_way:
                return f"the {one.title} is {one.phase}: {one.problem}"
        for machine in self._world.machines:
            for volume in machine.engine.volumes.values():
                if OPERATION_LABEL in volume.labels:
                    return f"{machine.name} still has {volume.name}"
        return ""
