"""`swarmd volume move`, `backup`, `restore` and `cancel`.

The leader carries out each operation.  A command only queues it, and shows its progress.
"""

import json
from collections.abc import Callable, Iterator, Sequence
from typing import Any

import click

from swarmd.cli.command import Session, SeveralError, command, switch
from swarmd.cli.format.tables import Json
from swarmd.client.http import Client, filters, path
from swarmd.client.nodes import refer_to_node
from swarmd.client.operations import (
    OPERATIONS,
    chosen_backup,
    describe_foreign_backups,
    followed,
    local_time,
)
from swarmd.client.polling import poll
from swarmd.errors import ErrorCode, InvalidArgumentError, PreconditionError, SwarmError
from swarmd.lib.advice import Advice, NextStep, chain_steps, format_step, name_administrator
from swarmd.lib.printable import in_values, one_line
from swarmd.model.storage.volumes import NO_PLACE_FOR_BACKUPS
from swarmd.model.storage.writers import advise_removing_containers
lazy from swarmd.cli.commands.daily.target import find_target, qualify_slot
lazy from swarmd.cli.format.progress import Line
lazy from swarmd.cli.wait import Display
lazy from swarmd.model.storage.saves import needs_person

AT_HELP = 'The last backup up to this time ("yesterday", "6h", "2026-12-24 18:00"), or with this id'
_DRY_RUN = switch("--dry-run", text="Show what would happen, without doing it")
#: The longest wait for a slot to run again.
_START_TIMEOUT_S = 300.0


class _NoBackupError(PreconditionError):
    """A lost slot has no backup to restore."""


def _add_queue_flags(function: Callable[..., Any]) -> Callable[..., Any]:
    return _DRY_RUN(switch("-d", "--detach", text="Do not wait for the operation to end")(function))


@command("move", "SLOT [NODE]", count=(1, 2))
@_add_queue_flags
def move(session: Session, args: list[str], /, **flags: bool) -> None:
    """Move a sticky slot, such as db.1, to another node with its volumes.

    The volumes are copied while the task runs.  Then it stops, the changes are copied, and it starts
    on NODE.  The old volumes stay.  Without NODE, the leader chooses one.  With its own node, the
    volumes enter that node's pool, or leave it if the service has no --mirror.
    """
    slot = qualify_slot(session, args[0])
    carry_out(
        session.client, [{"Action": "move", "Slot": slot, "Node": "".join(args[1:])}], **flags
    )


@command("backup", "SERVICE|SLOT [SERVICE|SLOT...]", count=(1, None))
@switch("--allow-empty", text="Save a volume even if it has become empty, or is a new one")
@_add_queue_flags
def backup(session: Session, args: list[str], /, *, allow_empty: bool, **flags: bool) -> None:
    """Back up the data of sticky slots now.

    First give the swarm a place for backups, with --backup-to and --backup-secret of `swarm update`.
    For a schedule, give the service a label such as swarmd.backup=@daily; in a file, under deploy.labels.
    """
    args = [qualify_slot(session, arg) for arg in args]
    homes = [home["Slot"] for home in session.client.get(OPERATIONS)["Homes"]]
    slot_groups = (
        sorted(home for home in homes if home.rpartition(".")[0] == arg) or [arg] for arg in args
    )
    unique_slots = dict.fromkeys(slot for group in slot_groups for slot in group)
    requests = [
        {"Action": "backup", "Slot": slot, "AllowEmpty": allow_empty} for slot in unique_slots
    ]
    carry_out(session.client, requests, **flags)


