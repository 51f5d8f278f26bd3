"""Decides one task's next action from its desired, observed and saved state.

A task's state is a `Local`: its `sighting` is the last inspection of its container, and its
`memory` is what is saved on disk.  `next_step` is a pure function.  From the task and its spec, the
last inspection of its container, its saved state and the time, it derives the status to report and
at most one action.  Its counterpart `outcome.after` applies an action's outcome.  Neither function
waits, or assumes anything that the engine did not report: after an unanswered call the container is
inspected again.  So the same rules cover a new assignment, a restart of swarmd and an outage of the
engine.

Three rules hold through any crash.  A container is started at most once per task, because STARTING
is saved before the start is requested, and only a container that has never run is started.  An
engine that does not answer never fails a task.  A stop sends a signal, and kills the container at a
deadline that is saved on disk.

The states and messages follow swarmkit's agent/exec/controller.go and moby's
daemon/cluster/executor/container.
"""

import re

import msgspec

from swarmd.agent import hooks, statuses
from swarmd.agent.actions import (
    Action,
    AwaitNetworks,
    BringFiles,
    Create,
    DrainConnections,
    Inspect,
    Kill,
    Phase,
    Pull,
    Remove,
    Signal,
    Start,
)
from swarmd.agent.folders.local import list_folder_versions
from swarmd.agent.local import Image, Local, Memory, Stopping, container_spec, list_host_ports
from swarmd.agent.port_wait import awaits_port, describe_closed_port
from swarmd.agent.probes import describe_slow_start, slow_start_ends_at
from swarmd.agent.statuses import UNHEALTHY, at_least, ended, note_exit, with_memory, with_status
from swarmd.defaults import STOP_GRACE
from swarmd.engine.archive import pinned_digest
from swarmd.model.base import Record
from swarmd.model.containers.container_options import options_of
from swarmd.model.deployment.rollout import PULL_POLICY, PullPolicy
from swarmd.model.ids import ClusterID
from swarmd.model.names import is_mutable
from swarmd.model.networking.open_requests import request_limit
from swarmd.model.settings import prune_threshold, shares_image, value
from swarmd.model.spec import SECOND
from swarmd.model.storage.folders import get_subpath, is_folder_volume, list_hidden_stores
from swarmd.model.storage.writers import needs_guard
from swarmd.model.storage.written import is_anonymous, with_image_volumes
from swarmd.model.task import (
    NOT_READY,
    PAUSED,
    STOPPED,
    VACATED,
    ContainerStatus,
    TaskState,
    TaskStatus,
)
from swarmd.ports import Container, Timestamp

#: The interval between kills of a container that does not die (a process stuck in the kernel).
KILL_AGAIN = SECOND
#: The grace period after an external stop.  The engine does not say how long `docker stop` waits.
FOREIGN_GRACE = 300 * SECOND

DESTROYED = "dockerexec: container destroyed"
REBOOTED = "the host rebooted or lost power, which stopped the task"
FENCED = (
    "swarmd stopped the task because its node lost the managers, which may move the slot, or because "
    "its pool has failed"
)

_TAG_FALLBACK = "runs this node's image of the tag, because {:.19} is not available"
_RUNNING_HOOKS_STATUS = TaskStatus(state=TaskState.STARTING, message="running post_start hooks")
#: Events name signals by their numbers.  These are the ones that images use as stop signals.
_SIGNALS = {
    "1": "HUP",
    "2": "INT",
    "3": "QUIT",
    "10": "USR1",
    "12": "USR2",
    "15": "TERM",
    "28": "WINCH",
    "30": "PWR",
    "37": "RTMIN+3",
}
_SIGKILL_NUMBER = "9"
_SIGKILL_EXIT_CODE = 128 + 9
_ALIVE_STATUSES = ("running", "paused", "restarting")
#: A removal is in progress or has failed; the container's name is taken until it is gone.
_REMOVAL_STATUSES = ("removing", "dead")
#: How the engine reports a subpath that its volume lacks.
_NO_SUBPATH = re.compile("cannot access path (.+?): .*no such file or directory")
#: How the engine reports a kind of interface that the kernel does not know.
_NO_MODULE = re.compile(r"failed to create the (ipvlan|macvlan) port: operation not supported")


