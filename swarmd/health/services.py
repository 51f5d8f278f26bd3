"""Finds the problems of services that lack replicas, or crash again and again.  Pure.

A task that is merely starting is normally no problem.  It becomes one if the start takes very long,
or if the service has worked before and now has no ready task at all.

A *finding* is a `Problem`, or `Undecided` if it is too early both for an alarm and for an all-clear.
A problem's `grace` is how long it must last before anybody is notified: `IMMEDIATE`, `CERTAIN`,
`BRIEF`, `SLOW` and `PLANNED` are such durations, in rising order.  Its `follows` is the key of the
problem that has caused it, so that both are reported as one incident.  The parameter `base` is the
service's general problem ("web has 1 of 3 replicas"), which the methods copy and make specific.

A *slot* is one replica of a service, and its *home* is the node that has its data.  A *move* brings
that data to another node.  A *save* is a snapshot of a stack's data, for which an update may wait.
"""

from collections.abc import Iterator, Sequence

from msgspec.structs import replace

from swarmd.dispatcher.control.data_moves import is_about_to_move
from swarmd.dispatcher.control.restart import given_up_task
from swarmd.dispatcher.control.slots import key_of
from swarmd.dispatcher.control.spared import is_serving_unattended
from swarmd.dispatcher.control.versions import last_good
from swarmd.dispatcher.scheduler.data_steps import advise_readying
from swarmd.dispatcher.scheduler.lost_data import advise_recovering, explain_loss
from swarmd.dispatcher.scheduler.misplaced_data import advise_on_data_wait
from swarmd.dispatcher.scheduler.readiness import waits
from swarmd.dispatcher.scheduler.stateful import (
    doubt,
    find_other_server,
    held_back,
    homes,
    is_in_same_stack,
    label_of,
    name_other_server,
    old_copies,
    slot_of,
)
from swarmd.explain.service import name_image_id, refusing_nodes
from swarmd.health.data_moves import advise_on_unmoved_data
from swarmd.health.hosts import node_key
from swarmd.health.losses import doubt_key, loss_key, unusable_key
from swarmd.health.problem import (
    BRIEF,
    CERTAIN,
    IMMEDIATE,
    MINUTE,
    PLANNED,
    SLOW,
    Finding,
    Problem,
    Topic,
    Undecided,
    called,
    logs_command,
)
from swarmd.health.shortages import advise_on_constraints, phrase
from swarmd.health.slow_starts import describe_start
from swarmd.health.stranded import advise_on_waiting, is_coming_back
from swarmd.lib.advice import Advice, NextStep, merge_steps
from swarmd.model.deployment.project import is_compose
from swarmd.model.ids import NodeID
from swarmd.model.names import NAMESPACE_LABEL
from swarmd.model.node import Node, NodeState
from swarmd.model.receiver import Severity
from swarmd.model.service import Service
from swarmd.model.settings import ONE_SHOT, is_sticky
from swarmd.model.spec import SECOND, RestartCondition, ServiceSpec
from swarmd.model.storage.databases import find_database_volumes
from swarmd.model.storage.operation import Action, Phase
from swarmd.model.task import NOT_HEALTHY, UNPLACED_STATES, Task, TaskState, ending
from swarmd.ports import Timestamp
from swarmd.stacks.crashes import find_crashes, group_by_slot, has_ended_by_itself, is_pause
from swarmd.stacks.progress import Judge, State
from swarmd.stacks.saves import is_home_saved
from swarmd.stacks.stopped import find_stopped_servers, is_declared_server
from swarmd.store.data_location import find_awaited_volume, locate_data
from swarmd.store.saves import find_awaited_save
from swarmd.store.view import View
from swarmd.volumes.lookups import sharers
from swarmd.volumes.slots import bound_slots

#: Each diagnosis of waiting tasks examines every node, so one search makes only this many.
_MAX_DIAGNOSES = 5
#: How long a phase of a move may keep a slot stopped before that is reported.
_MAX_MOVE_PHASE_TIME = 60 * SECOND
#: How long the slot's task may take to start after a move has ended.
_START_TIME = 20 * SECOND
#: How long a service that has served may be without a ready task. Its clients fail meanwhile.
_MAX_OUTAGE = 45 * SECOND


def service_key(service_id: str) -> str:
    """Return the key that identifies the problem with a service's tasks, or with a job's runs."""
    return f"service/{service_id}"


