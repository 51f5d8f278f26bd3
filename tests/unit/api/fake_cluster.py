"""A swarm in memory behind the API's nouns: writes are decided and applied, no Raft, no sockets."""

import asyncio
import contextlib
from collections.abc import AsyncGenerator, Callable, Mapping
from types import SimpleNamespace
from typing import TypedDict, Unpack
from urllib.parse import urlencode

import msgspec

from swarmd.api import routes
from swarmd.api.cluster import SelectTasks
from swarmd.api.dispatch import RequestRouter
from swarmd.api.extensions._backup_keys import KeyCheckHandlers
from swarmd.api.extensions._pools import PoolHandlers
from swarmd.api.extensions._protection import ProtectionHandlers
from swarmd.api.extensions.backup import Backups
from swarmd.api.extensions.http_routes import RouteHandlers
from swarmd.api.extensions.images import ImageHandlers
from swarmd.api.extensions.take_over import TakeOverHandlers
from swarmd.api.extensions.vacate import vacating
from swarmd.api.extensions.volumes import VolumeHandlers
from swarmd.api.handlers import ClusterHandlers
from swarmd.api.message import Request, Response
from swarmd.ca.crypto import X509Crypto
from swarmd.dispatcher.control.passes import control
from swarmd.dispatcher.control.work_queue import WorkQueue
from swarmd.engine.version import NEWEST_API, ApiVersion
from swarmd.errors import (
    ConflictError,
    NoLeaderError,
    NotManagerError,
    OutcomeUnknownError,
    UnavailableError,
)
from swarmd.health.find import Found, find
from swarmd.health.problem import Facts
from swarmd.model.assignment import LogBatch, LogOptions
from swarmd.model.cluster import Cluster as ClusterRecord
from swarmd.model.cluster import ClusterSpec, JoinSecrets
from swarmd.model.ids import ClusterID, NetworkID, NodeID, RequestID, TaskID, Version
from swarmd.model.log_position import LogProgress
from swarmd.model.network import IPAMConfig, Network, NetworkSpec
from swarmd.model.networking.dataplane import PlaneNetwork
from swarmd.model.node import (
    Availability,
    EngineDescription,
    Member,
    Node,
    NodeDescription,
    NodeSpec,
    NodeState,
    NodeStatus,
    Resources,
    Role,
)
from swarmd.model.spec import SECOND, Platform
from swarmd.model.storage import take_over
from swarmd.model.task import ContainerStatus, TaskState, TaskStatus
from swarmd.ports import CertificateFacts, Timestamp, Volume
from swarmd.sim.fakes.engine_state import Registry
from swarmd.sim.fakes.notifier import SimNotifier
from swarmd.store.apply import apply
from swarmd.store.entry import (
    FEATURE_LEVEL,
    Change,
    PatchTask,
    PutCluster,
    PutNetwork,
    PutNode,
    decode,
    encode,
    joined,
    keys_of,
)
from swarmd.store.sequencer import Write, sequence
from swarmd.store.tables import Tables
from swarmd.store.view import View
from swarmd.volumes.catalog import Catalog
from swarmd.wire.backup import State
from swarmd.wire.errors import NOT_IN_SWARM
from swarmd.wire.node import ManagerStatus
from swarmd.wire.swarm import InitRequest, JoinRequest, Standing

START = 1_795_240_183 * SECOND

ROOT = X509Crypto().new_root("cluster", 1_764_000_000 * SECOND)