class Rules(Record, frozen=True, kw_only=True):
    """The settings that all tasks of a node share."""

    cluster_id: ClusterID
    #: the host's boot id; empty if it is unknown
    boot: str = ""
    #: minimum nanoseconds from withdrawal to stop signal, for tasks in cluster networks
    signal_delay: int = 0


class Step(msgspec.Struct, frozen=True, kw_only=True):
    """The decision for one task: what to save, what to do, and when to decide again."""

    memory: Memory
    action: Action | None = None
    #: when to decide again, even without an event
    wake_at: Timestamp | None = None
    #: whether nothing of the task is left on this node, so that it can be dropped
    is_forgotten: bool = False


def next_step(local: Local, now: Timestamp, rules: Rules) -> Step:
    """Decide the task's current status, and at most one action to take next."""
    if local.is_condemned:  # The task is no longer assigned to this node.
        return _remove(local)
    local = at_least(local, TaskState.ACCEPTED, "accepted")
    if local.state.is_terminal:
        return _keep_stopped(local, now, rules)
    if not local.is_wanted:
        return _shut_down(local, now, rules)
    if local.is_of_earlier_boot:  # this is certain without an inspection
        return _step(_mark_interrupted(local, REBOOTED))
    if local.state.rank >= TaskState.STARTING.rank:
        return _run(local, now, rules)
    return _prepare(local, now, rules)


def _prepare(local: Local, now: Timestamp, rules: Rules) -> Step:
    """Advance the task to READY (image, networks, container), and further once it should run."""
    local = at_least(local, TaskState.PREPARING, "preparing")
    if local.sighting is None:
        return _step(local, Inspect(reference=local.reference))
    container = local.container
    # Create a container if there is none, if it may lack networks, or if it is being removed.
    if container is None or local.is_doubtful or is_going(container):
        return _recreate(local)
    local = at_least(local, TaskState.READY, "prepared")
    if local.task.desired_state.rank < TaskState.RUNNING.rank:
        return _step(local)
    return _run(at_least(local, TaskState.STARTING, "starting"), now, rules)


def _recreate(local: Local) -> Step:
    """Remove the existing container, if any, and then create a new one."""
    if local.container is None:
        return _create(local)
    return _step(local, Remove(container_id=local.container.id))


def _create(local: Local) -> Step:
    """Return the next step towards a new container: pull, networks, files, then create."""
    if local.conflict and local.is_name_foreign:
        return _step(ended(local, TaskState.REJECTED, local.conflict))
    if local.image in (Image.MISSING, Image.STALE) and local.registry_auth is None:
        # A manager has the credentials; its next set of assignments brings them.
        return _step(local)
    if pull := _plan_pull(local):
        return _step(local, pull)
    if local.networks is None:
        return _step(local, AwaitNetworks(task=local.task))
    if local.lacks_files:
        return _step(local, BringFiles(task=local.task, spec=local.spec))
    create = Create(
        task=local.task,
        spec=local.spec,
        image=local.image_id or local.image_name,
        local_image=local.pinned_image,
        networks=local.networks,
        files_at=local.files_at,
    )
    return _step(local, create)


def _plan_pull(local: Local) -> Pull | None:
    """Return the pull that has to come before the create, if any."""
    is_missing = local.image is Image.MISSING
    is_stale = local.image is Image.STALE
    policy = PullPolicy(value(local.spec.labels, PULL_POLICY))
    may_be_outdated = (
        is_mutable(local.image_name) and not local.pinned_image and policy is PullPolicy.ALWAYS
    )
    should_ask_registry = local.image is Image.UNASKED and may_be_outdated
    needs_pull = is_missing or is_stale or should_ask_registry
    if not needs_pull or local.registry_auth is None:
        return None
    return Pull(
        # The tag may still point to the wanted digest.  It is tried first, because a pull by digest
        # would leave the local tag at an older image.
        image=container_spec(local.spec).image if is_stale else local.image_name,
        version=(local.task.service_id, local.task.spec_version),
        # An image with that tag may exist even if none has the digest.
        is_needed=is_missing and not local.digest,
        registry_auth=local.registry_auth,
        is_shared=shares_image(local.spec.labels),
        is_pinned=bool(pinned_digest(container_spec(local.spec).image)),
        prune_at=prune_threshold(local.spec.labels),
        policy=policy,
        shared_image=local.shared_image,
    )


