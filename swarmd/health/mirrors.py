"""Finds mirrors without a recent copy, and pools that are full, failed or damaged.  Pure.

A *slot* is one replica of a service, such as `db.1`, and its *home* is the node that has its
volumes.  A *mirror* regularly copies those volumes from the home (`mirror.source`) to a second node
(`mirror.target`).  Both nodes keep them in a *pool*, a btrfs file system.  `Reported` is a fault
that a node has reported, with that node and the time.
"""

from collections.abc import Iterator, Sequence

from msgspec.structs import replace

from swarmd.dispatcher.scheduler.reverted_data import advise_on_mirror_conflict
from swarmd.dispatcher.scheduler.stateful import doubt
from swarmd.health.hosts import node_key
from swarmd.health.node_faults import REPORTED, Reported
from swarmd.health.pools import advise_on_filling_pool
from swarmd.health.problem import BRIEF, PLANNED, SLOW, Problem, Topic, of_service
from swarmd.health.upkeep import advise_removing_predecessor
from swarmd.lib.advice import Advice, NextStep
from swarmd.lib.golang import duration_text
from swarmd.lib.printable import quote_word
from swarmd.model.faults import FaultKind, fault_key
from swarmd.model.node import Node, NodeState, PoolState
from swarmd.model.receiver import Severity
from swarmd.model.service import Service
from swarmd.model.settings import mirror_interval
from swarmd.model.storage.coverage import describe_unmirrored_mounts
from swarmd.model.storage.mirror import Mirror
from swarmd.model.storage.operation import Phase
from swarmd.model.storage.protection import is_protected
from swarmd.model.storage.volumes import MIRROR, SHARED_HOME, home_slot
from swarmd.ports import Timestamp
from swarmd.store.data_location import find_awaited_volume
from swarmd.store.find import refer_to_node
from swarmd.store.view import View
from swarmd.volumes.lookups import absence, describe_idle_pool, name_of, sharers
from swarmd.volumes.mirrors.plan import find_move_into_pool, is_repetition
from swarmd.volumes.pins import advise_on_pinned_mirror
from swarmd.volumes.slots import bound_slots, is_home_serving, list_read_only_volumes
from swarmd.wire.times import rfc3339

_CREATE_POOL = "`swarmd volume pool create --size SIZE`"
_WAIT = NextStep("wait until the mirror has its copy")
_FULL_PERCENT = 95


def find_mirror_problems(
    view: View, reported: Sequence[Reported], now: Timestamp
) -> Iterator[Problem]:
    """Yield the problems of pools and mirrors.

    A late mirror is not reported while its home is away, unless the slot still accepts writes.
    """
    yield from (
        _describe_pool(view, item) for item in reported if item.fault.kind == FaultKind.POOL
    )
    yield from (
        _describe_scrub(item) for item in reported if item.fault.kind == FaultKind.POOL_SCRUB
    )
    for service, mirror, home in _list_mirrors(view):
        is_data_in_question = (
            mirror.id in view.losses()
            or doubt(view, service, mirror.slot)
            or find_awaited_volume(view, service, mirror.slot)
        )
        if _is_behind(view, service, mirror, now) and not is_data_in_question:
            yield of_service(view, service, _describe_late_mirror(view, mirror, home))
        elif problem := _describe_missing_image(view, mirror):
            yield of_service(view, service, problem)


def describe_mirrors(view: View, service: Service, now: Timestamp) -> Iterator[str]:
    """Yield where the service's home is mirrored to and how recently, for `service explain`."""
    owner, _ = home_slot(view.bound_spec(service).labels, service.name, 1)
    yield from (str(advice) for _, advice in list_pinned_homes(view, owner))
    for mirrored_service, mirror, home in _list_mirrors(view):
        if mirrored_service.name != owner:
            continue
        if conflict := advise_on_mirror_conflict(view, mirror.id):
            yield f"{mirror.subject} is not mirrored until you choose a copy: {conflict}"
        elif _is_behind(view, mirrored_service, mirror, now):
            problem = _describe_late_mirror(view, mirror, home)
            yield f"{problem.title}: {problem.advice}"
        elif mirror.copy and (node := view.node(mirror.copy.node_id)):
            yield (
                f"{mirror.subject} is mirrored to {name_of(node)} every "
                f"{duration_text(mirror.interval)}; its copy is from {rfc3339(mirror.copy.at)[:19]}Z"
            )
        if missing := _describe_missing_image(view, mirror):
            yield f"{missing.title}: {missing.advice}"
        for member in sharers(view, mirrored_service, mirror.slot):
            yield from describe_unmirrored_mounts(view.bound_spec(member))
        for name in list_read_only_volumes(view, mirrored_service):
            yield f"the mirror leaves out volume {name}: it is only mounted read-only"


