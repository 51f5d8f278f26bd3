"""The parts of a host's kernel that swarmd reads back: links, routes, and their tables' entries.

It carries out the command lines of `ip` and `bridge`, and refuses one that names a missing device.
For nftables it keeps the lines that created the present ruleset, which `packets` reads.
"""

import asyncio
from collections.abc import AsyncGenerator, Callable, Collection, Mapping, Sequence

from msgspec.structs import replace

from swarmd.ports import MAIN_TABLE, Entry, Link, PortUser, Route, RoutingRule, UdpFlow, Vxlan
from swarmd.ports.resolver import Answer, Listening

#: The kinds of objects that each nft command removes.
_REMOVED_KINDS = {
    ("delete", "table"): ("table", "chain", "rule", "set", "map", "element", "counter"),
    ("delete", "counter"): ("counter",),
    ("delete", "chain"): ("chain", "rule"),
    ("delete", "set"): ("set", "element"),
    ("delete", "map"): ("map", "element"),
    ("delete", "element"): ("element",),
    ("flush", "chain"): ("rule",),
    ("flush", "set"): ("element",),
}


class KernelState:
    """The network state of one host's kernel; a power failure clears it."""

    def __init__(self, address: str) -> None:
        self._address = address
        self.links: dict[str, Link] = {}
        #: The MAC address for each device and IP address.
        self.neighbours: dict[tuple[str, str], str] = {}
        #: The node's address for each device and MAC address.
        self.forwarding: dict[tuple[str, str], str] = {}
        #: The routes, by their table and destination.
        self.routes: dict[tuple[int, str], Route] = {}
        self.rules: dict[str, RoutingRule] = {}
        #: The queues that receive the names of deleted links.
        self.watchers: list[asyncio.Queue[str]] = []
        #: The nftables ruleset of each network namespace, by the pid of a process in it. The key 0
        #: stands for the host.
        self.tables: dict[int, str] = {}
        #: The function that answers DNS queries at each address.
        self.resolvers: dict[str, Answer] = {}
        self.crash()

    def crash(self) -> None:
        """Lose power: nothing stays but the host's own interface."""
        for table in (self.links, self.neighbours, self.forwarding, self.routes, self.rules):
            table.clear()
        self.tables = {0: ""}
        self._put(Link(name="eth0", mtu=1500, is_up=True, subnets=(f"{self._address}/24",)))

    def add_bridge(self, name: str, labels: Mapping[str, str]) -> None:
        """Create a network's bridge as the engine does, with the addresses in its labels."""
        addresses = labels.get("swarmd.gateways", "").split(",")
        bridge = Link(name=name, kind="bridge", mtu=1450, mac="02:42:de:ad:be:ef", is_up=True)
        self._put(
            replace(bridge, subnets=tuple(f"{address}/32" for address in addresses if address))
        )

    def _put(self, link: Link) -> None:
        self.links[link.name] = link

    def delete_link(self, name: str) -> None:
        """Delete a device and its entries.  Raises OSError if there is none."""
        self.link(name)
        del self.links[name]
        for watcher in self.watchers:
            watcher.put_nowait(name)
        for link in self.links.values():
            if link.master == name:
                self._put(replace(link, master=""))
        for table in (self.neighbours, self.forwarding):
            for key in [key for key in table if key[0] == name]:
                del table[key]
        for place in [place for place, route in self.routes.items() if route.device == name]:
            del self.routes[place]

    def link(self, name: str) -> Link:
        """The named device.  Raises OSError if there is none."""
        if name not in self.links:
            raise OSError(f'Cannot find device "{name}"')
        return self.links[name]

    # ---- `ip` and `bridge`, one line

    def change(self, line: str) -> None:
        """Carry out a line of a batch.  Raises OSError."""
        words = line.split()
        match words[0], words[1]:
            case "link", "add":
                self._add_vxlan(words[2], words)
            case "link", "del":
                self.delete_link(words[2])
            case "link", "set":
                self._set_link(words[2:])
            case (("neigh" | "fdb"), _):
                self._change_entry(words)
            case "route", verb:
                self._change_route(verb, words[2:])
            case "rule", "add":
                self.rules[str(_parse_rule(words))] = _parse_rule(words)
            case "rule", "del":
                self.rules.pop(str(_parse_rule(words)), None)
            case _:
                raise OSError(f"{line}: not simulated; add it to sim/fakes/kernel.py")

    def _add_vxlan(self, name: str, words: Sequence[str]) -> None:
        if name in self.links:
            raise OSError("RTNETLINK answers: File exists")
        vxlan = Vxlan(
            vni=int(_get_word_after(words, "id")),
            local=_get_word_after(words, "local"),
            port=int(_get_word_after(words, "dstport")),
            learning="nolearning" not in words,
            proxy="proxy" in words,
        )
        self._put(
            Link(name=name, kind="vxlan", mtu=int(_get_word_after(words, "mtu")), vxlan=vxlan)
        )

    def _set_link(self, words: Sequence[str]) -> None:
        if words[0] == "dev":  # `bridge link set dev … hairpin on`
            self.link(words[1])
            return
        link = self.link(words[0])
        match words[1:]:
            case ["address", mac]:
                self._put(replace(link, mac=mac))
            case ["mtu", mtu]:
                self._put(replace(link, mtu=int(mtu)))
            case ["master", bridge, "up"]:
                self.link(bridge)
                self._put(replace(link, master=bridge, is_up=True))
            case _:
                raise OSError(
                    f"link set {' '.join(words)}: not simulated; add it to sim/fakes/kernel.py"
                )

    def _change_entry(self, words: Sequence[str]) -> None:
        table = self.neighbours if words[0] == "neigh" else self.forwarding
        device = _get_word_after(words, "dev")
        key = words[2]
        self.link(device)
        if "master" in words:  # Entries of the bridge itself are never read back.
            return
        if words[1] == "del":
            if table.pop((device, key), None) is None:
                raise OSError("RTNETLINK answers: No such file or directory")
        else:
            table[device, key] = _get_word_after(words, "lladdr" if words[0] == "neigh" else "dst")

    def _change_route(self, verb: str, words: Sequence[str]) -> None:
        table = int(_get_word_after(words, "table")) if "table" in words else MAIN_TABLE
        place = (table, words[0])
        if verb == "del":
            if self.routes.pop(place, None) is None:
                raise OSError("RTNETLINK answers: No such process")
            return
        device = _get_word_after(words, "dev")
        self.link(device)
        protocol = int(_get_word_after(words, "proto").replace("kernel", "2"))
        gateway = _get_word_after(words, "via") if "via" in words else ""
        self.routes[place] = Route(words[0], device, gateway, table, protocol)


