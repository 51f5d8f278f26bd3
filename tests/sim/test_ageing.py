"""Releases and previews, again and again on full disks: whatever swarmd keeps levels off."""

import json
from collections import Counter, deque
from collections.abc import Iterator, Mapping
from itertools import pairwise

import pytest

from swarmd.api.writes import cleanup
from swarmd.stacks import recording
from tests.unit.images.test_prune import LAYER_BYTES, SmallDisks, shop  # noqa: F401
from tests.unit.stacks.test_expiry import _list_volumes  # noqa: F401

#: What has a limit that a short run does not reach.
BOUNDED = (
    "swarmd.raft.",
    "swarmd.store.history.",
    "swarmd.store.tables.Tables._results",
    "swarmd.api.docker.events.EventLog._past",
    "swarmd.dispatcher.feed.plane_log.PlaneLog._changes",
    "swarmd.images.arrivals.Arrivals._small",
    "swarmd.kept_logs.keeper.Keeper._parts",
    # A node's former homes, and their index.
    "swarmd.agent.homes.HomeMemory.changes",
    "swarmd.model.assignment.SessionMessage.homes",
    "swarmd.model.node.Node.home_changes",
    "swarmd.store.tables.Tables._marked",
)


def list_parts(value: object) -> Iterator[tuple[str, object]]:
    kind = type(value)
    if kind.__module__.startswith("swarmd.") and not kind.__module__.startswith("swarmd.sim."):
        for name in getattr(value, "__struct_fields__", None) or getattr(value, "__dict__", ()):
            yield f"{kind.__module__}.{kind.__name__}.{name}", getattr(value, name)


def count_all(swarm: SmallDisks) -> Counter[str]:
    """The items in the daemons' collections by their attribute, and what the hosts have."""
    counts, seen, machines = Counter[str](), {}, swarm.swarm.world.machines
    for host in machines:
        counts["files"] += len(host.host.disk.files)
        for kind in ("containers", "networks", "volumes"):
            counts[kind] += len(getattr(host.engine, kind))
        counts["images"] += len(host.engine.images & host.engine.built.keys())
    pending = deque[tuple[str, object]](("daemon", host.daemon) for host in machines)
    while pending:
        owner, value = pending.popleft()
        if id(value) in seen or owner.startswith(BOUNDED):
            continue
        seen[id(value)] = value
        if isinstance(value, dict | list | set | frozenset | tuple | deque):
            counts[owner] += len(value)
            items = value.values() if isinstance(value, Mapping) else value
            pending += ((owner, item) for item in items)
        else:
            pending += list_parts(value)
    return counts


def list_growing(swarm: SmallDisks, rounds: range) -> list[str]:
    """What grows with each of these rounds of a release and a preview."""
    counts = []
    for number in rounds:
        swarm.release(swarm.ship(number))
        db = {"image": "busybox", "volumes": ["data:/data"]}
        file = swarm.folder / "compose.yaml"
        file.write_text(json.dumps({"services": {"db": db}, "volumes": {"data": {}}}))
        swarm.ok(f"up -d -p pr-{number} --pull never -f {file} --ttl 1h")
        swarm.ok(f"stack ttl pr-{number} 1s")
        swarm.wait(12)
        counts.append(count_all(swarm))
    pairs = list(pairwise(counts))
    return sorted(key for key in counts[-1] if all(old[key] < new[key] for old, new in pairs))


def test_everything_levels_off_and_a_leak_is_found(
    shop: SmallDisks,  # noqa: F811
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(recording, "KEPT", 4)
    monkeypatch.setattr(cleanup, "REMOVED_STACKS", 2)
    shop.other_bytes = 82 * LAYER_BYTES
    assert list_growing(shop, range(8)) == []
    monkeypatch.setattr(cleanup, "REMOVED_STACKS", 1000)
    assert "swarmd.store.tables.Tables._stacks" in list_growing(shop, range(8, 11))
