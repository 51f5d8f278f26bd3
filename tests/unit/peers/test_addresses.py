"""Where a node listens and what it tells others, as Docker chooses it."""

import re

import pytest

from swarmd.errors import BadRequestError
from swarmd.peers.addresses import (
    cards,
    gossip_address,
    interfaces,
    manager_address,
    on_the_way,
    resolve,
    resolve_data_path,
)
from swarmd.ports import Link

BRIDGE = "br-0123456789ab"
ONE = {"eth0": ["192.0.2.7"]}
TWO = {"eth0": ["192.0.2.7", "192.0.2.8"]}
APART = {"eth0": ["192.0.2.7"], "eth1": ["198.51.100.7"]}
#: Two machines and nothing else.
CABLE = {"eth0": ["169.254.7.7", "fe80::7"]}
MIXED = {"eth0": ["2001:db8::7", "192.0.2.7"]}


def test_a_node_is_reached_at_an_interface_that_is_up_and_no_engines_bridge() -> None:
    def link(name: str, *addresses: str, is_up: bool = True) -> Link:
        return Link(name=name, is_up=is_up, subnets=tuple(f"{one}/24" for one in addresses))

    told = [
        link("lo", "127.0.0.1"),
        link("eth0", "192.0.2.7", "169.254.7.7", "fe80::1"),
        link("eth1", "198.51.100.7", is_up=False),
        link("eth2"),
        *(link(name, "172.17.0.1") for name in ("docker0", BRIDGE, "swb4096", "veth1")),
    ]
    system = interfaces(told)
    assert resolve("", "", "", system)[1] == "192.0.2.7:2377"
    # Whoever names one of the others gets it.
    assert resolve("", "lo", "", system)[1] == "127.0.0.1:2377"
    assert resolve_data_path("docker0", system) == "172.17.0.1"
    assert "eth1" not in system
    assert resolve("", "eth0", "", system)[1] == "192.0.2.7:2377"


@pytest.mark.parametrize(
    ("links", "advertised"),
    [
        # What VPNs, libvirt and Kubernetes make beside a network card is not to be chosen from.
        (
            {
                "eth0": "",
                "tailscale0": "tun",
                "wg0": "wireguard",
                "virbr0": "bridge",
                "br9": "bridge",
            },
            "192.0.2.1:2377",
        ),
        # The card is a part of something larger here.
        (
            {"bond0": "bond", "virbr0": "bridge", "lxdbr0": "bridge", "cni0": "bridge"},
            "192.0.2.1:2377",
        ),
    ],
)
def test_a_machines_own_card_is_chosen_before_what_programs_made(
    links: dict[str, str], advertised: str
) -> None:
    shown = [
        Link(name=name, is_up=True, kind=kind, subnets=(f"192.0.2.{number}/24",))
        for number, (name, kind) in enumerate(links.items(), 1)
    ]
    assert resolve("", "", "", interfaces(shown), cards(shown))[1] == advertised


class Routes:
    """Of a machine with two cards."""

    def source_to(self, host: str) -> str:
        return {"198.51.100.1": "198.51.100.7", "127.0.0.1": "127.0.0.1"}.get(host, "")


@pytest.mark.parametrize(
    "remotes",
    [["198.51.100.1:2377"], ["198.51.100.1"], ["manager1:2377", "192.0.2.99", "198.51.100.1"]],
)
def test_who_joins_is_told_of_as_he_reaches_the_managers(remotes: list[str]) -> None:
    first = on_the_way(remotes, Routes())
    assert resolve("", "", "", APART, first) == ("0.0.0.0:2377", "198.51.100.7:2377")
    assert resolve("eth0", "", "", APART, first)[1] == "192.0.2.7:2377"
    assert resolve("", "192.0.2.7", "", APART, first)[1] == "192.0.2.7:2377"


@pytest.mark.parametrize("remote", ["127.0.0.1:2377", "manager1"])
def test_a_way_that_tells_nothing_leaves_the_machines_only_address(remote: str) -> None:
    assert resolve("", "", "", ONE, on_the_way([remote], Routes()))[1] == "192.0.2.7:2377"


def test_a_machine_with_ipv6_alone_advertises_the_address_that_lasts() -> None:
    subnets = ("2001:db8::1234/64", "2001:db8::7/64", "fe80::7/64")
    shown = [Link(name="eth0", is_up=True, subnets=subnets, temporary=("2001:db8::1234",))]
    found = resolve("", "", "", interfaces(shown), cards(shown))
    assert found == ("[::]:2377", "[2001:db8::7]:2377")


