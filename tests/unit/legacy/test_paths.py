"""A project that version 0.5.0 has deployed keeps its specs and its volumes."""

import json
import os
import subprocess
import sys
from pathlib import Path

import pytest

from swarmd import compose
from swarmd.compose.project import folders, mounts
from swarmd.deploy.project import Project
from tests.real.versions import LATEST, SOURCE, unpacked
from tests.unit.compose.helpers import planned_paths
from tests.unit.compose.helpers.planned_paths import plan_folder
from tests.unit.compose.helpers.project_data import fill, swarm
from tests.unit.compose.helpers.random_projects import make_project

pytestmark = pytest.mark.slow
SEEDS = range(int(os.environ.get("SWARMD_TEST_PROJECTS", "600")))


@pytest.fixture(scope="module")
def released(tmp_path_factory) -> list[tuple[Path, str, dict]]:
    """Each random project that the release deploys, with its engine's version and that plan."""
    top = tmp_path_factory.mktemp("released")
    engines = {}
    for seed in SEEDS:
        make_project(seed, is_plain=False).write(folder := top / str(seed) / "project")
        engines[str(folder)] = "29" if seed % 4 else "20.10"
    answer = subprocess.check_output(
        [sys.executable, "-P", planned_paths.__file__],
        input=json.dumps(engines),
        env={"PYTHONPATH": str(unpacked(LATEST / SOURCE, top / "code"))},
        text=True,
    )
    plans = [(Path(name), engines[name], plan) for name, plan in json.loads(answer).items()]
    assert len(SEEDS) / 20 < len(plans) < len(SEEDS) / 2, "it refuses most nested paths"
    return plans


def list_volumes(plan: dict) -> set[tuple[str, str, str, str]]:
    return {
        (name, mount["Target"], mount["Source"], mount["VolumeOptions"].get("Subpath", ""))
        for name, spec in plan["services"].items()
        for mount in spec["TaskTemplate"]["ContainerSpec"].get("Mounts", ())
        if mount["Type"] == "volume"
    }


def test_the_next_up_changes_no_spec(released) -> None:
    for folder, engine, old in released:
        assert plan_folder(folder, old["services"], old["folders"], engine) == old, folder


def test_after_down_each_mount_has_its_volume_again(released) -> None:
    for folder, engine, old in released:
        new = plan_folder(folder, {}, old["folders"], engine)
        assert list_volumes(new) >= list_volumes(old), folder


def test_the_released_calls_still_choose_and_carry(tmp_path: Path) -> None:
    fill(tmp_path, {"conf/a": b"a", "b.ini": b"b"})
    text = "services: {a: {image: a, volumes: ['./conf:/c', './b.ini:/b:ro']}}"
    project = Project(name="s", folder=tmp_path, texts={"c.yml": text}, variables={})
    loaded = project.load()[0]

    def look(path: str) -> list | None:
        return project.read_mount(path, ())

    chooser = folders.FolderChooser("s", swarm(), look, "s_dir.conf".__eq__, project.is_file)
    files = mounts.carried(loaded, "s", look, lambda _: False, list(chooser.choose(loaded)))
    specs = compose.specs(files.loaded, "s", read_data=lambda file, _: files.data[file])
    container = specs.services["s_a"]["TaskTemplate"]["ContainerSpec"]
    assert [mount["Source"] for mount in container["Mounts"]] == ["s_dir.conf"]
    assert [config["File"]["Name"] for config in container["Configs"]] == ["/b"]
