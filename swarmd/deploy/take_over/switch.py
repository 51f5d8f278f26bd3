"""Replaces a project's containers of Docker Compose by a stack, or restores them on failure.

The node that runs Compose's containers (the *installation*) gets an *order*, which names the phase
to reach.  The node copies the data, stops the containers, and copies the last changes.  Then the
stack is deployed.
"""

import contextlib
from collections.abc import Iterator
from typing import cast

import msgspec

from swarmd.client.http import ApiError, Client, filters, path
from swarmd.client.planned import PlannedClient
from swarmd.client.polling import Deadline, is_outage, poll, retry
from swarmd.compose import api
from swarmd.deploy.commit import TOO_LARGE_WARNING, Commit, Write
from swarmd.deploy.messages import SILENT, Messages, record_warnings
from swarmd.deploy.planner.data import DataPlan
from swarmd.deploy.planner.take_over import TakeOver
from swarmd.deploy.remove import remove_all
from swarmd.deploy.revision import Deployment, DeploymentClient
from swarmd.deploy.take_over._watch import Watch
from swarmd.errors import ErrorCode, PreconditionError, SwarmError, UnavailableError
from swarmd.lib.advice import Advice
from swarmd.lib.printable import one_line
from swarmd.model.names import NAMESPACE_LABEL
from swarmd.model.storage.handover import Report, Stage
from swarmd.model.storage.storage_steps import advise_handing_back
from swarmd.model.storage.take_over import CLIENT_TIMEOUT_S, Phase, Status
from swarmd.model.task import UNPLACED_STATES, TaskState

_POLL_INTERVAL_S = 0.5
#: The timeout for a step that neither copies data nor stops Compose's containers.
_STEP_TIMEOUT_S = 180.0