@pytest.mark.parametrize(
    ("listen", "advertise", "default", "system", "found"),
    [
        ("", "", "", ONE, ("0.0.0.0:2377", "192.0.2.7:2377")),
        (
            "",
            "",
            "",
            {"br-lan": ["192.0.2.7"], BRIDGE: ["172.18.0.1"]},
            ("0.0.0.0:2377", "192.0.2.7:2377"),
        ),
        ("", "", "", MIXED, ("0.0.0.0:2377", "192.0.2.7:2377")),
        ("eth0", "", "", ONE, ("192.0.2.7:2377", "192.0.2.7:2377")),
        ("0.0.0.0:4000", "", "", ONE, ("0.0.0.0:4000", "192.0.2.7:4000")),
        ("192.0.2.7:4000", "", "", APART, ("192.0.2.7:4000", "192.0.2.7:4000")),
        ("", "eth1", "", APART, ("0.0.0.0:2377", "198.51.100.7:2377")),
        ("", "2001:db8::7", "", MIXED, ("[::]:2377", "[2001:db8::7]:2377")),
        ("0.0.0.0:2377", "2001:db8::7", "", MIXED, ("[::]:2377", "[2001:db8::7]:2377")),
        ("", "203.0.113.5:99", "", APART, ("0.0.0.0:2377", "203.0.113.5:99")),
        ("0.0.0.0:4000", "203.0.113.5", "", ONE, ("0.0.0.0:4000", "203.0.113.5:4000")),
        ("", "", "eth1", APART, ("0.0.0.0:2377", "198.51.100.7:2377")),
        ("", "eth0", "eth1", APART, ("0.0.0.0:2377", "192.0.2.7:2377")),
        ("[::]:4000", "[2001:db8::7]", "", MIXED, ("[::]:4000", "[2001:db8::7]:4000")),
        ("", "169.254.7.7", "", CABLE, ("0.0.0.0:2377", "169.254.7.7:2377")),
        ("", "eth0", "", CABLE, ("0.0.0.0:2377", "169.254.7.7:2377")),
    ],
)
def test_a_node_listens_and_is_told_of_as_its_user_says(
    listen: str,
    advertise: str,
    default: str,
    system: dict[str, list[str]],
    found: tuple[str, str],
) -> None:
    assert resolve(listen, advertise, default, system) == found


@pytest.mark.parametrize(
    ("listen", "advertise", "system", "words"),
    [
        ("", "", {}, "could not find the system's IP address"),
        ("", "", TWO, r"on interface eth0 \(192.0.2.7 and 192.0.2.8\)"),
        ("", "", APART, r"on different interfaces \(192.0.2.7 on eth0 and 198.51.100.7 on eth1\)"),
        ("", "eth0", TWO, r"interface eth0 has more than one IPv4 address \(192.0.2.7 and 192"),
        ("", "eth9", ONE, "advertise address must be a non-zero IP address or network interface"),
        ("", "192.0.2.7:5:6", ONE, "advertise address must be"),
        ("", "[::1", ONE, "advertise address must be"),
        ("", "[::1]x", ONE, "advertise address must be"),
        ("", "http://192.0.2.7", ONE, "advertise address must be"),
        ("", "0.0.0.0", ONE, "advertise address must be a non-zero IP address"),
        ("0.0.0.0:port", "", ONE, "listen address must be an IP address or network interface"),
        ("", "192.0.2.7:65536", ONE, "advertise address must be"),
    ],
)
def test_what_cannot_be_chosen_is_refused(
    listen: str, advertise: str, system: dict[str, list[str]], words: str
) -> None:
    with pytest.raises(BadRequestError, match=words):
        resolve(listen, advertise, "", system)


@pytest.mark.parametrize(
    "address", ["224.0.0.1", "255.255.255.255", "ff02::1", "fe80::7", "fe80::7%eth0", "169.254.9.9"]
)
def test_an_address_that_leads_to_no_single_machine_is_refused(address: str) -> None:
    words = f"other nodes cannot reach [a-z ]+ address {address}: "
    for asked in (("", address, ""), (address, "", ""), ("", "", address), (address, "eth0", "")):
        with pytest.raises(BadRequestError, match=words):
            resolve(*asked, CABLE)
    with pytest.raises(BadRequestError, match=r"which other nodes cannot use|" + words):
        resolve_data_path(address, CABLE)


def test_the_data_path_is_an_address_or_an_interface_without_a_port() -> None:
    assert resolve_data_path("", ONE) == ""
    assert resolve_data_path("eth1", APART) == "198.51.100.7"
    with pytest.raises(BadRequestError, match="data path address must be a non-zero IP address"):
        resolve_data_path("0.0.0.0", ONE)
    with pytest.raises(BadRequestError, match="fe80::1%eth0 has a zone"):
        resolve_data_path("fe80::1%eth0", ONE)


@pytest.mark.parametrize(
    ("text", "address"),
    [
        ("192.0.2.7", "192.0.2.7:2377"),
        ("192.0.2.7:99", "192.0.2.7:99"),
        ("manager.example", "manager.example:2377"),
        ("[2001:db8::7]", "[2001:db8::7]:2377"),
        ("[2001:db8::7]:99", "[2001:db8::7]:99"),
    ],
)
def test_the_port_of_a_manager_to_join_at_may_be_left_out(text: str, address: str) -> None:
    assert manager_address(text) == address


def test_gossip_listens_where_the_node_does() -> None:
    assert gossip_address(resolve("eth0", "", "", ONE)[0]) == "192.0.2.7:7946"


@pytest.mark.parametrize("text", ["", "192.0.2.7:port", "2001:db8::7", "[2001:db8::7", "a:1:2"])
def test_a_manager_without_an_address_is_refused_before_anybody_is_asked(text: str) -> None:
    with pytest.raises(BadRequestError, match=f'^invalid remoteAddr "{re.escape(text)}": '):
        manager_address(text)
