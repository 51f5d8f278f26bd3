"""Whose connections a node resets, from the leader's records to the calls of the kernel."""

import asyncio

import pytest
from msgspec.structs import replace

from swarmd.dataplane._resets import DeadPeers, ResetLoop
from swarmd.lib.repairs import Repairs
from swarmd.model.networking.dataplane import DataPlane, Endpoint, LocalTask, PlaneNetwork
from swarmd.model.node import NodeState
from swarmd.model.settings import STICKY
from swarmd.model.task import TaskState
from tests.unit.dispatcher.cluster import Cluster, spec
from tests.unit.dispatcher.control.helpers.allocate import attached, with_network
from tests.unit.dispatcher.control.helpers.spared import switch_home
from tests.unit.dispatcher.feed.follower import Follower, plane_of
from tests.virtual import told


def go_down(cluster, task, *, is_host_up):
    cluster.change_node(
        task.node_id, state=NodeState.DOWN, since=cluster.now, is_host_up=is_host_up
    )


EVENTS = {
    "dies": lambda cluster, task: go_down(cluster, task, is_host_up=False),
    "hangs": lambda cluster, task: go_down(cluster, task, is_host_up=True),
    "moves": switch_home,
    "fails": lambda cluster, task: cluster.set_status(task, TaskState.FAILED),
}


@pytest.mark.parametrize(
    ("labels", "events"),
    [
        ({}, ["dies"]),
        ({}, ["fails"]),
        ({}, ["hangs", "dies"]),
        ({STICKY: "yes"}, ["hangs", "moves"]),
        ({STICKY: "yes"}, ["dies", "moves"]),
        ({STICKY: "yes"}, ["hangs", "dies", "fails"]),
    ],
)
def test_only_the_last_event_resets_a_tasks_peers(labels, events):
    cluster = Cluster()
    with_network(cluster, "back")
    cluster.deploy(spec(1, labels=labels, networks=attached("back")))
    cluster.deploy(replace(spec(None, networks=attached("back")), name="client"))
    cluster.pass_time(60)
    (task,) = cluster.running()
    other = next(node_id for node_id in cluster.tables.nodes() if node_id != task.node_id)
    follower = Follower(cluster, other)
    peers = DeadPeers()
    resets = []
    peers.take(follower.next())
    for event in events:
        EVENTS[event](cluster, task)
        cluster.settle()
        peers.take(follower.next() or peers.plane)
        assert follower.plane == plane_of(cluster, other)
        resets.append(task.attachments[0].addresses[0] in peers.due)
    assert resets == [False] * (len(events) - 1) + [True]


def plane_with(*tasks):
    """Each task is an id and the last byte of its address."""
    own = Endpoint(addresses=("10.0.1.2",), node_id="n1")
    endpoints = (Endpoint(addresses=(f"10.0.1.{n}",), node_id="n2", task_id=i) for i, n in tasks)
    network = PlaneNetwork(
        id="net", name="net", vni=1, subnets=("10.0.1.0/24",), endpoints=(own, *endpoints)
    )
    return DataPlane(node_id="n1", networks=(network,))


def test_an_address_that_has_a_holder_again_is_left_alone():
    peers = DeadPeers()
    peers.take(plane_with(("a", 5), ("b", 6), ("c", 7)))
    peers.take(plane_with(("a", 5)))
    peers.take(plane_with(("a", 5), ("d", 6)))
    assert peers.due == {"10.0.1.7": "net"}


class Kernel:
    def __init__(self):
        self.calls = []
        self.refusal = None

    async def reset_connections(self, own, peers, _vips=(), *, pid=0):
        self.calls.append((pid, *own, *peers))
        if self.refusal and not pid:
            raise self.refusal


def test_a_refusal_spares_no_other_container_and_is_reported_until_it_ends():
    kernel = Kernel()
    repairs = Repairs()
    addresses = {"net": ("10.0.1.9",)}
    client = LocalTask(task_id="t", service_id="s", container_id="c", pid=7, addresses=addresses)

    async def story(loop):
        kernel.refusal = OSError("the kernel lacks it")
        loop.follow(plane_with(("a", 5)))
        loop.follow(plane_with())
        await asyncio.sleep(1)
        loop.follow_tasks([client, replace(client, pid=8, addresses={})])
        await asyncio.sleep(1)
        assert kernel.calls == [(0, "10.0.1.2", "10.0.1.5"), (7, "10.0.1.9", "10.0.1.5")]
        await asyncio.sleep(5)
        assert "could not be reset: the kernel lacks it" in repairs.warnings(())[0]
        kernel.refusal = None
        await asyncio.sleep(60)
        assert (repairs.warnings(()), len(kernel.calls)) == ((), 6)

    async def run():
        loop = ResetLoop(kernel, repairs, lambda: asyncio.sleep(0))
        async with asyncio.TaskGroup() as group:
            running = group.create_task(loop.run())
            await story(loop)
            running.cancel()

    told(run())
