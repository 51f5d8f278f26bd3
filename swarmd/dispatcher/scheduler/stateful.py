"""Decides where and when the tasks of sticky and ordered services may be placed.

A *slot* is one replica of a service.  An *ordered* service starts its slots one after the other.  A
*sticky* service keeps each slot on its *home*, the node that has its data.

The home is stored in that node's record.  So it outlives the service, as the volumes do, and ends
when the node is removed.  An operator changes a home through a node label.  The host also remembers
its homes on its own disk, and `store.data_location` compares that with the records.  All slots of
the services with the same `swarmd.shared-home` have one home.
"""

from collections.abc import Iterator, Sequence

from swarmd.dispatcher.control.data_moves import find_drain_move, is_about_to_move
from swarmd.dispatcher.control.restart import may_run
from swarmd.dispatcher.scheduler.holders import (
    explain_split_data,
    find_visited_home,
    list_mounting_nodes,
)
from swarmd.dispatcher.scheduler.local_volumes import explain_volume_waits, find_awaited_node
from swarmd.dispatcher.scheduler.lost_data import advise_if_lost, describe_loss, format_slots
from swarmd.dispatcher.scheduler.misplaced_data import (
    advise_on_doubt,
    advise_on_wrong_home,
    explain_data_wait,
)
from swarmd.dispatcher.scheduler.refusals import not_ready
from swarmd.lib.advice import Advice, NextStep
from swarmd.model.deployment.project import is_compose
from swarmd.model.ids import NodeID, TaskID
from swarmd.model.names import NAMESPACE_LABEL
from swarmd.model.node import Availability, Node
from swarmd.model.service import Service
from swarmd.model.settings import TWO_WRITERS, failover_max_loss, home_label, is_ordered, is_sticky
from swarmd.model.spec import ServiceSpec
from swarmd.model.storage.binding import Scope
from swarmd.model.storage.databases import share_database_files
from swarmd.model.storage.migration import find_written_data
from swarmd.model.storage.operation import Action, operation_id
from swarmd.model.storage.volumes import PROTECTED, SHARED_HOME, home_slot, replicas_share_data
from swarmd.model.storage.writers import describe_source
from swarmd.model.task import Task
from swarmd.store.data_location import find_old_copies, is_lost, locate_data
from swarmd.store.homes import homes_of, is_bound
from swarmd.store.losses import Slot, find_newest_copy, keeps_data, parse_slots
from swarmd.store.old_copies import find_old_mounts
from swarmd.store.view import View
from swarmd.store.volume_records import (
    list_kept_mounts,
    list_own_volumes,
    make_home_label,
    with_labels,
)

_WAITING_FOR_PREVIOUS = "waiting for the previous task to stop"


def label_of(view: View, service: Service, slot: int) -> str:
    """Return the node label that marks the home of a sticky service's slot."""
    return make_home_label(view.bound_spec(service), slot)


def has_one_writer(view: View, service: Service) -> bool:
    """Whether a bound slot's next task must not start before the previous one has stopped."""
    spec = view.bound_spec(service)
    binding = view.binding_of(service)
    writes = list_kept_mounts(spec) or (binding and binding.folders)
    if not (writes and is_sticky(spec.labels)) or spec.labels.get(TWO_WRITERS) == "yes":
        return False
    return not replicas_share_data(spec.labels, view.scaled_spec(service).replicas)


def homes(view: View, task: Task) -> list[Node]:
    """Return the nodes that the task's slot is bound to.  Only an operator can add a second."""
    service = view.service(task.service_id)
    if service is None or not is_bound(view, service, task.slot):
        return []
    return homes_of(view, label_of(view, service, task.slot))


def find_data_node(view: View, task: Task) -> Node | None:
    """Return the node on which a task without a home has to run for its data."""
    service = view.service(task.service_id)
    if service is None or not view.spec(service).mounts:
        return None
    visited = find_visited_home(view, service)
    return visited.node if visited else find_awaited_node(view, service, task.slot)


def find_project_homes(view: View, service: Service) -> set[NodeID]:
    """Return the nodes that have the project's data, or on which others mount the service's volumes.

    A new home prefers them, because losing any node with its data stops the whole project.
    """
    labels = view.bound_spec(service).labels
    is_one_unit = is_compose(view.spec(service)) or PROTECTED in labels
    if not labels.get(SHARED_HOME):
        return set()
    if not is_one_unit:
        return list_mounting_nodes(view, service)
    others = view.services_in(labels.get(NAMESPACE_LABEL, ""))
    return {node.id for other in others for node in homes_of(view, label_of(view, other, 1))}


