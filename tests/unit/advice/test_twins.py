"""A swarm is rebuilt while its first host lives on, and both write to one repository."""

import re
from pathlib import Path
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from swarmd.model.spec import SECOND
from swarmd.sim.fakes.volumes import SimArchive
from swarmd.sim.workloads.client import Client
from swarmd.sim.workloads.data import LOCATION, set_up_backups
from swarmd.sim.world import Machine
from swarmd.volumes import schedule
from tests.advice import find_commands
from tests.unit.advice.conftest import DATA, Site

pytestmark = pytest.mark.slow

REBUILD = f"swarmd restore --from {LOCATION} --secret-file store.env"
WARNING = "another swarm writes to this swarm's backups"
DB = f"{LOCATION}/services/db"


class Twins:
    """The swarm begins on `old`.  No host reaches another, and all reach the repository."""

    def __init__(self, site: Site) -> None:
        self.site = site
        self.user = site.user
        self.storage = site.world.storage
        self.old, self.new, self.third = site.world.machines

    def back_up(self, host: Machine, row: str) -> str:
        """Add a row, and wait for its backup and the state's.  Returns the short id of the first."""
        host.engine.directories[DATA] += (row,)
        said = self.user.ok(host, "swarmd volume backup db")
        self.user.wait(10)
        return re.search("Saved db.1 as (\\w+)", said)[1]

    def rebuild(self, host: Machine, flags: str = "") -> str:
        ran = self.user.run(host, f"{REBUILD} --nodes 1 {flags}")
        assert ran.code == 0, ran
        self.user.wait(10)
        return ran.out + ran.err

    def part(self, *, is_recovered: bool = True) -> None:
        """Rebuild the swarm on `new`, and let the old host come back."""
        self.site.stop(self.old, power=True)
        self.rebuild(self.new)
        self.site.start(self.old)
        self.user.wait(10)
        if is_recovered:
            self.user.ok(self.old, "swarmd swarm init --force-new-cluster")
        self.user.wait(20)

    @staticmethod
    def read(host: Machine) -> list[str]:
        rows = host.engine.directories[DATA]
        return [row for row in rows if not row.startswith(("start ", "end "))]

    def remove_marks(self, *ids: str) -> None:
        """Make these snapshots, or all, look as if an older swarmd had written them."""
        for listed in self.storage.snapshots.values():
            for number, snapshot in enumerate(listed):
                if snapshot.id.startswith(ids or ""):
                    tags = tuple(tag for tag in snapshot.tags if not tag.startswith("writer="))
                    listed[number] = replace(snapshot, tags=tags)

    def list_writers(self, host: Machine) -> list[str]:
        return self.user.ok(host, "swarmd volume backups --format {{.Writer}} db").splitlines()


@pytest.fixture
def twins(site: Site, monkeypatch: pytest.MonkeyPatch) -> Twins:
    monkeypatch.chdir(site.folder)
    Path("store.env").write_text("a password that is long enough")
    twins = Twins(site)
    archive = SimArchive(twins.third.engine, lambda: True, twins.storage)
    monkeypatch.setattr("swarmd.cli.commands.rebuild.Restic", lambda: archive)
    in_simulation = SimpleNamespace(run=site.swarm.loop.run_until_complete)
    monkeypatch.setattr("swarmd.cli.commands.rebuild.asyncio", in_simulation)
    monkeypatch.setattr("swarmd.client.operations.time.time_ns", twins.old.host.clock.wall)
    names = [machine.name for machine in site.world.machines]
    site.world.fabric.cut = {(one, other) for one in names for other in names if one != other}
    site.swarm.loop.run_until_complete(set_up_backups(Client(site.world), twins.old))
    flags = "--sticky --backup @yearly --backup-mode live --mount src=data,dst=/d"
    site.user.ok(twins.old, f"swarmd service create -d --name db {flags} busybox")
    site.user.wait_until(lambda: bool(site.find_hosts()))
    twins.back_up(twins.old, "shared")
    return twins


@pytest.mark.parametrize("is_recovered", [True, False])
def test_a_restore_takes_a_twins_backup_only_by_its_id(twins: Twins, is_recovered: bool) -> None:
    twins.part(is_recovered=is_recovered)
    twins.back_up(twins.new, "new")
    foreign = twins.back_up(twins.old, "old")
    assert twins.list_writers(twins.new) == [
        "this swarm, before a recovery or restore",
        "this swarm",
        "a twin of this swarm",
    ]
    for flags in ("", "--at 0s"):
        ran = twins.user.run(twins.new, f"swarmd volume restore {flags} db")
        assert (ran.code, twins.read(twins.new)) == (0, ["shared", "new"])
        assert find_commands(ran.err) == [f"swarmd volume restore --at {foreign} db.1"]
    ran = twins.user.run(twins.new, find_commands(ran.err)[0])
    assert "was written by another swarm" in ran.err
    assert twins.read(twins.new) == ["shared", "old"]

    twins.back_up(twins.new, "later")
    twins.user.ok(twins.old, "swarmd volume restore db")
    assert twins.read(twins.old) == ["shared", "old"]
    for host in (twins.old, twins.new):
        assert WARNING in twins.user.run(host, "swarmd status").out


