"""Damage in copies is found before they are needed."""

from collections.abc import Mapping

import pytest

from swarmd.health import upkeep
from swarmd.model.spec import SECOND
from swarmd.model.storage.operation import Action, Operation, operation_id
from swarmd.sim.workloads.client import Client
from swarmd.sim.workloads.data import set_up_backups
from swarmd.store.view import View
from swarmd.volumes import schedule
from swarmd.volumes.mirrors import _pool_health
from swarmd.volumes.repository import host_of
from tests.advice import find_commands
from tests.unit.advice.conftest import Site

pytestmark = pytest.mark.slow


def follows_each_backup(view: View, backup: Operation, _now: int) -> bool:
    prune = view.operations().get(operation_id(backup.service, backup.slot, Action.PRUNE))
    return prune is None or prune.queued_at < backup.since


def has_pruned(operations: Mapping[str, Operation]) -> bool:
    prune = operations.get("db.1/prune")
    return bool(prune and prune.has_ended and prune.queued_at >= operations["db.1/backup"].since)


def test_damage_in_a_repository_is_a_problem_until_its_part_can_be_read(
    site: Site, monkeypatch: pytest.MonkeyPatch
) -> None:
    first = site.world.machines[0]
    storage = site.world.storage
    monkeypatch.setattr(schedule, "_needs_prune", follows_each_backup)
    site.swarm.loop.run_until_complete(set_up_backups(Client(site.world), first))
    site.form(managers=1, flags="--sticky --backup @yearly --backup-mode live")

    def prune() -> Operation:
        """Make a backup, and let one prune follow it."""
        site.user.ok(first, "swarmd volume backup db")
        site.user.wait_until(lambda: has_pruned(first.daemon.view().operations()))
        return first.daemon.view().operations()["db.1/prune"]

    assert prune().check_part == 1
    (location,) = (name for name in storage.snapshots if name.endswith("/db"))
    storage.damaged_parts.add((location, 2))
    assert [prune().check_part, prune().check_part] == [2, 2]
    status = site.user.run(first, "swarmd status").out
    assert "CRITICAL  the backups of db.1 are damaged" in status
    problems = upkeep.backups(first.daemon.view(), 0)
    assert [one.follows for one in problems if "damaged" in one.title] == [""]
    site.user.ok(first, find_commands(status)[0])
    state = first.daemon.view().operations()[".0/prune"]
    assert (state.check_part > 0, state.failure) == (True, "")
    site.check(first, managers=1)
    storage.damaged_parts.clear()
    assert (prune().failure, "damaged" in site.user.run(first, "swarmd status").out) == ("", False)


def test_backups_without_a_schedule_are_checked_and_never_pruned(
    site: Site, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def prune(_archive, _repository, host, _keep) -> None:
        pruned.append(host)

    first = site.world.machines[0]
    storage = site.world.storage
    pruned = []
    site.swarm.loop.run_until_complete(set_up_backups(Client(site.world), first))
    site.form(managers=1, flags="--sticky --backup-mode live")
    monkeypatch.setattr(type(first.daemon._ports.archive), "prune", prune)
    site.user.ok(first, "swarmd volume backup db")
    site.user.wait(70)
    assert "db.1/prune" not in first.daemon.view().operations()

    (location,) = (name for name in storage.snapshots if name.endswith("/db"))
    storage.damaged_parts.add((location, 2))
    monkeypatch.setattr(schedule, "_DAY", 30 * SECOND)
    site.user.wait(200)
    assert "the backups of db.1 are damaged" in site.user.run(first, "swarmd status").out
    assert first.daemon.view().operations()["db.1/prune"].title == "backup check of db.1"
    storage.damaged_parts.clear()
    site.user.wait(100)
    assert "damaged" not in site.user.run(first, "swarmd status").out
    assert set(pruned) == {host_of("", 0)}


def test_a_damaged_pool_is_a_problem(site: Site, monkeypatch: pytest.MonkeyPatch) -> None:
    first, second, _ = site.world.machines
    monkeypatch.setattr(_pool_health, "_FIRST_SCRUB_DELAY_S", 0)
    monkeypatch.setattr(_pool_health, "_SCRUB_POLL_S", 1)
    second.engine.has_pool = second.engine.is_pool_damaged = True
    site.join(second, first, "worker")
    site.user.wait(25)
    assert "CRITICAL  the pool of h2 is damaged" in site.user.run(first, "swarmd status").out
