"""Has a node copy and stop an installation of Docker Compose, and brings it back after a failure."""

import contextlib
from collections.abc import Iterator
from typing import cast

import msgspec

from swarmd.client.http import Client, filters, path
from swarmd.client.polling import Deadline, poll, retry
from swarmd.compose import api
from swarmd.deploy.messages import SILENT, Messages
from swarmd.deploy.planner.take_over import TakeOver
from swarmd.deploy.remove import remove_all
from swarmd.errors import PreconditionError, SwarmError, UnavailableError
from swarmd.lib.golang import size_text
from swarmd.lib.printable import one_line
from swarmd.model.names import NAMESPACE_LABEL
from swarmd.model.storage.take_over import CLIENT_TIMEOUT_S, Phase, Status
from swarmd.model.task import UNPLACED_STATES, TaskState

_POLL_INTERVAL_S, _PROGRESS_INTERVAL_S = 0.5, 5.0
#: The longest wait for a step that copies and stops nothing of Compose's.
_STEP_TIMEOUT_S = 180.0


def may_have_written(task: api.Task) -> bool:
    """Whether a task has a writable mount, and its container may have started."""
    status, mounts = task["Status"], task["Spec"]["ContainerSpec"].get("Mounts", ())
    has_not_started = "starting container failed" in status.get("Err", "")
    state = TaskState(status["State"])
    if state.rank < TaskState.STARTING.rank or state is TaskState.REJECTED or has_not_started:
        return False
    return any(mount.get("Source") and not mount.get("ReadOnly") for mount in mounts)


def _may_still_run(task: api.Task) -> bool:
    state = TaskState(task["Status"]["State"])
    if state in UNPLACED_STATES:
        return task["DesiredState"] not in (TaskState.SHUTDOWN, TaskState.REMOVE)
    return not state.is_terminal


