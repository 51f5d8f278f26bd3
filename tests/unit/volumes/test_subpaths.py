"""Operations on a volume that is mounted by subpaths, on simulated hosts."""

import json
import re
from functools import partial
from pathlib import Path

import msgspec
import pytest
from msgspec.structs import replace

from swarmd.errors import SwarmError
from swarmd.linux.storage.trees import run_with_trees
from swarmd.model import settings
from swarmd.model.node import EngineDescription
from swarmd.model.storage.dumped_parts import DumpedParts
from swarmd.model.storage.merge import list_parents
from swarmd.model.storage.operation import Phase
from swarmd.model.storage.volumes import DUMP_COVERS
from swarmd.ports.trees import Entry, EntryKind, Tree
from swarmd.sim.fakes.engine_state import volume_path
from swarmd.sim.fakes.trees import open_tree
from swarmd.sim.fakes.volumes import SimArchive
from swarmd.volumes._dumped_files import empty_parts
from swarmd.volumes.slots import describe_unsaved_data, refusal
from tests.unit.agent.helpers.folder_store import SQLITE, write
from tests.unit.volumes.helpers.dumps import run
from tests.unit.volumes.helpers.sharing import SHARING, nodes
from tests.unit.volumes.scene import DUMPS, Scene


def mount(source: str, target: str, subpath: str = "", **more: object) -> dict:
    options = {"Subpath": subpath}
    return {"Type": "volume", "Source": source, "Target": target, "VolumeOptions": options} | more


async def deploy(
    scene: Scene,
    labels: dict[str, str],
    app: list[dict],
    worker: list[dict],
    image: str = "busybox",
) -> None:
    """On `other`: two services with these mounts, and one home."""
    await scene.set_node(scene.other, Labels={settings.home_label("app", 1): "yes"})
    for name, own, mounts in (("app", labels, app), ("worker", {}, worker)):
        template = {
            "ContainerSpec": {"Image": image if name == "app" else "busybox", "Mounts": mounts}
        }
        spec = {"Name": name, "Labels": SHARING | own, "TaskTemplate": template}
        await scene.client.write("service_create", "POST", "", json.dumps(spec).encode())
    await scene.until(lambda: len(nodes(scene)) == 2)


def put_files(scene: Scene, *paths: str) -> Tree:
    tree = open_tree(scene.other.engine, volume_path("data"))
    for path in paths:
        for parent in list_parents(path):
            tree.put(parent, Entry(EntryKind.DIRECTORY, uid=70))
        tree.stage(path, b"saved")
        tree.put(path, Entry(EntryKind.FILE))
    return tree


@pytest.fixture(autouse=True)
def loads(monkeypatch: pytest.MonkeyPatch) -> list[str]:
    """The files that a load writes.  The simulator's own dump is always a whole volume."""
    written = ["db/loaded"]

    async def load(archive: SimArchive, _repository, _snapshot_id: str, into) -> None:
        tree = open_tree(archive._state, archive._find_volume_of(into))
        for path in written:
            tree.put(path, Entry(EntryKind.FILE))

    monkeypatch.setattr(SimArchive, "load", load)
    return written


WHOLE = mount("data", "/data")
PART = mount("data", "/rows", "db")
FILES = ("photo", "db/live", "db/in/upload")


@pytest.mark.parametrize(
    ("covers", "other", "more", "left", "warning"),
    [
        ("/rows", WHOLE, (), ["loaded"], ""),
        ("none", WHOLE, (), ["in", "live", "loaded"], ""),
        ("/rows", mount("data", "/in", "db/in"), (), ["in", "loaded"], ""),
        ("/rows", mount("data", "/in", "db/in", ReadOnly=True), (), ["loaded"], ""),
        (
            "/rows",
            mount("data", "/in", "db/in"),
            ["db/PG_VERSION"],
            ["PG_VERSION", "loaded"],
            "data/db/in",
        ),
    ],
)
def test_a_dump_replaces_its_part_and_the_rest_comes_from_files(
    covers: str, other: dict, more: list[str], left: list[str], warning: str, loads: list[str]
) -> None:
    scene = Scene()
    loads.extend(more)

    async def story() -> None:
        await deploy(scene, DUMPS | {DUMP_COVERS: covers}, [PART], [other])
        tree = put_files(scene, *FILES, *more)
        await run(scene, "backup")
        assert not list(describe_unsaved_data(scene.view, scene.view.service_named("app")))
        tree.remove("photo")
        restore = await run(scene, "restore")
        assert (tree.read("photo", 9), tree.list_names("db")) == (b"saved", left)
        assert tree.inspect("db").uid == 70
        assert " ".join(text.split()[0] for text in restore.warnings) == warning

    scene.play(story)


