"""The dispatcher's streams: who is woken, and when they end."""

import asyncio
import itertools
import weakref
from collections.abc import AsyncGenerator, AsyncIterator, Iterable, Iterator
from contextlib import asynccontextmanager

import msgspec
import pytest

from swarmd.ca.crypto import X509Crypto
from swarmd.ca.former import with_demoted
from swarmd.dispatcher.down_checks import Answer
from swarmd.dispatcher.server import Dispatcher, DispatcherPorts
from swarmd.dispatcher.session_facts import announced_role, session_message
from swarmd.dispatcher.sessions import GRACE_PERIODS
from swarmd.errors import InvalidArgumentError, NoLeaderError, NotPermittedError
from swarmd.linux.clock import SystemClock, SystemRandom
from swarmd.model.assignment import Heartbeat, SessionMessage, SessionRequest
from swarmd.model.ids import NodeID, RequestID
from swarmd.model.networking.dataplane_delta import PlaneChange
from swarmd.model.node import EngineDescription, Node, NodeDescription, NodeState, Role
from swarmd.model.storage.homes import Lease
from swarmd.ports import Clock, Peer
from swarmd.store.entry import Change, Delete, Kind, PutCluster, PutNetwork, PutNode
from swarmd.store.sequencer import Write
from swarmd.store.store import Store
from swarmd.wire.packed import pack, unpack
from tests.beside import beside
from tests.unit.dispatcher.cluster import Cluster
from tests.virtual import LoopClock, in_virtual_time, told

N1 = NodeID("n1")
N2 = NodeID("n2")


class InstantLog:
    """A log whose every proposal is committed at once."""

    def __init__(self, store: Store) -> None:
        self._store = store
        self._index = 0

    async def propose(self, command: bytes) -> bytes:
        self._index += 1
        return self._store.apply(self._index, command)

    async def barrier(self) -> int:
        return self._index

    def leading_term(self) -> int | None:
        return 1


class Gossip:
    """What gossip knows; ports are silent."""

    def __init__(self, dead: Iterable[NodeID] = ()) -> None:
        self._dead = list(dead)
        #: what the next knocks find
        self.hosts: Iterator[bool] = iter(())
        self.asked: asyncio.Queue[NodeID] = asyncio.Queue()

    def dead(self) -> Iterable[NodeID]:
        return self._dead

    def is_alive(self, _node_id: NodeID) -> bool:
        return False

    async def ask(self, _node: Node) -> Answer:
        return Answer.SILENT

    async def is_host_up(self, node: Node) -> bool:
        self.asked.put_nowait(node.id)
        return next(self.hosts, False)


class Scene:
    """A leader's dispatcher over the records of three nodes."""

    def __init__(self, gossip: Gossip, clock: Clock) -> None:
        self.store = Store(clock, "n1")
        ports = DispatcherPorts(clock=clock, random=SystemRandom(), crypto=X509Crypto())
        self.dispatcher = Dispatcher(self.store, ports, 1, gossip)
        self._made = Cluster(nodes=3)
        self._made.think()

    async def write(self, *changes: Change) -> None:
        write = Write(request_id=RequestID(""), principal="test", decide=lambda *_: changes)
        await self.store.write(write)

    async def fill(self) -> None:
        """The records."""
        tables = self._made.tables
        assert tables.cluster is not None
        await self.write(
            PutCluster(record=tables.cluster),
            *(PutNetwork(record=network) for network in tables.networks().values()),
            *(PutNode(record=node) for node in tables.nodes().values()),
        )

    async def session(self, node_id: NodeID) -> tuple[AsyncGenerator[bytes], str]:
        """A new one, and its id."""
        node = self.store.view().node(node_id)
        assert node is not None
        assert node.description is not None
        request = SessionRequest(description=node.description, engine_reachable=True)
        stream = self.dispatcher.session(_peer(node_id), pack(request))
        message = unpack(await anext(stream), SessionMessage)
        return stream, message.session_id

    async def planes(self, node_id: NodeID, session_id: str) -> AsyncGenerator[bytes]:
        """A stream that was read up to now."""
        stream = self.dispatcher.data_plane(_peer(node_id), session_id.encode())
        while unpack(await anext(stream), PlaneChange).has_more:
            pass
        return stream


def _peer(node_id: NodeID) -> Peer:
    return Peer(node_id=node_id, role="worker", cluster_id="cluster", host="10.77.0.9")


@asynccontextmanager
async def leading(gossip: Gossip | None = None, clock: Clock | None = None) -> AsyncIterator[Scene]:
    scene = Scene(gossip or Gossip(), clock or SystemClock())
    async with asyncio.TaskGroup() as group:
        storing = group.create_task(scene.store.run(InstantLog(scene.store)))
        await scene.fill()
        dispatching = group.create_task(scene.dispatcher.run())
        yield scene
        dispatching.cancel()
        storing.cancel()


