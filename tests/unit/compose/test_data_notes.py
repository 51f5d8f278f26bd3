"""Volumes that lose data in a swarm get a note with the remedy; those that are safe get none."""

from pathlib import Path

import pytest

from swarmd.compose import specs
from swarmd.compose.data_notes import placement_notes, writer_notes
from swarmd.deploy.files import load_files
from tests.unit.compose.files import stack

EXAMPLES = Path(__file__).parents[3] / "compose-examples"
#: Apps are deployed as by `up`, which keeps each service with its data.
STACK_FILES = sorted({*EXAMPLES.glob("**/*.yml")} - {*EXAMPLES.glob("apps/**/*.yml")})
NFS = "{driver_opts: {type: nfs, o: addr=192.0.2.1, device: ':/x'}}"
DATA = "volumes: ['data:/d']"
PER_SLOT = "volumes: [{type: volume, source: data, target: /d, per: slot}]"
STICKY = f"{DATA}, deploy: {{labels: {{swarmd.sticky: 'yes'}}}}"


def placed(constraint: str, replicas: int = 2) -> str:
    return f"{DATA}, deploy: {{replicas: {replicas}, placement: {{constraints: ['{constraint}']}}}}"


def notes(*services: str, volume: str = "{}") -> list[str]:
    lines = [f"  {name}: {{image: x, {keys}}}" for name, keys in zip("ab", services, strict=False)]
    found = stack("\n".join(["services:", *lines, f"volumes: {{data: {volume}}}"]))
    return [str(note) for note in (*placement_notes(found), *writer_notes(found))]


@pytest.mark.parametrize(
    "keys",
    [
        f"{DATA}, deploy: {{replicas: 2}}",
        placed("node.role==manager"),
        placed("node.labels.disk!=hdd"),
        placed("node.labels.disk UNIQUE"),
    ],
)
def test_a_task_that_can_leave_its_volume_is_told_to_be_sticky(keys: str) -> None:
    (note,) = notes(keys)
    assert note.startswith("one.yml:2: service a: volumes (doubtful): ")
    assert "own volume shop_data" in note
    assert 'swarmd.sticky: "yes"' in note


@pytest.mark.parametrize(
    "services",
    [
        [DATA],
        [DATA, "volumes: ['data:/d:ro']"],
        [placed("node.hostname==db1", 1), DATA],
        [STICKY],
        [PER_SLOT],
        [placed("node.hostname == db1")],
        [placed("node.labels.db==true")],
        ["volumes: ['data:/d:ro']"],
        ["volumes: ['/d', '/srv:/srv']"],
        [f"{DATA}, deploy: {{mode: global}}"],
        [f"{DATA}, deploy: {{mode: replicated-job}}"],
        [placed("node.hostname == db1"), placed("node.hostname==db1")],
        [placed("node.hostname IS db1"), placed("node.hostname==db1', 'node.labels.a==b")],
        [PER_SLOT, PER_SLOT],
        [STICKY, placed("node.hostname NEAR a")],
        [STICKY, f"{DATA}, deploy: {{mode: global}}"],
    ],
)
def test_what_stays_with_its_data_or_has_none_gets_no_note(services: list[str]) -> None:
    assert notes(*services) == []


@pytest.mark.parametrize(
    "services",
    [
        [placed("node.role==worker"), "volumes: ['data:/d:ro']"],
        [STICKY, STICKY],
        [placed("node.hostname==db1", 1), placed("node.hostname==db2", 1)],
    ],
)
def test_services_that_share_a_local_volume_must_share_a_node(services: list[str]) -> None:
    (note,) = notes(*services)
    assert "constrain them all" in note
    assert notes(*services, volume=NFS) == []


def test_a_single_replica_is_told_that_it_stops_first_unless_its_data_bears_two_writers() -> None:
    keys = f"{DATA}, deploy: {{update_config: {{order: start-first}}}}"
    (note,) = notes(keys)
    assert "in spite of start-first" in note
    assert notes(keys.replace("deploy: {", "deploy: {labels: [swarmd.two-writers=yes], ")) == []


@pytest.mark.parametrize("config", ["update_config", "rollback_config"])
def test_start_first_must_not_meet_a_writable_local_volume(config: str) -> None:
    keys = f"{DATA}, deploy: {{mode: global, {config}: {{order: start-first}}}}"
    (note,) = notes(keys)
    assert "old and the new task" in note
    assert "volume shop_data" in note
    assert notes(keys.replace("data:/d", "data:/d:ro")) == notes(keys, volume=NFS) == []


def test_a_bound_directory_is_as_local_as_a_plain_volume() -> None:
    assert notes(DATA, volume="{driver_opts: {type: none, o: bind, device: /srv}}") == notes(DATA)


def test_volumes_per_slot_need_a_device_per_slot() -> None:
    (note,) = notes(PER_SLOT, volume=NFS)
    assert "device :/x" in note
    assert "share one directory" in note
    assert notes(PER_SLOT, volume=NFS.replace(":/x", ":/x/{{.Task.Slot}}")) == []


@pytest.mark.parametrize("path", STACK_FILES, ids=lambda path: path.stem)
def test_no_example_puts_its_data_at_risk(path: Path) -> None:
    loaded, _ = load_files(
        [str(path)],
        [],
        variables={"REGISTRY": "r.example", "VERSION": "1", "DB_PASSWORD": "x"},
        folder=path.parent,
        read_text=lambda n: Path(n).read_text(),
    )
    found = specs(loaded, "demo", read_data=lambda *_: b"x")
    assert placement_notes(found) + writer_notes(found) == []
