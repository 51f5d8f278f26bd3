"""Computes what a stack's services take of its quota, and which tasks must wait for room in it.

A service *books* room for the tasks that it should have.  Writes and the autoscaler keep the sum of
the bookings within the quota.  But they cannot foresee everything, such as a new node that adds a
task to a global service, so the scheduler checks too.  A task that no booking covers gets only room
that nobody has booked, and a task that is stopping keeps its room until it ends.

A *slot* (one replica) counts once while its task is replaced, so an update needs no spare room.

The stacks that match a pattern with a quota count as one stack, whose name is the pattern.
"""

from collections import defaultdict
from collections.abc import Iterable, Sequence
from typing import NamedTuple

from swarmd.dispatcher.control.restart import may_run
from swarmd.dispatcher.control.step import update_config
from swarmd.dispatcher.control.versions import canary_count, canary_share, canary_shares, way_back
from swarmd.dispatcher.scheduler.constraints import matches
from swarmd.lib.golang import size_text
from swarmd.model.cluster import Quota
from swarmd.model.ids import TaskID
from swarmd.model.names import NAMESPACE_LABEL, is_stack_pattern, match_stack
from swarmd.model.scheduling.autoscale import policy_of, scaled
from swarmd.model.scheduling.schedule import overlaps_runs
from swarmd.model.service import Service, UpdateState
from swarmd.model.spec import FailureAction, Limits, ServiceSpec
from swarmd.model.task import UNPLACED_STATES, Task
from swarmd.store.usage import reservations
from swarmd.store.view import View

#: A slot and, for a job, its run, because overlapping runs do not share room.
_SlotKey = tuple[str, int | None]
_NO_ROOM = "waiting for room"


class Amount(NamedTuple):
    """An amount of each resource that a quota bounds."""

    nano_cpus: int = 0
    memory_bytes: int = 0
    tasks: int = 0

    @classmethod
    def allowed_by(cls, quota: Quota) -> Amount:
        """Return the bounds of a quota, with 0 where it has none."""
        return cls(quota.nano_cpus, quota.memory_bytes, quota.tasks)

    @classmethod
    def default_of(cls, quota: Quota) -> Amount:
        """Return the limits of a task whose service sets none, with 0 where there is no default."""
        return cls(quota.default_nano_cpus, quota.default_memory_bytes)

    def times(self, count: int) -> Amount:
        """Return the amount of `count` such tasks."""
        return Amount(*(count * part for part in self))

    def text(self, resource: int) -> str:
        """Format one resource, by position: "8 CPUs", "16GiB of memory" or "100 tasks"."""
        if resource == MEMORY:
            return f"{size_text(self.memory_bytes)} of memory"
        number, unit = (self.nano_cpus / 1e9, "CPU") if resource == CPUS else (self.tasks, "task")
        return f"{number:.12g} {unit}{'' if number == 1 else 's'}"


#: The positions of the resources in an `Amount`.
CPUS, MEMORY, TASKS = RESOURCES = range(3)


def total(amounts: Iterable[Amount]) -> Amount:
    """Return the sum of each resource."""
    return Amount(*map(sum, zip(*amounts, strict=True)))


def _max_amount(*amounts: Amount) -> Amount:
    return Amount(*map(max, zip(*amounts, strict=True)))


def exceeded(quota: Quota, growth: Amount, after: Amount) -> list[int]:
    """Return the resources that grow and end up above their bound."""
    bounds = Amount.allowed_by(quota)
    return [
        resource
        for resource in RESOURCES
        if growth[resource] > 0 and 0 < bounds[resource] < after[resource]
    ]


def stack_of(spec: ServiceSpec) -> str:
    """Return the stack that a spec names, or "" if it names none."""
    return spec.labels.get(NAMESPACE_LABEL, "")


def find_quota_scope(view: View, stack: str) -> str:
    """Return the pattern whose quota the stack shares, or else the stack."""
    quotas = view.cluster.quotas if view.cluster else {}
    if stack in quotas:
        return stack
    return match_stack(quotas, stack) or stack


def list_scope_services(view: View, scope: str) -> list[Service]:
    """Return the services of a stack, or of all stacks that match a pattern."""
    if not is_stack_pattern(scope):
        return list(view.services_in(scope))
    stacks = (stack for stack in view.stacks_with_services() if match_stack([scope], stack))
    return [service for stack in stacks for service in view.services_in(stack)]


