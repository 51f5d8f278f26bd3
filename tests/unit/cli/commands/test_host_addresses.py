"""The address by which a host joins, where no other host tests it."""

import subprocess

import pytest

from swarmd.cli.commands.hosts import add, joining, remote
from swarmd.cli.commands.hosts.facts import SURVEY, Facts, facts_of
from swarmd.client import ssh
from swarmd.errors import PreconditionError

PUBLIC = "11.0.0.1/20@eth0"
DROPLET = f"{PUBLIC} 10.10.0.5/16@eth0 10.110.0.2/20@eth1"


@pytest.fixture(autouse=True)
def _no_ssh(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(ssh, "find_address", lambda _: "11.0.0.1")
    monkeypatch.setattr(remote, "reached", lambda _, addresses: addresses)


def make_host(addresses: str) -> Facts:
    return facts_of("h", f"swarmd.addresses={addresses}")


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
    ],
)
def test_a_doubt_is_left_to_the_user_whose_answer_counts(addresses: str, choices: list[str]):
    with pytest.raises(PreconditionError, match="several networks") as refusal:
        choose_alone(addresses)
    lines = [line.split() for line in str(refusal.value).splitlines() if "--subnet" in line]
    assert [choose_alone(addresses, words[1]) for words in lines] == choices


@pytest.mark.parametrize(
    ("addresses", "manager", "best"),
    [
        (DROPLET, "10.120.0.2", "10.110.0.2"),
        (DROPLET, "12.0.0.1", "11.0.0.1"),
        (f"{PUBLIC} 192.168.130.2/17@eth0", "192.168.140.2", "192.168.130.2"),
    ],
)
def test_a_later_host_goes_by_the_managers_address(addresses: str, manager: str, best: str):
    assert joining.candidates([make_host(addresses)], [manager], None)["h"][0] == best


def test_a_swarm_of_several_nodes_is_not_told_to_begin_anew() -> None:
    with pytest.raises(PreconditionError, match="does not reach the manager") as refusal:
        joining.addresses({"a": ["1"]}, {"a": []}, ["9"], has_one_node=False)
    assert "--force-new-cluster" not in str(refusal.value)
