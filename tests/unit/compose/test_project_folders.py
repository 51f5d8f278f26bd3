"""Which mounted paths become volumes, and which stay uploads."""

from dataclasses import replace
from pathlib import Path

import pytest

from swarmd.compose import ComposeError
from swarmd.deploy.planner.data import DataPlan
from swarmd.deploy.project import Project
from swarmd.model.storage.folders import HEAD_BYTES, is_database_file
from tests.unit.compose.helpers.project_data import container, fill, planned, specs_of, swarm

FILES = {
    **dict.fromkeys(["conf/a", "app.ini", "pw.key", "src/main.js"], b"text"),
    **{f"src/modules/{number}": b"text" for number in range(101)},
    "acme.json": b"",
    "broker/state": b"\0\xb5\0mosquitto db",
}
SPREAD = "deploy: {replicas: 3}"
GLOBAL = "deploy: {mode: global}"


def plan(folder: Path, mounts: str, keys: str, engine: str = "28.5", **others: str) -> DataPlan:
    fill(folder, FILES)
    there = swarm()
    there.nodes["n1"]["Description"]["Engine"] = {"EngineVersion": engine}
    return planned(folder, there, a=f"volumes: {mounts.split()}, {keys}", **others)


@pytest.mark.parametrize(
    ("mounts", "keys", "volumes"),
    [
        ("./conf:/c", "", "./conf"),
        ("./conf:/c:ro", "", ""),
        ("./conf:/c", SPREAD, ""),
        ("./conf:/c:rw", SPREAD, "./conf"),
        ("./broker:/c", SPREAD, "./broker"),
        ("./conf:/c", GLOBAL, ""),
        ("./conf:/c", "deploy: {update_config: {order: start-first}}", ""),
        ("./app.ini:/c", "", ""),
        ("./app.ini:/c:rw", "", "./app.ini"),
        ("./app.ini:/c one:/d", "", "./app.ini"),
        ("./pw.key:/c ./acme.json:/d", "", "./pw.key ./acme.json"),
        ("./src:/c:ro", SPREAD, "./src"),
        ("./src:/c:ro /c/modules", SPREAD, ""),
        ("./conf:/c ./conf/logs:/c/logs", "", "./conf ./conf/logs"),
        ("./conf:/c ./conf/a:/d", "", "./conf"),
        ("./conf:/c ./conf/a:/d", GLOBAL, ""),
        ("../rows:/c", "", "../rows"),
        (".:/c ./app.ini:/d", "", "."),
    ],
)
def test_a_path_is_a_volume_if_it_is_written_or_large(
    tmp_path: Path, mounts: str, keys: str, volumes: str
) -> None:
    made = plan(tmp_path, mounts, keys)
    assert [folder.shown for folder in made.files.folders] == volumes.split()
    assert bool(made.groups) == bool(volumes)


@pytest.mark.parametrize(
    ("mounts", "keys", "words"),
    [
        ("./conf:/c:rw", GLOBAL, "remove its deploy.mode"),
        ("./src:/c:ro", GLOBAL, "too large"),
        ("./app.ini:/c:rw", "", "engine of n1 is older than 26"),
        ("./src:/c ./src/modules:/d", "", "lies in ./src .* older than 26"),
    ],
)
def test_an_unsupported_mount_is_refused(
    tmp_path: Path, mounts: str, keys: str, words: str
) -> None:
    with pytest.raises(ComposeError, match=words):
        plan(tmp_path, mounts, keys, "20.10.24")


def test_services_on_different_nodes_share_a_folder_as_an_upload(tmp_path: Path) -> None:
    pin = "deploy: {placement: {constraints: [node.hostname==%s]}}"
    assert not plan(
        tmp_path, "./conf:/c", pin % "n1", b=f"volumes: [./conf:/c], {pin % 'n2'}"
    ).groups


@pytest.mark.parametrize("mode", ["", ":rw"])
def test_a_private_file_keeps_the_volume_that_it_has(tmp_path: Path, monkeypatch, mode) -> None:
    deployed = specs_of(plan(tmp_path, f"./app.ini:/c{mode} one:/d", ""))
    there = replace(swarm(), services=deployed)
    monkeypatch.setattr(Project, "is_private", lambda _, path: path.endswith("app.ini"))

    kept = planned(tmp_path, there, a=f"volumes: ['./app.ini:/c{mode}', one:/d]")
    assert container(kept) == deployed["s_a"]["TaskTemplate"]["ContainerSpec"]
    assert "stays in the unencrypted volume" in str(kept.files.loaded.notes)

    mended = planned(tmp_path, there, a="volumes: ['./app.ini:/c:ro', one:/d]")
    assert [secret["File"]["Name"] for secret in container(mended)["Secrets"]] == ["/c"]
    assert not mended.files.folders
    assert "unencrypted" not in str(mended.files.loaded.notes)


@pytest.mark.parametrize("data", [b"REDIS0012", b"VALKEY080", b"*2\r\n$6\r\nSELECT\r\n$1\r\n0\r\n"])
def test_the_dumps_and_logs_of_redis_and_valkey_are_databases(data: bytes) -> None:
    assert is_database_file("any name", data[:HEAD_BYTES])