def quota_of(view: View, stack: str) -> Quota | None:
    """Return the stack's quota, if it has or shares one."""
    return view.cluster.quotas.get(find_quota_scope(view, stack)) if view.cluster else None


def limits_of(spec: ServiceSpec) -> Limits:
    """Return the limits that the engine sets for one task of the spec."""
    resources = spec.task_template.resources
    return (resources and resources.limits) or Limits()


def size_of(spec: ServiceSpec) -> Amount:
    """Return how much one task counts: its limit, or its reservation if that is higher."""
    limits = limits_of(spec)
    reserved = reservations(spec)
    return Amount(
        max(limits.nano_cpus, reserved.nano_cpus),
        max(limits.memory_bytes, reserved.memory_bytes),
        tasks=1,
    )


def unlimited(quota: Quota, spec: ServiceSpec) -> list[int]:
    """Return the resources that the quota bounds, but for which the spec sets no limit."""
    limits = limits_of(spec)
    bounds = Amount.allowed_by(quota)
    by_resource = {CPUS: limits.nano_cpus, MEMORY: limits.memory_bytes}
    return [resource for resource, limit in by_resource.items() if bounds[resource] and not limit]


# ---- bookings


def planned_tasks(view: View, spec: ServiceSpec) -> int:
    """Return how many tasks a spec asks for at once.

    An autoscaled service asks for at least one, so that it has room to wake up.
    """
    if spec.slots is None:
        return sum(matches(spec.constraints, node) for node in view.nodes().values())
    if job := spec.mode.replicated_job:
        return min(job.max_concurrent or 0, spec.slots)
    is_autoscaled = policy_of(spec) is not None
    return max(spec.slots, 1 if is_autoscaled else 0)


def booked(view: View, stack: str) -> Amount:
    """Return the room that the stack's services have booked."""
    return total(booking(view, service) for service in list_scope_services(view, stack))


def booking(view: View, service: Service) -> Amount:
    """Return the room that one service has booked."""
    return _Booking(view, service, counts_nodes=True).amount


class Room(NamedTuple):
    """How far an autoscaled service may grow.

    `bound` is a clause for messages that names the limit, such as "the quota of stack shop is 8
    CPUs".
    """

    replicas: int
    bound: str