@command("restore", "[SLOT]", count=(0, 1))
@click.option("--at", default="", help=AT_HELP)
@click.option("--node", default="", help="Restore it on this node, which becomes its home")
@switch("--lost", text="Restore every slot whose home is down or removed, each on another node")
@switch("--mirror", text="Take the copy of the slot's mirror, on the node that has it")
@switch("--trial", text="Only try the restore: the slot keeps running on its data")
@_add_queue_flags
def restore(session: Session, args: list[str], /, *, at: str, node: str, **flags: bool) -> None:
    """Restore a sticky slot from a backup; by default from the last one.

    The backup is read into new volumes.  Then the task stops, and starts on those.  The data that it
    had stays in volumes named NAME-before-TIME.
    """
    is_lost = flags.pop("lost")
    is_trial = flags.pop("trial")
    if is_lost == bool(args) or (is_lost and is_trial):
        raise InvalidArgumentError("name one slot, such as db.1, or give --lost without --trial")
    from_mirror = flags.pop("mirror")
    if from_mirror and (is_lost or is_trial or at):
        raise InvalidArgumentError("--mirror takes one slot, and none of --lost, --trial and --at")
    if is_lost:
        find_target(session)  # the same swarm as with a slot
        restore_lost(session.client, at, node, **flags)
        return
    args = [qualify_slot(session, args[0])]
    client = session.client
    if from_mirror:
        request = {"Action": "restore", "Slot": args[0], "Node": node, "Mirror": True}
        carry_out(client, [request], **flags)
        return
    backups = client.list("/swarmd/backups", {"of": args[0], "all": "1"})
    slots = sorted({backup["Slot"] for backup in backups})
    if len(slots) > 1:
        raise InvalidArgumentError(f"{args[0]} has backups of {', '.join(slots)}: name one of them")
    request = _request_backup_restore(_choose_backup(client, backups, at, args[0]), node)
    carry_out(client, [request | ({"Action": "trial"} if is_trial else {})], **flags)


def _choose_backup(client: Client, backups: Sequence[Json], at: str, slot: str) -> Json:
    """Choose by `--at`, and warn if the swarm has made a later backup than the newest in the list."""
    chosen = chosen_backup(backups, at, slot)
    if note := describe_foreign_backups(backups, chosen, at):
        click.echo(one_line(f"WARNING: {note}"), err=True)
    if not at:
        for operation in client.get(OPERATIONS)["Operations"]:
            is_backup_of_slot = (operation["Action"], operation["Slot"]) == (
                "backup",
                chosen["Slot"],
            )
            last_backup = operation.get("Backup") if is_backup_of_slot else None
            if (
                last_backup
                and last_backup["Time"] > chosen["Time"]
                and last_backup["ID"] != chosen["ID"]
            ):
                warning = (
                    f"WARNING: the last backup of {chosen['Slot']}, of {local_time(last_backup['Time'])} "
                    f"({last_backup['ID'][:8]}), is damaged or missing in the repository. An older one is taken."
                )
                click.echo(one_line(warning), err=True)
    return chosen


def describe_mode(backup: Json) -> str:
    """Return one word for how a backup was made."""
    return "snapshot" if backup.get("IsSnapshot") else str(backup["Mode"])


def _request_mirror_restore(mirror: Json, node: str) -> Json:
    """Print which copy of the mirror is restored, and return the request for it."""
    copied = local_time(mirror["Time"])
    click.echo(one_line(f"{mirror['Slot']}: the mirror's copy of {copied}, on {mirror['Node']}"))
    return {"Action": "restore", "Slot": mirror["Slot"], "Node": node, "Mirror": True}


def _request_backup_restore(backup: Json, node: str) -> Json:
    """Print which backup is restored, and return the request for it."""
    click.echo(
        f"{backup['Slot']}: the backup of {local_time(backup['Time'])} ({backup['ID'][:8]}, {describe_mode(backup)})"
    )
    return {
        "Action": "restore",
        "Slot": backup["Slot"],
        "Backup": backup["ID"],
        "Mode": backup["Mode"],
        "Node": node,
    }


def _advise_on_left_out(slot: str) -> Advice:
    restore = NextStep(
        "restore it, if its host is lost for good",
        ("swarmd", "volume", "restore", slot),
        "it loses the later writes",
        loses_data=True,
    )
    return Advice(f"{slot} is left out, because it is stopped or scaled away", [restore])


def restore_lost(client: Client, at: str, node: str = "", **how: bool) -> None:
    """Restore each slot whose home is down or gone.  One that cannot be restored keeps waiting."""
    listing = client.get(OPERATIONS)
    losses = listing.get("Losses", ())
    down_homes = [home for home in listing["Homes"] if home["State"] == "down"]
    waiting_slots = {home["Slot"] for home in down_homes if home["IsWanted"]}
    warnings = [loss["Text"] for loss in losses if not loss["IsWaiting"]]
    left_out = sorted({home["Slot"] for home in down_homes} - waiting_slots)
    warnings += (str(_advise_on_left_out(slot)) for slot in left_out)
    for warning in warnings:
        click.echo(one_line(f"WARNING: {warning}"), err=True)
    requests = []
    problems = []
    mirrors = {
        mirror["Slot"]: mirror for mirror in listing.get("Mirrors", ()) if mirror["Time"] and not at
    }
    for slot in sorted(waiting_slots | {loss["Slot"] for loss in losses if loss["IsWaiting"]}):
        try:
            request = _request_best_copy(client, slot, mirrors.get(slot), at, node)
            request |= {"IfLost": True}
            client.post(OPERATIONS, request, {"dry-run": "1"})
        except SwarmError as error:
            problems.append(_explain_waiting(slot, error, has_home=slot in waiting_slots))
        else:
            requests.append(request)
    if not (requests or problems):
        if losses:
            raise PreconditionError("nothing was restored: the warnings above say how to go on")
        click.echo("No slot waits for a node that is down.")
    if requests:
        click.echo("A copy lacks the writes after its time.")
    try:
        carry_out(client, requests, **how)
    except SwarmError as error:
        problems.append(str(error))
    if problems:
        raise SeveralError(problems).with_steps(
            NextStep("see what is left to do", ("swarmd", "status"))
        )


