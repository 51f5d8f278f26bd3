"""Builds the Prometheus metrics of a node.  docs/reference/monitoring.md lists them."""

import itertools
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence

from prometheus_client import Metric
from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily

import swarmd
from swarmd.api.docker.services import counted
from swarmd.health.find import Found
from swarmd.health.problem import Problem, Topic
from swarmd.model.ids import ServiceID
from swarmd.model.node import NodeState
from swarmd.model.receiver import Severity
from swarmd.model.storage.operation import Action, Phase
from swarmd.model.task import TaskState
from swarmd.ports import Crypto, Timestamp
from swarmd.raft.interface import Status
from swarmd.routes.report import certified
from swarmd.routes.table import all_routes
from swarmd.store.view import View
from swarmd.usage.recorder import Sample
from swarmd.volumes.status import overdue, scheduled
from swarmd.wire.swarm import Standing


def _metric(
    name: str, text: str, labels: str, rows: Iterable[tuple[Sequence[str], float]]
) -> Metric:
    kind = CounterMetricFamily if name.endswith("_total") else GaugeMetricFamily
    family = kind(f"swarmd_{name}", text, labels=labels.split())
    for values, value in rows:
        family.add_metric(values, value)
    return family


def _single(name: str, text: str, value: float) -> Metric:
    return _metric(name, text, "", [((), value)])


def of_daemon(standing: Standing, expires_at: Timestamp) -> Iterator[Metric]:
    """Yield the metrics of every daemon.  Outside a swarm, `expires_at` is 0."""
    about = (swarmd.__version__, standing.node_id, standing.state)
    yield _metric("info", "The daemon's version and state.", "version node_id state", [(about, 1)])
    yield _single("network_warnings", "Network warnings in `docker info`.", len(standing.warnings))
    if expires_at:
        text = "When the node's certificate expires."
        yield _single("certificate_expiry_timestamp_seconds", text, expires_at / 1e9)


def of_crashes(counts: Mapping[str, int], standing: Standing) -> Iterator[Metric]:
    """Yield the metrics of crashed loops.  `counts` has the number of crashes by loop."""
    rows = [([loop], count) for loop, count in counts.items()]
    yield _metric("loop_crashes_total", "Internal errors that restarted a loop.", "loop", rows)
    yield _single("crashing_loops", "Loops that keep crashing.", len(standing.crashing))


def of_sample(sample: Sample, names: Mapping[ServiceID, str]) -> Iterator[Metric]:
    """Yield the counters of a node and its tasks.  `names` has the services with published ports."""
    host = sample.host
    disk = sample.disk
    yield _single("host_cpu_seconds_total", "CPU time that the host used.", host.cpu_ns / 1e9)
    yield _single("host_memory_bytes", "Memory that the host uses.", host.memory_bytes)
    if disk.total_bytes:
        yield _single("host_disk_used_bytes", "Used space on the engine's disk.", disk.used_bytes)
        yield _single("host_disk_size_bytes", "The size of the engine's disk.", disk.total_bytes)
    labels = "service task task_id"
    tasks = [
        ((task.service_name, task.name, object_id), task.reading)
        for object_id, task in sample.tasks.items()
    ]
    cpu = [(task, reading.cpu_ns / 1e9) for task, reading in tasks]
    yield _metric("task_cpu_seconds_total", "CPU time that a task used.", labels, cpu)
    memory = [(task, reading.memory_bytes) for task, reading in tasks]
    yield _metric("task_memory_bytes", "Memory that a task uses.", labels, memory)
    yield _metric(
        "mesh_connections_total",
        "Connections to a service's published ports on this node.",
        "service",
        [
            ([names[object_id]], count)
            for object_id, count in sample.connections.items()
            if object_id in names
        ],
    )
    yield _metric(
        "route_requests_total",
        "Requests to a service's routes on this node.",
        "service",
        [
            ([names[object_id]], count)
            for object_id, count in sample.requests.items()
            if object_id in names
        ],
    )


