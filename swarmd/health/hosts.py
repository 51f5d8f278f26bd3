"""Finds nodes that are down, disks that are filling up, and too few managers.  Pure.

A finder yields `Undecided` if it is too early both for an alarm and for an all-clear.  A problem's
`grace` is how long it must last before anybody is notified.  A *slot* is one replica of a service,
and it is *stranded* if its data is on a node that is down.
"""

import re
from collections.abc import Iterator, Sequence

from msgspec.structs import replace

from swarmd.dispatcher.nodes import ENGINE_AWAY, ENGINE_GRACE
from swarmd.dispatcher.scheduler.data_steps import advise_reaching
from swarmd.health.problem import BRIEF, CERTAIN, PLANNED, Facts, Finding, Problem, Topic, Undecided
from swarmd.health.state_disks import find_full_state_disk
from swarmd.health.stranded import assess_slots
from swarmd.lib.advice import NextStep
from swarmd.lib.golang import size_text
from swarmd.lib.printable import quote_word
from swarmd.model.faults import FaultKind, fault_key
from swarmd.model.node import Availability, Node, NodeState, Role
from swarmd.model.receiver import Severity
from swarmd.model.task import VACATED
from swarmd.ports import DiskSpace, Timestamp
from swarmd.store.find import refer_to_node
from swarmd.store.losses import list_stranded_slots
from swarmd.store.marks import with_name
from swarmd.store.view import View
from swarmd.wire.times import rfc3339

#: A disk's problem is over when less than this share of it is used.
_RECOVERED_PERCENT = 85
#: A disk gets a warning from this share on.
_WARNING_PERCENT = 90
#: The problem is critical from this share on.
_CRITICAL_PERCENT = 97
#: A node reports image ids, which are put into an advised command. Any other text is ignored.
_IMAGE_IDS = re.compile(r"\w[\w:]*( \w[\w:]*)*", re.ASCII)
#: The command to advise, by what takes up most of the disk. Most only list things, because only a
#: person knows which images and volumes may go.
_DISK_COMMANDS = {
    "images": "docker image ls",
    "containers": "docker ps --all --size",
    "containers' logs": "du -sh $(docker info -f '{{.DockerRootDir}}')/containers/* | sort -h",
    "volumes": "swarmd volume ls",
    "build cache": "docker builder prune --all",
    "other files": "du -xh --max-depth 4 --threshold 500M /",
}
#: The faults that keep a running manager from the others, with the cause that its outage then has.
_OUTAGE_CAUSES = {
    FaultKind.STATE_DISK: "it takes no part while its disk is full",
    FaultKind.ADVERTISED_PORT: "it does not answer at the port that it advertises",
}


def node_key(node_id: str) -> str:
    """Return the key of a node's outage."""
    return f"node/{node_id}"


def findings(view: View, facts: Facts, now: Timestamp | None = None) -> Iterator[Finding]:
    """Yield findings about nodes that are away, disks that fill, and too few managers."""
    nodes = [node for node in view.nodes().values() if not node.status.has_left]
    for node in nodes:
        yield from _find_outage(view, node, facts, now)
        yield from _find_disk_problem(node, facts)
        yield from _find_state_disk_problem(node, facts)
    yield from _find_manager_shortage(view, [node for node in nodes if node.is_voter], facts)


def has_expired(node: Node, now: Timestamp | None) -> bool:
    """Return whether all of a node's certificates have expired."""
    return now is not None and 0 < node.certificate_expires_at <= now


def _name_node(node: Node) -> str:
    return node.hostname or node.id


def _is_drained(node: Node) -> bool:
    """Return whether the node is drained for planned work.

    A witness, which is a manager that only votes, does not count: it is needed although drained.
    """
    return node.spec.availability is Availability.DRAIN and not node.is_witness


def _is_away(node: Node, facts: Facts) -> bool:
    return node.status.state is NodeState.DOWN or node.id in facts.unreachable


