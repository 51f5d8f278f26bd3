"""The address by which a host joins, where no other host tests it."""

import subprocess
from dataclasses import replace

import pytest

from swarmd.cli.commands.hosts import add, joining, remote
from swarmd.cli.commands.hosts._links import parse_links
from swarmd.cli.commands.hosts.facts import SURVEY, Facts, facts_of
from swarmd.client import ssh
from swarmd.errors import PreconditionError

PUBLIC = "11.0.0.1/20@eth0"
DROPLET = f"{PUBLIC} 10.10.0.5/16@eth0 10.110.0.2/20@eth1"
#: The output of `ip -d -o link`, shortened.
LINKS = r"""
1: lo: <LOOPBACK,UP> mtu 65536 state UNKNOWN \    link/loopback 00:00:00:00:00:00 promiscuity 0
2: eth0: <BROADCAST,UP> mtu 1500 \    link/ether 02:00:00:00:00:01 parentbus virtio \    altname ens3
3: nic1: <BROADCAST,UP> mtu 1500 master vmbr2 state UP \    link/ether 02:00:00:00:00:02 \    bridge_slave state forwarding
4: lan: <BROADCAST,UP> mtu 1500 \    link/ether 02:00:00:00:00:03 promiscuity 0
5: CloudflareWARP: <POINTOPOINT,UP> mtu 1280 \    link/none  promiscuity 0 \    tun type tun pi off
6: flannel.1: <BROADCAST,UP> mtu 1450 \    link/ether 02:00:00:00:00:04 \    vxlan id 1 dev eth0
7: vmbr1: <BROADCAST,UP> mtu 1500 \    link/ether 02:00:00:00:00:05 \    bridge forward_delay 0
8: tap100i0: <BROADCAST,UP> mtu 1500 master vmbr1 \    link/ether 02:00:00:00:00:06 \    tun type tap \    bridge_slave state forwarding
9: vmbr2: <BROADCAST,UP> mtu 1500 \    link/ether 02:00:00:00:00:02 \    bridge forward_delay 0
10: enterprise: <POINTOPOINT,UP> mtu 1420 \    link/none  promiscuity 0 \    wireguard addrgenmode none
11: vswitch@eth0: <BROADCAST,UP> mtu 1400 \    link/ether 02:00:00:00:00:01 \    vlan protocol 802.1Q id 4000
"""
HETZNER = "11.0.0.1/32@eth0 10.8.0.{0}/24@enterprise 10.0.0.{0}/32@enp7s0"


