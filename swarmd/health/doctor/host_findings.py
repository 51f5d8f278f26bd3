"""Turns what `swarmd doctor` has observed on one host (`HostFacts`) into findings.  Pure.

A *finding* is a problem or a warning in the doctor's report.  Its *remedy*, if it has one, is a
command that the user can copy.
"""

import re
import shlex
from collections.abc import Iterable, Iterator
from functools import partial

from msgspec.structs import replace

from swarmd.defaults import NODE_PORT, VXLAN_PORT
from swarmd.health.doctor.facts import Finding, HostFacts, Limit, Limits, Severity
from swarmd.health.doctor.firewall import VRRP, closed, closed_by_firewalld, drops_outgoing
from swarmd.health.state_disks import advise_measuring
from swarmd.lib.releases import is_older
from swarmd.model.faults import FaultKind, fault_key
from swarmd.model.networking.devices import (
    BRIDGE_PREFIX,
    GOSSIP_PORT,
    RESOLVER_PORT,
    TUNNEL,
    VRRP_PROTOCOL,
)
from swarmd.model.routing.routes import HTTP_PORT, HTTPS_PORT
from swarmd.ports import Seconds
from swarmd.wire.errors import LEAVE_SWARM_MODE

ROUTE_PORTS = (f"{HTTP_PORT}/tcp", f"{HTTPS_PORT}/tcp")
_OTHER_OVERLAY_PORT = (
    ", or create the swarm with another port for its networks: `swarm init --data-path-port`"
)
#: Further advice for a port that is in use, other than the overlay's.
_PORT_ALTERNATIVES = {
    f"{NODE_PORT}/tcp": ", or give swarmd another port: `--listen-addr` at `swarm init` or `swarm join`",
    f"{GOSSIP_PORT}/udp": "",
}
#: Debian's package of each command that swarmd calls.
PACKAGES = {
    "ip": "iproute2",
    "bridge": "iproute2",
    "nft": "nftables",
    "iptables": "iptables",
    "conntrack": "conntrack",
}
OLDEST_ENGINE = (20, 10)
_PERSIST_RULES = "Write the rules into /etc/nftables.conf as well, for the next boot."
#: A disk with less free space than this gets a warning.
_LOW_DISK_BYTES = 1 << 30
#: A disk with less free space counts as full, because an engine and a log can write that much in a
#: minute.
_FULL_DISK_BYTES = 1 << 26
_GIB = 1 << 30
_MINUTE_S = 60
#: The doctor warns when this share of a limit is in use.
_WARNING_SHARE = 0.8
#: The warning advises raising the limit by this factor.
_RAISE_FACTOR = 4
_PERSIST_SYSCTL = "Put the new limit into /etc/sysctl.d as well, for the next boot."
#: nftables 0.9.8 writes the keys of the load-balancing maps (see `ingress.balance`) in the wrong
#: byte order.
_OLDEST_NFT = (1, 0, 2)


def ports(overlay_port: int = VXLAN_PORT, node_port: int = NODE_PORT) -> tuple[str, ...]:
    """Return the ports that must be open to other nodes."""
    return f"{node_port}/tcp", f"{GOSSIP_PORT}/udp", f"{overlay_port}/udp"


def list_needed_ports(facts: HostFacts) -> list[str]:
    """Return the ports that this host's firewall must open.

    swarmd has iptables accept what arrives through the tunnel.  It cannot do that with firewalld,
    where the overlays' port must therefore stay open.
    """
    needed = list(ports(facts.overlay_port, facts.node_port))
    if not (facts.has_plain_peers or facts.firewalld):
        needed.remove(f"{facts.overlay_port}/udp")
    if facts.tunnel_port:
        needed.append(facts.tunnel_port)
    if facts.has_proxy:
        needed += ROUTE_PORTS
    if facts.has_vrrp:
        needed.append(VRRP)
    return needed