def room_for(view: View, service: Service) -> Room | None:
    """Return how far an autoscaled service may grow, or None if no quota bounds it.

    The result is never less than the replicas that it has.
    """
    stack = find_quota_scope(view, stack_of(view.spec(service)))
    quota = quota_of(view, stack)
    if quota is None:
        return None
    task_size = _max_amount(*map(size_of, _possible_specs(view, service)))
    bounds = Amount.allowed_by(quota)
    booked_amount = booked(view, stack)
    headroom = [
        ((bounds[resource] - booked_amount[resource]) // task_size[resource], resource)
        for resource in RESOURCES
        if bounds[resource] and task_size[resource]
    ]
    if not headroom:
        return None
    extra_tasks, resource = min(headroom)
    if canary_share(view, service) is not None:
        extra_tasks //= 2  # each further replica may need a canary
    planned = planned_tasks(view, view.scaled_spec(service))
    return Room(planned + max(0, extra_tasks), _describe_bound(stack, quota, resource))


def _describe_bound(stack: str, quota: Quota, resource: int) -> str:
    return f"the quota of stack {stack} is {Amount.allowed_by(quota).text(resource)}"


def _possible_specs(view: View, service: Service) -> list[ServiceSpec]:
    """Return the current spec, and the one to which the leader may yet roll back."""
    spec = view.spec(service)
    status = service.update_status
    is_unfinished = status is not None and (status.state is UpdateState.UPDATING or status.is_held)
    if status is None or status.state is UpdateState.COMPLETED:
        is_unfinished = view.current(service).is_untried
    rolls_back = update_config(spec, is_rollback=False).failure_action is FailureAction.ROLLBACK
    rollback = way_back(view, service) if is_unfinished and rolls_back and not service.job else None
    return [spec, rollback.spec] if rollback else [spec]


def _slot_key(task: Task) -> _SlotKey:
    return task.slot_key, task.job_iteration


def _admitted_tasks(view: View, service: Service) -> list[Task]:
    """Return the wanted tasks that were admitted under the quota, or that replace one which was."""
    tasks = view.tasks_of(service.id).values()
    status = service.update_status
    is_rolling_back = status is not None and status.state is UpdateState.ROLLBACK_STARTED
    # A rollback puts back what ran in the slots whose new tasks have failed.
    failed_slots = set()
    if is_rolling_back:
        failed_slots = {_slot_key(task) for task in tasks if task.has_failed}
    admitted = []
    for task in tasks:
        if not task.is_wanted:
            continue
        is_placed = task.state not in UNPLACED_STATES
        if is_placed or task.not_before or task.replaces or _slot_key(task) in failed_slots:
            admitted.append(task)
    return admitted


def _canary_amount(view: View, service: Service) -> Amount:
    """Return the room that the service's canaries book.

    Unlike other start-first tasks, canaries may stay for days, so they count.
    """
    share = canary_share(view, service)
    if share is None:
        return Amount()
    spec = view.scaled_spec(service)
    shares = canary_shares(view, service)
    tasks = view.tasks_of(service.id).values()
    started = len({task.slot for task in tasks if task.is_wanted and task.spec_version in shares})
    planned = canary_count(share, spec.replicas)
    count = max(min(started, spec.replicas), planned)
    return size_of(spec).times(count)


class _Booking:
    """The booking of one service.

    If `counts_nodes` is false, a global service books only the slots that it has been given.  A
    node may have joined since the last write, and nothing has checked that its task fits.
    """

    def __init__(self, view: View, service: Service, *, counts_nodes: bool) -> None:
        specs = [scaled(service, spec) for spec in _possible_specs(view, service)]
        self._size = size_of(specs[0])
        #: the room that each slot holds; a slot keeps the room of an old task until that is
        #: replaced
        self._room_by_slot: dict[_SlotKey, Amount] = {}
        for task in _admitted_tasks(view, service):
            size = size_of(view.spec_of(task))
            self._room_by_slot[_slot_key(task)] = _max_amount(
                size, self._room_by_slot.get(_slot_key(task), size)
            )
        counts = [
            planned_tasks(view, spec)
            if counts_nodes or spec.slots is not None
            else len(self._room_by_slot)
            for spec in specs
        ]
        if overlaps_runs(specs[0].labels) and service.job:
            counts = [max(counts[0], len(self._room_by_slot))]
        self._vacant_slots = counts[0] - len(self._room_by_slot)
        current = (size_of(specs[0]), counts[0])
        rollback = (size_of(specs[-1]), counts[-1])
        slots = Amount(*(self._peak_usage(resource, current, rollback) for resource in RESOURCES))
        self.amount = total([slots, _canary_amount(view, service)])

    def _peak_usage(
        self, resource: int, current: tuple[Amount, int], rollback: tuple[Amount, int]
    ) -> int:
        """Return the slots' peak usage of a resource, during an update or its rollback.

        `current` and `rollback` each give a task size and a number of slots.
        """
        slot_rooms = sorted((room[resource] for room in self._room_by_slot.values()), reverse=True)
        amount, count = current
        old_amount, old_count = rollback
        size = amount[resource]
        old_size = old_amount[resource]
        common = min(count, old_count)
        rollback_peak = _sum_slots(slot_rooms, max(size, old_size), common)
        rollback_peak += _sum_slots(slot_rooms[common:], old_size, old_count - common)
        return max(_sum_slots(slot_rooms, size, count), rollback_peak)

    def try_admit(self, key: _SlotKey, size: Amount) -> bool:
        """Return whether the booking covers a task of this slot; if so, occupy the slot."""
        room = _max_amount(self._size, self._room_by_slot.get(key, self._size))
        is_too_large = _max_amount(room, size) != room
        if is_too_large:
            return False
        if key not in self._room_by_slot:
            if self._vacant_slots <= 0:
                return False
            self._vacant_slots -= 1
            self._room_by_slot[key] = size
        return True


def _sum_slots(slot_rooms: Sequence[int], size: int, count: int) -> int:
    """Return the total of `count` slots, each at `size` or at what it holds, if that is more."""
    return size * count + sum(max(0, amount - size) for amount in slot_rooms[:count])


# ---- tasks on nodes


def _sizes_by_slot(view: View, tasks: Iterable[Task]) -> defaultdict[_SlotKey, list[Amount]]:
    slots: defaultdict[_SlotKey, list[Amount]] = defaultdict(list)
    for task in tasks:
        if may_run(view, task):
            slots[_slot_key(task)].append(size_of(view.spec_of(task)))
    return slots


def _slot_usage(sizes: Sequence[Amount]) -> Amount:
    """Return the usage of one slot's tasks.

    If there are several, the smallest does not count, so that a replacement needs no spare room.
    """
    if len(sizes) == 1:
        return sizes[0]
    return Amount(*(sum(part) - min(part) for part in zip(*sizes, strict=True)))


def _total_usage(view: View, tasks: Iterable[Task]) -> Amount:
    return total(map(_slot_usage, _sizes_by_slot(view, tasks).values()))


def _removed_services_usage(view: View, stack: str) -> list[Amount]:
    """Return the usage of each removed service of the stack whose tasks are still stopping."""
    usages = []
    for service_id, tasks in view.services_with_tasks().items():
        if view.service(service_id) is None:
            in_stack = (
                task
                for task in tasks.values()
                if match_stack([stack], stack_of(view.spec_of(task)))
            )
            usages.append(_total_usage(view, in_stack))
    return usages


def waiting_for_room(view: View, service: Service, pending: Sequence[Task]) -> dict[TaskID, str]:
    """Return the pending tasks for which the stack's quota has no room now, each with the reason."""
    stack = find_quota_scope(view, stack_of(view.spec(service)))
    if not pending or (quota := quota_of(view, stack)) is None:
        return {}
    others = [other for other in list_scope_services(view, stack) if other.id != service.id]
    bookings = [_Booking(view, other, counts_nodes=False).amount for other in others]
    usages = [_total_usage(view, view.tasks_of(other.id).values()) for other in others]
    removed_usages = _removed_services_usage(view, stack)
    others_usage = total([*usages, *removed_usages])
    # Each other service takes what it uses or what it has booked, whichever is more.
    shares = [_max_amount(used, reserved) for used, reserved in zip(usages, bookings, strict=True)]
    others_share = total([*shares, *removed_usages])
    own_booking = _Booking(view, service, counts_nodes=False)
    slots = _sizes_by_slot(view, view.tasks_of(service.id).values())
    usage = total(map(_slot_usage, slots.values()))
    own_booked = own_booking.amount
    # A booking that was accepted stays valid when the quota is lowered.  So a task that a booking
    # covers waits only if the usage would exceed both the quota and the sum of the bookings.
    all_bookings = total([*bookings, own_booked])
    reasons: dict[TaskID, str] = {}
    for task in sorted(pending, key=lambda task: (task.created_at, task.slot, task.id)):
        size = size_of(view.spec_of(task))
        slot_sizes = slots[_slot_key(task)]
        growth = total([_slot_usage([*slot_sizes, size]), _slot_usage(slot_sizes).times(-1)])
        new_usage = total([usage, growth])
        new_booked = own_booked
        if own_booking.try_admit(_slot_key(task), size):
            message = "waiting for other tasks to stop"
            stack_usage = total([others_usage, new_usage])
            over_quota = [
                resource
                for resource in exceeded(quota, growth, stack_usage)
                if stack_usage[resource] > all_bookings[resource]
            ]
        else:
            message = _NO_ROOM
            new_booked = total([own_booked, size])
            own_share = _max_amount(new_usage, new_booked)
            over_quota = exceeded(quota, size, total([others_share, own_share]))
        if over_quota:
            reasons[task.id] = f"{message}: {_describe_bound(stack, quota, over_quota[0])}"
        else:
            usage = new_usage
            own_booked = new_booked
            slot_sizes.append(size)
    return reasons


def is_shut_out(task: Task) -> bool:
    """Return whether the task waits for room in the quota that no booking covers.

    Such room may never become free.
    """
    return task.state in UNPLACED_STATES and task.status.err.startswith(_NO_ROOM)


def summary(view: View, stack: str) -> str:
    """Format a stack's bookings, as in "stack shop has booked 6 of 8 CPUs".

    Return an empty string if the stack has no bound.
    """
    stack = find_quota_scope(view, stack)
    bounds = Amount.allowed_by(quota_of(view, stack) or Quota())
    if not any(bounds):
        return ""
    taken = booked(view, stack)
    parts = (
        f"{taken.text(resource).split()[0]} of {bounds.text(resource)}"
        for resource in RESOURCES
        if bounds[resource]
    )
    return f"stack {stack} has booked {', '.join(parts)}"


def quota_text(quota: Quota) -> str:
    """Format a quota: "8 CPUs, 100 tasks, by default 0.5 CPUs a task"."""
    bounds = Amount.allowed_by(quota)
    defaults = Amount.default_of(quota)
    parts = [bounds.text(resource) for resource in RESOURCES if bounds[resource]]
    amounts = " and ".join(defaults.text(resource) for resource in RESOURCES if defaults[resource])
    if amounts:
        parts.append(f"by default {amounts} a task")
    return ", ".join(parts)
