"""The host's firewall: what we need is accepted, and the rules of others keep their say."""

from types import SimpleNamespace
from typing import cast

import pytest
from msgspec.structs import replace

from swarmd.ingress import firewall
from swarmd.ingress.host import HostMesh
from swarmd.model.networking.dataplane import DataPlane
from swarmd.ports import Kernel
from tests.planes import plane

JUMP = "-j SWARMD-FORWARD"
OURS = """-N SWARMD-FORWARD
-A SWARMD-FORWARD -i swb+ -o swb+ -m conntrack --ctstate ESTABLISHED -j ACCEPT
-A SWARMD-FORWARD -o swb4096 -m conntrack --ctstate DNAT -j ACCEPT
-A SWARMD-FORWARD -i swb4096 -m conntrack --ctstate DNAT -j ACCEPT
-A SWARMD-FORWARD -i swb+ -m conntrack --ctstate DNAT --ctdir REPLY -j ACCEPT
-A SWARMD-FORWARD -m connmark --mark 0x5d000000/0xff000000 -j ACCEPT
-A SWARMD-FORWARD -i swb4096 -o swb4096 -j ACCEPT
-A INPUT -i swb+ -p udp -m udp --dport 7953 -j ACCEPT
-A INPUT -i swb+ -p tcp -m tcp --dport 7953 -j ACCEPT
-A INPUT -i swb+ -p icmp -m icmp --icmp-type 8 -j ACCEPT"""
ENGINE = "-N DOCKER-USER\n-A FORWARD -j DOCKER-USER\n-A FORWARD -j DOCKER-FORWARD"
#: As the first versions left it, before the rules of others.
OLD = """-A DOCKER-USER -o swb4096 -m conntrack --ctstate DNAT -j ACCEPT
-A DOCKER-USER -i swb4096 -m conntrack --ctstate DNAT -j ACCEPT
-A DOCKER-USER -m connmark --mark 0x5d000000/0xff000000 -j ACCEPT"""


class Table:
    """What `iptables` makes of its arguments."""

    def __init__(self, listed: str) -> None:
        self.chains: dict[str, list[str]] = {"INPUT": [], "FORWARD": []}
        for line in filter(None, listed.splitlines()):
            self.do(line)

    def do(self, line: str) -> None:
        verb, chain, *words = line.split()
        rules = self.chains.setdefault(chain, []) if verb == "-N" else self.chains[chain]
        if verb == "-I":
            place = int(words.pop(0)) if words[0].isdigit() else 1
            assert place <= len(rules) + 1
            rules.insert(place - 1, " ".join(words))
        elif verb == "-A":
            rules.append(" ".join(words))
        elif verb == "-D":
            rules.remove(" ".join(words))
        elif verb == "-X":
            jumps = [
                rule for rules in self.chains.values() for rule in rules if rule.endswith(chain)
            ]
            assert not rules
            assert not jumps
            del self.chains[chain]

    def listed(self) -> str:
        lines = [f"-N {chain}" for chain in self.chains if chain not in ("INPUT", "FORWARD")]
        lines += [f"-A {chain} {rule}" for chain, rules in self.chains.items() for rule in rules]
        return "\n".join(lines)


def after(wanted: DataPlane, listed: str) -> Table:
    """The table when the commands ran; a second look finds nothing to do."""
    table = Table(listed)
    for command in firewall.changes(wanted, listed):
        assert command[:3] == ("iptables", "-w", "5")
        table.do(" ".join(command[3:]))
    assert firewall.changes(wanted, table.listed()) == []
    return table


@pytest.mark.parametrize(
    ("before", "wanted"),
    [
        ([], [JUMP]),
        # Engines up to 27 close the chain.
        (["-j RETURN"], [JUMP, "-j RETURN"]),
        (["-i eth0 -j DROP"], ["-i eth0 -j DROP", JUMP]),
        ([JUMP, "-i eth0 -j DROP"], ["-i eth0 -j DROP", JUMP]),
        (["-s 10.0.0.0/8 -j RETURN", "-j DROP"], ["-s 10.0.0.0/8 -j RETURN", "-j DROP", JUMP]),
        ([JUMP, "-i eth0 -j DROP", JUMP, "-j RETURN"], ["-i eth0 -j DROP", JUMP, "-j RETURN"]),
        # An administrator may name our bridges.
        (["-i swb4096 -s 192.0.2.1 -j DROP"], ["-i swb4096 -s 192.0.2.1 -j DROP", JUMP]),
    ],
)
def test_an_administrators_rules_come_first(before: list[str], wanted: list[str]) -> None:
    rules = "\n".join(f"-A DOCKER-USER {rule}" for rule in before)
    assert after(plane(), f"{ENGINE}\n{rules}").chains["DOCKER-USER"] == wanted


def test_legacy_rules_are_removed() -> None:
    table = after(plane(), f"{ENGINE}\n{OLD}\n-A DOCKER-USER -i eth0 -j DROP")
    assert table.chains["DOCKER-USER"] == ["-i eth0 -j DROP", JUMP]


