"""A node that follows its planes change by change ends where a node ends that sees only the last."""

import itertools
import random
from functools import partial

import pytest
from msgspec.structs import replace

from swarmd.dataplane import filtered_plane
from swarmd.dataplane.backend_filter import BackendFilter
from swarmd.dataplane.dns.zone import Zones
from swarmd.dataplane.overlay.entries import (
    forwarding_lines,
    forwarding_of,
    moved,
    neighbour_lines,
    neighbours_of,
)
from swarmd.ingress.published import Taken
from swarmd.ingress.routes import moved_work, route_work, wanted_routes
from swarmd.ingress.virtual_ips.rules import ContainerRules
from swarmd.linux.firewall.ruleset import changes
from swarmd.model.networking.dataplane import (
    Backend,
    Endpoint,
    LocalTask,
    PlaneNetwork,
    PlaneNode,
    PlanePort,
    ServiceNetwork,
)
from swarmd.model.networking.dataplane_delta import (
    BackendPart,
    EndpointPart,
    NetworkPart,
    NodePart,
    PlaneChange,
    PlaneMirror,
    ServicePart,
)
from swarmd.model.networking.dataplane_diff import differing
from swarmd.sim.fakes.kernel import applied
from tests.planes import HostTables, without
from tests.unit.dataplane.dns.helpers.zone import answers
from tests.unit.dataplane.helpers.plane_changes import meaning

pytestmark = pytest.mark.parametrize("seed", range(4))

NODES = 4
SERVICES = 5
TASKS = 150
#: More nodes, which join and leave but have no tasks.
IDLE = 12
NETWORKS = ("0", "1")


def node(number, *, is_there):
    for net in NETWORKS:
        own = Endpoint(addresses=(f"10.{net}.0.{number + 1}",), node_id=f"n{number}")
        yield EndpointPart(network_id=net, node_id=own.node_id, endpoint=own if is_there else None)


def host(number, *, is_there, kind=0):
    """Each `kind` has other addresses.  Some are those of other nodes, or lie in a network."""
    others = ((), ("172.17.0.1",), ("172.17.0.1", f"172.18.0.{number}"), ())[kind]
    seen = (f"10.1.3.{number}",) if kind == 3 else ("198.51.100.7",)
    path = f"192.0.{2 + (kind == 3)}.{number}"
    one = PlaneNode(id=f"n{number}", data_path=path, addresses=seen, other_addresses=others)
    yield NodePart(id=one.id, node=one if is_there else None)


def service(number, *, is_there, kind=0):
    """Services share aliases with one another, and with host names of tasks.

    Each `kind` has other settings.  Some have the port or the virtual address of another service.
    """
    wakes = kind == 1
    place = (number + (kind == 2)) % SERVICES
    port = PlanePort(
        protocol=("tcp", "udp")[place % 2], published_port=80 + place, target_port=1, wakes=wakes
    )
    ports = (port, replace(port, published_port=90 + number))[: (1, 2, 1, 0)[kind]]
    for net in NETWORKS:
        shown = ServiceNetwork(
            network_id=net,
            aliases=(f"s{number}", f"name{(number + kind) % 3}"),
            virtual_ips=(f"10.{net}.2.{place}",)[: number % 4],
            is_counted=kind in (1, 3),
            wakes=wakes,
            routed_ports=(8080,) if net == "0" and kind != 3 else (),
            port_map=(("udp", 53, 5353),) if kind == 3 else (),
        )
        names = {
            "id": f"s{number}",
            "name": f"shop_s{number}",
            "stack": "" if kind == 3 else "shop",
        }
        yield ServicePart(**names, network_id=net, ports=ports, part=shown if is_there else None)


def tasks_of(number, *, is_there):
    for one in range(number, TASKS, SERVICES):
        yield from task(one, is_there=is_there)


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
    kinds = [(node, NODES), (host, NODES), (service, SERVICES), (task, TASKS)]
    parts = [NetworkPart(id=one.id, network=one) for one in (first, second)]
    parts += (p for make, count in kinds for n in range(count) for p in make(n, is_there=True))
    yield mirror.take(PlaneChange(parts=tuple(parts), is_complete=True, node_id="n0"))
    for _ in range(80):
        parts = []
        other = partial(service, kind=draw.randrange(4))
        choices = [*kinds, (other, SERVICES), (tasks_of, SERVICES), (node, NODES + IDLE)]
        choices.append((partial(host, kind=draw.choice((0, 1, 1, 2, 2, 3))), NODES + IDLE))
        for make, count in draw.choices(
            choices, (1, 1, 1, 12, 2, 1, 3, 5), k=draw.choice((1, 1, 3, 60))
        ):
            parts += make(draw.randrange(count), is_there=draw.random() < 0.6)
        if draw.random() < 0.1:
            parts.append(NetworkPart(id="1", network=replace(second, name=draw.choice("ab"))))
        yield mirror.take(PlaneChange(parts=tuple(parts)))