class Examiner:
    """Examines services at one moment."""

    def __init__(self, judge: Judge) -> None:
        self._view = judge.view
        self._now = judge.now
        self._judge = judge
        self._diagnosis_count = 0

    def server(self, service: Service) -> Iterator[Finding]:
        """Yield the findings about a service whose tasks should keep running."""
        view = self._view
        tasks = self._view.tasks_of(service.id).values()
        slots = group_by_slot(tasks)
        ready_slots = {key_of(task) for task in tasks if task.is_wanted and task.is_ready}
        unready_slots = [
            attempts
            for key, attempts in slots.items()
            if key not in ready_slots and attempts[0].is_expected
        ]
        wanted_count = view.scaled_spec(service).slots
        if wanted_count is None:  # a global service has no number of replicas
            wanted_count = len(ready_slots) + len(unready_slots)
        base = Problem(
            key=service_key(service.id),
            topic=Topic.REPLICAS,
            severity=Severity.WARNING if ready_slots else Severity.CRITICAL,
            title=f"{service.name} has {len(ready_slots)} of {wanted_count} replicas",
            command=f"swarmd service explain {service.name}",
        )
        crash_loops = [
            loop
            for attempts in slots.values()
            if (loop := self._find_crash_loop(service, base, attempts))
        ]
        problem = next((loop for loop in crash_loops if isinstance(loop, Problem)), None)
        if problem is None and len(ready_slots) < wanted_count and not self._is_moving(service):
            problem = self.waiting(service, base) or self._describe_shortfall(
                service, base, unready_slots
            )
        if problem or crash_loops or len(ready_slots) < wanted_count:
            yield problem or Undecided(base.key)
        if problem := self._find_unattended(service, base):
            yield problem
        if service.scaling and service.scaling.problem:
            yield Problem(
                key=f"scaling/{service.id}",
                topic=Topic.SCALING,
                title=f"{service.name} cannot scale down",
                cause=service.scaling.problem,
                command=base.command,
                grace=SLOW,
            )

    def _find_unattended(self, service: Service, base: Problem) -> Problem | None:
        """Return the problem of tasks that count as ready, although their node is down."""
        view = self._view
        tasks = self._view.tasks_of(service.id).values()
        unattended = [task for task in tasks if is_serving_unattended(view, task)]
        if not unattended:
            return None
        first = min(unattended, key=lambda task: (task.slot, task.id))
        node = view.nodes()[first.node_id]
        are_several = len(unattended) > 1
        subject = called(view, first)
        if are_several:
            subject += f" and {len(unattended) - 1} more"
        return replace(
            base,
            key=f"unattended/{service.id}",
            severity=Severity.WARNING,
            title=f"swarmd cannot tell whether {subject} still run{'' if are_several else 's'}",
            cause="its node is down, but the host answers. Nothing can replace the task, so it keeps "
            "the traffic that no other replica takes",
            since=node.status.since,
            follows=node_key(node.id),
        )

    def _is_moving(self, service: Service) -> bool:
        """Whether the service was just stopped for a move, and the move's node is not down."""
        return any(
            self._now - move.since < (_START_TIME if move.has_ended else _MAX_MOVE_PHASE_TIME)
            for move in self._view.operations().values()
            if move.action is Action.MOVE and move.has_stopped and move.phase is not Phase.FAILED
            if service.name in (move.service, *move.sharers) and not self._is_down(move.node_id)
        )

    def _is_down(self, node_id: NodeID) -> bool:
        node = self._view.node(node_id)
        return node is not None and node.status.state is NodeState.DOWN

    def _find_crash_loop(
        self, service: Service, base: Problem, slot: Sequence[Task]
    ) -> Finding | None:
        """Return the finding about a slot that keeps crashing.  `slot` lists newest tasks first."""
        crashes = find_crashes(self._view, service, slot)
        if not (crashes and crashes.may_recur(self._now)):
            return None
        if not crashes.is_loop(self._now):
            return Undecided(base.key)
        view = self._view
        task = crashes.task
        ended = crashes.series
        has_started = not ended or ended[0].state is not TaskState.REJECTED
        cause = f"{called(view, ended[0])} {ending(ended[0])}" if ended else ""
        return replace(
            base,
            topic=Topic.CRASH_LOOP,
            severity=Severity.CRITICAL,
            title=f"{service.name} {'crashes again and again' if has_started else 'cannot start'}",
            cause=name_image_id(view.spec(service), cause),
            command=logs_command(ended[0]) if ended and has_started else base.command,
            since=task.tried_since or ended[-1].observed_at,
            grace=CERTAIN,
            task_id=ended[0].id if ended else "",
        )

    def waiting(self, service: Service, base: Problem) -> Problem | None:
        """Return the problem of tasks that the scheduler has tried to place, and cannot."""
        view = self._view
        tasks = self._view.tasks_of(service.id).values()
        waiting = [
            task
            for task in tasks
            if task.is_wanted and task.state in UNPLACED_STATES and task.status.err
        ]
        if not waiting:
            return None
        first = min(waiting, key=lambda task: (task.slot, task.id))
        if self._awaits_first_start(service, first):
            return None
        self._diagnosis_count += 1
        nodes = (
            refusing_nodes(view, service, waiting)
            if self._diagnosis_count <= _MAX_DIAGNOSES
            else ()
        )
        # This follows the first task's name: "web.1 waits", or "web.1 and 2 more wait".
        wait_phrase = f"and {len(waiting) - 1} more wait" if len(waiting) > 1 else "waits"
        cause = f"{called(view, first)} {wait_phrase}: {phrase(nodes) or first.status.err}"
        former_node = self._find_former_node(first)
        spec = view.bound_spec(service)
        has_open_volume_operation = any(
            operation.service == service.name for operation in view.open_operations().values()
        )
        # Unless the service is judged to have failed, the task may only be waiting for something
        # that is on its way, such as a dependency.  So it gets the longer grace time.
        grace = BRIEF if self._judge.of(service).has_failed else SLOW
        follows = (
            node_key(former_node.id)
            if former_node and former_node.status.state is NodeState.DOWN
            else ""
        )
        loss = view.losses().get(label_of(view, service, first.slot))
        steps: Sequence[NextStep] = ()
        needs_action = self._needs_manual_recovery(service, waiting)
        if loss and loss.awaits_restore and view.service_named(loss.service):
            follows = loss_key(loss.id)
        elif doubt(view, service, first.slot):  # the slot's home may have outdated data
            follows = doubt_key(label_of(view, service, first.slot))
        elif is_sticky(spec.labels) and (records := locate_data(view, spec, first.slot).unusable):
            follows = unusable_key(records[0])
        elif advice := (
            _advise_on_former_owner(view, service, first)
            or self._advise_on_dead_home(service, waiting)
        ):
            cause = f"{called(view, first)} {wait_phrase}: {advice.cause}"
            steps = advice.steps
        elif not follows and (advice := _advise_on_unmoved_data(view, service, first)):
            cause = f"{called(view, first)} {wait_phrase}: {advice.cause}"
            steps = (*advise_on_constraints(nodes), *advice.steps)
            needs_action = True
        elif any(is_about_to_move(view, service, first.slot, home) for home in homes(view, first)):
            cause = f"{called(view, first)} {wait_phrase} for the move of its data"
            steps = (NextStep("wait until the move has ended"),)
            has_open_volume_operation = True
        elif not follows:
            follows = _find_save_obstacle(view, service)
            corrections = advise_on_constraints(nodes)
            steps = (
                _advise_on_wait(view, service, first, self._now)
                or _advise_saving_again(view, service)
                or corrections
                or _advise_on_surplus(view, service, first)
            )
            needs_action = needs_action or bool(corrections)
        return replace(
            base,
            # This shortens "web.1 waits: waiting for db" to "web.1 waits for db".
            cause=cause.replace(f"{wait_phrase}: waiting for ", f"{wait_phrase} for ", 1),
            since=min(task.created_at for task in waiting),
            grace=PLANNED if former_node or has_open_volume_operation else grace,
            follows=follows,
            steps=steps,
            needs_action=needs_action or None,
        )

    def _advise_on_dead_home(self, service: Service, waiting: Sequence[Task]) -> Advice | None:
        """Advise on the waiting tasks whose data is on a host that is down."""
        view = self._view
        slots = sorted({slot_of(view, task) for task in waiting})
        nodes = {home.id: home for task in waiting for home in homes(view, task)}
        pieces = [
            advice
            for _, home in sorted(nodes.items())
            if (advice := advise_on_waiting(view, service, slots, home, self._now))
        ]
        if not pieces:
            return None
        steps = merge_steps(step for advice in pieces for step in advice.steps)
        return Advice("; ".join(advice.cause for advice in pieces), steps)

    def _needs_manual_recovery(self, service: Service, waiting: Sequence[Task]) -> bool:
        """Return whether a person has to act, because a waiting task's former node is down.

        No action is needed if the slot's data is on that node, and an automatic fail-over or
        restore will start the slot elsewhere.
        """
        view = self._view
        for task in waiting:
            former_node = self._find_former_node(task)
            if former_node is None or former_node.status.state is not NodeState.DOWN:
                continue
            if waits(view, view.current(service), task.created_at):
                continue  # It waits for a dependency, whose own problem says whether to act.
            has_home = former_node in homes(view, task)
            if not (has_home and is_coming_back(view, slot_of(view, task), former_node, self._now)):
                return True
        return False

    def _awaits_first_start(self, service: Service, task: Task) -> bool:
        """Return whether a new service only waits for dependencies that are still being deployed."""
        view = self._view
        if last_good(view, service) or self._now - task.created_at >= SLOW:
            return False
        unmet = waits(view, view.current(service), task.created_at)
        return bool(unmet) and all(
            wait.service and self._is_starting(wait.service) for wait in unmet
        )

    def _is_starting(self, service: Service) -> bool:
        is_retried = any(
            task.tried_since for task in self._view.tasks_of(service.id).values() if task.is_wanted
        )
        return not is_retried and self._judge.of(service).state is State.WORKING

    def _find_former_node(self, task: Task) -> Node | None:
        """Return the down or drained node that has the slot's data or ran its last task, if any."""
        tasks = self._view.tasks_of(task.service_id).values()
        placed = (entry for entry in tasks if entry.node_id and key_of(entry) == key_of(task))
        last = max(placed, key=lambda task: task.created_at, default=None)
        nodes = (*homes(self._view, task), self._view.node(last.node_id) if last else None)
        return next((node for node in nodes if node and node.is_invalid), None)

    def _describe_shortfall(
        self, service: Service, base: Problem, unready_slots: Sequence[Sequence[Task]]
    ) -> Problem | None:
        """Explain why slots that do not wait for a node have no ready task."""
        view = self._view
        is_server = _may_be_server(view.spec(service))
        stopped = find_stopped_servers(view, service, self._now) if is_server else []
        if task := given_up_task(view, service) or next(iter(stopped), None):
            cause = (
                f"{called(view, task)} {ending(task)}; its restart policy allows no other attempt"
            )
            if task.state is TaskState.COMPLETE and not view.spec(service).restarts_after_success:
                cause += f". If it is meant to exit, give it the label {ONE_SHOT}=yes"
            return replace(base, cause=cause, since=task.observed_at, task_id=task.id)
        is_outage = base.severity is Severity.CRITICAL and last_good(view, service) is not None
        if is_outage:
            for task, *_ in unready_slots:
                if _has_failed_check(task) and self._now - task.observed_at >= _MAX_OUTAGE:
                    # Clients have been failing for `_MAX_OUTAGE` already, so notify at once.  Even
                    # a short grace time would not do: `health.find` lengthens every grace time
                    # except zero while a deployment is under way.
                    cause = describe_start(view, task)
                    since = task.created_at
                    return replace(base, cause=cause, since=since, grace=IMMEDIATE, task_id=task.id)
        for task, *earlier_tasks in unready_slots:
            if task.status.is_unready:
                cause = f"{called(view, task)} {task.status.unreadiness}"
                grace = _MAX_OUTAGE if is_outage else MINUTE
                return replace(base, cause=cause, grace=grace, task_id=task.id)
            last = task if task.is_terminal else next(iter(earlier_tasks), None)
            if last and has_ended_by_itself(last) and not is_pause(task, (task, *earlier_tasks)):
                cause = f"{called(view, last)} {ending(last)}"
                since = last.observed_at
                grace = _MAX_OUTAGE if is_outage else 2 * MINUTE
                return replace(base, cause=cause, since=since, grace=grace, task_id=last.id)
            age = self._now - max(task.created_at, task.not_before)
            if age >= (_MAX_OUTAGE if is_outage and last else SLOW):
                # `SLOW` serves both as an age and as a grace time here.  A start that has taken
                # that long already is notified soon.  A younger one gets here only during an outage.
                # It is listed now, but notified only after `SLOW`, because such a start is usually
                # planned work, as after an update or a drain.
                grace = BRIEF if age >= SLOW else SLOW
                cause = describe_start(view, task)
                since = task.created_at
                return replace(base, cause=cause, since=since, grace=grace, task_id=task.id)
        return None