def _run(local: Local, now: Timestamp, rules: Rules) -> Step:
    """Return the next step for a task that is STARTING or RUNNING."""
    if local.sighting is None:
        return _step(note_exit(local), Inspect(reference=local.reference))
    container = local.container
    awaits_start = local.is_unstarted and local.state is TaskState.STARTING
    if awaits_start and (container is None or is_going(container)):
        # Somebody pruned stopped containers just before this one was to start.
        return _recreate(local)
    if container is None:
        return _step(_mark_removed(local))
    if container.status == "created":
        return _start(local, container)
    return _supervise(local, container, now, rules)


def _supervise(local: Local, container: Container, now: Timestamp, rules: Rules) -> Step:
    """Return the next step for a started container: run hooks, stop it, or report its state."""
    if container.status == "paused" and not local.memory.stopping:
        return _step(_mark_paused(local))
    if _awaits_post_start(local) and is_alive(container):
        local = hooks.timed(local, "post_start", now)
    memory = local.memory
    start_deadline = slow_start_ends_at(local, container)
    is_unhealthy = container.health == "unhealthy" and now >= start_deadline
    has_failed = is_unhealthy or memory.not_live or memory.post_start.problem
    if is_alive(container) and (memory.stopping or has_failed):
        return _stop(local, container, now, rules)
    if _awaits_post_start(local) and is_alive(container):
        # The status has no container yet, so the services that depend on this one wait.
        return _run_hook(with_status(local, _RUNNING_HOOKS_STATUS), "post_start")
    # The hook may have finished just before the container did, so fetch its result.
    if _awaits_post_start(local) and memory.post_start.exec_id:
        return _step(local, hooks.next_action(local, "post_start"))
    if not is_alive(container):
        return _step(_mark_exited(local, container))
    return Step(memory=_mark_alive(local, container).memory, wake_at=start_deadline or None)


def _mark_paused(local: Local) -> Local:
    """Keep traffic from a task whose container is paused, and hold nothing against it meanwhile.

    It can neither answer a probe nor run a hook.  A stop would also end the pause, in the middle of
    the copy that the pause protects.
    """
    post_start = msgspec.structs.replace(local.memory.post_start, ends_at=0)
    local = with_memory(local, not_live="", post_start=post_start)
    status = local.memory.status
    if local.state is TaskState.STARTING:
        return with_status(local, msgspec.structs.replace(status, message="paused"))
    paused = msgspec.structs.replace(status, message=NOT_READY, err=PAUSED, is_unready=True)
    return with_status(local, paused)


def _awaits_post_start(local: Local) -> bool:
    is_starting = local.state is TaskState.STARTING and not local.memory.stopping
    return is_starting and hooks.is_pending(local, "post_start")


def _run_hook(local: Local, phase: Phase) -> Step:
    action = hooks.next_action(local, phase)
    ends_at = hooks.run_of(local, phase).ends_at
    return Step(memory=local.memory, action=action, wake_at=ends_at)


def _mark_alive(local: Local, container: Container) -> Local:
    """Update a live task's status: it is RUNNING once its check and readiness probe pass."""
    container_status = ContainerStatus(
        container_id=container.id,
        pid=container.pid,
        has_volumes=container.has_volumes,
    )
    # After a pause, a task that has been healthy serves again at once, without waiting for a check.
    awaits_health = container.health in ("starting", "interrupted")
    unready_reason = local.unreadiness
    if container.health == "unhealthy":
        awaits_health = True
        unready_reason = describe_slow_start(local)
    if awaits_health and local.state is TaskState.STARTING:
        container_status = msgspec.structs.replace(
            container_status, health_output=statuses.choose_health_output(local, container)
        )
    is_waiting = local.state is TaskState.STARTING and (awaits_health or awaits_port(local))
    if is_waiting or local.awaits_readiness:
        starting = msgspec.structs.replace(
            local.memory.status, message="starting", container=container_status, err=unready_reason
        )
        return with_status(local, starting)
    error = unready_reason or describe_closed_port(local)
    if not error and local.lost_image:
        error = _TAG_FALLBACK.format(local.lost_image)
    running = TaskStatus(
        state=TaskState.RUNNING,
        message=NOT_READY if unready_reason else "started",
        err=error,
        is_unready=bool(unready_reason),
        port_state=local.memory.port_state,
        container=container_status,
        host_ports=list_host_ports(local.spec, container),
    )
    return with_status(local, running)