def old_copies(view: View, task: Task) -> list[Node]:
    """Return the nodes that a task without a home must avoid, because they may have old data."""
    service = view.service(task.service_id)
    if service is None or not is_bound(view, service, task.slot):
        return []
    return find_old_copies(view, view.bound_spec(service), task.slot)


def find_old_folders(view: View, task: Task) -> set[NodeID]:
    """Return the former homes of the first replica's folders, if the task is a further replica."""
    service = view.service(task.service_id)
    binding = view.binding_of(service) if service else None
    if service is None or binding is None or binding.binds(task.slot):
        return set()
    current = homes_of(view, label_of(view, service, 1))
    return set(binding.folder_nodes) - {node.id for node in current}


def is_placed_by_slot(view: View, task: Task) -> bool:
    """Return whether the nodes that fit the task may differ from those of other slots."""
    is_tied = homes(view, task) or find_data_node(view, task)
    avoided = old_copies(view, task) or find_old_mounts(view, task) or find_old_folders(view, task)
    return bool(is_tied or avoided)


def slot_of(view: View, task: Task) -> Slot:
    """Return the slot whose home the task uses.  The task's service must exist."""
    service = view.services()[task.service_id]
    return home_slot(view.bound_spec(service).labels, service.name, task.slot)


def is_restorable(view: View, task: Task) -> bool:
    """Return whether the task's slot has lost its host, and has a backup or a mirror's copy."""
    slot = slot_of(view, task)
    return keeps_data(view, slot) and is_lost(view, slot) and bool(find_newest_copy(view, slot))


def held_back(view: View, service: Service, pending: Sequence[Task]) -> dict[TaskID, str]:
    """Return the pending tasks that must not be placed yet, each with what it waits for."""
    labels = view.bound_spec(service).labels
    reasons = {}
    if pending and is_ordered(labels):
        wanted_tasks = [task for task in view.tasks_of(service.id).values() if task.is_wanted]
        unready_slots = {task.slot for task in wanted_tasks} - {
            task.slot for task in wanted_tasks if task.is_ready
        }
        lowest_unready_slot = min(unready_slots, default=None)
        for task in pending:
            # Replacements do not wait: a lower slot may need them to become healthy.
            if (
                lowest_unready_slot
                and lowest_unready_slot < task.slot
                and not (task.not_before or task.replaces)
            ):
                reasons[task.id] = "waiting for the lower replicas to run"
    if is_sticky(labels):
        reasons |= _explain_writer_waits(view, pending)
        reasons |= {
            task.id: reason
            for task in pending
            if is_bound(view, service, task.slot)
            and (reason := _explain_home_wait(view, service, task))
        }
        # A slot without a home must not take the room on a node to which another slot is about to
        # return.
        if _WAITING_FOR_PREVIOUS in reasons.values():
            for task in pending:
                if not homes(view, task):
                    reasons.setdefault(
                        task.id, "waiting for other replicas to return to their nodes"
                    )
        if labels.get(SHARED_HOME) and pending and not homes(view, pending[0]):
            other_tasks = sorted(pending, key=lambda task: (task.slot, task.id))[1:]
            reason = "waiting for the first task to choose the home"
            reasons = {task.id: reason for task in other_tasks} | reasons
    else:
        reasons |= {
            task.id: "waiting for the update: this version needs its former home"
            for task in pending
            if _needs_former_home(view.bound_spec_of(task), view.bound_spec(service))
        }
        reasons |= {
            task.id: reason for task in pending if (reason := _explain_visit_wait(view, service))
        }
    reasons = explain_volume_waits(view, service, pending) | reasons
    reasons |= {
        task.id: _WAITING_FOR_PREVIOUS for task in pending if _is_obsolete_successor(view, task)
    }
    if view.open_operations():
        reasons |= {
            task.id: reason
            for task in pending
            if (reason := _explain_operation_wait(view, service, task))
        }
    return reasons


def _explain_visit_wait(view: View, service: Service) -> str:
    """Say why a job cannot run at the home whose data it mounts, or return ""."""
    visited = find_visited_home(view, service)
    if visited is None:
        return ""
    if visited.node is None:
        return f"waiting for volume {visited.source}, which has lost its node: see `swarmd status`"
    owner = visited.owner.name if visited.owner else ""
    for action in Action:
        operation = view.open_operations().get(operation_id(owner, 1, action))
        if operation and operation.holds_slot:
            return f"waiting for the {operation.title}"
    return explain_split_data(view, service, visited.node)