def list_pinned_homes(view: View, owner: str = "") -> Iterator[tuple[Service, Advice]]:
    """Yield each protected service to which a constraint denies a mirror, with the advice on that.

    That is no problem, since the user may mean it.  `owner` limits the result to one service.
    """
    for service, slot, home in bound_slots(view):
        labels = view.bound_spec(service).labels
        lacks_mirror = is_protected(labels) and SHARED_HOME in labels and MIRROR not in labels
        if not lacks_mirror or owner not in ("", service.name) or absence(home):
            continue
        if pin := advise_on_pinned_mirror(view, service, slot, home):
            cause = f"{service.name} has no mirror and no fail-over, because {pin.cause}"
            yield service, Advice(cause, pin.steps)


def _list_mirrors(view: View) -> Iterator[tuple[Service, Mirror, Node]]:
    for mirror in view.mirrors().values():
        service = view.service_named(mirror.service)
        home = view.node(mirror.source)
        if service and home and mirror_interval(view.spec(service).labels):
            yield service, mirror, home


def _is_behind(view: View, service: Service, mirror: Mirror, now: Timestamp) -> bool:
    is_away = absence(view.nodes()[mirror.source])
    return mirror.is_late(now) and (not is_away or is_home_serving(view, service, mirror.slot))


def _describe_pool(view: View, item: Reported) -> Problem:
    node, fault, since = item
    name = name_of(node)
    percent = min(fault.count, 100)
    title = f"the pool of {name} is {percent}% full" if percent else f"{name} cannot use its pool"
    advice = Advice("")
    command = f"swarmd volume pool show    # on {quote_word(name)}"
    has_failed = bool(node.description and node.description.pool_failure)
    if has_failed:
        command = f"journalctl --grep BTRFS _TRANSPORT=kernel    # on {quote_word(name)}"
        advice = Advice("If the pool stays read-only after a repair, reboot that host")
    elif percent:
        advice, command = advise_on_filling_pool(view, node, fault.subject)
    return Problem(
        key=fault_key(FaultKind.POOL, node.id),
        topic=Topic.DISK,
        severity=Severity.WARNING if 0 < percent < _FULL_PERCENT else Severity.CRITICAL,
        title=title,
        cause=f"{fault.detail}. {advice.cause}" if advice.cause else fault.detail,
        command=command,
        since=since,
        grace=REPORTED,
        node_id=node.id,
        is_full=percent > 0 and not has_failed,
        steps=advice.steps,
        needs_action=True,
    )


def _describe_scrub(item: Reported) -> Problem:
    node, fault, since = item
    name = name_of(node)
    damage = (
        "a scrub has found data that cannot be read, and the kernel's log names the files. Check "
        "that disk, and keep all mirrors and backups: they may have the only good copies"
    )
    return Problem(
        key=fault_key(FaultKind.POOL_SCRUB, node.id),
        topic=Topic.DISK,
        severity=Severity.CRITICAL if fault.count else Severity.WARNING,
        title=f"the pool of {name} {'is damaged' if fault.count else 'could not be scrubbed'}",
        cause=damage if fault.count else f"{fault.detail}. It is tried again every hour",
        command=f"journalctl --grep BTRFS _TRANSPORT=kernel    # on {quote_word(name)}",
        since=since,
        grace=REPORTED,
        node_id=node.id,
        needs_action=True if fault.count else None,
    )


def format_image_key(label: str) -> str:
    """The key of the problem that the mirror of the slot with this home label lacks an image."""
    return f"mirror-image/{label}"


def _describe_missing_image(view: View, mirror: Mirror) -> Problem | None:
    if not (mirror.image_problem and (target := view.node(mirror.target))):
        return None
    load = NextStep(f"load the image on {name_of(target)}, or pull it there, if that keeps failing")
    return Problem(
        key=format_image_key(mirror.id),
        topic=Topic.MIRROR,
        title=f"{mirror.subject} could not start on its mirror",
        cause=f"on {name_of(target)}: {mirror.image_problem}. The node keeps trying",
        steps=(NextStep("wait until it has arrived"), load) if mirror.awaits_images else (load,),
        command=f"swarmd service explain {mirror.service}",
        grace=PLANNED if mirror.awaits_images else BRIEF,
    )


