"""A cluster for tests of the passes: tables, a clock, and agents that do what they are told.

No event loop: `control` is called and its changes are applied as entries, with a growing index.
"""

from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager

import msgspec

from swarmd.api.writes import service as decide_service
from swarmd.dispatcher.control.passes import DirtySet, Plan, control
from swarmd.dispatcher.control.revisions import ahead_since
from swarmd.dispatcher.control.versions import successor, untried
from swarmd.dispatcher.control.work_queue import WorkQueue
from swarmd.explain.forecast import next_state
from swarmd.model.cluster import Cluster as ClusterRecord
from swarmd.model.cluster import ClusterSpec, JoinSecrets
from swarmd.model.ids import ClusterID, ConfigID, NetworkID, NodeID, RequestID, ServiceID, Version
from swarmd.model.network import IPAMConfig, Network, NetworkSpec
from swarmd.model.node import (
    Availability,
    Node,
    NodeDescription,
    NodeSpec,
    NodeState,
    NodeStatus,
    Resources,
    Role,
)
from swarmd.model.payload import Config, PayloadSpec
from swarmd.model.service import Service
from swarmd.model.spec import (
    SECOND,
    ContainerSpec,
    Global,
    Placement,
    Platform,
    Replicated,
    RestartPolicy,
    ServiceMode,
    ServiceSpec,
    TaskSpec,
)
from swarmd.model.task import UNREACHABLE, Task, TaskState, TaskStatus
from swarmd.store.apply import Touched, apply
from swarmd.store.entry import (
    FEATURE_LEVEL,
    Change,
    Delete,
    Entry,
    Kind,
    PatchTask,
    PutCluster,
    PutConfig,
    PutNetwork,
    PutNode,
    PutService,
    PutSpec,
    reason_of,
)
from swarmd.store.tables import Tables
from swarmd.store.view import Contact

GIB = 1 << 30


def spec(replicas: int | None = 1, *, name: str = "web", **parts: object) -> ServiceSpec:
    """A service's spec; `replicas=None` makes it global; other parts replace fields anywhere."""
    template = TaskSpec(container_spec=ContainerSpec(image="busybox"), force_update=0)
    names = TaskSpec.__struct_fields__
    inner = {key: value for key, value in parts.items() if key in names}
    outer = {key: value for key, value in parts.items() if key not in names}
    mode = ServiceMode(global_=Global())
    if replicas is not None:
        mode = ServiceMode(replicated=Replicated(replicas=replicas))
    made = ServiceSpec(
        name=name,
        labels={},
        task_template=msgspec.structs.replace(template, **inner),
        mode=mode,
    )
    return msgspec.structs.replace(made, **outer)


def no_delay(**parts: object) -> RestartPolicy:
    """A restart policy that waits for nothing."""
    return msgspec.structs.replace(RestartPolicy(delay=0), **parts)


def constraints(*expressions: str) -> Placement:
    """A placement with constraints only."""
    return Placement(constraints=expressions)