@pytest.mark.parametrize(
    ("before", "wanted"),
    [
        # What a RETURN let go is accepted before the engine drops it.
        (
            ["-j DOCKER-USER", "-j DOCKER-FORWARD"],
            ["-j DOCKER-USER", JUMP, "-j DOCKER-FORWARD"],
        ),
        # Engines up to 27 put their chains first again with each network.
        (
            ["-j DOCKER-USER", "-j DOCKER-ISOLATION-STAGE-1", JUMP],
            ["-j DOCKER-USER", JUMP, "-j DOCKER-ISOLATION-STAGE-1"],
        ),
        # Saved rules were loaded again, and the engine's jump is gone.
        (["-i eth0 -j DROP"], ["-j DOCKER-USER", JUMP, "-i eth0 -j DROP"]),
    ],
)
def test_mesh_traffic_passes_the_engines_firewall(before: list[str], wanted: list[str]) -> None:
    rules = "\n".join(f"-A FORWARD {rule}" for rule in before)
    assert after(plane(), f"-N DOCKER-USER\n{rules}").chains["FORWARD"] == wanted


def test_without_the_engines_chain_an_administrators_rules_are_in_forward() -> None:
    """An engine that filters with nftables, or not at all."""
    assert after(plane(), "-A FORWARD -i eth0 -j DROP").chains["FORWARD"] == [
        "-i eth0 -j DROP",
        JUMP,
    ]


def test_containers_reach_the_resolver_through_a_closed_input() -> None:
    table = after(plane(), f"{ENGINE}\n-A INPUT -i lo -j ACCEPT\n-A INPUT -j DROP")
    assert [rule.split(" --")[0] for rule in table.chains["INPUT"]] == [
        "-i swb+ -p icmp -m icmp",
        "-i swb+ -p tcp -m tcp",
        "-i swb+ -p udp -m udp",
        "-i lo -j ACCEPT",
        "-j DROP",
    ]


def test_another_ingress_network_has_its_own_rules() -> None:
    listed = f"{ENGINE}\n{OURS}".replace("swb4096", "swb4099")
    table = after(plane(), listed)
    assert "4099" not in table.listed()
    assert len(table.chains["SWARMD-FORWARD"]) == 6


@pytest.mark.parametrize("rules", [OURS, OLD, ""])
def test_leaving_removes_only_our_firewall_rules(rules: str) -> None:
    others = "-A DOCKER-USER -m connmark --mark 0x1/0x1 -j ACCEPT\n-A INPUT -i lo -j ACCEPT"
    before = Table(f"{ENGINE}\n{others}")
    assert after(DataPlane(), f"{ENGINE}\n{rules}\n{others}").chains == before.chains
    used = after(plane(), f"{ENGINE}\n{others}").listed()
    assert after(DataPlane(), used).chains == before.chains


@pytest.mark.parametrize(
    ("table", "chain", "verdict"),
    [
        ("filter", "DOCKER-USER", True),
        ("filter", "INPUT", True),
        ("filter", "DOCKER", False),
        ("filter", "f2b-sshd", False),
        ("swarmd", "", True),
        # Our own transactions replace its chains.
        ("swarmd", "arriving", False),
        ("nat", "", False),
        ("", "", True),
    ],
)
def test_only_changes_in_chains_with_our_rules_are_relevant(
    table: str, chain: str, verdict: bool
) -> None:
    assert firewall.is_ours(table, chain) is verdict


@pytest.mark.parametrize("wanted", [plane(), DataPlane()])
def test_an_administrators_rules_about_our_bridges_stay(wanted: DataPlane) -> None:
    theirs = ["-i swb+ -p tcp -m tcp --dport 9100 -j ACCEPT", "-i swb+ -j DROP"]
    listed = "\n".join((ENGINE, OURS, *(f"-A INPUT {rule}" for rule in theirs)))
    assert after(wanted, listed).chains["INPUT"][-2:] == theirs


def test_rules_that_the_engine_pushed_down_are_moved_but_not_missing() -> None:
    ours = [*OURS.splitlines(), f"-A FORWARD {JUMP}"]
    listed = "\n".join([ENGINE, *ours])
    assert firewall.changes(plane(), listed)
    assert not firewall.lacks_rules(plane(), listed)
    for rule in ours[1:]:
        assert firewall.lacks_rules(plane(), listed.replace(rule, ""))


@pytest.mark.parametrize(
    ("listed", "is_opened"),
    [
        ("-P FORWARD DROP", True),
        ("-P FORWARD ACCEPT", False),
        ("-P FORWARD DROP\n-N DOCKER", True),
    ],
)
def test_tasks_of_one_network_reach_each_other_where_the_engine_does_not_open_forward(
    listed: str, *, is_opened: bool
) -> None:
    """As with ufw beside an engine whose firewall backend is nftables."""
    rules = [" ".join(command[3:]) for command in firewall.changes(plane(), listed)]
    assert ("-A SWARMD-FORWARD -i swb4097 -o swb4097 -j ACCEPT" in rules) is is_opened


def test_the_engine_still_filters_internal_networks() -> None:
    networks = (replace(one, is_internal=not one.is_ingress) for one in plane().networks)
    wanted = replace(plane(), networks=tuple(networks))
    assert "swb4097" not in after(wanted, f"{ENGINE}\n-N DOCKER").listed()


async def test_reordering_after_the_engine_is_not_reported_as_a_repair_but_a_flush_is() -> None:
    table = after(plane(), ENGINE)

    async def output(*argv: str) -> str:
        if argv != firewall.LIST:
            table.do(" ".join(argv[3:]))
        return table.listed()

    mesh = HostMesh(cast(Kernel, SimpleNamespace(output=output)))
    await mesh.open_firewall(plane())
    table.do("-I FORWARD 2 -j DOCKER-ISOLATION-STAGE-1")
    for _ in range(2):
        await mesh.open_firewall(plane())
    assert (table.chains["FORWARD"][1], mesh.mended) == (JUMP, [])
    table.chains["INPUT"].clear()
    await mesh.open_firewall(plane())
    assert len(mesh.mended) == 1