async def test_a_second_registration_ends_all_streams_of_the_first_session() -> None:
    """An agent that was cut off comes back; nothing else may change for a long time."""
    async with leading() as scene:
        first, session_id = await scene.session(N1)
        plane = await scene.planes(N1, session_id)
        async with asyncio.TaskGroup() as group:
            registering = group.create_task(scene.session(N1))
            assert await anext(plane, None) is None
            assert await anext(first, None) is None
        second, _ = registering.result()
        await second.aclose()


async def test_a_new_leader_probes_nodes_that_died_before_its_term() -> None:
    """The former leader's host lost power: gossip knew it before the election was over."""
    gossip = Gossip(dead=[N2])
    async with leading(gossip):
        assert await gossip.asked.get() == N2


async def test_a_node_that_is_already_down_is_not_probed() -> None:
    gossip = Gossip(dead=[N2, NodeID("n3")])
    scene = Scene(gossip, SystemClock())
    async with asyncio.TaskGroup() as group:
        storing = group.create_task(scene.store.run(InstantLog(scene.store)))
        await scene.fill()
        node = scene.store.view().node(N2)
        assert node is not None
        status = msgspec.structs.replace(node.status, state=NodeState.DOWN)
        await scene.write(PutNode(record=msgspec.structs.replace(node, status=status)))
        dispatching = group.create_task(scene.dispatcher.run())
        assert await gossip.asked.get() == "n3"
        dispatching.cancel()
        storing.cancel()


async def test_streams_of_the_data_plane_end_with_the_term() -> None:
    async with leading() as scene:
        stream, session_id = await scene.session(N1)
        plane = await scene.planes(N1, session_id)
        async with asyncio.TaskGroup() as group:
            group.create_task(_end(scene.dispatcher))
            with pytest.raises(NoLeaderError):
                await anext(plane)
        await stream.aclose()


async def _end(dispatcher: Dispatcher) -> None:
    dispatcher.end()


@pytest.mark.parametrize("seed", range(8))
def test_pending_heartbeats_are_handled_before_sessions_expire(seed: int) -> None:
    """The leader was busy: what wakes it finds a deadline passed and the beat beside it."""

    async def story() -> None:
        async with leading(clock=LoopClock()) as scene:
            stream, session_id = await scene.session(N1)
            beat = pack(Heartbeat(session_id=session_id, engine_reachable=True))
            await asyncio.sleep(GRACE_PERIODS * 5.0)
            await scene.dispatcher.heartbeat(_peer(N1), beat)
            await asyncio.sleep(1.0)
            node = scene.store.view().node(N1)
            assert node is not None
            assert node.status.state is NodeState.READY
            await stream.aclose()

    told(story(), seed=seed)


async def test_an_undecodable_session_id_is_rejected() -> None:
    async with leading() as scene:
        for stream in ("assignments", "data_plane", "log_subscriptions"):
            with pytest.raises(NotPermittedError, match="session invalid"):
                await anext(getattr(scene.dispatcher, stream)(_peer(N1), b"\xff\xfe"))


async def test_an_oversized_description_is_rejected_with_advice() -> None:
    """Before anything of it is kept: neither a session nor a change of it gets through."""
    description = NodeDescription(engine=EngineDescription(labels={"a": "x" * 300_000}))
    async with leading() as scene:
        with pytest.raises(InvalidArgumentError, match="shorten its engine's labels"):
            await anext(
                scene.dispatcher.session(_peer(N1), pack(SessionRequest(description=description)))
            )
        with pytest.raises(InvalidArgumentError, match="the limit is 262144"):
            await scene.dispatcher.describe(_peer(N1), pack(description))


@pytest.mark.parametrize(
    ("certificate", "record", "is_told"),
    [
        ("manager", Role.MANAGER, Role.WORKER),
        ("worker", Role.MANAGER, Role.MANAGER),
        ("manager", Role.WORKER, Role.WORKER),
    ],
)
def test_a_certificate_older_than_a_demotion_is_made_to_renew(
    certificate: str, record: Role, is_told: Role
) -> None:
    """It was promoted, or demoted, or both, while it heard of nothing."""
    tables = Cluster(nodes=1).tables
    node = msgspec.structs.replace(tables.node("n1"), role=record)
    cluster = with_demoted(tables.cluster, node, 10**15)
    peer = Peer(node_id="n1", role=certificate, valid_from=1)
    assert announced_role(node, peer, cluster) is is_told


def test_nodes_that_die_together_are_marked_down_in_one_batch() -> None:
    """Otherwise the tasks of the first may move to the second, which is dead as well."""

    async def story() -> None:
        async with leading(Gossip([N1, N2]), LoopClock()) as scene:
            counts = set()

            def count(*_: object) -> None:
                nodes = scene.store.view().nodes().values()
                counts.add(sum(node.status.state is NodeState.DOWN for node in nodes))

            scene.store.watch(count)
            await asyncio.sleep(120)
            assert min(counts) >= 2

    told(story(), seed=0)


