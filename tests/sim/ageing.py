"""A swarm of three managers that gets one release after another, and counts of all that it keeps."""

import contextlib
import json
from collections import Counter, deque
from collections.abc import Iterator, Mapping
from pathlib import Path
from random import Random

import pytest
from msgspec.structs import replace

from swarmd.images import prune
from swarmd.model.spec import SECOND
from swarmd.ports import Container, DiskSpace
from swarmd.ports.volumes import Repository, Snapshot
from swarmd.sim.fakes.engine_state import SCRIPT, fate_of, volume_path
from swarmd.sim.fakes.meters import IdleMeters
from swarmd.sim.fakes.volumes import SimArchive
from swarmd.sim.workloads.client import Client
from swarmd.sim.workloads.data import set_up_backups
from swarmd.sim.world import RAFT, Machine
from swarmd.store.view import View
from tests.advice import Terminal, terminal
from tests.unit.daemon.swarm import CalmSwarm

_RELEASES_A_DAY = 5
#: What a disk has, and what each built image takes of it.
DISK_BYTES = 40 * 10**9
IMAGE_BYTES = 300 * 10**6
_LAYER_BYTES = 20_000
#: Raft's heartbeats would take most of the CPU time.
_SLOW_RAFT = replace(RAFT, heartbeat_s=1.0, election_min_s=5.0, election_max_s=10.0, turn_s=0.3)
_DATABASE = {"swarmd.mirror": "10s", "swarmd.failover-max-loss": "24h"}
_BACKUP = {"swarmd.backup": "@hourly", "swarmd.backup-mode": "live"}
_JOB = {"swarmd.schedule": "@hourly", "swarmd.catch-up": "yes"}


class Site:
    """The stack `shop` has a routed web app, a mirrored database with backups, and a job."""

    def __init__(self, user: Terminal, folder: Path, other_bytes: int) -> None:
        self.user = user
        self.world = user.swarm.world
        self._folder = folder
        self._other_bytes = other_bytes
        self._client = Client(self.world)
        self._run = user.swarm.loop.run_until_complete
        #: how many releases, previews, runs of the job and backups there were
        self.done = Counter[str]()
        self.world.on_act = self._count_run

    def _count_run(self, _host: Machine, act: str, container: Container) -> None:
        self.done["runs"] += act == "exit" and fate_of(container) == SCRIPT

    def ok(self, command: str) -> str:
        return self.user.ok(self.user.swarm.second, f"swarmd {command}")

    def measure_disk(self, host: Machine) -> DiskSpace:
        images = len(host.engine.images & host.engine.built.keys())
        disk = host.host.disk
        files = map(len, (*(file.seen for file in disk.files.values()), *disk.logs.values()))
        used = self._other_bytes + images * IMAGE_BYTES + sum(files)
        return DiskSpace(used_bytes=used, total_bytes=DISK_BYTES)

    def release(self, *, has_preview: bool) -> None:
        """Skip the hours until the next release, and make it.  A preview ends the one before."""
        self.done["releases"] += 1
        number = self.done["releases"]
        for host in self.world.machines:
            clock = host.host.clock
            clock.set_wall(number * 86_400 / _RELEASES_A_DAY)
            host.manager.store.time.set(clock.wall(), clock.monotonic())
            host.manager.timekeeper._readings = ()
        self.user.wait(1)
        job = {"image": SCRIPT, "deploy": {"mode": "replicated-job", "labels": _JOB}}
        self._up("shop", "", _DATABASE | _BACKUP, job=job)
        if has_preview:
            self.end_preview()
            self.done["previews"] += 1
            self._up(f"pr-{self.done['previews']}", "--ttl 3d", _DATABASE)
        self.user.wait_until(lambda: min(self.done["runs"], self.done["backups"]) >= number - 1)
        self.user.wait_until(self._is_released)
        self._forget_records()

    def end_preview(self) -> None:
        if number := self.done["previews"]:
            self.ok(f"stack ttl pr-{number} 1s")

    def _is_released(self) -> bool:
        status = self.user.swarm.second.daemon.view().service_named("shop_web").update_status
        return status is None or status.state == "completed"

    def _up(self, stack: str, flags: str, db_labels: Mapping[str, str], **more: object) -> None:
        layer = Random(f"{stack} {self.done['releases']}").randbytes(_LAYER_BYTES)
        image = self._run(self._client.ship(stack, "web", layer))
        deploy = {
            "labels": {"swarmd.route": f"{stack}.test:80"},
            "update_config": {"monitor": "1s"},
        }
        db = {"image": "busybox", "volumes": ["data:/data"], "deploy": {"labels": db_labels}}
        services = {"web": {"image": image, "deploy": deploy}, "db": db, **more}
        file = self._folder / "compose.yaml"
        file.write_text(json.dumps({"services": services, "volumes": {"data": {}}}))
        self.ok(f"up -d -p {stack} -f {file} {flags}")

    def _forget_records(self) -> None:
        """Drop what the simulator notes for its own checks, which would pass for a leak."""
        for engine in (host.engine for host in self.world.machines):
            paths = set(map(volume_path, engine.volumes))
            engine.built = {k: blobs for k, blobs in engine.built.items() if k in engine.images}
            for notes in (engine.loaded, engine.starts, engine.killed_at, engine.sent_snapshots):
                notes.clear()
            engine.stamps = {k: stamp for k, stamp in engine.stamps.items() if k in paths}
        self.world.servers._answered.clear()
        storage = self.world.storage
        kept = (snapshot.id for listed in storage.snapshots.values() for snapshot in listed)
        storage.contents = {key: storage.contents[key] for key in kept}

    def count_all(self, skipped: tuple[str, ...] = ()) -> Counter[str]:
        """The items in the daemons' collections by their attribute, and what the hosts have."""
        counts = Counter[str]()
        seen = {}
        machines = self.world.machines
        counts["backups"] = sum(map(len, self.world.storage.snapshots.values()))
        for host in machines:
            for name, file in host.host.disk.files.items():
                counts[f"files in {name.partition('/')[0]}"] += 1
                counts[f"bytes in {name.partition('/')[0]}"] += len(file.seen)
            counts["kept logs"] += len(host.host.disk.logs)
            for kind in ("containers", "networks", "volumes", "directories", "images"):
                counts[kind] += len(getattr(host.engine, kind))
        pending = deque[tuple[str, object]](("daemon", host.daemon) for host in machines)
        while pending:
            owner, value = pending.popleft()
            if id(value) in seen or owner.startswith(skipped):
                continue
            seen[id(value)] = value
            if isinstance(value, dict | list | set | frozenset | tuple | deque):
                counts[owner] += len(value)
                items = value.values() if isinstance(value, Mapping) else value
                pending += ((owner, item) for item in items)
            else:
                pending += _list_parts(value)
        return Counter({key: n for key, n in counts.items() if not key.startswith(skipped)})


