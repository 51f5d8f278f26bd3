"""Reports how well a stack's data is protected, for `swarmd protect`.

The report says which backups and mirrors (copies on a second node) exist or are still awaited, and
what happens if a host dies.  Its *exposures* are the risks that remain, such as a mount that is not
copied.  A *home* is here a group of services that stay on one node with the same volumes.  A
*rebuild* creates the swarm anew from its backups.
"""

from collections.abc import Iterator, Sequence
from typing import NamedTuple

from msgspec.structs import replace

from swarmd.dispatcher.scheduler.lost_data import RESTORE_LOST
from swarmd.dispatcher.scheduler.reverted_data import advise_on_mirror_conflict
from swarmd.lib.advice import Advice, NextStep
from swarmd.lib.golang import duration_text
from swarmd.model.deployment.project import short_name
from swarmd.model.node import Node, PoolState, Role
from swarmd.model.routing.routes import routes_of
from swarmd.model.settings import BACKUP, FLOATING_ADDRESS, home_label
from swarmd.model.spec import SECOND, ServiceSpec
from swarmd.model.storage.coverage import (
    list_data_mounts,
    list_uncopied_mounts,
    list_unsaved_mounts,
)
from swarmd.model.storage.mirror import Mirror
from swarmd.model.storage.operation import Action, Operation, Phase, operation_id
from swarmd.model.storage.protection import NO_BACKUP, HomeStatus, Status, is_protected
from swarmd.model.storage.volumes import FAILOVER_MAX_LOSS, MIRROR, SHARED_HOME
from swarmd.model.storage.writers import is_system_path
from swarmd.ports import Timestamp
from swarmd.store.marks import MANAGING
from swarmd.store.view import View
from swarmd.volumes.former_names import is_readable
from swarmd.volumes.lookups import (
    absence,
    describe_idle_pool,
    has_enough_managers,
    is_in_pool,
    name_of,
)
from swarmd.volumes.mirrors.plan import find_move_into_pool
from swarmd.volumes.pins import advise_on_pinned_mirror
from swarmd.volumes.protection.homes import Home, join_words, list_homes, list_services, name_homes
from swarmd.volumes.recovery import (
    Disaster,
    Method,
    Recovery,
    forecast_recovery,
    lacks_last_deployment,
    list_unsaved_images,
)
from swarmd.volumes.repository import last_good, location_of
from swarmd.volumes.requests import needs_snapshots
from swarmd.volumes.slots import has_new_home, list_read_only_volumes
from swarmd.volumes.status import drop_followed_advice

_ACTION_TEXTS = {Action.MOVE: "moving the data", Action.BACKUP: "making a backup"}
_REBUILD = NextStep(
    "rebuild the swarm",
    ("swarmd", "restore", "--from", "LOCATION", "--secret-file", "FILE", "--nodes", "1"),
    loses_data=True,
)
_COMMANDS = {
    Method.RESTORE: RESTORE_LOST,
    Method.REBUILD: _REBUILD.command,
}
_RERUN_ADVICE = "and then protect it again"


class _Forecasts(NamedTuple):
    """What becomes of one home's services in each disaster."""

    title: str
    node: Node
    death: Recovery
    rebuild: Recovery


def assess(view: View, stack: str, now: Timestamp) -> Status:
    """Assess a stack's protection by the copies that exist, whatever its labels ask for.

    Raises PreconditionError.
    """
    homes = list_homes(view, stack)
    services = list_services(view, stack)
    specs = list(map(view.spec, services))
    by_home = [_forecast(view, home, now) for home in homes]
    states = [
        _assess_home(view, home, forecasts, now)
        for home, forecasts in zip(homes, by_home, strict=True)
    ]
    exposures: list[str] = []
    for home, state in zip(homes, states, strict=True):
        exposures += _list_home_exposures(view, stack, home, state)
    exposures += _list_project_exposures(view, specs, homes)
    details = [text for forecasts in by_home for text in _list_details(view, forecasts)]
    if any(forecasts.rebuild.copy for forecasts in by_home) and lacks_last_deployment(view, stack):
        details.append(
            "The last deployment is not saved yet, which normally takes a minute. Until then a "
            "rebuild brings back an earlier one."
        )
    images = sorted({name for service in services for name in list_unsaved_images(view, service)})
    if images and location_of(view):
        details.append(
            f"New hosts also need {join_words(images)}, which no backup has, and no registry is "
            "known to have: push each image, or keep what `docker save` makes of it."
        )
    return Status(
        is_protected=any(is_protected(spec.labels) for spec in specs),
        homes=states,
        outcomes=[_describe_death(forecasts) for forecasts in by_home],
        details=details,
        awaits_managers=any(map(_awaits_vote, view.nodes_marked(MANAGING))),
        exposures=list(dict.fromkeys(exposures)),
    )


