"""The helpers of `test_loops` that other tests use too."""

import asyncio
import contextlib
from collections.abc import Collection, Sequence
from typing import cast

from swarmd.model.ids import ServiceID, TaskID
from swarmd.model.networking.dataplane import LocalTask
from swarmd.ports import Kernel, Link, PortUser
from swarmd.sim.fakes.kernel import applied
from tests.planes import STACK


class Recorder:
    """Says what it is told to say, and keeps what it is told to do."""

    bridges: tuple[str, ...] = ()

    def __init__(self) -> None:
        self.done: list[str] = []
        self.bridge_ports = ["swx4096"]
        self.has_bridge = True
        self.has_firewall = True
        #: pids of processes that are gone
        self.gone: set[int] = set()
        #: pids of processes whose network takes no table
        self.refusing: set[int] = set()
        #: where somebody else has written rules since; 0 = on the host
        self.foreign: set[int] = set()
        #: somebody does everywhere and all the time, as engines do while they start containers
        self.is_busy = False
        self.written: list[tuple[int, str]] = []
        #: what they come to
        self.tables: dict[int, str] = {}
        self.changed = asyncio.Event()
        #: published ports that are kept from others, and ports that others have
        self.held: set[tuple[str, int]] = set()
        self.taken: set[tuple[str, int]] = set()
        #: what a container has sent to VIPs, as conntrack lists it
        self.datagrams = ""

    def _do(self, what: str) -> None:
        self.done.append(what)
        self.changed.set()

    async def nft(self, text: str, *, pid: int = 0) -> None:
        if pid in self.gone:
            self.changed.set()
            raise ProcessLookupError(f"process {pid} is gone")
        if pid in self.refusing:
            raise OSError("nft: Operation not supported")
        self.tables[pid] = applied(self.tables.get(pid, ""), text)
        self.written.append((pid, text))
        self._do("nft")

    def release_namespaces(self):
        """It keeps nothing open."""

    async def nft_each(self, text, pids, table=""):
        done = {}
        for pid in pids:
            with contextlib.suppress(OSError):
                await self.nft(text, pid=pid)
                done |= await self.container_counters(table, [pid]) if table else {pid: {}}
        return done

    async def touched(self, pids: Collection[int]) -> Collection[int]:
        found = self.foreign & set(pids)
        self.foreign = self.foreign - set(pids)
        return set(pids) if self.is_busy else found

    async def container_counters(self, table, pids):
        counter = f"add counter ip {table} udp_flows"
        return {
            pid: {"udp_flows": len(self.datagrams.splitlines())}
            if counter in self.tables.get(pid, "")
            else {}
            for pid in pids
            if pid not in self.gone
        }

    async def ip(self, lines: Sequence[str]) -> None:
        self.done.extend(lines)
        self.changed.set()

    async def bridge(self, lines: Sequence[str]) -> None:
        self.done.extend(lines)
        self.changed.set()

    async def forget_closed(self, backends: Collection[str]) -> None:
        raise OSError(f"refused {backends}")

    async def forget_udp_flows(self, *_, **__):
        """It tracks none."""

    async def keep_half_closed(self, *, pid=0):
        """It tracks no connections."""

    async def list_links(self):
        return [Link(name=name, kind="bridge") for name in self.bridges]

    async def list_routes(self, **_):
        return []

    list_rules = list_routes

    async def port_users(self, protocol, port):
        return [PortUser("0.0.0.0", "nginx (pid 7)")] if (protocol, port) in self.taken else []

    async def hairpin_modes(self, bridge: str) -> dict[str, bool]:
        if not self.has_bridge:
            raise OSError(f"no interface {bridge}")
        return dict.fromkeys(self.bridge_ports, False)

    async def output(self, *argv: str) -> str:
        if argv[0] == "iptables" and "-S" not in argv:
            self._do(" ".join(argv[3:]))
        elif argv[0] == "iptables" and not self.has_firewall:
            raise OSError("iptables is not installed")
        if argv[0] == "nsenter":
            return self.datagrams
        return "-N DOCKER-USER" if argv[0] == "iptables" else ""

    def hold_port(self, protocol: str, port: int, address: str) -> Held:
        assert ":" not in address
        if (protocol, port) in self.taken:
            raise OSError(98, "Address already in use")
        held = Held(self, (protocol, port))
        self.held.add((protocol, port))
        return held

    def is_port_served(self, protocol: str, port: int, address: str) -> bool:
        assert ":" not in address
        return (protocol, port) in self.taken

    def has_ipv6(self) -> bool:
        return False

    async def run(self, *argv: str) -> int:
        if "-D" in argv:
            self._do(" ".join(argv))
        return 0 if self.has_firewall or argv[0] != "iptables" else 1


class Held:
    """A port until it is closed."""

    def __init__(self, recorder: Recorder, port: tuple[str, int]) -> None:
        self._recorder = recorder
        self._port = port

    def close(self) -> None:
        self._recorder.held.remove(self._port)


def kernel(recorder: Recorder) -> Kernel:
    return cast(Kernel, recorder)


def task(task_id: TaskID, pid: int) -> LocalTask:
    return LocalTask(
        task_id=task_id,
        service_id=ServiceID("s"),
        container_id=f"container{pid}",
        pid=pid,
        addresses={STACK: (f"10.0.1.{pid}",)},
    )
