"""`swarmd node logs`: prints the log of a node's daemon.  `--follow` polls once a second."""

import json
import math
import re
from collections.abc import Iterable, Iterator, Mapping
from datetime import UTC, datetime

import click
lazy import msgspec

from swarmd.cli.command import Session, command, switch
from swarmd.cli.flags import parse
from swarmd.client.http import Client, Json, path
from swarmd.client.polling import poll
from swarmd.errors import (
    ErrorCode,
    InvalidArgumentError,
    PreconditionError,
    SwarmError,
    UnavailableError,
)
from swarmd.lib.printable import one_line
lazy from swarmd.config import DaemonConfig
lazy from swarmd.health.doctor import log_files

SELF = "self"
_POLL_INTERVAL_S = 1.0
_NANOS_PER_SECOND = 10**9


@command("logs", "[NODE]", count=(0, 1))
@switch("-f", "--follow", text="Follow log output, also across restarts")
@click.option("--since", default="", help=f"Show logs since a time, {parse.MOMENTS}")
@click.option("-n", "--tail", default="all", help="Number of entries to show from the end")
def logs(session: Session, args: list[str], *, follow: bool, since: str, tail: str) -> None:
    """Show the log of a node's swarmd, by default of this one.

    Any manager can ask any node, also without a leader.  The log includes earlier runs of the
    daemon.  On the node itself, root can read it while the daemon does not run.
    """
    if not re.fullmatch("all|[0-9]{1,9}", tail):
        raise InvalidArgumentError(f"invalid --tail {tail}: use a whole number, or all")
    client = session.client
    node = args[0] if args else SELF
    count = tail.lstrip("0")  # empty for `--tail 0`
    query = {"since": parse.moment("since", since)} if since else {}
    # With `--tail 0`, one entry is still fetched, to learn where following starts.
    page = fetch(client, node, query if tail == "all" else {**query, "tail": count or "1"})
    if note := page.get("Note"):
        click.echo(note, err=True)
    entries = page["Entries"]
    _print(lines(entries if count else ()))
    if follow:
        _follow(client, node, query, entries[-1]["Number"] if entries else 0)


def _follow(client: Client, node: str, query: Mapping[str, str], last_number: int) -> None:
    def fetch_next() -> Json:
        return fetch(client, node, {"after": str(last_number)} if last_number else query)

    for page in poll(
        fetch_next,
        interval_s=_POLL_INTERVAL_S,
        max_outage_s=math.inf,
        on_outage=lambda error: click.echo(one_line(f"Waiting for the node. {error}"), err=True),
    ):
        entries = page["Entries"]
        _print(lines(entries, last_number))
        last_number = entries[-1]["Number"] if entries else last_number


def _print(text: Iterable[str]) -> None:
    click.echo("".join(text), nl=False)


def fetch(client: Client, node: str, query: Mapping[str, str]) -> Json:
    """Fetch a node's log from the API.

    If this host's daemon is down, read its files instead, and return only `Entries` and a `Note`.
    """
    try:
        return client.get(path("swarmd", "nodes", node, "logs"), query)
    except SwarmError as error:
        if node == SELF and is_away(client, error) and (page := _read_from_files(query)):
            return page
        raise


def is_away(client: Client, error: SwarmError) -> bool:
    """Whether the error means that no daemon runs on this host."""
    is_refused = error.code is ErrorCode.NOT_RUNNING
    return client.host.startswith("unix://") and (is_refused or isinstance(error, UnavailableError))


def _read_from_files(query: Mapping[str, str]) -> Json | None:
    """Read the log from the default state directory, or return None if that has none."""
    state_dir = DaemonConfig().state_dir
    try:
        if not log_files.read(state_dir, tail=1):
            return None
        entries = log_files.read(
            state_dir,
            after=int(query.get("after", 0)),
            since=int(min(float(query.get("since", 0)), _NANOS_PER_SECOND**2) * _NANOS_PER_SECOND),
            tail=int(query["tail"]) if "tail" in query else None,
        )
    except PermissionError as error:
        raise PreconditionError(
            "swarmd does not answer, and only root can read its files: sudo swarmd node logs"
        ) from error
    note = f"swarmd does not answer. This is the log that it left in {state_dir}."
    return {"Entries": json.loads(msgspec.json.encode(entries)), "Note": note}


def lines(entries: Iterable[Json], last: int = 0) -> Iterator[str]:
    """Yield the entries as printable lines.  `last` is the number of the entry before them."""
    for entry in entries:
        if last and (lost := entry["Number"] - last - 1) > 0:
            yield f"({lost} lost here: the disk was full or slow, or the log grew too fast)\n"
        last = entry["Number"]
        fields = "".join(f" {key}={value}" for key, value in entry["Fields"].items())
        level = entry["Level"].upper()
        yield one_line(f"{_format_time(entry['TimeNano'])} {level} {entry['Event']}{fields}") + "\n"
        if entry["Traceback"]:  # indented, so that no line of it looks like an entry
            yield from (f"    {one_line(line)}\n" for line in entry["Traceback"].split("\n"))


def _format_time(at_ns: int) -> str:
    seconds, nanos = divmod(min(max(at_ns, 0), 1 << 63), _NANOS_PER_SECOND)
    return f"{datetime.fromtimestamp(seconds, UTC):%Y-%m-%dT%H:%M:%S}.{nanos // 10**6:03}Z"