def _awaits_vote(node: Node) -> bool:
    return node.is_ready and node.spec.role is Role.MANAGER and not node.is_voter


def _find_mirror(view: View, home: Home) -> Mirror | None:
    return view.mirrors().get(home_label(home.owner.name, home.slot))


def _assess_home(view: View, home: Home, forecasts: _Forecasts, now: Timestamp) -> HomeStatus:
    """Say which of the first copies exist, and what `protect` still waits for."""
    labels = view.spec(home.owner).labels
    mirror = _find_mirror(view, home)
    broken = (recovery for recovery in (forecasts.death, forecasts.rebuild) if recovery.is_broken)
    backup_record = view.operations().get(operation_id(home.owner.name, home.slot, Action.BACKUP))
    backup = last_good(view, backup_record) if backup_record and not backup_record.failure else None
    if backup and not is_readable(view, home.owner, home.slot, backup):
        backup = None
    copy = mirror.copy if mirror and not mirror.is_late(now) else None
    state = HomeStatus(
        slot=home.subject,
        title=forecasts.title,
        node=home.node.id,
        has_mirror=bool(copy and set(home.volumes) <= set(copy.volumes)),
        has_backup=bool(backup and set(home.volumes) <= {*backup.filled, *backup.empty}),
        has_pool=home.node.pool is PoolState.READY,
        is_in_pool=is_in_pool(home.node, home.volumes),
        failure=next((recovery.risk for recovery in broken), ""),
    )
    if reason := absence(home.node):
        return replace(state, waits_for=f"{name_of(home.node)} {reason}")
    if conflict := advise_on_mirror_conflict(view, home_label(home.owner.name, home.slot)):
        return replace(state, waits_for=str(conflict))
    for operation in view.open_operations().values():
        if operation.subject == home.subject and operation.action in _ACTION_TEXTS:
            text = operation.problem or _ACTION_TEXTS[operation.action]
            return replace(state, waits_for=text, is_busy=operation.is_under_way)
    is_mirror_ready = state.has_mirror and not (mirror and mirror.awaits_images)
    if labels.get(MIRROR) and not is_mirror_ready and not _lacks_second_host(view, home):
        return _await_mirror(view, state, mirror)
    if labels.get(BACKUP) and location_of(view) and not state.has_backup:
        return replace(state, waits_for=_ACTION_TEXTS[Action.BACKUP], next_action=Action.BACKUP)
    state = replace(state, waits_for=_find_last_wait(view, home, forecasts.death))
    return _await_swarm_state(view, state, backup_record) if backup_record and backup else state


def _lacks_second_host(view: View, home: Home) -> bool:
    """Return whether a mirror is impossible until a host is added or returns, as after a rebuild."""
    mirror = _find_mirror(view, home)
    has_target = mirror is not None and bool(mirror.target)
    return not has_target and not has_new_home(view, home.owner, home.slot, home.node)


def _await_mirror(view: View, state: HomeStatus, mirror: Mirror | None) -> HomeStatus:
    if mirror is None or not mirror.target:
        return replace(state, waits_for="choosing a second host for the mirror")
    if mirror.needs_move:
        # The leader makes the first attempt by itself, but would delay a second one.
        action = Action.MOVE if find_move_into_pool(view, mirror) else ""
        text = "the data enters the pool once its services have run for a minute"
        return replace(state, waits_for=text, next_action=action)
    if state.has_mirror:
        return replace(state, waits_for="the mirror's host is fetching the images", is_busy=True)
    text = mirror.problem or "making the mirror's first copy"
    return replace(state, waits_for=text, is_busy=not mirror.problem)


