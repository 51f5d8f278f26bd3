"""Encrypted networks: the link through which alone their frames go."""

import msgspec
import pytest

from swarmd.dataplane.overlay.observed import Observed
from swarmd.dataplane.overlay.plan import CANNOT_ENCRYPT, plan
from swarmd.dataplane.overlay.tunnel import Tunnel, encrypted_vnis, link_mtu, rules
from swarmd.dataplane.overlay.tunnel_peers import STALE_S, Peer, Peers
from swarmd.linux.firewall.ruleset import changes
from swarmd.model.ids import NetworkID, NodeID
from swarmd.model.networking.dataplane import (
    DataPlane,
    Endpoint,
    PlaneNetwork,
    PlaneNode,
    PlanePort,
    PlaneService,
    TunnelEnd,
)
from swarmd.model.networking.devices import TUNNEL_IPV4_ADDRESS, tunnel_address
from swarmd.ports import Kernel, Link, Vxlan

ONE, TWO, THREE = (NodeID(f"node{n}") for n in (1, 2, 3))


class Tools(Kernel):  # type: ignore[misc]  # only what a tunnel asks for
    """A machine with WireGuard in its kernel, or in user space, or without."""

    def __init__(self, *has: str) -> None:
        self.has = has
        self.done = list[str]()

    async def list_links(self) -> list[Link]:
        return [Link(name="swg0")] if "link" in self.has else []

    async def run(self, *argv: str) -> int:
        line = " ".join(argv)
        failing = {"old probe": "ip link add swg0probe", "no accepts": "ip6tables -w -C"}
        if any(line.startswith(start) for name, start in failing.items() if name in self.has):
            return 1
        if "type wireguard" in line or "swg0probe" in line:
            return int("kernel" not in self.has)
        if line == "wireguard-go --version":
            return int("go" not in self.has)
        if line == "test -d /proc/sys/net/ipv6":
            return int("no IPv6" in self.has)
        self.done.append(line)
        return 0

    async def output(self, *argv: str) -> str:
        if "wg" not in self.has and argv[0] == "wg":
            raise FileNotFoundError("wg is not installed")
        self.done.append(" ".join(argv))
        return "old key\n" if "show" in argv else "new key\n"

    async def feed(self, text: str, *argv: str) -> str:
        self.done.append(f"{' '.join(argv)} < {text}")
        return f"public of {text}\n"

    async def nft(self, text: str, *, pid: int = 0) -> None:
        assert not pid
        self.done.append(text)

    async def ip(self, lines: object) -> None:
        if "other" in self.has:
            raise OSError("ip -force -batch -: RTNETLINK answers: Address already in use")
        self.done.append(f"ip {lines}")

    async def sysctl(self, name: str, value: str) -> None:
        self.done.append(f"{name} = {value}")


def a_plane(*keys: str, is_encrypted: bool = True) -> DataPlane:
    """Three nodes in one network; the third is in another."""
    nodes = tuple(
        PlaneNode(id=node, data_path=f"192.0.2.{n}", tunnel_key=key)
        for n, (node, key) in enumerate(zip((ONE, TWO, THREE), keys, strict=True), 1)
    )
    ends = tuple(Endpoint(addresses=(f"10.0.1.{n}",), node_id=i) for n, i in ((2, ONE), (3, TWO)))
    network = PlaneNetwork(
        id=NetworkID("net"),
        name="net",
        vni=4100,
        subnets=("10.0.1.0/24",),
        endpoints=ends,
        is_encrypted=is_encrypted,
    )
    return DataPlane(node_id=ONE, nodes=nodes, networks=(network,))


@pytest.mark.parametrize(
    ("has", "key"),
    [
        (("wg", "kernel"), "public of new key"),
        (("wg", "kernel", "old probe"), "public of new key"),
        (("wg", "go"), "public of new key"),
        (("wg", "link"), "public of old key"),
        (("wg",), ""),
        (("kernel",), ""),
        (("wg", "kernel", "no IPv6"), ""),
    ],
)
async def test_a_node_tells_a_key_if_it_can_encrypt(has: tuple[str, ...], key: str) -> None:
    """The link of before goes on with its own: nobody has to learn another."""
    tunnel = Tunnel(Tools(*has))
    await tunnel.begin()
    assert tunnel.public_key == key


