"""Runs the steps of a take-over or a hand-back on all hosts at once, and stores the progress.

A take-over moves the hosts from Docker's swarm to swarmd, and a hand-back returns them.  The
progress is a `Record` on each manager's disk, from which an interrupted command can resume.
"""

import contextlib
import sys
import time
from collections.abc import Callable, Iterable, Sequence
from typing import Any

import click
import msgspec

from swarmd.cli.commands._replacing import can_ask
from swarmd.cli.commands.hosts import remote
from swarmd.cli.commands.hosts.remote import run_on_each
from swarmd.cli.commands.swarm_mode import _scripts
from swarmd.cli.commands.swarm_mode._engines import read_answers
from swarmd.cli.commands.swarm_mode._record import (
    FormerNode,
    Record,
    Shutdown,
    Stage,
    choose_record,
    digest_key,
)
from swarmd.client.http import Client, Json, filters
from swarmd.client.nodes import update_node
from swarmd.client.polling import poll, retry
from swarmd.errors import PreconditionError, UnavailableError

#: How long tasks may take to stop, or to start and become healthy.
TASKS_TIMEOUT_S = 600.0
_DEFAULT_TIMEOUT_S = 120.0
#: The tasks count as settled once the same ones have been running for this long.
_SETTLING_S = 5.0
#: The wait for settled tasks is limited, because a service that has always crashed never settles.
_SETTLING_TIMEOUT_S = 60.0
_NOTICE_AFTER_S = 30.0
_POLL_INTERVAL_S = 0.2
_TASKS_INTERVAL_S = 1.0


def wait(
    describe_trouble: Callable[[], str],
    patience_s: float = _DEFAULT_TIMEOUT_S,
    interval_s: float = _POLL_INTERVAL_S,
) -> None:
    """Poll `describe_trouble` until it returns "", which means that the wait is over.

    After `patience_s` seconds, raises UnavailableError with the last description.
    """
    for trouble in poll(describe_trouble, interval_s=interval_s, timeout_s=patience_s):
        if not trouble:
            return
    raise UnavailableError(f"after {patience_s:g} seconds, {trouble}")


def read_newest_record(logins: Iterable[str]) -> Record | None:
    """Return the newest record that these hosts have.  Raises SwarmError."""
    answers = {login: read_answers(remote.run(login, _scripts.READ_RECORD)) for login in logins}
    return choose_record(answers)


def set_availability(manager: Client, node_id: str, availability: str) -> None:
    """Change a node's availability, also while the managers elect a leader."""

    def change(node: Json) -> Json:
        return {**node["Spec"], "Availability": availability}

    retry(lambda: update_node(manager, node_id, change))


def ask_for_key(key_digest: str) -> str:
    """Read Docker's unlock key from the user, if it has one.  Raises PreconditionError."""
    if not key_digest:
        return ""
    if sys.stdin.isatty():
        key = str(click.prompt("The unlock key of Docker's swarm", hide_input=True, err=True))
    else:
        key = sys.stdin.readline()
    if not key.strip():
        raise PreconditionError(
            "Docker's swarm is locked: give its unlock key on the standard input, or run this on a "
            "terminal"
        )
    if digest_key(key.strip()) != key_digest:
        raise PreconditionError(
            "that is not the unlock key of Docker's swarm. While that runs, `docker swarm unlock-key` "
            "shows it. Afterwards, it is the key from the time of the take-over"
        )
    return key.strip()


def confirm(question: str, *, is_given: bool) -> None:
    """Return once the user has agreed, by `--yes` or on a terminal.  Raises PreconditionError."""
    if is_given:
        return
    if not can_ask():
        raise PreconditionError(f"{remote.UNCHANGED} To go ahead without a terminal, add --yes.")
    if not click.confirm(question, err=True):
        raise PreconditionError(remote.UNCHANGED)