def _needs_former_home(old: ServiceSpec, current: ServiceSpec) -> bool:
    """Whether a sticky version mounts a volume that its service gave up along with its homes."""
    if old is current or not is_sticky(old.labels):
        return False
    sources = {mount.source for mount in list_kept_mounts(current)}
    return any(mount.source not in sources for mount in list_kept_mounts(old))


def _explain_writer_waits(view: View, pending: Sequence[Task]) -> Iterator[tuple[TaskID, str]]:
    """Yield each pending task whose data another service's stopping task writes to, with a reason.

    That happens after a rename, when the data passes from the old service to the new one.
    """
    if not pending:
        return
    removed_ids = [
        service_id for service_id in view.services_with_tasks() if view.service(service_id) is None
    ]
    removed_services_tasks = [
        task
        for service_id in removed_ids
        for task in view.tasks_of(service_id).values()
        if may_run(view, task)
    ]
    for task in pending:
        nodes = homes(view, task)
        at_home = (other for node in nodes for other in view.tasks_on(node.id).values())
        candidates = at_home if nodes else removed_services_tasks
        for other in candidates:
            if source := _find_handed_over_data(view, other, task):
                name = view.spec_of(other).name
                data = describe_source(source)
                yield task.id, f"waiting for a task of {name} to stop, which writes to {data}"
                break


def _find_handed_over_data(view: View, old: Task, new: Task) -> str:
    """Return the data that both tasks write to, if `old` is stopping and its service gave it up.

    Otherwise return an empty string.
    """
    service = view.service(old.service_id)
    if old.service_id == new.service_id or (service and old.is_wanted) or not may_run(view, old):
        return ""
    former = view.bound_spec_of(old)
    spec = view.bound_spec_of(new)
    is_still_shared = service is not None and find_written_data(view.bound_spec(service), spec)
    if is_still_shared or not find_written_data(spec, former):
        return ""
    return find_written_data(former, spec)


def find_other_server(view: View, task: Task, node_id: NodeID) -> Task | None:
    """Return the task on the node that runs a database server on the files that `task` would use."""
    for other in view.tasks_on(node_id).values():
        is_own_slot = (other.service_id, other.slot) == (task.service_id, task.slot)
        is_rival = other.id != task.id and (may_run(view, other) or not is_own_slot)
        if (
            is_rival
            and other.takes_room
            and share_database_files(view.bound_spec_of(task), view.bound_spec_of(other))
        ):
            return other
    return None


def is_in_same_stack(view: View, task: Task, other: Task) -> bool:
    """Whether a message about one of the tasks may name the other."""
    stacks = {view.spec_of(each).labels.get(NAMESPACE_LABEL) for each in (task, other)}
    return len(stacks) == 1


def name_other_server(view: View, task: Task, node_id: NodeID) -> str:
    """Name the task that `find_other_server` returns, or return ""."""
    other = find_other_server(view, task, node_id)
    if other is None:
        return ""
    if is_in_same_stack(view, task, other):
        return other.short_name(view.spec_of(other).name)
    return "another stack's server"


def _is_obsolete_successor(view: View, task: Task) -> bool:
    """Return whether the task replaces one whose node is back.  The next round removes it."""
    predecessor = view.task(task.replaces or "")
    return predecessor is not None and predecessor.is_wanted and may_run(view, predecessor)


def _explain_operation_wait(view: View, service: Service, task: Task) -> str:
    """Name the volume operation that blocks the task's slot or volumes, or return ""."""
    labels = view.bound_spec(service).labels
    slots = [home_slot(labels, service.name, task.slot)]
    if is_sticky(labels):
        spec = with_labels(view.bound_spec_of(task), labels)
        home = next(iter(homes(view, task)), None)
        records = (volume.record for volume in list_own_volumes(view, spec, task.slot, home))
        slots += parse_slots(label for record in records if record for label in record.homes)
    ids = (operation_id(*slot, action) for slot in slots for action in Action)
    for operation in filter(None, map(view.open_operations().get, ids)):
        # A slot without a home would start empty, and make the restore fail.
        if operation.holds_slot or (
            operation.action in (Action.RESTORE, Action.IMPORT) and not homes(view, task)
        ):
            return f"waiting for the {operation.title}"
    return ""


def doubt(view: View, service: Service, slot: int) -> str:
    """Explain why the slot's home may have outdated data, or return "" if nothing suggests so."""
    return str(advise_on_doubt(view, view.bound_spec(service), slot) or "")


