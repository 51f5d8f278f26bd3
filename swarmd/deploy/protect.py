"""Carries out the plan of `swarmd protect`, which sets up backups and mirrors.

Each step can be repeated after an interruption.  A *home* is the node that has a replica's volumes,
and a `HomeStatus` describes those volumes.  Their *copies* are their mirror on another node and
their backup.  A *pool* is the file system in which a node keeps mirrored volumes.
"""

import base64
import hashlib
from collections.abc import Callable, Iterator, Sequence
from typing import cast

import msgspec

from swarmd.client.http import Client, Json, path
from swarmd.client.operations import OPERATIONS, followed
from swarmd.client.polling import Deadline, poll, retry
from swarmd.errors import PreconditionError
from swarmd.lib.advice import NextStep
from swarmd.model.settings import BACKUP_SECRET, BACKUP_TO
from swarmd.model.storage.protection import HomeStatus, NewHome, Options, Plan, Settings, Status

_Progress = Callable[[str], None]
#: The longest wait while no node works on a copy.
_STALL_TIMEOUT_S = 300.0
_DEPLOYMENT_WAIT_S = 120.0
_POLL_INTERVAL_S = 1.0
_RETRY_ADVICE = "The settings stay: see `swarmd status`, and then run `swarmd protect {}` again"


def _make_path(stack: str, *parts: str) -> str:
    return path("swarmd", "stacks", stack, "protection", *parts)


def fetch_status(client: Client, stack: str) -> Status:
    """Fetch how well the stack or service is protected now."""
    return msgspec.convert(client.get(_make_path(stack)), Status)


def plan_protection(client: Client, stack: str, options: Options) -> Plan:
    """Check the nodes and the repository, and change nothing.  Raises SwarmError with the remedy."""
    return msgspec.convert(client.post(_make_path(stack, "plan"), _encode(options)), Plan)


def _encode(options: Options) -> object:
    return msgspec.to_builtins(msgspec.structs.replace(options, makes_homes=True, fills_pools=True))


def await_deployment(client: Client, stack: str, progress: _Progress) -> None:
    """Before planning, wait a while for a deployment to end and for promoted nodes to become voters.

    The first plan for a stack is refused while a deployment still affects it.  Without the votes of
    the new managers, a plan sets up no fail-over.
    """
    statuses = poll(
        lambda: fetch_status(client, stack),
        interval_s=_POLL_INTERVAL_S,
        timeout_s=_DEPLOYMENT_WAIT_S,
    )
    last_line = ""
    for status in statuses:
        if status.is_deploying and not status.is_protected:
            line = f"Waiting for the deployment of {stack}"
        elif status.awaits_managers:
            line = "Waiting for the new managers to catch up"
        else:
            return
        if line != last_line:
            progress(line)
            last_line = line
    progress("That takes too long, so the plan is made now. `swarmd status` may tell why")


def apply_protection(
    client: Client, stack: str, plan: Plan, options: Options, progress: _Progress
) -> Status:
    """Carry the plan out, and wait for the first copies.  Raises SwarmError."""
    if plan.creates_repository:
        progress("Creating the repository")
        _create_repository(client, stack, options)
    if plan.new_homes:
        _assign_homes(client, stack, plan.new_homes)
    for pool in plan.pools:
        progress(f"Making the pool of {pool.hostname}")
        client.post("/swarmd/pools", msgspec.to_builtins(pool))
    for home in fetch_status(client, stack).homes:
        if (node := plan.moves.get(home.slot, home.node)) != home.node:
            progress(f"Moving {home.title}")
            _check_succeeded(home, _run_operation(client, home, Action="move", Node=node))
    client.post(_make_path(stack), msgspec.to_builtins(plan.settings))
    for slot in plan.pool_moves:
        _move_into_pool(client, stack, slot, progress)
    requested = set[tuple[str, str]]()
    for home in _await_copies(client, stack, progress, requested).homes:
        if home.slot in plan.backups and (home.slot, "backup") not in requested:
            progress(f"{home.title}: making a backup")
            _check_succeeded(home, _run_operation(client, home, Action="backup"))
    return _await_copies(client, stack, progress, requested)


def check_copies(stack: str, status: Status) -> None:
    """Raise PreconditionError if a failure puts the recovery of any of the data in doubt."""
    for home in status.homes:
        if home.failure:
            raise PreconditionError(
                f"{home.title} may not come back, because {home.failure}. The settings stay"
            ).with_steps(
                NextStep("see what to repair", ("swarmd", "status")),
                NextStep("try the copies after a repair", ("swarmd", "protect", "--trial", stack)),
            )


def end_protection(client: Client, stack: str) -> Status:
    """Remove the settings that the protection has added.  All data stays."""
    return msgspec.convert(client.post(_make_path(stack), msgspec.to_builtins(Settings())), Status)


def _assign_homes(client: Client, stack: str, homes: Sequence[NewHome]) -> None:
    for volume in (volume for home in homes for volume in home.named_volumes if volume.task):
        naming = {"Volume": volume.anonymous_name, "Name": volume.name}
        client.post(path("swarmd", "tasks", volume.task, "volumes"), naming)
    client.post(_make_path(stack, "homes"), msgspec.to_builtins(homes))


