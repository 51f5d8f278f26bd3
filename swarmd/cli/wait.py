"""Waits until a service runs, and shows its progress.

The leader decides whether the service has converged (`stacks.convergence`), and its answer is
called the *verdict* here.  `format.progress` draws the tasks, and counts the tasks of a job's run.
That module decides on convergence only if there is no verdict: with Docker.
"""

from collections.abc import Mapping, Sequence
from dataclasses import replace

from swarmd.cli.board import Board
from swarmd.cli.format.progress import Line, Progress, given_up, progress, run_of, run_progress
from swarmd.cli.format.tables import Json
from swarmd.cli.warning_log import WarningLog
from swarmd.client.http import Client, filters, path
from swarmd.client.polling import poll
from swarmd.errors import PreconditionError
from swarmd.lib.printable import one_line


def wait_on_service(
    client: Client,
    service_id: str,
    *,
    is_quiet: bool,
    is_rollback: bool = False,
    run: int | None = None,
    is_release: bool = False,
) -> None:
    """Return when the service has converged.  On Ctrl-C, say how to keep watching, and re-raise.

    With `run`, wait for that run of a job, even if a later one begins.  With `is_release`, fail if
    another client supersedes this version meanwhile.

    Raises:
        PreconditionError: its tasks fail, the update or the rollback was paused, or the update
            was rolled back without `is_rollback`.  Docker's client treats a rollback as success.
    """
    display = Display(is_quiet=is_quiet)
    advice = f"Operation continuing in background.\nUse `swarmd service ps {service_id}` to check progress."
    verdict_query: dict[str, str] = {}

    def fetch() -> tuple[Json, Progress]:
        # Fetch the verdict before the tasks.  Otherwise the last drawing could show tasks that
        # still start, although the verdict says that they run.
        verdict = _fetch_verdict(client, service_id, verdict_query) if run is None else None
        service_and_progress = _fetch_progress(client, service_id, run, verdict)
        if is_release and verdict:
            verdict_query["since"] = str(verdict["Version"])
        return service_and_progress

    try:
        for service, current_progress in poll(fetch, advice=advice):
            display.warn(service["Spec"]["Name"], current_progress.warnings)
            _show(display, service_id, current_progress, is_job="JobStatus" in service)
            if current_progress.is_done:
                break
    except KeyboardInterrupt:
        display.message(advice)
        raise
    if current_progress.is_rolled_back and not is_rollback:
        raise PreconditionError(
            "the update failed and was rolled back: the service runs as before. To see why: "
            f"swarmd service ps {service['Spec']['Name']}"
        )


def _fetch_progress(
    client: Client, service_id: str, run: int | None, verdict: Json | None
) -> tuple[Json, Progress]:
    service = client.get(path("services", service_id))
    if service.get("JobStatus", {}).get("AwaitsRun"):
        return service, Progress((), is_done=True)
    service_filter = {"service": [service["ID"]]}
    if run is not None and run != run_of(service.get("JobStatus")):
        tasks = client.list("/tasks", filters(service_filter))
        return service, _add_run_warnings(run_progress(service, tasks, run), tasks, run)
    tasks = client.list("/tasks", filters({**service_filter, "_up-to-date": ["true"]}))
    task_progress = progress(service, tasks, client.list("/nodes"))
    if verdict and "JobStatus" not in service:
        final_progress = _apply_verdict(task_progress, verdict, service["Spec"]["Name"])
        return service, replace(final_progress, warnings=tuple(verdict.get("EngineWarnings", ())))
    if failed_tasks := given_up(service, tasks):
        _raise_unless_replaced(
            service, failed_tasks, client.list("/tasks", filters(service_filter))
        )
    if "JobStatus" in service:
        task_progress = _add_run_warnings(task_progress, tasks, run_of(service["JobStatus"]))
    return service, task_progress


def _add_run_warnings(task_progress: Progress, tasks: Sequence[Json], run: int) -> Progress:
    """Take the warnings of a job's run from its tasks, which may have ended since the verdict."""
    statuses = (task["Status"] for task in tasks if run_of(task) == run)
    texts = {text for status in statuses for text in status.get("Warnings", ())}
    return replace(task_progress, warnings=tuple(sorted(texts)))


def _fetch_verdict(client: Client, service_id: str, query: Mapping[str, str]) -> Json | None:
    """Fetch the leader's verdict, or return None if the daemon is Docker's."""
    return client.find(path("swarmd", "services", service_id, "progress"), query)


def _apply_verdict(task_progress: Progress, verdict: Json, name: str) -> Progress:
    """Take the lines from the tasks' progress, and the outcome from the leader's verdict.

    If `task_progress` has a notice or an error, that text is preferred, because it is Docker's.
    """
    text = one_line(verdict["Text"])
    if verdict.get("IsSuperseded"):
        error = f"this version was superseded by a later change of {name}. To see it: swarmd history {name}"
        return Progress(task_progress.lines, is_done=False, error=error)
    match verdict["State"]:
        case "done":
            return Progress(
                task_progress.lines, is_done=True, is_rolled_back=verdict["IsRolledBack"]
            )
        case "waiting":
            return Progress(
                task_progress.lines, is_done=True, notice=task_progress.notice or f"{name}: {text}"
            )
        case "failed":
            error = f"{name} failed: {text}. To see more: swarmd service ps {name}"
            return Progress(task_progress.lines, is_done=False, error=task_progress.error or error)
        case _:
            return Progress(task_progress.lines, is_done=False)


def _show(display: Display, service_id: str, current: Progress, *, is_job: bool) -> None:
    """Display the progress.  Raises PreconditionError if the wait has failed."""
    if current.error:
        raise PreconditionError(current.error)
    display.show(current.lines)
    if current.notice:
        display.message(one_line(current.notice))
    elif current.is_done and not is_job:
        display.message(f"verify: Service {service_id} converged")
    elif current.is_done and current.lines:  # A job that has not run yet has no lines.
        display.message("job complete")


def _raise_unless_replaced(
    service: Json, failed_tasks: Sequence[Json], tasks: Sequence[Json]
) -> None:
    """Raise PreconditionError for tasks that have failed and will not be restarted.

    `failed_tasks` were found among the up-to-date tasks, while `tasks` has those of all specs.  If
    the result differs for `tasks`, tasks of another spec have followed, so an update is still due.
    """
    if {task["ID"] for task in given_up(service, tasks)} == {task["ID"] for task in failed_tasks}:
        name = service["Spec"]["Name"]
        error = failed_tasks[0]["Status"].get("Err", "no error was reported")
        raise PreconditionError(
            f"a task of {name} failed, and its restart policy allows no other: {one_line(error)}. "
            f"To see more: swarmd service ps {name}"
        )


class Display:
    """Displays progress as Docker's client does: each line has a name, and stays once shown."""

    def __init__(self, *, is_quiet: bool) -> None:
        self._board = Board(is_quiet=is_quiet)
        self._lines: dict[str, str] = {}
        self._warnings = WarningLog()

    def show(self, lines: Sequence[Line]) -> None:
        """Bring the display up to date."""
        self._lines = self._lines | {line.name: str(line).rstrip() for line in lines}
        self._board.show(self._lines)

    def warn(self, service: str, warnings: Sequence[str]) -> None:
        """Print those of the engines' warnings that are new."""
        self._warnings.print_new(self._board, service, warnings)

    def message(self, text: str) -> None:
        """Print a line below the others, unless the display is quiet.  Later lines go below it."""
        self._board.finish(self._lines, text)
        self._lines = {}
