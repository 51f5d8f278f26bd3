"""`swarmd registry`: the logins with which all nodes pull images."""

import sys
from typing import Any

import click

from swarmd.cli.command import Session, command, switch
from swarmd.cli.format.tables import age, json_text, table, utc_now
from swarmd.errors import InvalidArgumentError

_LOGINS = "/swarmd/logins"
_HUB = "docker.io"


@command("login", "[REGISTRY[/PATH]]", count=(0, 1))
@click.option("-u", "--username", default="", help="User at the registry")
@switch("--password-stdin", text="Read the password or token from stdin")
@click.option(
    "--program", default="", help='Renew the login with docker-credential-NAME ("ecr-login")'
)
def login(session: Session, args: list[str], /, **flags: Any) -> None:
    """Log the swarm in to a registry, by default Docker Hub.

    Nodes pull with this login from now on, also for existing services.
    """
    body = {"Registry": args[0] if args else _HUB}
    if not flags["program"]:
        body |= _read_account(flags["username"], from_stdin=flags["password_stdin"])
    elif flags["username"] or flags["password_stdin"]:
        raise InvalidArgumentError(
            "--program gives the user and the password: omit the other flags"
        )
    else:
        body["Program"] = flags["program"].removeprefix("docker-credential-")
    answer = session.client.post(_LOGINS, body)
    assert isinstance(answer, dict)
    click.echo(f"The swarm is logged in to {answer['Registry']}.")


def _read_account(username: str, *, from_stdin: bool) -> dict[str, str]:
    if username and from_stdin:
        try:
            password = sys.stdin.buffer.read().decode("utf-8-sig").rstrip("\r\n")
        except UnicodeDecodeError:
            raise InvalidArgumentError(
                "the password on stdin is not UTF-8 text: save its file as UTF-8"
            ) from None
    elif from_stdin or not sys.stdin.isatty():
        raise InvalidArgumentError("without a terminal, give --username and --password-stdin")
    else:
        username = username or click.prompt("Username", err=True)
        password = click.prompt("Password", hide_input=True, err=True)
    return {"Username": username, "Password": password}


@command("logout", "[REGISTRY[/PATH]]", count=(0, 1))
def logout(session: Session, args: list[str]) -> None:
    """Remove a login of the swarm.  Running tasks stay."""
    name = args[0] if args else _HUB
    session.client.call("DELETE", _LOGINS, query={"registry": name}).read()
    click.echo(f"The swarm is logged out of {name}.")


@command("ls")
@switch("--json", text="Print as JSON")
def ls(session: Session, _args: list[str], *, json: bool) -> None:
    """List the logins of the swarm, without their passwords."""
    logins = session.client.list(_LOGINS)
    now = utc_now()
    rows = [
        (
            login["Registry"],
            login["Username"] or "-",
            login["Program"] or "-",
            age(login["UpdatedAt"], now),
            login["Problem"],
        )
        for login in logins
    ]
    heading = ("REGISTRY", "USER", "PROGRAM", "UPDATED", "PROBLEM")
    click.echo(json_text(logins, indent=4) if json else table([heading, *rows]).rstrip("\n"))
