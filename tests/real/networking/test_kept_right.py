"""What somebody changes by hand on a host is as the swarm wants it again within seconds, and told of."""

import re
import sys
import time
from typing import NamedTuple

import pytest

from swarmd.ingress.ipv6_relay.rules import SHOW_WAY
from tests.real import full_conntrack
from tests.real.swarm import WEB, RealSwarm

pytestmark = pytest.mark.real

NET = "kept"
PAGE = ("busybox", "sh", "-c", WEB)
#: Swarmd looks every five seconds; the machine may be busy.
LONGEST_S = 20.0
#: All that a node has for its part of the networks, but for what comes and goes by itself.
_STATE = """
ip -o link show | grep -oE 'sw[bx][0-9]+: .*' | grep -oE '^sw[bx][0-9]+|[<,]UP|mtu [0-9]+|master [a-z0-9]+'
ip -o addr show | grep -oE 'swb[0-9]+ +inet .*/[0-9]+'
ip neigh show nud permanent | grep -E 'dev sw[bx]' | sort
bridge fdb show | grep -E 'dev swx.* dst ' | sort
ip route show table all proto 93 | sort
ip route show table 5201 | sort
ip rule show | sort
nft list table ip swarmd_routing | sort
nft --stateless list table ip swarmd | sort
nft list table bridge swarmd | sort
nsenter -t {pid} -n -- nft list table ip swarmd | sort
"""
#: What is broken in each round.  The repair of one part does not rewrite another of the same round.
#: The tables come first: the rest can silence a node, whose return repairs a table without a report.
DAMAGE = {
    "table-and-map": (
        "nsenter -t {pid} -n nft delete table ip swarmd",
        "nft delete element ip swarmd ports '{{ tcp . 8080 }}'",
    ),
    "chains-flushed": (
        "nsenter -t {pid} -n nft flush chain ip swarmd asking",
        "nft flush chain ip swarmd arriving",
    ),
    "rule-added": ("nft insert rule ip swarmd hide counter",),
    "entries-deleted": (
        "ip neigh del {address} dev {port}",
        "bridge fdb del {mac} dev {port} dst {node} self",
        "ip rule del pref 521",
    ),
    "entries-changed": (
        "ip neigh replace {address} lladdr 02:42:00:00:00:99 dev {port} nud permanent",
        "bridge fdb replace {mac} dev {port} dst 192.0.2.99 self permanent",
        "ip route replace $(ip route show table 5201 proto 93 | head -n 1 | cut -d' ' -f1) dev lo table 5201 proto 93",
    ),
    "tunnel-down-and-no-address": ("ip link set {port} down", "ip addr flush dev {bridge}"),
    "tunnel-unplugged-and-no-routes": ("ip link set {port} nomaster", "ip route flush table 5201"),
}
#: As on Ubuntu 24.04 with a newer kernel, but for every listing.  It lasts until the host is reset.
_SPOIL_LISTINGS = """
mkdir /run/whole
for name in ip bridge ss; do
    program=$(readlink -f $(command -v $name))
    cp $program /run/whole/$name
    cat > /run/whole/$name.sh <<END
#!/bin/sh
case " \\$* " in *" -batch "* | *" add "* | *" del "*) exec /run/whole/$name "\\$@" ;; esac
echo "$name \\$*" >> /run/whole/asked
echo '[{"ifname":"swx4096",fan-map'
kill -SEGV \\$\\$
END
    chmod +x /run/whole/$name.sh
    mount --bind /run/whole/$name.sh $program
done
"""


class Place(NamedTuple):
    """What is broken, on host 1: its end of the way to a task on host 2."""

    bridge: str
    port: str
    address: str
    mac: str
    node: str
    pid: str


@pytest.fixture(scope="module")
def formed(hosts: RealSwarm) -> RealSwarm:
    """Two managers, and a worker whose `ip`, `bridge` and `ss` crash in listings."""
    hosts.reset()
    hosts.lab.run(hosts.host(3), ["sh", "-ec", _SPOIL_LISTINGS])
    hosts.form(managers=2)
    return hosts


@pytest.fixture(scope="module")
def place(formed: RealSwarm) -> Place:
    """A published service with a task on each host, in a network of its own."""
    formed.docker(1, "network", "create", "-d", "overlay", NET)
    options = ("--mode", "global", "--network", NET, "-p", "8080:80")
    formed.docker(1, "service", "create", "--detach", "--name", "web", *options, *PAGE)
    tasks = {task.place: task for task in formed.settled("web", 3)}
    form = f'{{{{(index .NetworkSettings.Networks "{NET}").IPAddress}}}}'
    address = formed.docker(2, "inspect", "-f", form, tasks[2].container_id).strip()
    numbers = (int(part) for part in address.split("."))
    mac = "02:42:" + ":".join(f"{number:02x}" for number in numbers)
    listing = f"ip neigh show nud permanent | grep '^{address} '"
    port = formed.awaited(
        "host 1 knows that task", lambda: re.search(r"dev (swx\d+)", run(formed, listing))
    )
    pid = formed.docker(1, "inspect", "-f", "{{.State.Pid}}", tasks[1].container_id).strip()
    return Place(port[1].replace("swx", "swb"), port[1], address, mac, formed.ip(2), pid)


