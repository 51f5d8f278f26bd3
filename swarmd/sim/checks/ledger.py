"""Judges what swarmd reports by what its clients got. Pure; the tests on real hosts use it too.

The rule is this: if clients fail for a minute outside announced work, swarmd names the cause in
`status` and to its receivers. If they do not fail, and nothing is at risk, it stays silent.

The limits here are the promise to users, so none is imported from the code that they judge.
"""

import math
import re
from collections import deque
from collections.abc import Iterator, Mapping, Sequence
from typing import Any

import msgspec

from swarmd.ports import Seconds

#: Failures count as an outage once they have gone on for this long.
OUTAGE_S = 60.0
#: At least this many requests must have failed in that time.
MIN_FAILURES = 10
#: A longer gap between two failures ends the outage.
MAX_GAP_S = 15.0
#: The time that is allowed for a message to arrive, and for `status` to be asked again.
DELIVERY_S: Seconds = 10.0
#: How long swarmd may still report something that is over.
AFTERMATH_S: Seconds = 120.0


class Request(msgspec.Struct, frozen=True):
    """A client's request, at the time of its answer or time-out."""

    at: Seconds
    is_served: bool


class Status(msgspec.Struct, frozen=True):
    """One answer of `swarmd status`: the title and cause of each problem."""

    at: Seconds
    problems: tuple[str, ...]


class Notice(msgspec.Struct, frozen=True):
    """An alert that a receiver got, or the all-clear for the alert with the same title."""

    at: Seconds
    title: str
    text: str = ""
    is_all_clear: bool = False


class Period(msgspec.Struct):
    """A time of announced work, or of a fault."""

    start: Seconds
    end: Seconds = math.inf

    def covers(self, at: Seconds, margin_s: Seconds = 0.0) -> bool:
        """Whether `at` is in the period, or at most `margin_s` after it."""
        return self.start <= at <= self.end + margin_s


class Fault(Period, kw_only=True):
    """Something that was broken on purpose."""

    #: A regular expression that matches any text that names the fault.
    pattern: str
    #: Whether only a person can repair it. It must then be named even if no client fails.
    needs_person: bool = False

    def is_named_in(self, text: str) -> bool:
        """Whether the text of a problem or an alert is about this fault."""
        return re.search(self.pattern, text) is not None


class Ledger(msgspec.Struct, kw_only=True):
    """What was done to a swarm and what its users saw, by one clock."""

    requests: list[Request] = []
    #: The statuses and the notices are in chronological order.
    statuses: list[Status] = []
    notices: list[Notice] = []
    announced: list[Period] = []
    faults: list[Fault] = []


def parse_status(at: Seconds, problems: Sequence[Mapping[str, Any]]) -> Status:
    """Read the output of `swarmd status --json`."""
    return Status(at, tuple(f"{problem['Title']}: {problem['Cause']}" for problem in problems))


def parse_message(at: Seconds, subject: str, body: str) -> Iterator[Notice]:
    """Split a message into its notices.  If there are several, each begins with its title."""
    blocks = body.split("\n\n")
    if len(blocks) == 1:
        blocks = [f"{subject.partition(': ')[2]}\n{body}"]
    for block in blocks:
        title, _, text = block.partition("\n")
        is_all_clear = text.startswith("It ended at ")
        yield Notice(at, title.partition(": ")[2] if is_all_clear else title, text, is_all_clear)


def find_violations(ledger: Ledger) -> list[str]:
    """The first violation of each part of the rule; empty if it holds."""
    parts = (_find_silences, _find_unnamed_faults, _find_false_problems, _find_false_alerts)
    return [violation for find in parts if (violation := next(find(ledger), ""))]


def is_named(ledger: Ledger, fault: Fault, at: Seconds) -> bool:
    """Whether both `status` and the receiver name the fault at that time."""
    sources = (_list_problems(ledger, at), _list_open_alerts(ledger, at))
    return all(any(map(fault.is_named_in, texts)) for texts in sources)


def _find_silences(ledger: Ledger) -> Iterator[str]:
    for start, at in _find_outages(ledger):
        causes = [fault for fault in ledger.faults if fault.start <= at and start <= fault.end]
        sources = {"status": _list_problems(ledger, at)}
        if at - start >= OUTAGE_S + DELIVERY_S:
            sources["the receiver"] = _list_open_alerts(ledger, at)
        for source, texts in sources.items():
            has_cause = any(fault.is_named_in(text) for fault in causes for text in texts)
            if not (has_cause if causes else texts):
                yield (
                    f"silence at {at:.0f} s: clients have failed for {at - start:.0f} s, and "
                    f"{source} does not name the cause: {list(texts)}"
                )


def _find_outages(ledger: Ledger) -> Iterator[tuple[Seconds, Seconds]]:
    """Yield the start of the outage and the time of the failure, for each failure in an outage."""
    start = 0.0
    recent = deque[Seconds]()
    for at in _list_unannounced_failures(ledger):
        if not recent or at - recent[-1] > MAX_GAP_S:
            start = at
        recent.append(at)
        while at - recent[0] > OUTAGE_S:
            recent.popleft()
        if at - start >= OUTAGE_S and len(recent) >= MIN_FAILURES:
            yield start, at


def _find_unnamed_faults(ledger: Ledger) -> Iterator[str]:
    for fault in ledger.faults:
        times = (status.at for status in ledger.statuses if fault.covers(status.at))
        if fault.needs_person and not any(is_named(ledger, fault, at) for at in times):
            yield f"silence: a person is needed, and was not told of {fault.pattern!r}"


def _find_false_problems(ledger: Ledger) -> Iterator[str]:
    """Yield each problem in `status` that has no cause.

    `status` may show the effects of announced work, such as a manager that restarts.
    """
    failures = [request.at for request in ledger.requests if not request.is_served]
    for status in ledger.statuses:
        if any(work.covers(status.at, DELIVERY_S) for work in ledger.announced):
            continue
        for text in status.problems:
            if not _has_reason(ledger, failures, status.at, text):
                yield f"false alarm at {status.at:.0f} s: status says {text!r}"


def _find_false_alerts(ledger: Ledger) -> Iterator[str]:
    """Yield each alert that has no cause. Announced work is none, even if clients fail during it."""
    failures = _list_unannounced_failures(ledger)
    for notice in ledger.notices:
        text = f"{notice.title}: {notice.text}"
        if not notice.is_all_clear and not _has_reason(ledger, failures, notice.at, text):
            yield f"false alarm at {notice.at:.0f} s: the receiver got {text!r}"


def _has_reason(ledger: Ledger, failures: Sequence[Seconds], at: Seconds, text: str) -> bool:
    return any(
        fault.covers(at, AFTERMATH_S) and fault.is_named_in(text) for fault in ledger.faults
    ) or any(0 <= at - failed_at <= AFTERMATH_S for failed_at in failures)


def _list_unannounced_failures(ledger: Ledger) -> list[Seconds]:
    failures = (request.at for request in ledger.requests if not request.is_served)
    return sorted(at for at in failures if not any(work.covers(at) for work in ledger.announced))


def _list_problems(ledger: Ledger, at: Seconds) -> Sequence[str]:
    """Return the problems that `status` showed at that time, or none if it had stopped answering."""
    last = next((status for status in reversed(ledger.statuses) if status.at <= at), None)
    return last.problems if last and at - last.at <= MAX_GAP_S else ()


def _list_open_alerts(ledger: Ledger, at: Seconds) -> Sequence[str]:
    last = {notice.title: notice for notice in ledger.notices if notice.at <= at}
    return [f"{title}: {notice.text}" for title, notice in last.items() if not notice.is_all_clear]
