"""`swarmd stack ttl`, and the flag `--ttl` of `swarmd up`.

A stack with a TTL (time to live) is deleted with its volumes when that time has passed since its
last `up`.
"""

import click

from swarmd.cli.command import Parsed, Session, command
from swarmd.cli.flags.rights import parse_lifetime
from swarmd.client.http import Client, Json
from swarmd.client.polling import retry
from swarmd.errors import InvalidArgumentError, PreconditionError
from swarmd.lib.golang import lifetime_text
lazy from swarmd.client.expiries import fetch_expiries, format_expiry, send_ttl


def _parse_ttl(text: str) -> int:
    if text == "none":
        return 0
    if (duration := parse_lifetime(text)) <= 0:
        raise InvalidArgumentError('give a duration above 0, or "none" for a permanent stack')
    return duration


ttl_flag = click.option(
    "--ttl",
    type=Parsed("duration", _parse_ttl),
    help='Delete a new stack and its volumes this long after its last `up` ("3d", "none")',
)


@command("ttl", "STACK DURATION", count=(2, 2))
def ttl(session: Session, args: list[str]) -> None:
    """Change when a stack of `up --ttl` expires.

    The duration counts from now.  "none" makes the stack permanent, which cannot be undone.
    """
    client = session.client
    stack = args[0]
    duration = _parse_ttl(args[1])
    if stack not in fetch_expiries(client):
        raise PreconditionError(f"no stack {stack} has a TTL: `swarmd stack ls` shows which do")
    send_ttl(client, stack, duration)
    click.echo(_describe(stack, fetch_expiries(client).get(stack)))


def _describe(stack: str, expiry: Json | None) -> str:
    if expiry is None:
        return f"Stack {stack} no longer has a TTL."
    if expiry["State"] == "suspended":
        return f"The TTL of stack {stack} is suspended since a restore."
    if expiry["State"] == "expired":
        return f"Stack {stack} has expired."
    return f"Stack {stack} expires at {format_expiry(expiry)}, with its volumes."


class TtlPlan:
    """What one `swarmd up` does to the TTL of its stack."""

    def __init__(
        self, client: Client, stack: str, requested: int | None, *, is_deployed: bool
    ) -> None:
        self._client = client
        self._stack = stack
        self._old_expiry = fetch_expiries(client).get(stack)
        #: The requested TTL in nanoseconds, 0 for a permanent stack, or None to keep the current
        #: one.
        self._requested = requested
        #: Whether the stack will have a TTL.  A stack that was removed loses its old TTL when it is
        #: deployed again without `--ttl`.
        self._expires = bool(requested)
        if requested is None:
            self._expires = bool(self._old_expiry and is_deployed)
        self._is_relevant = bool(requested or self._old_expiry)

    @property
    def terms(self) -> list[str]:
        """The options for the deployment's header: "expiring" if the stack will have a TTL."""
        return ["expiring"] if self._expires else []

    @property
    def is_change(self) -> bool:
        """Whether this deployment does more than renew a running TTL."""
        if self._old_expiry is None or self._requested is None:
            return bool(self._requested)
        return (self._old_expiry["TTL"], self._old_expiry["State"]) != (self._requested, "running")

    def check(self, *, is_take_over: bool) -> None:
        """Raise if the TTL would be refused, and print the planned change.  Nothing changes yet."""
        if not self._is_relevant:
            return
        if is_take_over and self._requested != 0:
            raise InvalidArgumentError("data that is taken over must not expire: use --ttl none")
        send_ttl(self._client, self._stack, self._requested, is_dry_run=True)
        if self._requested:
            duration = lifetime_text(self._requested)
            click.echo(f"  it is deleted with its volumes {duration} after its last `up`")
        elif not self._expires:
            click.echo("  it loses its TTL, and becomes permanent")

    def start(self) -> None:
        """Set the TTL.  Call this before uploading any files, since an upload may create a volume."""
        if self._is_relevant:
            send_ttl(self._client, self._stack, self._requested)

    def finish(self) -> None:
        """Let the TTL count from the end of the deployment, and print when it ends."""
        if self._is_relevant:
            retry(lambda: send_ttl(self._client, self._stack, None))
            expiries = retry(lambda: fetch_expiries(self._client))
            click.echo(_describe(self._stack, expiries.get(self._stack)))
