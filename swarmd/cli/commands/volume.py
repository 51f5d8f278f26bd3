"""`swarmd volume`: the volumes of all nodes.  `docker volume` still speaks of one engine."""

import click

from swarmd.cli.command import FORMAT_HELP, Session, command, switch
from swarmd.cli.format.listing import Row, listed
from swarmd.cli.format.tables import Json, natural_key
from swarmd.lib.golang import size_text
from swarmd.lib.printable import one_line

_HEADINGS = {
    "Name": "NAME",
    "Node": "NODE",
    "Driver": "DRIVER",
    "Size": "SIZE",
    "State": "STATE",
    "UsedBy": "USED BY",
}
_COLUMNS = "\t".join(f"{{{{.{column}}}}}" for column in _HEADINGS)
_LEFT_OVER = ("orphan", "old copy")


@command("ls")
@switch("-a", "--all", "is_all", text="Also list anonymous volumes")
@switch("--orphans", text="List only orphans and old copies")
@switch("--no-size", text="Do not measure the volumes, which reads all their directories")
@click.option("--format", "format_", default="", help=FORMAT_HELP)
def ls(
    session: Session, _args: list[str], *, is_all: bool, orphans: bool, no_size: bool, format_: str
) -> None:
    """List the volumes of all nodes."""
    found = session.client.get("/swarmd/volumes", {} if no_size else {"sizes": "1"})
    volumes = [
        one
        for one in found["Volumes"]
        if (is_all or not one["IsAnonymous"]) and (one["State"] in _LEFT_OVER or not orphans)
    ]
    volumes.sort(key=lambda one: (natural_key(one["Name"]), natural_key(one["Hostname"])))
    rows = [_row(one) for one in volumes]
    click.echo(listed(rows, _HEADINGS, format_=format_, default=_COLUMNS, is_quiet=False), nl=False)
    for node in found["Missing"]:
        name = node["Hostname"] or node["NodeID"]
        click.echo(one_line(f"The volumes of {name} are not listed: {node['Error']}"), err=True)


def _row(volume: Json) -> Row:
    size = volume["SizeBytes"]
    return {
        "Name": one_line(volume["Name"]),
        "Node": one_line(volume["Hostname"] or volume["NodeID"]),
        "Driver": one_line(volume["Driver"]),
        "Size": "N/A" if size is None else size_text(size),
        "State": volume["State"],
        "UsedBy": one_line(", ".join(volume["UsedBy"])),
    }
