"""Under `up`, a secret is no more readable than its file, and no task restarts only for that."""

import json
from collections.abc import Mapping
from dataclasses import replace
from pathlib import Path

import pytest

from swarmd.deploy.planner.data import DataPlan, plan_data
from swarmd.deploy.project import Project
from swarmd.engine.version import NEWEST_API
from swarmd.model.containers.private_secrets import read_private_targets
from swarmd.model.features import LEVEL_0_7
from swarmd.wire.service import decode_spec
from tests.unit.compose.helpers.labelled_swarm import LabelledSwarm
from tests.unit.compose.helpers.project_data import container, specs_of

NODE = {"Description": {"Hostname": "n1"}, "Spec": {"Labels": {}}, "Status": {"State": "ready"}}
OPEN = (0o444, [])
PRIVATE = (0o400, ["token"])


def plan(
    folder: Path,
    mode: int,
    deployed: DataPlan | None = None,
    *,
    node_level: int = LEVEL_0_7,
    recreated: tuple[str, ...] = (),
    **keys: object,
) -> DataPlan:
    (folder / "token").write_text("text")
    (folder / "token").chmod(mode)
    service = {"image": "a", "secrets": ["token"], **keys}
    text = json.dumps({"services": {"a": service}, "secrets": {"token": {"file": "./token"}}})
    project = Project(name="s", folder=folder, texts={"c.yml": text}, variables={})
    swarm = LabelledSwarm(
        services=specs_of(deployed) if deployed else {},
        nodes={"n1": NODE},
        volumes=lambda: {"Volumes": [], "Missing": []},
        versions=lambda: {"FeatureLevel": LEVEL_0_7, "Nodes": {"n1": {"FeatureLevel": node_level}}},
    )
    return plan_data(project, project.load()[0], swarm, (), recreated)


def read_access(spec: Mapping) -> tuple[int, list[str]]:
    return spec["Secrets"][0]["File"]["Mode"], read_private_targets(spec["Labels"])


def get_access(made: DataPlan) -> tuple[int, list[str]]:
    return read_access(container(made, "s_a"))


def list_notes(made: DataPlan) -> str:
    return "\n".join(note.text for note in made.files.loaded.notes)


@pytest.mark.parametrize(
    ("mode", "use", "access"),
    [
        (0o600, {}, PRIVATE),
        (0o640, {}, PRIVATE),
        (0o644, {}, OPEN),
        (0o600, {"mode": 0o444}, OPEN),
        (0o600, {"mode": 0o400}, (0o400, [])),
        (0o600, {"gid": "7"}, (0o440, ["token"])),
        (0o600, {"target": "/etc/key"}, (0o400, ["/etc/key"])),
    ],
)
def test_a_new_secret(tmp_path: Path, mode: int, use: dict, access: tuple) -> None:
    made = plan(tmp_path, mode, secrets=[{"source": "token", **use}])
    assert (get_access(made), list_notes(made)) == (access, "")


def test_a_private_secret_stays_so_in_another_checkout(tmp_path: Path) -> None:
    first = plan(tmp_path, 0o600)
    expected = specs_of(first)
    assert specs_of(plan(tmp_path, 0o644, first)) == expected


def test_an_older_node_gets_no_private_secret_and_the_plan_says_so(tmp_path: Path) -> None:
    made = plan(tmp_path, 0o600, node_level=LEVEL_0_7 - 1)
    assert get_access(made) == OPEN
    assert "swarmd node upgrade --all" in list_notes(made)
    spec = json.dumps(specs_of(plan(tmp_path, 0o600))["s_a"]).encode()
    assert read_private_targets(decode_spec(spec, NEWEST_API).task_template.container_spec.labels)


def test_a_deployed_secret_becomes_private_when_the_tasks_are_replaced(tmp_path: Path) -> None:
    old = plan(tmp_path, 0o600, node_level=LEVEL_0_7 - 1)
    unchanged = plan(tmp_path, 0o600, old)
    assert specs_of(unchanged) == specs_of(old)
    assert "swarmd up --force-recreate a" in list_notes(unchanged)

    assert get_access(plan(tmp_path, 0o600, old, recreated=("a",))) == PRIVATE
    assert get_access(plan(tmp_path, 0o600, old, image="a:2")) == PRIVATE
    loaded = unchanged.files.loaded
    built = {"a": loaded.model["services"]["a"] | {"image": "a:built"}}
    specs = unchanged.specs(replace(loaded, model=loaded.model | {"services": built}))
    assert read_access(specs.services["s_a"]["TaskTemplate"]["ContainerSpec"]) == PRIVATE
