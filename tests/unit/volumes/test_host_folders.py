"""A slot's folders of the host move with it, and are in its backups, on simulated hosts."""

import asyncio
import json

import pytest
from msgspec.structs import replace

from swarmd.errors import SwarmError
from swarmd.model import settings
from swarmd.model.storage.operation import Phase
from swarmd.model.storage.volumes import DUMP_COVERS
from swarmd.ports.engine import Writer
from swarmd.sim.fakes.engine import SimEngine
from swarmd.sim.fakes.volumes import SimVolumeFiles
from swarmd.sim.world import Machine
from swarmd.volumes.host_folders import HostFolders
from tests.unit.volumes.scene import DUMPS, Scene

pytestmark = pytest.mark.slow

FOLDER = "/srv/uploads"
UPLOAD = ("an upload",)


async def bind(
    scene: Scene, *paths: str, labels: dict[str, str] | None = None, has_volume: bool = True
) -> None:
    """Let the slot write to these paths, of which `FOLDER` has an upload."""
    scene.home.engine.directories[FOLDER] = UPLOAD
    spec = json.loads(scene.spec(labels or {}))
    container = spec["TaskTemplate"]["ContainerSpec"]
    binds = [{"Type": "bind", "Source": path, "Target": f"/mnt{path}"} for path in paths]
    container["Mounts"] = [*(container["Mounts"] if has_volume else ()), *binds]
    if not has_volume:
        scene.world.on_act = lambda *_: None
        scene.checks.follow = lambda *_: []
    version = await scene.client.version("service_inspect", "db")
    body = json.dumps(spec).encode()
    await scene.client.write("service_update", "POST", "db", body, version=version)
    await asyncio.sleep(10)
    await scene.runs_on(scene.home)


def list_folders(machine: Machine) -> dict[str, tuple[str, ...]]:
    """What the host has at and beside the folder, with a set-aside copy's time left out."""
    found = machine.engine.directories.items()
    return {path.partition("-2")[0]: files for path, files in found if path.startswith("/srv")}


@pytest.mark.parametrize("has_volume", [True, False])
def test_a_drain_takes_the_folder_along_but_no_socket_or_shared_path(has_volume: bool) -> None:
    scene = Scene()

    async def story() -> None:
        others = ("/var/run/app.sock", "/var/log", "/nfs/media", f"{FOLDER}/inner")
        await bind(scene, FOLDER, *others, has_volume=has_volume)
        scene.home.engine.directories["/nfs/media"] = ("a film",)
        scene.other.engine.copy_s = 3
        await scene.set_node(scene.home, Availability="drain")
        await scene.reaches("move", Phase.STOPPING)
        scene.home.engine.directories[FOLDER] += ("the last one",)
        await scene.runs_on(scene.other)
        await asyncio.sleep(2)
        assert scene.last("move").folders == ("/nfs/media", FOLDER)
        assert list_folders(scene.other) == {FOLDER: (*UPLOAD, "the last one")}
        assert list_folders(scene.home) == list_folders(scene.other)
        assert "/nfs/media" not in scene.other.engine.directories

    scene.play(story)


def start_writer(machine: Machine, monkeypatch: pytest.MonkeyPatch) -> None:
    """Let the host's engine list a container outside the swarm that writes to the folder."""
    original = SimEngine.list_writers
    stranger = Writer(id="stranger", name="stranger", sources=(FOLDER,))

    async def list_writers(engine: SimEngine, cluster_id: str, **options: bool) -> list[Writer]:
        writers = list(await original(engine, cluster_id, **options))
        return [*writers, stranger] if engine._state is machine.engine else writers

    monkeypatch.setattr(SimEngine, "list_writers", list_writers)


def test_a_move_copies_over_no_file_and_accepts_the_same_files() -> None:
    scene = Scene()

    async def story() -> None:
        await bind(scene, FOLDER)
        scene.other.engine.directories[FOLDER] = ("somebody else's",)
        refused = await scene.outcome("move")
        assert f"{FOLDER} has other files already" in refused.problem
        assert not refused.has_stopped
        assert list_folders(scene.other) == {FOLDER: ("somebody else's",)}
        scene.other.engine.directories[FOLDER] = UPLOAD
        assert (await scene.outcome("move")).phase is Phase.DONE
        assert list_folders(scene.other) == {FOLDER: UPLOAD}

    scene.play(story)


def test_files_that_appear_during_the_move_end_it() -> None:
    scene = Scene()

    async def story() -> None:
        await bind(scene, FOLDER)
        await scene.ask("move")
        await scene.reaches("move", Phase.STOPPING)
        scene.other.engine.directories[FOLDER] = ("somebody else's",)
        assert "has other files" in (await scene.reaches("move", Phase.FAILED)).problem
        await scene.runs_on(scene.home)
        await asyncio.sleep(2)
        assert list_folders(scene.other) == {FOLDER: ("somebody else's",)}

    scene.play(story)


