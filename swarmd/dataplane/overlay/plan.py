"""Plans the changes that bring this node's overlay networks to the desired state.

On each node that needs it, an overlay is an ordinary engine network with the `bridge` driver, and
its bridge has one VXLAN port.  The port neither floods frames nor learns MAC addresses.  For every
endpoint on another node it has one forwarding entry (MAC address → node) and one neighbour entry
(address → MAC address), from which it answers ARP requests.  It drops unknown and broadcast frames.

The desired state, `wanted`, is the network configuration that the leader sends to this node.  A
network is *open* if the engine does not filter the packets that reach it, and *guarded* if swarmd's
own firewall rules keep other hosts out.  The plan is idempotent, and an interrupted run can be
resumed after any step.  It changes only objects that carry swarmd's names or labels.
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
#: The minimum MTU of IPv6 (RFC 8200).
LEAST_MTU6 = 1280
#: VXLAN's overhead by IP version: 14 bytes of Ethernet, 20 of IPv4 or 40 of IPv6, 8 of UDP and 8 of
#: VXLAN (RFC 7348).
_OVERHEAD_BYTES = {4: 50, 6: 70}
#: A flow's hash picks one of these source ports, and both hosts track each port as a connection.
#: With all ephemeral ports, nearly every new flow would add a conntrack entry.  These are enough to
#: spread flows over links and CPUs.
_SOURCE_PORTS = range(49_152, 49_152 + 256)
_SUBNETS_LABEL = "swarmd.subnets"


class NetworkWork(msgspec.Struct, frozen=True, kw_only=True):
    """The changes for one network, applied in the order of the fields."""

    id: NetworkID
    bridge: str = ""
    #: Why the network must not be created on this node, if so.  There is no other work then.
    refusal: str = ""
    #: The ids of this overlay's engine networks that have wrong settings, and must be removed.
    removed: tuple[str, ...] = ()
    #: The body of the request that creates the network, or empty if the network exists.
    body: bytes = b""
    #: The `ip` lines for the bridge and its VXLAN port.
    links: tuple[str, ...] = ()
    #: The (name, value) pairs to write.  Writing them each round costs less than reading them.
    sysctls: tuple[tuple[str, str], ...] = ()
    #: The `ip` lines for the port's neighbour entries.
    neighbours: tuple[str, ...] = ()
    #: The `bridge` lines for the port's forwarding entries.
    forwarding: tuple[str, ...] = ()
    #: The containers that may have been detached from the bridge.
    cut_off: tuple[LocalTask, ...] = ()
    #: Whether the engine leaves the network open while swarmd's firewall rules are missing.  No
    #: task may start in it then.
    is_exposed: bool = False


def mended(work: NetworkWork) -> Iterator[str]:
    """Yield a description of each part that `work` repairs."""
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
    #: Whether its bridge stays behind as an orphan.
    leaves_bridge: bool = False
    #: Whether a wanted network has its VXLAN id or subnet, which proves that this one is gone.
    is_replaced: bool = False
    #: Whether the network extends a Docker bridge network of this host (see `_bridge_members`).
    #: swarmd has then connected the bridge's containers to it, and must disconnect them, so that
    #: they can start without the network.
    is_extension: bool = False


class Work(msgspec.Struct, frozen=True, kw_only=True):
    """All changes for the node.  Removals are applied first."""

    removals: tuple[Removal, ...] = ()
    #: The `ip` lines that delete ports whose network is already gone.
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
    """Plan the changes from `observed` to `wanted`, in networks where this node has an address.

    `tasks` are those whose containers run here.  `guarded` has the VXLAN ids of the networks that
    swarmd's rules keep closed; the engine creates these without its own rules for each endpoint.
    """
    networks = [n for n in wanted.networks if n.node_addresses(wanted.node_id)]
    vnis = {network.id: network.vni for network in networks}
    removals = tuple(_plan_removals(networks, observed))
    removal_lines = {line for removal in removals for line in removal.links}
    return Work(
        removals=removals,
        orphans=tuple(
            line for line in _plan_orphan_removals(vnis, observed) if line not in removal_lines
        ),
        networks=tuple(
            _plan_network(
                wanted, network, observed, tasks, engine, is_guarded=network.vni in guarded
            )
            for network in networks
        ),
    )


def _plan_orphan_removals(vnis: Mapping[NetworkID, int], observed: Observed) -> Iterator[str]:
    """Yield `ip` lines that delete swarmd's links which belong to no network."""
    ports = {vxlan_name(vni) for vni in vnis.values()}
    bridges = {bridge_name(vni) for vni in vnis.values()}
    bridges |= {network.options.get(BRIDGE_OPTION, "") for network in observed.networks}
    for name, link in observed.links.items():
        is_port = name.startswith(VXLAN_PREFIX) and link.vxlan and name not in ports
        if is_port or (link.alias == REBUILT_ALIAS and name not in bridges):
            yield f"link del {name}"


