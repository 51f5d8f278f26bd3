"""What is wrong with a host or between hosts, in a sentence, with what helps."""

import re
import shlex

import msgspec
import pytest

from swarmd.api.extensions.doctor_report import report
from swarmd.cli.commands.doctor import told
from swarmd.errors import WireError
from swarmd.health.doctor import host_findings, swarm_findings
from swarmd.health.doctor.facts import (
    Answered,
    Drops,
    Examined,
    HostFacts,
    Limit,
    Limits,
    Reach,
    Room,
    Taken,
)
from swarmd.lib.repairs import Kept, Repair
from swarmd.wire.packed import pack, unpack
from tests.unit.health.doctor.helpers.findings import ENGINE, WELL, node


def of_engine(**changes: object) -> dict[str, object]:
    return {"engine": msgspec.structs.replace(ENGINE, **changes)}


@pytest.mark.parametrize(
    ("facts", "words", "remedy"),
    [
        ({"engine": None, "engine_error": "refused"}, "does not answer: refused", "systemctl start docker"),
        (of_engine(engine_version="19.03.15"), "19.03.15: swarmd needs 20.10", "apt-get install docker.io"),
        (of_engine(swarm_state="active"), "`swarmd node add --take-over USER@HOST...`", ""),
        (of_engine(swarm_state="active"), "run `docker swarm leave`", ""),
        (of_engine(security_options=("name=seccomp", "name=rootless")), "runs rootless", ""),
        ({"missing_commands": ("ip", "nft", "bridge")}, "missing: ip, nft, bridge", "apt-get install iproute2 nftables"),
        (of_engine(root_dir="/var/snap/docker/common/var-lib-docker"), "is Docker's snap", ""),
        (of_engine(can_limit_memory=False), "cgroup_enable=memory", ""),
        ({"missing_commands": ("new",)}, "missing: new", "apt-get install new"),
        ({"nft_version": "nftables v0.9.8 (E.D.S.)\n"}, "nftables 0.9.8 is too old", ""),
        ({"missing_features": ("VXLAN",)}, "has no VXLAN", "linux-modules-extra"),
        ({"taken": (Taken("2377/tcp", "nginx (pid 7)"),)}, "nginx (pid 7) has port 2377/tcp", ""),
        ({"taken": (Taken("2377/tcp", "nginx (pid 7)"),)}, "`--listen-addr`", ""),
        ({"taken": (Taken("4789/udp", "vxlan (pid 7)"),)}, "`swarm init --data-path-port`", ""),
        ({"rules": "-P INPUT DROP"}, "on 2377/tcp, 7946/udp, 4789/udp", "iptables -I INPUT -p tcp --dport 2377"),
        ({"rules": "-P INPUT DROP", "tunnel_port": "51820/udp"}, "7946/udp, 4789/udp, 51820/udp", "iptables -I INPUT"),
        ({"rules": "-P INPUT DROP\n-A INPUT -i swg0 -p udp -j ACCEPT", "has_ufw": True, "tunnel_port": "51820/udp", "has_plain_peers": False}, "on 2377/tcp, 7946/udp, 51820/udp.", "ufw allow 51820/udp"),
        ({"firewalld": "public\n  ports: 2377/tcp 7946/udp", "tunnel_port": "51820/udp", "has_plain_peers": False}, "on 4789/udp, 51820/udp.", "--add-port=4789/udp"),
        ({"silent_tunnels": ("192.0.2.1:51820",)}, "Nothing encrypted comes back from 192.0.2.1:51820", ""),
        ({"rules": "-P INPUT DROP", "has_ufw": True}, "blocks other nodes", "ufw allow 2377/tcp && ufw allow 7946/udp"),
        ({"firewalld": "public (active)\n  services: ssh\n  ports: 2377/tcp"}, "on 7946/udp, 4789/udp", "firewall-cmd --permanent --add-port=7946/udp"),
        ({"firewalld": "public\n  services: docker-swarm", "tunnel_port": "51820/udp"}, "nodes on 51820/udp.", "--add-port=51820/udp"),
        ({"firewalld": "public\n  ports: 12377/tcp 7000-8000/udp 4789/udp\n  source-ports: 2377/tcp"}, "nodes on 2377/tcp.", "--add-port=2377/tcp"),
        ({"firewalld": 'public\n  services: docker-swarm\n  rich rules:\n\trule service name="ssh" accept', "overlay_port": 4800}, "nodes on 4800/udp.", "4800"),
        ({"drops": Drops(ports={"2377/tcp": "inet filter input"})}, "`inet filter input` of nftables blocks other nodes on 2377/tcp.", "nft 'insert rule inet filter input tcp dport 2377 accept'"),
        ({"firewalld": "public\n  services: docker-swarm http", "has_proxy": True}, "blocks clients of routes on 443/tcp.", "--add-port=443/tcp"),
        ({"rules": "-P INPUT DROP", "has_ufw": True, "has_proxy": True}, "other nodes and clients of routes on", "ufw allow 80/tcp && ufw allow 443/tcp"),
        ({"drops": Drops(ports={"80/tcp": "inet filter input"})}, "blocks clients of routes on 80/tcp.", "tcp dport 80 accept"),
        ({"firewalld": "public\n  services: docker-swarm", "has_vrrp": True}, "nodes on IP protocol 112 (VRRP).", "--add-protocol=112"),
        ({"rules": "-P INPUT DROP", "has_ufw": True, "has_vrrp": True}, "4789/udp, IP protocol 112", "-A ufw-before-input -p 112 -j ACCEPT"),
        ({"rules": "-A INPUT -p vrrp -j DROP", "has_vrrp": True}, "on IP protocol 112", "iptables -I INPUT -p 112 -j ACCEPT"),
        ({"has_strict_mark_filter": True}, "cannot reach published ports", "sysctl -w net.ipv4.conf.all.rp_filter=2"),
        ({"is_forwarding": False}, "containers reach no other host", "sysctl -w net.ipv4.ip_forward=1"),
        ({"drops": Drops(names="inet filter input")}, "names do not resolve", "iifname swb* th dport 7953 accept'"),
        ({"drops": Drops(encrypted="inet filter input")}, "through the tunnel", "iifname swg0 udp dport 4789 accept'"),
        ({"drops": Drops(outwards="inet filter forward")}, "send to other hosts", "inet filter forward oifname swb* accept'"),
        ({"rooms": (Room("/var/lib/swarmd", 1 << 28),)}, "/var/lib/swarmd has 0.2 GiB left", "%m /var/lib/swarmd)"),
        ({"rooms": (Room("/var/lib/swarmd", 0),)}, "The disk of /var/lib/swarmd is full", "%m /var/lib/swarmd)"),
        ({"rooms": (Room("/a; reboot", 0),)}, "is full", "df -h"),
        ({"port_problem": "it advertises 10.0.0.2:7777"}, "advertises 10.0.0.2:7777", ""),
        ({"is_clock_kept": False}, "not synchronized", "timedatectl set-ntp true"),
        ({"lacks_engine_rules": True}, "firewall rules are gone", "systemctl restart docker"),
        ({"warnings": ("WARNING: port 80 is nginx's",)}, "Port 80 is nginx's.", ""),
        ({"pool_holder": "10.0.0.0/8"}, "already uses 10.0.0.0/8", "--default-addr-pool"),
        ({"limits": Limits(open_files=Limit(900, 1024), connections=Limit(79, 100))}, "`LimitNOFILE=4096`", ""),
        ({"limits": Limits(connections=Limit(80, 100))}, "80 of 100 entries", "nf_conntrack_max=400"),
        ({"limits": Limits(neighbours=Limit(5000, 1024))}, "ARP table has overflowed", "gc_thresh3=20000"),
        ({"name_servers": 0}, "lists no name server", ""),
        ({"silent_servers": ("192.0.2.53",)}, "The name server 192.0.2.53 does not answer", ""),
        ({"kept": Kept(repairs=(Repair("forwarding entries of network web", 7.2, 3),))}, "Repaired 7 s ago, 3 times so far: forwarding entries of network web.", ""),
        ({"kept": Kept(repairs=(Repair("neighbour entries of network web", 190.0),))}, "Repaired 3 min ago: neighbour entries of network web.", ""),
        ({"kept": Kept(failures=("network web could not be created: pool overlaps",))}, "Network web could not be created: pool overlaps.", ""),
        ({"rules": "-P INPUT DROP", "node_port": 4000}, "on 4000/tcp, 7946/udp", "--dport 4000"),
        ({"rules": "-P INPUT DROP", "overlay_port": 4800}, "on 2377/tcp, 7946/udp, 4800/udp", "--dport 4800"),
    ],
)  # fmt: skip
def test_a_host_is_told_what_is_wrong_and_what_helps(
    facts: dict[str, object], words: str, remedy: str
) -> None:
    assert host_findings.findings(WELL) == []
    (found,) = host_findings.findings(msgspec.structs.replace(WELL, **facts))
    assert words in found.text
    assert remedy in found.remedy
    assert bool(remedy) == bool(found.remedy)


