"""A dump and the other volumes of its home, on simulated hosts."""

import asyncio
import json

import pytest

from swarmd.api.docker._copy_warnings import _list_sharers_gaps
from swarmd.errors import SwarmError
from swarmd.model import settings
from swarmd.model.storage.operation import Phase
from swarmd.model.storage.volumes import DUMP_COVERS
from swarmd.ports.volumes import Snapshot
from swarmd.sim.fakes.volumes import SimArchive, SimVolumeFiles
from swarmd.sim.workloads.data import LOCATION
from swarmd.volumes.repository import backups_among
from swarmd.volumes.requests import list_host_paths
from swarmd.volumes.status import data_lines
from tests.unit.volumes.helpers.dumps import run, write
from tests.unit.volumes.helpers.sharing import SHARING, create, nodes
from tests.unit.volumes.scene import DUMPS, Scene

BOUND = {
    "Type": "volume",
    "Source": "bound",
    "Target": "/bound",
    "VolumeOptions": {"DriverConfig": {"Options": {"o": "bind", "device": "/srv"}}},
}


async def deploy(scene: Scene, labels: dict[str, str], *volumes: str) -> None:
    """On `other`: `app` with these volumes, and `worker` with `photos`."""
    await scene.set_node(scene.other, Labels={settings.home_label("app", 1): "yes"})
    await create(scene, "app", 1, SHARING | labels, *volumes)
    await create(scene, "worker", 1, SHARING, "photos")
    await scene.until(lambda: len(nodes(scene)) == 2)
    write(scene, "photos", "photo")


def list_snapshots(scene: Scene) -> list[Snapshot]:
    return scene.world.storage.snapshots[f"{LOCATION}/services/app"]


@pytest.mark.parametrize(
    ("volumes", "covers", "copied", "warning"),
    [
        (["rows"], "/rows", ["photos"], ""),
        (["rows"], "", ["photos", "rows"], DUMP_COVERS),
        (["rows"], "none", ["photos", "rows"], ""),
        (["rows", "photos"], "/rows", ["photos"], ""),
        (["rows", "wal"], "/rows,/wal", ["photos"], ""),
        (["rows", "wal"], "", ["photos", "rows", "wal"], DUMP_COVERS),
    ],
)
def test_all_volumes_of_a_lost_home_come_back(
    volumes: list[str], covers: str, copied: list[str], warning: str
) -> None:
    scene = Scene()

    async def story() -> None:
        await deploy(scene, DUMPS | {DUMP_COVERS: covers}, *volumes)
        write(scene, "rows", "row")
        await run(scene, "backup")
        assert list(scene.world.storage.contents[list_snapshots(scene)[-1].id]) == copied
        assert len(list(backups_among(list_snapshots(scene), "app"))) == 1
        scene.world.kill(scene.other, power=True)
        await asyncio.sleep(30)
        restore = await run(scene, "restore", Node=scene.home.node_id)
        assert [scene.writes(scene.home, name)[0] for name in ("rows", "photos")] == [
            "row",
            "photo",
        ]
        assert [warning in text for text in restore.warnings] == [True] * bool(warning)

    scene.play(story)


def test_a_volume_that_was_saved_empty_is_restored_empty() -> None:
    scene = Scene()

    async def story() -> None:
        await deploy(scene, DUMPS, "rows")
        write(scene, "photos")
        await run(scene, "backup")
        write(scene, "photos", "later")
        restore = await run(scene, "restore")
        assert "later" not in scene.writes(scene.other, "photos")
        assert "later" in scene.writes(scene.other, restore.kept[0])

    scene.play(story)


@pytest.mark.parametrize("labels", [DUMPS, {settings.BACKUP_COMMAND: "dump"}])
def test_a_trial_reads_the_files_too(labels: dict[str, str]) -> None:
    scene = Scene()

    async def story() -> None:
        await deploy(scene, labels, "rows")
        await run(scene, "backup")
        await run(scene, "trial")
        scene.world.storage.contents[list_snapshots(scene)[-1].id].clear()
        await run(scene, "trial", Phase.FAILED)

    scene.play(story)