def _find_outage(view: View, node: Node, facts: Facts, now: Timestamp | None) -> Iterator[Finding]:
    if not _is_away(node, facts):
        return
    name = _name_node(node)
    is_down = node.status.state is NodeState.DOWN
    lacks_engine = is_down and node.status.message == ENGINE_AWAY
    problem = Problem(
        key=node_key(node.id),
        topic=Topic.NODE,
        severity=Severity.CRITICAL,
        title=f"{name} is down" if is_down else f"the manager {name} is unreachable",
        cause=node.status.message if is_down else "it has no connection to the leader",
        command=f"swarmd doctor    # on {quote_word(name)}" if lacks_engine else "swarmd doctor",
        since=node.status.since if is_down else 0,
        node_id=node.id,
    )
    if not is_down:
        problem = _add_reported_cause(node, problem, facts)
    # Notify soon: the node has already waited for its engine, and running tasks show that this was
    # not an orderly shutdown.
    if lacks_engine and any(task.is_running for task in view.tasks_on(node.id).values()):
        problem = replace(problem, grace=CERTAIN)
    if lacks_engine:
        problem = replace(problem, outlook="Start Docker there again")
    elif is_down:
        problem = replace(problem, outlook="Start that host again, or replace it")
    if is_down and _was_vacated(view, node):
        cause = "its host or engine was stopped in order, and is not back yet"
        problem = replace(problem, cause=cause, command="swarmd doctor")
    if _is_drained(node):
        problem = replace(
            problem, severity=Severity.WARNING, cause="it is drained", grace=None, outlook=""
        )
    if now is not None and has_expired(node, now):
        problem = _describe_expiry(view, node, problem, now)
    elif is_down and not lacks_engine and node.certificate_expires_at:
        deadline = rfc3339(node.certificate_expires_at)[:10]
        note = f"It can return by itself until its certificate expires on {deadline}"
        problem = replace(problem, cause=". ".join(filter(None, (problem.cause, note))))
    yield _add_steps(view, node, problem, now) if is_down and not lacks_engine else problem


def _add_reported_cause(node: Node, outage: Problem, facts: Facts) -> Problem:
    """Give the outage of a manager the cause that the manager itself reports, if there is one."""
    faults = report.faults if (report := facts.reports.get(node.id)) else ()
    for kind, cause in _OUTAGE_CAUSES.items():
        if any(fault.kind == kind for fault in faults):
            return replace(outage, cause=cause, follows=fault_key(kind, node.id))
    return outage


def _add_steps(view: View, node: Node, outage: Problem, now: Timestamp | None) -> Problem:
    """Say what becomes of the slots of a host that is down, and what to do."""
    slots = list_stranded_slots(view, node)
    if not slots:
        return outage if outage.steps else _add_first_step(view, node, outage)
    outlook = assess_slots(view, slots, node, now or view.time, hides_names=True)
    # Waiting mends nothing, unless the host is only rebooting.
    if outlook.is_any_waiting and outage.grace and not _was_vacated(view, node):
        outage = replace(outage, grace=CERTAIN)
    return replace(
        outage,
        cause=". ".join(filter(None, (outage.cause, outlook.advice.cause))),
        steps=(*outage.steps, *outlook.advice.steps),
        outlook=outlook.text,
        needs_action=outlook.needs_action,
    )


def _add_first_step(view: View, node: Node, outage: Problem) -> Problem:
    """Advise starting a node without data again, or removing it if its host has joined anew."""
    namesakes = view.nodes_marked(with_name(node.hostname))
    if not any(other.status.state is NodeState.READY for other in namesakes):
        return replace(outage, steps=(advise_reaching(node),))
    if node.spec.role is Role.MANAGER:
        step = NextStep("demote it first", ("swarmd", "node", "demote", node.id))
    else:
        step = NextStep("remove it", ("swarmd", "node", "rm", node.id))
    outlook = "Another node has its name. If that is the same host, remove this former node"
    return replace(outage, outlook=outlook, steps=(step,))


def _describe_expiry(view: View, node: Node, outage: Problem, now: Timestamp) -> Problem:
    title = f"{outage.title}, and its certificate has expired"
    if now < node.readmitted_until:
        deadline = f"{rfc3339(node.readmitted_until)[:19]}Z"
        return replace(
            outage,
            title=title,
            cause=f"it is readmitted, and returns if its swarmd runs by {deadline}",
            command=f"swarmd doctor    # on {quote_word(_name_node(node))}",
        )
    readmission = NextStep(
        "readmit it, only if the host has stayed in trusted hands",
        ("swarmd", "node", "readmit", refer_to_node(view, node)),
    )
    return replace(
        outage,
        title=title,
        cause=f"it expired on {rfc3339(node.certificate_expires_at)[:10]}, so the managers refuse "
        "the node even if its host runs",
        command=readmission.command,
        steps=(readmission,),
        outlook="Readmit that host, or replace it",
    )


def _was_vacated(view: View, node: Node) -> bool:
    """Return whether the node stopped its tasks for a shutdown, shortly before it was marked down."""
    earliest = node.status.since - 2 * ENGINE_GRACE
    statuses = (task.status for task in view.tasks_on(node.id).values())
    return any(status.err == VACATED and status.timestamp >= earliest for status in statuses)