def _start(local: Local, container: Container) -> Step:
    """Start a container that has never run, or fail the task if that was already tried."""
    if error := local.start_error or container.error:
        if local.is_cut_off:
            return _step(_mark_interrupted(local, STOPPED))
        text = f"starting container failed: {error}"
        if match := _NO_MODULE.search(error):
            text += (
                f"; this node's kernel lacks the driver: install and load its module `{match[1]}`"
            )
        text += _explain_missing_subpath(local, error)
        return _step(ended(local, TaskState.FAILED, text, container))
    if local.state is TaskState.RUNNING:
        # This is not the container that ran: somebody removed and recreated it.
        return _step(ended(local, TaskState.FAILED, DESTROYED))
    if local.lacks_files:
        # The machine or swarmd has restarted since the container was created.
        return _step(local, BringFiles(task=local.task, spec=local.spec))
    # With labels, the executor first checks that no container outside the swarm writes the data.
    labels = local.spec.labels if needs_guard(local.spec) else None
    folders = list_folder_versions(local.spec)
    start = Start(
        container_id=container.id,
        guarded_labels=labels,
        folders=folders,
        copies=local.task.copies,
        hidden_stores=tuple(list_hidden_stores(local.spec.mounts)),
        hosts_of=local.task if container.has_hosts_file else None,
    )
    return _step(local, start)


def _explain_missing_subpath(local: Local, error: str) -> str:
    """Return what to add to the engine's error about a subpath that its volume lacks, or ""."""
    match = _NO_SUBPATH.search(error)
    if match is None:
        return ""
    missing_path = match[1]
    mounts = (mount for mount in local.spec.mounts if get_subpath(mount))
    # The longest subpath is tried first, because a shorter one may be its suffix.
    for mount in sorted(mounts, key=lambda mount: -len(get_subpath(mount))):
        if missing_path.endswith(f"/{get_subpath(mount)}"):
            remedy = "create it, or restore the volume from a backup"
            if is_folder_volume(mount.source):
                remedy = (
                    "if it had data, restore a backup. If another service creates it, see that "
                    "one's logs. Otherwise run `swarmd up`"
                )
            return f"; the volume at {mount.target} has no {get_subpath(mount)}: {remedy}"
    return ""


def _mark_removed(local: Local) -> Local:
    """End a task whose container is gone, with its exit code if that is known."""
    if local.is_cut_off:  # The engine has stopped, and the container with it.
        return _mark_interrupted(local, STOPPED)
    if local.exit_code is None:
        return ended(local, TaskState.FAILED, DESTROYED)
    exited_container = Container(
        id=local.memory.container_id,
        name="",
        labels={},
        status="exited",
        exit_code=local.exit_code,
    )
    return _mark_exited(local, exited_container)


def _mark_exited(local: Local, container: Container) -> Local:
    """Set the final status of a task whose process exited by itself or after a failed check."""
    if local.memory.stopping and local.memory.stopping.is_interrupted:
        return _mark_interrupted(local, FENCED if local.memory.stopping.is_fenced else VACATED)
    if local.is_cut_off:
        return _mark_interrupted(local, STOPPED)
    if problem := local.memory.not_live or _post_start_problem(local, container):
        return ended(local, TaskState.FAILED, problem, container)
    code = container.exit_code
    stopping = local.memory.stopping
    is_unhealthy = stopping is not None and stopping.is_unhealthy
    if code == 0 and not is_unhealthy:
        status = TaskStatus(
            state=TaskState.COMPLETE,
            message="finished",
            container=ContainerStatus(container_id=container.id),
        )
        return with_status(local, status)
    if is_unhealthy and (code == 0 or local.state is TaskState.STARTING):
        return ended(local, TaskState.FAILED, UNHEALTHY, container)
    cause = UNHEALTHY if is_unhealthy else container.error
    if container.oom_killed and not cause:  # the flag stays set after the kill of a child
        cause = (
            "out of memory" if code == _SIGKILL_EXIT_CODE else "a process ran out of memory earlier"
        )
    text = f"task: non-zero exit ({code})" + (f": {cause}" if cause else "")
    return ended(local, TaskState.FAILED, text, container)


