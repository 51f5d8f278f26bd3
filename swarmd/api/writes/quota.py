"""Sets the quota of a stack, and refuses the writes of clients that exceed it.  Pure.

The leader's own writes are not checked, so nothing here blocks an automatic rollback.

A quota's scope is a stack's name, or a pattern such as `pr-*` whose stacks share the quota. A
service's booking is the CPU, memory and number of tasks that count against the quota.
"""

import math
import shlex
from collections.abc import Mapping, Sequence

from msgspec.structs import replace

from swarmd.dispatcher.scheduler.quota import (
    CPUS,
    MEMORY,
    TASKS,
    Amount,
    booked,
    booking,
    exceeded,
    find_quota_scope,
    limits_of,
    list_scope_services,
    planned_tasks,
    quota_of,
    size_of,
    stack_of,
    total,
    unlimited,
)
from swarmd.errors import BadRequestError, ConflictError
from swarmd.model.cluster import Quota
from swarmd.model.names import find_scope_problem, match_stack
from swarmd.model.sameness import is_same_work
from swarmd.model.scheduling.autoscale import policy_of
from swarmd.model.scheduling.schedule import overlaps_runs
from swarmd.model.service import Service
from swarmd.model.spec import ResourceRequirements, ServiceSpec
from swarmd.ports import Timestamp
from swarmd.stacks.content import forked
from swarmd.store.entry import Change, PutCluster, PutService
from swarmd.store.view import View

#: The number of quotas is limited, because every change of the cluster's record writes them all.
MAX_QUOTAS = 1000
#: The smallest limits with which the engine starts a container.
_MINIMUM = Amount(nano_cpus=10_000_000, memory_bytes=6 << 20, tasks=1)
_FLAGS = {CPUS: "cpus", MEMORY: "memory", TASKS: "tasks"}
_LIMITS = {CPUS: ("CPU", "--limit-cpu"), MEMORY: ("memory", "--limit-memory")}


def changed(view: View, stack: str, fields: Mapping[str, int]) -> Sequence[Change]:
    """Return the changes that set these fields of a stack's quota.  An empty quota is removed."""
    assert view.cluster is not None
    quota = replace(quota_of(view, stack) or Quota(), **fields)
    _check_form(quota)
    if stack not in view.cluster.quotas:
        _check_new_scope(view, stack)
    quotas = {**view.cluster.quotas, stack: quota}
    quotas = {name: quotas[name] for name in sorted(quotas) if quotas[name] != Quota()}
    if len(quotas) > MAX_QUOTAS:
        raise ConflictError(f"a swarm has at most {MAX_QUOTAS} quotas: remove one first")
    return [PutCluster(record=replace(view.cluster, quotas=quotas))]


def _check_new_scope(view: View, scope: str) -> None:
    """Refuse an invalid pattern, and a second quota for any stack."""
    assert view.cluster is not None
    if "*" in scope and (problem := find_scope_problem(scope)):
        raise BadRequestError(problem)
    for other in view.cluster.quotas:
        if any(
            wider.endswith("*") and match_stack([wider], narrower.removesuffix("*"))
            for wider, narrower in ((scope, other), (other, scope))
        ):
            raise ConflictError(
                f"{scope} overlaps with {other}, and a stack has only one quota: change or remove "
                f"that of {other}"
            )


def _check_form(quota: Quota) -> None:
    bounds = Amount.allowed_by(quota)
    defaults = Amount.default_of(quota)
    for resource, flag in _FLAGS.items():
        for amount in (bounds, defaults):
            if amount[resource] and amount[resource] < _MINIMUM[resource]:
                raise BadRequestError(
                    f"no task can run with {amount.text(resource)}: "
                    f"give at least {_MINIMUM.text(resource)}"
                )
        if 0 < bounds[resource] < defaults[resource]:
            raise BadRequestError(
                f"the default of {defaults.text(resource)} for one task is more than the quota of "
                f"{bounds.text(resource)}: lower --default-{flag}, or raise --{flag}"
            )


def with_default_limits(view: View, spec: ServiceSpec) -> ServiceSpec:
    """Return a client's spec with its missing limits filled in from the stack's defaults.

    If the spec reserves more than the default, the reservation becomes the limit.
    """
    quota = quota_of(view, stack_of(spec))
    service = view.service_named(spec.name)
    if quota is None or (service and _asks_no_more(view.spec(service), spec)):
        return spec
    limits = limits_of(spec)
    size = size_of(spec)
    defaults = Amount.default_of(quota)
    cpus = defaults[CPUS] and max(defaults[CPUS], size[CPUS])
    memory = defaults[MEMORY] and max(defaults[MEMORY], size[MEMORY])
    filled = replace(
        limits, nano_cpus=limits.nano_cpus or cpus, memory_bytes=limits.memory_bytes or memory
    )
    if filled == limits:
        return spec
    resources = replace(spec.task_template.resources or ResourceRequirements(), limits=filled)
    return replace(spec, task_template=replace(spec.task_template, resources=resources))


