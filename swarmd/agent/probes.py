"""Decides from the results of probes whether a task is ready and live, and when to probe again.

A *verdict* is the conclusion from several results: "" if the task is fine, or else the reason why it
is not.  Each new verdict is reported to the leader and costs a commit, so verdicts are kept rare.  A
single failure is ignored, a flapping task needs more and more passes to recover, and a changing
cause is reported only at intervals.
"""

import msgspec

from swarmd.agent.local import Local
from swarmd.lib.golang import duration_text
from swarmd.model.containers.container_options import Probe
from swarmd.model.deployment.project import START_DEADLINE
from swarmd.model.settings import value
from swarmd.model.spec import SECOND
from swarmd.model.task import NOT_HEALTHY, NOT_LIVE, NOT_READY, TaskState
from swarmd.ports import Container, Timestamp

#: A new task is probed at this interval, so that it gets traffic soon after it is ready.
EAGER_PAUSE = SECOND // 2
#: How long a task that is not ready yet is probed at the interval `EAGER_PAUSE`.
EAGER_FOR = 300 * SECOND
#: The first interval between tries of a new task's port.
_MIN_PORT_INTERVAL = EAGER_PAUSE // 32
#: A new task that fails for less than this is merely starting.
QUIET_START = 5 * SECOND
#: The minimum interval between two reports of why a task is not ready.
RETOLD_AFTER = 30 * SECOND
#: A task flaps if it fails again within this time of its recovery.
FLAPPING = 60 * SECOND
#: The most consecutive passes that a flapping task needs to recover.
MOST_PASSES = 16


class Readiness:
    """Counts the results of one task's readiness probe."""

    def __init__(self, probe: Probe, now: Timestamp, *, has_run: bool) -> None:
        self._probe = probe
        self._started_at = now
        self._is_new = not has_run
        #: the number of consecutive passes
        self._passes = 0
        #: the number of consecutive failures
        self._failures = 0
        #: the passes that an unready task needs to recover
        self._required_passes = 1
        #: the last verdict; None if there was none since this process started
        self._verdict: str | None = None
        self._reported_at = 0
        self._recovered_at = 0

    def pause(self, now: Timestamp) -> int:
        """Return the nanoseconds until the next probe."""
        is_eager = self._is_new and now - self._started_at < EAGER_FOR
        return min(EAGER_PAUSE, self._probe.interval) if is_eager else self._probe.interval

    def count(self, failure: str, now: Timestamp) -> str | None:
        """Record a probe's result, and return the new verdict, or None if it is unchanged.

        A verdict says why the task is not ready, and is empty if it is.
        """
        self._passes = 0 if failure else self._passes + 1
        self._failures = self._failures + 1 if failure else 0
        verdict = self._handle_failure(failure, now) if failure else self._handle_pass(now)
        if verdict is None or verdict == self._verdict:
            return None
        self._verdict = verdict
        self._reported_at = now
        return verdict

    def _handle_pass(self, now: Timestamp) -> str | None:
        if self._passes < self._required_passes:
            return None
        if self._verdict and not self._is_new:
            self._recovered_at = now
        self._is_new = False
        return ""

    def _handle_failure(self, failure: str, now: Timestamp) -> str | None:
        is_just_starting = self._is_new and now - self._started_at < QUIET_START
        was_reported_recently = self._verdict and now - self._reported_at < RETOLD_AFTER
        if self._failures < self._probe.retries or is_just_starting or was_reported_recently:
            return None
        if not self._verdict:
            is_flapping = self._recovered_at and now - self._recovered_at < FLAPPING
            self._required_passes = (
                min(2 * self._required_passes, MOST_PASSES) if is_flapping else 1
            )
        return f"{NOT_READY}: {failure} ({_without_query(self._probe.url)})"


class Liveness:
    """Counts the results of one task's liveness probe."""

    def __init__(self, probe: Probe, now: Timestamp) -> None:
        self._probe = probe
        self._started_at = now
        self._has_passed = False
        self._failures = 0

    def pause(self, _now: Timestamp) -> int:
        """Return the nanoseconds until the next probe."""
        return self._probe.interval

    def count(self, failure: str, now: Timestamp) -> str | None:
        """Record a probe's result, and return why the task must be replaced, or None."""
        probe = self._probe
        self._has_passed = self._has_passed or not failure
        is_counted = self._has_passed or now - self._started_at >= probe.start_period
        self._failures = self._failures + 1 if failure and is_counted else 0
        if self._failures < probe.retries:
            return None
        reason = f"{NOT_LIVE}: {failure} ({_without_query(probe.url)})"
        if not self._has_passed:
            reason += (
                f"; it never passed in its start-period of {duration_text(probe.start_period)}"
            )
        return reason


def choose_port_interval(waited: int, longest: int) -> int:
    """Return the nanoseconds until a closed port is probed again; no event tells when it opens.

    The interval grows with the wait, so a quick server gets traffic soon, and a slow one costs little.
    """
    return min(max(waited // 10, _MIN_PORT_INTERVAL), longest)


def on_the_beat(pause: int, now: Timestamp) -> int:
    """Round the pause so that probes of many tasks share a wake-up, which halves their cost."""
    tick = min(pause, SECOND)
    nearest_tick = (now + pause + tick // 2) // tick
    return nearest_tick * tick - now


def with_readiness(local: Local, verdict: str) -> Local:
    """Record a verdict of `Readiness` in the task."""
    memory = msgspec.structs.replace(local.memory, readiness=verdict)
    return msgspec.structs.replace(local, memory=memory)


def with_liveness(local: Local, verdict: str) -> Local:
    """Record a verdict of `Liveness` in the task.  A stop that has begun keeps its cause.

    The container is inspected first, because the event of a pause may have been lost.
    """
    if local.memory.stopping or local.state.is_terminal:
        return local
    memory = msgspec.structs.replace(local.memory, not_live=verdict)
    return msgspec.structs.replace(local, memory=memory, sighting=None)


def slow_start_ends_at(local: Local, container: Container) -> Timestamp:
    """Return until when a container that has never been healthy may stay unhealthy, or 0.

    That includes the check's own start period, which the engine forgets at a pause.
    """
    if container.health != "unhealthy" or local.state is not TaskState.STARTING:
        return 0
    deadline: int | None = value(local.spec.labels, START_DEADLINE)
    allowed = max(deadline or 0, container.health_start_period)
    return container.started_at + allowed if allowed else 0


def describe_slow_start(local: Local) -> str:
    """Return the error of an unhealthy task that is still within its start deadline or period."""
    if not value(local.spec.labels, START_DEADLINE):
        return f"{NOT_HEALTHY}, and is within the start period of its health check"
    return f"{NOT_HEALTHY}, and has {local.spec.labels[START_DEADLINE]} to start ({START_DEADLINE})"


def _without_query(url: str) -> str:
    """Drop a URL's query, which may hold a token, for an error."""
    return url.partition("?")[0]