class Site:
    """The hosts of one take-over.  `unlock_key` is Docker's, and is empty without autolock."""

    def __init__(self, record: Record, unlock_key: str) -> None:
        self.record = record
        self.unlock_key = unlock_key

    def begin(self) -> None:
        """Tell each host which hosts keep the record, and write the record.  Raises SwarmError."""
        self.run(lambda _node, _shutdown: _scripts.name_keepers(self.record))
        self.advance(Stage.PAUSING)

    def advance(self, stage: Stage, **changes: Any) -> None:
        """Record on all managers that this stage begins.  Raises SwarmError.

        After a failure some managers may have the new record, so `self.record` keeps it in any
        case.
        """
        sequence = self.record.sequence + 1
        self.record = msgspec.structs.replace(
            self.record, stage=stage, sequence=sequence, **changes
        )
        # The script checks for the final newline, to detect a truncated record.
        data = msgspec.json.encode(self.record) + b"\n"
        run_on_each(
            lambda node: remote.run(node.login, _scripts.WRITE_RECORD, data), self.record.managers
        )

    def delete_record(self) -> None:
        """Forget the take-over.  Raises SwarmError."""
        self.run(lambda _node, _shutdown: _scripts.DELETE_RECORD, self.record.managers)
        self.run(lambda _node, _shutdown: _scripts.DELETE_FOLDER)

    def run(
        self,
        make_script: Callable[[FormerNode, Shutdown], str],
        nodes: Sequence[FormerNode] | None = None,
    ) -> None:
        """Run a script on each host, or on those of `nodes`.  Raises SwarmError."""

        def run_script(node: FormerNode) -> None:
            script = make_script(node, self.record.shutdowns.get(node.id, Shutdown()))
            # The script goes by standard input, as it may be too long for an argument.  The braces
            # make it run whole or not at all.
            output = remote.run(node.login, "exec sh", f"{{\n{script}\n}} </dev/null\n".encode())
            for line in output.splitlines():
                if line.startswith(_scripts.NOT_STARTED):
                    name = line.removeprefix(_scripts.NOT_STARTED)
                    remote.say(f"{node.login}: {name} does not start again")

        run_on_each(run_script, self.record.nodes if nodes is None else nodes)

    def settle(
        self, manager: Client, program: str, watch: Callable[[list[Json]], None] = lambda _: None
    ) -> None:
        """Wait a limited time until as many tasks run as before the move, and keep running.

        The second wait is needed because many tasks exit and restart until their database is up.
        `program` is "docker" or "swarmd", for advice.  `watch` is called with the tasks at each
        poll.
        """
        started_at = time.perf_counter()
        changed_at = started_at
        running: set[str] = set()
        has_told = False

        def describe_changes() -> str:
            nonlocal running, changed_at
            tasks = manager.list("/tasks", filters({"desired-state": ["ready", "running"]}))
            watch(tasks)
            current = {task["ID"] for task in tasks if task["Status"]["State"] == "running"}
            if current != running or self.describe_shortage(manager, program):
                running = current
                changed_at = time.perf_counter()
            return "tasks still start" if time.perf_counter() - changed_at < _SETTLING_S else ""

        def describe_trouble() -> str:
            nonlocal has_told
            describe_changes()
            shortage = self.describe_shortage(manager, program)
            if shortage and not has_told and time.perf_counter() - started_at > _NOTICE_AFTER_S:
                remote.say(f"Waiting for ten minutes at most, since {shortage}.")
                has_told = True
            return shortage

        with contextlib.suppress(UnavailableError):  # The caller checks the outcome.
            wait(describe_trouble, TASKS_TIMEOUT_S, _TASKS_INTERVAL_S)
            wait(describe_changes, _SETTLING_TIMEOUT_S, _TASKS_INTERVAL_S)

    def describe_shortage(self, manager: Client, program: str) -> str:
        """Describe a service that runs fewer tasks than before, or return "" if there is none."""
        for service in manager.list("/services", {"status": "true"}):
            counts = service["ServiceStatus"]
            expected_count = min(self.record.running.get(service["ID"], 0), counts["DesiredTasks"])
            if counts["RunningTasks"] < expected_count:
                name = service["Spec"]["Name"]
                return (
                    f"{name} runs {counts['RunningTasks']} of {expected_count} tasks: see "
                    f"`{program} service ps --no-trunc {name}`"
                )
        return ""
