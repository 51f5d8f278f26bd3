"""Plans the changes that bring this node's overlay networks to the desired state.

Each overlay is, on each node that needs it, an ordinary engine network of driver `bridge` whose
bridge has one VXLAN port.  The port neither floods nor learns: for every endpoint elsewhere there is
one forwarding entry (MAC address → node) and one neighbour entry (address → MAC address), which the
device answers ARP from.  Unknown and broadcast frames end at the port.

A pass.  It is idempotent, and an interrupted run can be resumed after any step.  It changes only
objects that carry swarmd's names or labels.
"""

import ipaddress
from collections.abc import Container, Iterable, Iterator, Mapping, Sequence

import msgspec

from swarmd.dataplane.overlay.entries import forwarding_lines, neighbour_lines
from swarmd.dataplane.overlay.observed import REBUILT_ALIAS, Observed, way_mtu
from swarmd.dataplane.overlay.quirks import COMMON, Quirks
from swarmd.dataplane.overlay.subnet_conflicts import clash
from swarmd.dataplane.overlay.tunnel import link_mtu
from swarmd.dataplane.overlay.veths import address_lines, cut_off, rebuilt
from swarmd.model.base import Labels
from swarmd.model.ids import NetworkID
from swarmd.model.network import MTU_OPTION
from swarmd.model.networking.dataplane import DataPlane, LocalTask, PlaneNetwork
from swarmd.model.networking.devices import (
    NETWORK_LABEL,
    TUNNEL,
    TUNNEL_REMEDY,
    VXLAN_PREFIX,
    bridge_name,
    engine_name,
    mac_of,
    tunnel_address,
    vxlan_name,
)
from swarmd.model.networking.extensions import EXTENDS_LABEL
from swarmd.ports import EngineNetwork, Link, Vxlan
from swarmd.wire.bridge import BRIDGE_OPTION, GATEWAY_MODE, OPEN, BridgeNetwork, bridge_request

CANNOT_ENCRYPT = f"this node cannot encrypt: {TUNNEL_REMEDY}"
#: RFC 8200.
LEAST_MTU6 = 1280
#: VXLAN in IPv4: 14 Ethernet, 20 IP, 8 UDP, 8 VXLAN; in IPv6 20 more (RFC 7348).
_OVERHEAD_BYTES = {4: 50, 6: 70}
#: A flow's hash picks one, and both hosts track each as a connection.  With all ephemeral ports,
#: nearly every new flow would add a conntrack entry.  These suffice to spread flows over links and CPUs.
_SOURCE_PORTS = range(49_152, 49_152 + 256)
_SUBNETS_LABEL = "swarmd.subnets"


class NetworkWork(msgspec.Struct, frozen=True, kw_only=True):
    """The changes for one network, applied in the order of the fields."""

    id: NetworkID
    bridge: str = ""
    #: not empty: why it must not be made here; nothing else is to be done then
    refusal: str = ""
    #: its engine networks that have wrong settings
    removed: tuple[str, ...] = ()
    #: body of the create; empty = it is there
    body: bytes = b""
    #: `ip` lines for the bridge and its VXLAN port
    links: tuple[str, ...] = ()
    #: (name, value), written each time: it costs less than reading
    sysctls: tuple[tuple[str, str], ...] = ()
    #: `ip` and `bridge` lines for what is reached through the port
    neighbours: tuple[str, ...] = ()
    forwarding: tuple[str, ...] = ()
    #: containers that may be detached from the bridge
    cut_off: tuple[LocalTask, ...] = ()
    #: the engine leaves it open and swarmd's guards are not in the kernel, so no task may start in it
    is_exposed: bool = False


def mended(work: NetworkWork) -> Iterator[str]:
    """Descriptions of the parts that `work` repairs."""
    if work.body or work.links:
        yield "the bridge or tunnel"
    if work.neighbours:
        yield "neighbour entries"
    if work.forwarding:
        yield "forwarding entries"


