"""`swarmd remote`: the names by which this user's commands reach swarms."""

import sys
from pathlib import Path

import click

from swarmd.cli.command import LazyGroup, Session, command, switch
from swarmd.cli.format.tables import table
from swarmd.client.http import Client
from swarmd.client.manager_choice import Record, format_record, learn
from swarmd.errors import InvalidArgumentError, PreconditionError
lazy from swarmd.client import https, named_swarms, remembered

_TIMEOUT_S = 20.0
_MAX_TOKEN_BYTES = 1024

remote = LazyGroup(
    "remote",
    {
        "add": (f"{__name__}:add", "Give a swarm a name on this machine"),
        "list": (f"{__name__}:ls", ""),
        "ls": (f"{__name__}:ls", "List the swarms that this machine knows"),
        "remove": (f"{__name__}:rm", ""),
        "rm": (f"{__name__}:rm", "Forget the name of a swarm"),
    },
    "Manage the names of swarms",
)


@command("add", "NAME HOST", count=(2, 2))
@switch("--token-stdin", text="Read the token for an https:// host from stdin")
def add(_session: Session, args: list[str], *, token_stdin: bool) -> None:
    """Give a swarm a name on this machine, for `swarmd --swarm NAME`.

    HOST is one of its managers, written as for --host.  A token is stored with the name.
    """
    name, host = args
    named_swarms.check_unused(name)
    credentials = {}
    if host.startswith("https://"):
        host = https.bind_token(host, _read_token(from_stdin=token_stdin), "the input")
        credentials["Token"] = https.token(host)
    elif token_stdin:
        raise InvalidArgumentError("only an https:// host takes a token: leave out --token-stdin")
    swarm = Client(host, _TIMEOUT_S).fetch_swarm_info()
    if not swarm.get("ControlAvailable"):
        raise PreconditionError(f"{host} is no working manager of a swarm: name one that is")
    record = format_record(learn(Record(host, {}), swarm))
    remembered.keep(named_swarms.record_name(name), record | credentials)
    click.echo(f"Commands with --swarm {name} go to {host}.")


def _read_token(*, from_stdin: bool) -> str:
    if from_stdin:
        return sys.stdin.buffer.read(_MAX_TOKEN_BYTES).decode(errors="replace")
    if not sys.stdin.isatty():
        raise InvalidArgumentError("an https:// host needs its own token: give it by --token-stdin")
    return str(click.prompt("Token", hide_input=True, err=True))


@command("ls")
@switch("-q", "--quiet", text="Only display names")
def ls(_session: Session, _args: list[str], *, quiet: bool) -> None:
    """List the swarms that this machine knows, without connecting to them."""
    names = named_swarms.list_names(with_default=True)
    if quiet:
        click.echo("".join(f"{name}\n" for name in names), nl=False)
        return
    rows = [(name, named_swarms.read_record(name)["Host"]) for name in names]
    click.echo(table([("NAME", "HOST"), *rows]), nl=False)


@command("rm", "NAME", count=(1, 1))
def rm(_session: Session, args: list[str]) -> None:
    """Forget the name of a swarm, and its stored token.  Nothing changes in the swarm."""
    if args[0] not in named_swarms.list_names():
        raise InvalidArgumentError(f"you have named no swarm {args[0]}: see `swarmd remote ls`")
    Path(remembered.file(named_swarms.record_name(args[0]))).unlink()
    click.echo(args[0])
