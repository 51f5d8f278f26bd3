"""`swarmd route`: the HTTP routes of the swarm."""

import json
from collections.abc import Iterator

import click

from swarmd.cli.command import Session, command, switch
from swarmd.cli.format.tables import Json, table
from swarmd.errors import PreconditionError
from swarmd.lib.printable import one_line

_HEADER = ("ROUTE", "TARGET", "READY", "CERTIFICATE", "EXPIRES", "REQUESTS", "ERRORS")


@command("ls")
@switch("--json", text="Print as JSON")
def ls(session: Session, _args: list[str], /, **flags: bool) -> None:
    """List the routes, and what is wrong with them."""
    found = session.client.get("/swarmd/routes")
    if flags["json"]:
        click.echo(json.dumps(found, indent=4))
        return
    rows = [
        (
            one["Host"] + one["Path"],
            f"{one['Service']}:{one['Port']}",
            str(one["ReadyTasks"]),
            one["Certificate"],
            one["ExpiresAt"][:10] or "-",
            str(one["Requests"]),
            str(one["Errors"]),
        )
        for one in found["Routes"]
    ]
    click.echo(table([_HEADER, *rows]).rstrip("\n"))
    if lines := list(problems(found)):
        click.echo("\n".join(["", *map(one_line, lines)]))


@command("ca")
def ca(session: Session, _args: list[str]) -> None:
    """Print the certificate of the swarm's CA for routes, for clients to trust."""
    if not (certificate := session.client.get("/swarmd/routes")["CACertificate"]):
        raise PreconditionError("the first route creates the CA: add one with --route")
    click.echo(certificate, nl=False)


def problems(found: Json) -> Iterator[str]:
    """A line for each fault of a route, and of a node's proxy."""
    for one in found["Routes"]:
        if one["Problem"]:
            yield f"{one['Host']}{one['Path']}: {one['Problem']}"
    yield from found["Problems"]
