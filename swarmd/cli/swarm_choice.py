"""Decides which swarm a command goes to.

The user chooses by `--host` or `--swarm`, or by their environment variables.  A project's Compose
files may also have a *pin*: the names of the swarms to which the project may be deployed.  The
user's choice must agree with the pin.  Without a choice or a pin, the default swarm is used.
"""

from functools import cached_property
from typing import NamedTuple

import click
from click.core import ParameterSource

from swarmd.cli.advice import address_advice
from swarmd.cli.command import Session, UsageError
from swarmd.client.named_swarms import DEFAULT, open_host, read_record
from swarmd.defaults import API_HOST
from swarmd.errors import InvalidArgumentError, SwarmError
from swarmd.lib.printable import one_line
lazy from swarmd.client.http import Client
lazy from swarmd.compose.pin import Pin

HOST_OPTION = click.Option(
    ["-H", "--host"],
    envvar="SWARMD_HOST",
    default=API_HOST,
    show_default=True,
    help="Daemon socket to connect to, ssh://USER@HOST or https://HOST (also SWARMD_HOST)",
)
SWARM_VARIABLE = "SWARMD_SWARM"
SWARM_OPTION = click.Option(
    ["--swarm"],
    envvar=SWARM_VARIABLE,
    multiple=True,
    metavar="NAME",
    help=f"A swarm of `swarmd remote ls`; `up` takes several, in order (also {SWARM_VARIABLE})",
)


class PinError(InvalidArgumentError):
    """The command cannot go to a swarm that the project's files name."""


class _Choice(NamedTuple):
    """What the user has named: a host, swarms, or nothing."""

    #: The flag or variable that made the choice.
    source: str = ""
    host: str | None = None
    swarms: tuple[str, ...] = ()


def open_session(ctx: click.Context) -> Session:
    """Return the session for the root command's parameters, without connecting.  Raises SwarmError."""
    if ctx.invoked_subcommand == "remote":  # `remote` must work even if the chosen name is unknown.
        return Session(ctx.params["host"])
    choice = _read_choice(ctx)
    if len(choice.swarms) > 1 and ctx.invoked_subcommand != "up":
        raise UsageError(f"only `swarmd up` takes several swarms: name one in {choice.source}", 125)
    return _UserSession(choice)


def _read_choice(ctx: click.Context) -> _Choice:
    """Read the user's choice.  Either flag overrides both environment variables."""
    for source, host_name, swarm_name in (
        (ParameterSource.COMMANDLINE, "--host", "--swarm"),
        (ParameterSource.ENVIRONMENT, "SWARMD_HOST", SWARM_VARIABLE),
    ):
        has_host = ctx.get_parameter_source("host") is source
        has_swarm = ctx.get_parameter_source("swarm") is source
        if has_host and has_swarm:
            raise UsageError(f"{host_name} and {swarm_name} exclude each other: leave one out", 125)
        if has_host:
            return _Choice(host_name, host=ctx.params["host"])
        if has_swarm:
            names = ",".join(ctx.params["swarm"]).split(",")
            return _Choice(swarm_name, swarms=tuple(dict.fromkeys(names)))
    return _Choice()


def print_note(note: str) -> None:
    """Say on standard error which swarm or manager is used."""
    click.echo(one_line(note), err=True)


class _UserSession(Session):
    """The session of a command line."""

    def __init__(self, choice: _Choice) -> None:
        super().__init__(choice.host or "")
        self._choice = choice
        if choice.host is None:
            self._switch_to(choice.swarms[0] if choice.swarms else DEFAULT)

    @cached_property
    def client(self) -> Client:
        """See `Session`.  Several swarms have no single client: see `split`."""
        if len(self._choice.swarms) > 1:
            raise UsageError(
                f"this works on a single swarm: name one in {self._choice.source}", 125
            )
        return super().client

    def _switch_to(self, name: str, *, is_pinned: bool = False) -> None:
        self.swarm = name
        self.host = open_host(name, print_note, is_pinned=is_pinned)
        vars(self).pop("client", None)  # Forget the cached client of the former host.

    def pin_host(self) -> None:
        """See `Session`."""
        if self.swarm:
            self._switch_to(self.swarm, is_pinned=True)

    def keep_swarm(self) -> None:
        """See `Session`."""
        if not self._choice.source:
            self._choice = _Choice("--git without --swarm", swarms=(DEFAULT,))

    def follow_pin(self, pin: Pin | None) -> None:
        """See `Session`."""
        if pin is None:
            return
        names = self._select(pin)
        if len(names) > 1:
            raise PinError(f"{pin}: choose one, as in `swarmd --swarm {names[0]} …`")
        if names and names[0] != self.swarm:
            self._switch_to(names[0])
            address_advice(self.swarm)
            print_note(f"{pin}. Commands that read no project need --swarm {names[0]}.")

    def split(self, pin: Pin | None) -> list[Session]:
        """See `Session`."""
        names = self._select(pin) if pin else self._choice.swarms
        if len(names) > 1:
            return [_UserSession(_Choice("--swarm", swarms=(name,))) for name in names]
        self.follow_pin(pin)
        return [self]

    def _select(self, pin: Pin) -> tuple[str, ...]:
        """Check the user's choice against the pin, and return the names of the swarms to use.

        If the user named a host that belongs to a pinned swarm, the result is empty, because the
        session stays with that host.  Raises PinError.
        """
        source, host, chosen_swarms = self._choice
        names = (chosen_swarms or pin.swarms) if host is None else ()
        try:
            for name in names:
                open_host(name, print_note)
            outside_pin = [name for name in chosen_swarms if name not in pin.swarms]
            if host is not None and not any(map(self._is_host_in, pin.swarms)):
                outside_pin = [host]
        except SwarmError as error:
            raise PinError(f"{pin}, but {error}") from error
        if outside_pin:
            raise PinError(
                f"{pin}, but {source} names {outside_pin[0]}. Nothing was done: decide "
                "which is right, and change the other"
            )
        return names

    def _is_host_in(self, name: str) -> bool:
        """Whether this session's host belongs to the swarm that is stored under `name`."""
        record = read_record(name)
        if self.host == record["Host"]:
            return True
        cluster = self.client.fetch_swarm_info().get("Cluster") or {}
        return "ClusterID" in record and cluster.get("ID") == record["ClusterID"]
