"""`swarmd doctor` in the daemon: each node checks itself and probes the others."""

import asyncio
import platform
from collections.abc import Callable, Collection, Sequence

import msgspec

from swarmd.dataplane.loop import DataPlanes
from swarmd.dataplane.nameservers import nameservers
from swarmd.engine.client import DockerEngine
from swarmd.errors import SwarmError
from swarmd.health.doctor.collect import collect_facts
from swarmd.health.doctor.echo import SocketEcho
from swarmd.health.doctor.facts import Answered, Asked, Examined, HostFacts, Reach, Way
from swarmd.linux.networking.kernel import LinuxKernel
from swarmd.model.faults import FaultKind
from swarmd.model.networking.devices import RESOLVER_PORT
from swarmd.model.node import Node, NodeState
from swarmd.net.addresses import join_address, split_address
from swarmd.peers import methods
from swarmd.peers.addresses import port_of
from swarmd.peers.identity import Identity
from swarmd.peers.pool import ConnectionPool
from swarmd.ports import Address, Peer, Seconds
from swarmd.ports.bundle import Ports
from swarmd.store.view import View
from swarmd.wire.packed import pack, unpack

#: Timeout for a node's checks and probes; a slower node is reported as not answering.
EXAMINE_S: Seconds = 20.0
_WAY_S: Seconds = 3.0
#: So many others are tried from each node: in a larger swarm those that follow it.
_MAX_WAYS = 50
_SMALL_BYTES = 100