def describe_wrong_home(view: View, spec: ServiceSpec, slot: int) -> str:
    """Say why a sticky slot's home lacks the current data.

    Return an empty string if the home has that data, or if the slot can follow it.
    """
    return str(advise_on_wrong_home(view, spec, slot) or "")


def list_eligible_homes(view: View, task: Task) -> list[Node]:
    """Return the task's homes.  Of several, prefer those with current copies if one is ready."""
    nodes = homes(view, task)
    if len(nodes) <= 1:
        return nodes
    spec = view.bound_spec(view.services()[task.service_id])
    return locate_data(view, spec, task.slot).eligible


def _advise_on_lost_home(view: View, slot: Slot) -> str:
    """Advise a restore, unless the slot may return without one.  `health.stranded` judges that."""
    if operation_id(*slot, Action.RESTORE) in view.open_operations():
        return "It is being restored: see `swarmd volume ps`"
    owner_name, _ = slot
    owner = view.service_named(owner_name)
    if owner and failover_max_loss(view.spec(owner).labels):
        return "It asks for a fail-over: see `swarmd status`"
    return advise_if_lost(view, [slot], None)


def _describe_absent_home(view: View, task: Task, node: Node) -> str:
    """Say why the node with a task's data takes no task, and how to start it on another."""
    slot = slot_of(view, task)
    waiting = (
        f"waiting for the node with the data of replica {task.slot}: "
        f"{node.hostname or node.id} ({not_ready(node).text.removeprefix('is ')})"
    )
    if is_lost(view, slot):
        return f"{waiting}. {_advise_on_lost_home(view, slot)}"
    if (move := find_drain_move(view, *slot, node)) and not move.is_cancelled:
        return f"{waiting}. Its data cannot move: {move.failure}"
    if node.spec.availability is Availability.DRAIN and node.status.engine_reachable:
        args = ("swarmd", "volume", "move", format_slots([slot]))
        return str(Advice(waiting, [NextStep("move it with its data", args)]))
    return waiting


def _explain_home_wait(view: View, service: Service, task: Task) -> str:
    """Say why a sticky task cannot start on its home yet, or return an empty string if it can."""
    if reason := doubt(view, service, task.slot):
        return f"waiting for a decision: {reason}"
    nodes = homes(view, task)
    slot = slot_of(view, task)
    if (loss := view.losses().get(home_label(*slot))) and loss.awaits_restore:
        return describe_loss(view, loss, None)
    if any(is_about_to_move(view, service, task.slot, node) for node in nodes):
        return f"waiting for the move of {format_slots([slot])}"
    if nodes and not any(node.is_ready for node in nodes):
        return _describe_absent_home(view, task, nodes[0])
    # After a restore, only the node knows whether its data is still the newest.
    if silent := [node for node in nodes if node.is_ready and view.contact.is_silent(node.id)]:
        return f"waiting for {silent[0].hostname} to report: it has the data of replica {task.slot}"
    spec = with_labels(view.bound_spec_of(task), view.bound_spec(service).labels)
    return (
        _explain_previous_task(view, service, task, nodes)
        or _explain_other_home(view, service, nodes)
        or explain_data_wait(view, spec, task.slot)
    )


def _explain_previous_task(view: View, service: Service, task: Task, nodes: Sequence[Node]) -> str:
    """Say that the slot's previous task still runs at its home, or return ""."""
    # Compare names, because the previous task may belong to a service that was removed and created
    # again.
    is_in_use = any(
        other.slot == task.slot
        and not other.is_wanted
        and may_run(view, other)
        and view.spec_of(other).name == service.name
        for node in nodes
        for other in view.tasks_on(node.id).values()
    )
    if is_in_use:
        return _WAITING_FOR_PREVIOUS
    if has_one_writer(view, service) and any(
        other.slot == task.slot and other.is_wanted and may_run(view, other)
        for other in view.tasks_of(service.id).values()
    ):
        return f"{_WAITING_FOR_PREVIOUS}, because the label {TWO_WRITERS} is not set"
    return ""


def _explain_other_home(view: View, service: Service, nodes: Sequence[Node]) -> str:
    """Say which volume of a service without labels is at another home than its own, or return ""."""
    binding = view.binding_of(service)
    if binding is None or binding.scope is not Scope.SHARED or is_sticky(view.spec(service).labels):
        return ""
    return explain_split_data(view, service, nodes[0]) if len(nodes) == 1 else ""