def _parse_rule(words: Sequence[str]) -> RoutingRule:
    mark, mask = (_get_word_after(words, "fwmark") if "fwmark" in words else "0/0").split("/")
    source = _get_word_after(words, "from").removesuffix("/32") if "from" in words else ""
    priority = int(_get_word_after(words, "pref"))
    table = int(_get_word_after(words, "lookup"))
    return RoutingRule(priority, int(mark, 16), int(mask, 16), table, source)


def _get_word_after(words: Sequence[str], word: str) -> str:
    return words[words.index(word) + 1]


def applied(known: str, text: str) -> str:
    """Apply the nft transaction `text` to the ruleset `known`, and return the result.

    A ruleset consists of `add` lines, one for each element. Raises OSError if a table that is to be
    created exists.
    """
    lines = dict.fromkeys(known.splitlines())
    for line in text.splitlines():
        verb, kind, place = line.split(" ", 2)
        if verb == "create" and f"add table {place}" in lines:
            raise OSError("nft: File exists")
        elements = _split_elements(place) if kind == "element" else [place]
        for element in elements:
            if verb in ("add", "create"):
                lines[f"add {kind} {element}"] = None
            else:
                gone = tuple(f"add {part} {element} " for part in _REMOVED_KINDS[verb, kind])
                lines = {old: None for old in lines if not f"{old} ".startswith(gone)}
    return "".join(f"{line}\n" for line in lines)


