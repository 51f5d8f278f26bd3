"""The backups of the state have the built images and the folders, so a rebuild needs no sources."""

import asyncio
import hashlib
import json
import shutil
from pathlib import Path
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from swarmd.agent.actions import Pull
from swarmd.artifacts.backups import LISTING_TTL_S
from swarmd.artifacts.folders import FolderArchives
from swarmd.artifacts.needs import Artifact, ArtifactKind, index_artifacts, list_needs
from swarmd.config import AgentConfig
from swarmd.errors import NotPermittedError, UnavailableError
from swarmd.model.storage.operation import Action, Operation, Phase, operation_id
from swarmd.peers import methods
from swarmd.ports.trees import Entry, EntryKind
from swarmd.sim.fakes.engine import SimEngine
from swarmd.sim.fakes.engine_state import volume_path
from swarmd.sim.fakes.trees import open_tree
from swarmd.sim.fakes.volumes import SimArchive
from swarmd.sim.workloads.client import Client, answer
from swarmd.sim.workloads.data import LOCATION, set_up_backups
from swarmd.sim.world import Machine
from swarmd.volumes import schedule
from swarmd.volumes.ancestry import read_mark
from swarmd.wire.packed import pack
from tests.unit.advice.conftest import Site
from tests.unit.agent.helpers.folder_store import SQLITE, write

pytestmark = pytest.mark.slow

REPOSITORY = f"{LOCATION}/swarm"
BASE = b"base" * 100_000
VOLUME = "blog_dir.conf"
SECOND = 10**9


class Blog:
    """A built service with a folder, and without a backup of its own, on the worker h2."""

    def __init__(self, site: Site) -> None:
        self.site = site
        self.user = site.user
        self.storage = site.world.storage
        self.manager, self.worker, self.spare = site.world.machines
        self.complete = site.swarm.loop.run_until_complete

    def run(self, command: str, code: int = 0) -> str:
        ran = self.user.run(self.manager, command)
        assert ran.code == code, ran
        return ran.out + ran.err

    def deploy(self, release: str) -> str:
        """Returns the image."""
        shipping = Client(self.site.world).ship(
            "blog", "app", BASE, release.encode(), manager=self.manager
        )
        image = self.complete(shipping)
        placement = {"constraints": ["node.role==worker"]}
        app = {
            "image": image,
            "volumes": ["./conf:/conf"],
            "restart": "always",
            "deploy": {"placement": placement},
        }
        Path("compose.yaml").write_text(json.dumps({"name": "blog", "services": {"app": app}}))
        write(Path("conf"), {"release": release, "same": "always"})
        self.run("swarmd up --pull missing")
        return image

    def find_last(self, action: Action) -> Operation | None:
        return self.manager.daemon.view().operations().get(operation_id("", 0, action))

    def back_up(self) -> Operation:
        """Make the state's backup due, and wait for it and for a prune."""
        earlier = self.find_last(Action.BACKUP)
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(schedule, "_DAY", 50 * SECOND)
            if earlier is None:
                self.complete(set_up_backups(Client(self.site.world), self.manager))
            self.user.wait_until(lambda: self._has_ended(Action.BACKUP, earlier), 200)
        self.user.wait(10)
        return self.find_last(Action.BACKUP)

    def _has_ended(self, action: Action, earlier: Operation | None) -> bool:
        last = self.find_last(action)
        return bool(last and last.has_ended and last.run != (earlier and earlier.run))

    def prune(self, phase: Phase = Phase.DONE) -> None:
        earlier = self.find_last(Action.PRUNE)
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(
                schedule, "_needs_prune", lambda *_: self.find_last(Action.PRUNE) == earlier
            )
            self.user.wait_until(lambda: self._has_ended(Action.PRUNE, earlier), 200)
        self.user.wait(10)
        assert self.find_last(Action.PRUNE).phase is phase

    def list_saved(self, kind: ArtifactKind) -> list[str]:
        found = index_artifacts(self.storage.snapshots[REPOSITORY])
        return sorted(artifact.name for artifact in found if artifact.kind is kind)

    def forget_image(self, image: str) -> None:
        for machine in self.site.world.machines:
            machine.engine.images.discard(image)

    def lose_all_hosts(self) -> list[str]:
        """Returns the ids of the nodes.  The manager's host comes back empty."""
        lost = [self.manager.node_id, self.worker.node_id]
        self.site.stop(self.worker, power=True)
        self.site.erase_state(self.manager)
        self.manager.engine.images.clear()
        shutil.rmtree("conf")
        return lost

    def rebuild(self, code: int = 0) -> str:
        """The steps of docs/reference/backups.md.  Returns what `swarmd restore` has said."""
        lost = self.lose_all_hosts()
        said = self.run(f"swarmd restore --from {LOCATION} --secret-file store.env", code)
        self.site.join(self.spare, self.manager, "worker")
        for node_id in lost:
            self.site.wait_until_down(self.manager, node_id)
            self.run(f"swarmd node rm --force {node_id}")
        return said

    def read_release(self, host: Machine, within_s: float = 60) -> tuple[list[str], dict[str, str]]:
        """The images that run there, and the folder's files."""

        def list_images() -> list[str]:
            view = self.manager.daemon.view()
            tasks = view.tasks_on(host.node_id).values()
            return [view.spec_of(task).image for task in tasks if task.is_running]

        self.user.wait_until(lambda: bool(list_images()), within_s)
        tree = open_tree(host.engine, volume_path(VOLUME))
        return list_images(), {name: tree.read(name, 99).decode() for name in tree.list_names()}


