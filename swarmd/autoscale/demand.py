"""Computes how many tasks each metric asks for: the total load divided by the target per task.

If some nodes or tasks have not reported their usage, the result is a range instead of a number.  A
service grows only to the lower end of the range, and shrinks only to the upper end.  So a missing
measurement never changes the number of replicas.
"""

import math
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping

import msgspec

from swarmd.lib.golang import size_text
from swarmd.model.ids import NodeID
from swarmd.model.node import NodeState
from swarmd.model.scheduling.autoscale import Policy
from swarmd.model.service import Service
from swarmd.model.usage import Load, Usage
from swarmd.store.view import View

#: A demand below this does not keep the last task running, because even an idle process uses some
#: CPU and memory.
_IDLE_DEMAND = {"cpu": 0.1, "memory": 1.0}
#: How many nodes a message names.
_NAMED_NODES = 3
_NO_LOAD = Load()


class Demand(msgspec.Struct, frozen=True):
    """The tasks that one metric asks for.  The default range means that nothing is known."""

    low: float = 0
    high: float = math.inf
    #: the measurement, as a clause that can follow "because"
    text: str = ""
    #: why figures are missing, and what to do
    problem: str = ""


def queried(result: float) -> Demand:
    """Return the demand for the result of a Prometheus query."""
    return Demand(max(0, result), max(0, result), f"the Prometheus query returned {result:.4g}")


def measured(view: View, service: Service, policy: Policy, usage: Usage) -> Iterator[Demand]:
    """Return the demands that follow from the usage figures of the nodes."""
    loads = {
        node_id: current.services.get(service.id, _NO_LOAD) for node_id, current in usage.items()
    }
    if policy.counts_connections:
        yield _measure_connections(view, policy, loads)
    if "requests" in policy.targets:
        yield _measure_requests(view, policy.targets["requests"], loads)
    elif view.scaled_spec(service).replicas and any(load.requests for load in loads.values()):
        yield Demand(0, 1, "requests arrived")
    # Packets never wake a service: clients still send some after its last task has stopped.
    if view.scaled_spec(service).replicas and any(load.packets for load in loads.values()):
        yield Demand(0, 1, "open connections were in use")
    for metric, target in policy.targets.items():
        if metric in _IDLE_DEMAND and view.scaled_spec(service).replicas:
            yield _measure_resource(view, service, metric, target, loads)


def _measure_connections(view: View, policy: Policy, loads: Mapping[NodeID, Load]) -> Demand:
    target = policy.targets.get("connections")
    rate = sum(load.connections for load in loads.values())
    ready_node_ids = (
        node.id for node in view.nodes().values() if node.status.state is NodeState.READY
    )
    # A queue's worker follows its query or timetable, even if a node does not answer.
    is_server = policy.is_published or policy.needs_vip_counts
    problem = _describe_missing_nodes(view, ready_node_ids, loads) if is_server else ""
    text = f"{rate:.1f} connections arrived per second" if rate else "no connections arrived"
    if target is None:  # any traffic needs one task
        low = 1 if rate > 0 else 0
        return Demand(low, 1 if problem else low, text, problem)
    high = math.inf if problem else rate / target
    return Demand(rate / target, high, f"{text} (target: {target:g} per task)", problem)


def _measure_requests(view: View, target: float, loads: Mapping[NodeID, Load]) -> Demand:
    rate = sum(load.requests for load in loads.values())
    ready_node_ids = (
        node.id for node in view.nodes().values() if node.status.state is NodeState.READY
    )
    problem = _describe_missing_nodes(view, ready_node_ids, loads)
    text = f"{rate:.1f} requests arrived per second (target: {target:g} per task)"
    return Demand(rate / target, math.inf if problem else rate / target, text, problem)


def _measure_resource(
    view: View, service: Service, metric: str, target: float, loads: Mapping[NodeID, Load]
) -> Demand:
    tasks = [
        task for task in view.tasks_of(service.id).values() if task.is_wanted and task.has_process
    ]
    expected_tasks = Counter(task.node_id for task in tasks)
    problem = _describe_missing_nodes(view, expected_tasks, loads)
    reported_tasks = sum(load.tasks for load in loads.values())
    if not reported_tasks:
        hint = f"no task reports its {metric} usage: see `swarmd service ps {service.name}`"
        return Demand(problem=problem or hint)
    usage_by_node = {
        node_id: load.cores if metric == "cpu" else load.memory_bytes
        for node_id, load in loads.items()
    }
    total = sum(usage_by_node.values())
    # Neither the work of starting up nor extra tasks during an update may cause more tasks.
    starting_nodes = {task.node_id for task in tasks if not task.is_running}
    # A node without a task of the service can neither cause growth nor prevent it.
    host_ids = [node_id for node_id in loads if node_id in expected_tasks]
    low = (
        sum(usage_by_node[node_id] for node_id in host_ids if node_id not in starting_nodes)
        / target
    )
    measured_tasks = sum(loads[node_id].tasks for node_id in host_ids)
    low *= min(1, view.scaled_spec(service).replicas / max(1, measured_tasks))
    unmeasured_tasks = sum(
        max(0, expected_count - loads.get(node_id, _NO_LOAD).tasks)
        for node_id, expected_count in expected_tasks.items()
    )
    high = math.inf if problem else total / target + unmeasured_tasks
    to_text = "{:.3g} cores".format if metric == "cpu" else size_text
    text = f"a task used {to_text(total / reported_tasks)} on average (target: {to_text(target)})"
    return Demand(0, 0, text) if high < _IDLE_DEMAND[metric] else Demand(low, high, text, problem)


def _describe_missing_nodes(
    view: View, node_ids: Iterable[NodeID], loads: Mapping[NodeID, Load]
) -> str:
    missing = (view.node(node_id) for node_id in node_ids if node_id not in loads)
    names = sorted(node.hostname or node.id for node in missing if node)
    if not names:
        return ""
    more = f" and {len(names) - _NAMED_NODES} more" if len(names) > _NAMED_NODES else ""
    return f"no usage figures from {', '.join(names[:_NAMED_NODES])}{more}: run `swarmd doctor`"
