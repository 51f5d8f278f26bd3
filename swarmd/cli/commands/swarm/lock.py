"""`swarmd swarm unlock` and `unlock-key`, for locked managers."""

import sys

import click

from swarmd.cli.command import Session, command, switch
from swarmd.client.http import ApiError, Client
from swarmd.errors import PreconditionError, UnavailableError


@command("unlock")
def unlock(session: Session, args: list[str]) -> None:
    """Unlock swarm."""
    del args
    session.pin_host()
    state = session.client.fetch_swarm_info().get("LocalNodeState")
    if state == "inactive":
        raise PreconditionError("error: this node is not part of a swarm")
    if state != "locked":
        raise PreconditionError("error: swarm is not locked")
    session.client.post("/swarm/unlock", {"UnlockKey": _read_key()})


@command("unlock-key")
@switch("--rotate", text="Rotate unlock key")
@switch("-q", "--quiet", text="Only display token")
def unlock_key(session: Session, args: list[str], *, rotate: bool, quiet: bool) -> None:
    """Manage the unlock key."""
    del args
    client = session.client
    if rotate:
        swarm = client.get("/swarm")
        if not (swarm["Spec"].get("EncryptionConfig") or {}).get("AutoLockManagers"):
            raise PreconditionError("cannot rotate because autolock is not turned on")
        query = {"version": str(swarm["Version"]["Index"]), "rotateManagerUnlockKey": "true"}
        client.post("/swarm/update", swarm["Spec"], query)
        if not quiet:
            click.echo("Successfully rotated manager unlock key.")
    try:
        key = client.get("/swarm/unlockkey").get("UnlockKey")
    except (ApiError, UnavailableError) as error:
        raise UnavailableError(f"could not fetch unlock key: {error}") from error
    if not key:
        raise PreconditionError("no unlock key is set")
    if quiet:
        click.echo(key)
    else:
        _print_key(key)


def show_unlock_key(client: Client) -> None:
    """Print the unlock key and how to use it, if managers are locked."""
    key = client.get("/swarm/unlockkey").get("UnlockKey")
    if key:
        _print_key(key)


def _read_key() -> str:
    """Prompt for the key without echo, or without a terminal read the first line of the input."""
    if sys.stdin.isatty():
        return str(
            click.prompt("Enter unlock key", hide_input=True, default="", show_default=False)
        )
    return sys.stdin.readline().strip()


def _print_key(key: str) -> None:
    click.echo(
        "To unlock a swarm manager after it restarts, run the `swarmd swarm unlock`\n"
        f"command and provide the following key:\n\n    {key}\n\n"
        "Remember to store this key in a password manager, since without it you\n"
        "will not be able to restart the manager."
    )
