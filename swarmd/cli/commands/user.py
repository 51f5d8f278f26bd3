"""`swarmd user`: manages the accounts of the API and the web console.

A password is hashed in this process, and only the hash is sent to the swarm.
"""

import contextlib
import os
import sys
from typing import Any

import click

from swarmd.cli.command import Session, command, switch
from swarmd.cli.flags import rights
from swarmd.cli.format.tables import Json, table
from swarmd.client.http import path, required
from swarmd.errors import InvalidArgumentError
lazy from swarmd.console import passwords

_USERS = "/swarmd/users"
_from_stdin = switch("--password-stdin", text="Take the password from stdin")


@command("create", "NAME", count=(1, 1))
@rights.new_rights_flags
@_from_stdin
@switch("--no-password", text="No login to the console, only certificates and tokens")
def create(session: Session, args: list[str], /, **flags: Any) -> None:
    """Create a user of the API and the web console."""
    body = {"Name": args[0], **rights.new_rights(flags)}
    query = {}
    if flags["no_password"] and not flags["password_stdin"]:
        query = {"no-password": "1"}
    else:
        body["PasswordHash"] = _read_password_hash(from_stdin=flags["password_stdin"])
    session.client.post(f"{_USERS}/create", body, query)
    click.echo(args[0])


@command("update", "NAME", count=(1, 1))
@rights.changed_rights_flags
@switch("--password", text="Ask for a new password")
@_from_stdin
def update(session: Session, args: list[str], /, **flags: Any) -> None:
    """Change a user's rights or password, which ends the user's sessions."""
    current_rights: Json = {"Name": args[0]}
    if any(flags[f"{kind}_{verb}"] for kind in ("stack", "grant") for verb in ("add", "rm")):
        existing_user = next(
            (user for user in session.client.list(_USERS) if user["Name"] == args[0]), None
        )
        current_rights = required("user", args[0], existing_user)
    body = rights.changed_rights(flags, current_rights)
    if flags["password"] or flags["password_stdin"]:
        body["PasswordHash"] = _read_password_hash(from_stdin=flags["password_stdin"])
    if not body:
        raise InvalidArgumentError("name a change: --role, --password or --password-stdin")
    session.client.post(path("swarmd", "users", args[0], "update"), body)
    click.echo(args[0])


@command("ls")
def ls(session: Session, _args: list[str]) -> None:
    """List the users."""
    users = session.client.list(_USERS)
    rows = [
        ("NAME", "ROLE", "STACKS", "GRANTS"),
        *((user["Name"], *rights.rights_cells(user)) for user in users),
    ]
    if any(user.get("Stacks") or user.get("Grants") for user in users):
        click.echo(table(rows).rstrip("\n"))
        return
    width = max(len(row[0]) for row in rows)
    for name, role, *_ in rows:
        click.echo(f"{name:{width}}   {role}")


@command("rm", "NAME", count=(1, 1))
def rm(session: Session, args: list[str]) -> None:
    """Remove a user with its tokens and certificates, which ends the user's sessions."""
    session.client.delete(path("swarmd", "users", args[0]))
    click.echo(args[0])


def _read_password_hash(*, from_stdin: bool) -> str:
    if from_stdin:
        password = _read_stdin_line()
    elif sys.stdin.isatty():
        password = click.prompt("Password", hide_input=True, confirmation_prompt=True, err=True)
    else:
        raise InvalidArgumentError(
            "there is no terminal to ask for the password: use --password-stdin"
        )
    if len(password) < passwords.MIN_LENGTH:
        raise InvalidArgumentError(f"a password needs at least {passwords.MIN_LENGTH} characters")
    return passwords.hashed(password, os.urandom(passwords.SALT_BYTES))


def _read_stdin_line() -> str:
    """Read the first line as it would be typed.

    Tools on Windows may write a byte order mark, which is dropped, or UTF-16, which is refused.
    """
    with contextlib.suppress(UnicodeError):
        line = sys.stdin.readline().encode().decode("utf-8-sig")
        if "\0" not in line:
            return line.rstrip("\r\n")
    raise InvalidArgumentError("cannot read the password as text: save its file as UTF-8")