def test_a_rebuild_takes_the_backups_after_the_last_state_and_sees_no_twin(twins: Twins) -> None:
    states = twins.storage.snapshots[f"{LOCATION}/swarm"]
    saved = len(states)
    twins.back_up(twins.old, "last")
    del states[saved:]
    twins.site.stop(twins.old, power=True)
    assert "nother swarm" not in twins.rebuild(twins.new)
    assert twins.read(twins.new) == ["shared", "last"]
    twins.user.ok(twins.new, "swarmd swarm init --force-new-cluster")
    twins.user.wait(20)
    twins.back_up(twins.new, "recovered")
    assert WARNING not in twins.user.run(twins.new, "swarmd status").out
    twins.site.stop(twins.new, power=True)
    assert "nother swarm" not in twins.rebuild(twins.third)
    assert twins.read(twins.third) == ["shared", "last", "recovered"]


@pytest.mark.parametrize(("choice", "row"), [(0, "new"), (1, "old")])
def test_a_rebuild_asks_which_twin_is_meant(twins: Twins, choice: int, row: str) -> None:
    twins.part()
    twins.back_up(twins.new, "new")
    twins.back_up(twins.old, "old")
    flags = re.findall(r"--at \w+", twins.user.refused(twins.third, REBUILD))
    assert len(flags) == 2
    twins.rebuild(twins.third, flags[choice])
    assert twins.read(twins.third) == ["shared", row]


def test_a_twin_that_has_long_been_silent_is_only_named(
    twins: Twins, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("swarmd.cli.commands.rebuild._TWIN_SILENCE", 60 * SECOND)
    monkeypatch.setattr("swarmd.health.upkeep._TWIN_SILENCE", 60 * SECOND)
    twins.part()
    twins.site.stop(twins.old, power=True)
    twins.user.wait(100)
    twins.back_up(twins.new, "new")
    assert WARNING not in twins.user.run(twins.new, "swarmd status").out
    assert "Another swarm has written to this location too" in twins.rebuild(twins.third)
    assert twins.read(twins.third) == ["shared", "new"]


def test_the_id_of_an_earlier_state_brings_the_volumes_of_its_time(twins: Twins) -> None:
    state = twins.storage.snapshots[f"{LOCATION}/swarm"][-1]
    twins.back_up(twins.old, "later")
    twins.rebuild(twins.new, f"--at {state.id[:8]}")
    assert twins.read(twins.new) == ["shared"]


def test_backups_without_a_mark_stay_usable(twins: Twins) -> None:
    twins.remove_marks()
    twins.site.stop(twins.old, power=True)
    assert "nother swarm" not in twins.rebuild(twins.new)
    assert (twins.read(twins.new), twins.list_writers(twins.new)) == (["shared"], ["unknown"])


def test_an_older_twin_is_known_by_its_missing_marks(twins: Twins) -> None:
    twins.part()
    twins.back_up(twins.new, "new")
    twins.remove_marks(twins.back_up(twins.old, "old"))
    twins.user.ok(twins.new, "swarmd volume restore db")
    assert twins.read(twins.new) == ["shared", "new"]


@pytest.mark.parametrize("has_twin", [True, False])
def test_a_prune_deletes_nothing_that_a_twin_may_need(
    twins: Twins, monkeypatch: pytest.MonkeyPatch, has_twin: bool
) -> None:
    async def keep_only_the_last(_archive, repository, host, _keep, tag="") -> None:
        listed = twins.storage.snapshots[repository.location]
        counted = [one for one in listed if one.host == host and (not tag or tag in one.tags)]
        listed[:] = [one for one in listed if one not in counted[:-1]]

    shared = twins.storage.snapshots[DB][0].id[:8]
    twins.part()
    foreign = [twins.back_up(twins.old, row) for row in ("one", "two") if has_twin]
    twins.site.stop(twins.old, power=True)
    twins.back_up(twins.new, "first")
    monkeypatch.setattr(SimArchive, "prune", keep_only_the_last)
    monkeypatch.setattr(schedule, "_DAY", 30 * SECOND)
    last = twins.back_up(twins.new, "second")
    twins.user.wait(130)
    kept = [snapshot.id[:8] for snapshot in twins.storage.snapshots[DB]]
    assert kept == ([shared, *foreign, last] if has_twin else [last])