def _list_parts(value: object) -> Iterator[tuple[str, object]]:
    kind = View if isinstance(value, View) else type(value)  # views share their tables
    if kind.__module__.startswith("swarmd.") and not kind.__module__.startswith("swarmd.sim."):
        for name in getattr(value, "__struct_fields__", None) or getattr(value, "__dict__", ()):
            yield f"{kind.__module__}.{kind.__name__}.{name}", getattr(value, name)


@contextlib.contextmanager
def open_site(folder: Path, other_bytes: int) -> Iterator[Site]:
    """`other_bytes` of each disk are not swarmd's."""

    async def disk(meters: IdleMeters, _path: str) -> DiskSpace:
        hosts = swarm.world.machines
        return site.measure_disk(next(h for h in hosts if h.daemon._ports.meters is meters))

    async def save(*args, **keywords) -> Snapshot:
        saved = await save_before(*args, **keywords)
        site.done["backups"] += bool(saved.volumes)
        return saved

    async def forget(_: SimArchive, where: Repository, host: str, keep: Mapping[str, int]) -> None:
        listed = swarm.world.storage.snapshots[where.location]
        for snapshot in [one for one in listed if one.host == host][: -sum(keep.values())]:
            listed.remove(snapshot)

    swarm = CalmSwarm(1)
    swarm.world.raft = _SLOW_RAFT
    save_before = SimArchive.save
    run = swarm.loop.run_until_complete
    with contextlib.ExitStack() as stack:
        stack.callback(swarm.end)
        patch = stack.enter_context(pytest.MonkeyPatch.context())
        site = Site(stack.enter_context(terminal(swarm)), folder, other_bytes)
        patch.setenv("DOCKER_CONFIG", str(folder))
        # No timer notices the skipped hours.
        patch.setattr(prune, "PERIOD_S", 5)
        patch.setattr("swarmd.manager.stack_expiry._MAX_RETRY_INTERVAL_S", 5)
        patch.setattr("swarmd.volumes.loop._MINUTE", SECOND)
        patch.setattr(SimArchive, "save", save)
        patch.setattr(IdleMeters, "disk", disk)
        patch.setattr(SimArchive, "prune", forget)
        for host in swarm.world.machines:
            host.engine.has_pool = True
        run(swarm.found())
        run(swarm.of_managers())
        site.user.wait(2)
        run(set_up_backups(Client(swarm.world), swarm.first))
        yield site
