"""The host's tables and a container's, as text; the kernel judges them in `tests/real`."""

import ipaddress
import re

import msgspec
import pytest

from swarmd.ingress.guards import ipv6_guards
from swarmd.ingress.marks import VISITOR_NET
from swarmd.ingress.published import NO_PORTS, NONE_TAKEN, Taken
from swarmd.ingress.rules import HostRules
from swarmd.ingress.virtual_ips.rules import ContainerRules
from swarmd.linux.firewall.ruleset import changes
from swarmd.model.features import LEVEL_0_7
from swarmd.model.ids import NetworkID
from swarmd.model.networking.dataplane import (
    DataPlane,
    PlanePort,
)
from tests.planes import (
    NODES,
    WEB_1,
    WEB_2,
    HostTables,
    plane,
    without,
    without_tasks,
)
from tests.unit.ingress.helpers.rules import CLIENT, WEB, container_rules, lines


def host_rules(wanted, taken=NONE_TAKEN):
    return "".join(changes(None, table) for table in HostTables().of(wanted, taken))


def test_a_backend_that_leaves_changes_the_chain_of_its_port_and_nothing_else() -> None:
    before = HostTables().of(plane())
    after = HostTables().of(without_tasks(plane(), {WEB_2}))
    text = "".join(map(changes, before, after, strict=True))
    assert [" ".join(line.split()[:5]) for line in text.splitlines()] == [
        "flush chain ip swarmd tcp_8080",
        "add rule ip swarmd tcp_8080",
        "add rule ip swarmd tcp_8080",
    ]


def test_a_published_port_balances_over_all_backends_and_has_a_fallback() -> None:
    """The constant last rule catches what a map misses while another transaction commits."""
    text = host_rules(plane())
    assert lines(text, "tcp_8080", "dnat") == [
        (
            "add rule ip swarmd tcp_8080 meta l4proto tcp dnat ip addr . port to "
            "numgen inc mod 2 map { 0 : 10.0.0.101 . 80, 1 : 10.0.0.102 . 80 }"
        ),
        "add rule ip swarmd tcp_8080 meta l4proto tcp dnat to 10.0.0.101:80",
    ]
    assert "add element ip swarmd ports { tcp . 8080 : goto tcp_8080 }" in text


def test_one_port_number_may_be_published_for_tcp_and_for_udp() -> None:
    service = plane().services[0]
    udp = PlanePort(protocol="udp", published_port=8080, target_port=53)
    both = msgspec.structs.replace(service, ports=(*service.ports, udp))
    text = host_rules(msgspec.structs.replace(plane(), services=(both,)))
    assert "tcp . 8080 : goto tcp_8080, udp . 8080 : goto udp_8080" in text
    assert lines(text, "udp_8080", "10.0.0.102 . 53")


def test_ports_of_mode_host_are_open_beside_those_of_the_mesh() -> None:
    """The engine sends their clients to the container's address in the ingress network."""
    both = msgspec.structs.replace(WEB, host_ports=(("tcp", 81), ("tcp", 80)))
    text = container_rules(plane(), both)
    assert lines(text, "add element", "published { tcp . 80, tcp . 81 }")


def test_a_port_in_use_by_another_program_is_not_translated() -> None:
    text = host_rules(plane(), Taken(everywhere=frozenset({("tcp", 8080)})))
    assert "8080" not in text
    assert "udp . 8080" not in text


def test_a_port_in_use_on_loopback_is_skipped_only_there() -> None:
    """As systemd-resolved has port 53 on Ubuntu, where people publish a DNS server."""
    text = host_rules(plane(), Taken(inside=frozenset({("tcp", 8080)})))
    assert "tcp . 8080 : goto tcp_8080" in text
    first, second = lines(text, "add rule ip swarmd leaving ")
    relay = "ip daddr != 127.93.0.1"
    assert first.endswith(f"{relay} meta l4proto . th dport {{ tcp . 8080 }} accept")
    assert second.endswith("vmap @ports")
    assert len(lines(text, "add rule ip swarmd arriving ")) == 1


