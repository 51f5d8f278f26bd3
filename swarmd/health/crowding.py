"""Finds the nodes that have more replicas of a service than its limit allows.  Pure."""

from collections.abc import Iterator, Sequence

from swarmd.dispatcher.control.crowding import (
    can_move_alone,
    find_pending_limit,
    get_limit,
    group_crowded,
    has_local_data,
)
from swarmd.health.problem import SLOW, Problem, Topic
from swarmd.lib.advice import Advice, NextStep
from swarmd.model.service import Service
from swarmd.model.storage.volumes import SHARED_HOME
from swarmd.model.task import Task
from swarmd.store.view import View


def find_crowded_node(view: View, service: Service) -> Iterator[Problem]:
    """Report the fullest node that no update is going to bring down to the service's limit."""
    limit = get_limit(view.spec(service))
    if not limit or find_pending_limit(view, service):
        return
    crowds = group_crowded(view.tasks_of(service.id).values(), limit)
    if not crowds:
        return
    node_id, crowd = max(crowds.items(), key=lambda item: (len(item[1]), item[0]))
    node = view.node(node_id)
    host = (node and node.hostname) or node_id
    cause, steps = _advise(view, service, crowd)
    yield Problem(
        key=f"crowding/{service.id}",
        topic=Topic.REPLICAS,
        title=f"{service.name} has {len(crowd)} replicas on {host}, above its limit of {limit}",
        cause=cause,
        command=f"swarmd service ps {service.name}",
        grace=SLOW,
        steps=steps,
    )


def _advise(view: View, service: Service, crowd: Sequence[Task]) -> Advice:
    force = ("swarmd", "service", "update", "--force", service.name)
    unlimited = ("swarmd", "service", "update", "--replicas-max-per-node", "0", service.name)
    lift = NextStep("lift the limit", unlimited)
    if not any(has_local_data(view, service, task) for task in crowd):
        return Advice("They are older than the limit", [NextStep("replace them", force), lift])
    last = max(crowd, key=lambda task: task.slot)
    if can_move_alone(view, service, last.slot):
        name = last.short_name(service.name)
        move = NextStep(f"move {name} to a node with room", ("swarmd", "volume", "move", name))
        return Advice("Their data has not moved to other nodes", [move, lift])
    steps = [lift, NextStep("keep the data on shared storage, such as an NFS volume")]
    if not view.bound_spec(service).labels.get(SHARED_HOME):
        cost = "a replica that goes to another node starts there without its data"
        steps.append(NextStep("replace them", force, cost, loses_data=True))
    return Advice("They would not find their data on another node", steps)
