"""Manages the node's WireGuard interface, which carries VXLAN and nothing else.

VXLAN packets of an encrypted network travel between tunnel addresses, so they need this interface.
Rules drop those packets on every other interface, in both directions, regardless of routes.  The
other networks' packets take it to the nodes that `pairs` names.

The key is generated on the node and stays in the kernel (or in `wireguard-go`); other nodes get
only the public key.  The link exists as long as the node takes part in an encrypted network or has
such a peer, even while swarmd is stopped.

The networks and peers come from the *plane* (`DataPlane`), the network configuration that the
leader sends to this node.
"""

import asyncio
import contextlib
import logging
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence

from swarmd.dataplane.overlay import wireguard
from swarmd.dataplane.overlay.observed import way_mtu
from swarmd.dataplane.overlay.tunnel_peers import Peer, Peers
from swarmd.defaults import TUNNEL_PORT
from swarmd.linux.firewall.ruleset import Chain, Table, hook, removal
from swarmd.linux.firewall.table_writer import TableWriter
from swarmd.model.networking.dataplane import DataPlane, PlaneNetwork, PlaneNode, TunnelEnd
from swarmd.model.networking.devices import (
    TUNNEL,
    TUNNEL_IPV4_ADDRESS,
    TUNNEL_PREFIX,
    tunnel_address,
)
from swarmd.ports import Kernel, Link, Seconds

log = logging.getLogger(__name__)

#: WireGuard's overhead over IPv6: 40 bytes of IP, 8 of UDP and 32 of its own.
OVERHEAD_BYTES = 80
#: A network with IPv6 needs 1280 bytes, and VXLAN 70 more.  WireGuard's packets are fragmented if
#: they are too large for the hosts' own network.
_MIN_MTU = 1350
_TABLE = "ip6 swarmd_tunnel"
_USER_SPACE_WARNING = (
    "encrypted traffic goes through wireguard-go here, which is much slower than a kernel that has "
    "WireGuard"
)
#: These rules are for a host whose firewall has only the tunnel's own port open, or drops IPv6.  ufw
#: with `IPV6=no` does so in both directions.
_ACCEPT_RULES = (
    ("INPUT", "-i", TUNNEL, "-p", "udp", "-j", "ACCEPT"),
    ("OUTPUT", "-o", TUNNEL, "-p", "udp", "-j", "ACCEPT"),
)
_FIREWALLS = ("iptables", "ip6tables")
#: How long a joining host may shake hands.
_GUEST_S: Seconds = 15.0