def findings(facts: HostFacts, node_id: str = "") -> list[Finding]:
    """Return the findings for one host, problems before warnings."""
    check_networks = partial(_check_networks, node_id=node_id)
    checks = (
        _check_engine,
        _check_snap,
        _check_memory_controller,
        _check_tools,
        _check_ports,
        _check_kernel,
        _check_egress,
        _check_tunnel,
        check_networks,
        _check_limits,
        _check_address_pool,
        _check_resources,
    )
    all_findings = [finding for check in checks for finding in check(facts)]
    return sorted(all_findings, key=lambda finding: finding.severity is not Severity.PROBLEM)


def _problem(text: str, remedy: str = "") -> Finding:
    return Finding(severity=Severity.PROBLEM, text=text, remedy=remedy)


def _warning(text: str, remedy: str = "") -> Finding:
    return Finding(severity=Severity.WARNING, text=text, remedy=remedy)


def _check_engine(facts: HostFacts) -> Iterator[Finding]:
    engine = facts.engine
    if engine is None:
        yield _problem(
            f"The Docker Engine does not answer: {facts.engine_error}.", "systemctl start docker"
        )
        return
    if is_older(engine.engine_version, OLDEST_ENGINE):
        yield _problem(
            f"The Docker Engine is {engine.engine_version}: swarmd needs 20.10 or newer.",
            "apt-get install docker.io",
        )
    if _is_swarm_mode(facts):
        yield _problem(
            "The Docker Engine is itself in swarm mode: swarmd does not start beside it. "
            f"{LEAVE_SWARM_MODE}."
        )
    if facts.lacks_engine_rules:
        yield _problem(
            "The Docker Engine's firewall rules are gone, as happens when a firewall starts or reloads. "
            "Containers cannot reach outside, and new networks may fail. A restart of the engine brings the "
            "rules back; it also restarts this host's containers.",
            "systemctl restart docker",
        )
    if any("rootless" in option for option in engine.security_options):
        yield _problem(
            "The Docker Engine runs rootless, in a network of its own: the swarm's networks do not "
            "reach it. Use an engine that root runs.",
        )


def _check_snap(facts: HostFacts) -> Iterator[Finding]:
    if facts.engine and facts.engine.root_dir.startswith("/var/snap/"):
        yield _warning(
            "The Docker Engine is Docker's snap: no task is withdrawn before it stops, and it does "
            "not wait for a pool. See 'Docker's snap' in docs/reference/install.md."
        )


def _check_memory_controller(facts: HostFacts) -> Iterator[Finding]:
    if facts.engine and not facts.engine.can_limit_memory:
        yield _warning(
            "The kernel's memory controller is off: memory limits have no effect, usage reads zero, "
            "and swarmd's secrets can be swapped to disk. On Raspberry Pi OS, add "
            "cgroup_enable=memory to the end of the one line in /boot/firmware/cmdline.txt. "
            "Elsewhere, take cgroup_disable=memory out of the kernel's command line. Then reboot."
        )


def _is_swarm_mode(facts: HostFacts) -> bool:
    return facts.engine is not None and facts.engine.swarm_state not in ("inactive", "")


def _check_tools(facts: HostFacts) -> Iterator[Finding]:
    if facts.missing_commands:
        packages = sorted({PACKAGES.get(name, name) for name in facts.missing_commands})
        yield _problem(
            f"Commands are missing: {', '.join(facts.missing_commands)}.",
            f"apt-get install {' '.join(packages)}",
        )
    if facts.missing_features:
        yield _problem(
            f"The kernel has no {' and no '.join(facts.missing_features)}.",
            "apt-get install linux-modules-extra-$(uname -r)",
        )
    nft_version = re.search(r"v(\d+)\.(\d+)\.(\d+)", facts.nft_version)
    if nft_version and tuple(map(int, nft_version.groups())) < _OLDEST_NFT:
        yield _problem(
            f"nftables {nft_version[0][1:]} is too old: it may refuse swarmd's rules, or send all "
            f"connections to one task. Install {'.'.join(map(str, _OLDEST_NFT))} or newer."
        )


