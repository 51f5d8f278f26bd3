"""Reads the facts about a host that `node add`, `upgrade` and `reboot` need.

`SURVEY` is a shell script that runs on the host, and prints lines such as
`swarmd.architecture=amd64`.  `facts_of` parses these lines.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from ipaddress import (
    IPv4Interface,
    IPv4Network,
    IPv6Interface,
    IPv6Network,
    ip_interface,
    ip_network,
)
from pathlib import Path

from swarmd.cli.commands.hosts._links import Link, parse_links

_OLDEST_FOR_PACKAGE = {"debian": 12, "ubuntu": 22}
#: A route with a shorter prefix is not a real network.  VPNs add such routes to override the
#: default route.
_SHORTEST_PREFIX = 8
#: Prints a line for each fact, and changes nothing.  A login script may print other lines.
SURVEY = r"""
say() { key=$1; shift; echo "swarmd.$key=$*"; }
docker=$(command -v docker) snap=
# The snap's command is confined, and may not open swarmd's socket.
case $docker in /snap/*) docker=/snap/docker/current/bin/docker; snap=yes; esac
for verb in is-enabled is-active; do systemctl $verb snap.docker.dockerd >/dev/null 2>&1 && snap=yes; done
[ -z "$snap" ] || say snap "$(snap get docker data-root 2>/dev/null || echo /var/snap/docker/common/var-lib-docker)"
info() { timeout 60 "$docker" -H "unix://$1" info --format "$2" 2>/dev/null; }
say system "$(. /etc/os-release && echo "$ID $VERSION_ID")"
say architecture $(dpkg --print-architecture 2>/dev/null)
say boot $(cat /proc/sys/kernel/random/boot_id)
[ -d /run/systemd/system ] && say systemd yes
{ command -v dockerd || command -v docker; } >/dev/null && say docker yes
say engine $(info /var/run/docker.sock '{{if .ServerVersion}}{{.Swarm.LocalNodeState}}{{end}}')
say api $(timeout 60 "$docker" -H unix:///var/run/docker.sock version --format '{{.Server.APIVersion}}' 2>/dev/null)
say version $(dpkg-query -Wf '${db:Status-Status} ${Version}' swarmd 2>/dev/null | sed -n 's/^installed //p')
[ -e /var/lib/swarmd/node.json ] && say stored yes
swarm=$(info /run/swarmd.sock '{{.Swarm.LocalNodeState}} {{.Swarm.NodeID}}')
say swarm $swarm
case $swarm in pending* | error*)
  say error "$(info /run/swarmd.sock '{{.Swarm.Error}}')"
  say managers $(info /run/swarmd.sock '{{range .Swarm.RemoteManagers}}{{.NodeID}} {{end}}')
esac
say members $(timeout 60 swarmd -H unix:///run/swarmd.sock node ls --quiet 2>/dev/null)
ip -d -o link | sed 's/^/swarmd.link=/'
say routes $(ip -4 -o addr show up scope global | awk '$4 ~ /\/32$/ {print $4, $2}' | while read -r address link; do
  ip -o route show to match "$address" dev "$link" | awk -v link="$link" '$1 ~ /\// {print $1 "@" link}'
done)
say addresses $(ip -o addr show up scope global | awk '$2 !~ /^(docker|br-|virbr|veth)/ && !/temporary/ {print $4 "@" $2}')
"""


@dataclass(frozen=True)
class Facts:
    """One host's answer to `SURVEY`."""

    #: The host as the user wrote it: USER@HOST.
    name: str
    system: str = ""
    architecture: str = ""
    #: The kernel's boot id, which differs between hosts and changes with each boot.
    boot: str = ""
    has_systemd: bool = False
    has_docker: bool = False
    #: The state of the engine's own swarm mode.  It is empty if the engine does not answer.
    engine: str = ""
    #: The version of swarmd's package, if that is installed completely.
    version: str = ""
    has_stored_node: bool = False
    #: swarmd's `LocalNodeState`.  It is empty if swarmd does not answer.
    state: str = ""
    node_id: str = ""
    #: The ids of the nodes in the host's swarm, if the host is a manager with a leader.
    members: tuple[str, ...] = ()
    #: The host's IP addresses, each with its prefix length.
    addresses: tuple[str, ...] = ()
    #: The address by which ssh reaches the host.  Behind 1:1 NAT, no interface has it.
    ssh_address: str = ""
    #: swarmd's error message in the state "error".
    error: str = ""
    #: The ids of the managers that the host knows, in the states "pending" and "error".
    managers: tuple[str, ...] = ()
    #: The name of the interface of each of the `addresses`.
    interfaces: tuple[str, ...] = ()
    #: The data directory of Docker's snap.  It is empty unless the snap is in use.
    snap_root: str = ""
    links: tuple[Link, ...] = ()
    #: The routes that contain an IPv4 address without a subnet, each as PREFIX@INTERFACE.
    routes: tuple[str, ...] = ()
    #: The newest API version that the engine serves.  It is empty if the engine does not answer.
    engine_api: str = ""

    def name_interface(self, address: IPv4Interface | IPv6Interface) -> str:
        """Return the name of the interface that has the address, or "" if it is not known."""
        names = dict(zip(map(ip_interface, self.addresses), self.interfaces, strict=False))
        return names.get(address, "")

    def find_network(self, address: IPv4Interface | IPv6Interface) -> IPv4Network | IPv6Network:
        """Return the network of one of its addresses.

        Hosters such as Hetzner give an address the prefix /32, and only a route names its network.
        """
        if address.network.num_addresses > 1:
            return address.network
        interface = self.name_interface(address)
        routes = (route.partition("@") for route in self.routes)
        networks = (ip_network(prefix) for prefix, _, name in routes if name == interface)
        containing_networks = (
            network
            for network in networks
            if address.ip in network and network.prefixlen >= _SHORTEST_PREFIX
        )
        return max(
            containing_networks, key=lambda network: network.prefixlen, default=address.network
        )

    @property
    def can_run_package(self) -> bool:
        """Whether its system is one that the package is for."""
        system, _, release = self.system.partition(" ")  # Debian's testing has no number
        if not self.has_systemd or system not in _OLDEST_FOR_PACKAGE:
            return False
        return not release or int(release.split(".")[0]) >= _OLDEST_FOR_PACKAGE[system]

    @property
    def lacks_swarmd(self) -> bool:
        """Whether it has neither the package nor a daemon that was installed otherwise."""
        return not self.state and not self.version


def facts_of(name: str, output: str) -> Facts:
    """Read what `SURVEY` printed."""
    lines = [line.partition("swarmd.")[2].partition("=") for line in output.splitlines()]
    values = {key: value.strip() for key, _, value in lines}
    state, _, node_id = values.get("swarm", "").partition(" ")
    addresses = [word.partition("@") for word in values.get("addresses", "").split()]
    return Facts(
        name=name,
        system=values.get("system", ""),
        architecture=values.get("architecture", ""),
        boot=values.get("boot", ""),
        has_systemd="systemd" in values,
        has_docker="docker" in values,
        engine=values.get("engine", ""),
        version=values.get("version", ""),
        has_stored_node="stored" in values,
        state=state,
        node_id=node_id,
        members=tuple(values.get("members", "").split()),
        addresses=tuple(address for address, _, _ in addresses),
        error=values.get("error", ""),
        managers=tuple(values.get("managers", "").split()),
        interfaces=tuple(interface for _, _, interface in addresses),
        snap_root=values.get("snap", ""),
        links=parse_links(value for key, _, value in lines if key == "link"),
        routes=tuple(values.get("routes", "").split()),
        engine_api=values.get("api", ""),
    )


@dataclass(frozen=True)
class Package:
    """A .deb of swarmd."""

    version: str
    architecture: str
    #: None if this command builds it, which it does only when a host needs it.
    file: Path | None = None


def package_for(host: Facts, packages: Sequence[Package]) -> Package | None:
    """Return the package for the host's architecture, or None."""
    return next((one for one in packages if one.architecture == host.architecture), None)
