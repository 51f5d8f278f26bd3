"""Wait until a service runs, and show how far it is.

On a terminal the lines are redrawn in place.  Elsewhere a line is printed only when it changes.
"""

import os
import sys
import time
from collections.abc import Sequence

import click

from swarmd.cli.format.progress import Line, Progress, given_up, progress, run_of, run_progress
from swarmd.cli.format.tables import Json
from swarmd.client.http import Client, filters, path
from swarmd.errors import PreconditionError
from swarmd.lib.printable import one_line

_POLL_S = 0.1
#: Of a terminal that does not say how wide it is.
_UNKNOWN_COLUMNS = 80


def wait_on_service(
    client: Client,
    service_id: str,
    *,
    is_quiet: bool,
    is_rollback: bool = False,
    run: int | None = None,
) -> None:
    """Return when the service has converged; at Ctrl-C, say how to go on watching, and return.

    With `run`, wait for that run of a job, even if a later one begins.

    Raises:
        PreconditionError: the update or the rollback was paused, or the update was rolled back and
            nobody had asked for that (`is_rollback`).  Docker's client calls the latter a success.
    """
    display = Display(is_quiet=is_quiet)
    try:
        while not (now := _step(client, service_id, display, run)).is_done:
            time.sleep(_POLL_S)
    except KeyboardInterrupt:
        display.message("Operation continuing in background.")
        display.message(f"Use `swarmd service ps {service_id}` to check progress.")
        return
    if now.is_rolled_back and not is_rollback:
        name = client.get(path("services", service_id))["Spec"]["Name"]
        raise PreconditionError(
            "the update failed and was rolled back: the service runs as before. To see why: "
            f"swarmd service ps {name}"
        )


def _step(client: Client, service_id: str, display: "Display", run: int | None) -> Progress:
    service = client.get(path("services", service_id))
    if service.get("JobStatus", {}).get("AwaitsRun"):
        return Progress((), is_done=True)
    own = {"service": [service["ID"]]}
    if run is None or run == run_of(service.get("JobStatus")):
        tasks = client.list("/tasks", filters({**own, "_up-to-date": ["true"]}))
        now = progress(service, tasks, client.list("/nodes"))
        if lost := given_up(service, tasks):
            _check_replaced(service, lost, client.list("/tasks", filters(own)))
    else:
        now = run_progress(service, client.list("/tasks", filters(own)), run)
    if now.error:
        raise PreconditionError(now.error)
    display.show(now.lines)
    if now.notice:
        display.message(one_line(now.notice))
    elif now.is_done:
        is_job = "JobStatus" in service
        display.show(
            (*now.lines, Line("verify", f"Service {service_id} converged")) if not is_job else ()
        )
        if is_job:
            display.message("job complete")
    return now


def _check_replaced(service: Json, lost: Sequence[Json], tasks: Sequence[Json]) -> None:
    """Raise unless tasks of another spec have followed these, so that an update is still to begin."""
    if {task["ID"] for task in given_up(service, tasks)} == {task["ID"] for task in lost}:
        name, error = service["Spec"]["Name"], lost[0]["Status"].get("Err", "no error was reported")
        raise PreconditionError(
            f"a task of {name} failed, and its restart policy allows no other: {one_line(error)}. "
            f"To see more: swarmd service ps {name}"
        )


class Display:
    """Named lines on standard output."""

    def __init__(self, *, is_quiet: bool) -> None:
        self._is_quiet = is_quiet
        self._is_terminal = sys.stdout.isatty()
        #: name → text, in the order of appearance
        self._shown: dict[str, str] = {}

    def show(self, lines: Sequence[Line]) -> None:
        """Bring the display up to date."""
        changed = [line for line in lines if self._shown.get(line.name) != line.text]
        drawn = len(self._shown)
        self._shown |= {line.name: line.text for line in changed}
        if self._is_quiet or not changed:
            return
        if not self._is_terminal:
            click.echo("".join(f"{str(line).rstrip()}\n" for line in changed), nl=False)
            return
        # A line that wrapped would be two, and the next drawing would start one too low.
        columns = os.get_terminal_size(sys.stdout.fileno()).columns or _UNKNOWN_COLUMNS
        width = max(columns - 1, 20)
        up = f"\x1b[{drawn}A" if drawn else ""
        lines_now = (f"{name}: {text}"[:width] for name, text in self._shown.items())
        text = "".join(f"\r\x1b[2K{line}\n" for line in lines_now)
        click.echo(up + text, nl=False, color=True)

    def message(self, text: str) -> None:
        """Print a line below the others, unless the display is quiet."""
        if not self._is_quiet:
            click.echo(text)