@pytest.fixture
def blog(site: Site, monkeypatch: pytest.MonkeyPatch) -> Blog:
    monkeypatch.chdir(site.folder)
    monkeypatch.setenv("DOCKER_CONFIG", str(site.folder))
    Path("store.env").write_text("a password that is long enough")
    for machine in site.world.machines:
        machine.engine.missed_events = 0
    site.join(site.swarm.second, site.swarm.first, "worker")
    site.user.wait(3)
    archive = SimArchive(site.swarm.first.engine, lambda: True, site.world.storage)
    monkeypatch.setattr("swarmd.cli.commands.rebuild.Restic", lambda: archive)
    in_simulation = SimpleNamespace(run=site.swarm.loop.run_until_complete)
    monkeypatch.setattr("swarmd.cli.commands.rebuild.asyncio", in_simulation)
    return Blog(site)


def test_a_rebuild_and_then_a_rollback_need_no_sources(blog: Blog) -> None:
    first = blog.deploy("1")
    second = blog.deploy("2")
    assert blog.back_up().phase is Phase.DONE
    blog.rebuild()
    assert blog.read_release(blog.spare) == ([second], {"release": "2", "same": "always"})
    assert first not in blog.manager.engine.images
    blog.run("swarmd stack rollback --detach=false blog")
    assert blog.read_release(blog.spare) == ([first], {"release": "1", "same": "always"})
    assert sorted(blog.spare.engine.volumes) == [VOLUME, f"{VOLUME}..sent"]


@pytest.mark.parametrize("are_marked", [True, False])
def test_a_recovered_swarm_takes_its_artifacts_for_no_twins(blog: Blog, are_marked: bool) -> None:
    blog.deploy("1")
    blog.back_up()
    blog.run("swarmd swarm init --force-new-cluster")
    blog.user.wait(20)
    blog.deploy("2")
    blog.back_up()
    listed = blog.storage.snapshots[REPOSITORY]
    assert all(map(read_mark, listed))
    for number, snapshot in enumerate(listed):
        if snapshot.host != "swarm" and not are_marked:
            tags = tuple(tag for tag in snapshot.tags if not tag.startswith("writer="))
            listed[number] = replace(snapshot, tags=tags)
    assert blog.back_up().backup.twin_at == 0
    assert "another swarm" not in blog.user.run(blog.manager, "swarmd status").out


