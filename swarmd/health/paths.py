"""Finds blocked paths of the overlay networks, and the services that they cut off.  Pure.

A *path* leads from the node that reports it (`path.node`) to another node (`path.fault.subject`).
All blocked paths of one kind, plain or encrypted, are one problem, because one firewall can block
thousands.  Users are notified again when the problem *spreads* to further paths.  A node behind NAT
has blocked paths by design, so its paths count only while they cut off a service.
"""

from collections import Counter, defaultdict
from collections.abc import Iterator, Sequence

from swarmd.health.node_faults import REPORTED, Reported, is_working
from swarmd.health.problem import BRIEF, Facts, Problem, Topic, of_service
from swarmd.model.cluster import to_logical_time
from swarmd.model.faults import FaultKind
from swarmd.model.ids import NetworkID, NodeID, ServiceID
from swarmd.model.node import Node
from swarmd.model.receiver import Severity
from swarmd.model.spec import SECOND
from swarmd.model.task import Task
from swarmd.ports import Timestamp
from swarmd.store.homes import may_follow_former_managers
from swarmd.store.view import View

#: After a node has returned, paths to it are ignored for this long.  It needs that time to set up
#: its networks, and the other nodes need it to notice.
_SETUP_TIME = 15 * SECOND
#: A further path must be blocked for this long before the incident counts as having spread.  This
#: corresponds to the grace time of the first path.
_MIN_SPREAD_AGE_S = 25
_TRAFFIC = {FaultKind.OVERLAY_PATH: "overlay", FaultKind.ENCRYPTED_PATH: "encrypted"}


def find_blocked_paths(
    view: View, reported: Sequence[Reported], facts: Facts | None = None, now: Timestamp = 0
) -> Iterator[Problem]:
    """Yield a warning for the paths, and a critical effect for each service that is cut off.

    After a recovery, a lost host still counts as ready for a while.  With `facts` and `now`, paths
    to such a host are left out.
    """

    def may_be_lost(node: Node) -> bool:
        if facts is None or node.id in facts.reports:
            return False
        return may_follow_former_managers(view, node, now)

    for kind in _TRAFFIC:
        paths = [
            item
            for item in reported
            if item.fault.kind == kind and item.fault.subject != item.node.id
            if (target := view.node(item.fault.subject)) and is_working(target)
            if not may_be_lost(target)
            if item.since + item.fault.age_s * SECOND >= target.status.since + _SETUP_TIME
        ]
        if paths:
            yield from _examine(view, kind, paths)


def _examine(view: View, kind: FaultKind, paths: Sequence[Reported]) -> Iterator[Problem]:
    blocked_targets = defaultdict[NodeID, set[str]](set)
    for path in paths:
        blocked_targets[path.node.id].add(path.fault.subject)
    harmful: list[Reported] = []
    paths_by_cut_off_service = defaultdict[ServiceID, list[Reported]](list)
    for path in paths:
        networks = _list_used_networks(view, path)
        service_ids = [
            task.service_id
            for task in filter(_is_serving, view.tasks_on(path.fault.subject).values())
            if any(attachment.network_id in networks for attachment in task.attachments)
            and _runs_only_on(view, task.service_id, blocked_targets[path.node.id])
        ]
        for service_id in service_ids:
            paths_by_cut_off_service[service_id].append(path)
        if service_ids or not path.fault.behind_nat:
            harmful.append(path)
    if not harmful:
        return
    newest, spread_at = _find_newest(view, harmful)
    yield Problem(
        key=kind.value,
        topic=Topic.NETWORK,
        title=f"{_TRAFFIC[kind]} traffic is blocked between {_name_ends(view, harmful)}",
        cause=newest.fault.detail,
        command="swarmd doctor",
        since=min(path.since for path in harmful),
        grace=REPORTED,
        spread_at=spread_at,
    )
    for service_id, causes in paths_by_cut_off_service.items():
        if service := view.service(service_id):
            path, spread_at = _find_newest(view, causes)
            problem = Problem(
                key=f"{kind}/{service_id}",
                topic=Topic.NETWORK,
                severity=Severity.CRITICAL,
                title=f"{service.name} cannot be reached from {path.node.hostname}",
                cause=f"no {_TRAFFIC[kind]} traffic passes from there to the nodes of its tasks",
                command=f"swarmd service ps {service.name}",
                since=path.since,
                grace=REPORTED,
                spread_at=spread_at,
                follows=kind.value,
            )
            yield of_service(view, service, problem)


def _find_newest(view: View, paths: Sequence[Reported]) -> tuple[Reported, Timestamp]:
    """Return the first of the most recently blocked paths, and the logical time of the last."""
    lasting = [path for path in paths if path.fault.age_s >= _MIN_SPREAD_AGE_S] or paths
    since = max(path.since for path in lasting)
    newest = next(path for path in lasting if path.since >= since - BRIEF)
    return newest, to_logical_time(view.cluster, since)


def _is_serving(task: Task) -> bool:
    return task.is_wanted and task.is_ready


def _runs_only_on(view: View, service_id: ServiceID, node_ids: set[str]) -> bool:
    tasks = filter(_is_serving, view.tasks_of(service_id).values())
    return all(task.node_id in node_ids for task in tasks)


def _list_used_networks(view: View, path: Reported) -> set[NetworkID]:
    """Return the networks in which the reporting node may have clients that take this path."""
    tasks = (task for task in view.tasks_on(path.node.id).values() if task.is_running)
    attached = {attachment.network_id for task in tasks for attachment in task.attachments}
    is_entry = path.node.id not in path.fault.behind_nat
    return {
        network.id
        for network in view.networks().values()
        if (is_entry if network.is_ingress else network.id in attached)
        and not network.spec.is_node_local
        and network.spec.is_encrypted == (path.fault.kind == FaultKind.ENCRYPTED_PATH)
    }


def _name_ends(view: View, paths: Sequence[Reported]) -> str:
    pairs = {frozenset((path.node.id, NodeID(path.fault.subject))) for path in paths}
    counts = Counter(node_id for pair in pairs for node_id in pair)
    if len(pairs) == 1:
        return " and ".join(sorted(view.nodes()[node_id].hostname for node_id in counts))
    ((node_id, count),) = counts.most_common(1)
    if count == len(pairs):
        return f"{view.nodes()[node_id].hostname} and {count} other nodes"
    return f"{len(pairs)} pairs of nodes"