def _check_ports(facts: HostFacts) -> Iterator[Finding]:
    for taken in facts.taken:
        if _is_swarm_mode(facts) and taken.program.startswith("dockerd"):
            continue  # leaving swarm mode frees the port, and the user must not stop the engine
        yield _problem(
            f"{taken.program} has port {taken.port}, which swarmd needs: stop that program"
            f"{_PORT_ALTERNATIVES.get(taken.port, _OTHER_OVERLAY_PORT)}.",
        )
    needed_ports = list_needed_ports(facts)
    try:
        if facts.firewalld:
            closed_ports = closed_by_firewalld(facts.firewalld, needed_ports)
        else:
            closed_ports = closed(facts.rules, needed_ports)
    except ValueError, IndexError:  # the listing comes from another node, and may be malformed
        yield _warning(
            f"The firewall's rules cannot be read: check that they open {_name_ports(needed_ports)}."
        )
        return
    if closed_ports:
        text = f"The firewall blocks {_describe_blocked(closed_ports)}."
        if set(closed_ports) - set(ROUTE_PORTS):
            text += " On a public network, limit the rules for the nodes to their addresses."
        yield _problem(text, _make_open_command(facts, closed_ports))


def _describe_blocked(closed_ports: list[str]) -> str:
    senders = dict.fromkeys(
        "clients of routes" if port in ROUTE_PORTS else "other nodes" for port in closed_ports
    )
    return f"{' and '.join(senders)} on {_name_ports(closed_ports)}"


def _name_ports(listed: Iterable[str]) -> str:
    return ", ".join(_format_ports(listed, "{number}/{protocol}", "IP protocol {vrrp} (VRRP)"))


def _format_ports(listed: Iterable[str], port_template: str, vrrp_template: str) -> Iterator[str]:
    for port in listed:
        number, _, protocol = port.partition("/")
        template = vrrp_template if port == VRRP else port_template
        yield template.format(number=number, protocol=protocol, vrrp=VRRP_PROTOCOL)


def _check_kernel(facts: HostFacts) -> Iterator[Finding]:
    """Report what the kernel's settings and the host's own nftables chains drop.

    An accept in another table does not undo a drop in one of these chains.
    """
    if not facts.is_forwarding:
        yield _problem(
            "IP forwarding is off, so containers reach no other host, and none reaches them. "
            "Also check that no file in /etc/sysctl.d turns it off.",
            "sysctl -w net.ipv4.ip_forward=1",
        )
    if facts.has_strict_mark_filter:
        yield _warning(
            "Outside clients with an address in an overlay's subnet cannot reach published ports, "
            "because rp_filter is strict and src_valid_mark is on, as Tailscale and wg-quick set it. "
            "Loosen the filter, and keep that setting in /etc/sysctl.d.",
            "sysctl -w net.ipv4.conf.all.rp_filter=2",
        )
    drops = facts.drops
    if drops.is_unreadable:
        yield _warning(
            "swarmd cannot parse this host's nftables rules. Check that they allow the swarm's ports.",
            "nft list ruleset",
        )
    for chain in dict.fromkeys(drops.ports.values()):
        closed_ports = [port for port, blocker in drops.ports.items() if blocker == chain]
        yield _problem(
            f"The chain `{chain}` of nftables blocks {_describe_blocked(closed_ports)}. {_PERSIST_RULES}",
            _make_insert_command(
                chain,
                *_format_ports(closed_ports, "{protocol} dport {number}", "ip protocol {vrrp}"),
            ),
        )
    if dns_chain := drops.names:
        yield _problem(
            f"The chain `{dns_chain}` of nftables drops containers' DNS queries, so names do not "
            f"resolve. {_PERSIST_RULES}",
            _make_insert_command(dns_chain, f"iifname {BRIDGE_PREFIX}* th dport {RESOLVER_PORT}"),
        )
    if forward_chain := drops.outwards:
        yield _problem(
            f"The chain `{forward_chain}` of nftables drops what containers send to other hosts, and "
            f"what is sent to them. {_PERSIST_RULES}",
            _make_insert_command(
                forward_chain, f"iifname {BRIDGE_PREFIX}*", f"oifname {BRIDGE_PREFIX}*"
            ),
        )


