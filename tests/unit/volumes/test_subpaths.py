"""Operations on a volume that is mounted by subpaths, on simulated hosts."""

import json

import pytest
from msgspec.structs import replace

from swarmd.model import settings
from swarmd.model.node import EngineDescription
from swarmd.model.storage.volumes import DUMP_COVERS
from swarmd.sim.workloads.data import LOCATION
from swarmd.volumes.slots import describe_unsaved_data, refusal
from tests.unit.volumes.helpers.dumps import run, write
from tests.unit.volumes.helpers.sharing import SHARING, nodes
from tests.unit.volumes.scene import DUMPS, Scene


def mount(source: str, target: str, subpath: str = "", **more: object) -> dict:
    options = {"Subpath": subpath}
    return {"Type": "volume", "Source": source, "Target": target, "VolumeOptions": options} | more


async def deploy(scene: Scene, labels: dict[str, str], app: list[dict], worker: list[dict]) -> None:
    """On `other`: two services with these mounts, and one home."""
    await scene.set_node(scene.other, Labels={settings.home_label("app", 1): "yes"})
    for name, own, mounts in (("app", labels, app), ("worker", {}, worker)):
        template = {"ContainerSpec": {"Image": "busybox", "Mounts": mounts}}
        spec = {"Name": name, "Labels": SHARING | own, "TaskTemplate": template}
        await scene.client.write("service_create", "POST", "", json.dumps(spec).encode())
    await scene.until(lambda: len(nodes(scene)) == 2)


@pytest.mark.parametrize(
    ("covers", "rows", "other", "is_copied"),
    [
        ("/rows", "db", mount("data", "/data"), True),
        ("", "db", mount("data", "/data"), True),
        ("/rows", "", mount("data", "/photos", "photos"), True),
        ("/rows", "", mount("data", "/log", "log", ReadOnly=True), False),
        ("/rows", "", mount("more", "/photos", "photos"), False),
        ("/rows", ".", mount("more", "/more"), False),
    ],
)
def test_a_dump_does_not_stand_for_the_files_of_other_services(
    covers: str, rows: str, other: dict, is_copied: bool
) -> None:
    scene = Scene()

    async def story() -> None:
        await deploy(scene, DUMPS | {DUMP_COVERS: covers}, [mount("data", "/rows", rows)], [other])
        write(scene, "data", "photo")
        await run(scene, "backup")
        storage = scene.world.storage
        last = storage.snapshots[f"{LOCATION}/services/app"][-1]
        assert ("photo" in storage.contents[last.id].get("data", ())) is is_copied
        warnings = "".join(describe_unsaved_data(scene.view, scene.view.service_named("app")))
        assert ("cannot stand for volume data" in warnings) is is_copied
        assert not (await run(scene, "restore")).warnings

    scene.play(story)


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