def test_a_dump_alone_leaves_the_other_volumes_as_they_are_and_says_so() -> None:
    scene = Scene()

    async def story() -> None:
        await scene.set_node(scene.other, Labels={settings.home_label("app", 1): "yes"})
        await create(scene, "app", 1, SHARING | DUMPS | {DUMP_COVERS: "/rows"}, "rows")
        await scene.until(lambda: nodes(scene))
        await run(scene, "backup")
        (snapshot,) = list_snapshots(scene)
        tags = [tag for tag in snapshot.tags if not tag.startswith("writer=")]
        assert tags == ["mode=dump"]  # as of 0.3
        await create(scene, "worker", 1, SHARING, "photos")
        await scene.until(lambda: len(nodes(scene)) == 2)
        write(scene, "photos", "photo")
        for action in ("trial", "restore"):
            (warning,) = (await run(scene, action)).warnings
            assert "has nothing of volume photos" in warning
        assert scene.writes(scene.other, "photos")[0] == "photo"
        assert f"the last trial restore of app.1 warned: {warning}" in data_lines(
            scene.view, "app", 0
        )

    scene.play(story)


def test_retention_counts_and_deletes_only_whole_backups(monkeypatch: pytest.MonkeyPatch) -> None:
    scene = Scene()

    async def fail(*_: object) -> int:
        raise OSError("unreadable")

    async def keep_last(archive: SimArchive, repository, host: str, _keep: object) -> None:
        own = [
            snapshot.id for snapshot in await archive.snapshots(repository) if snapshot.host == host
        ]
        await archive.delete(repository, own[:-1])

    async def story() -> None:
        await deploy(scene, DUMPS, "rows")
        for _ in range(2):
            await run(scene, "backup")
            await asyncio.sleep(15)  # the daily prune follows the first
        assert len(list_snapshots(scene)) == 4
        whole = list_snapshots(scene)[-2:]
        monkeypatch.setattr(SimVolumeFiles, "size", fail)
        await run(scene, "backup", Phase.FAILED)
        assert len(list_snapshots(scene)) == 5
        assert list(backups_among(list_snapshots(scene), "app"))[-1].id == whole[0].id
        await run(scene, "prune")
        assert list_snapshots(scene) == whole

    monkeypatch.setattr(SimArchive, "prune", keep_last)
    scene.play(story)


def test_what_cannot_be_saved_is_named_and_the_rest_is_saved() -> None:
    scene = Scene()
    mounts = [
        BOUND,
        {"Type": "volume", "Target": "/anonymous"},
        {"Type": "bind", "Source": "/home", "Target": "/host"},
    ]

    async def story() -> None:
        with pytest.raises(SwarmError, match=r"/row is not the target .* choose among /rows"):
            await create(scene, "app", 1, DUMPS | {DUMP_COVERS: "/row"}, "rows")
        await deploy(scene, DUMPS | {settings.BACKUP: "@yearly"}, "rows")
        task = {"ContainerSpec": {"Image": "busybox", "Mounts": mounts}}
        spec = {"Name": "web", "Labels": SHARING, "TaskTemplate": task}
        await scene.client.write("service_create", "POST", "", json.dumps(spec).encode())
        backup = await run(scene, "backup")
        assert [volume.name for volume in backup.volumes] == ["photos", "rows"]
        lines = list(data_lines(scene.view, "app", 0)[-2:])
        assert [line.split()[3] for line in lines] == ["/anonymous", "/host"]
        assert backup.folders == ("/srv",)
        for name, warnings in (("app", lines), ("web", lines), ("worker", [])):
            deployed = scene.view.spec(scene.view.service_named(name))
            assert _list_sharers_gaps(scene.view, deployed) == warnings

    scene.play(story)