def _check_egress(facts: HostFacts) -> Iterator[Finding]:
    """Warn if FORWARD drops by default.  The administrator may have added narrower rules."""
    if facts.engine is not None and facts.engine.has_nftables and drops_outgoing(facts.rules):
        bridges = f"{BRIDGE_PREFIX}+"
        yield _warning(
            "The FORWARD chain of iptables drops by default, and an engine that uses nftables does not "
            "open it. Containers cannot reach outside the swarm unless your own rules allow it.",
            f"ufw route allow in on {bridges}"
            if facts.has_ufw
            else f"iptables -A FORWARD -i {bridges} -j ACCEPT && iptables -A FORWARD -o {bridges} "
            "-m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT",
        )


def _make_insert_command(chain: str, *conditions: str) -> str:
    return " && ".join(
        shlex.join(("nft", f"insert rule {chain} {condition} accept")) for condition in conditions
    )


def _check_tunnel(facts: HostFacts) -> Iterator[Finding]:
    if chain := facts.drops.encrypted:
        yield _problem(
            f"The chain `{chain}` of nftables drops the traffic that arrives through the tunnel. "
            f"{_PERSIST_RULES}",
            _make_insert_command(chain, f"iifname {TUNNEL} udp dport {facts.overlay_port}"),
        )
    if facts.silent_tunnels:
        yield _problem(
            f"Nothing encrypted comes back from {', '.join(facts.silent_tunnels)}: let the nodes reach "
            "one another at these ports, by UDP."
        )


def _check_networks(facts: HostFacts, node_id: str) -> Iterator[Finding]:
    """Report the warnings, failures and repairs of the networks that swarmd maintains."""
    if problem := facts.port_problem:
        finding = _problem(f"This node is not reached: {problem}.")
        yield replace(finding, key=fault_key(FaultKind.ADVERTISED_PORT, node_id))
    keys = {text: fault_key(kind, node_id) for text, kind in facts.fault_kinds.items()}
    # `facts.kept` has the recent failures and repairs of the node's networks.  The warnings of
    # `docker info` repeat some of the failures, and those warnings are skipped.
    failures = "\n".join(facts.kept.failures if facts.kept else ())
    for warning in facts.warnings:
        if (text := warning.removeprefix("WARNING: ")) not in failures:
            yield replace(_convert_info_warning(warning), key=keys.get(text, ""))
    if facts.kept is None:
        return
    for failure in facts.kept.failures:
        yield replace(_problem(f"{failure[:1].upper()}{failure[1:]}."), key=keys.get(failure, ""))
    for repair in facts.kept.repairs:
        repeat_note = f", {repair.times} times so far" if repair.times > 1 else ""
        yield _warning(
            f"Repaired {_format_age(repair.ago_s)} ago{repeat_note}: {repair.what}. If this repeats, find the "
            "program on this host that changes the network or the firewall."
        )


def _convert_info_warning(warning: str) -> Finding:
    """Convert a warning of `docker info`.  The proxy's warnings may quote its configuration."""
    text = warning.removeprefix("WARNING: ").rstrip(".")
    return Finding(severity=Severity.WARNING, text=f"{text[:1].upper()}{text[1:]}.", may_quote=True)


def _check_limits(facts: HostFacts) -> Iterator[Finding]:
    return near_limits(facts.limits)