def test_a_prune_spares_the_artifacts_that_a_twin_needs_or_has_just_saved(blog: Blog) -> None:
    image = blog.deploy("1")
    blog.back_up()
    listed = blog.storage.snapshots[REPOSITORY]
    state = listed[-1]
    own = f"writer={read_mark(state)}"
    twin = f"{own}1"
    for name, mark in (("shared", own), ("unneeded", own), ("fresh", twin)):
        listed.append(replace(state, id=name, host="image", tags=(f"name={name}", mark)))
    needs_tag = Artifact(ArtifactKind.IMAGE, "shared").needs_tag
    listed.append(replace(state, id="f" * 64, tags=("mode=dump", twin, needs_tag)))
    blog.prune()
    assert blog.list_saved(ArtifactKind.IMAGE) == sorted([image, "shared", "fresh"])


def test_a_rebuild_brings_the_files_that_a_volume_had_before_its_first_version(blog: Blog) -> None:
    """A folder with a database is copied as a whole, so its store has none of the files."""
    write(Path("conf"), {"app.db": SQLITE, "edited": "by the project", "twin": "always"})
    image = blog.deploy("1")
    tree = open_tree(blog.worker.engine, volume_path(VOLUME))
    # The simulated import unpacks no files.
    for name, text in {"release": "1", "same": "always", "edited": "by the application"}.items():
        tree.stage(name, text.encode())
        tree.put(name, Entry(EntryKind.FILE))
    assert blog.back_up().phase is Phase.DONE
    assert f"had changed 1 of the files for volume {VOLUME}" in blog.rebuild()
    files = {"release": "1", "same": "always", "twin": "always"}
    assert blog.read_release(blog.spare) == ([image], files)
    write(Path("conf"), files := {**files, "edited": "by the project"})
    blog.run("swarmd up --pull missing")
    assert blog.read_release(blog.spare) == ([image], files)


def test_a_download_may_take_longer_than_the_start_of_a_task(blog: Blog) -> None:
    write(Path("conf"), {"large": "x" * (3 << 20)})
    blog.deploy("1")
    blog.back_up()
    blog.manager.engine.copy_s = 40
    blog.rebuild()
    began = blog.site.swarm.loop.now
    assert "large" in blog.read_release(blog.spare, within_s=900)[1]
    assert blog.site.swarm.loop.now - began > AgentConfig().call_s
    store = open_tree(blog.spare.engine, volume_path(f"{VOLUME}..sent"))
    assert hashlib.sha256(b"x" * (3 << 20)).hexdigest() in store.list_names()


def test_what_is_saved_is_not_read_again(blog: Blog, monkeypatch: pytest.MonkeyPatch) -> None:
    blog.deploy("1")
    blog.back_up()
    before = len(blog.storage.snapshots[REPOSITORY])
    monkeypatch.delattr(SimEngine, "save_image")
    blog.site.stop(blog.worker, power=True)
    assert blog.back_up().phase is Phase.DONE
    assert [snapshot.host for snapshot in blog.storage.snapshots[REPOSITORY][before:]] == ["swarm"]


def test_a_leader_without_the_image_copies_it_first(
    blog: Blog, monkeypatch: pytest.MonkeyPatch
) -> None:
    image = blog.deploy("1")
    monkeypatch.setattr("swarmd.images.keeping.Keeping.spread", lambda *_: asyncio.sleep(0, {}))
    blog.manager.engine.images.discard(image)
    assert blog.back_up().phase is Phase.DONE
    assert blog.list_saved(ArtifactKind.IMAGE) == [image]


