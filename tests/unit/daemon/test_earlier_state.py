"""What earlier versions left on their hosts' disks is opened whole."""

import asyncio
import json
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any, cast

import pytest

from swarmd.agent import state as agent_state
from swarmd.ca.crypto import X509Crypto
from swarmd.linux.clock import SystemClock, SystemRandom
from swarmd.linux.disk import FileDisk
from swarmd.model.ids import ClusterID, NodeID
from swarmd.model.node import Role
from swarmd.model.task import TaskState
from swarmd.peers.identity import Identity, load
from swarmd.ports import CertificateFacts
from swarmd.raft.core import Core, CoreHooks
from swarmd.raft.interface import RaftConfig, RaftID
from swarmd.raft.seal import KeySealer
from swarmd.raft.storage import Storage
from swarmd.store.store import Store
from swarmd.store.tables import Tables
from swarmd.wire.node import ManagerStatus
from tests.real.versions import LATEST, LEVEL_7, LEVEL_8, RECORDED, SAID, STATE, unpacked
from tests.unit.api.fake_cluster import Api, FakeCluster

Json = Any
#: Docker names a pool that nobody chose, and says nothing of an endpoint without addresses.
AS_DOCKER = (".DefaultAddrPool: None is ['10.0.0.0/8']", ".Endpoint.Spec.Mode: 'vip' is None")


class Reopened(FakeCluster):
    """The records of a manager's disk behind today's API."""

    def __init__(self, tables: Tables, said_then: Json) -> None:
        super().__init__()
        self.tables = tables
        self.said = self.said.__class__(state="active", is_manager=True)
        for node in said_then["nodes"]:
            if "ManagerStatus" in node:
                said = node["ManagerStatus"]
                self.managers[NodeID(node["ID"])] = ManagerStatus(
                    is_leader=said.get("Leader", False),
                    is_reachable=said["Reachability"] == "reachable",
                )

    def root_facts(self) -> CertificateFacts:
        assert self.tables.cluster is not None
        return X509Crypto().facts(self.tables.cluster.root_certificate)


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


def identity_on(disk: FileDisk) -> Identity:
    identity = load(disk)
    assert identity is not None
    return identity


async def replayed(disk: FileDisk, identity: Identity, *, voters: int) -> Store:
    """Snapshot and journal, as a member that starts reads them; all of it was acknowledged."""
    clock, config = SystemClock(), RaftConfig()
    storage = Storage(disk, KeySealer(X509Crypto(), identity.raft_key), SystemRandom(), config)
    log, stored = await storage.open()
    assert stored is not None
    assert log.last_index > stored.head.index, "the journal goes on behind the snapshot"
    store = Store(clock, identity.node_id)
    me, uniform = RaftID(identity.raft_id), SystemRandom().uniform
    core = Core(me, log, stored.head, store, config, CoreHooks(uniform, lambda _: 0))
    core.start(clock.monotonic(), stored.image)
    for command, index, _ in log.entries:
        if index > stored.head.index:
            assert isinstance(core.apply(index, command), bytes)
    assert len(core.configuration.voters) == voters
    await storage.close()
    return store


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
    "version", [LEVEL_7, LEVEL_8, LATEST], indirect=True, ids=lambda folder: folder.name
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
    "version", [LEVEL_7, LEVEL_8, LATEST], indirect=True, ids=lambda folder: folder.name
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


def changed(then: Json, now: Json) -> list[str]:
    """The differences between two answers, without the intended ones."""
    return [one for one in _lost(then, now) if not one.endswith(AS_DOCKER)]


def _lost(then: Json, now: Json, where: str = "") -> list[str]:
    """Where today's answer says something else than the earlier one; it may say more."""
    if isinstance(then, dict) and isinstance(now, dict):
        return [
            one
            for key, value in then.items()
            for one in _lost(value, now.get(key), f"{where}.{key}")
        ]
    if isinstance(then, list) and isinstance(now, list) and len(then) == len(now):
        pairs = enumerate(zip(then, now, strict=True))
        return [one for at, (a, b) in pairs for one in _lost(a, b, f"{where}[{at}]")]
    return [] if then == now else [f"{where}: {then!r} is {now!r}"]
