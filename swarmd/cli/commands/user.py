"""`swarmd user`: the accounts of the web console.  Only a password's hash leaves this process."""

import contextlib
import os
import sys

import click

from swarmd.cli.command import Session, command, switch
from swarmd.client.http import path
from swarmd.console import passwords
from swarmd.errors import InvalidArgumentError

_ROLES = click.Choice(("read", "operate", "administer"))
_from_stdin = switch("--password-stdin", text="Take the password from stdin")


@command("create", "NAME", count=(1, 1))
@click.option("--role", type=_ROLES, default="read", help='What the user may do (default "read")')
@_from_stdin
def create(session: Session, args: list[str], *, role: str, password_stdin: bool) -> None:
    """Create a user of the web console."""
    body = {"Name": args[0], "Role": role, "PasswordHash": _new_hash(from_stdin=password_stdin)}
    session.client.post("/swarmd/users/create", body)
    click.echo(args[0])


@command("update", "NAME", count=(1, 1))
@click.option("--role", type=_ROLES, help="What the user may do")
@switch("--password", text="Ask for a new password")
@_from_stdin
def update(
    session: Session, args: list[str], *, role: str | None, password: bool, password_stdin: bool
) -> None:
    """Change a user's role or password, which ends the user's sessions."""
    body = {"Role": role} if role else {}
    if password or password_stdin:
        body["PasswordHash"] = _new_hash(from_stdin=password_stdin)
    if not body:
        raise InvalidArgumentError("name a change: --role, --password or --password-stdin")
    session.client.post(path("swarmd", "users", args[0], "update"), body)
    click.echo(args[0])


@command("ls")
def ls(session: Session, _args: list[str]) -> None:
    """List the users of the web console."""
    rows = [{"Name": "NAME", "Role": "ROLE"}, *session.client.list("/swarmd/users")]
    width = max(len(row["Name"]) for row in rows)
    for row in rows:
        click.echo(f"{row['Name']:{width}}   {row['Role']}")


@command("rm", "NAME", count=(1, 1))
def rm(session: Session, args: list[str]) -> None:
    """Remove a user, which ends the user's sessions."""
    session.client.delete(path("swarmd", "users", args[0]))
    click.echo(args[0])


def _new_hash(*, from_stdin: bool) -> str:
    if from_stdin:
        password = _line_of_stdin()
    elif sys.stdin.isatty():
        password = click.prompt("Password", hide_input=True, confirmation_prompt=True, err=True)
    else:
        raise InvalidArgumentError(
            "there is no terminal to ask for the password: use --password-stdin"
        )
    if len(password) < passwords.MIN_LENGTH:
        raise InvalidArgumentError(f"a password needs at least {passwords.MIN_LENGTH} characters")
    return passwords.hashed(password, os.urandom(passwords.SALT_BYTES))


def _line_of_stdin() -> str:
    """The first line, as it would be typed.  Windows' tools write a byte order mark, or UTF-16."""
    with contextlib.suppress(UnicodeError):
        line = sys.stdin.readline().encode().decode("utf-8-sig")
        if "\0" not in line:
            return line.rstrip("\r\n")
    raise InvalidArgumentError("cannot read the password as text: save its file as UTF-8")
