"""Types for observations of a host and its network paths, and for findings."""

import enum
from typing import Annotated

import msgspec

from swarmd.defaults import NODE_PORT, VXLAN_PORT
from swarmd.lib.repairs import Kept
from swarmd.ports import EngineInfo, Seconds, Timestamp

#: These values are validated, because they come from other nodes and become words of the commands
#: that an operator is advised to run.
type _Port = Annotated[str, msgspec.Meta(pattern=r"\A[0-9]{1,5}/(tcp|udp)\Z")]
type _PortOrEmpty = Annotated[str, msgspec.Meta(pattern=r"\A([0-9]{1,5}/udp)?\Z")]
type _Command = Annotated[str, msgspec.Meta(pattern=r"\A[a-z][a-z0-9-]*\Z")]


class Severity(enum.StrEnum):
    """How serious a finding is, in the report's words.  A critical `Problem` becomes PROBLEM."""

    #: a swarm does not work, or not with this node
    PROBLEM = "problem"
    #: the swarm works, but will fail in some situations
    WARNING = "warning"


class Finding(msgspec.Struct, frozen=True, kw_only=True, rename="pascal"):
    """A line of the report: what a probe has found, or a `Problem` of the leader's list."""

    severity: Severity
    text: str
    remedy: str = ""
    #: True if the text may quote a label, a command or its output. A bug report then gets only a
    #: redacted version of the text.
    may_quote: bool = False
    #: The `Problem.key` of the same fault. It is empty if only a probe finds the fault.
    key: str = ""


class Taken(msgspec.Struct, frozen=True):
    """A port that the swarm needs but another program uses."""

    #: "2377/tcp"
    port: str
    #: "nginx (pid 7)"
    program: str


class Room(msgspec.Struct, frozen=True):
    """The free space on a folder's disk."""

    folder: str
    free_bytes: int


class Limit(msgspec.Struct, frozen=True):
    """How much of something is in use, and how much the kernel allows."""

    used: int
    most: int


class Limits(msgspec.Struct, frozen=True, kw_only=True):
    """The limits that a busy node reaches first.  None means unknown, or of no concern."""

    #: the open files of the process that runs the checks
    open_files: Limit | None = None
    #: the connection tracking table
    connections: Limit | None = None
    #: the ARP table, once it has overflowed
    neighbours: Limit | None = None


class Drops(msgspec.Struct, frozen=True, kw_only=True):
    """The traffic dropped by nftables chains that `iptables` does not list."""

    #: swarm port → the chain that blocks other nodes from it: "inet filter input"
    ports: dict[_Port, str] = {}
    #: the chain that blocks containers' DNS queries to swarmd; empty if none does
    names: str = ""
    #: the chain that blocks containers' traffic to other hosts
    outwards: str = ""
    #: the chain that blocks VXLAN inside the WireGuard link
    encrypted: str = ""
    #: the rules could not be parsed, so nothing is known
    is_unreadable: bool = False