class Cluster:
    """Tables, and verbs that change them the way the product does."""

    def __init__(self, nodes: int = 3, *, ingress: bool = True) -> None:
        self.tables = Tables()
        self.work_queue = WorkQueue()
        #: told of each entry
        self.watchers: list[Callable[[Sequence[Touched]], object]] = []
        self.now = 1_000 * SECOND
        #: nodes that have not reported to this leader, and when it began to lead
        self.silent: set[str] = set()
        self.leads_since = 0
        self.commit(
            PutCluster(
                record=ClusterRecord(
                    id=ClusterID("cluster"),
                    spec=ClusterSpec(name="default", labels={}),
                    root_certificate="",
                    root_key="",
                    join_secrets=JoinSecrets(worker="w", manager="m"),
                    feature_level=FEATURE_LEVEL,
                )
            )
        )
        if ingress:
            net = NetworkSpec(
                name="ingress",
                labels={},
                ingress=True,
                ipam_configs=(IPAMConfig(subnet="10.0.0.0/16"),),
            )
            self.commit(PutNetwork(record=Network(id=NetworkID("ingress"), spec=net)))
        for number in range(1, nodes + 1):
            self.add_node(f"n{number}")

    # ---- writing

    def commit(self, *changes: Change) -> None:
        """One entry."""
        index = Version(self.tables.index + 1)
        self.now += 1  # the store never gives two entries one time
        entry = Entry(
            feature_level=FEATURE_LEVEL,
            time=self.now,
            proposer="n1",
            request_id=RequestID(""),
            changes=tuple(changes),
        )
        touched = apply(self.tables, index, entry)
        self.work_queue.touched(self.tables, touched)
        for watcher in self.watchers:
            watcher(touched)

    @contextmanager
    def batch(self) -> Iterator[None]:
        """Tell the watchers of these entries at once, as the store does of concurrent writes."""
        touched: list[Touched] = []
        watchers = self.watchers
        self.watchers = [touched.extend]
        yield
        self.watchers = watchers
        for watcher in watchers:
            watcher(touched)

    def add_node(self, name: str, *, cpus: int = 4, memory: int = 8 * GIB, **labels: str) -> Node:
        """A node that is ready."""
        node = Node(
            id=NodeID(name),
            spec=NodeSpec(labels=labels, role=Role.WORKER, availability=Availability.ACTIVE),
            description=NodeDescription(
                feature_level=FEATURE_LEVEL,
                hostname=f"host-{name}",
                platform=Platform(os="linux", architecture="x86_64"),
                resources=Resources(nano_cpus=cpus * 10**9, memory_bytes=memory),
            ),
            status=NodeStatus(state=NodeState.READY, addr=f"10.77.0.{name[1:]}", since=self.now),
        )
        self.commit(PutNode(record=node))
        return node

    def change_node(self, name: str, **parts: object) -> None:
        """Replace fields of a node's record, its spec or its status."""
        node = self.tables.node(name)
        assert node is not None
        if "labels" in parts:  # the store reads them anew, as those of an older version
            node = msgspec.structs.replace(node, homes={}, old_copies={})
        for field, value in parts.items():
            if field in NodeSpec.__struct_fields__:
                changed = msgspec.structs.replace(node.spec, **{field: value})
                node = msgspec.structs.replace(node, spec=changed)
            elif field in NodeStatus.__struct_fields__:
                status = msgspec.structs.replace(node.status, **{field: value})
                node = msgspec.structs.replace(node, status=status)
            else:
                node = msgspec.structs.replace(node, **{field: value})
        self.commit(PutNode(record=node))

    def down(self, name: str) -> None:
        """The leader saw the node die."""
        self.change_node(name, state=NodeState.DOWN, since=self.now)

    def deploy(self, wanted: ServiceSpec) -> Service:
        """Create or update the service of that name, and let the leader think."""
        known = self.tables.id_by_name("service", wanted.name)
        old = self.tables.service(known) if known else None
        identity = old.id if old else ServiceID(f"svc-{wanted.name}")
        stored = untried(identity, Version(1), wanted)
        service = Service(id=identity, name=wanted.name, spec_version=stored.version)
        if old is not None:
            stored = successor(self.tables, old, wanted)
            service = msgspec.structs.replace(
                old,
                spec_version=stored.version,
                previous_spec_version=old.spec_version,
                update_status=None,
            )
        self.commit(PutSpec(record=stored), PutService(record=service))
        self.think()
        found = self.tables.service(identity)
        assert found is not None
        return found

    def ask(self, wanted: ServiceSpec) -> Service:
        """Create or update the service of that name as a client does who has seen the newest."""
        known = self.tables.id_by_name("service", wanted.name)
        request = RequestID(f"r{self.tables.index}")
        decide = decide_service.create(request, wanted, "")
        if known is not None:
            decide = decide_service.update(known, self.tables.index, wanted, "", auth_from="spec")
        self.commit(*decide(self.tables.view(), self.now))
        self.think()
        found = self.tables.service(known or decide_service.service_id(request))
        assert found is not None
        return found

    def edit(self, identity: str, name: str = "site") -> None:
        """New data under a config's name."""
        before = self.tables.config(self.tables.id_by_name("config", name) or "")
        unused = before is not None and not self.tables.users(before.id)
        config = Config(
            id=ConfigID(identity),
            spec=PayloadSpec(name=name, labels={}),
            revision=before.revision + 1 if before else 1,
            data=identity.encode(),
            ahead_since=ahead_since(self.tables, before, self.now) if before else 0,
        )
        self.commit(
            PutConfig(record=config),
            *((Delete(kind=Kind.CONFIG, id=before.id),) if before and unused else ()),
        )

    def remove(self, name: str) -> None:
        """`service rm`."""
        identity = self.tables.id_by_name("service", name)
        assert identity
        self.commit(Delete(kind=Kind.SERVICE, id=identity))
        self.think()

    def set_status(self, task: Task, state: TaskState, **parts: object) -> None:
        """The agent of a task reports."""
        status = TaskStatus(state=state, timestamp=self.now)
        status = msgspec.structs.replace(status, **parts)
        self.commit(PatchTask(id=task.id, status=status))

    # ---- thinking and time

    def think(self) -> None:
        """Rounds of control until nothing is left to decide at this moment."""
        for _ in range(200):
            if not self.work_queue.is_due(self.now):
                self.check()
                return
            taken = self.dirty_set(self.work_queue.take(self.tables, self.now))
            plan = control(self.tables.view(), taken, self.now)
            if plan.changes:
                self.commit(*plan.changes)
            self.planned(plan)
        raise AssertionError("control never comes to rest")

    def dirty_set(self, taken: DirtySet) -> DirtySet:
        """With what only the leader knows."""
        contact = Contact(self.leads_since, self.silent.__contains__)
        return msgspec.structs.replace(taken, contact=contact)

    def planned(self, plan: Plan) -> None:
        """A round is over."""
        assert [one for one in plan.changes if not reason_of(one)] == []
        self.work_queue.planned(plan)

    def agents(self) -> bool:
        """Every agent goes as far as it can at this moment; whether anything moved."""
        moved = False
        for task in list(self.tables.tasks()):
            node = self.tables.node(task.node_id)
            if node is None or node.status.state is NodeState.DOWN or task.is_terminal:
                continue
            # An agent corrects the leader's mark when its session begins.
            state = TaskState.RUNNING if task.status.err == UNREACHABLE else next_state(task)
            if state is not None:
                self.set_status(task, state)
                moved = True
        return moved

    def settle(self) -> None:
        """Leader and agents in turn until both rest; time stands still."""
        self.think()
        while self.agents():
            self.think()

    def pass_time(self, seconds: float) -> None:
        """Let time go by, settling at each moment at which the leader wants to look."""
        end = self.now + int(seconds * SECOND)
        self.settle()
        while (wake := self.work_queue.next_wake()) is not None and wake <= end:
            self.now = max(self.now, wake)
            self.settle()
        self.now = end
        self.settle()

    # ---- looking

    def tasks(self, name: str = "web") -> list[Task]:
        """A service's tasks by slot, newest first."""
        identity = self.tables.id_by_name("service", name) or f"svc-{name}"
        tasks = self.tables.tasks_of(identity).values()
        return sorted(tasks, key=lambda t: (t.slot, t.node_id if not t.slot else "", -t.created_at))

    def running(self, name: str = "web") -> list[Task]:
        """Those that are wanted and run."""
        return [t for t in self.tasks(name) if t.is_wanted and t.is_running]

    def nodes_of(self, name: str = "web") -> list[str]:
        """Nodes of the running tasks, sorted."""
        return sorted(task.node_id for task in self.running(name))

    def check(self) -> None:
        """What must always hold."""
        for task in self.tables.tasks():
            assert not (task.is_active and task.state.rank > 64 and not task.node_id), task
        addresses: set[tuple[str, str]] = set()
        for network_id, address in _addresses(self.tables):
            assert (network_id, address) not in addresses, address
            addresses.add((network_id, address))


def _addresses(tables: Tables) -> Sequence[tuple[str, str]]:
    held: list[tuple[str, str]] = []
    for task in tables.tasks():
        if task.holds_resources:
            held.extend(
                (a.network_id, address) for a in task.attachments for address in a.addresses
            )
    for service in tables.services().values():
        held.extend((vip.network_id, vip.address) for vip in service.virtual_ips)
    for node in tables.nodes().values():
        held.extend((a.network_id, a.address) for a in node.addresses)
    return held