async def test_the_rules_stand_before_anything_can_be_sent() -> None:
    tools = Tools("wg", "kernel")
    tunnel = Tunnel(tools)
    await tunnel.begin()
    tools.done.clear()
    assert await tunnel.follow(a_plane("a", "b", "c"), {})
    tools.done = [line for line in tools.done if "tables -w" not in line]
    assert tools.done.pop(0).startswith("nft -ys list table")
    assert tools.done[0] == changes(None, rules([4100], 4789))
    for side in ("iifname", "oifname"):
        assert f'@th,96,24 {{ 4100 }} {side} != "swg0" drop' in tools.done[0]
    assert tools.done[1].startswith("wg addconf swg0")
    assert tools.done.pop(2) == f"wg set swg0 {ADDED}", "the third node shares no network"
    assert f"addr replace {tunnel_address(ONE)}/128 dev swg0" in tools.done[-2]
    assert "route replace unreachable fd73:7761:726d::/48" in tools.done[-2]


def test_a_removed_network_is_guarded_while_containers_keep_its_device() -> None:
    def device(vni: int, link: str) -> Link:
        return Link(name=f"swx{vni}", vxlan=Vxlan(vni=vni, link=link))

    links = {
        one.name: one for one in (device(4098, "swg0"), device(4099, ""), device(4100, "swg0"))
    }
    assert encrypted_vnis(a_plane("a", "b", "c"), links) == {4098, 4100}
    # An unencrypted network has got the id.
    assert encrypted_vnis(a_plane("a", "b", "c", is_encrypted=False), links) == {4098}
    # The network exists, but this node has lost its address there.
    others = msgspec.structs.replace(a_plane("a", "b", "c"), node_id=NodeID("node4"))
    assert encrypted_vnis(others, links) == {4098, 4100}


async def test_frames_pass_a_firewall_that_drops_ipv6_in_both_directions() -> None:
    tools = Tools("wg", "kernel", "no accepts")
    tunnel = Tunnel(tools)
    await tunnel.begin()
    await tunnel.follow(a_plane("a", "b", "c"), {})
    await tunnel.remove()
    assert [line for line in tools.done if line.startswith("ip6tables")] == [
        f"ip6tables -w {verb} {place} swg0 -p udp -j ACCEPT"
        for verb in ("-I", "-D")
        for place in ("INPUT -i", "OUTPUT -o")
    ]


async def test_nothing_of_it_stays_behind_the_last_encrypted_network() -> None:
    tools = Tools("wg", "link")
    tunnel = Tunnel(tools)
    await tunnel.begin()
    tools.done.clear()
    plain = a_plane("a", "b", "c", is_encrypted=False)
    assert await tunnel.follow(plain, {})
    assert tools.done[0] == "ip link del swg0"
    assert "delete table ip6 swarmd_tunnel" in tools.done[-1]
    assert not await tunnel.follow(plain, {})


async def test_a_daemon_that_never_used_the_link_removes_it_too() -> None:
    """As a locked manager does that leaves the swarm."""
    tools = Tools("wg", "link")
    assert await Tunnel(tools).remove()
    assert tools.done[0] == "ip link del swg0"
    assert not await Tunnel(Tools("wg")).remove()


def test_frames_go_from_tunnel_address_to_tunnel_address_or_nowhere() -> None:
    links = {"eth0": Link(name="eth0", mtu=1500, subnets=("192.0.2.1/24",))}
    (work,) = plan(a_plane("a", "b", "c"), Observed(links=links)).networks
    assert work.links[1] == (
        f"link add swx4100 mtu 1350 type vxlan id 4100 local {tunnel_address(ONE)} dstport 4789 "
        "srcport 49152 49408 nolearning proxy dev swg0"
    )
    assert work.forwarding == (
        f"fdb replace 02:42:0a:00:01:03 dev swx4100 dst {tunnel_address(TWO)} self permanent",
    )
    (alone,) = plan(a_plane("a", "", "c"), Observed(links=links)).networks
    assert alone.forwarding == ()
    (refused,) = plan(a_plane("", "b", "c"), Observed(links=links)).networks
    assert (refused.refusal, refused.body) == (CANNOT_ENCRYPT, b"")


