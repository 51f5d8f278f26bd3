"""Tables change in a real kernel without a moment in which a packet finds a chain or an element missing."""

import json

import msgspec
import pytest

from swarmd.dataplane.overlay import tunnel
from swarmd.ingress.listing import listed_tables
from swarmd.ingress.udp_flows import leading_rules, listed_backends
from swarmd.ingress.virtual_ips.rules import ContainerRules
from swarmd.linux.firewall.ruleset import Chain, Set, Table, hook
from swarmd.model.networking.dataplane import DataPlane
from tests.planes import NODES, WEB_1, WEB_2, HostTables, plane, without_tasks
from tests.real.kernel.helpers.table_writer import inside as inside
from tests.unit.ingress.helpers.rules import WEB

pytestmark = pytest.mark.real


def of_host(wanted):
    return [*HostTables().of(wanted), HostTables().ipv6(wanted), tunnel.rules([4100], 4789)]


def of_container(wanted):
    return [ContainerRules(wanted).of(WEB).rules]


def without_node(wanted, node_id):
    change = msgspec.structs.replace
    networks = (
        change(network, endpoints=tuple(e for e in network.endpoints if e.node_id != node_id))
        for network in wanted.networks
    )
    return change(wanted, networks=tuple(networks))


OTHERS = {
    "a backend": without_tasks(plane(), {WEB_2}),
    "all backends": without_tasks(plane(), {WEB_1, WEB_2}),
    "a node": without_node(plane(), NODES[2]),
    "a service": msgspec.structs.replace(plane(), services=()),
    "all networks": DataPlane(),
}


@pytest.mark.parametrize("tables", [of_host, of_container])
@pytest.mark.parametrize("other", OTHERS.values(), ids=OTHERS)
async def test_what_stays_is_not_added_again_when_something_comes_and_goes(inside, tables, other):
    writer = inside.writer()
    await writer.write(tables(other))
    lines = await inside.lines()
    handles = await inside.handles()
    await writer.write(tables(plane()))
    await writer.write(tables(other))
    assert (await inside.lines(), await inside.handles()) == (lines, handles)


@pytest.mark.parametrize("tables", [of_host, of_container])
async def test_a_restarted_daemon_deletes_nothing_that_is_right(inside, tables):
    await inside.writer().write(tables(without_tasks(plane(), {WEB_2})))
    await inside.writer().write(tables(plane()))
    assert "delete" not in inside.accepted
    assert any(".102" in line for line in await inside.lines())


#: Sends to itself while the overlays' table is written as at a start, and counts unmarked datagrams.
SEND_DURING_STARTS = """
import asyncio, os, socket, subprocess
from swarmd.ingress.overlay_router import separate_unused_overlays
from swarmd.linux.networking.kernel import LinuxKernel
os.system("ip link set lo up")
for number, address in enumerate(("10.0.0.1/16", "10.0.5.1/24", "10.1.0.1/24"), 4096):
    os.system(f"ip link add swb{number} up type bridge; ip address add {address} dev swb{number}")
asyncio.run(separate_unused_overlays(LinuxKernel()))
subprocess.run(["nft", "-f", "-"], check=True, text=True, input=f'''table ip probe {{
    counter sent {{}}
    counter unmarked {{}}
    chain before {{ type filter hook prerouting priority -100; ct mark set 0; }}
    chain after {{ type filter hook prerouting priority 0; counter name sent ct mark 0 counter name unmarked; }}
}}''')
if not (pid := os.fork()):
    sender, receiver = (socket.socket(type=socket.SOCK_DGRAM) for _ in range(2))
    receiver.bind(("10.1.0.1", 9))
    while True:
        sender.sendto(b"", ("10.1.0.1", 9))
try:
    for _ in range(100):
        asyncio.run(separate_unused_overlays(LinuxKernel()))
finally:
    os.kill(pid, 9)
counters = asyncio.run(LinuxKernel().counters("probe"))
print(counters["sent"], counters["unmarked"])
"""


async def test_no_packet_misses_the_overlays_subnets_while_a_daemon_starts(inside):
    sent, unmarked = map(int, (await inside.python(SEND_DURING_STARTS)).split())
    assert sent > 100
    assert unmarked == 0


async def test_base_chains_of_an_older_version_are_removed_in_place(inside):
    table = of_host(plane())[0]
    old = Chain("apart", ("ip daddr @local accept",), hook("filter", "prerouting", -300))
    await inside.writer().write([table.having([old])])
    handles = await inside.handles()
    await inside.writer().write([table])
    del handles["chain", "ip", "apart"]
    assert await inside.handles() == handles


