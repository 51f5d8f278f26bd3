"""Collects a host's facts without changing it; kernel features are tested in a new namespace."""

import asyncio
import ipaddress
import os
import re
import shutil
from collections.abc import Iterable, Sequence
from contextlib import suppress
from pathlib import Path

import msgspec

from swarmd.dataplane.dns.forward import Forward, forward
from swarmd.dataplane.dns.packets import ARE_YOU_THERE
from swarmd.dataplane.dns.upstreams import ENGINE_CONFIG
from swarmd.dataplane.overlay.apply import look_at_host
from swarmd.dataplane.overlay.host_ranges import Host, host_addresses, host_subnets
from swarmd.dataplane.overlay.pairs import Pairs
from swarmd.defaults import NODE_PORT, TUNNEL_PORT, VXLAN_PORT
from swarmd.errors import EngineError
from swarmd.health.doctor.facts import HostFacts, Room, Taken
from swarmd.health.doctor.firewall import active_zones, has_engine_rules
from swarmd.health.doctor.host_findings import PACKAGES, list_needed_ports, ports
from swarmd.health.doctor.limits import limits
from swarmd.health.doctor.nftables import Packet, read_drops
from swarmd.linux.memory_files import proxy_root_for, vrrp_root_for
from swarmd.model.cluster import DEFAULT_ADDR_POOL
from swarmd.model.networking.devices import BRIDGE_PREFIX, CONTAINER_BRIDGE, TUNNEL, VXLAN_PREFIX
from swarmd.model.networking.encryption import is_private
from swarmd.ports import Engine, EngineInfo, Kernel, Seconds
from swarmd.ports.disk import FOLDERS

#: Commands that test a kernel feature. They run under `unshare -n`, so what they create ends with
#: their network namespace.
_FEATURES = {
    "VXLAN": "ip link add swdoctor type vxlan id 1 dstport 4789",
    "nftables": "nft add table ip swdoctor",
}
_RULE = "add table ip d; add chain ip d c; add rule ip d c"
#: Parts of nftables that the mesh and virtual addresses need, and that some vendors' kernels omit.
_NFT_FEATURES = {
    "conntrack zones (NF_CONNTRACK_ZONES)": f"{_RULE} ct original zone set 1",
    "nftables for bridges (NF_TABLES_BRIDGE)": "add table bridge d",
    "numgen in nftables (NFT_NUMGEN)": f"{_RULE} numgen inc mod 2 0",
    "fib in nftables (NFT_FIB_IPV4)": f"{_RULE} fib daddr type local",
    "NAT in nftables (NFT_NAT)": f"{_RULE} dnat to 192.0.2.1",
    "reject in nftables (NFT_REJECT)": f"{_RULE} reject",
}
_LINKS = Path("/sys/class/net")
_FORWARDING = Path("/proc/sys/net/ipv4/ip_forward")
_LINK_SETTINGS = Path("/proc/sys/net/ipv4/conf")
_ENGINE_PID = Path("/run/docker.pid")
#: Matches the option that turns iptables off, in the engine's flags or its daemon.json.
_NO_IPTABLES = re.compile(r'--iptables=(false|0)|"iptables"\s*:\s*false')
#: Reserved for documentation, so it is in no network of the host.
_EXTERNAL_ADDRESS = "203.0.113.1"
#: A name server is asked more than once, because a datagram may be lost.
_DNS_ATTEMPTS = 2
_DNS_TIMEOUT_S = Seconds(1.5)


class Traffic(msgspec.Struct, frozen=True):
    """How the traffic of the other nodes reaches a node."""

    node_port: int = NODE_PORT
    pairs: Pairs = Pairs()
    has_encrypted_networks: bool = False

    @property
    def has_plain_peers(self) -> bool:
        """Whether VXLAN may arrive outside the tunnel."""
        return bool(self.pairs.plain) or not self.pairs.partners

    def list_tunnelled(self, overlay_port: int) -> list[Packet]:
        """Return the kinds of VXLAN packets that arrive through the tunnel."""
        families = set()
        if self.has_encrypted_networks:
            families.add("ip6")
        if self.pairs.partners:
            families.add(self.pairs.family)
        return [Packet("udp", overlay_port, TUNNEL, family=family) for family in sorted(families)]


