"""For which removed backends a node deletes closed connections."""

import asyncio

from swarmd.ingress.loop import MeshLoop
from swarmd.ingress.recent_clients import TIME_WAIT_S, RecentClients
from tests.beside import beside
from tests.planes import plane, with_replicas
from tests.unit.ingress.helpers.loops import Recorder, kernel
from tests.virtual import in_virtual_time


async def test_only_the_ingress_network_has_closed_connections_and_a_failure_is_logged(caplog):
    mesh = MeshLoop(kernel(Recorder()))
    mesh.follow(plane())
    await mesh.forget_closed({"10.0.0.102": plane().ingress.id, "10.0.1.5": "another"})
    assert [record.reason for record in caplog.records] == ["refused ['10.0.0.102']"]


@in_virtual_time
async def test_conntrack_is_swept_only_where_clients_connected_to_the_service_lately():
    class Counting(Recorder):
        count = 0

        async def counter(self, _table, name):
            assert name == "connections_webservice"
            return self.count

        async def forget_closed(self, backends):
            swept.extend(backends)

    recorder = Counting()
    swept = []
    mesh = MeshLoop(kernel(recorder))
    steps = [
        (10, 0, 0, False),  # no client has ever connected
        (11, 0, 5, True),
        (12, TIME_WAIT_S - 1, 5, True),
        (13, 2, 5, False),
        (14, 0, None, True),  # the service is gone
        (99, 0, 0, True),  # this daemon never knew the backend
    ]
    async with beside(mesh.run()):
        mesh.follow(with_replicas(plane(), range(10, 15)))
        await mesh.settled()
        for number, pause_s, recorder.count, is_swept in steps:
            await asyncio.sleep(pause_s)
            await mesh.forget_closed({f"10.0.0.{number}": plane().ingress.id})
            assert (f"10.0.0.{number}" in swept) == is_swept, number


def test_the_counters_of_removed_services_are_forgotten():
    entrances = RecentClients()
    for name in ("kept", "removed"):
        entrances.is_used(name, 5, 0)
    entrances.keep_only({"kept"})
    assert [entrances.is_used(name, 5, TIME_WAIT_S) for name in ("kept", "removed")] == [
        False,
        True,
    ]