class Removal(msgspec.Struct, frozen=True, kw_only=True):
    """An engine network that is no longer wanted, and the link that it leaves behind."""

    engine_id: str
    name: str
    links: tuple[str, ...] = ()
    #: its bridge stays, and is an orphan then
    leaves_bridge: bool = False
    #: a wanted network has its VXLAN id or subnet, so the swarm no longer has this one
    is_replaced: bool = False
    #: swarmd has connected its standalone containers, which must be able to start without it
    is_extension: bool = False


class Work(msgspec.Struct, frozen=True, kw_only=True):
    """All changes for the node.  Removals are applied first."""

    removals: tuple[Removal, ...] = ()
    #: `ip` lines that delete ports whose network is gone already
    orphans: tuple[str, ...] = ()
    networks: tuple[NetworkWork, ...] = ()


def plan(
    wanted: DataPlane,
    observed: Observed,
    tasks: Sequence[LocalTask] = (),
    *,
    engine: Quirks = COMMON,
    guarded: Container[int] = (),
) -> Work:
    """The changes from `observed` to `wanted`, for networks in which this node has an address.

    `tasks` are those whose containers run here.  `guarded` has the VXLAN ids of the networks that
    swarmd's rules keep closed; the engine creates these without its own rules for each endpoint.
    """
    networks = [n for n in wanted.networks if n.node_addresses(wanted.node_id)]
    vnis = {network.id: network.vni for network in networks}
    removals = tuple(_removals(networks, observed))
    leaving = {line for removal in removals for line in removal.links}
    return Work(
        removals=removals,
        orphans=tuple(line for line in _orphans(vnis, observed) if line not in leaving),
        networks=tuple(
            _network(wanted, network, observed, tasks, engine, is_guarded=network.vni in guarded)
            for network in networks
        ),
    )


def _orphans(vnis: Mapping[NetworkID, int], observed: Observed) -> Iterator[str]:
    """Lines for links of ours that no network has."""
    ports = {vxlan_name(vni) for vni in vnis.values()}
    bridges = {bridge_name(vni) for vni in vnis.values()}
    bridges |= {network.options.get(BRIDGE_OPTION, "") for network in observed.networks}
    for name, link in observed.links.items():
        is_port = name.startswith(VXLAN_PREFIX) and link.vxlan and name not in ports
        if is_port or (link.alias == REBUILT_ALIAS and name not in bridges):
            yield f"link del {name}"


def _removals(wanted: Sequence[PlaneNetwork], observed: Observed) -> Iterator[Removal]:
    vnis = {network.id: network.vni for network in wanted}
    for network in observed.networks:
        if network.labels.get(NETWORK_LABEL) in vnis:
            continue
        bridge = network.options.get(BRIDGE_OPTION, "")
        # While containers are attached the engine refuses, and the port stays as well.  So does one
        # that a wanted network has again.
        again = {vxlan_name(vni) for vni in vnis.values()}
        ports = sorted(
            name
            for name, link in observed.links.items()
            if link.vxlan and link.master == bridge and name not in again
        )
        there = observed.links.get(bridge)
        yield Removal(
            engine_id=network.id,
            name=network.name,
            links=tuple(f"link del {port}" for port in ports),
            leaves_bridge=there is not None and there.alias == REBUILT_ALIAS,
            is_replaced=any(_conflicts(network, other) for other in wanted),
            is_extension=EXTENDS_LABEL in network.labels,
        )


def _conflicts(old: EngineNetwork, new: PlaneNetwork) -> bool:
    """Whether the engine cannot have both networks."""
    return old.options.get(BRIDGE_OPTION) == bridge_name(new.vni) or any(
        ipaddress.ip_network(subnet).overlaps(ipaddress.ip_network(other))
        for subnet in filter(None, old.labels.get(_SUBNETS_LABEL, "").split(","))
        for other in new.subnets
    )


