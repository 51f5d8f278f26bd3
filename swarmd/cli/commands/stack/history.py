"""`swarmd stack history`, `diff` and `rollback`: work with the revisions of a stack.

A revision is a numbered record of a stack's objects after a change.  A rollback `--with-data`, also
called an *undo*, restores the data that was saved before a deployment too.
"""

import json
import sys
from collections.abc import Mapping, Sequence
from typing import Any

import click

from swarmd.cli.advice import restore_streams
from swarmd.cli.command import Session, command, switch
from swarmd.cli.commands.history import name_principal
from swarmd.cli.commands.stack.manage import valid_name
from swarmd.cli.format.tables import Json, age, table, utc_now
from swarmd.cli.plan.differences import objects
from swarmd.cli.plan.dry_run import check_values_flag, show_values_flag
from swarmd.cli.plan.project import ProjectPrinter, verbose_flag
from swarmd.cli.plan.run import print_lines, show
from swarmd.cli.registry import auth_header
from swarmd.client.http import ApiError, Client, ask_for_values, path
from swarmd.client.undo import GOES_ON, await_undo, describe_loss
from swarmd.errors import InvalidArgumentError, PreconditionError
from swarmd.lib.printable import in_lines, one_line
from swarmd.model.names import BUILT, built_prefix, short_image
lazy from swarmd.cli.commands._replacing import confirm
lazy from swarmd.cli.commands.stack.wait import wait_for
lazy from swarmd.deploy.facts import fetch_project
lazy from swarmd.deploy.revision import Deployment, announce
lazy from swarmd.deploy.wording import FileNames

_HEADINGS = ("REVISION", "CREATED", "BY", "ACTION", "CHANGED", "OUTCOME", "IMAGES", "MESSAGE")
#: How many objects a cell names before it counts the rest.
_MAX_NAMES = 3


@command("history", "STACK [REVISION]", count=(1, 2))
@switch("--json", text="Print as JSON")
def history(session: Session, args: list[str], /, **flags: bool) -> None:
    """List the revisions of a stack, or print the files that one of them was deployed from."""
    stack = valid_name(args[0])
    target = path("swarmd", "stacks", stack, "revisions", *args[1:])
    if flags["json"]:
        click.echo(json.dumps(session.client.get(target), indent=4, ensure_ascii=False))
    elif args[1:]:
        _print_files(stack, session.client.get(target))
    else:
        revisions = session.client.list(target)
        rows = [_row(stack, revision, utc_now()) for revision in revisions]
        click.echo(table([_HEADINGS, *rows]), nl=False)
        _print_warnings(revisions)


def _print_warnings(revisions: Sequence[Json]) -> None:
    """Print each warning once, with the revisions that have it."""
    numbers_by_warning: dict[str, list[str]] = {}
    for revision in revisions:
        for warning in revision.get("Warnings", ()):
            numbers_by_warning.setdefault(warning, []).append(str(revision["Number"]))
    for warning, revision_numbers in numbers_by_warning.items():
        click.echo(
            one_line(f"WARNING (revision {', '.join(revision_numbers)}): {warning}"), err=True
        )


def _row(stack: str, revision: Json, now: float) -> list[str]:
    changed = sorted(revision["Changed"], key=lambda difference: difference["Kind"] != "service")
    names = [FileNames(stack).name_object(change["Kind"], change["Name"]) for change in changed]
    images = [short_image(image) for image in revision.get("Images", ())]
    cells = (
        str(revision["Number"]),
        age(revision["CreatedAt"], now),
        ", ".join(map(name_principal, revision["Principals"])) or "swarmd",
        revision["Action"],
        _abbreviate(names),
        revision["Outcome"],
        _abbreviate(list(dict.fromkeys(images))),
        revision.get("Message", ""),
    )
    return [one_line(cell) for cell in cells]


def _abbreviate(names: Sequence[str]) -> str:
    is_long = len(names) > _MAX_NAMES + 1
    return ", ".join((*names[:_MAX_NAMES], f"{len(names) - _MAX_NAMES} more") if is_long else names)


def _print_files(stack: str, revision: Json) -> None:
    if not revision["Files"]:
        number = revision["Number"]
        raise PreconditionError(
            f"revision {number} has no files: only `swarmd stack deploy` sends them. To see its "
            f"specs, run `swarmd stack diff {stack} 0 {number}`"
        )
    text = "".join(
        f"--- # {one_line(file['Name'])}\n" + file["Text"].removesuffix("\n") + "\n"
        for file in revision["Files"]
    )
    restore_streams()  # the files are data, whatever commands they mention
    click.echo(in_lines(text) if sys.stdout.isatty() else text, nl=False)


@command("diff", "STACK [FROM [TO]]", count=(1, 3))
@switch("--json", text="Print as JSON")
@show_values_flag
def diff(session: Session, args: list[str], /, **flags: bool) -> None:
    """Show the differences between two revisions of a stack.

    TO is the newest revision by default, and FROM the one before it.  Revision 0 is an empty stack.
    """
    query = dict(zip(("from", "to"), args[1:], strict=False))
    query |= ask_for_values(flags["show_values"])
    comparison = session.client.get(path("swarmd", "stacks", valid_name(args[0]), "diff"), query)
    if flags["json"]:
        click.echo(json.dumps(comparison["Differences"], indent=4, ensure_ascii=False))
    elif comparison["Differences"]:
        lines = list(objects(comparison["Differences"]))
        print_lines(lines[:-1])  # The last line is blank.
    else:
        click.echo(f"Revisions {comparison['From']} and {comparison['To']} are the same.")