class Checker:
    """Runs the doctor's checks on one node."""

    def __init__(
        self,
        ports: Ports,
        identity: Callable[[], Identity],
        peers: ConnectionPool,
        alive: Callable[[], Collection[str]],
        planes: DataPlanes,
        state_dir: str,
    ) -> None:
        self._ports = ports
        self._identity = identity
        self._peers = peers
        self._alive = alive
        self._planes = planes
        self._state_dir = state_dir

    async def answer(self, _peer: Peer, payload: bytes) -> bytes:
        """Run the checks that a manager requests: `Asked` → `Examined`."""
        asked = unpack(payload, Asked)
        return pack(await self.examine(asked.ways, asked.down))

    async def examine(self, ways: Sequence[Way], down: Collection[str] = ()) -> Examined:
        """Check this host, and probe the network paths to the nodes in `ways`."""
        ports = self._ports
        async with asyncio.TaskGroup() as group:
            trying = [group.create_task(self._try(way)) for way in ways]
            looking = group.create_task(self._gather_facts(down))
        reaches = tuple(task.result() for task in trying)
        return Examined(host=looking.result(), reaches=reaches, wall=ports.clock.wall())

    async def _gather_facts(self, down: Collection[str]) -> HostFacts:
        ports = self._ports
        planes = self._planes
        overlay_port = await planes.overlay_port()
        port = split_address(Address(self._identity().listen_address))[1]
        seen = await collect_facts(
            ports.engine, ports.kernel, self._state_dir, planes.name_servers, overlay_port, port
        )
        kept = planes.kept
        crashing = ports.crashing()
        proxy = planes.proxy
        kinds: dict[str, str] = {
            **dict.fromkeys(crashing, FaultKind.CRASHING_LOOP),
            **dict.fromkeys(planes.list_network_faults(), FaultKind.NETWORK),
            # Its faults begin with its problems, in their order.
            **dict(zip(proxy.problems, (f.kind for f in proxy.list_faults()), strict=False)),
        }
        return msgspec.structs.replace(
            seen,
            kept=msgspec.structs.replace(kept, failures=(*crashing, *kept.failures)),
            warnings=planes.list_warnings(down),
            fault_kinds={text.removeprefix("WARNING: "): kind for text, kind in kinds.items()},
        )

    async def examine_worker(self) -> Examined:
        """Check this host and the paths to the managers, of which a worker needs at least one."""
        managers = self._identity().managers
        ways = (Way(node_id=m.node_id, hostname=m.address, address=m.address) for m in managers)
        return await self.examine(tuple(ways))

    async def _try(self, way: Way) -> Reach:
        error = ""
        try:
            async with asyncio.timeout(_WAY_S):
                connection = await self._ports.network.connect(
                    Address(way.address), self._identity().credentials
                )
            connection.close()
        except OSError as refused:
            error = str(refused) or "no answer"
        echo = self._ports.echo or SocketEcho()
        small = None
        full = None
        size = 0
        has_tcp = None
        if way.overlay and not error:
            has_tcp = await echo.connects(way.overlay, RESOLVER_PORT)
            small, _ = await echo.ping(way.overlay, _SMALL_BYTES)
            # On a node that has just joined, the network may have come up since the first try.
            has_tcp = has_tcp or await echo.connects(way.overlay, RESOLVER_PORT)
            if small:
                full, size = await echo.ping(way.overlay)
            elif has_tcp:
                small = None  # a firewall there drops pings alone
        largest = (
            await echo.find_largest_size(way.overlay, _SMALL_BYTES, size) if full is False else 0
        )
        return Reach(
            node_id=way.node_id,
            hostname=way.hostname,
            port=split_address(Address(way.address))[1],
            port_error=error,
            is_heard=way.node_id in self._alive(),
            small=small,
            full=full,
            full_bytes=size,
            has_tcp=has_tcp,
            largest_bytes=largest,
        )

    # ---- all nodes, by a manager

    async def examine_leaderless(self, view: View, hostname: str) -> list[Answered]:
        """`examine_all` for a manager without a leader, whose view may have no nodes yet."""
        found = {result.node_id: result for result in await self.examine_all(view)}
        node_id = self._identity().node_id
        own = found.pop(node_id, None) or Answered(
            node_id=node_id, hostname=hostname, examined=await self.examine(())
        )
        return [msgspec.structs.replace(own, is_leaderless=True), *found.values()]

    async def examine_all(self, view: View) -> list[Answered]:
        """Have each node that is not down check itself and its paths to the next few nodes."""
        own = self._identity().advertise_address
        nodes = [n for n in view.nodes().values() if n.status.state is not NodeState.DOWN]
        ways = [_build_path(view, node, port_of(node, own)) for node in nodes if node.status.addr]
        down = tuple(sorted(set(self._alive()).difference(node.id for node in nodes)))
        async with asyncio.TaskGroup() as group:
            asking = [
                group.create_task(
                    self._ask(way, (ways * 2)[at + 1 : at + len(ways)][:_MAX_WAYS], down)
                )
                for at, way in enumerate(ways)
            ]
        return [task.result() for task in asking]

    async def _ask(self, way: Way, others: Sequence[Way], down: tuple[str, ...] = ()) -> Answered:
        clock = self._ports.clock
        began = clock.wall()
        silent = Answered(node_id=way.node_id, hostname=way.hostname, examined=None)
        try:
            if way.node_id == self._identity().node_id:
                examined = await self.examine(others, down)
            else:
                asked = pack(Asked(ways=tuple(others), down=down))
                link = await self._peers.to(way.address)
                if link.peer.node_id != way.node_id:  # nodes behind one router share its address
                    return silent
                answer = await link.call(methods.EXAMINE, asked, timeout_s=EXAMINE_S)
                examined = unpack(answer, Examined)
        except SwarmError:
            return silent
        # It answered at some moment of the call: only what is outside of that is its clock's fault.
        early = examined.wall - began
        late = examined.wall - clock.wall()
        ahead = late if late > 0 else min(early, 0)
        return Answered(
            node_id=way.node_id, hostname=way.hostname, examined=examined, ahead_s=ahead / 1e9
        )


def _build_path(view: View, node: Node, port: int) -> Way:
    ingress = next((network for network in view.networks().values() if network.is_ingress), None)
    member = node.member
    return Way(
        node_id=node.id,
        hostname=node.hostname,
        address=member.address if member else join_address(node.status.addr, port),
        overlay=(node.address_in(ingress.id) or "") if ingress else "",
    )


async def examine_this_host(engine_path: str, state_dir: str) -> Answered:
    """Check this host without a running daemon."""
    async with DockerEngine(engine_path) as engine:
        host = await collect_facts(engine, LinuxKernel(), state_dir, nameservers()().servers)
    return Answered(node_id="", hostname=platform.node(), examined=Examined(host=host))