def advise_on_mirror(view: View, mirror: Mirror, home: Node) -> Advice:
    """Explain why a mirror has no recent copy of all volumes, and what to do."""
    if absent := _explain_absence(home):
        return Advice(absent)
    if obstacle := _advise_on_obstacle(view, mirror, home, view.node(mirror.target)):
        return obstacle
    if mirror.needs_move:
        return _advise_on_move(view, mirror, home)
    return _advise_on_delay(mirror, name_of(view.nodes()[mirror.target]))


def _describe_late_mirror(view: View, mirror: Mirror, home: Node) -> Problem:
    copy = mirror.copy
    target = view.node(mirror.target)
    move = find_move_into_pool(view, mirror)
    is_moving = mirror.needs_move and move is not None and not move.has_ended
    is_stuck = target is None or (mirror.problem and not is_moving)
    advice = advise_on_mirror(view, mirror, home)
    if copy:
        grace = BRIEF
    elif is_stuck:
        grace = SLOW
    else:
        grace = PLANNED
    problem = Problem(
        key=f"mirror/{mirror.id}",
        topic=Topic.MIRROR,
        title=f"the mirror of {mirror.subject} "
        + (f"has nothing newer than {rfc3339(copy.at)[:19]}Z" if copy else "has no copy yet"),
        cause=advice.cause,
        steps=advice.steps,
        command=f"swarmd service explain {mirror.service}",
        grace=grace,
    )
    for node in filter(None, (home, target)):
        if node.status.state is NodeState.DOWN:
            return replace(problem, follows=node_key(node.id))
    unusable = (
        node
        for node in (home, target)
        if node and node.pool in (PoolState.UNUSABLE, PoolState.FULL)
    )
    return replace(
        problem, follows=next((fault_key(FaultKind.POOL, node.id) for node in unusable), "")
    )


def _explain_absence(home: Node) -> str:
    if not (why := absence(home)):
        return ""
    return (
        f"{name_of(home)} {why}, but its task still takes writes, which a restore would lose: "
        "bring swarmd and the engine back there"
    )


def _advise_on_obstacle(
    view: View, mirror: Mirror, home: Node, target: Node | None
) -> Advice | None:
    """Explain why no node can copy the slot, or return None if its target can."""
    if not mirror.volumes:
        step = NextStep("mount one, or remove --mirror")
        return Advice("it has no named local volume that it writes to", (step,))
    if not home.pool:
        step = NextStep(f"run {_CREATE_POOL} there, or move the data")
        return Advice(f"{name_of(home)} has no pool", (step,))
    if target and not absence(target):
        return None
    service = view.service_named(mirror.service)
    pin = advise_on_pinned_mirror(view, service, mirror.slot, home) if service else None
    return pin or _advise_on_lack_of_pools(view, home, target)


def _advise_on_lack_of_pools(view: View, home: Node, target: Node | None) -> Advice:
    cause = "no other node that could run it has a pool"
    if target:
        return Advice(f"{name_of(target)} {absence(target)}, and {cause}")
    if idle := describe_idle_pool(view, home):
        return Advice(idle)
    step = NextStep(f"add a host with a pool, or run {_CREATE_POOL} on another node")
    return Advice(cause, (step,))


def _advise_on_delay(mirror: Mirror, name: str) -> Advice:
    if not mirror.problem:
        return Advice(f"{name} is copying it", (_WAIT,))
    outlook = "" if mirror.is_refused else ". If that goes on, another node with a pool takes over"
    return Advice(
        f"on {name}: {mirror.problem}{outlook}",
        (NextStep("wait for its next attempt, and mend that if it lasts"),),
    )


def _advise_on_move(view: View, mirror: Mirror, home: Node) -> Advice:
    move = find_move_into_pool(view, mirror)
    if move and not move.has_ended:
        return Advice("its volumes are moving into the pool", (_WAIT,))
    service = view.service_named(mirror.service)
    if service and (removal := advise_removing_predecessor(view, service, mirror.slot, home)):
        return Advice("its volumes cannot move into the pool while they are in use", (removal,))
    args = ("swarmd", "volume", "move", mirror.subject, refer_to_node(view, home))
    step = NextStep("move them into the pool now", args, "it takes one short stop")
    if move and move.phase is Phase.FAILED:
        cause = f"its volumes could not move into the pool ({move.problem})"
        return Advice(cause, (step._replace(purpose="try again, when that is mended"),))
    if move and is_repetition(view, mirror, move):
        return Advice("its volumes have to move into the pool again", (step,))
    cause = "its volumes will move into the pool when its tasks have been ready for a minute"
    return Advice(cause, (_WAIT, step))
