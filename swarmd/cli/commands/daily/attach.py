"""Runs the temporary service of `swarmd run`: attaches, starts it, waits, and removes it.

This *one-off* service has one task, which runs the user's command once.  The leader keeps the task
in the state "ready" until the client has attached and sent "start", so no output is missed.
"""

import contextlib
import signal
from collections.abc import Callable, Mapping
from typing import Any

import click

from swarmd.cli.commands.daily import terminal
from swarmd.cli.commands.daily.target import Target, get_container_id, has_ended, warn
from swarmd.client.http import Json, path
from swarmd.client.polling import Deadline, poll, retry
from swarmd.errors import PreconditionError, SwarmError, UnavailableError
from swarmd.lib.advice import NextStep

#: The longest normal delay between the end of the output and the leader's report of the exit.
_MAX_EXIT_DELAY_S = 10
_PLACEMENT_TIMEOUT_S = 60
_NODE_IS_GONE = "the command's node is gone, and its result is unknown"


class OneOff:
    """A single run of a one-off service.  `flags` are those of `swarmd run`."""

    def __init__(self, target: Target, service: Json, name: str, flags: Mapping[str, Any]) -> None:
        self._target = target
        self._client = target.client
        self._flags = flags
        self._service = service
        self._name = name
        self._was_started = False
        self._has_ended = False
        self._is_service_removed = False
        self._shown_error = ""
        self._should_remove: bool = flags["rm"]

    def run(self) -> int:
        """Run the command and return its exit status.

        A lost connection does not stop the command, because it may be a migration.
        """
        previous_handler = signal.signal(signal.SIGTERM, signal.default_int_handler)
        try:
            return self._follow()
        except KeyboardInterrupt, BrokenPipeError:
            self._send_order("stop")
            self._has_ended = True
            raise
        except SwarmError, OSError:
            if self._was_started and not self._has_ended:
                warn(f"The command may still run: see `swarmd service ps {self._name}`")
            raise
        finally:
            signal.signal(signal.SIGTERM, previous_handler)
            should_remove = not self._was_started or (self._has_ended and self._should_remove)
            if should_remove and not self._is_service_removed:
                self._remove()

    def _remove(self) -> None:
        try:
            self._client.delete(path("services", self._service["ID"]))
        except SwarmError as error:
            warn(f"{error}\nThe one-off service {self._name} may remain: see `swarmd ps --all`")

    def _follow(self) -> int:
        task = self._wait(lambda task: task["Status"]["State"] == "ready")
        if self._flags["detach"]:
            self._start()
            click.echo(self._name)
            return 0
        task_path = path("swarmd", "tasks", task["ID"])
        has_tty = self._flags["tty"]
        has_input = self._flags["interactive"]
        query = {"stream": "1", "stdout": "1", "stderr": "1", "stdin": str(int(has_input))}
        with contextlib.ExitStack() as stack:
            duplex, output = stack.enter_context(self._client.upgrade(f"{task_path}/attach", query))
            self._start()
            if has_tty:
                terminal_context = terminal.lend_terminal(
                    self._client, f"{task_path}/resize", has_input=has_input
                )
                stack.enter_context(terminal_context)
            terminal.relay(duplex, output, has_tty=has_tty, has_input=has_input)
        deadline = Deadline(_MAX_EXIT_DELAY_S)
        ended_task = self._wait(has_ended)
        exit_code = int(ended_task["Status"]["ContainerStatus"]["ExitCode"])
        if deadline.has_passed:
            # The command ran on long after its output had ended, so the connection was cut.  The
            # service is kept, because only its log has the rest of the output.
            self._should_remove = False
            raise UnavailableError(
                f"the command has exited with {exit_code}, but its output broke off before: "
                f"see `swarmd service logs {self._name}`"
            )
        return exit_code

    def _send_order(self, verb: str) -> None:
        self._client.post(path("swarmd", "services", self._service["ID"], verb))

    def _start(self) -> None:
        self._was_started = True
        self._send_order("start")
        self._wait(get_container_id)

    def _wait(self, is_reached: Callable[[Json], object]) -> Json:
        """Poll the task until `is_reached` holds or the command has exited, and return the task.

        Raises SwarmError if the task ends in any other way than by its command's exit.
        """
        deadline = Deadline(_PLACEMENT_TIMEOUT_S)
        for tasks in poll(self._list_tasks):
            for task in tasks:
                self._check_task(task)
                if is_reached(task) or self._has_ended:
                    return task
            if deadline.has_passed and not any(task.get("NodeID") for task in tasks):
                break
        raise PreconditionError(
            f"no node has the command after {_PLACEMENT_TIMEOUT_S} s "
            f"({self._shown_error or 'it has no task'})"
        ).with_steps(
            NextStep("see what is wrong, and how to mend it", ("swarmd", "status")),
            NextStep("see which nodes take tasks", ("swarmd", "node", "ls")),
        )

    def _list_tasks(self) -> list[Json]:
        if self._client.find(path("services", self._service["ID"])) is None:
            self._is_service_removed = True
            self._has_ended = True
            result = "its result is unknown" if self._was_started else "it has not run"
            raise PreconditionError(
                f"the command was removed, and {result}: see `swarmd history {self._name}`"
            )
        return self._target.list_tasks([self._service])

    def _check_task(self, task: Json) -> None:
        state = task["Status"]["State"]
        error = task["Status"].get("Err", "")
        self._has_ended = has_ended(task)
        if state == "orphaned":
            raise UnavailableError(_NODE_IS_GONE)
        if self._has_ended:
            if state != "complete" and not error.startswith("task: non-zero exit"):
                cause = error or "it was stopped, by a user or for a move or backup of its data"
                raise PreconditionError(f"the command did not run to its end: {cause}")
        elif task["DesiredState"] == "shutdown" and task.get("NodeID"):
            node = retry(lambda: self._client.find(path("nodes", task["NodeID"])))
            if node is None:
                raise UnavailableError(_NODE_IS_GONE)
            if node["Status"]["State"] == "down":
                raise UnavailableError("the command's node is down, and its result is unknown")
        elif error and error != self._shown_error:
            self._shown_error = error
            warn(f"{self._name}: {error}")