@in_virtual_time
async def test_a_removed_node_is_not_logged_as_marked_down(
    caplog: pytest.LogCaptureFixture,
) -> None:
    """Its session expires like those of the others."""
    async with leading(clock=LoopClock()) as scene:
        stream, _ = await scene.session(N2)
        await stream.aclose()
        await scene.write(Delete(kind=Kind.NODE, id=N2))
        await asyncio.sleep(120)
        assert not scene.dispatcher.has_session(N2)
    logged = [record.node for record in caplog.records if record.msg == "marked a node down"]
    assert sorted(logged) == ["n1", "n3"]


@pytest.mark.parametrize(
    ("first", "then", "state"),
    [
        ((True, True), False, NodeState.DOWN),
        ((True, False), True, NodeState.READY),
        ((), False, NodeState.READY),
    ],
    ids=["a reboot", "a lost packet", "a firewall"],
)
@in_virtual_time
async def test_a_node_that_said_goodbye_is_down_as_soon_as_its_host_stops_answering(
    first: tuple[bool, ...], then: bool, state: NodeState
) -> None:
    gossip = Gossip()
    node_id = NodeID("n2")
    gossip.hosts = itertools.chain(first, itertools.repeat(then))
    async with leading(gossip, LoopClock(0)) as scene:
        await asyncio.sleep(1)
        scene.dispatcher.suspect(node_id, has_left=True)
        await asyncio.sleep(5)
        assert scene.store.view().node(node_id).status.state is state


def test_heartbeats_slow_down_in_a_large_swarm_and_the_grace_stays_when_it_shrinks(monkeypatch):
    async def story():
        monkeypatch.setattr("swarmd.dispatcher.session_facts.NODES_PER_PERIOD", 1)
        async with leading(clock=LoopClock()) as scene:
            await asyncio.sleep(70.0)  # the other nodes are down by then
            request = SessionRequest(description=NodeDescription(), engine_reachable=True)
            stream = scene.dispatcher.session(_peer(N1), pack(request))
            message = unpack(await anext(stream), SessionMessage)
            assert message.heartbeat_period_s == 15.0
            monkeypatch.undo()
            beat = pack(Heartbeat(session_id=message.session_id, engine_reachable=True))
            await asyncio.sleep(1.0)
            await scene.dispatcher.heartbeat(_peer(N1), beat)
            for seconds, state in ((44.0, NodeState.READY), (2.0, NodeState.DOWN)):
                await asyncio.sleep(seconds)
                assert scene.store.view().node(N1).status.state is state
            await stream.aclose()

    told(story())


async def test_a_node_with_a_lease_keeps_its_heartbeat_rate_in_a_large_swarm(monkeypatch):
    monkeypatch.setattr("swarmd.dispatcher.session_facts.NODES_PER_PERIOD", 1)
    leases = {"swarmd.home.db.1": Lease(stop_after=1, kill_after=2)}
    monkeypatch.setattr("swarmd.dispatcher.session_facts.leases_on", lambda *_: leases)
    async with leading() as scene:
        message = session_message(scene.store.view(), _peer(N1), "session", 1, ())
    assert message.heartbeat_period_s == 5.0


@pytest.mark.parametrize("turns", range(4))
@in_virtual_time
async def test_a_change_during_the_plane_load_is_sent_when_it_is_reverted(monkeypatch, turns):
    monkeypatch.setattr("swarmd.dispatcher.feed.plane_log.PORTION_PARTS", 1)
    async with leading(clock=LoopClock()) as scene:
        node = scene.store.view().node("n3")
        moved = msgspec.structs.replace(node.status, addr="10.77.0.33")
        for _ in range(turns):
            await asyncio.sleep(0)
        await scene.write(PutNode(record=msgspec.structs.replace(node, status=moved)))
        stream, session_id = await scene.session(N1)
        plane = await scene.planes(N1, session_id)
        await scene.write(PutNode(record=node))
        async with asyncio.timeout(1):
            [part] = unpack(await anext(plane), PlaneChange).parts
        assert part.node.addresses == (node.status.addr,)
        await plane.aclose()
        await stream.aclose()


@in_virtual_time
async def test_the_waiting_streams_of_a_node_keep_no_old_state_in_memory():
    """Each would keep another copy of the table of nodes."""
    async with leading(clock=LoopClock()) as scene:
        stream, session_id = await scene.session(N1)
        plane = await scene.planes(N1, session_id)
        assignments = scene.dispatcher.assignments(_peer(N1), session_id.encode())
        await anext(assignments)
        old = weakref.ref(scene.store.view())
        async with beside(_read(stream)), beside(_read(assignments)), beside(_read(plane)):
            await scene.write(Delete(kind=Kind.NODE, id=N2))
            await asyncio.sleep(0.3)
            assert old() is None


async def _read(stream):
    async for _ in stream:
        pass
