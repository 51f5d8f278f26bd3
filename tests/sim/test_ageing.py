"""Releases, previews, jobs and backups, again and again on full disks: all that is kept levels off."""

from collections import Counter
from itertools import pairwise
from pathlib import Path

import pytest

from swarmd.api.writes import cleanup
from swarmd.stacks import recording
from tests.sim.ageing import DISK_BYTES, Site, open_site

#: What has a limit that only `benchmarks.year` reaches.
BOUNDED = (
    "backups",
    "bytes in raft",
    "kept logs",
    "swarmd.routes.meter.TrafficMeter._task_ids",
    "swarmd.usage.recorder.Recorder._tracks",
    "swarmd.raft.",
    "swarmd.store.history.",
    "swarmd.store.view.View._results",
    "swarmd.api.docker.events.EventLog._past",
    "swarmd.dispatcher.feed.plane_log.PlaneLog._changes",
    "swarmd.images.arrivals.Arrivals._small",
    "swarmd.kept_logs.keeper.Keeper._parts",
    # A node's former homes, and their index.
    "bytes in homes",
    "swarmd.agent.homes.HomeMemory.changes",
    "swarmd.model.assignment.SessionMessage.homes",
    "swarmd.model.node.Node.home_changes",
    "swarmd.store.view.View._marked",
)


def release_and_count(site: Site, rounds: int) -> Counter[str]:
    """The counts after these rounds of a release and a preview, once the expiries have caught up."""
    for _ in range(rounds):
        site.release(has_preview=True)
    site.user.wait_until(lambda: len(site.user.swarm.second.daemon.view().expiries()) == 1, 180)
    site.user.wait(10)
    return site.count_all(BOUNDED)


def list_growing(counts: list[Counter[str]]) -> list[str]:
    """What has grown by at least one for each of the two rounds between all counts."""
    pairs = list(pairwise(counts))
    return sorted(key for key in counts[-1] if all(old[key] + 2 <= new[key] for old, new in pairs))


def test_everything_levels_off_and_a_leak_is_found(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(recording, "KEPT", 4)
    monkeypatch.setattr(cleanup, "REMOVED_STACKS", 2)
    with open_site(tmp_path, DISK_BYTES * 80 // 100) as site:
        site.ok("swarm update --task-history-limit 1")
        counts = [release_and_count(site, rounds) for rounds in (3, 2, 2, 2)]
        assert list_growing(counts) == []
        monkeypatch.setattr(cleanup, "REMOVED_STACKS", 1000)
        monkeypatch.setattr("swarmd.api.writes.expired.purged", lambda *_: [])
        counts = [counts[-1], release_and_count(site, 2)]
        assert "swarmd.store.view.View._stacks" in list_growing(counts)
