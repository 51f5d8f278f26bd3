"""The host's guards against packets that tests forge, in network namespaces of their own."""

import subprocess
import sys

import pytest
from msgspec.structs import replace

from swarmd.dataplane.overlay import tunnel
from swarmd.linux.firewall.ruleset import changes
from tests.planes import HostTables, plane
from tests.real.kernel.helpers.guards import PRELUDE

pytestmark = pytest.mark.real

#: A neighbour of the host sends into a flow between two tasks, then answers a task that asked it.
_INTO_A_FLOW = """
udp = socket.AF_INET, socket.SOCK_DGRAM
task = behind("swb4097", "ip a add 10.0.1.101/24 dev eth0; ip r add default via 10.0.1.1", *udp)
other = behind("out", "ip a add 192.0.2.9/24 dev eth0; ip r add default via 192.0.2.1", *udp)
run('''set -e; cd /proc/sys/net/ipv4
ip a add 10.0.1.1/24 dev swb4097; ip link set swb4097 up
ip a add 192.0.2.1/24 dev out; ip link set out up
echo 1 > ip_forward; echo 2 > conf/out/rp_filter
conntrack -I -p udp -s 10.0.1.101 -d 10.0.1.102 --sport 5000 --dport 53 -t 600 2>/dev/null
''')
task.bind(("", 5000))
task.settimeout(30)
other.setsockopt(socket.SOL_IP, socket.IP_TRANSPARENT, 1)
other.bind(("", 53))
def send(words, source, to):
    info = struct.pack("i4s4s", 0, socket.inet_aton(source), bytes(4))
    other.sendmsg([words], [(socket.SOL_IP, 8, info)], 0, to)
task.sendto(b"question", ("192.0.2.9", 53))
other.settimeout(30)
_, asker = other.recvfrom(99)
send(b"forged", "10.0.1.102", ("10.0.1.101", 5000))
send(b"answer", "192.0.2.9", asker)
print(task.recv(99).decode())
"""
#: A frame of network 4100 whose first fragment ends before the VNI, then a frame of another network.
_IN_FRAGMENTS = """
raw = socket.AF_INET6, socket.SOCK_RAW, socket.IPPROTO_RAW
other = behind("out", "ip a add fd00::9/64 dev eth0 nodad", *raw)
run("ip a add fd00::1/64 dev out nodad; ip link set out up")
vxlan = socket.socket(socket.AF_INET6, socket.SOCK_DGRAM)
vxlan.setsockopt(socket.SOL_UDP, 102, 1)  # UDP_NO_CHECK6_RX
vxlan.bind(("", 4789))
vxlan.settimeout(30)
ends = b"".join(socket.inet_pton(socket.AF_INET6, end) for end in ("fd00::9", "fd00::1"))
for vni in (4100, 4101):
    for place, part in ((1, struct.pack("!4H", 9, 4789, 16, 0)), (8, struct.pack("!2I", 0, vni << 8))):
        head = struct.pack("!IHBB", 6 << 28, 16, 44, 64) + ends
        other.sendto(head + struct.pack("!BBHI", 17, 0, place, vni) + part, ("fd00::1", 0))
print(int.from_bytes(vxlan.recv(99)[4:7], "big"))
"""


def first_received(script, table):
    """Runs a script on an empty host that has `table`.  It prints the first packet that arrived."""
    # The shell stays in the host's namespace.
    python = [sys.executable, "-c", PRELUDE + script, changes(None, table)]
    argv = ["unshare", "--net", "sh", "-c", '"$@"; exit $?', "sh", *python]
    return subprocess.run(argv, check=True, stdout=subprocess.PIPE, text=True).stdout.strip()


def without(table, words):
    return table.having(
        replace(chain, rules=tuple(rule for rule in chain.rules if words not in rule))
        for chain in table.chains.values()
    )


def test_another_host_cannot_send_into_a_flow_between_two_tasks():
    table = HostTables().of(plane())[0]
    assert first_received(_INTO_A_FLOW, table) == "answer"
    assert first_received(_INTO_A_FLOW, without(table, "ct reply")) == "forged"


def test_a_clear_frame_of_an_encrypted_network_is_dropped_even_in_fragments():
    table = tunnel.rules([4100], 4789)
    assert first_received(_IN_FRAGMENTS, table) == "4101"
    assert first_received(_IN_FRAGMENTS, without(table, "ct state")) == "4100"