def _network(
    wanted: DataPlane,
    network: PlaneNetwork,
    observed: Observed,
    tasks: Sequence[LocalTask],
    engine: Quirks,
    *,
    is_guarded: bool,
) -> NetworkWork:
    own = network.node_addresses(wanted.node_id)
    bridge = bridge_name(network.vni)
    port = vxlan_name(network.vni)
    mtu = _mtu(wanted, network, observed)
    request = _request(network, own, mtu, engine)
    there = [n for n in observed.networks if n.labels.get(NETWORK_LABEL) == network.id]
    away = cut_off(network, tasks, observed.links)
    is_lost = bridge not in observed.links
    # The engine makes a bridge anew only for a network without containers.
    is_used = any(network.id in task.addresses for task in tasks)
    right = [n for n in there if _is_right(n, request, is_used=is_used) and (away or not is_lost)][
        :1
    ]
    refusal = clash(wanted, network, observed) if is_lost or not right else ""
    if network.is_encrypted and wanted.node_id not in wanted.paths(network):
        refusal = CANNOT_ENCRYPT
    elif network.is_encrypted and observed.tunnel_problem:
        refusal = observed.tunnel_problem
    elif network.has_ipv6 and mtu < LEAST_MTU6:
        refusal = (
            f"network {network.name} has IPv6, which needs packets of {LEAST_MTU6} bytes; the "
            f"path to the other nodes allows {mtu}: create the network without IPv6"
        )
    if refusal:
        return NetworkWork(id=network.id, bridge=bridge, refusal=refusal)
    is_open = right[0].options.get(GATEWAY_MODE) == OPEN if right else request.is_open
    if right:
        # Its containers send packets of that length.  Where the way has less room the port tells them
        # (ICMP); a bridge with a port of less drops them without a word.
        mtu = int(right[0].options.get(MTU_OPTION, mtu))
    elif is_guarded and network.is_guarded and engine.has_endpoint_rules:
        # That only saves time, so a closed network is not created again for it.
        request = msgspec.structs.replace(request, is_open=True, announces_once=True)
    device = _Device(wanted, network, mtu, observed)
    found = device.found(observed)
    return NetworkWork(
        id=network.id,
        bridge=bridge,
        removed=tuple(n.id for n in there if n not in right),
        body=b"" if right else bridge_request(request),
        links=(
            *(rebuilt(network, own, mtu) if right and is_lost else ()),
            *_bridge_lines(network, own, observed.links.get(bridge) if right else None),
            *device.lines(observed, bridge if right and not is_lost else ""),
        ),
        cut_off=away if right else (),
        is_exposed=is_open and network.is_guarded and not is_guarded,
        sysctls=tuple(_sysctls(network, bridge)),
        neighbours=tuple(
            neighbour_lines(wanted, network, observed.neighbours.get(port, {}) if found else {})
        ),
        forwarding=tuple(
            forwarding_lines(wanted, network, observed.forwarding.get(port, {}) if found else {})
        ),
    )


def _request(network: PlaneNetwork, own: Sequence[str], mtu: int, engine: Quirks) -> BridgeNetwork:
    # No rule of ours could override what such an engine drops between segments.
    is_routed = bool(network.segments) and engine.has_nftables
    return BridgeNetwork(
        name=engine_name(network.id),
        bridge=bridge_name(network.vni),
        mtu=mtu,
        subnets=network.subnets,
        gateways=own,
        is_internal=network.is_internal and not (engine.is_silent or is_routed),
        is_open=is_routed or (network.is_ingress and engine.has_nftables),
        trusted=[
            bridge_name(segment.vni) for segment in network.segments if segment.vni != network.vni
        ],
        labels=_labels(network, own),
    )


def _labels(network: PlaneNetwork, own: Iterable[str]) -> Labels:
    """All that makes an engine network the right one: with other labels it is made anew."""
    return {
        NETWORK_LABEL: network.id,
        "swarmd.vni": str(network.vni),
        _SUBNETS_LABEL: ",".join(network.subnets),
        "swarmd.gateways": ",".join(own),
        "swarmd.internal": str(network.is_internal).lower(),
        **({EXTENDS_LABEL: network.bridge} if network.bridge else {}),
    }


def _is_right(there: EngineNetwork, request: BridgeNetwork, *, is_used: bool) -> bool:
    """Whether an engine network is as it would be made.

    One that was made before the engine filtered with nftables is opened when nobody uses it.
    """
    is_same = there.labels == request.labels
    is_open = there.options.get(GATEWAY_MODE) == OPEN
    return (
        is_same
        and there.options.get(BRIDGE_OPTION) == request.bridge
        and (is_used or is_open >= request.is_open)
    )


