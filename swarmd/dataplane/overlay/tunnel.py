"""The node's WireGuard interface, which carries the encrypted networks and nothing else.

VXLAN packets of an encrypted network travel between tunnel addresses, so they need this interface.
Rules drop them on every other interface, in both directions, regardless of routes.

The key is made on the node and stays in the kernel (or in `wireguard-go`); others get its public half.
The link is there while the node takes part in an encrypted network, also while swarmd is away.
"""

import asyncio
import contextlib
import logging
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence

from swarmd.dataplane.overlay.observed import way_mtu
from swarmd.dataplane.overlay.tunnel_peers import Peers
from swarmd.defaults import TUNNEL_PORT
from swarmd.linux.background import STOPS_LAST, apart
from swarmd.linux.firewall.ruleset import Chain, Table, hook, removal
from swarmd.linux.firewall.table_writer import TableWriter
from swarmd.model.networking.dataplane import DataPlane, PlaneNetwork, PlaneNode
from swarmd.model.networking.devices import TUNNEL, TUNNEL_PREFIX, tunnel_address
from swarmd.ports import Kernel, Link

log = logging.getLogger(__name__)

#: WireGuard in IPv6: 40 IP, 8 UDP, 32 of its own.
OVERHEAD_BYTES = 80
#: A network with IPv6 needs 1280, and VXLAN 70 more.  What is too large for the hosts' own network
#: WireGuard sends in pieces.
_LEAST_MTU = 1350
_TABLE = "ip6 swarmd_tunnel"
#: Earlier versions had the same rules there, where every IPv4 packet passed them too.
_OLD_TABLE = "inet swarmd_tunnel"
_IN_USER_SPACE = (
    "encrypted networks go through wireguard-go here, which is much slower than a kernel that has "
    "WireGuard"
)
#: For a host whose own rules drop IPv6.  ufw with `IPV6=no` drops it in both directions.
_ACCEPTS = (
    ("INPUT", "-i", TUNNEL, "-p", "udp", "-j", "ACCEPT"),
    ("OUTPUT", "-o", TUNNEL, "-p", "udp", "-j", "ACCEPT"),
)
#: It goes into the background when its link can be set up.  With a log it would keep our pipe.
_IN_BACKGROUND = ("env", "-u", "LOG_LEVEL", "wireguard-go", TUNNEL)


