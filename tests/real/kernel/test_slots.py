"""In a real kernel, a service with many backends shares its connections evenly while they change."""

import asyncio
import contextlib
import json
import os
import random
import subprocess
import sys
from collections import Counter

import pytest

from swarmd.ingress.virtual_ips.loop import VipLoop
from swarmd.linux.firewall.table_writer import TableWriter
from swarmd.linux.networking.kernel import LinuxKernel
from tests.beside import beside
from tests.planes import HostTables, plane, with_replicas
from tests.unit.ingress.helpers.loops import task
from tools.lab.waits import stretch

pytestmark = pytest.mark.real

BASE = plane(3)
VIP = ("10.0.1.200", 80)
PORT = ("10.0.0.3", 8080)
#: The namespace has all backends' addresses.  Prints the last byte of the one that each connection
#: reached; with a count of 0 until its input ends.
CONNECT = """
import json, select, socket, struct, sys
address, port, count, reached = sys.argv[1], int(sys.argv[2]), int(sys.argv[3]), []
with socket.create_server(("", 80)) as server:
    print(flush=True)
    while len(reached) < count or not (count or select.select([sys.stdin], [], [], 0)[0]):
        with socket.create_connection((address, port), 5) as client, server.accept()[0] as served:
            client.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
            reached.append(int(served.getsockname()[0].rpartition(".")[2]))
            client.close()
print(json.dumps(reached))
"""


@contextlib.contextmanager
def namespace():
    script = "ip link set lo up; ip address add 10.0.0.3/16 dev lo; echo; read end"
    argv = ["unshare", "--net", "sh", "-c", script]
    with subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        process.stdout.readline()
        yield process.pid


@pytest.fixture
def pids():
    with namespace() as first, namespace() as second:
        yield first, second


def inside(pid, *argv):
    return ["nsenter", "-t", str(pid), "-n", *map(str, argv)]


def nft(pid, text):
    subprocess.check_call(inside(pid, "nft", text))


@contextlib.contextmanager
def steady_client(pid):
    """Yields a list, which has what each connection reached once the block has ended."""
    argv = inside(pid, sys.executable, "-c", CONNECT, *VIP, 0)
    reached = []
    with subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as client:
        client.stdout.readline()
        yield reached
        reached += json.loads(client.communicate()[0])


def shares(pid, goal, count):
    argv = inside(pid, sys.executable, "-c", CONNECT, *goal, count)
    return Counter(json.loads(subprocess.check_output(argv)))


def assert_even(pid, goal, numbers):
    reached = shares(pid, goal, 50 * len(numbers))
    assert sorted(reached) == sorted(numbers)
    # Each of the three draws may stop in the middle of a turn; the first backend gets the rest.
    assert max(reached.values()) - min(reached.values()) <= 5


@contextlib.asynccontextmanager
async def daemon(pids):
    """Yields a function that gives web other backends."""
    vips = VipLoop(LinuxKernel())

    async def serve(numbers):
        vips.follow(with_replicas(BASE, numbers))
        await vips.settled()

    async with asyncio.timeout(stretch(120)), beside(vips.run()):
        vips.follow_tasks([task(f"client{pid}", pid) for pid in pids])
        yield serve


#: Each step removes a backend, so none is batched: empty slots, closed ones, a larger map, none, few.
STEPS = [
    range(10, 40),
    range(11, 40),
    [*range(11, 20), *range(21, 40)],
    range(25, 40),
    range(26, 90),
]
STEPS += [range(87, 90), range(10, 30)]


async def test_a_virtual_address_shares_connections_evenly_after_each_change(pids):
    async with daemon(pids) as serve:
        for numbers in STEPS:
            await serve(numbers)
            for pid in pids:
                assert_even(pid, VIP, numbers)


async def test_a_published_port_shares_connections_evenly_after_each_change(pids):
    writer = TableWriter(LinuxKernel(), pid=pids[0])
    rules = HostTables()
    for numbers in STEPS:
        await writer.write(rules.of(with_replicas(BASE, numbers)))
        assert_even(pids[0], PORT, numbers)


