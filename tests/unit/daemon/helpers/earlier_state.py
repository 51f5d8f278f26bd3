"""The helpers of `test_earlier_state` that other tests use too."""

import asyncio
import contextlib
import json
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any

import msgspec
import pytest

from swarmd.api import routes
from swarmd.ca.crypto import X509Crypto
from swarmd.ca.locks import parse_unlock_key
from swarmd.linux.clock import SystemClock, SystemRandom
from swarmd.linux.disk import FileDisk
from swarmd.model.ids import NodeID
from swarmd.peers.identity import Identity, load
from swarmd.peers.sealed_keys import opened
from swarmd.ports import CertificateFacts
from swarmd.raft.core import Core, CoreHooks
from swarmd.raft.interface import RaftConfig, RaftID
from swarmd.raft.seal import KeySealer
from swarmd.raft.storage import Storage
from swarmd.store.store import Store
from swarmd.store.tables import Tables
from swarmd.wire.node import ManagerStatus
from tests.real.versions import SAID, STATE, unpacked
from tests.unit.api.fake_cluster import Api, FakeCluster, request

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


class Recording:
    """A recorded swarm: its hosts' disks, what its API said, and today's API on its records."""

    def __init__(
        self, folder: Path, disks: Mapping[str, FileDisk], said: Json, voters: int | None
    ) -> None:
        self.folder = folder
        self.disks = disks
        self.said = said
        manager = disks["manager"]
        identity = identity_on(manager)
        if identity.is_locked:
            key = parse_unlock_key(said["swarm/unlockkey"]["UnlockKey"])
            identity = opened(identity, key, X509Crypto())
        store = asyncio.run(replayed(manager, identity, voters=voters))
        self.api = Api(Reopened(store.glance(), said))
        self.api.cluster.now = self.api.cluster.view().time
        self.view = self.api.cluster.view()

    async def get(self, path: str) -> Json:
        """Today's answer."""
        route = routes.find("GET", f"/{path}")
        asked = msgspec.structs.replace(request(), params=route.params)
        return json.loads((await self.api.front.answer(route.name, asked)).body)

    def list_running(self, host: str) -> set[str]:
        """The ids of the tasks that ran on that host."""
        node_id = identity_on(self.disks[host]).node_id
        return {
            task["ID"]
            for task in self.said["tasks"]
            if (task.get("NodeID"), task["Status"]["State"]) == (node_id, "running")
        }


@contextlib.contextmanager
def open_recording(
    recorded: Path, folders: pytest.TempPathFactory, *, voters: int | None = None
) -> Iterator[Recording]:
    folder = unpacked(recorded / STATE, folders.mktemp("state"))
    with contextlib.ExitStack() as stack:
        disks = {
            host: stack.enter_context(contextlib.closing(FileDisk(folder / host)))
            for host in ("manager", "worker")
            if (folder / host).exists()
        }
        yield Recording(folder, disks, json.loads((recorded / SAID).read_text()), voters)


def identity_on(disk: FileDisk) -> Identity:
    identity = load(disk)
    assert identity is not None
    return identity


async def replayed(disk: FileDisk, identity: Identity, *, voters: int | None) -> Store:
    """Snapshot and journal, as a member that starts reads them; all of it was acknowledged."""
    clock = SystemClock()
    config = RaftConfig()
    storage = Storage(disk, KeySealer(X509Crypto(), identity.raft_key), SystemRandom(), config)
    log, stored = await storage.open()
    assert stored is not None
    assert log.last_index > stored.head.index, "the journal goes on behind the snapshot"
    store = Store(clock, identity.node_id)
    me = RaftID(identity.raft_id)
    uniform = SystemRandom().uniform
    core = Core(me, log, stored.head, store, config, CoreHooks(uniform, lambda _: 0))
    core.start(clock.monotonic(), stored.image)
    for command, index, _ in log.entries:
        if index > stored.head.index:
            assert isinstance(core.apply(index, command), bytes)
    assert voters in (None, len(core.configuration.voters))
    await storage.close()
    return store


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