def test_dns_queries_reach_the_resolver_even_if_port_53_is_published() -> None:
    """A service that publishes port 53 would take every container's names away."""
    text = host_rules(plane())
    (question,) = lines(text, "add rule ip swarmd questions ")
    asked = 'th dport 53 meta l4proto { tcp, udp } ip daddr { 10.0.0.1, 10.0.1.1 } iifname "swb*"'
    assert question.endswith(f"{asked} dnat to :7953")
    places = [line.split("priority ")[1] for line in lines(text, "hook prerouting", "type nat")]
    assert places == [
        "-111; policy accept; }",
        "-110; policy accept; }",
    ]  # questions come before published ports


def test_a_network_that_overlaps_the_nodes_subnet_does_not_snat_its_clients() -> None:
    """It is refused on every node; its subnet stays that of the machines around."""
    known = plane()
    wrong = msgspec.structs.replace(
        known.networks[1], id=NetworkID("wrong"), subnets=("192.0.2.0/24",), vni=4099
    )
    text = host_rules(msgspec.structs.replace(known, networks=(*known.networks, wrong)))
    assert lines(text, "hide", "ip saddr") == lines(host_rules(known), "hide", "ip saddr")


def test_an_internal_network_has_no_way_in_or_out() -> None:
    known = plane()
    internal = msgspec.structs.replace(known.networks[1], is_internal=True)
    text = host_rules(msgspec.structs.replace(known, networks=(known.networks[0], internal)))
    assert lines(text, 'iifname "swb4097"', "10.0.1.0/24") == [
        'add rule ip swarmd guard_loopback iifname "swb4097" ip daddr != { 10.0.1.0/24 } drop'
    ]
    assert lines(text, 'oifname "swb4097"') == [
        'add rule ip swarmd guard_forward iifname != "swb4097" oifname "swb4097" drop'
    ]


def test_a_port_without_backends_is_left_to_the_host_which_refuses() -> None:
    text = host_rules(without_tasks(plane(), {WEB_1, WEB_2}))
    assert "8080" not in text
    assert lines(text, "swarmd ports") == [
        "add map ip swarmd ports { type inet_proto . inet_service : verdict; }"
    ]


def test_a_port_that_wakes_its_service_counts_and_drops_from_the_first_plane_on() -> None:
    empty = without_tasks(plane(), {WEB_1, WEB_2})
    change = msgspec.structs.replace
    port = PlanePort(protocol="udp", published_port=53, target_port=53, wakes=True)
    text = host_rules(change(empty, services=(change(empty.services[0], ports=(port,)),)))
    assert lines(text, "udp_53", "counter name")
    assert lines(text, "udp_53", "drop")
    assert "notrack" not in text


def test_backends_of_a_dead_node_get_no_connections_and_its_bridge_stays_known() -> None:
    text = host_rules(without(plane(), lambda backend: backend.node_id == NODES[1]))
    assert "10.0.0.102 ." not in text
    assert "02:42:0a:00:00:02 : 0x5d000002" in text


def test_the_return_path_follows_from_the_entry_nodes_address() -> None:
    """A node that joins or leaves must not change the mark of a connection that is open."""
    first = lines(host_rules(plane()), "element ip swarmd nodes")[0]
    fewer = msgspec.structs.replace(plane(), nodes=plane().nodes[:2])
    assert lines(host_rules(fewer), "element ip swarmd nodes")[0] == first
    assert lines(host_rules(plane()), "element bridge swarmd nodes")[0].endswith(
        "{ 0x5d000002 : 02:42:0a:00:00:02, 0x5d000003 : 02:42:0a:00:00:03 }"
    )


