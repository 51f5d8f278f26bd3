"""Turns one node's counters into rates, and keeps a day's time series for each service.

A *sample* is a reading of all counters.  A series has one *point* for each *step* of `STEP_S`
seconds, and each point sums up the samples of its step.  This module does no I/O.
"""

from array import array
from collections import defaultdict
from collections.abc import Mapping, Sequence
from itertools import zip_longest

import msgspec

from swarmd.model.ids import ServiceID, TaskID
from swarmd.model.usage import POINTS, STEP_S, Current, Load, Series
from swarmd.ports import DiskSpace, Reading, Seconds
from swarmd.ports.traffic import Tally

#: Series are kept for this many services that no longer use this node.  A full series takes 23 KiB,
#: and 6 KiB more for each of its 16 counts (`_list_totals`) that was ever above zero.
MOST_IDLE = 100


class TaskReading(msgspec.Struct, frozen=True, kw_only=True, gc=False):
    """The counters of one task's container."""

    service_id: ServiceID
    service_name: str
    #: the task's name as in `service ps`, without the ID
    name: str
    reading: Reading


class Sample(msgspec.Struct, frozen=True, kw_only=True):
    """All of a node's counters at one moment of its monotonic clock."""

    at: Seconds
    host: Reading = Reading()
    disk: DiskSpace = DiskSpace()
    tasks: Mapping[TaskID, TaskReading] = {}
    #: connections that entered the mesh on this node so far
    connections: Mapping[ServiceID, int] = {}
    #: the totals of `ingress.virtual_ips.counters`
    vip_connections: Mapping[ServiceID, int] = {}
    packets: Mapping[ServiceID, int] = {}
    #: requests that this node's proxy has got so far
    requests: Mapping[ServiceID, int] = {}
    #: What the clients of each routed service have got from the proxy so far.
    answers: Mapping[str, Tally] = {}
    #: The OOM kills so far, for the services that had any.
    oom_kills: Mapping[ServiceID, int] = {}


class _Track:
    """The time series of one service.  The last point belongs to the current step."""

    def __init__(self) -> None:
        #: The averages of cores, memory, connections and requests.
        self.columns = tuple(array("f", [0]) for _ in range(4))
        #: The counts, in the order of `_list_totals`.  Each is empty until it has counted
        #: something.
        self.counts: list[array[float]] = []
        #: The number of samples in the last point.
        self._count = 0

    def advance(self, steps: int) -> None:
        self._count = 0
        for column in filter(None, (*self.columns, *self.counts)):
            column.extend([0] * min(steps, POINTS))
            del column[:-POINTS]

    def add(self, load: Load) -> None:
        self._count += 1
        values = (load.cores, load.memory_bytes, load.connections, load.requests)
        for column, value in zip(self.columns, values, strict=True):
            column[-1] += (value - column[-1]) / self._count  # a running mean

    def add_counts(self, counts: Sequence[int]) -> None:
        while len(self.counts) < len(counts):
            self.counts.append(array("f"))
        for column, count in zip(self.counts, counts, strict=False):
            if column:
                column[-1] += count
            elif count:
                column.append(count)