def _split_elements(elements: str) -> list[str]:
    place, _, listed = elements.removesuffix(" }").partition(" { ")
    return [f"{place} {element}" for element in listed.split(", ")]


class _BoundSockets:
    """Sockets of one address."""

    def __init__(self, unbind: Callable[[], object] = lambda: None) -> None:
        self._unbind = unbind

    def close(self) -> None:
        """Stop answering at the address."""
        self._unbind()


class SimKernel:
    """The Kernel port of one process."""

    def __init__(self, state: KernelState, is_alive: Callable[[], bool]) -> None:
        self._state = state
        self._is_alive = is_alive

    async def nft(self, text: str, *, pid: int = 0) -> None:
        """As `Kernel.nft`."""
        if pid not in self._state.tables:
            raise OSError(f"nsenter: cannot open /proc/{pid}/ns/net: No such file or directory")
        if self._is_alive():
            self._state.tables[pid] = applied(self._state.tables[pid], text)

    async def nft_each(
        self, text: str, pids: Sequence[int], table: str = ""
    ) -> Mapping[int, Mapping[str, int]]:
        """As `Kernel.nft_each`."""
        existing_pids = [pid for pid in pids if pid in self._state.tables]
        for pid in existing_pids:
            await self.nft(text, pid=pid)
        return await self.container_counters(table, existing_pids)

    def release_namespaces(self) -> None:
        """As `Kernel.release_namespaces`: nothing is kept open here."""

    async def touched(self, pids: Collection[int]) -> Collection[int]:
        """As `Kernel.touched`: nobody else writes rules here."""
        assert pids
        return ()

    async def counters(self, table: str) -> Mapping[str, int]:
        """As `Kernel.counters`: simulated packets are not counted."""
        return self._counters(table, 0)

    async def counter(self, table: str, name: str) -> int | None:
        """As `Kernel.counter`."""
        return self._counters(table, 0).get(name)

    async def container_counters(
        self, table: str, pids: Collection[int]
    ) -> Mapping[int, Mapping[str, int]]:
        """As `Kernel.container_counters`."""
        return {pid: self._counters(table, pid) for pid in pids if pid in self._state.tables}

    def _counters(self, table: str, pid: int) -> Mapping[str, int]:
        start = f"add counter ip {table} "
        lines = self._state.tables[pid].splitlines()
        return {line.removeprefix(start): 0 for line in lines if line.startswith(start)}

    async def ip(self, lines: Sequence[str]) -> None:
        """As `Kernel.ip`."""
        self._run_batch(lines)

    async def bridge(self, lines: Sequence[str]) -> None:
        """As `Kernel.bridge`."""
        self._run_batch(lines)

    async def entries(self, neighbours: Sequence[str], forwarding: Sequence[str]) -> None:
        """As `Kernel.entries`."""
        await self.ip(neighbours)
        await self.bridge(forwarding)

    def _run_batch(self, lines: Sequence[str]) -> None:
        """Try all lines, and then raise the first error, if there was one."""
        refused: list[OSError] = []
        if self._is_alive():
            for line in lines:
                try:
                    self._state.change(line)
                except OSError as error:
                    refused.append(error)
        if refused:
            raise refused[0]

    async def list_links(self, *, pid: int = 0) -> Sequence[Link]:
        """As `Kernel.list_links`.  Those of containers are not simulated."""
        return [] if pid else list(self._state.links.values())

    async def list_routes(self, *, pid: int = 0, is_ipv6: bool = False) -> Sequence[Route]:
        """As `Kernel.list_routes`. Those of containers and of IPv6 are not simulated."""
        return [] if pid or is_ipv6 else list(self._state.routes.values())

    async def has_route_to(self, address: str) -> bool:
        """As `Kernel.has_route_to`: each host has a default route."""
        assert address
        return True

    async def list_rules(self, *, is_ipv6: bool = False) -> Sequence[RoutingRule]:
        """As `Kernel.list_rules`."""
        return [] if is_ipv6 else list(self._state.rules.values())

    async def list_neighbours(self) -> Sequence[Entry]:
        """As `Kernel.list_neighbours`."""
        return [
            Entry(device, mac, address) for (device, address), mac in self._state.neighbours.items()
        ]

    async def list_forwarding(self) -> Sequence[Entry]:
        """As `Kernel.list_forwarding`."""
        return [Entry(*key, node) for key, node in self._state.forwarding.items()]

    async def port_users(self, protocol: str, port: int) -> Sequence[PortUser]:
        """As `Kernel.port_users`: no other program runs here."""
        assert protocol, port
        return ()

    async def hairpin_modes(self, bridge: str) -> Mapping[str, bool]:
        """As `Kernel.hairpin_modes`.  The mode is not simulated."""
        self._state.link(bridge)
        return {name: False for name, link in self._state.links.items() if link.master == bridge}

    async def forget_closed(self, backends: Collection[str]) -> None:
        """As `Kernel.forget_closed`: connections are not tracked here."""
        assert backends

    async def forget_udp_flows(
        self,
        is_stale: Callable[[UdpFlow], bool],
        ports: Collection[int] = (),
        *,
        is_ipv6: bool = False,
        pid: int = 0,
    ) -> None:
        """As `Kernel.forget_udp_flows`: flows are not tracked here either."""
        assert callable(is_stale), (ports, is_ipv6, pid)

    async def reset_connections(
        self,
        own: Collection[str],
        peers: Collection[str],
        vips: Collection[str] = (),
        *,
        pid: int = 0,
    ) -> None:
        """As `Kernel.reset_connections`: containers have no sockets here."""
        assert own, (peers, vips, pid)

    async def reset_clients(self, backends: Collection[str]) -> None:
        """As `Kernel.reset_clients`."""
        assert backends

    async def output(self, *argv: str) -> str:
        """As `Kernel.output`; the firewall of the engine accepts everything."""
        assert argv
        return ""

    async def launch(self, *argv: str, timeout_s: float) -> None:
        """Run a command that may take this long.  Raises OSError with its message if it fails."""
        async with asyncio.timeout(timeout_s):
            await self.output(*argv)

    async def feed(self, text: str, *argv: str) -> str:
        """As `Kernel.feed`: such tools are not installed."""
        raise OSError(f"{argv[0]} is not installed, and reads none of {len(text)} characters")

    async def run(self, *argv: str) -> int:
        """As `Kernel.run`: commands succeed, except that this kernel has no WireGuard."""
        return 1 if argv[0] in ("ip", "wireguard-go") else 0

    async def sysctl(self, name: str, value: str) -> None:
        """As `Kernel.sysctl`: nobody reads it back."""
        assert name, value

    async def keep_half_closed(self, *, pid: int = 0) -> None:
        """As `Kernel.keep_half_closed`: connections are not tracked here."""
        assert pid >= 0

    def hold_port(self, protocol: str, port: int, address: str) -> _BoundSockets:
        """As `Kernel.hold_port`: no other program runs here."""
        assert protocol, (port, address)
        return _BoundSockets()

    def is_port_served(self, protocol: str, port: int, address: str) -> bool:
        """As `Kernel.is_port_served`."""
        assert protocol, (port, address)
        return False

    def has_ipv6(self) -> bool:
        """As `Kernel.has_ipv6`."""
        return False

    async def links_gone(self) -> AsyncGenerator[str]:
        """As `Kernel.links_gone`."""
        names: asyncio.Queue[str] = asyncio.Queue()
        self._state.watchers.append(names)
        try:
            while True:
                yield await names.get()
        finally:
            self._state.watchers.remove(names)

    async def rules_touched(self) -> AsyncGenerator[tuple[str, str]]:
        """As `Kernel.rules_touched`: nobody else writes rules here."""
        await asyncio.Event().wait()
        yield "", ""

    async def listen(self, address: str, _port: int, answer: Answer) -> Listening:
        """As `dataplane.dns.sockets.listen`, on this simulated host."""
        resolvers = self._state.resolvers
        if self._is_alive():
            resolvers[address] = answer
        return _BoundSockets(lambda: resolvers.pop(address) if self._is_alive() else None)