def test_snat_source_ranges_never_overlap() -> None:
    """The kernel refuses a set of intervals that overlap: two nodes behind one address."""
    nodes = tuple(
        msgspec.structs.replace(node, addresses=(f"10.0.1.{index}", "198.51.100.7"))
        for index, node in enumerate(plane().nodes)
    )
    text = host_rules(msgspec.structs.replace(plane(), nodes=nodes))
    assert "ip saddr { 10.0.0.0/24 } snat" in text
    hosts = "10.0.1.0, 10.0.1.1, 10.0.1.2, 192.0.2.1, 192.0.2.2, 192.0.2.3, 198.51.100.7"
    assert f"hosts {{ {hosts} }}" in text


def test_every_address_of_a_node_gets_snat() -> None:
    """Else a host's request to another node's public address never reaches its own tasks."""
    first, *rest = plane().nodes
    first = msgspec.structs.replace(first, other_addresses=("10.0.1.9", "203.0.113.5"))
    text = host_rules(msgspec.structs.replace(plane(), nodes=(first, *rest)))
    assert "ip saddr { 10.0.0.0/23 } snat" in text
    assert "ip saddr @hosts snat" in text
    assert "hosts { 10.0.1.9, 192.0.2.1, 192.0.2.2, 192.0.2.3, 203.0.113.5 }" in text


def test_visitors_get_an_address_that_is_global_and_differs_by_node() -> None:
    assert all(address.is_global for address in ipaddress.ip_network(VISITOR_NET))
    for node in (1, 2):
        assert lines(host_rules(plane(node)), "add rule ip swarmd visitor ") == [
            f"add rule ip swarmd visitor snat to 192.88.99.{64 + node}"
        ]


@pytest.mark.parametrize(
    ("level", "has_default_route", "spared"),
    [
        (LEVEL_0_7, True, None),
        (LEVEL_0_7 - 1, True, None),
        (LEVEL_0_7, False, set()),
        (LEVEL_0_7 - 1, False, {"10.0.0.2", "10.0.0.3"}),
    ],
)
def test_old_nodes_get_visitors_from_the_nodes_address_only_without_a_default_route(
    level: int, has_default_route: bool, spared: set[str] | None
) -> None:
    nodes = tuple(msgspec.structs.replace(node, feature_level=level) for node in plane().nodes)
    ports = NO_PORTS.following(msgspec.structs.replace(plane(), nodes=nodes))
    rules = HostRules()
    table, _ = rules.of(ports, has_default_route=has_default_route)
    old_gateways = table.sets.get("old_gateways")
    assert (old_gateways and set(old_gateways.elements)) == spared
    assert rules.has_private_visitors == bool(spared)


def test_a_container_gets_no_virtual_address_of_the_ingress_network() -> None:
    (service,) = plane().services
    ingress, stack = service.networks
    parts = (msgspec.structs.replace(ingress, virtual_ips=("10.0.0.200",)), stack)
    services = (msgspec.structs.replace(service, networks=parts),)
    text = container_rules(msgspec.structs.replace(plane(), services=services), WEB)
    assert "10.0.1.200" in text
    assert "10.0.0.200" not in text


def test_only_nodes_may_send_frames_of_our_networks() -> None:
    """`real/kernel/test_walls.py` sends them.  The other family's table takes none at all."""
    text = host_rules(plane())
    assert lines(text, "udp dport 4789 @th,96,24 { 4096, 4097 } goto guard_sender")
    assert lines(text, "guard_sender ip saddr != @data_paths drop")
    assert lines(text, "element ip swarmd data_paths { 192.0.2.1, 192.0.2.2, 192.0.2.3 }")
    rules = HostRules()
    rules.of(NO_PORTS.following(plane()))
    assert rules.ipv6.chains["guard_sender"].rules[-1] == "ip6 saddr != @data_paths drop"
    assert not rules.ipv6.sets["data_paths"].elements


