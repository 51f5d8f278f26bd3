"""Which of the engine's containers are in conflict with a sticky task."""

import json
from typing import Any

import pytest

from swarmd.engine.volumes import add_aliases, parse_writers, starts_with_engine
from swarmd.model.labels import TASK_ID_LABEL
from swarmd.model.storage.writers import SIDECAR_LABEL, find_conflicts
from swarmd.wire.container import CLUSTER_LABEL

OF_TASK = {TASK_ID_LABEL: "t", CLUSTER_LABEL: "ours"}
VOLUMES = [
    {"Name": "data", "Mountpoint": "/var/lib/docker/volumes/data/_data"},
    {"Name": "bound", "Options": {"o": "bind", "device": "/srv/db/"}},
]


def container(*sources: str, is_writable: bool = True, **fields: Any) -> dict[str, Any]:
    mounts = [{"Source" if "/" in name else "Name": name, "RW": is_writable} for name in sources]
    return {"Id": "c", "State": "running", "Mounts": mounts, **fields}


@pytest.mark.parametrize(
    ("other", "shared"),
    [
        (container("data"), "data"),
        (container("data", State="paused"), "data"),
        (container("data", State="restarting"), "data"),
        (container("data", Labels={**OF_TASK, CLUSTER_LABEL: "another"}), "data"),
        (container("data", Labels={SIDECAR_LABEL: "no"}), "data"),
        (container("/var/lib/docker/volumes/data/_data"), "data"),
        (container("/srv/db/"), "/srv/db"),
        (container("/srv/db/wal"), "/srv/db"),
        (container("/srv"), "/srv/db"),
        (container("bound"), "/srv/db"),
        (container("data", State="exited"), ""),
        (container("data", "/srv/db", is_writable=False), ""),
        (container("data", Labels={SIDECAR_LABEL: "yes"}), ""),
        (container("data", Labels=OF_TASK), ""),
        (container("data2", "/srv/db2", "/", "/etc/localtime", "/run/postgresql"), ""),
    ],
)
def test_only_a_live_foreign_writer_is_a_conflict(other: dict[str, Any], shared: str) -> None:
    sources = ("data", "/srv/db", "/etc/localtime", "/run/postgresql")
    listed = json.dumps([container(*sources, State="created", Labels=OF_TASK), other]).encode()
    writers = add_aliases(
        list(parse_writers(listed, "ours")), json.dumps({"Volumes": VOLUMES}).encode()
    )
    conflicts = find_conflicts(writers[0], {"swarmd.sticky": "yes"}, writers)
    assert "".join(conflict.source for conflict in conflicts) == shared


@pytest.mark.parametrize(
    ("name", "max_retries", "exit_code", "starts"),
    [
        ("always", 0, 0, True),
        ("on-failure", 0, 143, True),
        ("on-failure", 4, 137, True),
        ("on-failure", 3, 137, False),
        ("on-failure", 0, 0, False),
        ("unless-stopped", 0, 137, False),
        ("no", 0, 137, False),
    ],
)
def test_a_stopped_container_starts_with_its_engine_as_its_policy_says(
    name: str, max_retries: int, exit_code: int, starts: bool
) -> None:
    inspected = {
        "HostConfig": {"RestartPolicy": {"Name": name, "MaximumRetryCount": max_retries}},
        "State": {"ExitCode": exit_code},
        "RestartCount": 3,
    }
    assert starts_with_engine(json.dumps(inspected).encode()) is starts