class Recorder:
    """One node's usage."""

    def __init__(self) -> None:
        self.sample: Sample | None = None
        #: None before the second sample, because a rate needs two
        self.current: Current | None = None
        #: the least recently active service comes first
        self._tracks: dict[ServiceID, _Track] = {}

    def record(self, sample: Sample) -> None:
        """Compute the rates since the previous sample, and add them to each service's series."""
        before = self.sample
        self.sample = sample
        if before is None or sample.at <= before.at:
            return
        self.current = _compute_rates(before, sample)
        if steps := int(sample.at // STEP_S - before.at // STEP_S):
            for track in self._tracks.values():
                track.advance(steps)
        loads = self.current.services
        counts = _count_growth(before, sample)
        active = dict.fromkeys((*loads, *counts))
        for service_id in active:
            self._tracks[service_id] = self._tracks.pop(service_id, _Track())
        max_tracks = len(active) + MOST_IDLE
        for service_id in list(self._tracks)[:-max_tracks]:
            del self._tracks[service_id]
        for service_id, track in self._tracks.items():
            track.add(loads.get(service_id) or Load())
            track.add_counts(counts.get(service_id, ()))

    def series(self, service_id: ServiceID) -> Series:
        """Return a service's load since it first used this node, for at most a day."""
        track = self._tracks.get(service_id)
        is_counted = self.sample is not None and service_id in self.sample.requests
        # A routed service without traffic reports a 0, and any other service an empty series.
        no_answers = [0.0] if self.sample and service_id in self.sample.answers else ()
        if track is None:
            return Series(requests=[0] if is_counted else (), answers=no_answers)
        cores, memory, connections, requests = (column.tolist() for column in track.columns)
        counts = [column.tolist() for column in track.counts]
        kills, answers, errors, *times = counts or [[], [], []]
        return Series(
            cores=cores,
            memory_bytes=memory,
            connections=connections,
            requests=requests if is_counted or any(requests) else (),
            answers=answers or no_answers,
            errors=errors,
            oom_kills=kills,
            answer_times=times,
        )


def _list_totals(oom_kills: int, tally: Tally) -> tuple[int, ...]:
    return oom_kills, tally.requests, tally.errors, *tally.times


def _count_growth(before: Sample, after: Sample) -> dict[ServiceID, list[int]]:
    """Return how far the totals have grown, for the services where any has."""
    growth = {}
    for service_id in map(ServiceID, (*after.answers, *after.oom_kills)):
        tally = after.answers.get(service_id, Tally())
        # A route that is added again may bring its old totals.
        earlier = before.answers.get(service_id, tally)
        pairs = zip_longest(
            _list_totals(before.oom_kills.get(service_id, 0), earlier),
            _list_totals(after.oom_kills.get(service_id, 0), tally),
            fillvalue=0,
        )
        if any(counts := [max(0, new - old) for old, new in pairs]):
            growth[service_id] = counts
    return growth


def _compute_rates(before: Sample, after: Sample) -> Current:
    def rate(old: int, new: int) -> float:
        # A counter that went down has started again from zero.
        growth = new - old if new >= old else new
        return growth / (after.at - before.at)

    def rates(old: Mapping[ServiceID, int], new: Mapping[ServiceID, int]) -> dict[ServiceID, float]:
        return {
            key: rate(old[key], count) for key, count in new.items() if old.get(key, count) != count
        }

    # A task counts from its second sample: after a restart of swarmd its counters may be days old.
    tasks: dict[ServiceID, list[tuple[Reading, Reading]]] = defaultdict(list)
    for task_id, task in after.tasks.items():
        if task_id in before.tasks:
            tasks[task.service_id].append((before.tasks[task_id].reading, task.reading))
    connections = rates(before.connections, after.connections)
    to_vips = rates(before.vip_connections, after.vip_connections)
    packets = rates(before.packets, after.packets)
    requests = rates(before.requests, after.requests)
    return Current(
        cores=max(0, after.host.cpu_ns - before.host.cpu_ns) / (after.at - before.at) / 1e9,
        memory_bytes=after.host.memory_bytes,
        disk_bytes=after.disk.used_bytes,
        disk_total_bytes=after.disk.total_bytes,
        services={
            service_id: Load(
                tasks=len(tasks[service_id]),
                cores=sum(rate(old.cpu_ns, new.cpu_ns) for old, new in tasks[service_id]) / 1e9,
                memory_bytes=sum(new.memory_bytes for _, new in tasks[service_id]),
                connections=connections.get(service_id, 0) + to_vips.get(service_id, 0),
                packets=packets.get(service_id, 0),
                requests=requests.get(service_id, 0),
            )
            for service_id in {**tasks, **connections, **to_vips, **packets, **requests}
        },
    )