def _advise_on_former_owner(view: View, service: Service, task: Task) -> Advice | None:
    """Advise on a task whose data awaits its restore under the name of a removed service."""
    loss = view.losses().get(label_of(view, service, task.slot))
    if loss and loss.awaits_restore:
        return explain_loss(view, loss, None)
    spec = view.bound_spec(service)
    return advise_on_data_wait(view, spec, task.slot) if is_sticky(spec.labels) else None


def _advise_on_unmoved_data(view: View, service: Service, task: Task) -> Advice | None:
    for home in homes(view, task):
        if advice := advise_on_unmoved_data(view, service, slot_of(view, task), home):
            return advice
    return None


def _find_save_obstacle(view: View, service: Service) -> str:
    """Return the key of the problem that holds up the save for which the service waits, or ""."""
    save = find_awaited_save(view, view.current(service))
    if save is None or save.problem:
        return ""
    stack = view.spec(service).labels.get(NAMESPACE_LABEL, "")
    saved = {(home.service, home.slot) for home in save.homes}
    for owner, slot, node in bound_slots(view):
        if view.spec(owner).labels.get(NAMESPACE_LABEL) != stack or (owner.name, slot) in saved:
            continue
        if not is_home_saved(view, stack, owner):
            continue
        if node.status.state is NodeState.DOWN:
            return node_key(node.id)
        for member in sharers(view, owner, slot):
            if record := find_awaited_volume(view, member, slot):
                return unusable_key(record)
    return ""