class FakeCluster:
    """`Cluster` and `Leadership` of a manager that leads alone, unless a test says otherwise."""

    def __init__(self, first_token: int = 0) -> None:
        self.tables = Tables()
        self.work_queue = WorkQueue()
        self.now: Timestamp = START
        self.said = Standing()
        self.leads = True
        #: raised by the next calls of `ask_leader` or `write`, in this order
        self.failures: list[Exception] = []
        #: who answers forwarded requests
        self.leader: ClusterHandlers | None = None
        #: so many answers of the leader do not arrive
        self.lost_answers = 0
        self.waited: list[Version] = []
        self.managers: dict[NodeID, ManagerStatus] = {}
        self.requests: list[object] = []
        #: what a reader of logs gets
        self.batches: list[LogBatch] = []
        self.log_options: list[LogOptions] = []
        self.log_progress: list[LogProgress] = []
        self.here: tuple[PlaneNetwork, ...] = ()
        self._tokens = first_token
        #: URL → how it answers
        self.external_cas: dict[str, Callable[[bytes], bytes]] = {}
        self.registries = Registry()
        self.notifier = SimNotifier()

    # ---- Cluster

    def standing(self) -> Standing:
        return self.said

    def require_manager(self) -> None:
        if not self.said.is_manager:
            raise NotManagerError(NOT_IN_SWARM)

    def fork_work(self, _view: View) -> None:
        return None

    def networks_here(self) -> tuple[PlaneNetwork, ...]:
        return self.here

    def view(self) -> View:
        return self.tables.view()

    def root_facts(self) -> CertificateFacts:
        return CertificateFacts(
            node_id="",
            organizational_unit="",
            cluster_id="cluster",
            serial="1",
            not_before=0,
            not_after=0,
            issuer_subject=b"subject",
            issuer_public_key=b"key",
        )

    async def write(self, write: Write) -> Version:
        if self.failures:
            raise self.failures.pop(0)
        self.now += 1
        (decided,) = sequence(self.tables, [write], proposer="n1", now=self.now)
        if decided.refused is not None:
            raise decided.refused
        if decided.done is not None:
            return decided.done
        assert decided.entry is not None
        # As the other managers see it: whatever was accepted has to travel.
        sent = joined([encode(decided.entry)], keys_of(decided.entry.changes))
        assert decode(sent) == (decided.entry,)
        index = Version(self.tables.index + 1)
        self.work_queue.touched(self.tables, apply(self.tables, index, decided.entry))
        return index

    def manager_statuses(self) -> Mapping[NodeID, ManagerStatus]:
        return self.managers

    def silent_nodes(self) -> list[NodeID]:
        return []

    async def problems(self) -> Found:
        return find(self.view(), Facts(), X509Crypto(), self.now)

    async def measure_clock_offset(self) -> int:
        return 0

    async def hand_over(self, to: NodeID | None) -> NodeID:
        if self.failures:
            raise self.failures.pop(0)
        self.requests.append(to)
        others = [i for i, status in self.managers.items() if not status.is_leader]
        if not others:
            raise ConflictError("no other manager can be reached")
        leader = to or others[0]
        self.managers = {
            i: msgspec.structs.replace(status, is_leader=i == leader)
            for i, status in self.managers.items()
        }
        return leader

    def token(self, size_bytes: int) -> bytes:
        self._tokens += 1
        return self._tokens.to_bytes(size_bytes, "big")

    async def init(self, request: InitRequest) -> NodeID:
        self.requests.append(request)
        return NodeID("n1")

    @property
    def is_in_swarm(self) -> bool:
        return self.said.state != "inactive"

    async def backup(self) -> State:
        return State(release="1", index=Version(1), as_of=0, is_current=True, slices=())

    async def restore(self, state: State, request: InitRequest, *, force: bool = False) -> NodeID:
        assert not force
        self.requests.append((state, request))
        return NodeID("n1")

    async def join(self, request: JoinRequest) -> None:
        self.requests.append(request)

    async def reach_ca(self, url: str, root: str) -> None:
        del root
        if url not in self.external_cas:
            raise UnavailableError(f"{url} does not answer")

    async def ask_ca(self, url: str, root: str, body: bytes) -> bytes:
        del root
        return self.external_cas[url](body)

    async def unlock(self, key: bytes) -> None:
        self.requests.append(key)

    async def leave(self) -> None:
        self.requests.append("leave")

    async def read_logs(
        self, select: SelectTasks, options: LogOptions, progress: LogProgress
    ) -> AsyncGenerator[LogBatch]:
        self.log_options.append(options)
        self.selected = [task.id for task in select(self.view())]
        self.log_progress.append(progress)
        for batch in self.batches:
            yield batch
        if not options.follow:
            return
        self.leads = False
        raise NoLeaderError

    # ---- Leadership

    def is_leader(self) -> bool:
        return self.leads

    async def ask_leader(self, payload: bytes, *, is_write: bool) -> AsyncGenerator[bytes]:
        del is_write
        if self.failures:
            raise self.failures.pop(0)
        if self.leader is None:
            raise NoLeaderError
        return self._answers(self.leader, payload)

    async def _answers(self, leader: ClusterHandlers, payload: bytes) -> AsyncGenerator[bytes]:
        async with contextlib.aclosing(leader.forwarder.serve(payload)) as items:
            async for item in items:
                if self.lost_answers:
                    self.lost_answers -= 1
                    raise OutcomeUnknownError("the connection broke")
                yield item

    def witness(self) -> None:
        return None

    def announce_commit(self) -> None:
        pass

    async def wait_applied(self, index: Version) -> None:
        self.waited.append(index)

    # ---- what happens in a swarm

    async def commit(self, *changes: Change) -> None:
        """Whatever the test needs, as one entry."""
        write = Write(
            request_id=RequestID(""), principal="test", decide=lambda _view, _now: changes
        )
        await self.write(write)

    async def found(self) -> None:
        """`swarm init` was done: one manager, the ingress network."""
        self.said = Standing(state="active", is_manager=True, node_id="n1", node_address="10.1.0.1")
        self.managers = {NodeID("n1"): ManagerStatus(is_leader=True, is_reachable=True)}
        await self.commit(
            PutCluster(
                record=ClusterRecord(
                    id=ClusterID("cluster"),
                    spec=ClusterSpec(name="default", labels={}),
                    root_certificate=ROOT[0],
                    root_key=ROOT[1],
                    join_secrets=JoinSecrets(worker="w" * 25, manager="m" * 25),
                    feature_level=FEATURE_LEVEL,
                )
            ),
            PutNetwork(
                record=Network(
                    id=NetworkID("ingressid"),
                    spec=NetworkSpec(
                        name="ingress",
                        labels={},
                        ingress=True,
                        ipam_configs=(IPAMConfig(subnet="10.0.0.0/24"),),
                    ),
                )
            ),
            PutNode(record=manager("n1")),
        )

    async def settle(self) -> None:
        """The leader thinks and the agents do, until nothing moves."""
        for _ in range(50):
            dirty_set = self.work_queue.take(self.tables, self.now)
            plan = control(self.tables.view(), dirty_set, self.now)
            self.work_queue.planned(plan)
            moved: list[Change] = [*plan.changes]
            if not moved:
                moved = [
                    PatchTask(id=task.id, status=_done(task.id, task.desired_state))
                    for task in self.tables.tasks()
                    if task.node_id and _lags(task.state, task.desired_state)
                ]
            if not moved:
                return
            await self.commit(*moved)
        raise AssertionError("never settles")


