"""Finds the problems that a manager without a leader can see, and words its messages.  Pure.

The messages go to the *receivers*, the destinations of notifications.  The manager cannot tell
whether the other managers are down or only unreachable, so the messages allow for both.
"""

from collections.abc import Collection, Iterator, Sequence

from msgspec.structs import replace

from swarmd.dispatcher.control.homes import leases_on
from swarmd.dispatcher.scheduler.stateful import label_of
from swarmd.health.find import Found
from swarmd.health.notify.incidents import Watch
from swarmd.health.problem import IMMEDIATE, Problem, Topic, called, of_service
from swarmd.lib.golang import duration_text
from swarmd.model.node_steps import QUORUM_STEPS
from swarmd.model.receiver import Receiver, Severity
from swarmd.ports import Timestamp
from swarmd.store.view import View

KEY = "quorum"
_CONSEQUENCE = (
    "Unless the others still have a majority among themselves, nothing is changed or replaced, and "
    "tasks without a lease run on"
)
_MAX_NAMES = 4


def find_lost_quorum(
    view: View,
    own_id: str,
    reached: Collection[str],
    since: Timestamp,
    now: Timestamp,
    *,
    full: Collection[str],
) -> Found:
    """Return the lost quorum and its effects as a list of problems.

    `reached` are the Raft members to which this manager has a connection, including itself.
    `full` are those that are known to have no room on their disk.
    """
    members = ((node, node.member) for node in view.nodes().values() if node.member)
    voters = [(node, member) for node, member in members if node.is_voter]
    unreached_names = sorted(
        node.hostname or node.id for node, voter in voters if voter.raft_id not in reached
    )
    own_node = view.node(own_id)
    reached_count = len(voters) - len(unreached_names)
    condition = "has no leader" if 2 * reached_count > len(voters) else "has lost the quorum"
    root = Problem(
        key=KEY,
        topic=Topic.MANAGERS,
        severity=Severity.CRITICAL,
        title=f"{own_node.hostname if own_node else own_id} {condition}: it reaches {reached_count} of {len(voters)} managers",
        cause=f"it does not reach {_join_names(unreached_names)}. {_CONSEQUENCE}"
        if unreached_names
        else "the managers cannot elect one, perhaps because a disk is full or hangs",
        command="swarmd doctor",
        since=since,
        grace=IMMEDIATE,
        steps=QUORUM_STEPS if unreached_names else (),
        needs_action=True,
    )
    full_names = sorted(node.hostname or node.id for node, voter in voters if voter.raft_id in full)
    running = [voter for _, voter in voters if voter.raft_id in reached or voter.raft_id in full]
    if full_names and 2 * len(running) > len(voters):  # room would bring the quorum back
        root = _blame_disks(root, own_node.hostname if own_node else own_id, full_names)
    effects = sorted(_list_stopped_slots(view, since, now), key=lambda problem: problem.title)
    problems = {problem.key: problem for problem in (root, *effects)}
    return Found(problems, frozenset(problems))


def _blame_disks(root: Problem, own_name: str, full_names: Sequence[str]) -> Problem:
    """Name the full disks.  Those managers run, so no step may advise to go on without them."""
    return replace(
        root,
        title=f"{own_name} has no leader: the disk with swarmd's state is full on "
        f"{_join_names(full_names)}",
        cause="a manager takes no part while it has no room, and then resumes by itself. Delete "
        f"nothing in its state directory. {_CONSEQUENCE}",
        steps=(),
        outlook="Make room there",
    )


def _join_names(names: Sequence[str]) -> str:
    return ", ".join(names[:_MAX_NAMES]) + (" and others" if len(names) > _MAX_NAMES else "")


def _list_stopped_slots(view: View, since: Timestamp, now: Timestamp) -> Iterator[Problem]:
    """Yield a problem for each task whose lease runs out, because only a leader renews leases."""
    for node in view.nodes().values():
        leases = leases_on(view, node)
        if not leases:
            continue
        for task in view.tasks_on(node.id).values():
            service = view.service(task.service_id) if task.is_wanted else None
            if service and (lease := leases.get(label_of(view, service, task.slot))):
                verb = "has stopped" if now - since >= lease.stop_after else "is about to stop"
                problem = Problem(
                    key=f"{KEY}/{task.id}",
                    topic=Topic.REPLICAS,
                    severity=Severity.CRITICAL,
                    title=f"{called(view, task)} {verb}, unless its node reaches a leader",
                    cause=f"its lease ends after {duration_text(lease.stop_after)} without a leader. "
                    "It starts again by itself when the managers are back",
                    command="swarmd status",
                    since=since,
                    grace=IMMEDIATE,
                    follows=KEY,
                )
                yield of_service(view, service, problem)


def list_alarms(view: View, found: Found, now: Timestamp) -> Sequence[Receiver]:
    """Return the receivers to notify, each with only these incidents and their notices."""
    watch = Watch(now)
    watch.look(found, now)
    blank = (replace(receiver, incidents={}, outbox=()) for receiver in view.receivers().values())
    with_notices = (watch.advanced(view, receiver) for receiver in blank)
    return [receiver for receiver in with_notices if receiver.outbox]