def _post_start_problem(local: Local, container: Container) -> str:
    """Return the post_start hooks' error, or "" if the container's own failure is the cause."""
    if container.exit_code and not local.memory.stopping:
        return ""
    if _awaits_post_start(local):
        local = hooks.failed(local, "post_start", "had not ended when the container did")
    return local.memory.post_start.problem


def _mark_interrupted(local: Local, err: str) -> Local:
    """Fail a task that ended with its engine or host; its exit code says nothing about it."""
    local = ended(local, TaskState.FAILED, err, local.container)
    return with_status(local, msgspec.structs.replace(local.memory.status, is_interrupted=True))


def _shut_down(local: Local, now: Timestamp, rules: Rules) -> Step:
    """Stop a task that the manager no longer wants, and then mark it SHUTDOWN."""
    if local.sighting is None:
        return _step(local, Inspect(reference=local.reference))
    container = local.container
    if container is not None and is_alive(container):
        return _stop(local, container, now, rules)
    exit_status = None
    if container is not None and container.status != "created":
        exit_status = ContainerStatus(container_id=container.id, exit_code=container.exit_code)
    status = TaskStatus(state=TaskState.SHUTDOWN, message="shutdown", container=exit_status)
    return _step(with_status(local, status))


def _keep_stopped(local: Local, now: Timestamp, rules: Rules) -> Step:
    """Keep an ended task's container for its logs, and stop it if it runs (again)."""
    if local.sighting is None:
        return _step(local, Inspect(reference=local.reference))
    container = local.container
    if container is not None and is_alive(container):
        return _stop(local, container, now, rules)
    return _step(with_memory(local, stopping=None))


def _remove(local: Local) -> Step:
    """Remove an unassigned task's container at once, even during a graceful stop."""
    if local.sighting is None:
        return _step(local, Inspect(reference=local.reference))
    if local.container is None:
        return Step(memory=local.memory, is_forgotten=True)
    return _step(local, _plan_removal(local, local.container))


def _plan_removal(local: Local, container: Container) -> Remove:
    """Spare the anonymous volumes to which a single replica has written."""
    written = {mount.volume for mount in local.memory.status.written if mount.volume}
    if not written or local.spec.replicas > 1:
        return Remove(container_id=container.id)
    spec = with_image_volumes(local.spec, local.task.image_volumes)
    anonymous = {mount.volume for mount in container.mounts if is_anonymous(spec, mount.target)}
    return Remove(container_id=container.id, volumes=tuple(sorted(anonymous - written - {""})))


def _stop(local: Local, container: Container, now: Timestamp, rules: Rules) -> Step:
    """Return the next step of a graceful stop: drain, hooks, signal, wait, kill."""
    grace = _grace_period(local)
    is_unhealthy = local.is_wanted and container.health == "unhealthy"
    stopping = local.memory.stopping or _plan_stop(local, now, rules, is_unhealthy=is_unhealthy)
    # A clock that was set back while swarmd was down must not stretch the grace.
    latest = now + rules.signal_delay + grace + KILL_AGAIN
    stopping = msgspec.structs.replace(
        stopping, signal_at=min(stopping.signal_at, latest), kill_at=min(stopping.kill_at, latest)
    )
    local = with_memory(local, stopping=stopping)
    skips_hooks = stopping.is_signalled or stopping.is_fenced or local.state.is_terminal
    has_hooks = not skips_hooks and bool(options_of(local.spec).pre_stop)
    awaits_requests = not (stopping.is_led_away or stopping.is_unhealthy or skips_hooks)
    request_wait = (
        request_limit(local.spec, is_hurried=stopping.is_interrupted) if awaits_requests else 0
    )
    if now >= stopping.kill_at + request_wait and not has_hooks:
        return _step(local, Kill(container_id=container.id))
    if not stopping.is_led_away:  # Some node may still send the task new connections.
        return _step(local, DrainConnections(task=local.task, request_limit=request_wait))
    if now < stopping.signal_at:
        return Step(memory=local.memory, wake_at=stopping.signal_at)
    if has_hooks:
        local = hooks.timed(local, "pre_stop", now)
        if hooks.is_pending(local, "pre_stop"):
            return _run_hook(local, "pre_stop")
        # As in Compose, the grace begins after the hooks.
        local = with_memory(local, stopping=msgspec.structs.replace(stopping, kill_at=now + grace))
    if not stopping.is_signalled:
        signal = container.stop_signal or "SIGTERM"
        return _step(local, Signal(container_id=container.id, signal=signal))
    return Step(memory=local.memory, wake_at=stopping.kill_at)