#: Desired state → where it leads at once, if not to a stop.
_END = {TaskState.RUNNING: TaskState.RUNNING, TaskState.COMPLETE: TaskState.COMPLETE}
_MESSAGES = {TaskState.RUNNING: "started", TaskState.COMPLETE: "finished"}


def _lags(state: TaskState, desired: TaskState) -> bool:
    return state.rank < _END.get(desired, TaskState.SHUTDOWN).rank


def _done(task_id: TaskID, desired: TaskState) -> TaskStatus:
    end = _END.get(desired, TaskState.SHUTDOWN)
    pid = 7 if end is TaskState.RUNNING else 0
    return TaskStatus(
        state=end,
        timestamp=START,
        message=_MESSAGES.get(end, "shutdown"),
        container=ContainerStatus(container_id=f"c-{task_id}", pid=pid),
    )


def manager(name: str, *, role: Role = Role.MANAGER) -> Node:
    """A node that is ready; a manager with its member."""
    member = Member(raft_id=f"r-{name}", address="10.1.0.1:2377")
    return Node(
        id=NodeID(name),
        spec=NodeSpec(labels={}, role=role, availability=Availability.ACTIVE),
        description=NodeDescription(
            feature_level=FEATURE_LEVEL,
            hostname=f"host-{name}",
            platform=Platform(os="linux", architecture="x86_64"),
            resources=Resources(nano_cpus=4 * 10**9, memory_bytes=8 << 30),
            engine=EngineDescription(engine_version="28.5.1", labels={"rack": "a"}),
        ),
        status=NodeStatus(state=NodeState.READY, addr="10.1.0.1"),
        role=role,
        member=member if role is Role.MANAGER else None,
        certificate_expires_at=START + 90 * 86_400 * SECOND,
    )


def worker(name: str) -> Node:
    """A worker that is ready."""
    return manager(name, role=Role.WORKER)


class Parts(TypedDict, total=False):
    """What `request` takes."""

    id: str
    body: object
    query: Mapping[str, object]
    headers: Mapping[str, str]
    version: ApiVersion