def test_a_move_back_sets_the_former_copy_aside() -> None:
    scene = Scene()

    async def story() -> None:
        await bind(scene, FOLDER)
        await scene.outcome("move")
        await scene.runs_on(scene.other)
        scene.other.engine.directories[FOLDER] += ("a newer one",)
        back = await scene.outcome("move")
        assert f"had before are now in {FOLDER}-before-" in back.warnings[0]
        await asyncio.sleep(2)
        assert list_folders(scene.home) == {
            FOLDER: (*UPLOAD, "a newer one"),
            f"{FOLDER}-before": UPLOAD,
        }

    scene.play(story)


@pytest.mark.parametrize("phase", [Phase.OFFLINE, Phase.SWITCHING])
def test_a_drain_outlasts_a_reboot_of_the_new_node(phase: Phase) -> None:
    scene = Scene()

    async def story() -> None:
        await bind(scene, FOLDER)
        await scene.set_node(scene.home, Availability="drain")
        await scene.reaches("move", phase)
        if phase is Phase.SWITCHING:
            await scene.until(lambda: FOLDER in scene.other.engine.directories)
            scene.home.engine.directories[FOLDER] += ("written after a restart",)
        scene.world.kill(scene.other, power=True)
        await asyncio.sleep(30)
        scene.world.revive(scene.other)
        await scene.runs_on(scene.other)
        assert list_folders(scene.other)[FOLDER] == list_folders(scene.home)[FOLDER]

    scene.play(story)


def test_a_folder_of_the_hosts_system_does_not_move() -> None:
    scene = Scene()

    async def story() -> None:
        await bind(scene, "/etc")
        with pytest.raises(SwarmError, match="writes to /etc, which is part of its host"):
            await scene.ask("move")
        assert (await scene.outcome("backup")).folders == ()

    scene.play(story)


@pytest.mark.parametrize(
    ("labels", "has_volume"),
    [
        ({}, True),
        ({}, False),
        ({settings.BACKUP_MODE: "live"}, True),
        (DUMPS | {DUMP_COVERS: "/d"}, True),
    ],
    ids=["stopped", "only a folder", "live", "beside a dump"],
)
def test_a_backup_has_the_folder(labels: dict[str, str], has_volume: bool) -> None:
    scene = Scene()

    async def story() -> None:
        await bind(scene, FOLDER, labels=labels, has_volume=has_volume)
        backup = await scene.backed_up()
        assert FOLDER in scene.last("backup").backup.filled
        scene.home.engine.directories[FOLDER] = ("damage",)
        assert (await scene.outcome("trial", **backup)).phase is Phase.DONE
        await asyncio.sleep(2)
        assert list_folders(scene.home) == {FOLDER: ("damage",)}
        assert (await scene.outcome("restore", **backup)).phase is Phase.DONE
        await scene.runs_on(scene.home)
        assert list_folders(scene.home) == {FOLDER: UPLOAD, f"{FOLDER}-before": ("damage",)}
        assert (await scene.outcome("restore", Node="h3", **backup)).phase is Phase.DONE
        await scene.runs_on(scene.other)
        assert list_folders(scene.other) == {FOLDER: UPLOAD}

    scene.play(story)


def test_a_backup_does_not_hide_a_folder_that_has_lost_its_files() -> None:
    scene = Scene()

    async def story() -> None:
        await bind(scene, FOLDER)
        await scene.backed_up()
        del scene.home.engine.directories[FOLDER]
        assert "had some at the last backup" in (await scene.outcome("backup")).problem
        assert (await scene.outcome("backup", AllowEmpty=True)).phase is Phase.DONE

    scene.play(story)


def test_a_restore_spares_the_folder_of_another_slot() -> None:
    scene = Scene()

    async def story() -> None:
        await bind(scene, FOLDER)
        backup = await scene.backed_up()
        await scene.set_node(scene.other, Labels={settings.home_label("db", 2): "yes"})
        scene.other.engine.directories[FOLDER] = ("of the second slot",)
        assert "has other files" in (await scene.outcome("restore", Node="h3", **backup)).problem
        assert list_folders(scene.other) == {FOLDER: ("of the second slot",)}

    scene.play(story)


def test_a_slot_that_starts_empty_gets_its_folder_without_the_former_files() -> None:
    scene = Scene()

    async def story() -> None:
        await bind(scene, FOLDER, "/srv/more", has_volume=False)
        await scene.outcome("move")
        await scene.runs_on(scene.other)
        scene.world.kill(scene.other, power=True)
        await asyncio.sleep(30)
        await scene.client.write("loss_accept", "DELETE", "db.1")
        await scene.reaches("restore", Phase.DONE)
        await asyncio.sleep(2)
        assert list_folders(scene.home) == {FOLDER: (), f"{FOLDER}-before": UPLOAD, "/srv/more": ()}

    scene.play(story)