def _grace_period(local: Local) -> int:
    grace = container_spec(local.spec).stop_grace_period
    grace = STOP_GRACE if grace is None else grace
    is_stopped_externally = (
        local.memory.stopping and local.memory.stopping.is_foreign and local.is_wanted
    )
    return max(grace, FOREIGN_GRACE) if is_stopped_externally else grace


def _plan_stop(
    local: Local, now: Timestamp, rules: Rules, *, is_unhealthy: bool = False
) -> Stopping:
    is_serving = local.state is TaskState.RUNNING and bool(local.task.attachments)
    signal_at = now + (rules.signal_delay if is_serving else 0)
    return Stopping(
        signal_at=signal_at,
        kill_at=signal_at + _grace_period(local),
        is_led_away=not is_serving,
        is_unhealthy=is_unhealthy,
        health_output=local.container.health_output if local.container and is_unhealthy else "",
    )


def is_working(local: Local) -> bool:
    """Return whether the task's container was started and has not been seen to end."""
    return local.state in (TaskState.STARTING, TaskState.RUNNING) and not local.is_unstarted


def vacated(local: Local, now: Timestamp, rules: Rules) -> Local:
    """Begin a graceful stop of the task, because its engine or host is about to stop."""
    if local.memory.stopping or not is_working(local):
        return local
    stopping = msgspec.structs.replace(_plan_stop(local, now, rules), is_interrupted=True)
    return with_memory(local, stopping=stopping)


def fenced(local: Local, now: Timestamp, kill_at: Timestamp) -> Local:
    """Stop a task whose slot's lease has expired: it never starts, and is dead by `kill_at`.

    A lease is how long a replica (a slot) may run without word from the leader; see `leases`.
    """
    stopping = local.memory.stopping
    if local.state.is_terminal or (stopping and stopping.is_fenced):
        return local
    if not is_working(local):
        return _mark_interrupted(local, FENCED)
    grace_ends_at = stopping.kill_at if stopping else now + _grace_period(local)
    stopping = Stopping(
        signal_at=now,
        kill_at=min(kill_at, grace_ends_at),
        is_signalled=bool(stopping and stopping.is_signalled),
        is_interrupted=True,
        is_fenced=True,
    )
    return with_memory(local, stopping=stopping)


def signalled(local: Local, number: str, now: Timestamp) -> Local:
    """Record an external signal to the task's container, as from an engine that shuts down.

    A task that got its stop signal gets no more traffic.  Its traffic cannot be restored, so the
    container is killed if it keeps running.
    """
    stop_signal = (local.container or container_spec(local.spec)).stop_signal or "TERM"
    # The stop signal may be given as "SIGTERM", "TERM" or "15".
    stop_signal = stop_signal.upper().removeprefix("SIG")
    is_stop = number == _SIGKILL_NUMBER or stop_signal in (number, _SIGNALS.get(number))
    if local.memory.stopping or not (is_stop and is_working(local)):
        return local
    kill_at = now + max(_grace_period(local), FOREIGN_GRACE)
    stopping = Stopping(signal_at=now, kill_at=kill_at, is_signalled=True, is_foreign=True)
    return with_memory(local, stopping=stopping)


def is_alive(container: Container | None) -> bool:
    """Return whether the container had a process when it was inspected."""
    return container is not None and container.status in _ALIVE_STATUSES


def is_going(container: Container) -> bool:
    """Return whether the container is being removed.

    Its exit code is meaningless if it never ran.
    """
    return container.status in _REMOVAL_STATUSES


def _step(local: Local, action: Action | None = None) -> Step:
    return Step(memory=local.memory, action=action)