def _explain_waiting(slot: str, error: SwarmError, *, has_home: bool) -> str:
    """Say why a slot is not restored."""
    if not has_home:
        return f"{slot} keeps waiting for its data: {_get_error_text(error)}"
    cause = f"{slot} keeps waiting for its node: {_get_error_text(error)}"
    if isinstance(error, _NoBackupError):
        return str(Advice(cause, [NextStep("start the host that has its data")]))
    return cause


def _request_best_copy(client: Client, slot: str, mirror: Json | None, at: str, node: str) -> Json:
    """Print and return the request for the newest reachable copy of a lost slot."""
    if mirror and mirror["IsNewest"]:
        return _request_mirror_restore(mirror, node)
    try:
        backup = _choose_lost_backup(client, slot, at)
    except SwarmError as error:
        if mirror is None:
            raise
        warning = f"WARNING: only the mirror of {slot} is left to try: {_get_error_text(error)}"
        click.echo(one_line(warning), err=True)
        return _request_mirror_restore(mirror, node)
    return _request_backup_restore(backup, node)


def _has_repository(client: Client) -> bool:
    """Whether the swarm has a place for backups."""
    return bool(client.get(OPERATIONS)["HasRepository"])


def _choose_lost_backup(client: Client, slot: str, at: str) -> Json:
    try:
        backups = client.list("/swarmd/backups", {"of": slot, "all": "1"})
    except SwarmError as error:
        if error.code is not ErrorCode.FAILED_PRECONDITION or _has_repository(client):
            raise
        # Its advice to set one would not bring back the data of a dead host.
        raise _NoBackupError(f"{slot} has no backup, as {NO_PLACE_FOR_BACKUPS}") from None
    if not backups:
        raise _NoBackupError(f"{slot} has no backup in the swarm's repository")
    return _choose_backup(client, backups, at, slot)


@command("accept-loss", "SLOT", count=(1, 1))
def accept_loss(session: Session, args: list[str]) -> None:
    """Let a slot go on without the data that it has lost, or has left on another node.

    A slot that waits for a host that is down, or for its restore, starts empty on another host.  For
    one that has started or failed over, `swarmd status` stops reporting the loss.  One whose disk was
    reverted goes on without the later writes of its mirror.  No volume and no backup is removed.
    """
    slot = qualify_slot(session, args[0])
    answer = json.loads(session.client.call("DELETE", path("swarmd", "losses", slot)).read())
    if not answer["WasLost"]:
        click.echo(f"{slot} has its data: nothing was changed.")
        return
    if run := answer.get("OperationID"):
        _follow(session.client, [{"ID": run, "Title": f"empty start of {slot}"}])
    else:
        click.echo(f"{slot} goes on without its lost data.")
    if answer["HasBackup"]:
        backup = NextStep(
            "make its new data the newest backup, once it runs",
            ("swarmd", "volume", "backup", "--allow-empty", slot),
            "a restore then finds the lost data only with --at",
            loses_data=True,
        )
        click.echo("\n".join(format_step(backup)))


@command("return", "SLOT [NODE]", count=(1, 2))
def return_(session: Session, args: list[str]) -> None:
    """Restart a slot on the copy of its data that NODE has.

    `swarmd status` prints this command when there is a copy to choose.  Nothing is copied or deleted:
    what the slot has written elsewhere stays there.  To take the data along, use `volume move`.
    """
    slot = qualify_slot(session, args[0])
    query = {"node": args[1]} if args[1:] else {}
    response = session.client.call("POST", path("swarmd", "losses", slot, "return"), query)
    answer = json.loads(response.read())
    click.echo(one_line(f"{answer['Slot']} goes on with its data on {answer['Hostname']}."))
    former = answer["FormerHostname"]
    if former and former != answer["Hostname"]:
        volumes = ", ".join(answer["Volumes"]) or "its folders"
        click.echo(one_line(f"What it wrote on {former} stays there, in {volumes}."))
        click.echo("Its next task takes a moment to start.")