class Tunnel:
    """This machine's WireGuard link."""

    def __init__(self, kernel: Kernel, on_key: Callable[[], None] = lambda: None) -> None:
        self._kernel = kernel
        #: called when `public_key` was replaced
        self._on_key = on_key
        #: the UDP port that WireGuard listens on
        self.port = TUNNEL_PORT
        #: this node's public key; empty = it cannot encrypt
        self.public_key = ""
        #: set once `public_key` tells the truth
        self.has_begun = asyncio.Event()
        self._private_key = ""
        self._peers = Peers()
        #: True: the link, or something of it, may be there; None = not looked yet
        self._may_be_up: bool | None = None
        self._may_have_old_table = True
        #: what a user of this node should know; empty = nothing
        self.warning = ""
        #: why nothing can be encrypted at the moment, though this node can; empty = it works
        self.problem = ""

    async def begin(self) -> None:
        """Find out whether this machine can encrypt, and with which key."""
        try:
            self._may_be_up = await self._has_link()
            if not (self._may_be_up or await self._can_make()):
                return
            key = ""
            if self._may_be_up:
                key = (await self._kernel.output("wg", "show", TUNNEL, "private-key")).strip()
            await self._use_key(key)
        except OSError as error:
            log.info("this node cannot use encrypted networks", extra={"reason": str(error)})
        finally:
            self.has_begun.set()

    async def _has_link(self) -> bool:
        return any(link.name == TUNNEL for link in await self._kernel.list_links())

    async def _use_key(self, key: str = "") -> None:
        """Use this private key, or a new one if there is none."""
        if key in ("", "(none)"):
            key = (await self._kernel.output("wg", "genkey")).strip()
        self.public_key = (await self._kernel.feed(key, "wg", "pubkey")).strip()
        self._private_key = key

    async def _replace_shared_key(self, plane: DataPlane) -> None:
        """WireGuard has one peer for each key, and the leader cannot tell whose a key is."""
        if not self.public_key:
            return
        for node in plane.nodes:
            if node.tunnel_key == self.public_key and node.id != plane.node_id:
                log.warning(
                    "another node has announced this node's WireGuard key: generating a new one",
                    extra={"node": node.id},
                )
                await self._use_key()
                self._on_key()

    async def _can_make(self) -> bool:
        """By doing it: a module may be there and not fit."""
        if await self._kernel.run("test", "-d", "/proc/sys/net/ipv6"):
            log.info(
                "this node cannot use encrypted networks",
                extra={"reason": "IPv6 is switched off at boot"},
            )
            return False
        probe = f"{TUNNEL}probe"
        await self._kernel.run("ip", "link", "add", probe, "type", "wireguard")
        # The deletion decides, because a killed daemon may have left the link behind.
        if not await self._kernel.run("ip", "link", "del", probe):
            return True
        return not await self._kernel.run("wireguard-go", "--version")

    async def follow(self, plane: DataPlane, links: Mapping[str, Link]) -> bool:
        """Create, update or remove the link for `plane`; True if `links` may be out of date now.

        A failure is stored in `problem`, so that it does not delay unencrypted networks.
        """
        try:
            is_other = await self._follow(plane, links)
        except OSError as error:
            problem = _problem(str(error), self.port)
            if problem != self.problem:
                log.warning("could not create the WireGuard tunnel", extra={"reason": problem})
            self.problem = problem
            return True
        self.problem = ""
        return is_other

    async def _follow(self, plane: DataPlane, links: Mapping[str, Link]) -> bool:
        await self._replace_shared_key(plane)
        if not encrypted_networks(plane):
            return await self.remove()
        if not self.public_key:
            return False
        is_new = TUNNEL not in links
        self._may_be_up = True
        self.warning = "" if is_new or links[TUNNEL].kind != "tun" else _IN_USER_SPACE
        # First of all: nothing is ever sent without them.
        writer = TableWriter(self._kernel)
        writer.forget()
        await writer.write([rules(encrypted_vnis(plane, links), plane.vxlan_port)])
        if is_new:
            await self._make()
        await self._configure(plane, is_new=is_new)
        if is_new or self.problem or not _is_right(links[TUNNEL], plane, links):
            await self._kernel.sysctl(f"net/ipv6/conf/{TUNNEL}/disable_ipv6", "0")
            await self._kernel.ip(link_lines(plane, links))
        with contextlib.suppress(FileNotFoundError):  # then no such rules close anything
            for rule in _ACCEPTS:
                if await self._kernel.run("ip6tables", "-w", "-C", *rule):
                    await self._kernel.run("ip6tables", "-w", "-I", *rule)
        if self._may_have_old_table:
            await self._kernel.nft(removal(_OLD_TABLE))
            self._may_have_old_table = False
        return is_new

    async def _configure(self, plane: DataPlane, *, is_new: bool) -> None:
        """Only if something is to be changed: packets that are under way meanwhile are lost."""
        dump = "" if is_new else await self._kernel.output("wg", "show", TUNNEL, "dump")
        own, *peers = dump.splitlines() or [""]
        if own.split("\t")[:3] != [self._private_key, self.public_key, str(self.port)]:
            text = f"[Interface]\nPrivateKey = {self._private_key}\nListenPort = {self.port}\n"
            await self._kernel.feed(text, "wg", "addconf", TUNNEL, "/dev/stdin")
        if changes := self._peers.changes(peers, _peers(plane), asyncio.get_running_loop().time()):
            await self._kernel.output("wg", "set", TUNNEL, *changes)

    async def _make(self) -> None:
        if not await self._kernel.run("ip", "link", "add", TUNNEL, "type", "wireguard"):
            return
        unit = await apart(self._kernel, "Encrypted networks of the swarm", STOPS_LAST, "wireguard")
        await self._kernel.output(*unit, *_IN_BACKGROUND)

    async def remove(self) -> bool:
        """Remove the link, its route and its rules; False if there was no link.  Raises OSError."""
        if self._may_be_up is None:  # a locked manager leaves without having begun
            self._may_be_up = await self._has_link()
        if not self._may_be_up:
            return False
        # Of user space: the process ends with its link.
        await self._kernel.run("ip", "link", "del", TUNNEL)
        await self._kernel.run("ip", "-6", "route", "del", "unreachable", TUNNEL_PREFIX)
        with contextlib.suppress(FileNotFoundError):
            for rule in _ACCEPTS:
                await self._kernel.run("ip6tables", "-w", "-D", *rule)
        await self._kernel.nft(removal(_TABLE) + removal(_OLD_TABLE))
        self._may_be_up = False
        self.warning = ""
        return True


