"""`swarmd route`: the HTTP routes of the swarm."""

import json
import re
from collections.abc import Iterator

import click

from swarmd.cli.command import Session, command, switch
from swarmd.cli.format.tables import Json, table
from swarmd.errors import PreconditionError
from swarmd.lib.printable import one_line

_HEADER = ("ROUTE", "TARGET", "READY", "CERTIFICATE", "EXPIRES", "REQUESTS", "ERRORS", "GUARDS")
_LOGS_HEADER = ("TIME", "NODE", "STATUS", "TASK", "ENDED BY", "REQUEST")


@command("ls")
@switch("--json", text="Print as JSON")
def ls(session: Session, _args: list[str], /, **flags: bool) -> None:
    """List the routes, and what is wrong with them."""
    answer = session.client.get("/swarmd/routes")
    if flags["json"]:
        click.echo(json.dumps(answer, indent=4))
        return
    rows = [
        (
            route["Host"] + route["Path"],
            f"-> {route['RedirectTo']}"
            if route.get("RedirectTo")
            else f"{route['Service']}:{route['Port']}",
            str(route["ReadyTasks"]),
            route["Certificate"],
            route["ExpiresAt"][:10] or "-",
            str(route["Requests"]),
            str(route["Errors"]),
            ",".join(route.get("Guards", ["unknown"])) or "none",
        )
        for route in answer["Routes"]
    ]
    click.echo(table([_HEADER, *rows]).rstrip("\n"))
    if floating := answer.get("Floating"):
        holders = " and ".join(floating["Holders"]) or "no node that answers"
        candidates = ", ".join(floating["Candidates"]) or "none"
        text = f"{floating['Address']} is held by {holders} (candidates: {candidates})"
        click.echo(f"\nFloating address {one_line(text)}")
    if lines := list(problems(answer)):
        click.echo("\n".join(["", *map(one_line, lines)]))


@command("logs", "HOST", count=(1, 1))
@click.option(
    "-n", "--tail", type=click.IntRange(1, 1000), default=50, help="Number of requests to show"
)
@switch("--json", text="Print as JSON")
def logs(session: Session, args: list[str], /, *, tail: int, **flags: bool) -> None:
    """Show the last failed requests to a host, from all nodes.

    These are the requests with a status of 500 and above, or without a whole answer.  Query strings
    and the clients' addresses are not kept.  A request that hangs is listed only when it has ended.
    A sample of the requests over a rate limit is listed too.
    """
    # People paste a URL, or a route with its path and port.
    without_scheme = re.sub("^https?://", "", args[0].lower())
    bare_host, *_ = re.split("[/:]", without_scheme)
    host = bare_host.rstrip(".") or args[0]
    answer = session.client.get("/swarmd/routes/logs", {"host": host, "tail": str(tail)})
    if flags["json"]:
        click.echo(json.dumps(answer, indent=4))
        return
    if rows := [_format_failure(request, host) for request in answer["Requests"]]:
        click.echo(table([_LOGS_HEADER, *rows]).rstrip("\n"))
    elif not answer["Problems"]:
        click.echo(
            f"No request to {host} has failed lately. Those that are still open are not listed yet.",
            err=True,
        )
    for problem in answer["Problems"]:
        click.echo(f"WARNING: {one_line(problem)}", err=True)


def _format_failure(request: Json, host: str) -> tuple[str, ...]:
    other_host = "" if request["Host"] == host else request["Host"]
    cells = (
        f"{request['Time'][:19]}Z",
        request["Node"],
        str(request["Status"] or "-"),
        request["Task"] or request["TaskID"][:12] or "-",
        f"{request['EndedBy']}: {request['Reason']}",
        f"{request['Method']} {other_host}{request['Path']}",
    )
    return tuple(map(one_line, cells))


@command("ca")
def ca(session: Session, _args: list[str]) -> None:
    """Print the certificate of the swarm's CA for routes, for clients to trust."""
    if not (certificate := session.client.get("/swarmd/routes")["CACertificate"]):
        raise PreconditionError("the first route creates the CA: add one with --route")
    click.echo(certificate, nl=False)


def problems(found: Json) -> Iterator[str]:
    """Yield a line for each problem of a route or of a node's proxy."""
    for route in found["Routes"]:
        if route["Problem"]:
            yield f"{route['Host']}{route['Path']}: {route['Problem']}"
    yield from found["Problems"]