@command("cancel", "SERVICE|SLOT", count=(1, 1))
def cancel(session: Session, args: list[str]) -> None:
    """End a move, backup or restore.  The slot goes on with the data that it had."""
    args = [qualify_slot(session, args[0])]
    operations = session.client.get(OPERATIONS)["Operations"]
    slot_operations = (operation for operation in operations if _concerns(operation, args[0]))
    active_operations = [
        candidate
        for candidate in slot_operations
        if candidate["Phase"] not in ("done", "failed") or candidate.get("IsRetried")
    ]
    if not active_operations:
        raise PreconditionError(f"nothing works on the data of {args[0]}").with_steps(
            NextStep("list the latest operations", ("swarmd", "volume", "ps"))
        )
    for item in active_operations:
        session.client.delete(f"{OPERATIONS}/{item['ID']}")
        click.echo(one_line(f"Cancelled the {item['Title']}."))


def _concerns(operation: Json, reference: str) -> bool:
    """Return whether the reference is the operation's slot or service, or one that shares its home."""
    slot = operation["Slot"]
    sharers = operation.get("Sharers", ())
    return reference in (slot, slot.rpartition(".")[0]) or reference.partition(".")[0] in sharers


def carry_out(client: Client, requests: Sequence[Json], *, dry_run: bool, detach: bool) -> bool:
    """Queue operations, all or none, and follow them.  Returns False if it does not wait for them.

    Raises SwarmError if one is refused or fails.
    """
    plans = [_post(client, request, {"dry-run": "1"}) for request in requests]
    for warning in (warning for plan in plans for warning in plan["Warnings"]):
        click.echo(f"WARNING: {warning}", err=True)
    if dry_run:
        click.echo("".join(f"{describe_plan(plan['Operation'])}\n" for plan in plans), nl=False)
        return True
    begun = [
        plan["Operation"] | _post(client, request, {})
        for plan, request in zip(plans, requests, strict=True)
    ]
    if detach:
        _print_background_notice(begun)
        return False
    try:
        _follow(client, begun)
    except KeyboardInterrupt:
        _print_background_notice(begun)
        raise
    return True


def _print_background_notice(begun: Sequence[Json]) -> None:
    click.echo("It goes on in the background: see `swarmd volume ps`.")
    for operation in begun:
        if slot := operation["Slot"]:  # the swarm's state has none
            step = NextStep(f"end the {operation['Title']}", ("swarmd", "volume", "cancel", slot))
            click.echo("\n".join(format_step(step)))


def _post(client: Client, request: Json, query: dict[str, str]) -> Json:
    answer: Json = in_values(
        json.loads(client.call("POST", OPERATIONS, query, body=request).read())
    )
    return answer


def describe_plan(operation: Json) -> str:
    """Say what an operation would do, for a dry run."""
    where = (
        f"from {operation['Source']} to"
        if operation["Source"] not in ("", operation["Node"])
        else "on"
    )
    sources = [*operation["Volumes"], *operation.get("Folders", ())]
    volumes = f" ({', '.join(sources)})" if sources else ""
    if not operation["Node"]:
        return f"The {operation['Title']} would be {operation['Text']}."
    task = "stop for a while" if operation["StopsTask"] else "keep running"
    return f"Would run the {operation['Title']}{volumes} {where} {operation['Node']}. Its task would {task}."


def _follow(client: Client, begun: Sequence[Json]) -> None:
    display = Display(is_quiet=False)

    def show(operations: Sequence[Json]) -> None:
        shown = (operation for operation in operations if operation["Phase"] != "failed")
        display.show(
            [Line(one_line(operation["Title"]), one_line(operation["Text"])) for operation in shown]
        )

    report_outcomes(client, [in_values(operation) for operation in followed(client, begun, show)])


def report_outcomes(client: Client, ended: Sequence[Json]) -> None:
    """Wait for the slots that these operations stopped, and print the results.  Raises SeveralError."""
    problems = [
        f"the {operation['Title']} {operation['Text']}"
        for operation in ended
        if operation["Phase"] == "failed"
    ]
    for operation in (operation for operation in ended if operation["Phase"] == "done"):
        problem = _wait_for_start(client, operation["Slot"]) if operation["StopsTask"] else ""
        click.echo("\n".join(_describe_outcome(client, operation, has_started=not problem)))
        for warning in operation.get("Warnings", ()):
            click.echo(f"WARNING: {warning}", err=True)
        if problem:
            problems.append(problem)
    if problems:
        raise SeveralError(problems)


