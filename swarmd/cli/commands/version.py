"""`swarmd version`: the versions of this command, the daemon and its engine."""

import click

from swarmd import __version__
from swarmd.cli.command import Session, command, switch
from swarmd.cli.format.tables import json_text
from swarmd.errors import PreconditionError
from swarmd.lib.printable import one_line


@command("version")
@switch("--json", text="Print as JSON")
def version(session: Session, args: list[str], *, json: bool) -> None:
    """Show the versions of this command, the daemon, its Docker Engine and its API.

    If the daemon does not answer, only the first is shown, and the exit status is 1.
    `swarmd node ls --versions` shows the versions of all nodes.
    """
    del args
    versions: dict[str, str | None] = {"Client": __version__}
    try:
        versions |= _fetch_versions(session)
    finally:
        if json:
            click.echo(json_text(versions, indent=2))
        else:
            for name, number in versions.items():
                click.echo(f"{name + ':':8}{one_line(number or 'unknown')}")


def _fetch_versions(session: Session) -> dict[str, str | None]:
    answer = session.client.get("/version")
    components = {part["Name"]: part["Version"] for part in answer.get("Components") or ()}
    if "swarmd" not in components:
        raise PreconditionError(
            f"{session.host} is not a swarmd daemon: name swarmd's socket with --host"
        )
    return {
        "Daemon": components["swarmd"],
        "Engine": answer.get("Version"),  # absent until the engine has answered once
        "API": answer["ApiVersion"],
    }