async def test_a_tunnel_that_fails_keeps_encrypted_networks_waiting_and_no_others() -> None:
    tools = Tools("wg", "kernel", "other")
    tunnel = Tunnel(tools)
    await tunnel.begin()
    wanted = a_plane("a", "b", "c")
    assert await tunnel.follow(wanted, {})
    assert "another program has 51820/udp" in tunnel.problem
    eth0 = Link(name="eth0", mtu=1500, subnets=("192.0.2.1/24",))
    observed = Observed(links={"eth0": eth0}, tunnel_problem=tunnel.problem)
    (work,) = plan(wanted, observed).networks
    assert (work.refusal, work.body) == (tunnel.problem, b"")
    (plain,) = plan(a_plane("a", "b", "c", is_encrypted=False), observed).networks
    assert (plain.refusal, bool(plain.body)) == ("", True)

    # The link is there and half made: the rest follows when the port is free.
    tools.has = ("wg", "kernel")
    swg0 = Link(name="swg0", mtu=1420, is_up=True, subnets=(f"{tunnel_address(ONE)}/64",))
    await tunnel.follow(wanted, {"eth0": eth0, "swg0": swg0})
    assert tunnel.problem == ""
    assert any("addr replace" in line for line in tools.done[-4:])


@pytest.mark.parametrize(
    ("parts", "is_mended"),
    [({}, False), ({"mtu": 1400}, True), ({"subnets": ()}, True), ({"is_up": False}, True)],
)
async def test_a_link_that_somebody_changed_is_set_up_again(
    parts: dict[str, object], is_mended: bool
) -> None:
    tools = Tools("wg", "link")
    tunnel = Tunnel(tools)
    await tunnel.begin()
    subnets = (f"{tunnel_address(ONE)}/64", f"{TUNNEL_IPV4_ADDRESS}/32")
    right = Link(name="swg0", mtu=1420, is_up=True, subnets=subnets, kind="wireguard")
    await tunnel.follow(a_plane("a", "b", "c"), {"swg0": msgspec.structs.replace(right, **parts)})
    assert any("addr replace" in line for line in tools.done) == is_mended
    assert "net/ipv4/conf/swg0/rp_filter = 2" in tools.done


def test_the_link_has_room_for_ipv6_whatever_the_hosts_network_has() -> None:
    small = {"eth0": Link(name="eth0", mtu=1280, subnets=("192.0.2.1/24",))}
    assert link_mtu(a_plane("a", "b", "c"), small) - 70 == 1280


def test_other_nodes_reach_nothing_but_frames_through_the_link() -> None:
    """A host's firewall may close ports on its own links alone."""
    coming = rules([4100], 4789).chains["input"].rules
    assert "udp dport 4789 accept" in coming
    assert 'iifname "swg0" meta l4proto != ipv6-icmp drop' in coming


def test_containers_reach_no_other_node_through_the_link() -> None:
    """From outside they would be taken for the node, and what they send for frames of a network."""
    forward = rules([4100], 4789).chains["forward"].rules
    assert 'iifname "swg0" drop' in forward
    assert 'oifname "swg0" drop' in forward


ADDED = (
    f"peer b endpoint 192.0.2.2:51820 allowed-ips {tunnel_address(TWO)}/128 persistent-keepalive 25"
)
#: A router gave the peer another port.
LEARNED = f"b\t(none)\t192.0.2.2:40000\t{tunnel_address(TWO)}/128\t1\t700\t2\t25"
PEER, THIRD = (
    Peer(node.tunnel_end, tunnel_address(node.id)) for node in a_plane("a", "b", "c").nodes[1:]
)


@pytest.mark.parametrize(
    ("before", "after", "change"),
    [
        ("", "", ""),
        ("\t700", "\t0", "peer b endpoint 192.0.2.2:51820"),
        ("\t25", "\toff", "peer b persistent-keepalive 25"),
        ("/128", "/64", f"peer b allowed-ips {tunnel_address(TWO)}/128"),
        ("b\t(none)", "x\t(none)", f"peer x remove {ADDED}"),
    ],
)
def test_only_wrong_settings_of_a_peer_are_written(before: str, after: str, change: str) -> None:
    assert Peers().changes([LEARNED.replace(before, after)], [PEER], 0) == change.split()