@command("rollback", "STACK [REVISION]", count=(1, 2))
@switch("-d", "--detach", text="Exit immediately instead of waiting for the services to converge")
@switch("-q", "--quiet", text="Suppress progress output")
@switch("--with-data", text="Also return to the data that was saved before the release")
@switch("-y", "--yes", text="With --with-data: do not ask")
@switch("--keep-secrets", text="Leave all secrets as they are now")
@switch("--no-resolve-image", text="Do not check that the revision's images still exist")
@switch("--dry-run", text="Show what would change, without changing it")
@switch("--json", text="With --dry-run: print the plan as JSON")
@show_values_flag
@verbose_flag
def rollback(session: Session, args: list[str], /, **flags: Any) -> int:
    """Return a stack's services, networks, configs and secrets to a revision.

    The default is the revision before the last change, skipping those without services.  Objects that
    were added since are removed.  With --with-data, it is the revision before the last new image.
    """
    if flags["json"] and not flags["dry_run"]:
        raise InvalidArgumentError("--json requires --dry-run")
    check_values_flag(flags)
    client = session.client
    stack = valid_name(args[0])
    rollback_path = path("swarmd", "stacks", stack, "rollback")
    query = {"to": "".join(args[1:]), "keep-secrets": str(int(flags["keep_secrets"]))}
    query |= {"with-data": "1"} if flags["with_data"] else {}
    planned = client.get(rollback_path, query | ask_for_values(flags["show_values"]))
    if not flags["no_resolve_image"]:
        _check_images(client, stack, planned["Images"])
    is_brief = not (flags["verbose"] or flags["json"]) and fetch_project(client, stack).is_compose
    changed_services = [
        difference["Name"]
        for difference in planned["Differences"]
        if difference["Kind"] == "service"
    ]
    names = FileNames(stack, changed_services)
    printer = ProjectPrinter(names, is_verbose=not is_brief)
    for warning in planned["Warnings"]:
        click.echo(one_line(names.reword_risk(warning) if is_brief else warning), err=True)
    if flags["with_data"]:
        loss = one_line(describe_loss(planned))
        if flags["yes"] or flags["dry_run"]:
            click.echo(f"{loss[0].upper()}{loss[1:]}.", err=True)
        else:
            confirm(loss, "roll back", "--yes")
            if client.get(rollback_path, query)["Data"] != planned["Data"]:
                raise PreconditionError("other writes would go by now: run the command again")
    if flags["dry_run"]:
        return _show_rollback(printer.word_outcome(planned), flags)
    answer = client.post(rollback_path, query={**query, "to": str(planned["To"])})
    if flags["with_data"]:
        _follow_undo(client, stack, answer, flags, is_brief=is_brief)
        return 0
    deployment = announce(stack, answer, printer.messages)
    if not flags["detach"]:
        wait_for(client, deployment, is_quiet=flags["quiet"], is_brief=is_brief)
    return 0


def _show_rollback(planned: Any, flags: Mapping[str, Any]) -> int:
    has_differences = any(difference["Action"] for difference in planned["Differences"])
    if flags["with_data"] and not (has_differences or flags["json"]):
        click.echo("Only the data would change.")
        return 0
    return show(planned, is_json=flags["json"])


def _follow_undo(
    client: Client, stack: str, answer: Any, flags: Mapping[str, Any], *, is_brief: bool
) -> None:
    """Show the progress of a rollback with data, and then wait until the services run."""
    if flags["detach"]:
        click.echo(GOES_ON)
        return
    seen: set[str] = set()

    def show_new(lines: Sequence[str]) -> None:
        if flags["quiet"]:
            return
        for full_line in lines:
            line, _, _details = full_line.partition(" (")
            if line not in seen:
                seen.add(line)
                click.echo(one_line(line))

    try:
        notes = await_undo(client, stack, show_new)
    except KeyboardInterrupt:
        click.echo(GOES_ON, err=True)
        raise
    for note in notes:
        click.echo(one_line(note))
    services = client.get(path("swarmd", "stacks", stack, "progress"))["Services"]
    started_ids = [service["ID"] for service in services if not service.get("IsStopped")]
    # After a rollback without data, no spec has changed.
    revision = answer["Revision"] or client.list(path("swarmd", "stacks", stack, "revisions"))[-1]
    deployment = Deployment(stack=stack, service_ids=started_ids, revision=revision)
    wait_for(client, deployment, is_quiet=flags["quiet"], is_brief=is_brief)


def check_built(client: Client, stack: str, image: str) -> None:
    """Raise PreconditionError if no node or backup has an image that was built for the stack.

    Other images are not checked, because the swarm reports only on the stack's own.
    """
    if not image.startswith(built_prefix(stack)):
        return
    image_status = client.get(path("swarmd", "stacks", stack, "images"), {"name": image})
    if not (image_status["Nodes"] or image_status.get("IsBackedUp")):
        raise PreconditionError(
            f"no node that answers has the image {image}\nNothing was changed. Start a node that "
            "has it, or deploy the sources of that revision with --build."
        )


def _check_images(client: Client, stack: str, images: Sequence[str]) -> None:
    """Raise PreconditionError for images that neither their registry nor this node has."""
    missing = []
    for image in images:
        if image.startswith(BUILT):
            check_built(client, stack, image)
            continue
        try:
            client.call(
                "GET", path("distribution", image, "json"), headers=auth_header(image)
            ).read()
        except ApiError as error:
            if client.is_limited() or client.find(path("images", image, "json")) is None:
                missing.append(f"image {image} is not available: {error.message}\n")
            else:
                warning = (
                    f"image {image} was not found on a registry: only nodes that have it can run it"
                )
                click.echo(one_line(warning), err=True)
    if missing:
        raise PreconditionError(
            f"{''.join(missing)}Nothing was changed. Push the image again, or add "
            "--no-resolve-image if the nodes still have it."
        )
