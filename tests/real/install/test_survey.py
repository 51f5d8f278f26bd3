"""What `node add` learns about the interfaces of a real kernel, in a network namespace."""

import subprocess

import pytest

from swarmd.cli.commands.hosts._first_address import choose_first_address
from swarmd.cli.commands.hosts._links import is_wired
from swarmd.cli.commands.hosts.facts import SURVEY, facts_of
from swarmd.errors import PreconditionError

pytestmark = pytest.mark.real

#: A macvlan stands for a network card, which a namespace cannot have.
HOST = """
ip link add cable up type veth peer name far
ip link set far up
for name in public private port; do ip link add $name link cable up type macvlan; done
ip link add vmbr0 up type bridge
ip link set port master vmbr0
ip link add vmbr1 up type bridge
ip link add guest master vmbr1 up type veth peer name inside
ip link add flannel.1 up type vxlan id 1 dstport 8472
ip addr add 11.0.0.1/32 dev public
ip addr add 10.0.0.2/32 dev private
ip addr add 10.244.0.0/32 dev flannel.1
ip route add 10.0.0.1 dev private
ip route add 10.0.0.0/16 via 10.0.0.1 dev private
ip route add default via 10.0.0.1 dev private
"""


def test_the_survey_finds_the_kinds_of_links_and_the_network_of_a_lone_address() -> None:
    # No engine and no daemon of this machine is asked.
    script = f"set -e; {HOST} set +e; timeout() {{ :; }}; {SURVEY}"
    argv = ["unshare", "--net", "sh", "-c", script]
    host = facts_of("h", subprocess.run(argv, capture_output=True, text=True, check=True).stdout)
    wired = {link.name for link in host.links if is_wired(host.links, link.name)}
    assert wired == {"public", "private", "port", "vmbr0"}
    with pytest.raises(PreconditionError, match=r"--subnet 10\.0\.0\.0/16 for 10\.0\.0\.2 on"):
        choose_first_address(host, ["10.0.0.2", "10.244.0.0", "11.0.0.1"])
