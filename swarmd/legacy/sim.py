"""The simulated kernel's listings in the form of `ip -j`, and simulated ports that 0.2.0 lacked."""

from collections.abc import Sequence
from typing import Any

import msgspec

from swarmd.ports import MAIN_TABLE, Link, Route
from swarmd.sim.fakes.disk import DiskState, SimLogFiles
from swarmd.sim.fakes.engine import SimEngine
from swarmd.sim.fakes.kernel import KernelState
from swarmd.sim.fakes.notifier import SimNotifier
from swarmd.sim.fakes.proxy import ProxyState, SimProxy
from swarmd.sim.fakes.signers import SimAcme
from swarmd.sim.fakes.task_probes import Servers, SimTaskProbes
from swarmd.sim.fakes.volumes import SimArchive, SimVolumeFiles, Storage

Row = dict[str, object]
#: The share of requests about nodes in the fleet's workload of version 0.2.0.
FLEET_OPERATIONS = 0.08


def make_task_probes(engine: SimEngine) -> SimTaskProbes:
    """Make the probes of a simulated engine's containers."""
    return SimTaskProbes(Servers(), engine._state)


def make_simulated_ports(engine: SimEngine) -> dict[str, Any]:
    """Make the later fields of `Ports`.  They share only the engine with the caller's world."""
    state = engine._state
    is_alive = engine._is_alive

    def violate(rule: str) -> None:
        raise AssertionError(rule)

    return {
        "acme": SimAcme(tuple, violate),
        "archive": SimArchive(state, is_alive, Storage()),
        "log_files": SimLogFiles(DiskState(), is_alive),
        "notifier": SimNotifier(),
        "proxy": SimProxy(ProxyState(), is_alive),
        "registries": state.registry,
        "task_probes": make_task_probes(engine),
        "volume_files": SimVolumeFiles(state, is_alive),
    }


def listed(self: KernelState, argv: Sequence[str]) -> Sequence[Row]:
    """Return what a read-only `ip -j …` or `bridge -j …` shows.  Raises OSError."""
    match [word for word in argv if not word.startswith("-")]:
        case ["bridge", "fdb", *_]:
            return [
                {"ifname": device, "mac": mac, "dst": node}
                for (device, mac), node in self.forwarding.items()
            ]
        case ["ip", "neigh", *_]:
            return [
                {"dev": device, "dst": address, "lladdr": mac}
                for (device, address), mac in self.neighbours.items()
            ]
        case ["ip", "route", *_]:
            return [_format_route(route) for route in self.routes.values()]
        case ["ip", "rule", *_]:
            return [
                {
                    "priority": rule.priority,
                    "table": str(rule.table),
                    "fwmark": hex(rule.mark),
                    "fwmask": hex(rule.mask),
                }
                for rule in self.rules.values()
            ]
        case ["ip", "link", "show", "master", bridge]:
            self.link(bridge)
            return [_format_link(link) for link in self.links.values() if link.master == bridge]
        case ["ip", "addr" | "address", *_]:
            return [_format_link(link) for link in self.links.values()]
        case _:
            raise OSError(f"{' '.join(argv)}: not simulated")


def _format_route(route: Route) -> Row:
    row: Row = {"dst": route.destination, "gateway": route.gateway, "dev": route.device}
    return row if route.table == MAIN_TABLE else {**row, "table": str(route.table)}


def _format_link(link: Link) -> Row:
    info: Row = {"info_kind": link.kind} if link.kind else {}
    if link.vxlan is not None:
        fields = msgspec.structs.asdict(link.vxlan)
        info["info_data"] = {"id": fields.pop("vni"), **fields}
    subnets = (subnet.split("/") for subnet in link.subnets)
    row = {
        "ifname": link.name,
        "mtu": link.mtu,
        "address": link.mac,
        "master": link.master,
        "flags": ["UP"] if link.is_up else [],
        "addr_info": [{"local": address, "prefixlen": int(length)} for address, length in subnets],
        "linkinfo": info,
    }
    return {key: value for key, value in row.items() if value}