_NO_TRAFFIC = Traffic()


async def collect_facts(
    engine: Engine,
    kernel: Kernel,
    state_dir: str,
    name_servers: Sequence[str],
    overlay_port: int | None = None,
    traffic: Traffic = _NO_TRAFFIC,
) -> HostFacts:
    """Collect this host's facts.

    Pass `overlay_port` only if a node runs here.  That node holds the swarm's other ports itself.
    """
    async with asyncio.TaskGroup() as group:
        dns_check = group.create_task(silent(name_servers))
        host_facts = group.create_task(
            _gather_facts(engine, kernel, state_dir, overlay_port, traffic)
        )
    return msgspec.structs.replace(host_facts.result(), silent_servers=dns_check.result())


async def silent(servers: Sequence[str], ask: Forward = forward) -> tuple[str, ...]:
    """Return the name servers that do not answer."""
    async with asyncio.TaskGroup() as group:
        queries = {server: group.create_task(_is_answering(server, ask)) for server in servers}
    return tuple(server for server, task in queries.items() if not task.result())


async def _is_answering(server: str, ask: Forward) -> bool:
    for _ in range(_DNS_ATTEMPTS):
        with suppress(TimeoutError):
            async with asyncio.timeout(_DNS_TIMEOUT_S):
                if await ask(ARE_YOU_THERE, (server,), False) is not None:
                    return True
    return False


async def _gather_facts(
    engine: Engine,
    kernel: Kernel,
    state_dir: str,
    overlay_port: int | None,
    traffic: Traffic,
) -> HostFacts:
    info: EngineInfo | None = None
    engine_error = ""
    try:
        info = await engine.info()
    except EngineError as error:
        engine_error = str(error)
    missing_commands = tuple(name for name in PACKAGES if shutil.which(name) is None)
    rules = "" if "iptables" in missing_commands else await _read_output(kernel, "iptables", "-S")
    clock_synchronized = await _read_output(
        kernel, "timedatectl", "show", "-p", "NTPSynchronized", "--value"
    )
    tunnel_port, silent_tunnels = tunnels(await _read_output(kernel, "wg", "show", TUNNEL, "dump"))
    lone_host = None if overlay_port or missing_commands else await _look_at_host(kernel)
    ruleset = await _read_output(kernel, "nft", "-j", "list", "ruleset")
    facts = HostFacts(
        engine=info,
        engine_error=engine_error,
        missing_commands=missing_commands,
        missing_features=() if missing_commands else await missing_features(kernel),
        nft_version=await _read_output(kernel, "nft", "--version"),
        rules=rules,
        firewalld=await _read_firewalld_zones(kernel),
        has_ufw="ufw-user-input" in rules,
        has_proxy=proxy_root_for(state_dir).exists(),
        has_vrrp=vrrp_root_for(state_dir).exists(),
        is_forwarding=info is None or _is_forwarding(),
        has_strict_mark_filter=_has_strict_mark_filter(),
        has_route_out=await _has_route_out(kernel),
        taken=() if missing_commands else await _list_used_ports(kernel, overlay_port),
        overlay_port=overlay_port or VXLAN_PORT,
        node_port=traffic.node_port,
        tunnel_port=tunnel_port
        or foresee_tunnel_port(host_addresses(lone_host) if lone_host else ()),
        has_plain_peers=traffic.has_plain_peers,
        silent_tunnels=silent_tunnels,
        rooms=tuple(
            _measure_folders(
                [state_dir, *_list_linked_folders(state_dir), *_list_engine_dirs(info)]
            )
        ),
        is_clock_kept={"yes": True, "no": False}.get(clock_synchronized.strip()),
        name_servers=_count_name_servers(),
        lacks_engine_rules=bool(rules) and await _lacks_engine_rules(info, kernel),
        limits=limits(),
        pool_holder=pool_holder(host_subnets(lone_host)) if lone_host else "",
    )
    tunnelled = traffic.list_tunnelled(facts.overlay_port)
    drops = read_drops(
        ruleset, list_needed_ports(facts), has_iptables=bool(rules), tunnelled=tunnelled
    )
    return msgspec.structs.replace(facts, drops=drops)