def may_have_written(task: api.Task) -> bool:
    """Whether a task has a writable mount, and its container may have started."""
    status = task["Status"]
    mounts = task["Spec"]["ContainerSpec"].get("Mounts", ())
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
        self._client = client
        self._plan = plan
        self._messages = messages
        self._origin = plan.origin
        self._order = plan.make_order()
        self._status = Status(phase=Phase.NONE)
        self._node_query = {"node": plan.origin.node_id}
        self._texts = {
            Stage.COPYING: f"Copying the data on {plan.origin.host}",
            Stage.STOPPING: "Stopping Compose's containers, and copying the rest",
            Stage.REVERTING: "Going back to Compose",
        }
        self._watch = Watch(client, plan.origin.stack, messages, self._texts)
        #: Whether the leader may be working on the take-over.
        self._may_leader_be_working = False
        #: The leader's answer to the request that started the take-over.
        self._answer: object = None
        self._stack_filter = filters({"label": [f"{NAMESPACE_LABEL}={plan.origin.stack}"]})

    @property
    def is_led(self) -> bool:
        """Whether the leader runs the take-over.  This client completes one that was interrupted."""
        return not self._plan.is_resumed

    def deploy(self, commit: Commit, write: Write, data: DataPlan) -> Deployment:
        """Copy the data, stop Compose, and make the writes.  Call this inside `recovering`."""
        self._order = self._plan.make_order()
        if not self.is_led:
            sent = commit.send(write, self._messages)
        elif deployment := self._run_on_leader(commit, write, data):
            return deployment
        else:
            sent = commit.send_in_parts(write, self._messages)
        self.mark_deployed()
        return sent

    def _run_on_leader(self, commit: Commit, write: Write, data: DataPlan) -> Deployment | None:
        """Have the leader carry out the take-over, and return the deployment.

        Return None if the writes are too large for one request.  The caller must then make them
        itself.
        """
        planned = PlannedClient(commit.host, self._plan.networks)
        warnings = list[str]()
        service_ids = write(
            planned, record_warnings(SILENT._replace(warn=self._messages.warn), warnings.append)
        )
        body = {"Order": msgspec.to_builtins(self._order), "Homes": self._plan.list_homes(data)}
        deployment = {**commit.build_body(planned, warnings), "Premises": None}
        sender = DeploymentClient(commit.host, commit.terms)
        has_sent_writes = True
        self._may_leader_be_working = True
        try:
            self._answer = sender.post(
                self._watch.path, {**body, "Deployment": deployment}, self._node_query
            )
        except ApiError as error:
            if error.code is not ErrorCode.TOO_LARGE:
                self._may_leader_be_working = is_outage(error)
                raise
            self._messages.warn(TOO_LARGE_WARNING)
            self._answer = self._client.post(self._watch.path, body, self._node_query)
            has_sent_writes = False
        if (report := self._await_leader()).error:
            raise PreconditionError(
                one_line(f"the take-over failed on {report.host}: {report.error}")
            )
        if not has_sent_writes:
            return None
        return Deployment(
            stack=commit.stack, service_ids=service_ids, revision=self._watch.revision
        )

    def _await_leader(self) -> Report:
        report = self._watch.wait(self._answer, _STEP_TIMEOUT_S)
        if report.stage is Stage.DONE:
            phase = Phase.DEPLOYED if self._watch.revision else Phase.COMMITTED
        else:
            phase = Phase(report.stage)
        self._status = Status(phase=phase, kept=report.kept, revert_error=report.revert_error)
        self._may_leader_be_working = False
        return report

    @contextlib.contextmanager
    def recovering(self) -> Iterator[None]:
        """If the block fails, bring Compose back where that loses no data."""
        try:
            yield
        except SwarmError as error:
            raise PreconditionError(f"{error}\n{one_line(self._recover())}") from error
        except KeyboardInterrupt:
            is_deployed = self._status.phase is Phase.DEPLOYED
            self._messages.warn(one_line(self._describe_kept() if is_deployed else self._recover()))
            raise
        self._report(f"{self._origin.stack} is taken over. {self._describe_kept()}")
        remark = (
            "What was copied gets no more writes in its old place: point backups that read it at the swarm's "
            "volumes, and do not start Compose again"
        )
        self._report(str(Advice(remark, [advise_handing_back(self._origin.stack, "go back")])))

    def mark_deployed(self) -> None:
        """Tell the node that all services of the stack have been written."""
        self._advance_to(Phase.DEPLOYED)

    def _report(self, text: str) -> None:
        self._messages.progress(one_line(text))

    def _advance_to(self, goal: Phase) -> None:
        """Repeat the order until the node reaches the phase `goal`."""
        deadline = Deadline(_STEP_TIMEOUT_S)
        # The loop needs no pause, because the node delays each answer.
        while (status := self._send_order(goal)).phase is not goal:
            if status.error and goal is not Phase.REVERTED:
                text = f"the take-over failed on {self._origin.host}: {status.error}"
                raise PreconditionError(one_line(text))
            if deadline.has_passed:
                raise UnavailableError(f"the take-over is still {status.phase}: see the node's log")

    def _send_order(self, goal: Phase) -> Status:
        """Send the order and return the status.  Orders are idempotent, so outages are retried."""
        target = path("swarmd", "stacks", self._origin.stack, "take-over")
        body = msgspec.to_builtins(msgspec.structs.replace(self._order, goal=goal))
        response = retry(
            lambda: self._client.post(target, body, self._node_query), max_outage_s=CLIENT_TIMEOUT_S
        )
        self._status = msgspec.convert(response, Status)
        return self._status

    def _recover(self) -> str:
        """Restore Compose's installation if that loses no data, and describe the outcome."""
        try:
            if self._may_leader_be_working:
                self._answer = self._watch.cancel() or self._answer
                if self._answer is None:
                    # The leader may have completed the take-over, so a revert would not be safe.
                    return "No data is lost. `swarmd stack ls` shows whether the swarm has the project."
                self._await_leader()
        except SwarmError as error:
            return f"No data is lost, and the leader completes or reverts the take-over ({error})."
        host = self._origin.host
        phase = self._status.phase
        try:
            if self._plan.is_resumed or (phase.is_committed and not self._remove_unused_stack()):
                flag = "" if phase is Phase.DEPLOYED else " --take-over"
                return (
                    f"Tasks may have written to the data, so Compose stays stopped. {self._describe_kept()} "
                    f"Correct the cause, and run `swarmd up{flag}`."
                )
            if phase is not Phase.REVERTED:
                self._report(self._texts[Stage.REVERTING])
                self._revert(was_committed=phase.is_committed)
        except SwarmError as error:
            has_stopped_compose = phase.is_committed or phase is Phase.STOPPED
            state = (
                "Compose may stay stopped"
                if has_stopped_compose
                else f"{host} goes back to Compose by itself"
            )
            return f"No data is lost, and {state} ({error}). Run `swarmd up --take-over` again."
        if reason := self._status.revert_error:
            return (
                f"No data is lost, but Compose is not fully back ({reason}). Correct that, and check "
                f"`docker compose ps --all` on {host}."
            )
        return f"Compose's installation on {host} is as it was."

    def _revert(self, *, was_committed: bool) -> None:
        """Have the node go back to Compose, and tell the leader if the data was already handed over.

        If the leader were not told, a rollback would start the failed stack without its data.
        """
        self._advance_to(Phase.REVERTED)
        if was_committed and self._answer:
            target = path("swarmd", "stacks", self._origin.stack, "handover", "release")
            retry(lambda: self._client.post(target, {}, self._node_query))

    def _remove_unused_stack(self) -> bool:
        """Remove the stack unless one of its tasks may have written; return whether it is gone."""
        if any(map(may_have_written, self._list_tasks())):
            return False
        if self._send_order(self._status.phase).has_started:  # the leader may not know yet
            return False
        # A task may start at any moment, and after its removal nothing would show that it had
        # started.  So stop the tasks first, and then ask the node again.
        if not self._stop_tasks() or self._send_order(self._status.phase).has_started:
            self._post_to_services("start")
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
        self._post_to_services("stop")
        polled_tasks = poll(
            self._list_tasks,
            interval_s=_POLL_INTERVAL_S,
            timeout_s=_STEP_TIMEOUT_S,
        )
        return any(not any(map(_may_still_run, tasks)) for tasks in polled_tasks)

    def _list_tasks(self) -> list[api.Task]:
        return cast("list[api.Task]", self._client.list("/tasks", self._stack_filter))

    def _post_to_services(self, verb: str) -> None:
        for service in self._client.list("/services", self._stack_filter):
            self._client.post(path("swarmd", "services", service["ID"], verb))

    def _describe_kept(self) -> str:
        kept = ", ".join(self._status.kept)
        copies = f", and these earlier copies: {kept}" if kept else ""
        return f"{self._origin.host} keeps Compose's stopped containers with their folders and anonymous volumes{copies}."