def test_nobody_is_told_to_end_an_engine_for_the_ports_of_its_own_swarm() -> None:
    taken = (Taken("2377/tcp", "dockerd (pid 2) on *"), Taken("7946/udp", "nginx (pid 7)"))
    facts = msgspec.structs.replace(WELL, taken=taken, **of_engine(swarm_state="active"))
    assert ["dockerd" in one.text for one in host_findings.findings(facts)] == [False, False]


@pytest.mark.parametrize(
    "services",
    [
        "ssh docker-swarm",
        "ssh\n  target: ACCEPT",
        'ssh\n  rich rules:\n\trule family="ipv4" source address="192.0.2.0/24" accept',
        'ssh\n  ports: 2377/tcp 7946/udp\n\trule port port="4789" protocol="udp" accept',
    ],
)
def test_firewalld_may_let_the_swarm_in_by_its_name_or_all_that_the_nodes_send(
    services: str,
) -> None:
    rules = f"public (active)\n  services: {services}"
    assert host_findings.findings(msgspec.structs.replace(WELL, firewalld=rules)) == []


@pytest.mark.parametrize(
    ("nodes", "texts"),
    [
        ([node("a", Reach(node_id="b", small=True, full=True)), node("b")], []),
        ([node("a", Reach(node_id="b", port=4000, port_error="no answer")), node("b")], ["open 4000/tcp"]),
        ([node("a", ahead_s=-4)], []),
        ([node("a", ahead_s=-90)], ["clock of a .*90 s behind"]),
        ([Answered(node_id="a", hostname="a", examined=None)], ["a does not answer"]),
        ([msgspec.structs.replace(node("a"), is_leaderless=True)], ["The swarm has no leader"]),
        ([msgspec.structs.replace(node("a"), is_locked=True)], ["This manager waits for the swarm's"]),
        ([node("a", Reach(node_id="b", port_error="refused")), node("b")], ["From a to b: .*port .*refused.*start the host"]),
        ([node("a", Reach(node_id="b", is_heard=False)), node("b", Reach(node_id="a", is_heard=False))], ["Between a and b: gossip does not arrive"]),
        ([node("a", Reach(node_id="b", small=False)), node("b")], ["From a to b: no packet of the overlay"]),
        ([node("a", Reach(node_id="b", small=False)), node("b", kept=Kept(failures=("x",)))], ["own problems first"]),
        ([node("a", Reach(node_id="b", small=False), overlay_port=4800), node("b")], ["comes back; open 4800/udp"]),
        ([node("a", Reach(node_id="b", small=True, full=False, full_bytes=8951)), node("b")], ["those of 8951 bytes do not"]),
        ([node("a", Reach(node_id="b", small=True, full=False, largest_bytes=1230)), node("b")], ["mtu=1230`.*ingress.*Encrypted.* 1130"]),
        ([node("a", Reach(node_id="b", small=True, full=False, largest_bytes=1230, tunnel_port=51820)), node("b")], ["mtu=1230`.*ingress.*Encrypted.* 1210"]),
        ([node("a", Reach(node_id="b", small=False, tunnel_port=51999)), node("b")], [r"comes back; open 51999/udp\."]),
        ([node("a", Reach(node_id="b", small=True, full=True, has_tcp=False)), node("b")], ["ethtool -K CARD tx-checksum-ip-generic off"]),
    ],
)  # fmt: skip
def test_what_lies_between_nodes_is_told_once(nodes: list[Answered], texts: list[str]) -> None:
    found = swarm_findings.findings(nodes)
    assert len(found) == len(texts)
    assert all(re.search(text, one.text) for text, one in zip(texts, found, strict=True))