def test_only_the_first_hook_looks_up_the_route_to_a_source() -> None:
    """Kernels before 5.19 would refuse the whole table."""
    for table in (HostTables().of(plane())[0], ipv6_guards(plane(), ())):
        asking = [c for c in table.chains.values() if any(" oif " in rule for rule in c.rules)]
        assert ["hook prerouting" in chain.hook for chain in asking] == [True]


def test_no_two_base_chains_share_a_hook_and_priority() -> None:
    """Each one slows down every packet."""
    hooks = [chain.hook for chain in HostTables().of(plane())[0].chains.values() if chain.hook]
    assert len(hooks) == len(set(hooks))


def test_guards_protect_the_hosts_loopback_and_block_unpublished_traffic() -> None:
    """Nor do hosts tell containers of shorter ways: they would believe it, and miss translations."""
    text = host_rules(plane())
    assert lines(text, "add rule", "guard_loopback")[:1] == [
        'add rule ip swarmd guard_loopback ip daddr 127.0.0.0/8 iifname "swb*" drop'
    ]
    assert lines(text, "add rule", "redirect") == [
        "add rule bridge swarmd back ip protocol icmp ip saddr 10.0.0.1 icmp type redirect drop"
    ]
    _, _, shortcut, *guards = lines(text, "add rule", "guard_forward")
    assert shortcut.endswith("guard_forward ct state established accept")
    assert [line.partition("guard_forward ")[2] for line in guards] == [
        'ct original ip daddr 127.0.0.0/8 iifname != "loopback0" drop',
        "ip protocol 112 jump guard_vrrp",
        'iifname != "swb*" oifname "swb*" ct status dnat accept',
        'iifname != "swb*" oifname "swb*" ct state new drop',
        'oifname "swb4096" iifname != "swb4096" goto guard_open',
        'oifname "swb4097" iifname != "swb4097" goto guard_open',
        'meta mark 0x5b000000 oifname != "swb*" goto guard_open',
    ]
    assert lines(text, "add rule ip swarmd guard_open")[-1].endswith("guard_open drop")
    inside = "ct original ip saddr 10.0.1.0/24 ct reply ip saddr 10.0.1.0/24"
    assert lines(text, "add rule ip swarmd into_swb4097") == [
        'add rule ip swarmd into_swb4097 iifname "swb4097" accept',
        f"add rule ip swarmd into_swb4097 {inside} ct status & dnat == 0 drop",
    ]
    hooks = {"loopback": "prerouting", "forward": "forward"}
    for guard, hook in hooks.items():
        assert lines(text, "add chain", f"guard_{guard}", f"hook {hook} ")


def test_a_nodes_own_connections_get_snat_to_its_ingress_address() -> None:
    """Tasks elsewhere would answer 127.0.0.1 to themselves."""
    text = host_rules(plane())
    own = 'ct status dnat oifname "swb4096" fib saddr type local snat to 10.0.0.1'
    assert f"add rule ip swarmd hide {own}" in text.splitlines()


def test_the_bridge_output_chain_clears_the_mark_of_a_reply() -> None:
    """VXLAN's outer packet would be routed by it as well, to the neighbour that does not exist."""
    (step,) = lines(host_rules(plane()), "add rule bridge swarmd back ", "@nodes")
    assert 'meta mark and 0xff000000 == 0x5d000000 oifname "swx4096"' in step
    assert step.endswith("ether daddr set meta mark map @nodes meta mark set 0")


def test_a_node_without_networks_has_no_table() -> None:
    assert host_rules(DataPlane()).splitlines() == [
        "add table ip swarmd",
        "delete table ip swarmd",
        "add table bridge swarmd",
        "delete table bridge swarmd",
    ]


def test_a_node_outside_the_ingress_network_still_guards_its_others() -> None:
    text = host_rules(msgspec.structs.replace(plane(), networks=plane().networks[1:]))
    assert "guard_tunnel" in text
    assert "@ports" not in text


