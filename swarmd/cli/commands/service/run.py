"""`swarmd service run` and `runs`: run a job now, and list its recent runs."""

import shlex

import click

from swarmd.cli.command import Session, command, switch
from swarmd.cli.commands.service.manage import post_update, show_warnings
from swarmd.cli.format.tables import Json, age, capitalized, short_id, table, utc_now
from swarmd.cli.format.tasks import Names
from swarmd.client.http import ApiError, Client, filters, path
from swarmd.client.polling import retry
from swarmd.errors import PreconditionError
from swarmd.lib.printable import one_line
lazy from swarmd.cli.commands.service.spec import JOB_MODES
lazy from swarmd.cli.format.progress import run_of
lazy from swarmd.cli.wait import wait_on_service


@command("run", "JOB [-- ARG...]", count=(1, None))
@switch("-d", "--detach", text="Exit immediately instead of waiting for the job to complete")
@switch("-q", "--quiet", text="Suppress progress output")
def run(session: Session, args: list[str], *, detach: bool, quiet: bool) -> None:
    """Run a job now.

    ARGs replace what follows the image in `service create`, for this run only.  An active run is
    stopped first, unless the job has --concurrency allow.  The job's schedule does not change.
    """
    client = session.client
    reference = args[0]
    service = client.get(path("services", reference))
    if not any(mode in service["Spec"]["Mode"] for mode in JOB_MODES):
        raise PreconditionError(
            f"service {reference} is not a job: `swarmd service update --force {reference}` "
            "replaces its tasks. The new ones get empty anonymous volumes"
        )
    _start(client, service, args[1:])
    click.echo(reference)
    if not detach:
        started_job = retry(lambda: client.get(path("services", reference)))
        started_run = run_of(started_job.get("JobStatus"))
        wait_on_service(client, reference, is_quiet=quiet, run=started_run)


def _start(client: Client, service: Json, args: list[str]) -> None:
    """Start a run.  Docker's swarm gets a forced update instead, which replaces the rollback spec."""
    try:
        client.post(path("swarmd", "services", service["ID"], "run"), {"Args": args})
    except ApiError as error:
        if args or not error.is_not_found:
            raise
        template = service["Spec"]["TaskTemplate"]
        template["ForceUpdate"] = template.get("ForceUpdate", 0) + 1
        answer = post_update(client, service, service["Spec"], {"registryAuthFrom": "spec"})
        show_warnings(answer, "")


@command("runs", "JOB", count=(1, 1))
def runs(session: Session, args: list[str]) -> None:
    """List the recent runs of a job, with a line for each task.

    `swarmd service logs TASK` shows a task's output.  The swarm's --task-history-limit sets how
    many are kept.
    """
    client = session.client
    service = client.get(path("services", args[0]))
    if "JobStatus" not in service:
        raise PreconditionError(
            f"service {args[0]} is not a job: `swarmd service ps {args[0]}` lists its tasks"
        )
    tasks = client.list("/tasks", filters({"service": [service["ID"]]}))
    tasks = sorted(tasks, key=lambda task: (run_of(task), task["CreatedAt"]), reverse=True)
    names = Names(client)
    now = utc_now()
    headings = ["RUN", "TASK", "NODE", "CREATED", "STATE", "EXIT CODE", "ARGS"]
    click.echo(table([headings, *(_row(task, names, now) for task in tasks)]), nl=False)


def _row(task: Json, names: Names, now: float) -> list[str]:
    state = task["Status"]["State"]
    container = task["Status"].get("ContainerStatus")
    has_exited = container and state in ("complete", "failed", "shutdown")
    return [
        str(run_of(task)),
        short_id(task["ID"]),
        names.node(task.get("NodeID", "")),
        age(task["CreatedAt"], now),
        capitalized(state),
        str(container.get("ExitCode", 0)) if has_exited else "",
        one_line(shlex.join(task["Spec"]["ContainerSpec"].get("Args") or ())),
    ]
