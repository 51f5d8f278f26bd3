"""Waits until a stack's deployment has ended, and shows one line for each service that changes.

The leader reports each service's state (`stacks.progress`).  An *atomic* deployment is one that the
leader rolls back if it fails; `_Wait._atomic_state` lists its states.  A failure is printed to
standard error, with the failed task's last log lines and a command to run next.  The log of a
service's first crash is printed there too, even if the service recovers.
"""

import math
import re
from collections.abc import Callable, Collection, Sequence
from functools import partial
from typing import NamedTuple

import click

from swarmd.cli.board import Board
from swarmd.cli.command import SeveralError
from swarmd.cli.format.tables import Json
from swarmd.cli.warning_log import WarningLog
from swarmd.client.http import Client, path
from swarmd.client.polling import Deadline, poll, retry
from swarmd.client.services import is_scheduled
from swarmd.client.undo import list_ways_back
from swarmd.deploy.revision import Deployment, fetch_progress
from swarmd.deploy.wording import FileNames
from swarmd.errors import PreconditionError, SwarmError
from swarmd.lib.advice import NextStep
from swarmd.lib.golang import duration_text
from swarmd.lib.printable import one_line
from swarmd.model.deployment.rollout import PREPARING
lazy from swarmd.cli.commands.service.logs import frames
lazy from swarmd.cli.wait import wait_on_service

_LOG_LINES = 10
_LOG_CHARS = 300
_LOG_TIMEOUT_S = 5.0
#: The pause between long polls, which the leader answers only when something has changed.
_LONG_POLL_PAUSE_S = 0.02
_COLOUR = re.compile(r"\x1b\[[0-9;]*m")
#: Matches the start of a progress text that has a count of tasks: a word, a comma, and `2/3`.
_COUNT = re.compile(r"\w+, \d+/\d+ ")
_FAILED_STATES = ("recovering", "failed")
#: The states of an atomic deployment in which the leader has yet to decide its outcome.
_UNDECIDED_STATES = ("sending", "watched", "failed")


def wait_for(  # noqa: PLR0913 - options, by keyword
    client: Client,
    sent: Deployment,
    *,
    is_quiet: bool,
    timeout: int = 0,
    is_start_enough: bool = False,
    on_started: Callable[[], None] | None = None,
    is_brief: bool = False,
    warnings: WarningLog | None = None,
) -> None:
    """Return when the deployment has succeeded; `timeout` is in nanoseconds, 0 for none.

    With `is_start_enough`, it returns once all new tasks run, while the leader still watches them.
    Otherwise it calls `on_started` at that point, unless the deployment has already ended.  That
    function may print.  With `is_brief`, services have their names from the Compose file, and a
    line never returns to an earlier stage.  A command that waits twice passes the same `warnings`.

    Raises:
        PreconditionError: it has failed; the message is the whole report.
    """
    progress = retry(
        lambda: fetch_progress(client, sent.stack), advice=_describe_continuation(sent.stack)
    )
    if progress is None:
        _wait_for_each(client, sent.service_ids, is_quiet=is_quiet)
        return
    waiter = _Wait(
        client,
        sent,
        is_quiet=is_quiet,
        timeout=timeout,
        is_start_enough=is_start_enough,
    )
    if warnings:
        waiter.warnings = warnings
    if is_brief:
        waiter.names = FileNames(sent.stack, {service["Name"] for service in progress["Services"]})
    try:
        waiter.run(on_started)
    except KeyboardInterrupt:
        click.echo(waiter.goes_on(), err=True)
        raise


def _describe_continuation(stack: str, *, is_watched: bool = False) -> str:
    undo = ", and the leader takes it back if it fails before it may have migrated data"
    watch = undo if is_watched else ""
    return f"The deployment goes on{watch}. To see how far it is: swarmd stack ps {stack}"


def _wait_for_each(client: Client, service_ids: Sequence[str], *, is_quiet: bool) -> None:
    """Wait as the docker CLI does, for one service after the other."""
    problems: list[str] = []
    for service_id in service_ids:
        try:
            if not is_scheduled(retry(partial(client.get, path("services", service_id)))["Spec"]):
                wait_on_service(client, service_id, is_quiet=is_quiet)
        except SwarmError as error:
            problems.append(f"{service_id}: {error}")
    if problems:
        raise SeveralError(problems)