async def _has_route_out(kernel: Kernel) -> bool | None:
    """Return whether the host has a route to outside addresses, or None if that is unknown.

    Policy rules and the routes of VPNs count too.
    """
    try:
        return await kernel.has_route_to(_EXTERNAL_ADDRESS)
    except OSError:
        return None


async def _lacks_engine_rules(info: EngineInfo | None, kernel: Kernel) -> bool:
    """Return whether the firewall rules that the engine wrote for its default bridge are gone."""
    if info is None or not (_LINKS / "docker0").exists():
        return False
    engine_pid = _read_text(_ENGINE_PID).strip() or "0"
    flags = _read_text(Path(f"/proc/{engine_pid}/cmdline"))
    if _NO_IPTABLES.search(flags + _read_text(Path(ENGINE_CONFIG))):
        return False
    if info.has_nftables:
        return not await _read_output(kernel, "nft", "list", "table", "ip", "docker-bridges")
    return await _is_flushed(kernel)


async def _is_flushed(kernel: Kernel) -> bool:
    """Return whether the engine's rules are missing from one of its tables."""
    # An engine may bring its own legacy iptables. Listing a legacy table would create it, so check
    # first that it exists.
    has_legacy = "nat" in _read_text(Path("/proc/net/ip_tables_names")).split()
    programs = ("iptables", "iptables-legacy") if has_legacy else ("iptables",)
    for program in programs:
        listings = [
            await _read_output(kernel, program, "-t", table, "-S") for table in ("filter", "nat")
        ]
        if all(has_engine_rules(table) for table in listings if table):
            return False
    return True


async def _look_at_host(kernel: Kernel) -> Host | None:
    try:
        return await look_at_host(kernel, ())
    except OSError:
        return None


def foresee_tunnel_port(addresses: Iterable[str]) -> str:
    """Return the port that a host with these addresses will need to encrypt in a swarm, or ""."""
    ipv4 = (address for address in addresses if ":" not in address)
    return "" if all(map(is_private, ipv4)) else f"{TUNNEL_PORT}/udp"


def pool_holder(subnets: Iterable[str]) -> str:
    """Return the host's subnet that covers the whole default address pool, or an empty string."""
    pools = [ipaddress.IPv4Network(pool) for pool in DEFAULT_ADDR_POOL]
    used = (ipaddress.IPv4Network(subnet) for subnet in subnets if ":" not in subnet)
    joined = ipaddress.collapse_addresses(used)  # adjacent subnets may cover the pool together
    return next(
        (str(subnet) for subnet in joined if all(pool.subnet_of(subnet) for pool in pools)), ""
    )


def tunnels(dump: str) -> tuple[str, tuple[str, ...]]:
    """Parse a WireGuard dump into the local port and the peers that never answered.

    The dump contains the node's private key, which must not be passed on.
    """
    rows = [line.split("\t") for line in dump.splitlines()]
    if not rows:
        return "", ()
    interface, *peers = rows
    if len(interface) < 4:
        return "", ()
    # The columns of a peer are: 2 its endpoint, 4 its last handshake, 6 the bytes sent to it.
    silent = (peer[2] for peer in peers if len(peer) > 6 and peer[4] == "0" and peer[6] != "0")
    return f"{interface[2]}/udp", tuple(silent)


async def _read_output(kernel: Kernel, *argv: str) -> str:
    """Return what a command prints, or an empty string if it fails or is not installed."""
    try:
        return await kernel.output(*argv)
    except OSError:
        return ""