def test_a_dump_of_a_whole_volume_spares_the_part_of_another_service(loads: list[str]) -> None:
    scene = Scene()
    loads[:] = ["loaded"]

    async def story() -> None:
        other = mount("data", "/in", "db/in")
        await deploy(scene, DUMPS | {DUMP_COVERS: "/data"}, [WHOLE], [other])
        tree = put_files(scene, *FILES)
        await run(scene, "backup")
        await run(scene, "restore")
        assert (tree.list_names(), tree.list_names("db")) == (["db", "loaded"], ["in"])
        assert tree.read("db/in/upload", 9) == b"saved"

    scene.play(story)


def test_a_load_that_leaves_its_part_empty_changes_nothing(loads: list[str]) -> None:
    scene = Scene()
    loads.clear()

    async def story() -> None:
        await deploy(scene, DUMPS | {DUMP_COVERS: "/rows"}, [PART], [WHOLE])
        tree = put_files(scene, *FILES)
        await run(scene, "backup")
        assert "wrote to none" in (await run(scene, "restore", Phase.FAILED)).problem
        assert tree.read("db/live", 9) == b"saved"

    scene.play(story)


def test_without_the_label_a_known_database_is_loaded_into_its_empty_directory() -> None:
    scene = Scene()

    async def story() -> None:
        await deploy(scene, DUMPS, [mount("data", "/var/lib/mysql", "db")], [WHOLE], "mysql")
        tree = put_files(scene, *FILES)
        await run(scene, "backup")
        (warning,) = (await run(scene, "restore")).warnings
        assert warning.startswith("data/db gets only what the task that loads the dump writes")
        assert (tree.read("photo", 9), tree.list_names("db")) == (b"saved", ["loaded"])

    scene.play(story)


def test_the_dump_of_an_unknown_database_is_restored_once_the_label_names_its_part() -> None:
    scene = Scene()

    async def story() -> None:
        await deploy(scene, DUMPS, [PART], [WHOLE])
        tree = put_files(scene, *FILES)
        await run(scene, "backup")
        (warning,) = describe_unsaved_data(scene.view, scene.view.service_named("app"))
        assert "`swarmd service update --dump-covers /rows app`" in warning
        for action in ("trial", "restore"):
            with pytest.raises(SwarmError, match=re.escape(warning)):
                await run(scene, action)
        spec = msgspec.to_builtins(scene.view.spec(scene.view.service_named("app")))
        spec["Labels"] = {**spec["Labels"], DUMP_COVERS: "/rows"}
        version = await scene.client.version("service_inspect", "app")
        body = json.dumps(spec).encode()
        await scene.client.write("service_update", "POST", "app", body, version=version)
        await run(scene, "restore")
        assert tree.list_names("db") == ["loaded"]

    scene.play(story)


def test_a_part_is_emptied_without_following_a_link(tmp_path: Path) -> None:
    top = tmp_path / "_data"
    files = {"db/a/b": "1", "db/out": "->../photos", "photos/one": "1", "app.db": SQLITE}
    write(top, files | {"link": "->db"})
    (top / "app.db").chmod(0o640)

    def empty(*paths: str) -> None:
        run_with_trees([str(top)], partial(empty_parts, DumpedParts(volume="data", paths=paths)))

    with pytest.raises(SwarmError, match="link is a link in volume data"):
        empty("link/a")
    empty("db", "app.db", "new/part")
    left = sorted(str(path.relative_to(top)) for path in top.rglob("*"))
    assert left == ["app.db", "db", "link", "new", "new/part", "photos", "photos/one"]
    assert ((top / "app.db").read_text(), (top / "app.db").stat().st_mode & 0o777) == ("", 0o640)


@pytest.mark.parametrize(
    ("engine", "subpath", "is_refused"),
    [("25.0.5", "db", True), ("25.0.5", "", False), ("26.0.0", "db", False)],
)
def test_a_new_home_needs_an_engine_with_subpaths(
    engine: str, subpath: str, is_refused: bool
) -> None:
    scene = Scene()

    async def story() -> None:
        await deploy(scene, {}, [mount("data", "/data")], [mount("data", "/db", subpath)])
        node = scene.view.node(scene.home.node_id)
        description = replace(node.description, engine=EngineDescription(engine_version=engine))
        node = replace(node, description=description)
        reason = refusal(scene.view, scene.view.service_named("app"), 1, node)
        assert reason == "has an engine before 26, and worker mounts a subpath" * is_refused

    scene.play(story)