def run(swarm: RealSwarm, script: str) -> str:
    return swarm.lab.run(swarm.host(1), ["sh", "-c", script], is_checked=False)


class Told(NamedTuple):
    """What `swarmd doctor` says of host 1."""

    is_in_line: bool
    #: so often something was put right
    repairs: int


def told(swarm: RealSwarm) -> Told:
    report = swarm.daemons[1].get("/swarmd/doctor?local=1")
    assert isinstance(report, dict)
    texts = [one["Text"] for one in report["Findings"] if one["Text"].startswith("Repaired")]
    times = [re.search(r"(\d+) times", text) for text in texts]
    return Told(
        is_in_line=report["InLine"] == [swarm.host(1)],
        repairs=sum(int(found[1]) if found else 1 for found in times),
    )


def test_nothing_is_repaired_where_nobody_broke_anything(formed: RealSwarm, place: Place) -> None:
    assert place.node == formed.ip(2)
    formed.eventually("the node is in line", lambda: told(formed).is_in_line)
    before = told(formed)
    time.sleep(11)
    assert told(formed) == before


@pytest.mark.parametrize("damage", DAMAGE.values(), ids=DAMAGE)
def test_what_somebody_changed_is_right_again_within_seconds(
    formed: RealSwarm, place: Place, damage: tuple[str, ...]
) -> None:
    state = _STATE.format(pid=place.pid)
    repairs = told(formed).repairs
    before = run(formed, state)
    assert place.address in before
    run(formed, "; ".join(damage).format(**place._asdict()))
    formed.eventually("it is told", lambda: told(formed).repairs > repairs, LONGEST_S)
    formed.eventually("all is as before", lambda: run(formed, state) == before, LONGEST_S)
    formed.eventually("the node is in line", lambda: told(formed).is_in_line, LONGEST_S)


@pytest.mark.usefixtures("place")
def test_a_full_conntrack_table_is_named_and_stops_no_task(formed: RealSwarm):
    before = formed.settled("web", 3)
    try:
        formed.lab.run(formed.host(1), [sys.executable, full_conntrack.__file__])
        warnings = formed.docker(1, "info", "--format", "{{.Warnings}}")
        assert "connection tracking table holds" in warnings
        formed.docker(1, "service", "update", "--detach", "--label-add", "while=full", "web")
        time.sleep(8)  # longer than a node may be silent
        assert set(formed.node_states(2).values()) == {"Ready"}
    finally:
        run(formed, f"conntrack -D --mark {full_conntrack.MARK} >/dev/null")
    assert formed.settled("web", 3) == before
    formed.eventually("its port answers", lambda: formed.answers(4, formed.ip(1), 8080))
    assert "connection tracking" not in formed.docker(1, "info", "--format", "{{.Warnings}}")


@pytest.mark.usefixtures("place")
def test_a_host_whose_ip_crashes_in_listings_joins_and_carries_traffic(formed: RealSwarm):
    host = formed.host(3)
    assert "fan-map" in formed.lab.run(host, ["ip", "-j", "-d", "address"], is_checked=False)

    def tasks() -> dict[int, str]:
        return {task.place: task.container_id for task in formed.running("web")}

    def names(ask) -> bool:
        return {ask() for _ in range(9)} == {one[:12] for one in tasks().values()}

    def by_name() -> str:
        return formed.docker(3, "exec", tasks()[3], "timeout", "2", "wget", "-qO-", "web").strip()

    formed.eventually("all tasks answer", lambda: 3 in tasks() and names(by_name))
    formed.lab.run(host, ["sh", "-c", "ip link del $(cd /sys/class/net; ls -d swb* | head -n 1)"])
    formed.eventually(
        "a deleted ingress bridge is rebuilt",
        lambda: names(lambda: formed.asked(4, formed.ip(3), 8080)),
    )
    formed.eventually(
        "the doctor is content",
        lambda: formed.daemons[3].get("/swarmd/doctor?local=1")["InLine"] == [host],
    )
    asked = set(formed.lab.run(host, ["cat", "/run/whole/asked"]).splitlines())
    # A daemon that starts looks for its relay's route, and goes on without an answer.
    assert asked - {" ".join(SHOW_WAY)} == {"ip -j -d address"}