class Api:
    """The API of one manager, below HTTP."""

    def __init__(self, cluster: FakeCluster) -> None:
        self.cluster = cluster
        #: what each node lists for the leader
        self.volumes: dict[str, list[Volume]] = {}
        lists = VolumeHandlers(cluster.view, lambda: SimpleNamespace(collect=self._collect), None)
        self.nouns = ClusterHandlers(cluster, cluster, X509Crypto(), volumes=lists)
        http = RouteHandlers(
            cluster.view, lambda: cluster.now, lambda _: asyncio.sleep(0, {}), X509Crypto()
        )
        pull = ImageHandlers(cluster.view, lambda: None).pull  # it can only refuse
        handlers = {**self.nouns.handlers(), **http.handlers(), "stack_pull": pull}
        nodes = SimpleNamespace(
            collect=lambda *_: asyncio.sleep(0, ({}, {})),
            send=lambda *_: asyncio.sleep(0, take_over.Status(phase=take_over.Phase.NONE)),
        )
        handlers |= TakeOverHandlers(cluster.view, lambda: nodes).handlers()

        async def ask_absent_host(*_: object) -> None:
            raise UnavailableError("it does not answer")

        handlers |= PoolHandlers(cluster.view, ask_absent_host).handlers()
        handlers |= ProtectionHandlers(
            None, cluster.view, None, None
        ).handlers()  # they only refuse
        handlers |= KeyCheckHandlers(SimpleNamespace(crypto=None), cluster.view, None).handlers()

        async def merged(request: Request) -> Response:
            raise AssertionError(request)

        # These need a whole daemon.
        local = ("doctor", "usage", "service_usage", "node_logs")
        images = ("stack_layers", "stack_image", "stack_image_nodes")
        others = {*routes.names(routes.Kind.MERGED), *local, *images}
        backups = Backups(cluster).handlers()
        without_tasks = vacating(lambda _: asyncio.sleep(0, (0, 0)))
        volumes = VolumeHandlers(
            cluster.view, None, Catalog(SimpleNamespace(archive=None, crypto=None))
        )
        self.front = RequestRouter(
            handlers, backups, without_tasks, volumes.handlers(), dict.fromkeys(others, merged)
        )

    async def _collect(self, view: View, **_options: object) -> tuple[object, object]:
        return {node_id: self.volumes.get(node_id, []) for node_id in view.nodes()}, {}

    async def ask(self, name: str, **parts: Unpack[Parts]) -> Response:
        """The answer of the handler called `name`, refusals in Docker's form."""
        return await self.front.answer(name, request(**parts))

    async def get(self, name: str, identity: str = "", **query: object) -> object:
        """The JSON of an answer that is 200."""
        answer = await self.ask(name, id=identity, query=query)
        assert answer.status == 200, answer
        assert isinstance(answer.body, bytes)
        return msgspec.json.decode(answer.body)

    async def refused(self, name: str, **parts: Unpack[Parts]) -> tuple[int, str]:
        """Status and message of an answer that is none."""
        answer = await self.ask(name, **parts)
        assert answer.status >= 400, answer
        assert isinstance(answer.body, bytes)
        return answer.status, msgspec.json.decode(answer.body)["message"]

    async def create(
        self,
        spec: Mapping[str, object],
        headers: Mapping[str, str] = {},
        version: ApiVersion = NEWEST_API,
    ) -> str:
        """A service's id."""
        answer = await self.ask("service_create", body=spec, headers=headers, version=version)
        assert answer.status == 201, answer
        assert isinstance(answer.body, bytes)
        identity: str = msgspec.json.decode(answer.body)["ID"]
        return identity


def request(
    *,
    id: str = "",  # noqa: A002
    body: object = None,
    query: Mapping[str, object] = {},
    headers: Mapping[str, str] = {},
    version: ApiVersion = NEWEST_API,
) -> Request:
    """A request as the server makes them; filters may be given as they are."""
    texts = {key: _text(value) for key, value in query.items()}
    data = body if isinstance(body, bytes) else b"" if body is None else msgspec.json.encode(body)
    return Request(
        method="POST" if data else "GET",
        target=f"/x?{urlencode(texts)}",
        params={"id": id},
        version=version,
        query=texts,
        headers={"content-type": "application/json", **headers},
        body=data,
        principal="uid=0",
        origin="unix",
    )


def _text(value: object) -> str:
    return value if isinstance(value, str) else msgspec.json.encode(value).decode()


def service(name: str = "web", replicas: int | None = 2, **parts: object) -> dict[str, object]:
    """A spec as the docker CLI sends it; `replicas=None` makes it global."""
    mode: dict[str, object] = {"Global": {}}
    if replicas is not None:
        mode = {"Replicated": {"Replicas": replicas}}
    template = {
        "ContainerSpec": {
            "Image": "busybox:latest",
            "Args": ["sleep", "3600"],
            "Init": False,
            "DNSConfig": {},
        },
        "Resources": {"Limits": {}, "Reservations": {}},
        "Placement": {},
        "ForceUpdate": 0,
    }
    return {
        "Name": name,
        "Labels": {"a": "b"},
        "TaskTemplate": template,
        "Mode": mode,
        "EndpointSpec": {"Mode": "vip"},
        **parts,
    }