def _asks_no_more(old: ServiceSpec, new: ServiceSpec) -> bool:
    """Return whether the new spec keeps the service's tasks as they are, and adds none.

    Such a write passes even if the service is older than its quota and exceeds it.
    """
    # A client names networks, where a stored spec has their ids.
    old_work = replace(old, task_template=replace(old.task_template, networks=()))
    new_work = replace(new, task_template=replace(new.task_template, networks=()))
    return (
        stack_of(old) == stack_of(new)
        and is_same_work(old_work, new_work)
        and _count_peak_tasks(new) <= _count_peak_tasks(old)
    )


def _count_peak_tasks(spec: ServiceSpec) -> float:
    """Return the most tasks that the service can have at once, per node if it is global."""
    if policy := policy_of(spec):
        return policy.maximum
    if overlaps_runs(spec.labels):
        return math.inf
    job = spec.mode.replicated_job
    return (job.max_concurrent or 0) if job else spec.replicas


def check_quotas(view: View, changes: Sequence[Change], now: Timestamp) -> None:
    """Raise ConflictError if a write takes a stack beyond its quota, or further beyond it."""
    if view.cluster is None or not view.cluster.quotas:
        return
    written_service_ids = dict.fromkeys(
        change.record.id for change in changes if isinstance(change, PutService)
    )
    if not written_service_ids:
        return
    after = forked(view, changes, now)
    stacks: dict[str, list[Service]] = {}
    for service in filter(None, map(after.service, written_service_ids)):
        scope = find_quota_scope(view, stack_of(after.spec(service)))
        stacks.setdefault(scope, []).append(service)
    for stack, services in stacks.items():
        if quota := quota_of(view, stack):
            for service in services:
                _check_limits(quota, view, after.spec(service))
            _check_room(quota, view, after, services)


def _check_limits(quota: Quota, before: View, spec: ServiceSpec) -> None:
    old = before.service_named(spec.name)
    stack = find_quota_scope(before, stack_of(spec))
    if old and _asks_no_more(before.spec(old), spec):
        return
    for resource in unlimited(quota, spec):  # report the first resource that lacks a limit
        name, flag = _LIMITS[resource]
        key = _FLAGS[resource]
        raise ConflictError(
            f"service {spec.name} has no {name} limit, and stack {stack} has a quota of "
            f"{Amount.allowed_by(quota).text(resource)}. Set deploy.resources.limits.{key} or {flag}, "
            "or have an administrator set a default: "
            f"swarmd stack limit {shlex.quote(stack)} --default-{key} …"
        )


def _check_room(quota: Quota, before: View, after: View, services: Sequence[Service]) -> None:
    """Raise ConflictError if the write raises the stack's usage, and that exceeds the quota."""
    stack = find_quota_scope(before, stack_of(after.spec(services[0])))
    old_usage = booked(before, stack)
    new_usage = booked(after, stack)
    growth = total([new_usage, old_usage.times(-1)])
    for resource in exceeded(quota, growth, new_usage):  # report the first exceeded resource
        shares = {service.name: booking(after, service) for service in services}
        name = max(shares, key=lambda service_name: shares[service_name][resource])
        is_changing = any(
            booking(after, service)[resource] > _compute_steady_usage(after, service)[resource]
            for service in list_scope_services(after, stack)
        )
        hint = (
            " That includes old tasks, until their update or run has ended." if is_changing else ""
        )
        raise ConflictError(
            f"stack {stack} would need {new_usage.text(resource)}, and its quota is "
            f"{Amount.allowed_by(quota).text(resource)}.{hint} Service {name} would take "
            f"{shares[name].text(resource)}. Shrink a service, or have an administrator raise the "
            f"quota: swarmd stack limit {shlex.quote(stack)} --{_FLAGS[resource]} …"
        )


def _compute_steady_usage(view: View, service: Service) -> Amount:
    """Return what the service uses when no update or run overlaps with older tasks."""
    spec = view.scaled_spec(service)
    return size_of(spec).times(planned_tasks(view, spec))