def _advise_on_wait(view: View, service: Service, task: Task, now: Timestamp) -> Sequence[NextStep]:
    """Return the steps for a task that waits for its home, or for another task."""
    for home in homes(view, task):
        if not home.is_ready:
            return (advise_readying(view, home),)
    save = find_awaited_save(view, view.current(service))
    if held_back(view, service, [task]) or (save and not save.problem):
        return (NextStep("wait until that is over"),)
    if old_copies(view, task):
        loss = view.losses().get(label_of(view, service, task.slot))
        recovery_steps = advise_recovering(view, loss, now).steps if loss else ()
        add = NextStep("add a host that can run it")
        if loss and not (loss.is_accepted or loss.awaits_restore):
            add = add._replace(cost="it starts there without its data", loses_data=True)
            return merge_steps((*recovery_steps, add))
        return merge_steps((add, *recovery_steps))
    for home in homes(view, task):
        if server := find_other_server(view, task, home.id):
            return tuple(_advise_on_second_server(view, service, task, server))
    return ()


def _advise_on_second_server(
    view: View, service: Service, task: Task, server: Task
) -> Iterator[NextStep]:
    """Yield the steps for a task whose database's files another server has."""
    former = view.service(server.service_id)
    if former and former is not service and is_in_same_stack(view, task, server):
        args = ("swarmd", "service", "scale", f"{former.name}=0")
        purpose = (
            f"if {service.name} replaces {former.name}, as after a rename, hand the files over"
        )
        yield NextStep(purpose, args, f"{former.name} stops")
    args = ("swarmd", "service", "scale", f"{service.name}=0")
    name = name_other_server(view, task, server.node_id)
    yield NextStep(f"leave the files to {name}", args, f"{service.name} stays off")


