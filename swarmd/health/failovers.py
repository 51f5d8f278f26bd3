"""Finds the slots that could not fail over, are failing over, or have lost writes.  Pure.

A *slot* is one replica of a service, such as `db.1`, and its *home* is the node that has its
volumes.  When the home dies, the slot *fails over*: the swarm restores a backup on another node, or
uses the slot's *mirror*, a copy on a second node.  Writes that are newer than that copy stay behind
on the old home.  A *pool* is the file system with a node's mirrored volumes, and a *lease* is how
long a home may run a slot without hearing from the leader.
"""

from collections.abc import Iterator, Sequence

from msgspec.structs import replace

from swarmd.dispatcher.scheduler.data_steps import (
    advise_accepting,
    advise_taking_mirror,
    list_ways_to,
)
from swarmd.dispatcher.scheduler.reverted_data import find_mirror_conflict
from swarmd.health.hosts import advise_three_managers, node_key
from swarmd.health.losses import loss_key, unusable_key
from swarmd.health.mirrors import advise_on_mirror, format_image_key
from swarmd.health.problem import BRIEF, CERTAIN, PLANNED, Problem, Topic, of_service
from swarmd.health.stranded import assess_slots, awaits_decision, is_relayed
from swarmd.health.upkeep import last_backup_key
from swarmd.lib.advice import NextStep, chain_steps, merge_steps
from swarmd.lib.golang import duration_text
from swarmd.lib.printable import quote_word
from swarmd.model.faults import FaultKind, fault_key
from swarmd.model.node import Node, NodeState
from swarmd.model.service import Service
from swarmd.model.settings import home_label
from swarmd.model.spec import SECOND
from swarmd.model.storage.failover import Failover, LostWrites
from swarmd.model.storage.volumes import home_slot
from swarmd.ports import Timestamp
from swarmd.store.data_location import find_awaited_volume
from swarmd.store.find import refer_to_node
from swarmd.store.losses import find_newest_copy, list_reported_writes
from swarmd.store.view import View
from swarmd.volumes.failover import (
    describe_passed_over_mirror,
    find_restore,
    forecast,
    list_failover_slots,
)
from swarmd.volumes.lookups import has_enough_managers, has_quorum_without, is_lost, name_of
from swarmd.volumes.pins import advise_on_pinned_mirror
from swarmd.volumes.recovery import Method, forecast_recovery
from swarmd.volumes.status import status_text
from swarmd.wire.times import rfc3339


def examine_failovers(view: View, now: Timestamp, owner: str = "") -> Iterator[Problem | None]:
    """Yield the problems of fail-overs, and None for each slot that has none.

    If `owner` is given, only the slots of that service are examined. A fail-over is a part of its
    node's incident. The writes that it has lost are an incident of their own.
    """
    if not view.failovers():
        return
    for service, slot, home in list_failover_slots(view):
        if owner not in ("", service.name):
            continue
        is_down = home.status.state is NodeState.DOWN
        record = view.failovers().get(home_label(service.name, slot))
        describe = _describe_progress if is_down else _describe_risk
        if record and record.pool_failed_at and not is_down:
            describe = _describe_failed_pool
        problem = describe(view, service, slot, home, now)
        yield of_service(view, service, problem) if problem else None
    for record in view.failovers().values():
        if (subject := view.service_named(record.service)) and owner in ("", subject.name):
            for writes in list_reported_writes(view, record):
                yield of_service(view, subject, _describe_lost_writes(view, record, writes, now))


def describe_failovers(view: View, service: Service, now: Timestamp) -> Iterator[str]:
    """Yield what would happen, or has happened, to the service's home, for `service explain`."""
    owner, _ = home_slot(view.bound_spec(service).labels, service.name, 1)
    for problem in filter(None, examine_failovers(view, now, owner)):
        yield f"{problem.title}: {problem.advice}"
    for other, slot, home in list_failover_slots(view):
        if other.name == owner and not is_lost(view, home, owner, slot):
            recovery = forecast_recovery(view, other, slot, home, now)
            if recovery.method is Method.FAILOVER:
                delay = duration_text(recovery.delay)
                yield f"{owner}.{slot} fails over once {name_of(home)} has been down for {delay}"


def _format_time(time: Timestamp) -> str:
    return f"{rfc3339(time)[:19]}Z"


def _make_problem(service: Service, slot: int, title: str, cause: str) -> Problem:
    return Problem(
        key=f"failover/{home_label(service.name, slot)}",
        topic=Topic.FAILOVER,
        title=f"{service.name}.{slot} {title}",
        cause=cause,
        command=f"swarmd service explain {service.name}",
    )