def _plan_removals(wanted: Sequence[PlaneNetwork], observed: Observed) -> Iterator[Removal]:
    vnis = {network.id: network.vni for network in wanted}
    for network in observed.networks:
        if network.labels.get(NETWORK_LABEL) in vnis:
            continue
        bridge = network.options.get(BRIDGE_OPTION, "")
        # While containers are attached, the engine refuses the removal and the port stays too.  A
        # port that a wanted network reuses also stays.
        wanted_ports = {vxlan_name(vni) for vni in vnis.values()}
        ports = sorted(
            name
            for name, link in observed.links.items()
            if link.vxlan and link.master == bridge and name not in wanted_ports
        )
        bridge_link = observed.links.get(bridge)
        yield Removal(
            engine_id=network.id,
            name=network.name,
            links=tuple(f"link del {port}" for port in ports),
            leaves_bridge=bridge_link is not None and bridge_link.alias == REBUILT_ALIAS,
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


def _plan_network(
    wanted: DataPlane,
    network: PlaneNetwork,
    observed: Observed,
    tasks: Sequence[LocalTask],
    engine: Quirks,
    *,
    is_guarded: bool,
) -> NetworkWork:
    """Plan the changes for one network: create it, reuse and repair it, or refuse it."""
    own_addresses = network.node_addresses(wanted.node_id)
    bridge = bridge_name(network.vni)
    port = vxlan_name(network.vni)
    mtu = _choose_mtu(wanted, network, observed)
    request = _build_request(network, own_addresses, mtu, engine)
    existing = [n for n in observed.networks if n.labels.get(NETWORK_LABEL) == network.id]
    detached = cut_off(network, tasks, observed.links)
    is_bridge_missing = bridge not in observed.links
    is_used = any(network.id in task.addresses for task in tasks)
    # The engine can recreate a lost bridge only for a network without containers.
    usable = [
        candidate
        for candidate in existing
        if _matches_request(candidate, request, is_used=is_used)
        and (detached or not is_bridge_missing)
    ]
    # At most one of the engine's networks is reused.  The others are removed.
    reused = usable[:1]
    refusal = clash(wanted, network, observed) if is_bridge_missing or not reused else ""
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
    is_open = reused[0].options.get(GATEWAY_MODE) == OPEN if reused else request.is_open
    if reused:
        # Its containers send packets of this size.  If the path allows less, the VXLAN port tells
        # them by ICMP.  A bridge whose port had a smaller MTU would drop the packets silently.
        mtu = int(reused[0].options.get(MTU_OPTION, mtu))
    elif is_guarded and network.is_guarded and engine.has_endpoint_rules:
        # An open network is merely faster, so an existing closed one is not recreated for it.
        request = msgspec.structs.replace(request, is_open=True, announces_once=True)
    device = _VxlanPort(wanted, network, mtu, observed)
    existing_port = device.find(observed)
    return NetworkWork(
        id=network.id,
        bridge=bridge,
        removed=tuple(candidate.id for candidate in existing if candidate not in reused),
        body=b"" if reused else bridge_request(request),
        links=(
            *(rebuilt(network, own_addresses, mtu) if reused and is_bridge_missing else ()),
            *_bridge_lines(network, own_addresses, observed.links.get(bridge) if reused else None),
            *device.lines(observed, bridge if reused and not is_bridge_missing else ""),
        ),
        cut_off=detached if reused else (),
        is_exposed=is_open and network.is_guarded and not is_guarded,
        sysctls=tuple(_list_sysctls(network, bridge)),
        neighbours=tuple(
            neighbour_lines(
                wanted, network, observed.neighbours.get(port, {}) if existing_port else {}
            )
        ),
        forwarding=tuple(
            forwarding_lines(
                wanted, network, observed.forwarding.get(port, {}) if existing_port else {}
            )
        ),
    )


def _build_request(
    network: PlaneNetwork, own_addresses: Sequence[str], mtu: int, engine: Quirks
) -> BridgeNetwork:
    # A network with several subnets has one *segment*, with its own bridge, for each subnet.  An
    # engine that uses nftables drops traffic between segments, and no rule of swarmd's could
    # override that.
    is_routed = bool(network.segments) and engine.has_nftables
    return BridgeNetwork(
        name=engine_name(network.id),
        bridge=bridge_name(network.vni),
        mtu=mtu,
        subnets=network.subnets,
        gateways=own_addresses,
        is_internal=network.is_internal and not (engine.is_silent or is_routed),
        is_open=is_routed or (network.is_ingress and engine.has_nftables),
        trusted=[
            bridge_name(segment.vni) for segment in network.segments if segment.vni != network.vni
        ],
        labels=_build_labels(network, own_addresses),
    )


def _build_labels(network: PlaneNetwork, own_addresses: Iterable[str]) -> Labels:
    """Return the labels that record a network's settings.  If they differ, it is recreated."""
    return {
        NETWORK_LABEL: network.id,
        "swarmd.vni": str(network.vni),
        _SUBNETS_LABEL: ",".join(network.subnets),
        "swarmd.gateways": ",".join(own_addresses),
        "swarmd.internal": str(network.is_internal).lower(),
        **({EXTENDS_LABEL: network.bridge} if network.bridge else {}),
    }


def _matches_request(existing: EngineNetwork, request: BridgeNetwork, *, is_used: bool) -> bool:
    """Whether an existing engine network has the settings that `request` would give it.

    A closed network that should be open, because the engine has since switched to nftables, is
    recreated only once no task uses it.
    """
    is_same = existing.labels == request.labels
    is_open = existing.options.get(GATEWAY_MODE) == OPEN
    return (
        is_same
        and existing.options.get(BRIDGE_OPTION) == request.bridge
        and (is_used or is_open or not request.is_open)
    )


def _choose_mtu(wanted: DataPlane, network: PlaneNetwork, observed: Observed) -> int:
    """Return the largest MTU that fits through the data path, or the user's if that is smaller."""
    if network.is_encrypted:
        max_mtu = link_mtu(wanted, observed.links) - _OVERHEAD_BYTES[6]
        return min(network.mtu, max_mtu) if network.mtu else max_mtu
    data_path = wanted.data_paths()[wanted.node_id]
    overhead = _OVERHEAD_BYTES[ipaddress.ip_address(data_path).version]
    max_mtu = way_mtu(data_path, observed.links) - overhead
    return min(network.mtu, max_mtu) if network.mtu else max_mtu


def _choose_source_address(wanted: DataPlane, observed: Observed) -> str:
    """Return the source address for VXLAN packets, or "" to let the route decide.

    The public address at which other nodes reach this host may not be on any of its links.
    """
    data_path = wanted.data_paths()[wanted.node_id]
    is_own = any(data_path in link.addresses for link in observed.links.values())
    return data_path if is_own else ""


def _bridge_lines(
    network: PlaneNetwork, own_addresses: Sequence[str], existing: Link | None
) -> Iterator[str]:
    """Yield `ip` lines that give the bridge its MAC and IP addresses, and bring it up.

    The engine picks a random MAC address, but other nodes expect the one derived from the IP
    address.  The engine does not restore settings that the bridge has lost.
    """
    bridge = bridge_name(network.vni)
    mac = network.gateway_mac or mac_of(own_addresses)
    if existing is None or existing.mac != mac:
        yield f"link set {bridge} address {mac}"
    if existing is None:
        return
    for line in address_lines(network, own_addresses):
        # The line reads `addr add ADDRESS/LENGTH dev BRIDGE`.
        address = line.split()[2].partition("/")[0]
        if address not in existing.addresses:
            yield line
    if not existing.is_up:
        yield f"link set {bridge} up"


class _VxlanPort:
    """The desired state of one network's VXLAN port."""

    def __init__(
        self, wanted: DataPlane, network: PlaneNetwork, mtu: int, observed: Observed
    ) -> None:
        self._name = vxlan_name(network.vni)
        self._bridge = bridge_name(network.vni)
        self._mtu = mtu
        if network.is_encrypted:
            source_address = tunnel_address(wanted.node_id)
        else:
            source_address = _choose_source_address(wanted, observed)
        self._vxlan = Vxlan(
            vni=network.vni,
            local=source_address,
            port=wanted.vxlan_port,
            learning=False,
            proxy=True,
            link=TUNNEL if network.is_encrypted else "",
        )

    def find(self, observed: Observed) -> Link | None:
        """Return the existing device, or None if it is missing or must be recreated."""
        link = observed.links.get(self._name)
        return link if link is not None and link.vxlan == self._vxlan else None

    def lines(self, observed: Observed, bridge: str) -> Iterator[str]:
        """Yield the `ip` lines that set up the port.

        `bridge` names the existing bridge, and is empty if the bridge is created in this round.
        """
        existing = self.find(observed)
        vxlan = self._vxlan
        if existing is None:
            if self._name in observed.links:
                yield f"link del {self._name}"
            local = f"local {vxlan.local} " if vxlan.local else ""
            device = f" dev {vxlan.link}" if vxlan.link else ""
            yield (
                f"link add {self._name} mtu {self._mtu} type vxlan id {vxlan.vni} "
                f"{local}dstport {vxlan.port} "
                f"srcport {_SOURCE_PORTS.start} {_SOURCE_PORTS.stop} nolearning proxy{device}"
            )
        elif existing.mtu != self._mtu:
            yield f"link set {self._name} mtu {self._mtu}"
        if existing is None or not bridge or existing.master != bridge or not existing.is_up:
            yield f"link set {self._name} master {self._bridge} up"


def _list_sysctls(network: PlaneNetwork, bridge: str) -> Iterator[tuple[str, str]]:
    # A task in two networks replies by its default route, whichever way the request came.
    yield f"net/ipv4/conf/{bridge}/rp_filter", "2"
    # Containers that the engine started at boot have cached the bridge's random MAC address.
    yield f"net/ipv4/conf/{bridge}/arp_notify", "1"
    if network.is_ingress or not network.is_internal:
        # Connections to the node's own 127.0.0.1 are translated too.  The IPv6 relay is such a
        # client, and a task answers it by its default route.
        yield f"net/ipv4/conf/{bridge}/route_localnet", "1"
    if network.has_ipv6:
        yield f"net/ipv6/conf/{bridge}/ndisc_notify", "1"
        yield f"net/ipv6/conf/{vxlan_name(network.vni)}/disable_ipv6", "0"