def test_a_writer_that_starts_during_the_move_ends_it_before_the_last_copy(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    scene = Scene()

    async def story() -> None:
        await bind(scene, FOLDER)
        await scene.ask("move")
        await scene.reaches("move", Phase.STOPPING)
        start_writer(scene.other, monkeypatch)
        ended = await scene.reaches("move", Phase.SWITCHING, Phase.FAILED)
        assert f"container stranger writes to {FOLDER}" in ended.problem

    scene.play(story)


def test_an_old_kernel_restores_no_folder_whose_copy_a_container_can_reach(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    scene = Scene()

    async def can_fill_staged(*_: object) -> bool:
        return False

    async def story() -> None:
        await bind(scene, FOLDER)
        backup = await scene.backed_up()
        monkeypatch.setattr(SimVolumeFiles, "can_fill_staged", can_fill_staged)
        start_writer(scene.home, monkeypatch)
        assert "unsafe before Linux 5.10" in (await scene.outcome("trial", **backup)).problem

    scene.play(story)


@pytest.mark.parametrize("lost", ["notes", "copy"])
def test_a_restore_fails_if_its_copy_of_the_folder_is_lost(lost: str) -> None:
    scene = Scene()

    async def story() -> None:
        await bind(scene, FOLDER)
        await scene.ask("restore", Node="h3", **await scene.backed_up())
        await scene.reaches("restore", Phase.STOPPING)
        if lost == "notes":
            scene.other.daemon._ports.disk.write("host-folders", b"damage")
        else:
            (staged,) = list_folders(scene.other)
            scene.other.engine.directories = {
                path: files
                for path, files in scene.other.engine.directories.items()
                if not path.startswith(staged)
            }
        ended = await scene.reaches("restore", Phase.DONE, Phase.FAILED)
        assert f"had prepared for {FOLDER} is gone" in ended.problem
        await scene.runs_on(scene.home)

    scene.play(story)


def test_one_operation_at_a_time_stages_a_folder_and_its_switch_can_be_repeated() -> None:
    scene = Scene()

    async def story() -> None:
        await bind(scene, FOLDER)
        await scene.backed_up()
        first = replace(scene.last("backup"), run="first")
        second = replace(first, run="second")
        open_runs = {"first", "second"}
        folders = HostFolders(scene.other.daemon._ports, open_runs.__contains__)
        await folders.stage(first, FOLDER, 0)
        for path in (FOLDER, f"{FOLDER}/inner", "/srv"):
            with pytest.raises(SwarmError, match=f"another operation has a new copy of {FOLDER}"):
                await folders.stage(second, path, 0)
        await folders.leave(second, FOLDER)
        await folders.switch(second)
        assert FOLDER not in scene.other.engine.directories
        for _ in range(2):
            await folders.switch(first)
            assert scene.other.engine.directories[FOLDER] == ()
        open_runs.remove("first")
        await folders.stage(second, FOLDER, 0)
        await folders.leave(second, FOLDER)
        assert list_folders(scene.other) == {FOLDER: ()}

    scene.play(story)


@pytest.mark.parametrize("side", ["home", "other"])
def test_the_same_files_are_refused_while_another_container_writes_to_them(
    side: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    scene = Scene()

    async def story() -> None:
        await bind(scene, FOLDER)
        scene.other.engine.directories[FOLDER] = UPLOAD
        start_writer(getattr(scene, side), monkeypatch)
        refused = await scene.outcome("move")
        assert f"container stranger writes to {FOLDER}" in refused.problem
        assert not refused.has_stopped

    scene.play(story)


def test_a_slot_does_not_start_empty_on_files_that_it_has_not_left() -> None:
    scene = Scene()

    async def story() -> None:
        await bind(scene, FOLDER, has_volume=False)
        scene.other.engine.directories[FOLDER] = ("outdated",)
        scene.world.kill(scene.home, power=True)
        await asyncio.sleep(30)
        await scene.client.write("loss_accept", "DELETE", "db.1")
        refused = await scene.reaches("restore", Phase.DONE, Phase.FAILED)
        assert "would not start empty: move that folder away" in refused.problem
        await asyncio.sleep(10)
        assert scene.other not in scene.hosts()
        assert scene.other.engine.directories.pop(FOLDER) == ("outdated",)
        await scene.client.write("loss_accept", "DELETE", "db.1")
        await scene.runs_on(scene.other)
        assert scene.other.engine.directories[FOLDER] == ()

    scene.play(story)


def test_an_empty_start_spares_a_former_folder_that_another_slot_has_now() -> None:
    scene = Scene()

    async def story() -> None:
        await bind(scene, FOLDER, has_volume=False)
        await scene.outcome("move")
        await scene.runs_on(scene.other)
        await scene.set_node(scene.home, Labels={settings.home_label("db", 2): "yes"})
        scene.world.kill(scene.other, power=True)
        await asyncio.sleep(30)
        await scene.client.write("loss_accept", "DELETE", "db.1")
        refused = await scene.reaches("restore", Phase.DONE, Phase.FAILED)
        assert "would not start empty" in refused.problem
        assert list_folders(scene.home) == {FOLDER: UPLOAD}

    scene.play(story)
