"""A node runs about as much Python for a change in a large swarm as in a small one."""

import gc
import sys
from types import SimpleNamespace

import pytest

from benchmarks.node_speed import APP, HERE, INGRESS, Cluster
from swarmd.dataplane.backend_filter import BackendFilter
from swarmd.dataplane.dns.zone import Zones
from swarmd.dataplane.loop import attached_tasks
from swarmd.dataplane.overlay.entries import moved
from swarmd.dataplane.overlay.prober import Prober
from swarmd.ingress.routes import moved_work
from swarmd.ingress.virtual_ips.rules import ContainerRules
from swarmd.linux.firewall.ruleset import changes
from swarmd.model.networking.dataplane import ServiceNetwork
from swarmd.model.networking.dataplane_delta import PlaneChange, PlaneMirror
from tests.planes import HostTables

pytestmark = pytest.mark.slow


class Node:
    """The pure parts of a node with one container."""

    def __init__(self, cluster):
        self._mirror = PlaneMirror()
        self.serving = BackendFilter(HERE)
        self._zones = Zones()
        self._host = HostTables()
        self._rules = None
        (self._task,) = attached_tasks([cluster.container(0, pid=8)])
        self._tables = (None,) * 4
        self._prober = Prober(None, self.serving.reach_all_but)
        self._plane = None
        self.take(cluster.parts(), is_complete=True, node_id=HERE)

    def take(self, parts, **more):
        """Returns the text for nftables."""
        self.serving.take(self._mirror.take(PlaneChange(parts=tuple(parts), **more)))
        plane = self.serving.plane()
        self._zones.of(plane)
        self._prober.follow(plane)
        if self._plane:
            moved(self._plane, plane)
            moved_work(self._plane, plane)
        self._plane = plane
        self._rules = ContainerRules(plane, self._rules)
        host = *self._host.of(plane), self._host.ipv6(plane)
        before = self._tables
        self._tables = (*host, self._rules.of(self._task).rules)
        return "".join(map(changes, before, self._tables, strict=True))


def lines_run(call):
    """How many lines of Python the call runs, and its result."""
    count = 0
    before = sys.gettrace()

    def trace(*_):
        nonlocal count
        count += 1
        return trace

    sys.settrace(trace)
    try:
        result = call()
    finally:
        sys.settrace(before)
    return count, result


def costs(services, tasks):
    options = SimpleNamespace(services=services, tasks=tasks, nodes=10, containers=1)
    cluster = Cluster(options, (INGRESS, APP))
    node = Node(cluster)
    new = cluster.all_tasks

    def withdraw():
        node.serving.withdraw(cluster.node_of(3), ["t3"])
        return node.take(())

    steps = {
        "a task is withdrawn": withdraw,
        "it is removed": lambda: node.take(cluster.backends(3, is_there=False)),
        "it loses its addresses": lambda: node.take(cluster.endpoints(3, is_there=False)),
        "it gets addresses": lambda: node.take(cluster.endpoints(3, is_there=True)),
        "it serves": lambda: node.take(cluster.backends(3, is_there=True)),
        "a task here gets addresses": lambda: node.take(cluster.endpoints(new + 2, is_there=True)),
        "a service is created": lambda: node.take(cluster.service(services, is_there=True)),
        "its first task serves": lambda: node.take(cluster.backends(new, is_there=True)),
        "it is removed with it": lambda: node.take(cluster.service(services, is_there=False)),
    }
    return {what: lines_run(step) for what, step in steps.items()}


@pytest.mark.parametrize(("services", "tasks"), [(1, 4000), (400, 10), (2000, 2)])
async def test_a_change_costs_the_same_among_4000_tasks(services, tasks):
    small = costs(min(services, 40), min(tasks, 40))
    for what, (count, text) in costs(services, tasks).items():
        assert count < 1.5 * small[what][0], what
        assert len(text) < 2000, what


async def test_a_join_costs_the_same_among_4000_nodes():
    def cost(nodes):
        options = SimpleNamespace(services=100, tasks=nodes // 100, nodes=nodes, containers=1)
        cluster = Cluster(options, (INGRESS, APP))
        node = Node(cluster)
        return lines_run(lambda: node.take(cluster.node(nodes)))

    (small, _) = cost(100)
    (large, text) = cost(4000)
    assert large < 1.2 * small
    assert [line.split()[:2] for line in text.splitlines()] == [["add", "element"]] * 6


async def test_removed_services_leave_no_records_behind():
    def records():
        return sum(isinstance(one, ServiceNetwork) for one in gc.get_objects())

    cluster = Cluster(SimpleNamespace(services=200, tasks=2, nodes=10, containers=1), (INGRESS,))
    before = records()
    node = Node(cluster)
    for number in range(cluster.services):
        node.take(cluster.service(number, is_there=False))
    assert records() - before < 10