async def test_no_connection_misses_all_backends_while_they_change(pids):
    draw = random.Random(1)
    async with daemon(pids) as serve:
        numbers = list(range(10, 40))
        await serve(numbers)
        with steady_client(pids[0]) as reached:
            for _ in range(150):
                gone = draw.sample(numbers, draw.choice((1, 1, 1, min(8, len(numbers) - 1))))
                others = [n for n in range(10, 100) if n not in numbers]
                come = draw.sample(others, draw.choice((0, 1, 1, 12)) if len(numbers) < 40 else 0)
                numbers = [n for n in (*numbers, *come) if n not in gone]
                numbers += [n for n in others if n not in come][: max(0, 5 - len(numbers))]
                await serve(numbers)
    assert reached
    assert 200 not in reached  # the virtual address itself


async def test_a_restarted_daemon_takes_over_the_slots_of_the_one_before(pids):
    async with daemon(pids) as serve:
        await serve(range(10, 60))
        await serve([*range(20, 30), *range(31, 50)])
    async with daemon(pids) as serve:
        for numbers in (range(22, 50), [*range(22, 30), *range(31, 50)]):
            await serve(numbers)
            assert_even(pids[0], VIP, numbers)


@pytest.mark.parametrize("damage", ["flush map ip swarmd slots_vip_10_0_1_200_32", "flush ruleset"])
async def test_a_change_repairs_the_container_whose_slots_somebody_deleted(pids, damage):
    async with daemon(pids) as serve:
        await serve(range(10, 40))
        nft(pids[0], damage)
        await serve(range(10, 39))
        for pid in pids:
            assert_even(pid, VIP, range(10, 39))


async def test_a_foreign_change_is_noticed_among_swarmd_s_own(pids):
    kernel = LinuxKernel()
    for pid in pids:
        await kernel.nft("create table ip t\nadd chain ip t c\nadd counter ip t k\n", pid=pid)
    change = "flush chain ip t c\nadd rule ip t c dnat to 10.0.0.1\n"
    nft(pids[0], "add table ip other")
    for _ in range(2):
        assert await kernel.nft_each(change, pids, "t") == {pid: {"k": 0} for pid in pids}
    assert await kernel.touched(pids) == [pids[0]]
    assert await kernel.touched(pids) == []


async def test_a_process_that_is_gone_or_on_the_host_is_left_out(pids):
    kernel = LinuxKernel()
    change = "flush chain ip t c\nadd rule ip t c dnat to 10.0.0.1\n"
    with namespace() as gone:
        for pid in (gone, pids[0]):
            await kernel.nft("create table ip t\nadd chain ip t c\n", pid=pid)
    used = kernel._sockets.each([os.getpid(), gone, pids[0]], lambda *_: True)
    assert used == {pids[0]: True}
    assert await kernel.nft_each(change, [gone, *pids]) == {pids[0]: {}}


async def test_a_container_s_devices_go_when_it_ends(pids, monkeypatch):
    monkeypatch.setattr("swarmd.linux.firewall.nft_sockets._LINGER_S", 600)
    kernel = LinuxKernel()
    vips = VipLoop(kernel)
    async with asyncio.timeout(stretch(60)), beside(vips.run()):
        with namespace() as ending:
            veth = ("ip", "link", "add", "outer", "type", "veth", "peer", "inner", "netns", ending)
            await kernel.output(*inside(pids[0], *veth))
            vips.follow_tasks([task("client", ending)])
            vips.follow(BASE)
            await vips.settled()
        vips.follow_tasks([])
        while "outer" in await kernel.output(*inside(pids[0], "ip", "link")):  # noqa: ASYNC110
            await asyncio.sleep(0.05)


async def test_a_foreign_change_is_noticed_even_if_it_did_swarmd_s_next_one(pids):
    kernel = LinuxKernel()
    add = "add element ip t virtual { 10.0.0.1 }\n"
    await kernel.nft("create table ip t\nadd set ip t virtual { type ipv4_addr; }\n", pid=pids[0])
    nft(pids[0], add)
    await kernel.nft(add, pid=pids[0])
    assert await kernel.touched(pids[:1]) == [pids[0]]


def test_one_counter_is_read_by_its_name(pids):
    script = (
        "import asyncio; from swarmd.linux.networking.kernel import LinuxKernel\n"
        "for name in 'ab': print(asyncio.run(LinuxKernel().counter('t', name)))"
    )
    nft(pids[0], "add table ip t; add counter ip t a packets 7 bytes 9")
    assert subprocess.check_output(inside(pids[0], sys.executable, "-c", script)) == b"7\nNone\n"