async def test_a_map_of_an_older_version_is_deleted_only_after_its_rules_are_gone(inside):
    """A packet in the old rule would miss in a map that the same transaction deletes."""
    table = HostTables().ipv6(plane())
    ports = Set("ports", "type inet_service : verdict", frozenset({"8080 : goto old"}))
    entrance = msgspec.structs.replace(table.chains["arriving"], rules=("tcp dport vmap @ports",))
    await inside.writer().write([table.having([ports, Chain("old", ("accept",)), entrance])])
    await inside.writer().write([table])
    _, rules, deletions = inside.transactions
    assert "flush chain ip6 swarmd arriving" in rules
    assert "delete" not in rules
    assert deletions.splitlines()[1:] == [
        "delete map ip6 swarmd ports",
        "delete chain ip6 swarmd old",
    ]


async def test_a_deleted_table_comes_back_whole_with_the_next_change(inside):
    writer = inside.writer()
    table = Table("ip swarmd").having([Chain("first", ("accept",))])
    await writer.write([table])
    await inside.by_hand("flush ruleset")
    await writer.write([table.having([Chain("second", ("accept",))])])
    assert {name for _, _, name in await inside.handles()} == {"swarmd", "first", "second"}


@pytest.mark.parametrize(
    ("damage", "is_replaced"),
    [
        ("flush ruleset", False),
        ("flush table ip swarmd", False),
        ("flush map ip swarmd zones", False),
        ("add element ip swarmd local { 192.0.2.1 }", False),
        ("flush map ip swarmd ports; add element ip swarmd ports { tcp . 8080 : drop }", False),
        ("add chain ip swarmd stray; add rule ip swarmd hide jump stray", False),
        ("add counter ip swarmd stray", False),
        ("add set bridge swarmd stray { type mark; }", False),
        ("add chain ip swarmd remember { policy drop; }", False),
        ("add table ip6 swarmd_tunnel { flags dormant; }", False),
        ("add table bridge swarmd { flags dormant; }", False),
        ("flush table ip swarmd; delete chain ip swarmd hide; add chain ip swarmd hide", True),
    ],
)
async def test_what_somebody_changed_is_reported_once_and_repaired(inside, damage, is_replaced):
    writer = inside.writer()
    await writer.write(of_host(plane()))
    lines = await inside.lines()
    assert not await inside.touched([inside.pid])
    await inside.by_hand(damage)
    assert await inside.touched([inside.pid]) == [inside.pid]
    writer.forget()
    await writer.write(of_host(plane()))
    assert await inside.lines() == lines
    assert ("delete table" in inside.accepted) == is_replaced
    assert not await inside.touched([inside.pid])


#: Three connections with several packets each, to a server that has the backends' addresses.
CONNECT = """
import asyncio, json, os, socket
from swarmd.ingress.loop import MeshLoop
from swarmd.linux.networking.kernel import LinuxKernel
os.system("ip link set lo up; ip address replace 10.0.0.1/24 dev lo")
with socket.create_server(("", 80)):
    for _ in range(3):
        socket.create_connection(("10.0.0.1", 8080)).send(b"hello")
print(json.dumps(asyncio.run(MeshLoop(LinuxKernel()).connection_counts())))
"""


async def test_connection_counts_survive_changes_and_restarts_and_are_no_difference(inside):
    writer = inside.writer()
    (service,) = plane().services
    await writer.write(of_host(plane()))
    listed = await listed_tables(inside, ["ip"], pid=inside.pid)
    assert json.loads(await inside.python(CONNECT)) == {service.id: 3}
    assert await listed_tables(inside, ["ip"], pid=inside.pid) == listed
    assert not await inside.touched([inside.pid])
    await writer.write(of_host(OTHERS["all backends"]))
    await inside.writer().write(of_host(plane()))
    assert json.loads(await inside.python(CONNECT)) == {service.id: 6}


async def test_a_stray_udp_backend_is_noticed_and_removed_without_a_flush(inside):
    async def write():
        ways = {"53": frozenset(["10.0.0.101", "10.0.0.102"])}
        listed = await listed_backends(inside, pid=inside.pid)
        await inside.nft(leading_rules(listed, ways, 7, are_ports=True), pid=inside.pid)
        return await listed_tables(inside, [], pid=inside.pid)

    right = await write()
    inside.transactions = []
    await inside.by_hand("add element ip swarmd_flows served { 53 . 192.0.2.1 }")
    assert await listed_tables(inside, [], pid=inside.pid) != right
    assert await write() == right
    assert "flush set" not in inside.accepted
    assert "10.0.0.101" not in inside.accepted