def test_records_that_came_and_went_are_found_wherever_they_are(seed):
    draw = random.Random(seed)
    records = [object() for _ in range(500)]
    for share in (0, 0.1, 0.9, 0.999):
        old, new = (tuple(one for one in records if draw.random() < p) for p in (0.99, share))
        gone, come = differing(old, new)
        assert (set(gone), set(come)) == (set(old) - set(new), set(new) - set(old))


@pytest.mark.slow
def test_names_are_the_same(seed):
    titles = [f"{start}{n}" for start in ("s", "shop_s", "name", "pair") for n in range(7)]
    names = [*titles, *(f"tasks.{title}" for title in titles), *(f"10.1.2.{n}" for n in range(7))]
    names += (form.format(n) for form in ("t{}", "10.1.1.{}") for n in range(0, TASKS, 3))
    zones = Zones()
    known = set()
    for plane in planes(random.Random(seed)):
        zone = zones.of(plane)
        anew = Zones().of(plane)
        found = answers(zone, names)
        assert (zone.askers, found) == (anew.askers, answers(anew, names))
        known.update(one.answer.addresses for one, _ in found)
    assert len(known) > 100


def taken(plane):
    """Other programs have some ports now and then."""
    count = len(plane.ingress.endpoints)
    return Taken(frozenset({("tcp", 80 + count % 7)}), frozenset({("udp", 80 + count % 3)}))


def has_clash(plane):
    ports = [port.published_port for one in plane.services for port in one.ports]
    vips = [vip for one in plane.services for part in one.networks for vip in part.virtual_ips]
    return len({*ports, *vips}) < len(ports) + len(vips)


def in_host():
    tables = HostTables()
    return lambda plane: [*tables.of(plane, taken(plane)), tables.ipv6(plane, taken(plane))]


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


@pytest.mark.slow
@pytest.mark.parametrize("place", [in_host, in_container])
def test_the_kernel_has_the_same_rules(seed, place):
    follow = place()
    before = (None,) * 3
    kernel = ""
    for plane in planes(random.Random(seed)):
        tables = follow(plane)
        kernel = applied(kernel, "".join(map(changes, before, tables, strict=False)))
        before = tables
        anew = applied("", "".join(changes(None, table) for table in place()(plane)))
        # Of two services with one port or address, either may get it.
        assert meaning(kernel) == meaning(anew) or has_clash(plane)


@pytest.mark.slow
def test_the_same_routes_are_added_and_deleted(seed):
    before, *later = planes(random.Random(seed))
    for plane in later:
        assert moved_work(before, plane) == route_work(plane, wanted_routes(before))
        before = plane


@pytest.mark.slow
@pytest.mark.parametrize("search_cost", [1, 50])
def test_the_same_tasks_serve(seed, search_cost, monkeypatch):
    monkeypatch.setattr(filtered_plane, "_SEARCH_COST", search_cost)
    draw = random.Random(seed)
    serving = BackendFilter("n0")
    here = set()
    dead = set()
    withdrawn = set()
    unreached = set()
    serving.serve(here)

    def is_gone(backend):
        if backend.node_id == "n0":
            return backend.task_id not in here
        return backend.task_id in withdrawn

    def rank(backend):
        return 2 if backend.node_id in dead else int(backend.node_id in unreached)

    def choose_best(part):
        best = min(map(rank, part.backends), default=0)
        return replace(
            part,
            backends=tuple(b for b in part.backends if rank(b) == best),
            avoided=tuple(b for b in part.backends if rank(b) > best),
        )

    def expected(plane):
        left = without(plane, is_gone)
        services = (replace(s, networks=tuple(map(choose_best, s.networks))) for s in left.services)
        return replace(left, services=tuple(services))

    for plane in planes(draw):
        serving.take(plane)
        withdrawn &= {endpoint.task_id for endpoint in plane.ingress.endpoints}
        assert serving.plane() == expected(plane)
        number = draw.randrange(TASKS)
        node_id = f"n{number % NODES}"
        task_id = f"t{number}"
        if node_id == "n0":
            here ^= {task_id}
            serving.serve(here)
        elif draw.random() < 0.2:
            dead ^= {node_id}
            serving.live(node_id, is_alive=node_id not in dead)
        elif draw.random() < 0.3:
            unreached ^= {node_id}
            serving.reach_all_but(frozenset(unreached))
        else:
            withdrawn.add(task_id)
            serving.withdraw(node_id, [task_id])
        assert serving.plane() == expected(plane)


@pytest.mark.slow
def test_the_same_entries_are_added_and_deleted(seed):
    joins = 0
    for before, plane in itertools.pairwise(planes(random.Random(seed))):
        if (lines := moved(before, plane)) is not None:
            joins += len(plane.nodes) > len(before.nodes)
            wanted = set()
            for old, new in zip(before.networks, plane.networks, strict=True):
                wanted.update(neighbour_lines(plane, new, neighbours_of(before, old)))
                wanted.update(forwarding_lines(plane, new, forwarding_of(before, old)))
            assert {*lines.neighbours, *lines.forwarding} == wanted
    assert joins