class Tunnel:
    """This machine's WireGuard link."""

    def __init__(self, kernel: Kernel, on_key: Callable[[], None] = lambda: None) -> None:
        self._kernel = kernel
        #: Called when `public_key` has been replaced.
        self._on_key = on_key
        #: The UDP port on which WireGuard listens.
        self.port = TUNNEL_PORT
        #: This node's public key, or empty if the node cannot encrypt.
        self.public_key = ""
        #: Set once `public_key` has been determined.
        self.has_begun = asyncio.Event()
        self._private_key = ""
        self._peers = Peers()
        #: Whether the link or any of its rules may exist, or None before the first check.
        self._may_be_up: bool | None = None
        #: Whether the link worked at the end of the last round.
        self.is_up = False
        #: The joining hosts that may shake hands, each until the loop's time.
        self._guests: dict[TunnelEnd, Seconds] = {}
        #: A warning for the users of this node, if any.
        self.warning = ""
        #: Why a node that can encrypt fails to do so now, or empty if encryption works.
        self.problem = ""

    async def begin(self) -> None:
        """Find out whether this machine can encrypt, and with which key."""
        try:
            self._may_be_up = await self._has_link()
            key = ""
            if self._may_be_up:
                key = (await self._kernel.output("wg", "show", TUNNEL, "private-key")).strip()
            else:
                await wireguard.check_support(self._kernel)
            await self._use_key(key)
        except OSError as error:
            log.info("this node cannot encrypt", extra={"reason": str(error)})
        finally:
            self.has_begun.set()

    async def _has_link(self) -> bool:
        return any(link.name == TUNNEL for link in await self._kernel.list_links())

    async def _use_key(self, key: str = "") -> None:
        """Use this private key, or a new one if there is none."""
        if key in ("", "(none)"):
            key = await wireguard.generate_key(self._kernel)
        self.public_key = await wireguard.derive_public_key(self._kernel, key)
        self._private_key = key

    async def _replace_shared_key(self, plane: DataPlane) -> None:
        """Generate a new key if another node announces this node's.

        WireGuard has one peer for each key, and the leader cannot tell which node owns a key.
        """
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

    @property
    def is_settled(self) -> bool:
        """Whether nothing calls for another round soon."""
        return not (self.problem or self._peers.has_waiting_peer)

    def invite(self, guest: TunnelEnd) -> None:
        """Let a joining host shake hands, from the next round on.  None of its packets gets in."""
        self._guests[guest] = asyncio.get_running_loop().time() + _GUEST_S

    async def follow(
        self, plane: DataPlane, links: Mapping[str, Link], partners: Sequence[PlaneNode] = ()
    ) -> bool:
        """Create, update or remove the link for `plane`.  Return True if `links` may be stale now.

        `partners` are the nodes with which the frames of all networks take the link.  A failure is
        stored in `problem`, so that it does not delay what needs no tunnel.
        """
        try:
            has_changed = await self._follow(plane, links, partners)
        except OSError as error:
            reason = wireguard.describe_failure(error, self.port)
            problem = f"encryption does not work on this node: {reason}"
            if problem != self.problem:
                log.warning("could not create the WireGuard tunnel", extra={"reason": problem})
            self.problem = problem
            self.is_up = False
            return True
        self.problem = ""
        return has_changed

    async def _follow(
        self, plane: DataPlane, links: Mapping[str, Link], partners: Sequence[PlaneNode]
    ) -> bool:
        await self._replace_shared_key(plane)
        now = asyncio.get_running_loop().time()
        self._guests = {guest: until for guest, until in self._guests.items() if until > now}
        has_networks = bool(encrypted_networks(plane))
        if not (has_networks or partners or self._guests):
            return await self.remove()
        if not self.public_key:
            return False
        is_new = TUNNEL not in links
        if is_new and not has_networks:  # the scheduler has seen to it for those
            _check_port_is_free(plane, self.port)
        self._may_be_up = True
        self.warning = "" if is_new or links[TUNNEL].kind != "tun" else _USER_SPACE_WARNING
        # The rules come first, so that no packet is ever sent without them.
        writer = TableWriter(self._kernel)
        writer.forget()
        await writer.write([rules(encrypted_vnis(plane, links), plane.vxlan_port)])
        await self._open_firewalls()
        if is_new:
            await wireguard.create_link(self._kernel, TUNNEL)
        await self._configure(_list_peers(plane, partners, self._guests), is_new=is_new)
        if is_new or self.problem or not _is_link_configured(links[TUNNEL], plane, links):
            await self._kernel.sysctl(f"net/ipv6/conf/{TUNNEL}/disable_ipv6", "0")
            await self._kernel.ip(link_lines(plane, links))
        # The route back to a partner leads through the host's card.  `sysctl --system` may reset this.
        await self._kernel.sysctl(f"net/ipv4/conf/{TUNNEL}/rp_filter", "2")
        self.is_up = True
        return is_new

    async def _open_firewalls(self) -> None:
        for program in _FIREWALLS:
            # Without the program, no such rules block the traffic.
            with contextlib.suppress(FileNotFoundError):
                for rule in _ACCEPT_RULES:
                    if await self._kernel.run(program, "-w", "-C", *rule) != 0:
                        await self._kernel.run(program, "-w", "-I", *rule)

    async def _configure(self, peers: Iterable[Peer], *, is_new: bool) -> None:
        """Write only the settings that differ, because packets in flight are lost during a write."""
        dump = "" if is_new else await self._kernel.output("wg", "show", TUNNEL, "dump")
        interface, *listed = dump.splitlines() or [""]
        # The dump's first line begins with the private key, the public key and the port.
        if interface.split("\t")[:3] != [self._private_key, self.public_key, str(self.port)]:
            await wireguard.listen(self._kernel, TUNNEL, self._private_key, self.port)
        if changes := self._peers.changes(listed, peers, asyncio.get_running_loop().time()):
            await self._kernel.output("wg", "set", TUNNEL, *changes)

    async def remove(self) -> bool:
        """Remove the link, its route and its rules.  Return False if there was none.  Raises OSError."""
        if self._may_be_up is None:  # A locked manager leaves without `begin` having run.
            self._may_be_up = await self._has_link()
        self.is_up = False
        if not self._may_be_up:
            return False
        await self._kernel.run("ip", "link", "del", TUNNEL)
        await self._kernel.run("ip", "-6", "route", "del", "unreachable", TUNNEL_PREFIX)
        for program in _FIREWALLS:
            with contextlib.suppress(FileNotFoundError):
                for rule in _ACCEPT_RULES:
                    await self._kernel.run(program, "-w", "-D", *rule)
        await self._kernel.nft(removal(_TABLE))
        self._may_be_up = False
        self._peers = Peers()
        self.warning = ""
        return True