def _move_into_pool(client: Client, stack: str, slot: str, progress: _Progress) -> None:
    """Move the data of a home without a mirror into its pool, before a backup could stop it."""

    def await_report(is_reported: Callable[[HomeStatus], bool]) -> HomeStatus:
        statuses = poll(
            lambda: fetch_status(client, stack),
            interval_s=_POLL_INTERVAL_S,
            timeout_s=_STALL_TIMEOUT_S,
            advice=_RETRY_ADVICE.format(stack),
        )
        for status in statuses:
            for home in status.homes:
                if home.slot == slot and is_reported(home):
                    return home
        raise PreconditionError(
            f"the host of {slot} has not reported its pool. {_RETRY_ADVICE.format(stack)}"
        )

    home = await_report(lambda home: home.has_pool)
    if not home.is_in_pool:
        progress(f"{home.title}: moving the data into the pool")
        move = _run_operation(client, home, Action="move", Node=home.node, IntoPool=True)
        _check_succeeded(home, move)
        await_report(lambda home: home.is_in_pool)


def _create_repository(client: Client, stack: str, options: Options) -> None:
    client.post(_make_path(stack, "repository"), _encode(options))
    data = options.credentials.encode()
    name = f"swarmd-backups-{hashlib.sha256(data).hexdigest()[:12]}"
    if client.find(path("secrets", name)) is None:
        client.post("/secrets/create", {"Name": name, "Data": base64.b64encode(data).decode()})
    swarm = client.get("/swarm")
    labels = swarm["Spec"].get("Labels") or {}
    if labels.get(BACKUP_TO):
        raise PreconditionError("the swarm has got a repository meanwhile: leave out --backup-to")
    spec = swarm["Spec"] | {"Labels": labels | {BACKUP_TO: options.location, BACKUP_SECRET: name}}
    client.post("/swarm/update", spec, {"version": str(swarm["Version"]["Index"])})


def _await_copies(
    client: Client, stack: str, progress: _Progress, requested: set[tuple[str, str]]
) -> Status:
    """Wait until no home waits for a copy, and request the operations that the homes need.

    Each operation is requested only once: its slot and action are added to `requested`.
    """
    deadline = Deadline(_STALL_TIMEOUT_S)
    shown_lines = set[str]()
    statuses = poll(
        lambda: fetch_status(client, stack),
        interval_s=_POLL_INTERVAL_S,
        advice=_RETRY_ADVICE.format(stack),
    )
    while True:
        status = next(statuses)
        waiting = [home for home in status.homes if home.waits_for]
        if not waiting:
            return status
        for home in waiting:
            line = f"{home.title}: {home.waits_for}"
            is_new = line not in shown_lines
            if is_new:
                shown_lines.add(line)
                progress(line)
            if home.next_action and (home.slot, home.next_action) not in requested:
                requested.add((home.slot, home.next_action))
                node = home.node if home.next_action == "move" else ""
                _check_succeeded(
                    home, _run_operation(client, home, Action=home.next_action, Node=node)
                )
            if is_new or home.is_busy:
                deadline = Deadline(_STALL_TIMEOUT_S)
        if deadline.has_passed:
            raise PreconditionError(
                f"the protection of {waiting[0].title} is not complete ({waiting[0].waits_for}). "
                + _RETRY_ADVICE.format(stack)
            )


def _run_operation(client: Client, home: HomeStatus, **request: object) -> Json:
    """Run an operation on a home, and return it once it has ended.

    A schedule or an interrupted command may already have begun an operation of the same kind.  In
    that case, wait for it first.  If it succeeds and is not a trial restore, return it instead of
    starting another.
    """
    under_way = [
        operation
        for operation in client.get(OPERATIONS)["Operations"]
        if (operation["Slot"], operation["Action"]) == (home.slot, request["Action"])
        if operation["Phase"] not in ("queued", "done", "failed")
    ]
    for ended_operation in followed(client, under_way, lambda _: None):
        if ended_operation["Phase"] == "done" and ended_operation["Action"] != "trial":
            return ended_operation
    new_operation = cast("Json", client.post(OPERATIONS, {"Slot": home.slot, **request}))
    return next(followed(client, [{**request, **new_operation}], lambda _: None))


def _check_succeeded(home: HomeStatus, operation: Json) -> None:
    if operation["Phase"] != "done":
        raise PreconditionError(f"the {operation['Action']} of {home.title} {operation['Text']}")


def try_copies(client: Client, stack: str, progress: _Progress) -> Iterator[tuple[str, Json]]:
    """Test each mirror and backup by starting its services on a clone of it, in isolation.

    Yield a description of each copy, with the finished operation.
    """
    homes = retry(lambda: fetch_status(client, stack)).homes
    without_copy = [home.title for home in homes if not (home.has_mirror or home.has_backup)]
    if without_copy or not homes:
        raise PreconditionError(
            f"there is no current copy of {', '.join(without_copy) or stack}"
        ).with_steps(NextStep("make the copies", ("swarmd", "protect", stack)))
    for home in homes:
        for kind, exists in (("mirror", home.has_mirror), ("backup", home.has_backup)):
            if exists:
                progress(f"Starting {home.title} on a clone of the {kind}")
                request = {"Action": "trial", "Mirror": kind == "mirror", "Start": True}
                yield f"{kind} of {home.title}", _run_operation(client, home, **request)