def _describe_risk(
    view: View, service: Service, slot: int, home: Node, now: Timestamp
) -> Problem | None:
    recovery = forecast_recovery(view, service, slot, home, now)
    if recovery.obstacle:
        title = f"could not fail over if {name_of(home)} died"
        if recovery.is_after_restore:
            cause = f"{recovery.obstacle}. That ends by itself, so you need not do anything"
            return replace(_make_problem(service, slot, title, cause), grace=None)
        problem = _make_problem(service, slot, title, recovery.obstacle)
        if record := find_awaited_volume(view, service, slot):
            problem = replace(problem, follows=unusable_key(record))
        elif (label := home_label(service.name, slot)) in view.losses():
            # The slot is not mirrored until the user has decided about its lost data.
            problem = replace(problem, follows=loss_key(label))
        elif recovery.lacks_nodes:
            down = (node for node in view.nodes().values() if node.status.state is NodeState.DOWN)
            outage_keys = (node_key(node.id) for node in down if not node.status.has_left)
            steps = () if has_quorum_without(view, home) else advise_three_managers(view)
            if pin := advise_on_pinned_mirror(view, service, slot, home):
                steps = (*steps, *pin.steps)
            problem = replace(problem, grace=PLANNED, follows=next(outage_keys, ""), steps=steps)
        else:
            steps = _advise_on_copy(view, service, slot, home)
            problem = replace(problem, grace=_choose_grace(view, service, slot), steps=steps)
        return problem
    if recovery.risk:
        title = f"may not come back if {name_of(home)} dies"
        problem = _make_problem(service, slot, title, recovery.risk)
        cause_key = format_image_key(home_label(service.name, slot))
        if recovery.copy and not recovery.copy.is_mirror:
            cause_key = last_backup_key(f"{service.name}.{slot}")
        return replace(problem, follows=cause_key)
    if recovery.passed_over_mirror:
        title = f"would return to its last backup if {name_of(home)} died"
        cause = f"its mirror is newer, but {recovery.passed_over_mirror}"
        problem = _make_problem(service, slot, title, cause)
        return replace(problem, grace=BRIEF, follows=_find_down_mirror_key(view, service, slot))
    return _describe_few_managers(view, service, slot)


def _advise_on_copy(view: View, service: Service, slot: int, home: Node) -> Sequence[NextStep]:
    """Return the steps for a mirror that has yet to copy all of the slot's volumes."""
    mirror = view.mirrors().get(home_label(service.name, slot))
    if mirror is None or (mirror.copy and set(mirror.volumes) <= set(mirror.copy.volumes)):
        return ()
    return advise_on_mirror(view, mirror, home).steps


def _find_down_mirror_key(view: View, service: Service, slot: int) -> str:
    mirror = view.mirrors()[home_label(service.name, slot)]
    node = view.node(mirror.copy.node_id) if mirror.copy else None
    return node_key(node.id) if node and node.status.state is NodeState.DOWN else ""


def _choose_grace(view: View, service: Service, slot: int) -> int:
    """Return a long grace time while the first copy is being made, and a short one afterwards."""
    return BRIEF if find_newest_copy(view, (service.name, slot)) else PLANNED


def _describe_few_managers(view: View, service: Service, slot: int) -> Problem | None:
    """Warn of too few managers, because the lease of a slot that can fail over needs a quorum."""
    if has_enough_managers(view):
        return None
    cause = (
        "with fewer than three managers, the loss of one ends the quorum, and a node without it "
        "stops such a service"
    )
    step = NextStep(
        "run three managers; a small host can be the third: `swarmd node add --witness USER@HOST`"
    )
    problem = _make_problem(service, slot, "stops if a manager fails", cause)
    return replace(problem, grace=PLANNED, steps=(step,))


def _describe_progress(
    view: View, service: Service, slot: int, home: Node, now: Timestamp
) -> Problem:
    outlook = forecast(view, service, slot, home, now)
    restore = find_restore(view, service, slot, home)
    if outlook.backup is None:
        title = "does not fail over"
        cause = outlook.obstacle
    elif restore and restore.failure:
        title = "has not failed over, and is tried again"
        cause = restore.failure
    elif restore:
        title = "is failing over"
        cause = status_text(restore)
    elif is_relayed(home, now):
        title = f"keeps running on {name_of(home)}"
        cause = (
            "that node does not reach the leader, and another manager relays its lease. Its tasks "
            "take no updates until you mend the network between the two"
        )
    else:
        title = f"fails over at {_format_time(home.status.since + outlook.delay)}"
        cause = (
            f"once {name_of(home)} has been down for {duration_text(outlook.delay // SECOND * SECOND)}, the "
            f"{outlook.backup.kind} of {_format_time(outlook.backup.at)} is restored on another node"
        )
        if outlook.is_rebooting:
            cause += ". It has stopped its tasks in order, so it may only be rebooting"
        elif home.status.renewed_at > home.status.since:
            cause += ". Its lease was extended since, as for a restart of swarmd"
        elif view.failovers()[home_label(service.name, slot)].cold_start_at:
            cause += ". All managers were off, so it may only be late"
        if reason := describe_passed_over_mirror(view, service, outlook.backup):
            cause += f". Its mirror is newer, and is taken instead if you mend this first: {reason}"
    remarks, steps = assess_slots(view, [(service.name, slot)], home, now).advice
    problem = _make_problem(service, slot, title, ". ".join(filter(None, (cause, remarks))))
    return replace(problem, since=home.status.since, follows=node_key(home.id), steps=steps)