def test_a_prune_keeps_what_a_kept_state_needs(blog: Blog, monkeypatch: pytest.MonkeyPatch) -> None:
    first = blog.deploy("1")
    blog.back_up()
    second = blog.deploy("2")
    # As if the first revision had expired.

    monkeypatch.setattr(
        "swarmd.artifacts.backups.list_needs",
        lambda view: [n for n in list_needs(view) if n.services],
    )
    kept = blog.back_up().backup.id
    blog.prune()
    assert blog.list_saved(ArtifactKind.IMAGE) == sorted([first, second])
    assert len(blog.list_saved(ArtifactKind.FOLDER)) == 2
    snapshots = blog.storage.snapshots[REPOSITORY]
    snapshots[:] = [found for found in snapshots if found.host != "swarm" or found.id == kept]
    blog.prune()
    assert blog.list_saved(ArtifactKind.IMAGE) == [second]
    assert len(blog.list_saved(ArtifactKind.FOLDER)) == 1


def test_a_missing_image_is_a_problem_until_it_is_deployed_again(
    blog: Blog, monkeypatch: pytest.MonkeyPatch
) -> None:
    image = blog.deploy("1")
    blog.forget_image(image)
    failed = blog.back_up()
    assert (failed.phase, failed.backup.id) == (
        Phase.FAILED,
        blog.storage.snapshots[REPOSITORY][-1].id,
    )
    assert blog.find_last(Action.PRUNE).phase is Phase.DONE
    said = " ".join(blog.user.run(blog.manager, "swarmd status").out.split())
    assert "the state is saved, but not image app:" in said
    assert "of blog_app (no node that answers has it)" in said
    blog.deploy("1")
    monkeypatch.setattr(schedule, "RETRY", SECOND)
    blog.user.wait_until(lambda: blog.find_last(Action.BACKUP).phase is Phase.DONE, 100)
    assert blog.list_saved(ArtifactKind.IMAGE) == [image]
    assert "Nothing is wrong" in blog.run("swarmd status")


def test_a_damaged_export_is_not_saved_and_the_rebuild_names_it(blog: Blog) -> None:
    image = blog.deploy("1")
    blog.manager.engine.built[image] = (*blog.manager.engine.built[image][:-1], b"damaged")
    assert "the archive lacks the layer" in blog.back_up().problem
    assert blog.list_saved(ArtifactKind.IMAGE) == []
    assert "the backups lack image app:" in blog.rebuild(code=1)


def test_what_only_a_rollback_needs_is_no_problem(blog: Blog) -> None:
    first = blog.deploy("1")
    _ = blog.deploy("2")
    blog.forget_image(first)
    done = blog.back_up()
    assert done.phase is Phase.DONE
    assert [warning.partition(":")[0] for warning in done.warnings] == [
        "a rollback may need image app"
    ]
    assert "no node that answers has the image" in blog.run("swarmd stack rollback blog", 1)


def test_a_folder_on_a_node_that_is_down_is_a_problem(blog: Blog) -> None:
    blog.deploy("1")
    blog.site.lose(blog.worker)
    assert f"the files for volume {VOLUME} of blog_app (h2 is down)" in blog.back_up().problem


def test_a_task_says_why_the_backups_cannot_be_read_and_starts_when_they_can(blog: Blog) -> None:
    image = blog.deploy("1")
    blog.back_up()
    blog.run("swarmd service scale blog_app=0")
    blog.storage.is_reachable = False
    blog.forget_image(image)
    blog.run("swarmd service scale -d blog_app=1")
    blog.user.wait(LISTING_TTL_S)
    assert "cannot be reached" in blog.run("swarmd service ps --no-trunc blog_app")
    blog.storage.is_reachable = True
    assert blog.read_release(blog.worker)[0] == [image]


