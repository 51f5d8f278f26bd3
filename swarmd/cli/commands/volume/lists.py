"""`swarmd volume ls`, `backups` and `ps`: list the volumes, backups and operations of all nodes.

A slot is one replica, such as `db.1`.  An *orphan* is a volume that no service mounts.  An *old
copy* is a volume that, for example, a move left behind.  A *twin* is another swarm with the same
id, such as one that was rebuilt from this swarm's backup.
"""

from collections.abc import Mapping, Sequence

import click

from swarmd.cli.command import FORMAT_HELP, Session, command, switch
from swarmd.cli.commands.volume.operations import describe_mode
from swarmd.cli.format.listing import Row, listed
from swarmd.cli.format.tables import Json, age, natural_key, utc_now
from swarmd.client.operations import OPERATIONS, local_time
from swarmd.lib.advice import Advice, NextStep
from swarmd.lib.golang import size_text
from swarmd.lib.printable import one_line
lazy from swarmd.cli.commands.daily.target import find_target, qualify_slot

_VOLUME_HEADINGS = {
    "Name": "NAME",
    "Node": "NODE",
    "Driver": "DRIVER",
    "Size": "SIZE",
    "State": "STATE",
    "UsedBy": "USED BY",
    "LastBackup": "LAST BACKUP",
}
_BACKUP_HEADINGS = {
    "ID": "ID",
    "Slot": "SLOT",
    "Time": "TIME",
    "Mode": "MODE",
    "Size": "SIZE",
    "Writer": "WRITTEN BY",
}
_WRITERS = {
    "self": "this swarm",
    "ancestor": "this swarm, before a recovery or restore",
    "twin": "a twin of this swarm",
    "other": "another swarm",
}
_OPERATION_HEADINGS = {
    "Slot": "SLOT",
    "Action": "ACTION",
    "Node": "NODE",
    "Since": "SINCE",
    "Status": "STATUS",
}
#: What the SLOT column shows for the swarm's own state.
_SWARM_STATE_SLOT = "(swarm)"
_LEFT_OVER = ("orphan", "old copy")


@command("ls")
@switch("-a", "--all", "is_all", text="Also list the anonymous volumes that hold no data")
@switch("--orphans", text="List only orphans and old copies")
@switch("--no-size", text="Do not measure the volumes, which reads all their directories")
@click.option("--format", "format_", default="", help=FORMAT_HELP)
def ls(
    session: Session, _args: list[str], *, is_all: bool, orphans: bool, no_size: bool, format_: str
) -> None:
    """List the volumes of all nodes."""
    listing = session.client.get("/swarmd/volumes", {} if no_size else {"sizes": "1"})
    volumes = [
        volume
        for volume in listing["Volumes"]
        if is_all or volume.get("IsKept") or not volume["IsAnonymous"]
        if (volume["State"] in _LEFT_OVER or not orphans)
    ]
    volumes.sort(key=lambda volume: (natural_key(volume["Name"]), natural_key(volume["Hostname"])))
    _print([_make_volume_row(volume) for volume in volumes], _VOLUME_HEADINGS, format_)
    if not format_ and (hint := _explain_orphans(volumes)):
        click.echo(one_line(hint), err=True)
    for node in listing["Missing"]:
        name = node["Hostname"] or node["NodeID"]
        if any(volume["Hostname"] == name for volume in listing["Volumes"]):
            name = f"the former {name} ({node['NodeID']})"
        click.echo(one_line(f"The volumes of {name} are not listed: {node['Error']}"), err=True)


def _explain_orphans(volumes: Sequence[Json]) -> str:
    """Return a hint that stacks' orphaned volumes may hold needed data, or "" if there are none.

    After a project's folder was renamed, the project's only data is in such volumes.
    """
    filled = (volume for volume in volumes if volume["SizeBytes"] != 0)
    orphans = (volume for volume in filled if volume["State"] == "orphan")
    stacks = sorted({volume["Stack"] for volume in orphans if volume.get("Stack")})
    if not stacks:
        return ""
    cause = (
        f"An orphan keeps its data, but no service mounts it. Those of {', '.join(stacks)} are used "
        "again by a deployment under that name"
    )
    removal = NextStep(
        "get back the data that a project lacks since its folder was renamed",
        ("swarmd", "down"),
        "in that folder; all volumes stay",
        then=(
            NextStep("put the former name into its file as `name:`"),
            NextStep("deploy it again", ("swarmd", "up")),
        ),
    )
    return str(Advice(cause, [removal]))


@command("backups", "[SERVICE|SLOT]", count=(0, 1))
@click.option("--format", "format_", default="", help=FORMAT_HELP)
def backups(session: Session, args: list[str], *, format_: str) -> None:
    """List the backups of a service or slot, oldest first; without one, those of the swarm's state."""
    if not args:
        find_target(session)  # Switch to the project's swarm, as `qualify_slot` would.
    args = [qualify_slot(session, arg) for arg in args]
    rows: list[Row] = [
        {
            "ID": backup["ID"][:8],
            "Slot": one_line(backup["Slot"] or _SWARM_STATE_SLOT),
            "Time": local_time(backup["Time"]),
            "Mode": describe_mode(backup),
            "Size": size_text(backup["SizeBytes"]),
            "Writer": _WRITERS.get(backup.get("Writer", ""), "unknown"),
        }
        for backup in session.client.list("/swarmd/backups", {"of": "".join(args), "all": "1"})
    ]
    _print(rows, _BACKUP_HEADINGS, format_)
    if not args:
        click.echo(
            "These hold the swarm's state. For the backups of volumes, name a service.", err=True
        )
    elif not rows:
        click.echo(one_line(f"No backup has the name {args[0]}."), err=True)


@command("ps")
@click.option("--format", "format_", default="", help=FORMAT_HELP)
def ps(session: Session, _args: list[str], *, format_: str) -> None:
    """List each slot's latest move, backup, restore, trial restore and prune, and its mirror."""
    listing = session.client.get(OPERATIONS)
    rows: list[Row] = [
        {
            "Slot": one_line(operation["Slot"] or _SWARM_STATE_SLOT),
            "Action": operation["Action"],
            "Node": one_line(operation["Node"]),
            "Since": age(operation["Since"], utc_now()),
            "Status": one_line(operation["Text"]),
        }
        for operation in listing["Operations"]
    ]
    rows += (
        {
            "Slot": one_line(mirror["Slot"]),
            "Action": "mirror",
            "Node": one_line(mirror["Node"]),
            "Since": age(mirror["Time"], utc_now()) if mirror["Time"] else "",
            "Status": one_line(mirror["Text"]),
        }
        for mirror in listing.get("Mirrors", ())
    )
    _print(rows, _OPERATION_HEADINGS, format_)


def _print(rows: Sequence[Row], headings: Mapping[str, str], format_: str) -> None:
    columns = "\t".join(f"{{{{.{column}}}}}" for column in headings)
    click.echo(listed(rows, headings, format_=format_, default=columns, is_quiet=False), nl=False)


def _make_volume_row(volume: Json) -> Row:
    size = volume["SizeBytes"]
    return {
        "Name": one_line(volume["Name"]),
        "Node": one_line(volume["Hostname"] or volume["NodeID"]),
        "Driver": one_line(volume["Driver"]),
        "Size": "N/A" if size is None else size_text(size),
        "State": volume["State"] + (", has lost writes" if volume.get("HasLostWrites") else ""),
        "UsedBy": one_line(", ".join(volume["UsedBy"])),
        "LastBackup": age(volume["LastBackup"], utc_now()) if volume.get("LastBackup") else "",
    }