def _describe_failed_pool(
    view: View, service: Service, slot: int, home: Node, now: Timestamp
) -> Problem:
    obstacle = forecast(view, service, slot, home, now).obstacle
    restore = find_restore(view, service, slot, home)
    cause = f"the pool of {name_of(home)} has failed"
    if obstacle := obstacle or (restore.failure if restore else ""):
        problem = _make_problem(service, slot, "does not fail over", f"{cause}, but {obstacle}")
        step = advise_taking_mirror(f"{service.name}.{slot}", "it gives the newer writes up")
        problem = replace(problem, steps=(step,), needs_action=True)
    else:
        problem = _make_problem(service, slot, "is failing over", cause)
    return replace(problem, follows=fault_key(FaultKind.POOL, home.id))


def _advise_saving(
    view: View, record: Failover, writes: LostWrites, node: Node
) -> Iterator[NextStep]:
    """Yield the steps that export the old copies with the lost writes."""
    host = name_of(node)
    condition = f", once {host} is back" if node.status.state is NodeState.DOWN else ""
    # If the slot has returned to this node, the old copy was renamed, and the volume's name refers
    # to the slot's live data.
    is_set_aside = record.id in node.homes
    if is_set_aside:
        purpose = f'find the name of each COPY on {host} that "has lost writes"'
        yield NextStep(purpose, ("swarmd", "volume", "ls"))
    reference = refer_to_node(view, node)
    for volume in writes.volumes:
        copy = "COPY" if is_set_aside else volume
        args = ("swarmd", "volume", "export", "--node", reference, copy, f"{volume}-{host}.tar")
        yield NextStep(f"save the old copy of {volume}{condition}", args)


def _describe_lost_writes(
    view: View, record: Failover, writes: LostWrites, now: Timestamp
) -> Problem:
    node = view.nodes()[writes.node_id]
    host = name_of(node)
    volumes = ", ".join(writes.volumes)
    if record.id in node.homes:  # the slot has returned, so the old copy was renamed
        volumes += " (its name now ends in -before- and the time of the slot's return)"
    state = "is down" if node.status.state is NodeState.DOWN else "is back"
    if node.description and node.description.pool_failure:
        state = "has a failed pool"
    rescue = ""
    if node.status.has_left:
        state = "has left the swarm"
        rescue = ". On that host, `docker volume inspect` shows where the files are"
    start = _format_time(writes.copied_at) if writes.copied_at else "the time of its backup"
    event = "was restored on another node" if writes.is_manual else "has failed over"
    end = (
        f"{_format_time(writes.fenced_at)} at the latest"
        if writes.fenced_at
        else "its task stopped"
    )
    step = advise_accepting(
        record.subject,
        "end this report, when you have what you need",
        "it gives those writes up, but deletes nothing",
    )
    if find_mirror_conflict(view, record.id):
        # Accepting the loss would also choose the home's older data over the mirror's.
        step = NextStep("first choose between its reverted disk and its mirror")
    elif awaits_decision(view, (record.service, record.slot), now):
        # Accepting the loss would start the slot empty.
        step = NextStep("first let it run again: its present host is down")
    elif not node.status.has_left:
        step = chain_steps(*_advise_saving(view, record, writes, node), step)
    problem = Problem(
        key=f"lost-writes/{record.id}/{writes.down_at}",
        topic=Topic.LOST_DATA,
        title=f"{record.subject} {event}, and lacks its writes from {start} to "
        f"{_format_time(writes.down_at)}",
        cause=f"{host} {state}, and has them in its old copy of volume {volumes}, unless somebody "
        f"removes or prunes that. If it was only cut off, it took writes until {end}{rescue}",
        command=f"docker volume ls    # on {quote_word(host)}"
        if node.status.has_left
        else "swarmd volume ls",
        since=writes.down_at,
        grace=CERTAIN,
        steps=(step,),
        outlook="Save what you need of them, and then accept the loss",
        needs_action=True,
    )
    if not writes.has_started_empty:
        return problem
    ways_back: Sequence[NextStep] = ()
    if record.id not in node.homes:
        cost = "what it has written since stays behind"
        ways_back = list_ways_to(view, record.subject, node, f"return to the data on {host}", cost)
    return replace(
        problem,
        title=f"{host} is back with the data that {record.subject} had before it started empty",
        cause=f"it is in {f'its old copy of volume {volumes}' if volumes else 'its folders'}, and "
        f"no task uses it. If {host} was only cut off, it took writes until its task stopped",
        steps=merge_steps((*ways_back, step)),
        outlook="Choose which data it goes on with",
    )