class _Failure(NamedTuple):
    """A service's state at its failure, and the end of the failed task's log."""

    service: Json
    log_tail: list[str]


class _Wait:
    """Follows one deployment through the leader's progress reports, until it has ended."""

    def __init__(
        self,
        client: Client,
        sent: Deployment,
        *,
        is_quiet: bool,
        timeout: int,
        is_start_enough: bool,
    ) -> None:
        self._client = client
        self._deployment = sent
        self._timeout = timeout
        self._is_start_enough = is_start_enough
        self._deadline = Deadline(timeout / 1e9 or math.inf)
        self._revision = sent.revision
        self._services: list[Json] = []
        changed = sent.revision["Changed"] if sent.revision else ()
        #: The ids of the services that get a line: those that changed, or were ever seen
        #: unfinished.
        self._shown_ids = {service["ID"] for service in changed}
        self._changed_names = {item["Name"] for item in changed if item["Kind"] == "service"}
        #: The names of the deployment's services whose unwanted containers have not stopped yet.
        self._stopping_names: list[str] = []
        #: The failures by service id.
        self._failures: dict[str, _Failure] = {}
        #: The revision that is awaited, even if an earlier command has made it.
        self._awaited_revision = ""
        #: The names of the awaited services.
        self._awaited_names = {
            member["Name"] for member in changed if member["ID"] in sent.service_ids
        }
        #: The awaited services that another client has changed since.
        self._superseded_names: list[str] = []
        #: The state index in the leader's last answer.  The leader delays the next answer until its
        #: state has a newer index.
        self._index = ""
        #: The ids of the services whose first crash is still to be shown.
        self._awaiting_crash_log = set(() if is_quiet else sent.service_ids)
        #: The last revision in which the failed services worked, if the leader has named one.
        self._last_good_revision = 0
        self._board = Board(is_quiet=is_quiet)
        #: Translates to the Compose file's names.  If it is None, the swarm's names are shown.
        self.names: FileNames | None = None
        self.warnings = WarningLog()
        #: For each service's id, the texts that it has had while working.  The last is current.
        self._text_histories: dict[str, list[str]] = {}

    def run(self, on_started: Callable[[], None] | None) -> None:
        self._poll(self._has_ended, on_started)
        if self._atomic_state() in ("undone", "stuck"):
            self._follow_rollback()
        elif self._atomic_state() == "kept":
            self._follow_partial_rollback()
        elif self._atomic_state() == "superseded":
            self._fail(f"{self._title()} was superseded by a later deployment or removal.")
        elif self._superseded_names:
            names = ", ".join(self._superseded_names)
            self._fail(f"{self._title()} was superseded by a later change of {names}.")
        elif self._failures:
            self._fail(f"{self._title()} failed.", self._list_rollback_steps())
        elif stopped := self._list_interrupted():
            self._fail(
                f"{self._title()} is unfinished, because somebody has stopped {', '.join(stopped)}."
            )
        elif not self._is_settled():
            self._fail(
                f"{self._title()} goes on, but --timeout {duration_text(self._timeout)} has passed."
            )
        self._board.finish(self._format_lines(), self._summary(self._describe_success()))
        _echo_error(
            [
                self._reword(f"{service['Name']}: {service['Warning']}")
                for service in self._services
                if service.get("Warning")
            ]
        )

    def goes_on(self) -> str:
        """Return the message for a command that ends before the deployment does."""
        return _describe_continuation(
            self._deployment.stack, is_watched=self._atomic_state() in _UNDECIDED_STATES
        )

    # ---- polling

    def _poll(
        self, has_ended: Callable[[], bool], on_started: Callable[[], None] | None = None
    ) -> None:
        self._index = ""
        self._text_histories = {}
        for _ in poll(self._refresh, interval_s=_LONG_POLL_PAUSE_S, advice=self.goes_on()):
            self._print_engine_warnings()
            if has_ended():
                return
            if on_started and self._is_only_watching():
                self._board.show(self._format_lines())
                self._board.make_room()
                on_started()
                on_started = None
                click.echo("The new tasks run.  Watching them for their monitor period.")
            self._explain_retries()
            self._board.show(self._format_lines())

    def _print_engine_warnings(self) -> None:
        for service in self._services:
            if service["ID"] in self._shown_ids and (texts := service.get("EngineWarnings")):
                self.warnings.print_new(self._board, self._reword(service["Name"]), texts)

    def _explain_retries(self) -> None:
        """Print the cause and the log of each service's first crash, while its task is retried."""
        for service in self._services:
            if service.get("Retry") and service["ID"] in self._awaiting_crash_log:
                self._awaiting_crash_log.remove(service["ID"])
                log = self._label_log(service, _fetch_log_tail(self._client, service["TaskID"]))
                self._board.make_room()
                _echo_error([self._reword(f"{service['Name']}: {service['Retry']}"), *log])

    def _is_only_watching(self) -> bool:
        """Whether all new tasks have started, and only their monitor period remains."""
        unfinished = [service for service in self._services if service["State"] != "done"]
        has_no_failure = not self._failures and self._atomic_state() in ("", "watched")
        return (
            bool(unfinished) and has_no_failure and all(row.get("HasStarted") for row in unfinished)
        )

    def _refresh(self) -> None:
        query = {"revision": str(self._revision["Number"])} if self._revision else {}
        if self._awaited_revision:
            query["since"] = self._awaited_revision
        if self._timeout:
            query["timeout"] = str(self._timeout)
        if self._index:
            query["after"] = self._index
        progress = self._client.get(
            path("swarmd", "stacks", self._deployment.stack, "progress"), query
        )
        self._revision = progress["Revision"]
        self._index = str(progress.get("Index", ""))
        self._last_good_revision = progress.get("WayBack", self._last_good_revision)
        services_by_id = {service["ID"]: service for service in progress["Services"]}
        self._services = [
            self._hide_setbacks(services_by_id[service_id])
            for service_id in self._deployment.service_ids
            if service_id in services_by_id
        ]
        self._shown_ids.update(
            service["ID"] for service in self._services if service["State"] != "done"
        )
        names = self._changed_names.union(service["Name"] for service in self._services)
        self._stopping_names = sorted(names.intersection(progress.get("Stopping", ())))
        self._awaited_names.update(
            row["Name"] for row in self._services if row["ID"] in self._shown_ids
        )
        self._awaited_revision = str(progress.get("Since", ""))
        self._superseded_names = [
            name for name in progress.get("Superseded", ()) if name in self._awaited_names
        ]
        # During a rollback the answers describe that rollback, so no new failure is recorded.
        is_rolling_back = self._atomic_state() in ("undone", "stuck") or self._list_undone()
        for status in self._services:
            earlier_failure = self._failures.get(status["ID"])
            if status["State"] in _FAILED_STATES and not (
                is_rolling_back or self._is_superseded(status)
            ):
                log_tail = (
                    earlier_failure.log_tail
                    if earlier_failure
                    else _fetch_log_tail(self._client, status["TaskID"])
                )
                self._failures[status["ID"]] = _Failure(status, log_tail)
            elif self._atomic_state() in ("watched", "succeeded"):
                self._failures.pop(status["ID"], None)

    def _hide_setbacks(self, service: Json) -> Json:
        """Return the service with a progress text that never goes back to an earlier stage.

        In brief output, a crashing task would otherwise repeat the same stages at each restart.
        `_explain_retries` reports the crash once.
        """
        if self.names is None or service["State"] != "working":
            self._text_histories.pop(service["ID"], None)
            return service
        text = service["Text"]
        earlier_texts = self._text_histories.setdefault(service["ID"], [])
        is_repeated = (
            text in earlier_texts and _COUNT.match(text) and _COUNT.match(earlier_texts[-1])
        )
        if not earlier_texts or not (is_repeated or text in (PREPARING, earlier_texts[-1])):
            earlier_texts.append(text)
        return {**service, "Text": earlier_texts[-1]}

    def _is_superseded(self, service: Json) -> bool:
        """Whether another client has changed the service, so that its state no longer counts here."""
        has_ended = self._atomic_state() in ("", "succeeded", "superseded")
        return has_ended and service["Name"] in self._superseded_names

    def _atomic_state(self) -> str:
        """Return the state of an atomic deployment, or "" if the deployment is not atomic.

        While the outcome is open, the state is "sending", "watched" (the leader monitors the new
        tasks) or "failed" (a rollback is about to start).  The final states are "succeeded",
        "undone" (rolled back), "stuck" (could not be rolled back), "kept" (failed, but not fully
        rolled back, because a new image may have migrated data) and "superseded" (by a later
        change).
        """
        return str(((self._revision or {}).get("Atomic") or {}).get("State", ""))

    def _list_undone(self) -> list[str]:
        """Return the services that are rolled back although the rest of the deployment is kept."""
        return list(((self._revision or {}).get("Atomic") or {}).get("Undone", ()))

    def _is_settled(self) -> bool:
        """Whether no service is still changing.  In a partial rollback, only the undone ones count."""
        busy_names = {
            service["Name"]
            for service in self._services
            if service["State"] not in ("done", "waiting", "failed")
            and not (self._is_start_enough and service.get("HasStarted"))
        }.union(self._stopping_names)
        if undone := self._list_undone():
            return busy_names.isdisjoint(undone)
        return not busy_names

    def _is_late(self) -> bool:
        """Whether `--timeout` has passed."""
        return self._deadline.has_passed

    def _list_interrupted(self) -> list[str]:
        """Return the services that were stopped before their new version had worked."""
        waiting = (service for service in self._services if service["State"] == "waiting")
        return [service["Name"] for service in waiting if service.get("IsStopped")]

    def _has_ended(self) -> bool:
        if self._list_interrupted() and not self._failures and self._atomic_state() != "failed":
            return True
        if self._revision and self._atomic_state() == "watched":
            has_started = self._is_start_enough and self._is_settled() and not self._failures
            return "IsGuarded" in self._revision["Atomic"] and (has_started or self._is_late())
        if self._atomic_state() in _UNDECIDED_STATES:
            return False  # The leader decides the outcome, and enforces the timeout.
        if (
            self._atomic_state() not in ("", "succeeded")
            or self._superseded_names
            or self._is_late()
        ):
            return True
        is_recovering = any(service["State"] == "recovering" for service in self._services)
        return not is_recovering if self._failures else self._is_settled()

    def _follow_rollback(self) -> None:
        assert self._revision is not None
        outcome = self._revision["Outcome"]
        target_revision = self._revision["Atomic"]["To"]
        # The latest answer already shows the rollback, so keep the lines from before it.
        self._board.keep()
        _echo_error(self._format_failures())
        next_command = self._next_command()
        if self._atomic_state() == "stuck":
            raise PreconditionError(one_line(f"{self._title()} {outcome}.  {next_command}"))
        target = f"revision {target_revision}" if target_revision else "nothing: it was new"
        _echo_error(
            [f"{self._title()} {self._reword(outcome)}.  Taking the stack back to {target}."]
        )
        self._shown_ids = set()
        self._await_rollback()
        self._board.finish(self._format_lines(), "")
        is_back = self._is_settled() and target_revision
        if not target_revision:
            state = "was removed"
        elif is_back:
            state = f"is back at revision {target_revision}"
        else:
            state = f"is going back to revision {target_revision}"
        raise PreconditionError(
            one_line(f"Stack {self._deployment.stack} {state}.  {next_command}")
        )

    def _follow_partial_rollback(self) -> None:
        assert self._revision is not None
        sentences = [f"{self._title()} {self._revision['Outcome']}."]
        if undone := self._list_undone():
            self._await_rollback()
            target_revision = self._revision["Atomic"]["To"]
            verb = "Taken" if self._is_settled() else "Still going"
            sentences.append(f"{verb} back to revision {target_revision}: {', '.join(undone)}.")
        sentences.append("Correct the cause, and deploy again.")
        rollback = NextStep(
            "bring the former image back, if the new one has left the data as it was",
            ("swarmd", "stack", "rollback", self._deployment.stack),
            "otherwise that needs a backup of the data",
        )
        self._fail("  ".join(sentences), self._list_rollback_steps() or [rollback])

    def _list_rollback_steps(self) -> list[NextStep]:
        atomic = (self._revision or {}).get("Atomic") or {}
        revision = self._last_good_revision or atomic.get("To")
        steps = list_ways_back(self._client, self._deployment.stack, revision) if revision else []
        return [step._replace(cost=self._reword(step.cost)) for step in steps]

    def _await_rollback(self) -> None:
        self._deadline = Deadline(self._timeout / 1e9 or math.inf)
        self._poll(lambda: self._is_settled() or self._is_late())

    # ---- formatting

    def _reword(self, text: str) -> str:
        return self.names.reword(text) if self.names else text

    def _format_line(self, service: Json) -> str:
        longest_name = max((row["Name"] for row in (service, *self._services)), key=len)
        width = len(self._reword(longest_name))
        failed = f"failed: {service['Cause']}" if service["State"] in _FAILED_STATES else ""
        text = self._reword("; ".join(filter(None, (failed, service["Text"]))))
        return one_line(f"{self._reword(service['Name']):<{width}}  {text}")

    def _format_lines(self) -> dict[str, str]:
        """Return the lines for standard output, by service id."""
        reported = [
            service for service, _ in self._failures.values() if service["State"] == "failed"
        ]
        lines = {
            service["ID"]: self._format_line(service)
            for service in self._services
            if service["ID"] in self._shown_ids
            and service not in reported
            and not self._is_superseded(service)
        }
        if self._stopping_names:
            lines[""] = one_line(
                self._reword(f"Waiting for tasks of {', '.join(self._stopping_names)} to stop")
            )
        return lines

    def _format_failures(self) -> list[str]:
        lines = []
        for service, log in self._failures.values():
            lines += [self._format_line(service), *self._label_log(service, log)]
        return [one_line(line) for line in lines]

    def _label_log(self, service: Json, log: Sequence[str]) -> list[str]:
        name = service["Name"].removeprefix(f"{self._deployment.stack}_")
        return [f"    {name}.{service['Slot']} | {line}" for line in log]

    def _title(self) -> str:
        return f"Revision {self._revision['Number']}" if self._revision else "The deployment"

    def _describe_success(self) -> str:
        if waiting := [
            service["Name"] for service in self._services if service["State"] == "waiting"
        ]:
            return f"{self._title()} waits for your decision on {', '.join(waiting)}."
        if any(service["State"] == "working" for service in self._services):
            return (
                f"{self._title()} has started, and the leader still watches its tasks.  "
                f"More: swarmd stack ps {self._deployment.stack}"
            )
        if self._deployment.has_starts and not self._deployment.revision:
            return "Nothing else had to change."
        return (
            f"{self._title()} is deployed."
            if self._deployment.revision
            else "Nothing had to change."
        )

    def _summary(self, *sentences: str) -> str:
        count = sum(service["ID"] not in self._shown_ids for service in self._services)
        unchanged = f"{count} service{'' if count == 1 else 's'} unchanged." if count else ""
        return one_line(self._reword("  ".join(filter(None, (unchanged, *sentences)))))

    def _next_command(self) -> str:
        failed = [service for service, _ in self._failures.values()]
        suspects = failed or [service for service in self._services if service["State"] != "done"]
        suspects_with_task = [service for service in suspects if service["TaskID"]]
        suspect = next(iter(suspects_with_task or suspects), None)
        if (
            suspect is None
            or self._superseded_names
            or self._atomic_state() == "undone"
            or suspect["Name"] in self._list_undone()
        ):
            return f"More: swarmd history {self._deployment.stack}"
        return f"More: swarmd service explain {suspect['Name']}"

    def _fail(self, sentence: str, steps: Sequence[NextStep] = ()) -> None:
        self._board.finish(self._format_lines(), "")
        summary = self._summary(sentence, self._next_command())
        raise PreconditionError("\n".join((*self._format_failures(), summary))).with_steps(*steps)


def _echo_error(lines: Collection[str]) -> None:
    for line in lines:
        click.echo(one_line(line), err=True)


def _fetch_log_tail(client: Client, task_id: str) -> list[str]:
    """Return the last lines of a task's log, or a line that says why it cannot be read."""
    if not task_id:
        return []
    log_client = Client(client.host, patience_s=_LOG_TIMEOUT_S)
    query = {"stdout": "1", "stderr": "1", "tail": str(_LOG_LINES)}
    try:
        container = log_client.get(path("tasks", task_id))["Spec"].get("ContainerSpec") or {}
        chunks = log_client.call("GET", path("tasks", task_id, "logs"), query).chunks()
        data = b"".join(chunks if container.get("TTY") else (line for _, line in frames(chunks)))
    except (SwarmError, OSError) as error:
        return [f"(its log could not be read: {error})"]
    lines = _COLOUR.sub("", data.decode(errors="replace")).expandtabs(4).splitlines()[-_LOG_LINES:]
    return [line if len(line) <= _LOG_CHARS else f"{line[:_LOG_CHARS]}…" for line in lines]