def test_a_learned_endpoint_stays_until_the_peer_is_silent_or_moves() -> None:
    peers = Peers()
    later = LEARNED.replace("\t700", "\t800")
    assert "b" not in peers.changes([LEARNED], [PEER, THIRD], 0)
    assert peers.changes([later], [PEER], STALE_S) == []
    assert peers.changes([later], [PEER], 2 * STALE_S)[-1] == "192.0.2.2:51820"
    moved = PEER._replace(end=msgspec.structs.replace(PEER.end, address="2001:db8::2"))
    assert peers.changes([LEARNED], [moved], 2 * STALE_S)[-1] == "[2001:db8::2]:51820"


@pytest.mark.parametrize("recorded", ["", "public of old key"])
async def test_a_key_that_another_node_announces_is_replaced(recorded: str) -> None:
    tools = Tools("wg", "kernel", "link")
    announced = []
    tunnel = Tunnel(tools, lambda: announced.append(tunnel.public_key))
    await tunnel.begin()
    await tunnel.follow(a_plane(recorded, "b", "c"), {})
    assert not announced
    for _ in range(2):
        await tunnel.follow(a_plane(recorded, "b", "public of old key"), {})
    assert announced == ["public of new key"]
    assert any("PrivateKey = new key" in line for line in tools.done)


def dump(key, *, at="192.0.2.2", owns=False, handshake=1, received=700):
    allowed = f"{tunnel_address(key)}/128" + (",192.0.2.2/32" if owns else "")
    return f"{key}\t(none)\t{at}:51820\t{allowed}\t{handshake}\t{received}\t2\t25"


@pytest.mark.parametrize(
    ("later", "is_taken"),
    [
        ([dump("b", owns=True), dump("c", handshake=9, received=800)], True),
        ([dump("b", owns=True, received=800), dump("c", handshake=9, received=800)], False),
        ([dump("b", owns=True), dump("c", at="198.51.100.7", handshake=9, received=800)], False),
    ],
    ids=["the host has joined again", "both are behind one router", "another host claims it"],
)
def test_a_data_path_that_two_nodes_announce_goes_to_the_one_that_is_there(later, is_taken):
    ends = (TunnelEnd(public_key=key, address="192.0.2.2", port=51820) for key in "bc")
    rivals = [Peer(end, tunnel_address(end.public_key), is_partner=True) for end in ends]
    peers = Peers()
    peers.changes([dump("b", owns=True), dump("c")], rivals, 0)
    changes = peers.changes(later, rivals, 60)
    assert (f"{tunnel_address('c')}/128,192.0.2.2/32" in changes) == is_taken


def test_a_host_that_joins_again_gets_its_data_path_with_its_first_packet():
    ends = (TunnelEnd(public_key=key, address="192.0.2.2", port=51820) for key in "cb")
    rivals = [Peer(end, tunnel_address(end.public_key), is_partner=True) for end in ends]
    peers = Peers()
    peers.changes([dump("b", owns=True)], rivals, 1)
    assert peers.has_waiting_peer
    changes = peers.changes([dump("b", owns=True), dump("c")], rivals, 2)
    assert not peers.has_waiting_peer
    assert f"{tunnel_address('c')}/128,192.0.2.2/32" in changes


async def test_a_joining_host_gets_no_address_and_cannot_touch_a_nodes_peer():
    tools = Tools("wg", "kernel")
    tunnel = Tunnel(tools)
    await tunnel.begin()
    for key in ("guest", "b"):
        tunnel.invite(TunnelEnd(public_key=key, address="198.51.100.7", port=1))
    await tunnel.follow(a_plane("a", "b", "c"), {})
    guest = "peer guest endpoint 198.51.100.7:1 persistent-keepalive 25"
    assert f"wg set swg0 {guest} {ADDED}" in tools.done


async def test_a_service_keeps_the_tunnels_port():
    tunnel = Tunnel(Tools("wg", "kernel"))
    await tunnel.begin()
    port = PlanePort(protocol="udp", published_port=51820, target_port=51820)
    vpn = PlaneService(id="s", name="vpn", ports=(port,))
    plane = msgspec.structs.replace(a_plane("a", "b", "c", is_encrypted=False), services=(vpn,))
    await tunnel.follow(plane, {}, plane.nodes[1:])
    assert "vpn publishes 51820/udp" in tunnel.problem
    assert not tunnel.is_up