def of_manager(status: Status, *, hears_leader: bool) -> Iterator[Metric]:
    """Yield the metrics of a manager's part in Raft."""
    yield _single("raft_is_leader", "1 on the leader.", status.is_leader)
    yield _single("raft_has_leader", "1 if the manager leads or hears the leader.", hears_leader)
    yield _single("raft_term", "The Raft term, which rises with each election.", status.term)
    yield _single("raft_applied_index", "The last applied entry of the log.", status.applied)
    if status.is_leader:
        lost = sum(member.is_voter and not member.is_connected for member in status.members)
        yield _single("raft_unreachable_managers", "Managers that the leader cannot reach.", lost)


def of_cluster(view: View) -> Iterator[Metric]:
    """Yield the state of nodes and services.  Only the leader does, so sums count nothing twice."""
    nodes = [
        ((node.hostname, node.id), node)
        for node in view.nodes().values()
        if not node.status.has_left
    ]
    ready = [(labels, node.status.state is NodeState.READY) for labels, node in nodes]
    yield _metric("node_ready", "1 if the node is ready.", "hostname node_id", ready)
    counts = [
        ([view.spec(service).name], counted(view, service))
        for service in view.services().values()
        if service.job is None
    ]
    desired = [(name, count.desired_tasks) for name, count in counts]
    yield _metric("service_desired_tasks", "Tasks that should run.", "service", desired)
    running = [(name, count.running_tasks) for name, count in counts]
    yield _metric("service_running_tasks", "Tasks that run.", "service", running)
    states = Counter(task.state for task in view.tasks())
    tasks = [([state.value], states[state]) for state in TaskState]
    yield _metric("tasks", "Tasks by state, including ended ones that are kept.", "state", tasks)


def of_routes(view: View, crypto: Crypto, now: Timestamp) -> Iterator[Metric]:
    """Yield the expiries of certificates from ACME and from secrets.  Only the leader does."""
    hosts = certified(view, crypto, all_routes(view, crypto), now).items()
    rows = [
        ([host], certificate.expires_at / 1e9)
        for host, certificate in hosts
        if certificate.expires_at
    ]
    text = "When the certificate of a route's host expires."
    yield _metric("route_certificate_expiry_timestamp_seconds", text, "host", rows)


def of_backups(view: View, now: Timestamp) -> Iterator[Metric]:
    """Yield the metrics of scheduled backups.  Only the leader does.

    The label `slot` is empty for the backup of the swarm's state.
    """
    operations = [
        (operation.subject if operation.service else "", operation) for operation in scheduled(view)
    ]
    backups = [
        (slot, operation) for slot, operation in operations if operation.action is Action.BACKUP
    ]
    success_times = [
        ([slot], operation.backup.at / 1e9) for slot, operation in backups if operation.backup
    ]
    yield _metric(
        "backup_success_timestamp_seconds",
        "When the last good backup began.",
        "slot",
        success_times,
    )
    overdue_seconds = [([slot], overdue(operation, now) / 1e9) for slot, operation in backups]
    yield _metric(
        "backup_overdue_seconds",
        "How long a backup is due, once past two hours.",
        "slot",
        overdue_seconds,
    )
    failed = [
        ([slot, operation.action.value], operation.phase is Phase.FAILED or bool(operation.failure))
        for slot, operation in operations
    ]
    yield _metric(
        "backup_failed", "1 if the last backup, trial or prune failed.", "slot action", failed
    )


def of_lasting_problems(view: View, problems: Iterable[Problem]) -> Iterator[Metric]:
    """Yield the counts of the problems that receivers are told of, for alerting rules.

    Keys and titles may name tokens, so neither becomes a label.
    """
    counts = Counter[tuple[str, ...]]()
    for problem in problems:
        service = view.service(problem.service_id)
        node = view.node(problem.node_id)
        service_name = service.name if service else ""
        hostname = node.hostname if node else ""
        key = (
            problem.topic,
            problem.severity,
            problem.stack,
            service_name,
            hostname,
            problem.node_id,
        )
        counts[key] += 1
    text = "Problems that have outlasted their grace time."
    labels = "kind severity stack service hostname node_id"
    yield _metric("lasting_problems", text, labels, counts.items())


def of_problems(found: Found) -> Iterator[Metric]:
    """Yield the counts of the problems that `swarmd status` lists.  Only the leader does."""
    counts = Counter((problem.topic, problem.severity) for problem in found.problems.values())
    rows = [(key, counts[key]) for key in itertools.product(Topic, Severity)]
    yield _metric("problems", "Problems that `swarmd status` lists.", "kind severity", rows)