def _find_last_wait(view: View, home: Home, death: Recovery) -> str:
    """Return what is still awaited once the copies exist, or "" if nothing is.

    The tasks may still be starting after a move.  Or the node may not have confirmed yet that it
    will cut the services off if it loses the leader, which a fail-over requires.
    """
    for member in home.members:
        if any(task.is_active and not task.is_ready for task in view.tasks_of(member.id).values()):
            return f"waiting for {short_name(view.spec(member))} to run"
    if death.awaits_fence:
        return f"waiting for {name_of(home.node)} to prepare the fail-over"
    return ""


def _await_swarm_state(view: View, state: HomeStatus, backup: Operation) -> HomeStatus:
    """Return the status with the wait for the swarm's state, which is saved after the backup.

    A rebuild finds the project and its backup in that state.
    """
    state_backup = view.operations().get(operation_id("", 0, Action.BACKUP))
    if state_backup and state_backup.phase is Phase.FAILED:
        return replace(state, waits_for=f"the swarm's state was not saved: {state_backup.problem}")
    if state_backup and state_backup.has_ended and state_backup.queued_at >= backup.since:
        return state
    return replace(
        state, waits_for="saving the swarm's state", is_busy=bool(view.open_operations())
    )


def _forecast(view: View, home: Home, now: Timestamp) -> _Forecasts:
    death = forecast_recovery(view, home.owner, home.slot, home.node, now)
    rebuild = forecast_recovery(
        view, home.owner, home.slot, home.node, now, disaster=Disaster.ALL_HOSTS_LOST
    )
    return _Forecasts(name_homes(view, [home]), home.node, death, rebuild)


def _describe_death(forecasts: _Forecasts) -> str:
    title, node, death, rebuild = forecasts
    start = f"If {name_of(node)} {'dies' if node.is_ready else 'stays down'}"
    if not (death.loses_quorum and death.copy):
        return f"{start}, {_describe_recovery(title, death)}"
    if rebuild.copy:
        rest = f"On a new host, {_describe_recovery(title, rebuild)}"
    else:
        rest = f"The data of {title} is then only in the other host's pool."
    return f"{start}, the swarm stops with it. {rest}"


def _list_details(view: View, forecasts: _Forecasts) -> Iterator[str]:
    title, _, death, rebuild = forecasts
    if death.method is Method.FAILOVER:
        limit = duration_text(death.max_loss)
        yield f"A fail-over of {title} that would lose more than {limit} of writes waits for you."
    if location_of(view) and not death.loses_quorum:
        yield f"If all hosts are lost, {_describe_recovery(title, rebuild)}"