def test_only_a_node_with_a_task_gets_an_image_or_a_folder(blog: Blog) -> None:
    image = blog.deploy("1")
    blog.back_up()
    blog.site.join(blog.spare, blog.manager, "worker")
    service = blog.manager.daemon.view().service_named("blog_app")
    pull = pack(Pull(image=image, version=(service.id, service.spec_version)))
    folder = pack(blog.list_saved(ArtifactKind.FOLDER)[0].split("/"))

    async def ask(caller: Machine, callee: Machine, method: str) -> object:
        link = await caller.daemon.node.peers.to(f"{callee.host.address}:2377")
        if method == methods.RESTORE_IMAGE:
            return await link.call(method, pull, timeout_s=60)
        return [item async for item in link.stream(method, folder)]

    def call(caller: Machine, callee: Machine, method: str) -> object:
        return blog.complete(answer(caller, ask(caller, callee, method)))

    for callee, method in (
        (blog.manager, methods.RESTORE_IMAGE),
        (blog.manager, methods.RESTORE_FOLDER),
        (blog.worker, methods.SEND_FOLDER),
    ):
        assert call(blog.worker if callee is blog.manager else blog.manager, callee, method)
        with pytest.raises(NotPermittedError):
            call(blog.spare, callee, method)


def test_an_unreadable_state_stops_prunes_and_is_skipped_only_on_request(blog: Blog) -> None:
    blog.deploy("1")
    blog.storage.unreadable.add(blog.back_up().backup.id)
    assert blog.back_up().phase is Phase.DONE
    blog.prune(Phase.FAILED)
    assert "cannot be read" in blog.find_last(Action.PRUNE).problem
    blog.lose_all_hosts()
    command = f"swarmd restore --from {LOCATION} --secret-file store.env"
    assert "add `--at 0s`" in blog.run(command, 1)
    assert "WARNING: a snapshot" in blog.run(f"{command} --at 0s")


def test_a_home_that_never_ends_delays_the_state_once(
    blog: Blog, monkeypatch: pytest.MonkeyPatch
) -> None:
    asked = []

    async def trickle(_archives, _name, version):
        asked.append(version)
        while True:
            yield await asyncio.sleep(1, pack(0))

    blog.deploy("1")
    blog.deploy("2")
    monkeypatch.setattr(FolderArchives, "pack", trickle)
    monkeypatch.setattr("swarmd.artifacts.backups._FOLDER_TIMEOUT_S", 20)
    failed = blog.back_up()
    assert "h2 has stopped sending, or took over an hour" in failed.problem
    assert (failed.backup.id, len(asked)) == (blog.storage.snapshots[REPOSITORY][-1].id, 1)


def test_a_node_that_stops_reading_holds_one_reader_and_not_for_long(
    blog: Blog, monkeypatch: pytest.MonkeyPatch
) -> None:
    readers = []

    async def stream(_archive, _repository, snapshot_id):
        readers.append(snapshot_id)
        try:
            while True:
                yield bytes(256 << 10)
        finally:
            readers.pop()

    async def stall() -> list[int]:
        link = await blog.worker.daemon.node.peers.to(f"{blog.manager.host.address}:2377")
        folder = pack(blog.list_saved(ArtifactKind.FOLDER)[0].split("/"))
        streams = [link.stream(methods.RESTORE_FOLDER, folder) for _ in range(2)]
        counts = []
        for items in streams:
            await anext(items)
        for _ in range(3):
            await asyncio.sleep(8)
            counts.append(len(readers))
        for items in streams:
            with pytest.raises(UnavailableError, match="stopped reading"):
                _ = [item async for item in items]
        return counts

    blog.deploy("1")
    blog.back_up()
    monkeypatch.setattr(SimArchive, "stream", stream)
    monkeypatch.setattr("swarmd.artifacts.backups.SILENCE_TIMEOUT_S", 10)
    assert blog.complete(answer(blog.worker, stall())) == [1, 1, 0]


def test_each_service_with_an_unsaved_image_is_named(blog: Blog) -> None:
    first = blog.deploy("1")
    second = blog.deploy("2")
    blog.run(f"swarmd service create -d --replicas 0 --no-resolve-image --name other {first}")
    blog.forget_image(first)
    blog.forget_image(second)
    assert {"blog_app", "other"} <= set(blog.back_up().problem.split())