def test_machines_with_one_hostname_are_told_apart() -> None:
    nodes = [node(name, Reach(node_id=other, small=False)) for name, other in ("ab", "ba")]
    copied = [msgspec.structs.replace(one, hostname="debian") for one in nodes]
    (found,) = swarm_findings.findings(swarm_findings.told_apart([*copied, node("c")]))
    assert found.text.startswith("Between debian (a) and debian (b): no packet")


@pytest.mark.parametrize(
    ("error", "advice"),
    [
        ("no answer", "; open 2377/tcp."),
        ("cannot connect to 10.0.0.2:2377: Connection refused", "start the host and its swarmd"),
        ("cannot connect to 10.0.0.2:2377: No route to host", "start the host and its swarmd"),
        ("cannot connect to 10.0.0.2:2377: Network is unreachable", "`ip route`"),
        ("the peer's certificate is not accepted: certificate has expired", "check the clocks"),
        ("the peer's certificate is not accepted: certificate signature failure", "different root"),
    ],
)
def test_advice_fits_how_a_port_is_silent(error: str, advice: str) -> None:
    (found,) = swarm_findings.findings([node("a", Reach(node_id="b", port_error=error)), node("b")])
    assert advice in found.text


def test_a_manager_that_is_cut_off_gets_no_command_that_parts_it_from_the_swarm() -> None:
    (found,) = swarm_findings.findings([msgspec.structs.replace(node("a"), is_leaderless=True)])
    assert "only if the others are lost for good" in found.text
    assert found.remedy == ""