def _describe_recovery(title: str, recovery: Recovery) -> str:
    if recovery.copy is None:
        return f"the data of {title} is lost."
    if recovery.risk:
        return f"{title} may not come back, because {recovery.risk}."
    span = duration_text(max(recovery.expected_loss // SECOND, 1) * SECOND)
    if recovery.copy.is_mirror:
        loss = f"the writes of the last {span} or so"
    else:
        loss = f"the writes since the last backup, which is {span} old"
    if recovery.method is Method.FAILOVER:
        delay = duration_text(recovery.delay)
        text = f"another host starts {title} after about {delay}, without {loss}."
    else:
        text = f"`{_COMMANDS[recovery.method]}` brings {title} back, without {loss}."
    if recovery.unmet_constraints:
        constraints = join_words(recovery.unmet_constraints)
        text += f" That waits until a new host meets {constraints}, or you change the constraints."
    if recovery.obstacle:
        text += f" That does not happen by itself, because {recovery.obstacle}."
    if recovery.passed_over_mirror:
        text += f" Its mirror is newer, but {recovery.passed_over_mirror}."
    elif recovery.ageing:
        text += f" The loss grows, because {recovery.ageing}."
    return text


def _list_home_exposures(view: View, stack: str, home: Home, state: HomeStatus) -> Iterator[str]:
    labels = view.spec(home.owner).labels
    backup = view.operations().get(operation_id(home.owner.name, home.slot, Action.BACKUP))
    if backup and backup.failure:
        failure = drop_followed_advice(view, backup).failure
        yield f"The last backup of {state.title} has failed: {failure.rstrip('.')}."
    for name in list_read_only_volumes(view, home.owner):
        yield f"Volume {name} has no copy, because it is only mounted read-only."
    is_shared = SHARED_HOME in view.bound_spec(home.owner).labels
    if is_shared and (
        pin := advise_on_pinned_mirror(view, home.owner, home.slot, home.node, stack)
    ):
        cause = f"There is no mirror and no fail-over of {state.title}, because {pin.cause}"
        yield f"{Advice(cause, pin.steps)}."
        if labels.get(BACKUP) and needs_snapshots(view, home.owner) and not state.is_in_pool:
            yield (
                f"Each backup and each release stops {state.title}, until `swarmd protect` moves its "
                "data into a pool."
            )
        return
    if labels.get(MIRROR) and _lacks_second_host(view, home):
        reason = describe_idle_pool(view, home.node) or (
            f"no other host that could run it is up: add hosts with `swarmd node add`, {_RERUN_ADVICE}"
        )
        yield f"There is no mirror of {state.title}, because {reason}."
        return
    yield from _list_failover_exposures(view, home, state)


def _list_failover_exposures(view: View, home: Home, state: HomeStatus) -> Iterator[str]:
    labels = view.spec(home.owner).labels
    if labels.get(FAILOVER_MAX_LOSS) and not has_enough_managers(view):
        yield f"A manager's death stops {state.title}: a fail-over needs three managers."
    if SHARED_HOME not in labels or labels.get(FAILOVER_MAX_LOSS):
        return
    if len(view.nodes()) == 1:
        yield f"There is only one host: add two with `swarmd node add`, {_RERUN_ADVICE}."
    elif not home.spares:
        yield f"No other host can run {state.title} now: check their state and room, {_RERUN_ADVICE}."
    elif home.obstacles:
        yield f"There is no fail-over of {state.title}, because {home.obstacles[0]}."
    elif not has_enough_managers(view):
        yield (
            "A fail-over needs three managers: promote more, or add a small host with "
            f"`swarmd node add --witness`, {_RERUN_ADVICE}."
        )
    elif is_protected(labels) and labels.get(MIRROR) and FAILOVER_MAX_LOSS not in labels:
        yield f"There is no fail-over of {state.title} yet: `swarmd protect` can set one now."


def _list_project_exposures(
    view: View, specs: Sequence[ServiceSpec], homes: Sequence[Home]
) -> Iterator[str]:
    if not location_of(view):
        yield NO_BACKUP
    elif location_of(view).startswith("/"):
        yield f"The backups outlive a host only if {location_of(view)} is another machine's disk."
    if len(homes) > 1:
        parts = "; ".join(name_homes(view, [home]) for home in homes)
        yield f"These are copied separately, so at different moments: {parts}."
    list_left_out = list_unsaved_mounts if location_of(view) else list_uncopied_mounts
    covered = {member.name for home in homes for member in home.members}
    for spec in specs:
        mounts = list_left_out(spec) if spec.name in covered else list_data_mounts(spec)
        for mount in mounts:
            if mount.type != "bind" or not is_system_path(mount.source):
                source = f" ({mount.source})" if mount.source else ""
                yield f"{mount.target} of {short_name(spec)}{source} has no copy."
    is_public = any(spec.ports or routes_of(spec) for spec in specs)
    has_floating = view.cluster and view.cluster.spec.labels.get(FLOATING_ADDRESS)
    if is_public and len(view.nodes()) > 1 and not has_floating:
        yield (
            "Clients that use one host's address lose the site with that host: use a load balancer, "
            "or `swarmd swarm update --floating-address ADDRESS`."
        )
