"""A manager's lookups of standalone containers cost the nodes nothing."""

import asyncio
import contextlib
from collections.abc import AsyncIterator
from types import SimpleNamespace

from swarmd.errors import UnavailableError
from swarmd.model.ids import Version
from swarmd.model.node import Node
from swarmd.node.container_inventory import WARM_UP_S, InventoryCache, InventorySource
from swarmd.store.apply import apply
from swarmd.store.entry import Delete, Kind, PutNode
from swarmd.store.tables import Tables
from tests.unit.api.fake_cluster import worker
from tests.unit.store.records import entry
from tests.virtual import in_virtual_time

ID = "a" * 64


class Host:
    """A node's engine, and the connection to that node."""

    def __init__(self) -> None:
        self.names: dict[str, str] = {}
        self.source = InventorySource(self)
        self.calls = 0
        self.delay_s = 0
        self.is_lost = False

    async def list_names(self, _without_label: str) -> dict[str, str]:
        await asyncio.sleep(self.delay_s)
        if self.is_lost:
            raise UnavailableError("lost")
        return self.names

    async def call(self, _method: str, payload: bytes, **_: object) -> bytes:
        self.calls += 1
        return await self.source.answer(None, payload)


@contextlib.asynccontextmanager
async def polling(count: int) -> AsyncIterator[tuple[InventoryCache, Tables, dict[str, Host]]]:
    hosts = {f"n{n}": Host() for n in range(count)}
    view = Tables()
    apply(view, Version(1), entry(*(PutNode(record=worker(name)) for name in hosts)))

    async def connect(node: Node, _own: str) -> Host:
        return hosts[node.id]

    own = SimpleNamespace(node_id="n0", advertise_address="")
    cache = InventoryCache(lambda: own, lambda: view, SimpleNamespace(to_node=connect))
    async with asyncio.TaskGroup() as group:
        running = group.create_task(cache.run())
        yield cache, view, hosts
        running.cancel()


@in_virtual_time
async def test_only_the_first_lookup_asks_nodes_or_waits() -> None:
    now = asyncio.get_running_loop().time
    async with polling(1000) as (cache, view, hosts):
        hosts["n1"].delay_s = 100
        hosts["n2"].names = {"db": "../../swarm"}
        await asyncio.sleep(5)
        assert not any(host.calls for host in hosts.values())
        began = now()
        for _ in range(20):
            assert (await cache.current(view)).silent == {"n1", "n2"}
        assert now() - began < WARM_UP_S + 0.1
        await asyncio.sleep(20)
        assert hosts["n999"].calls == 2, "its list, and the poll that waits"


@in_virtual_time
async def test_a_list_follows_changes_and_stays_until_its_node_is_removed() -> None:
    async with polling(2) as (cache, view, hosts):
        assert (await cache.current(view)).containers == {"n1": {}}
        await asyncio.sleep(1)
        hosts["n1"].names = {"db": ID, "x" * 300: ID}
        for hosts["n1"].is_lost in (False, True):
            hosts["n1"].source.on_change()
            await asyncio.sleep(0.5)
            assert await cache.current(view) == ({"n1": {"db": ID}}, set())
        apply(view, Version(2), entry(Delete(kind=Kind.NODE, id="n1")))
        await asyncio.sleep(2)
        assert await cache.current(view) == ({}, set())