def near_limits(limits: Limits) -> Iterator[Finding]:
    """Yield a warning for each limit that the host has reached, or soon will."""
    if files := _select_near_limit(limits.open_files):
        yield _warning(
            f"swarmd has {files.used} files open, and its limit is {files.most}. At the limit it accepts "
            f"no connections. Restart it with `LimitNOFILE={files.most * _RAISE_FACTOR}` in its unit, or after "
            f"`ulimit -n {files.most * _RAISE_FACTOR}`."
        )
    if table := _select_near_limit(limits.connections):
        yield _warning(
            f"The connection tracking table holds {table.used} of {table.most} entries. When it is full, "
            f"the kernel drops new connections. {_PERSIST_SYSCTL}",
            f"sysctl -w net.netfilter.nf_conntrack_max={table.most * _RAISE_FACTOR}",
        )
    if table := _select_near_limit(limits.neighbours):
        yield _warning(
            f"The ARP table has overflowed; its limit is {table.most} entries. When it is full, "
            f"containers cannot reach new peers. {_PERSIST_SYSCTL}",
            f"sysctl -w net.ipv4.neigh.default.gc_thresh3={max(table.used, table.most) * _RAISE_FACTOR}",
        )


def _select_near_limit(limit: Limit | None) -> Limit | None:
    return limit if limit is not None and limit.used >= limit.most * _WARNING_SHARE else None


def _check_address_pool(facts: HostFacts) -> Iterator[Finding]:
    if facts.pool_holder:
        yield _warning(
            f"This host already uses {facts.pool_holder}, which holds the swarm's whole default address "
            "pool. Create the swarm with a range that your network does not use.",
            "swarmd swarm init --default-addr-pool 172.28.0.0/14",
        )


def _format_age(seconds: Seconds) -> str:
    return f"{seconds:.0f} s" if seconds < _MINUTE_S else f"{seconds / _MINUTE_S:.0f} min"


def _make_open_command(facts: HostFacts, closed_ports: list[str]) -> str:
    """Return the command that opens the ports, for the tool that manages the firewall."""
    if facts.firewalld:
        opened = " ".join(
            _format_ports(closed_ports, "--add-port={number}/{protocol}", "--add-protocol={vrrp}")
        )
        return f"firewall-cmd --permanent {opened} && firewall-cmd --reload"
    if facts.has_ufw:
        # `ufw allow` knows VRRP only from 0.36.2 on.
        edit = "/^# End required lines/a -A ufw-before-input -p {vrrp} -j ACCEPT"
        allow_vrrp = f"sed -i '{edit}' /etc/ufw/before.rules && ufw reload"
        return " && ".join(_format_ports(closed_ports, "ufw allow {number}/{protocol}", allow_vrrp))
    matches = _format_ports(closed_ports, "{protocol} --dport {number}", "{vrrp}")
    return " && ".join(f"iptables -I INPUT -p {match} -j ACCEPT" for match in matches)


def _check_resources(facts: HostFacts) -> Iterator[Finding]:
    engine_folders = (facts.engine.root_dir, facts.engine.image_dir) if facts.engine else ()
    for room in facts.rooms:
        folder = room.folder
        free_bytes = room.free_bytes
        remedy = "docker system df" if folder in engine_folders else advise_measuring(folder)
        if free_bytes < _FULL_DISK_BYTES:
            yield _problem(f"The disk of {folder} is full: free some space there.", remedy)
        elif free_bytes < _LOW_DISK_BYTES:
            yield _warning(f"The disk of {folder} has {free_bytes / _GIB:.1f} GiB left.", remedy)
    if facts.is_clock_kept is False:
        yield _warning(
            "The clock is not synchronized with a time server.", "timedatectl set-ntp true"
        )
    if not facts.name_servers:
        yield _warning(
            "/etc/resolv.conf lists no name server, so containers cannot resolve external names. Add one."
        )
    for server in facts.silent_servers:
        yield _warning(
            f"The name server {server} does not answer, so external names resolve slowly or "
            "not at all. Start it, or replace it in /etc/resolv.conf or under `dns` in "
            "/etc/docker/daemon.json."
        )