async def _read_firewalld_zones(kernel: Kernel) -> str:
    """Return firewalld's listing of the zones in which other nodes may be.

    Those are the default zone, and the zones that are bound to links or senders.
    """
    if not shutil.which("firewall-cmd") or not await _read_output(
        kernel, "firewall-cmd", "--state"
    ):
        return ""
    active = active_zones(await _read_output(kernel, "firewall-cmd", "--get-active-zones"))
    listings = [await _read_output(kernel, "firewall-cmd", "--list-all")]
    listings += [
        await _read_output(kernel, "firewall-cmd", f"--zone={zone}", "--list-all")
        for zone in active
    ]
    return "\n".join(listings)


async def missing_features(kernel: Kernel) -> tuple[str, ...]:
    """Return the kernel features that swarmd needs and this host lacks."""

    async def fails(*argv: str) -> bool:
        return bool(await kernel.run("unshare", "-n", *argv))

    try:
        missing = [name for name, command in _FEATURES.items() if await fails(*command.split())]
        # One command suffices where the kernel has them all.
        if "nftables" not in missing and await fails("nft", "; ".join(_NFT_FEATURES.values())):
            missing += [name for name, text in _NFT_FEATURES.items() if await fails("nft", text)]
    except OSError:  # without `unshare`, the features cannot be tested
        return ()
    return tuple(missing)


async def _list_used_ports(kernel: Kernel, overlay_port: int | None) -> tuple[Taken, ...]:
    taken_ports = []
    wanted_ports = ports() if overlay_port is None else (f"{overlay_port}/udp",)
    for port in wanted_ports:
        number, _, protocol = port.partition("/")
        users = await kernel.port_users(protocol, int(number))
        # The kernel's own VXLAN socket belongs to no program, so it does not count.
        ipv4_programs = [user for user in users if user.program and ":" not in user.address]
        if ipv4_programs:
            taken_ports.append(Taken(port, str(ipv4_programs[0])))
    return tuple(taken_ports)


def _list_linked_folders(state_dir: str) -> Iterable[str]:
    """Return the folders of the state directory that link to another place."""
    return filter(os.path.islink, (str(Path(state_dir, name)) for name in FOLDERS))


def _list_engine_dirs(info: EngineInfo | None) -> tuple[str, ...]:
    return (info.root_dir, info.image_dir) if info else ()


def _measure_folders(folders: Iterable[str]) -> Iterable[Room]:
    for folder in dict.fromkeys(filter(None, folders)):
        existing = next(
            (path for path in (Path(folder), *Path(folder).parents) if path.exists()), None
        )
        if existing is not None:
            yield Room(folder, shutil.disk_usage(existing).free)


def _is_forwarding() -> bool:
    """Return whether IP forwarding is on, or the engine has yet to turn it on.

    The engine does that once, when it creates its first bridge.
    """
    if not any(link.name.startswith(("docker0", BRIDGE_PREFIX)) for link in _LINKS.glob("*")):
        return True
    return _FORWARDING.read_text().strip() != "0"


def _has_strict_mark_filter() -> bool:
    """Return whether a link on which clients may arrive has `rp_filter=1` and `src_valid_mark=1`."""

    def read(link: str, setting: str) -> int:
        """Return the link's setting or the global one, whichever is higher, as the kernel does."""
        return max(int(_read_text(_LINK_SETTINGS / name / setting) or 0) for name in ("all", link))

    return any(
        read(link, "rp_filter") == 1 and read(link, "src_valid_mark")
        for link in (path.name for path in _LINK_SETTINGS.glob("*"))
        if link not in ("all", "default", "lo", TUNNEL)
        and not link.startswith(("veth", VXLAN_PREFIX))
        and not CONTAINER_BRIDGE.fullmatch(link)
    )


def _count_name_servers() -> int:
    lines = _read_text(Path("/etc/resolv.conf")).splitlines()
    return sum(line.split()[:1] == ["nameserver"] for line in lines)


def _read_text(file: Path) -> str:
    """Return the file's text, or an empty string if it cannot be read."""
    try:
        return file.read_text(errors="replace")
    except OSError:
        return ""