def test_a_volume_that_nobody_writes_and_the_dump_of_a_sharer_are_named() -> None:
    scene = Scene()
    mounts = [
        {"Type": "volume", "Source": name, "Target": f"/{name}", "ReadOnly": True}
        for name in ("photos", "maps")
    ]

    async def story() -> None:
        await deploy(scene, {settings.BACKUP: "@yearly"}, "rows")
        task = {"ContainerSpec": {"Image": "busybox", "Mounts": mounts}}
        spec = {"Name": "web", "Labels": SHARING | DUMPS, "TaskTemplate": task}
        await scene.client.write("service_create", "POST", "", json.dumps(spec).encode())
        dump, volume = data_lines(scene.view, "app", 0)
        assert dump.startswith("backups do not run the swarmd.backup-command of web")
        assert volume.startswith("backups leave out volume maps")

    scene.play(story)


def test_a_dump_that_is_restored_on_another_node_sets_all_old_copies_aside() -> None:
    scene = Scene()

    async def story() -> None:
        await deploy(scene, DUMPS | {DUMP_COVERS: "/rows,/wal"}, "rows", "wal")
        await run(scene, "move", Node=scene.home.node_id)
        write(scene, "wal", "old")
        await scene.until(lambda: len(nodes(scene)) == 2)
        backup = (await run(scene, "backup")).backup
        await scene.ask("restore", "app.1", Backup=backup.id, Mode="dump", Node=scene.other.node_id)
        await scene.until(lambda: (last := scene.last("restore", "app")) and last.holds_slot)
        write(scene, scene.last("restore", "app").incoming("wal"))  # the dump has left it empty
        await scene.until(lambda: scene.last("restore", "app").has_ended)
        assert any(name.startswith("wal-before-") for name in scene.last("restore", "app").kept)
        assert "old" not in scene.writes(scene.other, "wal")

    scene.play(story)


async def mount_beside_data(
    scene: Scene, labels: dict[str, str], mount: dict, replicas: int = 1
) -> None:
    container = json.loads(scene.spec({}))["TaskTemplate"]["ContainerSpec"]
    container["Mounts"].append(mount)
    await scene.update(labels | {settings.STICKY: "yes"}, replicas, ContainerSpec=container)
    await asyncio.sleep(15)


@pytest.mark.parametrize(
    "labels", [{settings.BACKUP_MODE: "live"}, DUMPS, DUMPS | {DUMP_COVERS: "/d"}]
)
def test_a_home_with_a_host_bound_volume_is_saved_and_restored(labels: dict[str, str]) -> None:
    scene = Scene()

    async def story() -> None:
        await mount_beside_data(scene, labels, BOUND)
        restore = await scene.outcome("restore", **await scene.backed_up())
        assert restore.phase is Phase.DONE
        assert [volume.name for volume in restore.volumes] == ["data-1"]
        assert list(list_host_paths(scene.view, scene.view.service_named("db"))) == ["/srv"]
        assert (await scene.outcome("move")).folders == ("/srv",)

    scene.play(story)


def test_the_dump_of_a_host_directory_is_restored_once_a_volume_replaces_that() -> None:
    scene = Scene()
    labels = DUMPS | {DUMP_COVERS: "/d,/bound"}

    async def story() -> None:
        await mount_beside_data(scene, labels, BOUND)
        backup = await scene.backed_up()
        with pytest.raises(SwarmError, match="scale it to 0, and mount such a volume at /bound"):
            await scene.ask("restore", **backup)
        plain = {"Type": "volume", "Source": "plain", "Target": "/bound"}
        await mount_beside_data(scene, labels, plain, replicas=0)
        assert (await scene.outcome("restore", **backup)).phase is Phase.DONE

    scene.play(story)


def test_a_restore_fails_if_its_dump_writes_to_no_volume() -> None:
    scene = Scene()

    async def story() -> None:
        backup = await scene.backed_up()
        scene.world.storage.contents[backup["Backup"]]["dump"] = ()
        for action in ("trial", "restore"):
            assert "wrote to none" in (await scene.outcome(action, **backup)).problem

    scene.play(story, DUMPS)
