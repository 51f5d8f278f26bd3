"""`swarmd doctor` in the daemon: each node checks itself and probes the others."""

import asyncio
import platform
from collections.abc import Callable, Collection, Sequence

import msgspec

from swarmd.dataplane.loop import DataPlanes
from swarmd.dataplane.nameservers import nameservers
from swarmd.engine.client import DockerEngine
from swarmd.errors import SwarmError
from swarmd.health.doctor.collect import Traffic, collect_facts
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
#: Timeout for connecting to the swarm's port of another node.
_CONNECT_TIMEOUT_S: Seconds = 3.0
#: Each node probes at most this many others. In a larger swarm it takes those that follow it in the
#: list of nodes.
_MAX_PROBE_TARGETS = 50
#: The size of a ping that fits through any path.
_SMALL_PING_BYTES = 100


class Checker:
    """Runs the doctor's checks on one node."""

    def __init__(  # noqa: PLR0913 - the parts of the node
        self,
        ports: Ports,
        identity: Callable[[], Identity],
        peers: ConnectionPool,
        alive: Callable[[], Collection[str]],
        planes: DataPlanes,
        state_dir: str,
        *,
        get_port_problem: Callable[[], str],
    ) -> None:
        self._ports = ports
        self._identity = identity
        self._peers = peers
        #: Returns the ids of the nodes that this node currently hears by gossip.
        self._alive = alive
        self._planes = planes
        self._state_dir = state_dir
        self._get_port_problem = get_port_problem

    async def answer(self, _peer: Peer, payload: bytes) -> bytes:
        """Answer a manager's request for checks.  The payload is `Asked`, the reply `Examined`."""
        request = unpack(payload, Asked)
        return pack(await self.examine(request.ways, request.down))

    async def examine(self, ways: Sequence[Way], down: Collection[str] = ()) -> Examined:
        """Check this host, and probe the network paths to other nodes.

        Each of `ways` has the addresses of one node to probe.  `down` has the ids of the nodes that
        the managers regard as down, although the asking manager still hears their gossip.
        """
        ports = self._ports
        async with asyncio.TaskGroup() as group:
            probes = [group.create_task(self._probe(target)) for target in ways]
            host_facts = group.create_task(self._gather_facts(down))
        reaches = tuple(task.result() for task in probes)
        return Examined(host=host_facts.result(), reaches=reaches, wall=ports.clock.wall())

    async def _gather_facts(self, down: Collection[str]) -> HostFacts:
        ports = self._ports
        planes = self._planes
        overlay_port = await planes.overlay_port()
        _, port = split_address(Address(self._identity().listen_address))
        traffic = Traffic(port, planes.node_pairs, planes.has_encrypted_networks)
        facts = await collect_facts(
            ports.engine, ports.kernel, self._state_dir, planes.name_servers, overlay_port, traffic
        )
        kept = planes.kept
        crashing = ports.crashing()
        proxy = planes.proxy
        kinds: dict[str, str] = {
            **dict.fromkeys(crashing, FaultKind.CRASHING_LOOP),
            **dict.fromkeys(planes.list_network_faults(), FaultKind.NETWORK),
            # The proxy's list of faults begins with its problems, in the same order.
            **dict(
                zip(proxy.problems, (fault.kind for fault in proxy.list_faults()), strict=False)
            ),
        }
        return msgspec.structs.replace(
            facts,
            kept=msgspec.structs.replace(kept, failures=(*crashing, *kept.failures)),
            warnings=planes.list_warnings(down),
            port_problem=self._get_port_problem(),
            fault_kinds={text.removeprefix("WARNING: "): kind for text, kind in kinds.items()},
        )

    async def examine_worker(self) -> Examined:
        """Check this host and the paths to the managers, of which a worker needs at least one."""
        managers = self._identity().managers
        targets = (
            Way(node_id=manager.node_id, hostname=manager.address, address=manager.address)
            for manager in managers
        )
        return await self.examine(tuple(targets))

    async def _probe(self, target: Way) -> Reach:
        error = ""
        try:
            async with asyncio.timeout(_CONNECT_TIMEOUT_S):
                connection = await self._ports.network.connect(
                    Address(target.address), self._identity().credentials
                )
            connection.close()
        except OSError as failure:
            error = str(failure) or "no answer"
        echo = self._ports.echo or SocketEcho()
        # These test the overlay network with a small ping, a ping of the full MTU, and a TCP
        # connection.  None means that the test was not made, or tells nothing.
        has_small_reply = None
        has_full_reply = None
        full_bytes = 0
        has_tcp = None
        if target.overlay and not error:
            has_tcp = await echo.connects(target.overlay, RESOLVER_PORT)
            has_small_reply, _ = await echo.ping(target.overlay, _SMALL_PING_BYTES)
            # On a node that has just joined, the network may have come up since the first try.
            has_tcp = has_tcp or await echo.connects(target.overlay, RESOLVER_PORT)
            if has_small_reply:
                has_full_reply, full_bytes = await echo.ping(target.overlay)
            elif has_tcp:
                has_small_reply = None  # a firewall there drops only pings
        largest_bytes = (
            await echo.find_largest_size(target.overlay, _SMALL_PING_BYTES, full_bytes)
            if has_full_reply is False
            else 0
        )
        return Reach(
            node_id=target.node_id,
            hostname=target.hostname,
            port=split_address(Address(target.address))[1],
            port_error=error,
            is_heard=target.node_id in self._alive(),
            small=has_small_reply,
            full=has_full_reply,
            full_bytes=full_bytes,
            has_tcp=has_tcp,
            largest_bytes=largest_bytes,
            tunnel_port=self._find_tunnel_port(target.node_id),
        )

    def _find_tunnel_port(self, node_id: str) -> int:
        """Return a node's WireGuard port if all traffic to it takes the tunnel, or else 0."""
        pairs = self._planes.node_pairs
        tunnelled = (node for node in pairs.partners if node.data_path in pairs.tunnelled)
        return next((node.tunnel_port for node in tunnelled if node.id == node_id), 0)

    # ---- all nodes, by a manager

    async def examine_leaderless(self, view: View, hostname: str) -> list[Answered]:
        """Run `examine_all` on a manager that has no leader, and put that manager's result first.

        The view may have no nodes yet.  The manager then checks only itself.
        """
        results = {result.node_id: result for result in await self.examine_all(view)}
        node_id = self._identity().node_id
        own_result = results.pop(node_id, None) or Answered(
            node_id=node_id, hostname=hostname, examined=await self.examine(())
        )
        return [msgspec.structs.replace(own_result, is_leaderless=True), *results.values()]

    async def examine_all(self, view: View) -> list[Answered]:
        """Have each node that is not down check itself and its paths to the next few nodes."""
        own_address = self._identity().advertise_address
        nodes = [node for node in view.nodes().values() if node.status.state is not NodeState.DOWN]
        targets = [
            _build_target(view, node, port_of(node, own_address))
            for node in nodes
            if node.status.addr
        ]
        down = tuple(sorted(set(self._alive()).difference(node.id for node in nodes)))
        async with asyncio.TaskGroup() as group:
            requests = [
                group.create_task(self._ask(target, _list_targets_after(targets, index), down))
                for index, target in enumerate(targets)
            ]
        return [task.result() for task in requests]

    async def _ask(
        self, target: Way, others: Sequence[Way], down: tuple[str, ...] = ()
    ) -> Answered:
        clock = self._ports.clock
        began_at = clock.wall()
        no_answer = Answered(node_id=target.node_id, hostname=target.hostname, examined=None)
        try:
            if target.node_id == self._identity().node_id:
                examined = await self.examine(others, down)
            else:
                request = pack(Asked(ways=tuple(others), down=down))
                link = await self._peers.to(target.address)
                if link.peer.node_id != target.node_id:  # nodes behind one router share its address
                    return no_answer
                answer = await link.call(methods.EXAMINE, request, timeout_s=EXAMINE_S)
                examined = unpack(answer, Examined)
        except SwarmError:
            return no_answer
        # The node read its clock at some moment during the call, so only an offset beyond the
        # call's start or end is an error of that clock.
        offset_from_start = examined.wall - began_at
        offset_from_end = examined.wall - clock.wall()
        ahead = offset_from_end if offset_from_end > 0 else min(offset_from_start, 0)
        return Answered(
            node_id=target.node_id, hostname=target.hostname, examined=examined, ahead_s=ahead / 1e9
        )


def _list_targets_after(targets: Sequence[Way], index: int) -> list[Way]:
    """Return the nodes that the node at `index` probes: the next ones, wrapping around the end."""
    others = [*targets[index + 1 :], *targets[:index]]
    return others[:_MAX_PROBE_TARGETS]


def _build_target(view: View, node: Node, port: int) -> Way:
    ingress = view.ingress()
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
