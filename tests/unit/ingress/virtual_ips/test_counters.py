"""Totals of the counters in containers."""

import itertools
from types import SimpleNamespace

from swarmd.ingress.virtual_ips import counters


async def test_totals_ignore_old_counts_and_outlast_containers_and_tables():
    clock = SimpleNamespace(monotonic=itertools.count().__next__)
    readings = [{1: 900}, {1: 902, 2: 0}, {1: 903, 2: 4}, {2: 4}, {2: 1}]

    class Kernel:
        async def container_counters(self, _table, _pids):
            return {pid: {"connections_web": n} for pid, n in readings.pop(0).items()}

    counts = counters.ContainerCounts(Kernel(), clock, lambda: [1, 2])
    assert [(await counts.connections())["web"] for _ in range(5)] == [0, 2, 7, 7, 8]
