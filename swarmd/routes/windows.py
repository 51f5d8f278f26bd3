"""Keeps the request counts of each route for the last minutes, summed over the nodes.

A *reading* is one poll of the proxies' counters.  A *step* is one route's `Summary` of one reading,
with the reading's time.  A `Tally` counts requests and errors.  The leader keeps the steps only in
memory, so counting causes no writes.
"""

from collections.abc import Iterable, Sequence
from heapq import nlargest
from typing import Annotated

import msgspec

from swarmd.model.spec import SECOND
from swarmd.ports import Timestamp
from swarmd.ports.proxy import RouteKey
from swarmd.ports.traffic import Count, Ending, Tally, Text
from swarmd.wire.packed import pack

#: Each reading keeps a step of its own for this long.  After that, each minute's steps are merged.
RECENT = 120 * SECOND
_MERGED_STEP = 60 * SECOND
RETENTION = 600 * SECOND
#: The most tasks, clients and causes that one summary holds.
_MAX_TASKS = 2048
_MAX_CLIENTS = 4
_MAX_CAUSES = 8
#: The size limit of one node's report.  The leader refuses a larger report, because decoding it
#: would stall the leader.
MAX_REPORT_BYTES = 1 << 20
_MAX_REPORT_ROUTES = 4096
#: The most that msgpack puts before the items of a list.
_LIST_HEADER_BYTES = 5
#: Stands for all clients that have no entry of their own.
OTHER_CLIENTS = -1


class Cause(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """What some failed requests have in common."""

    ending: Ending
    status: Count
    port: Count


class Summary(msgspec.Struct, kw_only=True, omit_defaults=True):
    """The requests of one route in some period.  `add` keeps its size bounded."""

    #: the responses that the clients got
    total: Tally = Tally()
    #: The attempts to reach each task, by task id.  A request that is retried makes several
    #: attempts.
    tasks: Annotated[dict[Text, Tally], msgspec.Meta(max_length=_MAX_TASKS)] = {}
    #: Each client's requests, by a checksum of the client's address.  They are estimated from the
    #: proxy's sampled log.
    clients: Annotated[dict[int, Tally], msgspec.Meta(max_length=_MAX_CLIENTS)] = {}
    #: How many of the logged failures had each cause.
    causes: Annotated[dict[Cause, Count], msgspec.Meta(max_length=_MAX_CAUSES)] = {}

    def add(self, other: Summary) -> None:
        """Include these requests."""
        self.total += other.total
        _add_tallies(self.tasks, other.tasks)
        _add_tallies(self.clients, other.clients)
        for cause, count in other.causes.items():
            self.causes[cause] = self.causes.get(cause, 0) + count
        if len(self.tasks) > _MAX_TASKS:
            self.tasks = dict(list(self.tasks.items())[-_MAX_TASKS:])
        if len(self.causes) > _MAX_CAUSES:
            self.causes = dict(nlargest(_MAX_CAUSES, self.causes.items(), key=lambda item: item[1]))
        if len(self.clients) > _MAX_CLIENTS:
            others = self.clients.pop(OTHER_CLIENTS, Tally())
            ranked = sorted(
                self.clients.items(), key=lambda item: (-item[1].errors, -item[1].requests)
            )
            others = sum((tally for _, tally in ranked[_MAX_CLIENTS - 1 :]), others)
            self.clients = dict(ranked[: _MAX_CLIENTS - 1]) | {OTHER_CLIENTS: others}


#: A summary, and when it was read.
Step = tuple[Timestamp, Summary]
#: What a node tells the leader in one reading.
Report = Annotated[list[tuple[RouteKey, Summary]], msgspec.Meta(max_length=_MAX_REPORT_ROUTES)]


def pop_report(summaries: dict[RouteKey, Summary]) -> Report:
    """Remove and return as many summaries as fit into a report.

    The remaining summaries come first in the next report.
    """
    report = []
    size = _LIST_HEADER_BYTES
    for key in list(summaries)[:_MAX_REPORT_ROUTES]:
        size += len(pack((key, summaries[key])))
        if size > MAX_REPORT_BYTES:
            break
        report.append((key, summaries.pop(key)))
    return report


def sum_steps(steps: Iterable[Step]) -> Summary:
    """Return one summary of all the steps."""
    total = Summary()
    for _, summary in steps:
        total.add(summary)
    return total


def _add_tallies[Key](sums: dict[Key, Tally], more: dict[Key, Tally]) -> None:
    for key, tally in more.items():
        sums[key] = sums[key] + tally if key in sums else tally


class Windows:
    """Holds the steps of each route.  A reading in which a route had no request adds no step."""

    def __init__(self) -> None:
        #: The steps by service id, then by host and path, the oldest first.
        self._steps: dict[str, dict[str, list[Step]]] = {}
        #: The time of the last reading, or 0 before the first.
        self.read_at: Timestamp = 0

    def add(self, summaries: Iterable[tuple[RouteKey, Summary]], now: Timestamp) -> None:
        """Take one reading of all nodes."""
        if now < self.read_at:  # the swarm's time was set back
            self._steps = {}
        if now // _MERGED_STEP != self.read_at // _MERGED_STEP:
            self._compact(now)
        self.read_at = now
        for (service_id, address), summary in summaries:
            steps = self._steps.setdefault(service_id, {}).setdefault(address, [])
            if not steps or steps[-1][0] != now:
                steps.append((now, Summary()))
            _, current = steps[-1]
            current.add(summary)

    def list_steps(self, service_id: str, since: Timestamp = 0, address: str = "") -> list[Step]:
        """Return the steps after `since`, oldest first, of one route or of all the service's routes."""
        routes = self._steps.get(service_id, {})
        chosen = [routes.get(address, [])] if address else routes.values()
        steps = (step for steps in chosen for step in steps if step[0] > since)
        return sorted(steps, key=lambda step: step[0])

    def sum_by_task(self, service_id: str, since: Timestamp) -> dict[str, Tally]:
        """Return the attempts at each task after `since`, including tasks that have gone."""
        return sum_steps(self.list_steps(service_id, since)).tasks

    def _compact(self, now: Timestamp) -> None:
        before = self._steps
        self._steps = {}
        for service_id, routes in before.items():
            for address, steps in routes.items():
                if kept := _merge_old_steps(steps, now):
                    self._steps.setdefault(service_id, {})[address] = kept


def _merge_old_steps(steps: Sequence[Step], now: Timestamp) -> list[Step]:
    """Merge the steps that are older than `RECENT` into one a minute, and drop expired steps.

    A merged step has the time of its first reading.
    """
    kept: list[Step] = []
    for time, summary in steps:
        if kept and time < now - RECENT:
            last_time, last_summary = kept[-1]
            if time // _MERGED_STEP == last_time // _MERGED_STEP:
                last_summary.add(summary)
                continue
        if time > now - RETENTION:
            kept.append((time, summary))
    return kept