def test_what_a_host_says_stays_in_its_line() -> None:
    ill = msgspec.structs.replace(WELL, engine=None, engine_error="gone\n\x1b[2K try: rm -r /")
    answered = Answered(node_id="a", hostname="a", examined=Examined(host=ill))
    first, second = told(msgspec.to_builtins(report([answered]))).splitlines()
    assert r"gone\n\x1b[2K try" in first
    assert second.endswith("try: systemctl start docker")


def test_people_read_what_is_wrong_and_below_it_what_helps() -> None:
    ill = Examined(host=msgspec.structs.replace(WELL, is_clock_kept=False))
    nodes = [node("a"), Answered(node_id="b", hostname="b", examined=ill)]
    assert told(msgspec.to_builtins(report(nodes[:1]))) == "a: nothing is wrong.\n"
    kept = node("a", kept=Kept())
    not_kept = node("b", kept=Kept(failures=("broken",)))
    assert told(msgspec.to_builtins(report([kept, not_kept]))) == (
        "PROBLEM  b: Broken.\na: swarmd's networks, DNS records and port rules are up to date.\n"
    )
    assert told(msgspec.to_builtins(report(nodes))) == (
        "WARNING  b: The clock is not synchronized with a time server.\n"
        "         try: timedatectl set-ntp true\n"
    )


@pytest.mark.parametrize(
    "facts",
    [
        {"missing_commands": ("ip; echo",)},
        {"missing_commands": ("--option",)},
        {"tunnel_port": "1/udp; echo"},
        {"drops": Drops(ports={"all": "inet filter input"})},
    ],
)
def test_a_node_cannot_write_the_command_that_is_advised(facts: dict[str, object]) -> None:
    with pytest.raises(WireError):
        unpack(pack(msgspec.structs.replace(WELL, **facts)), HostFacts)


def test_the_name_of_a_chain_stays_inside_the_argument_of_nft() -> None:
    (found,) = host_findings.findings(
        msgspec.structs.replace(WELL, drops=Drops(names="a'; echo 'b"))
    )
    assert len(shlex.split(found.remedy)) == 2


@pytest.mark.parametrize(
    "facts", [{"rules": "-P"}, {"rules": "-A INPUT --dport 1:x"}, {"firewalld": "ports: 80"}]
)
def test_a_firewall_that_cannot_be_read_hides_no_other_finding(facts: dict[str, object]) -> None:
    text = told(report([node("one", is_clock_kept=False, **facts)]))
    assert "The firewall's rules cannot be read" in text
    assert "not synchronized" in text


def test_the_problems_of_all_nodes_come_before_any_warning() -> None:
    lines = told(report([node("a", name_servers=0), node("b", kept=Kept(failures=("x",)))]))
    assert [line[:11] for line in lines.splitlines()] == ["PROBLEM  b:", "WARNING  a:"]


def test_an_engine_with_nftables_needs_a_way_out_through_ufw() -> None:
    facts = msgspec.structs.replace(WELL, rules="-P FORWARD DROP", has_ufw=True)
    assert host_findings.findings(facts) == []
    facts = msgspec.structs.replace(facts, **of_engine(has_nftables=True))
    assert [one.remedy for one in host_findings.findings(facts)] == ["ufw route allow in on swb+"]
    opened = f"{facts.rules}\n-A ufw-user-forward -i swb+ -j ACCEPT"
    assert host_findings.findings(msgspec.structs.replace(facts, rules=opened)) == []