def _advise_on_surplus(view: View, service: Service, task: Task) -> Sequence[NextStep]:
    """Return the steps for a replica that needs files of its own, and finds no node for them."""
    binding = view.binding_of(service)
    is_further = binding is not None and not binding.binds(task.slot)
    has_rival = find_database_volumes(view.bound_spec(service)) and any(
        find_other_server(view, task, node_id) for node_id in view.nodes()
    )
    if homes(view, task) or not (is_further or has_rival):
        return ()
    tasks = view.tasks_of(service.id).values()
    placed = {other.slot for other in tasks if other.is_active and other.node_id}
    args = ("swarmd", "service", "scale", f"{service.name}={len(placed)}")
    return (
        NextStep("do without the replicas that wait", args),
        NextStep("add a host that can run it"),
    )


def _advise_saving_again(view: View, service: Service) -> Sequence[NextStep]:
    """Return the step for a service that waits for a failed save.  Any update repeats the save."""
    save = find_awaited_save(view, view.current(service))
    if not (save and save.problem):
        return ()
    args = ("swarmd", "service", "update", service.name)
    return (NextStep("try the save again, once you have mended the cause", args),)


def _may_be_server(spec: ServiceSpec) -> bool:
    """Return whether the service may be meant to keep running.

    Outside a project, people use the restart condition `none` for work that ends.
    """
    policy = spec.task_template.restart_policy
    is_never_restarted = policy is not None and policy.condition is RestartCondition.NONE
    return is_compose(spec) or not is_never_restarted or is_declared_server(spec)


def _has_failed_check(task: Task) -> bool:
    """Return whether a task that is still starting has been found unhealthy by its health check.

    Such a task is not stopped at once, because it has until its start deadline to become healthy.
    """
    return task.state is TaskState.STARTING and task.status.err.startswith(NOT_HEALTHY)