def test_a_container_translates_the_vips_of_its_own_networks() -> None:
    text = container_rules(plane(3), CLIENT)
    assert lines(text, "vip_10_0_1_200", "dnat") == [
        (
            "add rule ip swarmd vip_10_0_1_200 dnat to "
            "numgen inc mod 2 map { 0 : 10.0.1.101, 1 : 10.0.1.102 }"
        ),
        "add rule ip swarmd vip_10_0_1_200 dnat to 10.0.1.101",
    ]
    assert "published" not in text


def test_a_container_knows_no_vip_of_a_network_that_it_is_not_in() -> None:
    elsewhere = msgspec.structs.replace(CLIENT, addresses={NetworkID("other"): ("10.0.9.9",)})
    assert "10.0.1.200" not in container_rules(plane(3), elsewhere)


def test_a_vip_without_backends_refuses_at_once() -> None:
    """Instead of the minutes that a client waits for an address that nobody has."""
    text = container_rules(without_tasks(plane(3), {WEB_1, WEB_2}), CLIENT)
    assert lines(text, "vip_10_0_1_200", "mark set 0x5dffffff")
    assert lines(text, "refuse", "reject with tcp reset")


def test_a_table_that_opens_another_port_does_more_than_add_a_backend() -> None:
    (service,) = plane().services
    change = msgspec.structs.replace
    more = change(service, ports=(*service.ports, change(service.ports[0], target_port=81)))
    before = ContainerRules(plane()).of(WEB)
    after = ContainerRules(change(plane(), services=(more,))).of(WEB)
    assert after.rules != before.rules
    assert not after.only_adds_to(before)


def test_moving_a_backend_between_vips_is_not_a_mere_addition() -> None:
    """Its address was given again, to a task of another service."""
    (service,) = plane().services
    change = msgspec.structs.replace

    def behind(first: int, second: int) -> DataPlane:
        """Two services in the stack's network, with these backends of the plane's."""
        stack = service.networks[1]
        parts = (
            change(stack, backends=stack.backends[:first]),
            change(stack, virtual_ips=("10.0.1.201",), backends=stack.backends[second:]),
        )
        return change(plane(), services=tuple(change(service, networks=(part,)) for part in parts))

    before, after = (ContainerRules(behind(*cuts)).of(CLIENT) for cuts in ((2, 1), (1, 0)))
    assert set().union(*before.ways.values()) == set().union(*after.ways.values())
    assert not after.only_adds_to(before)
    assert not before.only_adds_to(after)


def test_a_published_task_accepts_only_its_target_ports_from_the_mesh() -> None:
    text = container_rules(plane(), WEB)
    assert lines(text, "add element", "published { tcp . 80 }")
    assert lines(text, "guard_ingress", "drop") == [
        'add rule ip swarmd guard_ingress ip daddr { 10.0.0.101 } ct state new iifname != "lo" drop'
    ]


def test_the_same_plane_gives_the_same_text() -> None:
    assert host_rules(plane()) == host_rules(plane())
    assert container_rules(plane(), WEB) == container_rules(plane(), WEB)


def test_only_queries_for_swarm_names_are_redirected_to_our_resolver() -> None:
    """Of a container that was connected later: its engine asks others, and knows names of its own."""
    led = msgspec.structs.replace(CLIENT, resolver="10.0.1.3")
    text = container_rules(plane(3), led)
    question = b"\3web\0".hex()
    assert lines(text, f"udp dport 53 @th,160,40 0x{question} ct original zone set 53")
    assert lines(text, "asking", "ip daddr 127.0.0.11 ct original zone 53 dnat to 10.0.1.3")
    long = b"\5tasks\3web\x0cshop_default\0".hex()
    assert lines(text, f"@th,160,128 0x{long[:32]} @th,288,64 0x{long[32:]} ct")
    assert lines(text, "asked", "ip daddr 10.0.1.3", "masquerade")
    assert lines(text, "guard_loopback", "drop")
    assert ContainerRules(plane(3)).of(led).is_led
    assert not lines(container_rules(plane(3), CLIENT), "masquerade")