class HostFacts(msgspec.Struct, frozen=True, kw_only=True):
    """Everything that the doctor observed on one host."""

    engine: EngineInfo | None = None
    #: why the engine did not answer
    engine_error: str = ""
    #: programs that swarmd calls and that are not there
    missing_commands: tuple[_Command, ...] = ()
    #: what the kernel refuses: "VXLAN", "nftables"
    missing_features: tuple[str, ...] = ()
    #: `nft --version`; empty if it cannot be read
    nft_version: str = ""
    #: `iptables -S`; empty if it cannot be read
    rules: str = ""
    drops: Drops = Drops()
    #: UDP port of the swarm's networks
    overlay_port: int = VXLAN_PORT
    #: TCP port at which the node listens
    node_port: int = NODE_PORT
    #: `firewall-cmd --list-all` of each zone in use; empty where firewalld does not run
    firewalld: str = ""
    has_ufw: bool = False
    #: True if the node's proxy serves routes.
    has_proxy: bool = False
    #: True if the node may hold the floating address.
    has_vrrp: bool = False
    #: the kernel passes packets on, between containers and other hosts
    is_forwarding: bool = True
    #: a strict reverse path filter uses the packets' marks
    has_strict_mark_filter: bool = False
    #: Whether the host has a route to IPv4 addresses outside its own networks, or None if that is
    #: unknown.
    has_route_out: bool | None = None
    #: The ports that swarmd needs and other programs use.
    taken: tuple[Taken, ...] = ()
    #: The free space on the disks of swarmd and the engine.
    rooms: tuple[Room, ...] = ()
    #: Whether the clock is synchronised, or None if that is unknown.
    is_clock_kept: bool | None = None
    #: How many name servers /etc/resolv.conf lists.
    name_servers: int = 1
    #: the WireGuard port, "51820/udp"; empty if the host has no tunnel, and is not about to get one
    tunnel_port: _PortOrEmpty = ""
    #: False if the node exchanges VXLAN with all other nodes only through its tunnel.
    has_plain_peers: bool = True
    #: The endpoints, such as "192.0.2.1:51820", of nodes that have never answered encrypted
    #: traffic.
    silent_tunnels: tuple[str, ...] = ()
    #: the node's name servers that do not answer
    silent_servers: tuple[str, ...] = ()
    #: recent repairs and faults of the node's networks; None outside a swarm
    kept: Kept | None = None
    #: The warnings about this node's networks and ports, as `docker info` prints them.
    warnings: tuple[str, ...] = ()
    #: The `FaultKind` of each warning and failure that heartbeats report too, by its text.
    fault_kinds: dict[str, str] = {}
    #: Why no manager finds the node at the port that it advertises, or an empty string.
    port_problem: str = ""
    #: the engine writes firewall rules, and somebody has removed them
    lacks_engine_rules: bool = False
    limits: Limits = Limits()
    #: a link or route that holds the whole default address pool; only checked before there is a swarm
    pool_holder: str = ""


class Way(msgspec.Struct, frozen=True, kw_only=True):
    """The target of a probe: another node, with its addresses."""

    node_id: str
    hostname: str
    #: "10.0.0.2:2377"
    address: str
    #: The node's address in the ingress network, or an empty string if it has none.
    overlay: str = ""


class Reach(msgspec.Struct, frozen=True, kw_only=True):
    """The result of probing another node."""

    node_id: str
    hostname: str = ""
    port: int = NODE_PORT
    #: why its port does not answer; empty if it does
    port_error: str = ""
    #: whether gossip counts it as running
    is_heard: bool = True
    #: Whether a small ping through the overlay networks was answered, or None if not tried.
    small: bool | None = None
    #: Whether a ping as large as the MTU was answered, or None if not tried.
    full: bool | None = None
    #: The size of the full ping.
    full_bytes: int = 0
    #: Whether TCP through the overlay networks was answered, or None if not tried.
    has_tcp: bool | None = None
    #: The size of the largest answered ping if the full one was lost, or 0 if not measured.
    largest_bytes: int = 0
    #: The other node's WireGuard port if the pings took the tunnel, or else 0.
    tunnel_port: int = 0


class Examined(msgspec.Struct, frozen=True, kw_only=True):
    """The results of one node's checks."""

    host: HostFacts
    reaches: tuple[Reach, ...] = ()
    #: The node's wall clock at the time of its answer.
    wall: Timestamp = 0


class Asked(msgspec.Struct, frozen=True, kw_only=True):
    """A request to a node to check itself and to probe the nodes in `ways`."""

    ways: tuple[Way, ...] = ()
    #: the ids of nodes that are down but still gossip; their silence is no fault of the network
    down: tuple[str, ...] = ()


class Answered(msgspec.Struct, frozen=True, kw_only=True):
    """A node and the results of its checks, if it answered."""

    node_id: str
    hostname: str
    #: None if the node did not answer.
    examined: Examined | None
    #: how far its clock is ahead of ours, within the accuracy of one round trip
    ahead_s: Seconds = 0.0
    #: True for a manager that hears no leader.
    is_leaderless: bool = False
    #: True for a manager that waits for the unlock key.
    is_locked: bool = False