def _describe_outcome(client: Client, operation: Json, *, has_started: bool) -> Iterator[str]:
    slot = operation["Slot"]
    node = operation["Node"]
    volumes = " ".join(operation["Volumes"])
    match operation["Action"]:
        case "move":
            yield from _describe_move(client, operation, has_started=has_started)
        case "restore" if not operation["Backup"]:
            yield f"{slot} starts empty on {node}. Its data stays on {operation['Source']}."
        case "restore":
            copy = "the backup" if operation["Backup"]["ID"] else "its mirror"
            yield f"{slot} has the data of {copy} now, on {node}."
        case "import":
            yield f"Volume {volumes} on {node} has the imported files now."
        case "export":
            yield f"Exported volume {volumes} of {node}."
        case "backup":
            yield f"Saved {slot} as {operation['Backup']['ID'][:8]} ({describe_mode(operation['Backup'])})."
        case _:
            yield f"The backup of {slot} can be restored."
    if operation["Kept"]:
        yield f"The data that {node} had before is in volume {', '.join(operation['Kept'])}."


def _describe_move(client: Client, move: Json, *, has_started: bool) -> Iterator[str]:
    slot = move["Slot"]
    source = move["Source"]
    volumes = move["Volumes"]
    if source == move["Node"]:
        yield f"{slot} runs on its new volumes now."
        return
    yield f"{slot} is on {move['Node']} now."
    if folders := move.get("Folders"):
        yield f"{source} keeps what it had in {', '.join(folders)}."
    if volumes and not has_started:
        yield f"{source} keeps the old copy. Leave it there until {slot} runs."
    elif volumes:
        yield f"{source} keeps the old copy."
        yield from format_step(_advise_removing_old_copy(client, move))


def _advise_removing_old_copy(client: Client, move: Json) -> NextStep:
    args = ("swarmd", "volume", "rm", "--node", _refer_to_source(client, move), *move["Volumes"])
    steps = name_administrator([NextStep("remove the old copy", args, needs_administrator=True)])
    if containers := _list_holders(client, move):
        steps.insert(0, advise_removing_containers(containers, move["Source"]))
    return chain_steps(*steps)


def _refer_to_source(client: Client, move: Json) -> str:
    node_id: str = move.get("SourceID") or move["Source"]
    try:
        return refer_to_node(client.list("/nodes"), node_id)
    except SwarmError:
        return node_id  # the move has succeeded


def _list_holders(client: Client, move: Json) -> list[str]:
    """List the stopped containers outside the swarm that mount a move's old copies.

    Compose's containers are an example.
    """
    try:
        volumes = in_values(client.get("/swarmd/volumes"))["Volumes"]
    except SwarmError:
        return []  # the move has succeeded, and `volume rm` names them too
    names = {
        name
        for volume in volumes
        if volume["Hostname"] == move["Source"] and volume["Name"] in move["Volumes"]
        if volume["State"] == "old copy"
        for name in volume.get("ForeignContainers", ())
    }
    return sorted(names)


def _wait_for_start(client: Client, slot: str) -> str:
    """Wait until the slot runs again.  Returns why it does not, or "" if it does."""
    service, _, number = slot.rpartition(".")
    task_query = filters({"service": [service], "desired-state": ["running", "ready"]})
    first_task_id = ""
    advice = f"see `swarmd service explain {service}`"
    for tasks in poll(
        lambda: client.list("/tasks", task_query),
        timeout_s=_START_TIMEOUT_S,
        advice=f"The operation is done, but {slot} may not have started: {advice}",
    ):
        task = next((task for task in tasks if str(task.get("Slot")) == number), None)
        if task is None or task["Status"]["State"] == "running":
            return ""
        first_task_id = first_task_id or task["ID"]
        if task["ID"] != first_task_id:  # The first task was replaced before it ran.
            break
        if needs_person(task["Status"].get("Err", "")):
            break
    return f"{slot} has not started: {advice}"


def _get_error_text(error: SwarmError) -> str:
    """Return the error's message without the prefix `rpc error: code = … desc = `."""
    message = getattr(error, "message", str(error))
    _, _, description = message.rpartition(" desc = ")
    return one_line(description)
