"""A node's record of requests, while users and the leader ask for it."""

import asyncio
from types import SimpleNamespace

import pytest

from swarmd.peers import methods
from swarmd.ports.proxy import ProxyRoute
from swarmd.ports.traffic import LoggedRequest, Traffic
from swarmd.routes.loop import ProxyLoop
from swarmd.routes.meter import FailedRequest, TrafficMeter
from swarmd.wire.packed import pack, unpack
from tests.virtual import in_virtual_time

ROUTE = ProxyRoute(service_id="web", host="a.test", port=80)
READING_S = 0.05


class SlowProxy:
    def __init__(self) -> None:
        self.log: list[LoggedRequest] = []
        self.readings = 0

    async def pop_traffic(self, _routes):
        log = self.log
        self.log = []
        self.readings = self.readings + 1
        await asyncio.sleep(READING_S)
        return [(ROUTE.key, Traffic(log=log))]

    async def counts(self, _routes):
        return {}

    async def list_busy_addresses(self):
        return set()


async def list_failures(meter: TrafficMeter, tail: int = 50) -> list[FailedRequest]:
    answer = await meter.handlers[methods.FAILED_REQUESTS](None, pack(([ROUTE.key], "", tail)))
    return unpack(answer, list[FailedRequest])


@in_virtual_time
async def test_many_users_do_not_hold_up_the_leader():
    proxy = SlowProxy()
    clock = asyncio.get_running_loop().time
    loop = ProxyLoop(proxy, None, None)
    meter = loop.traffic = TrafficMeter(proxy, lambda: [ROUTE])
    async with asyncio.TaskGroup() as users:
        for _ in range(99):
            users.create_task(list_failures(meter))
            users.create_task(loop.report())
        await asyncio.sleep(READING_S / 2)
        began = clock()
        await meter.handlers[methods.TRAFFIC](None, pack([]))
        assert clock() - began < 3 * READING_S
    assert proxy.readings <= 5


@pytest.mark.parametrize("is_cancelled", [False, True])
@in_virtual_time
async def test_a_shared_reading_lacks_no_request_and_outlasts_its_first_caller(is_cancelled: bool):
    proxy = SlowProxy()
    meter = TrafficMeter(proxy, lambda: [ROUTE])
    async with asyncio.TaskGroup() as users:
        first = users.create_task(list_failures(meter))
        await asyncio.sleep(READING_S / 2)
        proxy.log.append(LoggedRequest(status=500))
        second = users.create_task(list_failures(meter))
        if is_cancelled:
            first.cancel()
        assert len(await second) == 1


def test_it_forgets_all_but_the_last_addresses_of_former_tasks():
    meter = TrafficMeter(SlowProxy(), lambda: [ROUTE])
    for number in range(1_100):
        backends = [SimpleNamespace(addresses=[name], task_id=name) for name in ("db", f"{number}")]
        part = SimpleNamespace(backends=backends, routed_ports=[80])
        meter.note_tasks(SimpleNamespace(services=[SimpleNamespace(networks=[part])]))
    assert set(meter._task_ids) == {"db", *map(str, range(99, 1_100))}