def _check_port_is_free(plane: DataPlane, port: int) -> None:
    """Raise OSError if a service publishes the port, which it keeps even while it has no task."""
    for service in plane.services:
        if any((each.protocol, each.published_port) == ("udp", port) for each in service.ports):
            raise OSError(
                f"{service.name} publishes {port}/udp; publish another port, or start `swarmd daemon` "
                "with another --encrypted-port"
            )


def encrypted_networks(plane: DataPlane) -> Sequence[PlaneNetwork]:
    """Return the encrypted networks in which this node has an address."""
    return [n for n in plane.networks if n.is_encrypted and n.node_addresses(plane.node_id)]


def encrypted_vnis(plane: DataPlane, links: Mapping[str, Link]) -> set[int]:
    """Return the VXLAN ids of the encrypted networks, including removed ones still in use here."""
    existing = {
        link.vxlan.vni for link in links.values() if link.vxlan and link.vxlan.link == TUNNEL
    }
    leftover = existing.difference(n.vni for n in plane.networks if n.node_addresses(plane.node_id))
    return leftover.union(network.vni for network in encrypted_networks(plane))


def link_mtu(plane: DataPlane, links: Mapping[str, Link]) -> int:
    """Return the tunnel's MTU, which is that of the data path less WireGuard's overhead."""
    data_path = plane.data_paths().get(plane.node_id, "")
    return max(way_mtu(data_path, links) - OVERHEAD_BYTES, _MIN_MTU)


def _is_link_configured(link: Link, plane: DataPlane, links: Mapping[str, Link]) -> bool:
    is_set = link.is_up and link.mtu == link_mtu(plane, links)
    return is_set and {tunnel_address(plane.node_id), TUNNEL_IPV4_ADDRESS} <= set(link.addresses)


def link_lines(plane: DataPlane, links: Mapping[str, Link]) -> Sequence[str]:
    """Return `ip` lines that set up the link and make it the only route to tunnel addresses."""
    return [
        f"link set {TUNNEL} mtu {link_mtu(plane, links)} up",
        f"addr replace {tunnel_address(plane.node_id)}/128 dev {TUNNEL}",
        f"addr replace {TUNNEL_IPV4_ADDRESS}/32 dev {TUNNEL} scope link",
        f"route replace {TUNNEL_PREFIX} dev {TUNNEL}",
        f"route replace unreachable {TUNNEL_PREFIX} metric 9999",
    ]


def _list_peers(
    plane: DataPlane, partners: Iterable[PlaneNode], guests: Iterable[TunnelEnd]
) -> Iterator[Peer]:
    partner_ids = {node.id for node in partners}
    member_ids = {
        endpoint.node_id for network in encrypted_networks(plane) for endpoint in network.endpoints
    }
    node_keys = {node.tunnel_key for node in plane.nodes}
    yield from (Peer(guest) for guest in guests if guest.public_key not in node_keys)
    for node in plane.nodes:
        is_partner = node.id in partner_ids
        if (is_partner or node.id in member_ids) and node.id != plane.node_id and node.tunnel_key:
            yield Peer(node.tunnel_end, tunnel_address(node.id), is_partner)


def rules(vnis: Iterable[int], port: int) -> Table:
    """Return the table that allows frames of these networks only through the WireGuard link.

    Nothing is forwarded into or out of the link: a container's packet would get this node's
    address, and the other node would accept it as a frame of an encrypted network.  Nothing else on
    the host is reachable through the link, since the host's firewall may not know it.  The rules
    match the VNI, which follows 8 bytes of UDP header and 4 of VXLAN flags.

    A VXLAN device with an IPv6 address neither sends nor receives over IPv4.  `pairs` has the rules
    for the IPv4 packets in the link.

    The first fragment of a packet may end before the VNI, and IPv6 reassembles only after the input
    hook.  Any `ct` expression makes the kernel reassemble first, even in a chain that nothing calls.
    """
    numbers = ", ".join(map(str, sorted(vnis)))
    frames = f"udp dport {port} @th,96,24 {{ {numbers} }}"
    arriving = [f'{frames} iifname != "{TUNNEL}" drop'] if numbers else []
    leaving = [f'{frames} oifname != "{TUNNEL}" drop'] if numbers else []
    rules_by_hook = {
        "input": (
            *arriving,
            f"udp dport {port} accept",
            f'iifname "{TUNNEL}" meta l4proto != ipv6-icmp drop',
        ),
        "output": tuple(leaving),
        "forward": (f'iifname "{TUNNEL}" drop', f'oifname "{TUNNEL}" drop'),
    }
    chains = (
        Chain(name, hook_rules, hook("filter", name, -300))
        for name, hook_rules in rules_by_hook.items()
    )
    return Table(_TABLE).having([*chains, Chain("reassembly", ("ct state new accept",))])