@pytest.fixture(autouse=True)
def _no_ssh(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(ssh, "find_address", lambda _: "11.0.0.1")
    monkeypatch.setattr(remote, "reached", lambda _, addresses: addresses)


def make_host(addresses: str) -> Facts:
    host = facts_of("h", f"swarmd.addresses={addresses}")
    routes = ("0.0.0.0/1@enp7s0", "10.0.0.0/16@enp7s0")
    return replace(host, links=parse_links(LINKS.splitlines()), routes=routes)


def list_choices(addresses: str) -> list[str]:
    with pytest.raises(PreconditionError, match="several networks") as refusal:
        choose_alone(addresses)
    return [line.strip() for line in str(refusal.value).splitlines() if "--subnet" in line]


def choose_alone(addresses: str, subnet: str = "") -> str:
    hosts = [make_host(addresses)]
    return add._choose_addresses(hosts, hosts, [], add._parse_subnet(subnet) if subnet else None)[
        "h"
    ]


def test_the_survey_names_the_interface_of_each_address() -> None:
    listing = "2: eth0 inet 11.0.0.1/20 scope global\n3: docker0 inet 172.17.0.1/16 scope global"
    script = f'say() {{ shift; echo "$*"; }}; ip() {{ echo "{listing}"; }}\n'
    script += SURVEY.splitlines()[-1]
    said = subprocess.run(["sh", "-c", script], capture_output=True, text=True, check=True)
    assert said.stdout.split() == [PUBLIC]


@pytest.mark.parametrize(
    ("addresses", "chosen"),
    [
        (DROPLET, "10.110.0.2"),
        (f"{PUBLIC} 10.10.0.5/16@eth0", "11.0.0.1"),
        (f"{PUBLIC} 10.0.0.2/32@enp7s0", "10.0.0.2"),
        (f"{PUBLIC} 10.20.0.1/24@lxdbr0", "11.0.0.1"),
        (f"{PUBLIC} 12.0.0.1/32@eth0 100.64.0.1/32@tailscale0", "11.0.0.1"),
        ("172.31.0.5/20@ens5 2600::5/128@ens5", "172.31.0.5"),
        ("192.168.1.5/24@eth0 192.168.1.6/24@wlan0 fd00::5/64@eth0", "192.168.1.5"),
        ("10.20.0.1/24@lxdbr0 192.168.1.5/24@eth0", "192.168.1.5"),
        ("10.20.0.1/24@lxdbr0", "10.20.0.1"),
        ("", "11.0.0.1"),
        (f"{PUBLIC} 10.1.0.1/24@lan", "10.1.0.1"),
        (f"{PUBLIC} 10.1.0.1/24@vmbr2", "10.1.0.1"),
        (f"{PUBLIC} 10.1.0.1/24@vswitch", "10.1.0.1"),
        ("10.1.0.1/24@enterprise 2600::5/128@enterprise", "10.1.0.1"),
        (f"100.64.0.1/32@tailscale0 {PUBLIC}", "11.0.0.1"),
    ],
)
def test_a_first_host_gets_an_address_that_later_ones_reach(addresses: str, chosen: str) -> None:
    assert choose_alone(addresses) == chosen


@pytest.mark.parametrize(
    ("addresses", "choices"),
    [
        ("10.0.2.15/24@eth0 192.168.56.2/24@eth1", ["10.0.2.15", "192.168.56.2"]),
        (f"{PUBLIC} 10.8.0.1/24@wg0", ["10.8.0.1", "11.0.0.1"]),
        (f"{DROPLET} 10.8.0.1/24@tun0", ["10.110.0.2", "10.8.0.1"]),
        (f"{PUBLIC} 172.16.0.2/32@CloudflareWARP", ["172.16.0.2", "11.0.0.1"]),
        ("2600::5/64@eth0 172.16.0.2/32@CloudflareWARP", ["172.16.0.2", "2600::5"]),
        (f"{PUBLIC} 10.244.0.0/32@flannel.1", ["10.244.0.0", "11.0.0.1"]),
        (f"{PUBLIC} 10.1.0.1/24@vmbr1", ["10.1.0.1", "11.0.0.1"]),
        (f"{PUBLIC} 10.1.0.1/24@enterprise", ["10.1.0.1", "11.0.0.1"]),
        (f"{PUBLIC} 10.1.0.1/32@lo", ["10.1.0.1", "11.0.0.1"]),
        (f"{PUBLIC} 10.1.0.1/24@unlisted", ["10.1.0.1", "11.0.0.1"]),
        (f"{PUBLIC} 10.0.0.2/32@enp7s0 10.0.9.1/24@lan", ["10.0.0.2", "10.0.9.1"]),
        (f"{PUBLIC} 10.0.9.1/24@lan 10.0.0.2/32@enp7s0", ["10.0.9.1", "10.0.0.2"]),
    ],
)
def test_a_doubt_is_left_to_the_user_whose_answer_counts(addresses: str, choices: list[str]):
    subnets = [line.split()[1] for line in list_choices(addresses)]
    assert [choose_alone(addresses, subnet) for subnet in subnets] == choices


def test_the_subnet_that_is_offered_for_an_address_without_one_serves_later_hosts() -> None:
    assert list_choices(HETZNER.format(2))[0] == "--subnet 10.0.0.0/16 for 10.0.0.2 on enp7s0"
    second = make_host(HETZNER.format(3))
    subnet = add._parse_subnet("10.0.0.0/16")
    assert joining.candidates([second], ["10.0.0.2"], subnet)["h"] == ["10.0.0.3"]


def test_a_subnet_that_later_hosts_may_not_be_in_is_offered_for_the_first_alone() -> None:
    private, public = list_choices(f"{PUBLIC} 172.16.0.2/32@CloudflareWARP")
    assert private.startswith("--subnet 172.16.0.2/32 for 172.16.0.2 on CloudflareWARP")
    assert public.startswith("--subnet 11.0.0.0/20 for 11.0.0.1 on eth0")
    assert all("leave the flag out" in choice for choice in (private, public))


@pytest.mark.parametrize(
    ("addresses", "manager", "best"),
    [
        (DROPLET, "10.120.0.2", "10.110.0.2"),
        (DROPLET, "12.0.0.1", "11.0.0.1"),
        (f"{PUBLIC} 192.168.130.2/17@eth0", "192.168.140.2", "192.168.130.2"),
        ("10.9.0.3/24@lan 10.0.0.3/32@enp7s0", "10.0.0.2", "10.0.0.3"),
    ],
)
def test_a_later_host_goes_by_the_managers_address(addresses: str, manager: str, best: str):
    assert joining.candidates([make_host(addresses)], [manager], None)["h"][0] == best


def test_a_swarm_of_several_nodes_is_not_told_to_begin_anew() -> None:
    with pytest.raises(PreconditionError, match="does not reach the manager") as refusal:
        joining.addresses({"a": ["1"]}, {"a": []}, ["9"], has_one_node=False)
    assert "--force-new-cluster" not in str(refusal.value)