def _find_manager_shortage(view: View, voters: list[Node], facts: Facts) -> Iterator[Finding]:
    """Warn if the swarm would not survive the loss of another manager.

    A single manager is the user's choice, and gets no warning.
    """
    # Only unreachable managers count as away, because a manager without an engine still votes.
    away = [node for node in voters if node.id in facts.unreachable]
    remaining = len(voters) - len(away)
    survives_another_loss = 2 * (remaining - 1) > len(voters)
    if len(voters) == 1 or survives_another_loss:
        return
    if not away:
        step = _advise_third_manager(view)
        yield Problem(
            key="managers",
            topic=Topic.MANAGERS,
            title="the swarm has two managers",
            cause="it stops when either fails. Use three, or one",
            command=step.command or "swarmd node ls",
            grace=PLANNED,
            steps=(step,),
            needs_action=True,
        )
        return
    lost = next((node for node in away if not _is_drained(node)), away[0])
    yield Problem(
        key="managers",
        topic=Topic.MANAGERS,
        title=f"{remaining} of {len(voters)} managers are left",
        cause="the swarm has no leader if another one fails",
        command="swarmd node ls",
        since=lost.status.since if lost.status.state is NodeState.DOWN else 0,
        follows=node_key(lost.id),
    )


def advise_three_managers(view: View) -> Sequence[NextStep]:
    """Advise promotions that make three managers, if there are fewer, and enough workers.

    As in `_advise_third_manager`, workers are named only if there is no choice.
    """
    workers = _list_ready_workers(view)
    missing = 3 - sum(bool(node.member) for node in view.nodes().values())
    if not 0 < missing <= len(workers):
        return ()
    if missing == 1:
        return (_advise_third_manager(view),)
    has_choice = len(workers) > missing
    first, *others = (
        ["NODE"] * missing if has_choice else [refer_to_node(view, node) for node in workers]
    )
    args = ("swarmd", "node", "promote", first, *others)
    cost = "those hosts get all secrets, and full control of the swarm"
    return (NextStep("make managers of two workers", args, cost, needs_administrator=True),)


def _list_ready_workers(view: View) -> list[Node]:
    return [node for node in view.nodes().values() if node.is_ready and not node.member]


def _advise_third_manager(view: View) -> NextStep:
    """Advise how to get a third manager.

    A worker is named only if it is the only one. Otherwise a worker could choose its hostname so
    that it is the one to be promoted.
    """
    workers = _list_ready_workers(view)
    if not workers:
        return NextStep("add a third host as a manager; a small one can be a witness")
    if len(workers) > 1:
        return NextStep("choose a worker that you trust with all secrets, and promote it")
    (worker,) = workers
    return NextStep(
        f"make {_name_node(worker)} the third",
        ("swarmd", "node", "promote", refer_to_node(view, worker)),
        "that host gets all secrets, and full control of the swarm",
    )


def _disk_key(node: Node) -> str:
    return f"disk/{node.id}"


def _find_state_disk_problem(node: Node, facts: Facts) -> Iterator[Problem]:
    if problem := find_full_state_disk(node, facts):
        # Most hosts have one disk, and then the engine's problem says what takes it up.
        disk = facts.disks.get(node.id)
        is_engine_full = disk is not None and _used_percent(disk) >= _CRITICAL_PERCENT
        yield replace(problem, follows=_disk_key(node)) if is_engine_full else problem


def _used_percent(disk: DiskSpace) -> int:
    return 100 * disk.used_bytes // (disk.total_bytes or 1)


def _find_disk_problem(node: Node, facts: Facts) -> Iterator[Finding]:
    key = _disk_key(node)
    disk = facts.disks.get(node.id)
    if disk is None or not disk.total_bytes:
        yield Undecided(key)
        return
    percent = _used_percent(disk)
    if percent >= _WARNING_PERCENT:
        faults = report.faults if (report := facts.reports.get(node.id)) else ()
        usage = next((fault for fault in faults if fault.kind == FaultKind.DISK), None)
        command = _DISK_COMMANDS.get(usage.subject if usage else "", "docker system df")
        cause = f". {usage.detail}" if usage else ""
        unrecorded_images = next(
            (fault for fault in faults if fault.kind == FaultKind.UNRECORDED), None
        )
        if unrecorded_images and _IMAGE_IDS.fullmatch(unrecorded_images.detail):
            cause += f". Old images of services that swarmd has no record of pulling: {unrecorded_images.count}"
            if usage and usage.subject == "images":
                command = f"docker image rm {unrecorded_images.detail}"
        if not command.startswith("swarmd"):
            command += f"    # on {quote_word(_name_node(node))}"
        is_critical = percent >= _CRITICAL_PERCENT
        yield Problem(
            key=key,
            topic=Topic.DISK,
            severity=Severity.CRITICAL if is_critical else Severity.WARNING,
            title=f"the disk of {_name_node(node)} is {percent}% full",
            cause=f"{size_text(max(0, disk.total_bytes - disk.used_bytes))} are free for images, "
            "volumes and logs" + cause,
            command=command,
            # Writes may already fail, and the reading can be 40 seconds old.  With a longer grace
            # time, receivers would not hear of the cause within a minute.
            grace=CERTAIN if is_critical else BRIEF,
            node_id=node.id,
            is_full=True,
            outlook="Make room there",
            needs_action=True,
        )
    elif percent >= _RECOVERED_PERCENT:
        yield Undecided(key)