def _mtu(wanted: DataPlane, network: PlaneNetwork, observed: Observed) -> int:
    """What fits into a packet of the device that carries the data path; less if a user says so."""
    if network.is_encrypted:
        fits = link_mtu(wanted, observed.links) - _OVERHEAD_BYTES[6]
        return min(network.mtu, fits) if network.mtu else fits
    data_path = wanted.data_paths()[wanted.node_id]
    overhead = _OVERHEAD_BYTES[ipaddress.ip_address(data_path).version]
    fits = way_mtu(data_path, observed.links) - overhead
    return min(network.mtu, fits) if network.mtu else fits


def _source(wanted: DataPlane, observed: Observed) -> str:
    """The address that packets leave with; empty = what the route says.

    A public address by which others reach this machine may be none of its own.
    """
    data_path = wanted.data_paths()[wanted.node_id]
    is_own = any(data_path in link.addresses for link in observed.links.values())
    return data_path if is_own else ""


def _bridge_lines(network: PlaneNetwork, own: Sequence[str], found: Link | None) -> Iterator[str]:
    """The engine draws a MAC address; other nodes expect the one that follows from the address.

    What else it has given the bridge may have been taken away since: nobody else puts it back.
    """
    bridge = bridge_name(network.vni)
    mac = network.gateway_mac or mac_of(own)
    if found is None or found.mac != mac:
        yield f"link set {bridge} address {mac}"
    if found is None:
        return
    for line in address_lines(network, own):
        if line.split()[2].partition("/")[0] not in found.addresses:
            yield line
    if not found.is_up:
        yield f"link set {bridge} up"


class _Device:
    """The VXLAN port of one network, as it is to be."""

    def __init__(
        self, wanted: DataPlane, network: PlaneNetwork, mtu: int, observed: Observed
    ) -> None:
        self._name = vxlan_name(network.vni)
        self._bridge = bridge_name(network.vni)
        self._mtu = mtu
        self._vxlan = Vxlan(
            vni=network.vni,
            local=tunnel_address(wanted.node_id)
            if network.is_encrypted
            else _source(wanted, observed),
            port=wanted.vxlan_port,
            learning=False,
            proxy=True,
            link=TUNNEL if network.is_encrypted else "",
        )

    def found(self, observed: Observed) -> Link | None:
        """The device that is there, unless it must be made anew."""
        link = observed.links.get(self._name)
        return link if link is not None and link.vxlan == self._vxlan else None

    def lines(self, observed: Observed, bridge: str) -> Iterator[str]:
        """`bridge` is the one that is there and stays; empty if it is made in this round."""
        found = self.found(observed)
        vxlan = self._vxlan
        if found is None:
            if self._name in observed.links:
                yield f"link del {self._name}"
            yield (
                f"link add {self._name} mtu {self._mtu} type vxlan id {vxlan.vni} "
                f"{vxlan.local and f'local {vxlan.local} '}dstport {vxlan.port} "
                f"srcport {_SOURCE_PORTS.start} {_SOURCE_PORTS.stop} nolearning proxy"
                f"{vxlan.link and f' dev {vxlan.link}'}"
            )
        elif found.mtu != self._mtu:
            yield f"link set {self._name} mtu {self._mtu}"
        if found is None or not bridge or found.master != bridge or not found.is_up:
            yield f"link set {self._name} master {self._bridge} up"


def _sysctls(network: PlaneNetwork, bridge: str) -> Iterator[tuple[str, str]]:
    # A task of two networks answers by its default route, whatever way the question came.
    yield f"net/ipv4/conf/{bridge}/rp_filter", "2"
    # Containers that the engine started at boot know the MAC address that it drew for the bridge.
    yield f"net/ipv4/conf/{bridge}/arp_notify", "1"
    if network.is_ingress:
        # The node's own 127.0.0.1 is translated too.
        yield f"net/ipv4/conf/{bridge}/route_localnet", "1"
    if network.has_ipv6:
        yield f"net/ipv6/conf/{bridge}/ndisc_notify", "1"
        yield f"net/ipv6/conf/{vxlan_name(network.vni)}/disable_ipv6", "0"