class Switch:
    """One attempt to replace an installation by its stack."""

    def __init__(self, client: Client, plan: TakeOver, messages: Messages) -> None:
        self._client, self._plan, self._messages = client, plan, messages
        self._origin, self._order = plan.origin, plan.make_order()
        self._status = Status(phase=Phase.NONE)
        self._stack_filter = filters({"label": [f"{NAMESPACE_LABEL}={plan.origin.stack}"]})

    @contextlib.contextmanager
    def guard(self) -> Iterator[None]:
        """Hand the data over.  The block deploys the stack, calls `mark_deployed`, and waits."""
        try:
            if not self._plan.is_resumed:
                self._hand_over()
            yield
        except SwarmError as error:
            raise PreconditionError(f"{error}\n{one_line(self._recover())}") from error
        except KeyboardInterrupt:
            is_deployed = self._status.phase is Phase.DEPLOYED
            self._messages.warn(one_line(self._describe_kept() if is_deployed else self._recover()))
            raise
        self._report(f"{self._origin.stack} is taken over. {self._describe_kept()}")
        self._report(
            "What Compose keeps gets no more writes: point backups that read it at the swarm's "
            "volumes, and do not start Compose again."
        )

    def mark_deployed(self) -> None:
        """Tell the node that all services are sent."""
        self._advance_to(Phase.DEPLOYED)

    def _report(self, text: str) -> None:
        self._messages.progress(one_line(text))

    def _hand_over(self) -> None:
        self._report(f"Copying the data on {self._origin.host}")
        self._advance_to(Phase.COPIED)
        self._client.list(
            "/services", self._stack_filter
        )  # nothing stops unless the leader answers
        self._report("Stopping Compose's containers, and copying the rest")
        self._advance_to(Phase.STOPPED)
        self._advance_to(Phase.COMMITTED)

    def _advance_to(self, goal: Phase) -> None:
        """Repeat the order until the node reaches the phase `goal`, reporting its progress."""
        deadline, next_report = Deadline(_STEP_TIMEOUT_S), Deadline(_PROGRESS_INTERVAL_S)
        while (status := self._send_order(goal)).phase is not goal:  # the node delays its answer
            if status.error and goal is not Phase.REVERTED:
                text = f"the take-over failed on {self._origin.host}: {status.error}"
                raise PreconditionError(one_line(text))
            if goal not in (Phase.COPIED, Phase.STOPPED) and deadline.has_passed:
                raise UnavailableError(f"the take-over is still {status.phase}: see the node's log")
            if status.phase is Phase.COPYING and next_report.has_passed:
                self._report(
                    f"Copied {size_text(status.done_bytes)} of {size_text(status.total_bytes)}"
                )
                next_report = Deadline(_PROGRESS_INTERVAL_S)

    def _send_order(self, goal: Phase) -> Status:
        """Send the order and return the status.  Orders are idempotent, so outages are retried."""
        target = path("swarmd", "stacks", self._origin.stack, "take-over")
        body = msgspec.to_builtins(msgspec.structs.replace(self._order, goal=goal))
        query = {"node": self._origin.node_id}
        response = retry(
            lambda: self._client.post(target, body, query), max_outage_s=CLIENT_TIMEOUT_S
        )
        self._status = msgspec.convert(response, Status)
        return self._status

    def _recover(self) -> str:
        """Restore Compose's installation if that loses no data, and describe the outcome."""
        host, phase = self._origin.host, self._status.phase
        try:
            if self._plan.is_resumed or (phase.is_committed and not self._remove_unused_stack()):
                flag = "" if phase is Phase.DEPLOYED else " --take-over"
                return (
                    f"Tasks may have written to the data, so Compose stays stopped. {self._describe_kept()} "
                    f"Correct the cause, and run `swarmd up{flag}`."
                )
            self._report("Going back to Compose")
            self._advance_to(Phase.REVERTED)
        except SwarmError as error:
            is_late = phase.is_committed or phase is Phase.STOPPED
            state = (
                "Compose may stay stopped" if is_late else f"{host} goes back to Compose by itself"
            )
            return f"No data is lost, and {state} ({error}). Run `swarmd up --take-over` again."
        if reason := self._status.revert_error:
            return (
                f"No data is lost, but Compose is not fully back ({reason}). Correct that, and check "
                f"`docker compose ps --all` on {host}."
            )
        return f"Compose's installation on {host} is as it was."

    def _remove_unused_stack(self) -> bool:
        """Remove the stack unless one of its tasks may have written; return whether it is gone."""
        if any(map(may_have_written, self._list_tasks())):
            return False
        if self._send_order(self._status.phase).has_started:  # the leader may not know yet
            return False
        # A task may start at any moment, and its removal would leave no trace of that.
        if not self._stop_tasks() or self._send_order(self._status.phase).has_started:
            self._order_services("start")
            return False
        quiet = SILENT._replace(warn=self._messages.warn)
        for kind in ("service", "network"):
            if remove_all(
                self._client, kind, self._client.list(f"/{kind}s", self._stack_filter), quiet
            ):
                raise UnavailableError(f"a {kind} of the stack was not removed")
        return True

    def _stop_tasks(self) -> bool:
        """Stop the stack's tasks, keeping their containers; return whether all ended in time."""
        self._order_services("stop")
        answers = poll(
            self._list_tasks,
            interval_s=_POLL_INTERVAL_S,
            timeout_s=_STEP_TIMEOUT_S,
        )
        return any(not any(map(_may_still_run, tasks)) for tasks in answers)

    def _list_tasks(self) -> list[api.Task]:
        return cast("list[api.Task]", self._client.list("/tasks", self._stack_filter))

    def _order_services(self, verb: str) -> None:
        for service in self._client.list("/services", self._stack_filter):
            self._client.post(path("swarmd", "services", service["ID"], verb))

    def _describe_kept(self) -> str:
        kept = ", ".join(self._status.kept)
        copies = f", and the named volumes as Compose left them: {kept}" if kept else ""
        return f"{self._origin.host} keeps Compose's stopped containers with their folders and anonymous volumes{copies}."
