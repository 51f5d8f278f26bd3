"""What earlier versions left on their hosts' disks is opened whole."""

import asyncio
import json
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import cast

import pytest

from swarmd.agent import state as agent_state
from swarmd.linux.disk import FileDisk
from swarmd.model.ids import ClusterID
from swarmd.model.node import Role
from swarmd.model.task import TaskState
from swarmd.store.tables import Tables
from tests.real.versions import (
    LATEST,
    LEVEL_7,
    LEVEL_8,
    LEVEL_9,
    LEVEL_10,
    RECORDED,
    SAID,
    STATE,
    unpacked,
)
from tests.unit.api.fake_cluster import Api
from tests.unit.daemon.helpers.earlier_state import (
    Json,
    Reopened,
    changed,
    identity_on,
    replayed,
)


@pytest.fixture(scope="module", params=RECORDED, ids=lambda folder: folder.name)
def version(request: pytest.FixtureRequest) -> Path:
    return cast(Path, request.param)


@pytest.fixture(scope="module")
def said_then(version: Path) -> Json:
    return json.loads((version / SAID).read_text())


@pytest.fixture(scope="module")
def disks(
    version: Path, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[Mapping[str, FileDisk]]:
    """Of the recorded manager and the worker."""
    folder = unpacked(version / STATE, tmp_path_factory.mktemp("state"))
    opened = {name: FileDisk(folder / name) for name in ("manager", "worker")}
    yield opened
    for disk in opened.values():
        disk.close()


@pytest.fixture(scope="module")
def api(disks: Mapping[str, FileDisk], said_then: Json) -> Api:
    store = asyncio.run(replayed(disks["manager"], identity_on(disks["manager"]), voters=2))
    return Api(Reopened(cast(Tables, store.glance()), said_then))


@pytest.mark.parametrize(
    ("target", "handler"),
    [
        ("swarm", "swarm_inspect"),
        ("nodes", "node_list"),
        ("services", "service_list"),
        ("tasks", "task_list"),
    ],
)
def test_the_api_says_of_it_what_it_said_then(
    api: Api, said_then: Json, target: str, handler: str
) -> None:
    assert changed(said_then[target], asyncio.run(api.get(handler))) == []


def test_networks_are_as_they_were(api: Api, said_then: Json) -> None:
    then = {n["Id"]: (n["Name"], n["IPAM"]["Config"]) for n in said_then["networks"]}
    now = {
        str(network.id): (
            network.spec.name,
            [{"Subnet": s.subnet, "Gateway": s.gateway} for s in network.subnets],
        )
        for network in api.cluster.view().networks().values()
    }
    assert len(now) == sum(one["Scope"] == "swarm" for one in said_then["networks"]) >= 2
    assert now.items() <= then.items()


@pytest.mark.parametrize(
    "version",
    [LEVEL_7, LEVEL_8, LEVEL_9, LEVEL_10, LATEST],
    indirect=True,
    ids=lambda folder: folder.name,
)
def test_updates_and_jobs_are_where_they_were(api: Api) -> None:
    view = api.cluster.view()
    named = {service.name: service for service in view.services().values()}
    said = {one["Spec"]["Name"]: one for one in asyncio.run(api.get("service_list"))}
    for name, state in (("web", "completed"), ("back", "completed"), ("paused", "paused")):
        assert said[name]["UpdateStatus"]["State"] == state
        assert said[name]["PreviousSpec"] != said[name]["Spec"]
    paused = view.tasks_of(named["paused"].id).values()
    (running,) = (task for task in paused if task.is_running)
    assert running.spec_version != named["paused"].spec_version
    (done,) = view.tasks_of(named["done"].id).values()
    assert done.state is TaskState.COMPLETE
    assert done.status.ran_for > 0
    assert named["rescheduled"].job.rescheduled_at > 0
    assert named["unscheduled"].job.awaits_run


@pytest.mark.parametrize(
    "version",
    [LEVEL_7, LEVEL_8, LEVEL_9, LEVEL_10, LATEST],
    indirect=True,
    ids=lambda folder: folder.name,
)
def test_segments_and_virtual_ipv6_addresses_are_kept(api: Api) -> None:
    (wide,) = (one for one in api.cluster.view().networks().values() if one.spec.name == "wide")
    assert len(wide.more_vnis) == 1
    said = {one["Spec"]["Name"]: one for one in asyncio.run(api.get("service_list"))}
    addresses = said["mapped"]["Endpoint"]["VirtualIPs"]
    assert sorted(":" in one["Addr"] for one in addresses) == [False, True]


@pytest.mark.parametrize(("name", "role"), [("manager", Role.MANAGER), ("worker", Role.WORKER)])
def test_a_nodes_own_files_are_read(
    disks: Mapping[str, FileDisk], said_then: Json, name: str, role: Role
) -> None:
    """What it is, what it was told to run, and what it remembers of its containers."""
    identity = identity_on(disks[name])
    assert identity.role is role
    saved = agent_state.load(disks[name], ClusterID(identity.cluster_id))
    assert saved.assignments is not None
    assert saved.memories is not None
    runs = {
        task["ID"]
        for task in said_then["tasks"]
        if task.get("NodeID") == identity.node_id and task["Status"]["State"] == "running"
    }
    assert runs
    assert runs <= {task.id for task in saved.assignments.tasks}
    assert {(task.service_id, task.spec_version) for task in saved.assignments.tasks} <= {
        (stored.service_id, stored.version) for stored in saved.assignments.specs
    }