def _problem(reason: str, port: int) -> str:
    if "Address already in use" in reason:
        return (
            f"encrypted networks do not work on this node: another program has {port}/udp; stop "
            "it, or start `swarmd daemon` with another --encrypted-port"
        )
    return f"encrypted networks do not work on this node: {reason}"


def encrypted_networks(plane: DataPlane) -> Sequence[PlaneNetwork]:
    """The encrypted networks in which this node has an address."""
    return [n for n in plane.networks if n.is_encrypted and n.node_addresses(plane.node_id)]


def encrypted_vnis(plane: DataPlane, links: Mapping[str, Link]) -> set[int]:
    """The VXLAN ids of the encrypted networks here, and of removed ones that containers still use."""
    there = {link.vxlan.vni for link in links.values() if link.vxlan and link.vxlan.link == TUNNEL}
    left = there.difference(n.vni for n in plane.networks if n.node_addresses(plane.node_id))
    return left.union(network.vni for network in encrypted_networks(plane))


def link_mtu(plane: DataPlane, links: Mapping[str, Link]) -> int:
    """The tunnel's MTU: that of the data path's device, less WireGuard's overhead."""
    own = plane.data_paths().get(plane.node_id, "")
    return max(way_mtu(own, links) - OVERHEAD_BYTES, _LEAST_MTU)


def _is_right(link: Link, plane: DataPlane, links: Mapping[str, Link]) -> bool:
    is_set = link.is_up and link.mtu == link_mtu(plane, links)
    return is_set and tunnel_address(plane.node_id) in link.addresses


def link_lines(plane: DataPlane, links: Mapping[str, Link]) -> Sequence[str]:
    """`ip` lines that set up the link and make it the only route to other tunnel addresses."""
    return [
        f"link set {TUNNEL} mtu {link_mtu(plane, links)} up",
        f"addr replace {tunnel_address(plane.node_id)}/128 dev {TUNNEL}",
        f"route replace {TUNNEL_PREFIX} dev {TUNNEL}",
        f"route replace unreachable {TUNNEL_PREFIX} metric 9999",
    ]


def _peers(plane: DataPlane) -> Iterator[PlaneNode]:
    near = {e.node_id for network in encrypted_networks(plane) for e in network.endpoints}
    for node in plane.nodes:
        if node.id in near and node.id != plane.node_id and node.tunnel_key:
            yield node


def rules(vnis: Iterable[int], port: int) -> Table:
    """The table that allows frames of these networks only through the WireGuard link.

    Nothing is forwarded into or out of the link: a container's packet would get this node's
    address, and the other node would accept it as a frame of an encrypted network.  Nothing else on
    the host is reachable through the link, since the host's firewall may not know it.  The rules
    match the VNI, which follows 8 bytes of UDP header and 4 of VXLAN flags.

    IPv4 needs no rules.  The link carries only IPv6, and a VXLAN device with an IPv6 address neither
    sends nor receives over IPv4.

    The first fragment of a packet may end before the VNI, and IPv6 reassembles only after the input
    hook.  Any `ct` expression makes the kernel reassemble first, even in a chain that nothing calls.
    """
    numbers = ", ".join(map(str, sorted(vnis)))
    frames = f"udp dport {port} @th,96,24 {{ {numbers} }}"
    places = {
        "input": (
            f'{frames} iifname != "{TUNNEL}" drop',
            f"udp dport {port} accept",
            f'iifname "{TUNNEL}" meta l4proto != ipv6-icmp drop',
        ),
        "output": (f'{frames} oifname != "{TUNNEL}" drop',),
        "forward": (f'iifname "{TUNNEL}" drop', f'oifname "{TUNNEL}" drop'),
    }
    chains = (Chain(place, guards, hook("filter", place, -300)) for place, guards in places.items())
    return Table(_TABLE).having([*chains, Chain("reassembly", ("ct state new accept",))])
