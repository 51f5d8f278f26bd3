"""`swarmd token`: manages the tokens and client certificates of the remote API.

A token is generated in this process, and only its digest is sent to the swarm.
"""

import os
from typing import Any

import click

from swarmd.cli.command import Session, SeveralError, command, switch
from swarmd.cli.flags import rights
from swarmd.cli.format.tables import Json, age, json_text, table, utc_now
from swarmd.client.http import ApiError, Client, path, required
from swarmd.errors import InvalidArgumentError
from swarmd.model.settings import API_LISTEN
lazy from swarmd.lib.api_tokens import SECRET_BYTES, digest_of, token_text

TOKENS = "/swarmd/tokens"
IS_OFF = "the remote API is off: turn it on with `swarmd swarm update --api-listen :2376`"


@command("create", "NAME", count=(1, 1))
@rights.new_rights_flags
@click.option("--user", default="", help="Give the token this user's rights, instead of a role")
@rights.ttl_flag
def create(session: Session, args: list[str], /, **flags: Any) -> None:
    """Create a token for the remote API, and print it.  It cannot be shown again."""
    if flags["user"] and (flags["role"] or flags["stack"] or flags["grant"]):
        raise InvalidArgumentError(
            "--user gives the token its rights: omit --role, --stack, --grant"
        )
    secret = os.urandom(SECRET_BYTES)
    labels = session.client.get("/swarm")["Spec"].get("Labels") or {}
    body = {
        "Name": args[0],
        "Digest": digest_of(token_text("", secret)),
        "Lifetime": flags["ttl"],
        **({"User": flags["user"]} if flags["user"] else rights.new_rights(flags)),
    }
    root_certificate = stored(session.client, body)  # This creates the token in the swarm.
    click.echo(token_text(root_certificate, secret))
    if not labels.get(API_LISTEN):
        click.echo(f"Warning: {IS_OFF}", err=True)


def stored(client: Client, body: Json) -> str:
    """Create a token, and return the swarm's root certificate."""
    answer = client.post(f"{TOKENS}/create", body)
    assert isinstance(answer, dict)
    return str(answer["Root"])


@command("update", "NAME", count=(1, 1))
@rights.changed_rights_flags
def update(session: Session, args: list[str], /, **flags: Any) -> None:
    """Change a token's rights, which ends its open connections."""
    existing_token = next(
        (token for token in session.client.list(TOKENS) if token["Name"] == args[0]), None
    )
    body = rights.changed_rights(flags, required("token", args[0], existing_token))
    if not body:
        raise InvalidArgumentError("name a change, such as --role or --grant-add")
    session.client.post(path("swarmd", "tokens", args[0], "update"), body)
    click.echo(args[0])


@command("ls")
@switch("--json", text="Print as JSON")
def ls(session: Session, _args: list[str], *, json: bool) -> None:
    """List the tokens and client certificates."""
    tokens = session.client.list(TOKENS)
    now = utc_now()
    rows = [
        (
            token["Name"],
            "certificate" if token["IsCertificate"] else "token",
            token["User"] or "-",
            *rights.rights_cells(token),
            "expired" if token["HasExpired"] else f"{token['ExpiresAt'][:16]}Z",
            age(token["UsedAt"], now) if token["UsedAt"] else "never",
        )
        for token in tokens
    ]
    heading = ("NAME", "KIND", "USER", "ROLE", "STACKS", "GRANTS", "EXPIRES", "LAST USED")
    click.echo(json_text(tokens, indent=4) if json else table([heading, *rows]).rstrip("\n"))


@command("rm", "NAME [NAME...]", count=(1, None))
def rm(session: Session, args: list[str]) -> None:
    """Revoke tokens or client certificates, which ends their open connections."""
    problems = []
    for name in args:
        try:
            session.client.delete(path("swarmd", "tokens", name))
        except ApiError as error:
            problems.append(error)
        else:
            click.echo(name)
    if problems:
        raise SeveralError(problems)
