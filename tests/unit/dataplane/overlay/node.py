"""A node to plan for: an engine's networks and a kernel's links, which obey `ip` and `bridge` lines.

It refuses what a real one refuses: a second bridge of one name, a line about a device that is not
there, an entry deleted twice.  `budget` cuts the power after so many changes.
"""

import json
from collections.abc import Mapping, Sequence
from typing import Any, cast

from msgspec import to_builtins
from msgspec.structs import replace

from swarmd.errors import EngineError
from swarmd.ports import Engine, EngineInfo, EngineNetwork, Entry, Kernel, Link, Route, Vxlan
from swarmd.wire.bridge import BRIDGE_OPTION

UNDERLAY = "192.0.2.1"


class PowerFailureError(Exception):
    """The change that was asked for did not happen, and nothing after it."""


class Node:
    """Engine and Kernel of one node, as far as overlays need them."""

    def __init__(self) -> None:
        self.networks: dict[str, EngineNetwork] = {}
        self.links = {"eth0": Link(name="eth0", mtu=1500, subnets=(f"{UNDERLAY}/32",))}
        self.neighbours: dict[tuple[str, str], str] = {}
        self.forwarding: dict[tuple[str, str], str] = {}
        self.settings: dict[str, str] = {}
        #: ids of networks with containers attached
        self.busy: set[str] = set()
        self.refused_subnets: set[str] = set()
        #: the host's own
        self.routes: list[Route] = []
        #: how the engine filters
        self.has_nftables = False
        #: subnets that networks which we did not make have, with the ids of these
        self.kept_subnets: dict[str, str] = {}
        #: ids of networks that the engine lists and we did not make
        self.foreign: set[str] = set()
        self.tries = 0
        #: interfaces in the network namespace of each process
        self.inside: dict[int, list[Link]] = {}
        #: containers that are no tasks
        self.plain: list[str] = []
        self.budget = 10**6
        self.changes: list[str] = []
        self.looks = 0
        self._count = 0

    def _change(self, what: str) -> None:
        if self.budget == 0:
            raise PowerFailureError
        self.budget -= 1
        self.changes.append(what)

    # -- engine

    async def info(self) -> EngineInfo:
        return EngineInfo(
            id="engine",
            hostname="node1",
            os="linux",
            architecture="x86_64",
            nano_cpus=1,
            memory_bytes=1,
            engine_version="29.0",
            api_version="1.52",
            min_api_version="1.44",
            has_nftables=self.has_nftables,
        )

    async def list_networks(self, label: str) -> Sequence[EngineNetwork]:
        self.looks += 1
        return [network for network in self.networks.values() if label in network.labels]

    async def inspect_network(self, reference: str) -> bytes | None:
        return b"{}" if reference in self.networks or reference in self.foreign else None

    async def create_network(self, body: bytes) -> str:
        wish = json.loads(body)
        subnet = wish["IPAM"]["Config"][0]["Subnet"]
        self.tries += 1
        if subnet in self.kept_subnets:
            # In the words of the bridge driver of engine 28.5.
            raise EngineError(
                403,
                f"cannot create network {self.tries:064x} ({wish['Options'][BRIDGE_OPTION]}): conflicts "
                f"with network {self.kept_subnets[subnet]} (br-0): networks have overlapping IPv4",
            )
        if subnet in self.refused_subnets:
            raise EngineError(403, f"Pool overlaps: {subnet}")
        bridge = wish["Options"][BRIDGE_OPTION]
        if bridge in self.links:
            raise EngineError(403, f"bridge {bridge} exists")
        self._change(f"create {wish['Name']}")
        self._count += 1
        engine_id = f"engine{self._count}"
        self.networks[engine_id] = EngineNetwork(
            id=engine_id,
            name=wish["Name"],
            driver=wish["Driver"],
            labels=wish["Labels"],
            options=wish["Options"],
        )
        subnets = tuple(f"{part['Gateway']}/24" for part in wish["IPAM"]["Config"])
        self.put(bridge, mtu=1450, mac="02:42:de:ad:be:ef", is_up=True, subnets=subnets)
        return engine_id

    async def list_members(self, networks: Sequence[str], without_label: str) -> Mapping[str, str]:
        return dict.fromkeys(self.plain, f"{networks} {without_label}")

    async def disconnect_network(self, network_id: str, container_id: str) -> None:
        self.changes.append(f"disconnect {network_id} {container_id}")
        self.plain.remove(container_id)

    async def remove_network(self, network_id: str) -> None:
        if network_id in self.busy or self.plain:
            raise EngineError(403, "has active endpoints")
        if network_id not in self.networks:
            return
        self._change(f"remove {network_id}")
        bridge = self.networks.pop(network_id).options[BRIDGE_OPTION]
        # The engine does not mind that somebody else deleted it, and leaves what it did not make.
        if bridge in self.links and not self.links[bridge].alias:
            self.delete_link(bridge)

    # -- kernel

    async def list_links(self, *, pid: int = 0) -> Sequence[Link]:
        if pid and pid not in self.inside:
            raise ProcessLookupError(f"process {pid} is gone")
        return self.inside[pid] if pid else list(self.links.values())

    def has_ipv6(self):
        return False

    async def list_rules(self, *, is_ipv6):
        assert not is_ipv6
        return []

    async def list_routes(self) -> Sequence[Route]:
        return self.routes

    async def list_neighbours(self) -> Sequence[Entry]:
        return [Entry(device, mac, address) for (device, address), mac in self.neighbours.items()]

    async def list_forwarding(self) -> Sequence[Entry]:
        return [Entry(*key, node) for key, node in self.forwarding.items()]

    def put(self, name: str, **facts: Any) -> None:
        """Add a link, or change it."""
        self.links[name] = replace(self.links.get(name, Link(name=name)), **facts)

    def _set(self, name: str, **facts: Any) -> None:
        self.links[name] = replace(self._link(name), **facts)

    async def run(self, *_argv: str) -> int:
        """It cannot encrypt."""
        return 1

    async def ip(self, lines: Sequence[str]) -> None:
        for line in lines:
            match line.split():
                case ["link", "del", name]:
                    self._change(line)
                    self.delete_link(name)
                case ["link", "add", name, "mtu", mtu, "type", "vxlan", *options]:
                    self._change(line)
                    self._add_vxlan(name, int(mtu), options)
                case ["link", "set", name, "address", mac]:
                    self._change(line)
                    self._set(name, mac=mac)
                case ["link", "set", name, "mtu", mtu]:
                    self._change(line)
                    self._set(name, mtu=int(mtu))
                case ["link", "set", name, "master", bridge, "up"]:
                    self._change(line)
                    self._link(bridge)
                    self._set(name, master=bridge, is_up=True)
                case ["neigh", "replace", address, "lladdr", mac, "dev", name, "nud", "permanent"]:
                    self._change(line)
                    self._link(name)
                    if (
                        ":" in address
                        and self.settings.get(f"net/ipv6/conf/{name}/disable_ipv6") != "0"
                    ):
                        raise OSError("Error: IPv6 is disabled on this device.")
                    self.neighbours[name, address] = mac
                case ["neigh", "del", address, "dev", name]:
                    self._change(line)
                    del self.neighbours[name, address]
                case _:
                    self._bridge_line(line)

    def _bridge_line(self, line: str) -> None:
        """A bridge that the engine does not make."""
        match line.split():
            case ["link", "add", name, "type", "bridge"]:
                self._change(line)
                assert name not in self.links
                self.put(name, mtu=1500)
            case ["addr", "add", address, "dev", name]:
                self._change(line)
                self._set(name, subnets=(*self._link(name).subnets, address))
            case ["link", "set", name, "up"]:
                self._change(line)
                self._set(name, is_up=True)
            case ["link", "set", name, "alias", alias]:
                self._change(line)
                self._set(name, alias=alias)
            case ["link", "set", name, "mtu", mtu, "up"]:
                self._change(line)
                self._set(name, mtu=int(mtu), is_up=True)
            case _:
                raise OSError(f"ip {line}: what is that?")

    async def entries(self, neighbours, forwarding):
        await self.ip(neighbours)
        await self.bridge(forwarding)

    async def bridge(self, lines: Sequence[str]) -> None:
        for line in lines:
            match line.split():
                case ["fdb", "replace", mac, "dev", name, "dst", node, "self", "permanent"]:
                    self._change(line)
                    vxlan = self._link(name).vxlan or Vxlan()
                    if (":" in node) != (":" in vxlan.local):
                        raise OSError("Address family not supported by protocol")
                    self.forwarding[name, mac] = node
                case ["fdb", "del", mac, "dev", name, "dst", node, "self"]:
                    self._change(line)
                    assert self.forwarding.pop((name, mac)) == node
                case ["fdb", "del", _, "dev", _, "master"]:
                    self._change(line)
                case _:
                    raise OSError(f"bridge {line}: what is that?")

    async def sysctl(self, name: str, value: str) -> None:
        self.settings[name] = value

    def _add_vxlan(self, name: str, mtu: int, options: list[str]) -> None:
        assert name not in self.links
        vxlan = Vxlan(
            vni=int(options[options.index("id") + 1]),
            local=options[options.index("local") + 1],
            port=int(options[options.index("dstport") + 1]),
            learning="nolearning" not in options,
            proxy="proxy" in options,
        )
        self.put(name, mtu=mtu, kind="vxlan", vxlan=vxlan)

    def _link(self, name: str) -> Link:
        if name not in self.links:
            raise OSError(f'Cannot find device "{name}"')
        return self.links[name]

    def delete_link(self, name: str) -> None:
        """What the kernel does; nobody's change is counted."""
        self._link(name)
        del self.links[name]
        for link in self.links.values():
            if link.master == name:
                self._set(link.name, master="")
        self.neighbours = {k: v for k, v in self.neighbours.items() if k[0] != name}
        self.forwarding = {k: v for k, v in self.forwarding.items() if k[0] != name}


def ports(node: Node) -> tuple[Engine, Kernel]:
    """The node behind both ports; overlays call nothing that it does not have."""
    return cast(Engine, node), cast(Kernel, node)


def snapshot(node: Node) -> str:
    """All that was changed, to compare."""
    networks = sorted((n.name, sorted(n.labels.items())) for n in node.networks.values())
    entries = sorted((*node.neighbours.items(), *node.forwarding.items()))
    return json.dumps(
        [networks, to_builtins(node.links), entries, node.settings], sort_keys=True, indent=1
    )