@pytest.mark.parametrize("length", [238, 239, 70_000])
def test_no_alias_makes_the_kernel_refuse_another_containers_table(length: int) -> None:
    web = plane(3).services[0]
    parts = tuple(msgspec.structs.replace(p, aliases=("a" * length,)) for p in web.networks)
    services = (msgspec.structs.replace(web, networks=parts),)
    led = msgspec.structs.replace(CLIENT, resolver="10.0.1.3")
    text = container_rules(msgspec.structs.replace(plane(3), services=services), led)
    assert max(int(bit) // 8 for bit in re.findall(r"@th,(\d+),", text)) <= 255
    assert ("61" * 16 in text) == (length == 238)


def test_no_rule_follows_an_unconditional_verdict() -> None:
    """`goto` does not come back: the questions of containers connected later were lost behind one."""
    led = msgspec.structs.replace(CLIENT, resolver="10.0.1.3")
    for text in (
        host_rules(plane(3)),
        container_rules(plane(3), led),
        container_rules(plane(), WEB),
    ):
        rules = [line.split()[4:] for line in lines(text, "add rule ip swarmd ")]
        ended = set()
        for chain, *rule in rules:
            assert chain not in ended, f"{chain}: {rule} is never read"
            if rule[0] in {"goto", "accept", "drop", "reject"}:
                ended.add(chain)


def test_sctp_gets_the_same_rules_as_tcp() -> None:
    def published_by(protocol: str) -> list[str]:
        ports = (PlanePort(protocol=protocol, published_port=3868, target_port=3868),)
        web = msgspec.structs.replace(plane().services[0], ports=ports)
        wanted = msgspec.structs.replace(plane(), services=(web,))
        return lines(host_rules(wanted) + container_rules(wanted, WEB), "3868")

    assert any("l4proto sctp dnat" in line for line in published_by("sctp"))
    assert published_by("sctp") == [line.replace("tcp", "sctp") for line in published_by("tcp")]


OF_UP = msgspec.structs.replace(WEB, main_address="10.0.1.101")


def test_only_what_the_guard_accepts_is_redirected_to_the_main_address() -> None:
    text = container_rules(plane(), OF_UP)
    (accepted,) = lines(text, "add rule", "guard_ingress", "accept")
    match = accepted.removesuffix("accept").replace("guard_ingress", "to_main_address")
    assert lines(text, "add rule", "to_main_address") == [
        f"{match}ip protocol tcp dnat to 10.0.1.101"
    ]
    assert "to_main_address" not in container_rules(plane(), WEB)


def test_a_task_of_another_version_gets_published_connections_at_its_own_port() -> None:
    replace = msgspec.structs.replace
    ports = plane().services[0].ports
    assert "to_own_port" not in container_rules(plane(), replace(WEB, mesh_ports=ports))
    old = replace(WEB, mesh_ports=(replace(ports[0], target_port=3000),))
    text = container_rules(plane(), old)
    assert lines(text, "to_own_port", "tcp dport 80 dnat to 10.0.0.101:3000")
    assert lines(text, "add element", "published", "tcp . 3000")
    text = container_rules(plane(), replace(old, main_address="10.0.1.101"))
    assert lines(text, "to_own_port", "tcp dport 80 dnat to 10.0.1.101:3000")
    assert "to_own_port" not in container_rules(plane(), replace(old, routed_ports=(80,)))


def test_its_own_vip_leads_to_a_task_of_up_until_it_is_a_backend() -> None:
    serving = plane()
    starting = msgspec.structs.replace(serving, services=without_tasks(serving, {WEB_1}).services)
    before = ContainerRules(starting)
    assert lines(changes(None, before.of(OF_UP).rules), "asking", "dnat to 10.0.1.101")
    after = ContainerRules(serving, before)
    assert not lines(changes(None, after.of(OF_UP).rules), "asking", "dnat")
    assert not lines(container_rules(starting, WEB), "asking", "dnat")
