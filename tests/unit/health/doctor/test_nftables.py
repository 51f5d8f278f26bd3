"""What a host's own nftables drop, as `nft -j list ruleset` prints them."""

import pytest

from swarmd.dataplane.overlay.pairs import Pairs
from swarmd.health.doctor.collect import Traffic
from swarmd.health.doctor.facts import Drops
from swarmd.health.doctor.nftables import Tables, drops_of, read_drops
from swarmd.model.ids import NodeID
from swarmd.model.networking.dataplane import PlaneNode
from tests.unit.health.doctor.helpers.nftables import (
    ACCEPT,
    DROP,
    NEW_STATES,
    PORTS,
    SWARM,
    match,
    meta,
    port,
    tables,
)

ALL = dict.fromkeys(PORTS, "inet filter input")


SENDER = match({"payload": {"protocol": "ip", "field": "saddr"}}, "@nodes")


@pytest.mark.parametrize(
    ("rules", "ports"),
    [
        ([], ALL),
        # Debian's example of a workstation.
        ([[{"vmap": NEW_STATES}], [meta("iif", "lo"), ACCEPT], [port({"set": [22, 80]}, "tcp"), ACCEPT]], ALL),
        ([[port("@open"), ACCEPT]], {"2377/tcp": "inet filter input"}),
        ([[port(SWARM, "th"), ACCEPT]], {}),
        ([[{"jump": {"target": "more"}}]], {}),
        ([[{"vmap": {"key": {"payload": {"protocol": "tcp", "field": "dport"}}, "data": {"set": [[2377, {"jump": {"target": "more"}}]]}}}]], {key: ALL[key] for key in PORTS[1:]}),
        ([[SENDER, ACCEPT]], {}),
        ([[meta("iifname", "eth1"), ACCEPT]], {}),
        ([[meta("iifname", {"set": ["docker0", "br-*"]}), ACCEPT]], ALL),
        ([[meta("l4proto", {"set": ["icmp", "ipv6-icmp"]}), ACCEPT]], ALL),
        ([[match({"ct": {"key": "state"}}, ["established", "related"], "in"), ACCEPT]], ALL),
        ([[match({"ct": {"key": "mark"}}, 7), ACCEPT]], ALL),
    ],
)  # fmt: skip
def test_a_chain_that_drops_lets_in_what_its_rules_name(
    rules: list[object], ports: dict[str, str]
) -> None:
    assert drops_of(Tables(tables(*rules), has_iptables=True), PORTS).ports == ports


@pytest.mark.parametrize(
    "rule",
    [
        [SENDER, DROP],
        [{"limit": {"rate": 10, "per": "second", "inv": True}}, DROP],
        [meta("iifname", "eth1", "!="), DROP],
        [port(25, "tcp"), {"reject": None}],
        [port(SWARM, "th"), ACCEPT],
    ],
)
def test_who_drops_some_packets_lets_the_others_in(rule: list[object]) -> None:
    open_chain = Tables(tables(rule, policy="accept"), has_iptables=True)
    assert drops_of(open_chain, PORTS).ports == {}
    last = Tables(tables(rule, [DROP], policy="accept"), has_iptables=True)
    assert drops_of(last, PORTS).names == "inet filter input"


def test_containers_are_kept_from_names_and_from_other_hosts() -> None:
    questions = [meta("iifname", "swb*"), port(7953, "th"), ACCEPT]
    assert drops_of(Tables(tables(questions), has_iptables=True), PORTS).names == ""
    forward = Tables(
        tables([meta("iifname", "docker0"), ACCEPT], hook="forward"), has_iptables=True
    )
    assert drops_of(forward, PORTS) == Drops(outwards="inet filter forward")
    open_ = Tables(tables([meta("iifname", "swb*"), ACCEPT], hook="forward"), has_iptables=True)
    assert drops_of(open_, PORTS) == Drops()


def test_tables_of_swarmd_the_engine_and_iptables_are_not_judged() -> None:
    for table in ("swarmd", "docker-bridges", "firewalld"):
        assert drops_of(Tables(tables(table=table), has_iptables=True), PORTS) == Drops()
    by_iptables = tables().replace("inet", "ip")
    assert drops_of(Tables(by_iptables, has_iptables=True), PORTS) == Drops()
    assert drops_of(Tables(by_iptables, has_iptables=False), PORTS).names == "ip filter input"
    assert drops_of(Tables("", has_iptables=True), PORTS) == Drops()


@pytest.mark.parametrize("listing", [tables()[:-9], tables([meta("iif", 7), ACCEPT])])
def test_a_listing_that_cannot_be_parsed_is_reported(listing: str) -> None:
    assert read_drops(listing, PORTS, has_iptables=False) == Drops(is_unreadable=True)


OF_ENCRYPTED_NETWORKS = Traffic(has_encrypted_networks=True).list_tunnelled(4789)


@pytest.mark.parametrize(
    ("rule", "chain"),
    [
        ([port(SWARM), ACCEPT], ""),
        ([meta("iifname", "swg0"), port(4789), ACCEPT], ""),
        ([meta("nfproto", "ipv6"), ACCEPT], ""),
        ([SENDER, port(SWARM), ACCEPT], "inet filter input"),
        ([meta("iifname", "eth1"), port(SWARM), ACCEPT], "inet filter input"),
        ([meta("nfproto", "ipv4"), port(SWARM), ACCEPT], "inet filter input"),
    ],
)
def test_encrypted_frames_arrive_over_ipv6_and_on_their_own_link(rule: object, chain: str) -> None:
    host = Tables(tables(rule), has_iptables=True)
    assert drops_of(host, PORTS, OF_ENCRYPTED_NETWORKS).encrypted == chain
    assert drops_of(host, PORTS).encrypted == ""


def test_an_ipv6_table_drops_only_encrypted_frames() -> None:
    host = Tables(tables(table="own").replace('"inet"', '"ip6"'), has_iptables=True)
    assert drops_of(host, PORTS, OF_ENCRYPTED_NETWORKS) == Drops(encrypted="ip6 own input")


@pytest.mark.parametrize(
    ("rule", "chain"),
    [
        ([SENDER, port(SWARM), ACCEPT], ""),
        ([meta("iifname", "swg0"), port(4789), ACCEPT], ""),
        ([meta("nfproto", "ipv6"), ACCEPT], "inet filter input"),
        ([meta("iifname", "eth1"), port(SWARM), ACCEPT], "inet filter input"),
    ],
)
def test_the_frames_of_an_ipv4_pair_arrive_on_that_link_over_ipv4(rule: object, chain: str) -> None:
    partner = PlaneNode(id=NodeID("b"), data_path="192.0.2.2")
    traffic = Traffic(pairs=Pairs(address="192.0.2.1", partners=(partner,)))
    host = Tables(tables(rule), has_iptables=True)
    assert not traffic.has_plain_peers
    assert drops_of(host, PORTS, traffic.list_tunnelled(4789)).encrypted == chain


def test_a_rule_for_the_tunnel_opens_no_port_of_the_card() -> None:
    host = Tables(tables([meta("iifname", "swg0"), ACCEPT]), has_iptables=True)
    assert drops_of(host, ["51820/udp"]).ports == {"51820/udp": "inet filter input"}
