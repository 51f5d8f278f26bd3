"""A node that follows its planes change by change ends where a node ends that sees only the last."""

import random
import re

import pytest
from msgspec.structs import replace

from swarmd.daemon.serving import Serving
from swarmd.dns.zone import Zones
from swarmd.ingress.routes import moved_work, route_work, wanted_routes
from swarmd.ingress.rules import HostRules
from swarmd.ingress.vip import ContainerRules
from swarmd.lib.ruleset import changes
from swarmd.model.dataplane import (
    Backend,
    Endpoint,
    LocalTask,
    PlaneNetwork,
    PlanePort,
    ServiceNetwork,
    without,
)
from swarmd.model.planechanges import differing
from swarmd.model.planeparts import (
    BackendPart,
    EndpointPart,
    NetworkPart,
    PlaneChange,
    PlaneMirror,
    ServicePart,
)
from swarmd.sim.kernel import applied

pytestmark = pytest.mark.parametrize("seed", range(4))

NODES, SERVICES, TASKS = 4, 5, 150
NETWORKS = ("0", "1")


def node(number, *, is_there):
    for net in NETWORKS:
        own = Endpoint(addresses=(f"10.{net}.0.{number + 1}",), node_id=f"n{number}")
        yield EndpointPart(network_id=net, node_id=own.node_id, endpoint=own if is_there else None)


def service(number, *, is_there):
    """Services share aliases with one another, and with host names of tasks."""
    ports = (
        PlanePort(protocol=("tcp", "udp")[number % 2], published_port=80 + number, target_port=1),
    )
    for net in NETWORKS:
        aliases, vips = (f"s{number}", f"name{number % 3}"), (f"10.{net}.2.{number}",)
        shown = ServiceNetwork(network_id=net, aliases=aliases, virtual_ips=vips[: number % 4])
        names = {"id": f"s{number}", "name": f"shop_s{number}", "stack": "shop"}
        yield ServicePart(**names, network_id=net, ports=ports, part=shown if is_there else None)


def task(number, *, is_there):
    for net in NETWORKS:
        where = {"network_id": net, "task_id": f"t{number}"}
        facts = {
            "addresses": (f"10.{net}.1.{number}",),
            "node_id": f"n{number % NODES}",
            "task_id": f"t{number}",
        }
        yield EndpointPart(**where, endpoint=Endpoint(**facts, stack="shop") if is_there else None)
        # Some have only their own names, some share one with a single other task, and
        # some are named like its address.
        names = f"name{number % 7}", f"pair{number // 8}", f"t{number}.own", f"10.1.1.{number - 1}"
        shared = names[number % 4]
        backend = Backend(**facts, names=(f"t{number}", shared)) if is_there else None
        yield BackendPart(**where, service_id=f"s{number % SERVICES}", backend=backend)


def planes(draw):
    mirror = PlaneMirror()
    first = PlaneNetwork(
        id="0", name="in", vni=1, subnets=("10.0.0.0/16",), endpoints=(), is_ingress=True
    )
    second = replace(first, id="1", name="shop", vni=2, subnets=("10.1.0.0/16",), is_ingress=False)
    kinds = [(node, NODES), (service, SERVICES), (task, TASKS)]
    parts = [NetworkPart(id=one.id, network=one) for one in (first, second)]
    parts += (p for make, count in kinds for n in range(count) for p in make(n, is_there=True))
    yield mirror.take(PlaneChange(parts=tuple(parts), is_complete=True, node_id="n0"))
    for _ in range(80):
        parts = []
        for make, count in draw.choices(kinds, (1, 1, 12), k=draw.choice((1, 1, 3, 60))):
            parts += make(draw.randrange(count), is_there=draw.random() < 0.6)
        yield mirror.take(PlaneChange(parts=tuple(parts)))


def test_records_that_came_and_went_are_found_wherever_they_are(seed):
    draw, records = random.Random(seed), [object() for _ in range(500)]
    for share in (0, 0.1, 0.9, 0.999):
        old, new = ([one for one in records if draw.random() < p] for p in (0.99, share))
        gone, come = differing(old, new)
        assert (set(gone), set(come)) == (set(old) - set(new), set(new) - set(old))


def test_names_are_the_same(seed):
    zones = Zones()
    for plane in planes(random.Random(seed)):
        assert zones.of(plane) == Zones().of(plane)


def meaning(ruleset):
    """Its lines without what depends on history: slots, sizes, and which backend comes first."""
    ruleset = re.sub(r"(slots_\w+)_\d+( \d+ :)?|(?<=; size )\d+", r"\1", ruleset)
    ruleset = re.sub(r"mod \d+ (map @.*\n.* dnat to )[\d.]+", r"\1", ruleset)
    return sorted(ruleset.splitlines())


def in_host():
    return HostRules().of


def in_container():
    task = LocalTask(
        task_id="t0",
        service_id="s0",
        container_id="c",
        pid=8,
        addresses={net: (f"10.{net}.1.0",) for net in NETWORKS},
    )
    rules = None

    def of(plane):
        nonlocal rules
        rules = ContainerRules(plane, rules)
        return [rules.of(task).rules]

    return of


@pytest.mark.parametrize("place", [in_host, in_container])
def test_the_kernel_has_the_same_rules(seed, place):
    follow, before, kernel = place(), (None, None), ""
    for plane in planes(random.Random(seed)):
        tables = follow(plane)
        before, kernel = tables, applied(kernel, "".join(map(changes, before, tables)))
        anew = applied("", "".join(changes(None, table) for table in place()(plane)))
        assert meaning(kernel) == meaning(anew)


def test_the_same_routes_are_added_and_deleted(seed):
    before, *later = planes(random.Random(seed))
    for plane in later:
        assert moved_work(before, plane) == route_work(plane, wanted_routes(before))
        before = plane


def test_the_same_tasks_serve(seed):
    draw, serving = random.Random(seed), Serving("n0")
    here, dead, withdrawn = set(), set(), set()
    serving.serve(here)

    def is_gone(backend):
        if backend.node_id == "n0":
            return backend.task_id not in here
        return backend.node_id in dead or backend.task_id in withdrawn

    for plane in planes(draw):
        serving.take(plane)
        withdrawn &= {endpoint.task_id for endpoint in plane.ingress.endpoints}
        assert serving.plane() == without(plane, is_gone)
        number = draw.randrange(TASKS)
        node_id, task_id = f"n{number % NODES}", f"t{number}"
        if node_id == "n0":
            here ^= {task_id}
            serving.serve(here)
        elif draw.random() < 0.2:
            dead ^= {node_id}
            serving.live(node_id, is_alive=node_id not in dead)
        else:
            withdrawn.add(task_id)
            serving.withdraw(node_id, [task_id])
        assert serving.plane() == without(plane, is_gone)
