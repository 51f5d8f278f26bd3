"""Dry runs: a command runs unchanged, with a client that only plans its writes.

The leader answers each request as if the earlier ones had been applied (`POST /swarmd/plan`).  The
command behaves as usual, and nothing changes.
"""

import contextlib
import io
import json
import os
import sys
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence

import click

from swarmd.cli.client import ApiError, Client, Response, path
from swarmd.cli.command import Session
from swarmd.cli.format.tables import Json
from swarmd.cli.plan.differences import Line, told
from swarmd.errors import SwarmError

#: Exit status of a plan that changes something.
CHANGES = 2

#: Whose objects the writes before may have changed; all else is asked as ever.
_PLANNED_NOUNS = frozenset({"services", "secrets", "configs", "nodes"})


class PlannedClient(Client):
    """A client for dry runs: it records writes, and the daemon answers as if they were applied."""

    def __init__(self, host: str) -> None:
        super().__init__(host)
        self._written: list[Json] = []
        self._seed = os.urandom(12).hex()

    @property
    def has_written(self) -> bool:
        """Whether any write was recorded."""
        return bool(self._written)

    def call(
        self,
        method: str,
        path: str,
        query: Mapping[str, str] | None = None,
        headers: Mapping[str, str] | None = None,
        body: object = None,
    ) -> Response:
        """As `Client.call`; a refused write is forgotten, as it changes nothing."""
        is_write = method not in ("GET", "HEAD")
        noun = path.split("/")[1]
        if not is_write and not (self._written and noun in _PLANNED_NOUNS):
            return super().call(method, path, query, headers, body)
        asked = {
            "Method": method,
            "Path": path,
            "Query": query or {},
            "Headers": headers or {},
            **({} if body is None else {"Body": body}),
        }
        if path == "/networks/create":
            self._check_engine(body)
        answer = self._plan([*self._written, asked], {"answers": "1"})["Answers"][-1]
        if answer["Status"] >= 400:
            raise ApiError(answer["Status"], answer["Body"]["message"])
        if is_write:
            self._written.append(asked)
        return JsonResponse(answer)

    def _check_engine(self, body: object) -> None:
        """The leader does not know the networks of this host's engine, whose names are taken too."""
        name = body["Name"] if isinstance(body, dict) else ""
        if any(network["Name"] == name for network in self.list("/networks")):
            raise ApiError(409, f"network with name {name} already exists")

    def outcome(self) -> Json:
        """The daemon's forecast for all recorded writes."""
        return self._plan(self._written, {})

    def whatif(self, query: Mapping[str, str]) -> Json:
        """Where tasks would run after all recorded writes and the changes in `query`."""
        body = {"Requests": self._written, "Seed": self._seed} if self._written else None
        answer = super().call("POST" if body else "GET", "/swarmd/whatif", query, body=body)
        found: Json = json.loads(answer.read())
        return found

    def save(self, stack: str, files: Sequence[Json]) -> Json:
        """As `outcome`, and the cluster keeps the plan.  If it cannot, a warning says why."""
        body = {"Requests": self._written, "Seed": self._seed, "Files": files}
        try:
            answer = super().call("POST", path("swarmd", "stacks", stack, "plan"), body=body)
        except ApiError as error:
            reason = "this swarmd is too old" if error.is_not_found else error.message
            click.echo(f"The plan was not saved: {reason}", err=True)
            return self.outcome()
        found: Json = json.loads(answer.read())
        return found

    def _plan(self, requests: list[Json], query: Mapping[str, str]) -> Json:
        answer = super().call(
            "POST", "/swarmd/plan", query, body={"Requests": requests, "Seed": self._seed}
        )
        found: Json = json.loads(answer.read())
        return found


class JsonResponse(Response):
    """An answer that came as a part of another."""

    def __init__(self, answer: Json) -> None:
        self.status = answer["Status"]
        self.headers = {}
        self._body = answer["Body"]

    def chunks(self) -> Iterator[bytes]:
        """The body, at once."""
        yield b"" if self._body is None else json.dumps(self._body).encode()


def plan(session: Session, command: Callable[[Session], object], *, is_json: bool) -> int:
    """Print what `command` would do.  The returned exit status says whether anything would change."""
    return show(record(session, command, is_json=is_json).outcome(), is_json=is_json)


def record(
    session: Session, command: Callable[[Session], object], *, is_json: bool
) -> PlannedClient:
    """Run `command` with a client that records its writes, and return that client.

    The command's progress output is hidden; its warnings are shown.  If it raises, the plan up to
    that point is printed first.
    """
    client = PlannedClient(session.client.host)
    try:
        with contextlib.redirect_stdout(io.StringIO()):
            command(Session(client.host, client))
    except SwarmError:
        if client.has_written and not is_json and (found := client.outcome())["Differences"]:
            click.echo("These changes would be made before the error below:\n")
            show(found, is_json=False)
        raise
    return client


def show(found: Json, *, is_json: bool) -> int:
    """Print a forecast, and return the exit status for it."""
    if is_json:
        click.echo(json.dumps(found["Differences"], indent=4, ensure_ascii=False))
    else:
        print_lines(told(found["Differences"], is_exact=found["IsExact"]))
    return CHANGES if any(one["Action"] for one in found["Differences"]) else 0


def print_lines(lines: Iterable[Line]) -> None:
    """Print the lines, in colour on a terminal."""
    is_coloured = sys.stdout.isatty() and not os.environ.get("NO_COLOR")
    for text, colour in lines:
        click.echo(click.style(text, fg=colour) if colour and is_coloured else text)
