"""Hosts that stutter, hang, lose a disk or lose power together: a fail-over makes it no worse."""

import asyncio
import itertools
import re

import pytest

from swarmd.cli.commands.hosts import remote
from swarmd.cli.commands.hosts.facts import Facts
from swarmd.errors import NoLeaderError
from swarmd.model.node import NodeState
from swarmd.model.settings import home_label
from swarmd.model.spec import SECOND
from swarmd.model.storage.operation import Action, Phase
from swarmd.sim.fakes.pool import SimPool
from swarmd.sim.fakes.volumes import SimArchive
from swarmd.sim.workloads.client import answer
from swarmd.volumes.loop import Operations
from swarmd.volumes.mirrors.streams import SnapshotSender
from tests.unit.volumes.helpers.lesser_failures import is_served, list_containers, settle
from tests.unit.volumes.helpers.mirrors import MirrorStory, given, story
from tests.unit.volumes.story import UPDATE

__all__ = ["story"]

pytestmark = pytest.mark.slow


def find_leader(story: MirrorStory):
    return next(host for host in story.world.live() if host.manager and host.manager.is_leader())


def cut(story: MirrorStory, host, *, is_one_way: bool = False) -> None:
    """Break the link between that host and the home."""
    way = (host.name, story.home.name)
    story.world.fabric.cut = {way} if is_one_way else {way, way[::-1]}
    story.home.undisturbed_since = float("inf")


def measure(story: MirrorStory, holds, within_s: float = 120) -> float:
    began = story.world.loop.now
    story.user.wait_until(holds, within_s)
    return story.world.loop.now - began


def await_failover(story: MirrorStory, within_s: float = 120) -> float:
    return measure(story, lambda: story.other in story.scene.hosts(), within_s)


@pytest.mark.parametrize("cut_s", [3, 8, 12])
def test_a_cut_within_the_lease_keeps_the_container(story: MirrorStory, cut_s: int) -> None:
    before = settle(story)
    story.scene.cut_off(story.home)
    story.user.wait(cut_s)
    story.world.fabric.cut = set()
    assert measure(story, lambda: is_served(story)) <= 3
    story.user.wait(60)
    assert list_containers(story) == before
    assert story.read_problems() == ""


@given(managers=3)
@pytest.mark.parametrize("is_one_way", [False, True])
def test_a_manager_relays_the_renewals(story: MirrorStory, is_one_way: bool) -> None:
    before = settle(story)
    node_id = story.home.node_id
    cut(story, find_leader(story), is_one_way=is_one_way)
    for _ in range(30):
        story.user.wait(5)
        assert (list_containers(story), is_served(story)) == (before, True)
    assert story.scene.view.node(node_id).status.state is NodeState.DOWN
    assert "another manager relays its lease" in story.read_problems()

    story.write("while relayed")
    story.await_copy(story.other)
    story.world.kill(story.home, power=True)
    assert await_failover(story) < 45
    story.check_runs_on(story.other)


@given(managers=3)
def test_a_manager_grants_no_renewal_itself(story: MirrorStory) -> None:
    settle(story)
    leader = find_leader(story)
    others = [host for host in story.scene.managers if host is not leader]
    for host in (leader, others[0]):
        story.world.kill(host, power=True)
    assert measure(story, lambda: not list_containers(story)) < 26


@given(managers=3)
def test_a_new_leader_waits_for_what_the_former_has_relayed(story: MirrorStory) -> None:
    settle(story)
    leader = find_leader(story)
    cut(story, leader)
    story.user.wait(90)
    story.scene.cut_off(story.home)
    story.world.kill(leader)
    assert await_failover(story) > 20  # the story notes a start beside the old task


@pytest.mark.parametrize(("limit", "away_s"), [("1m", 35), ("5m", 70)])
def test_a_planned_stop_extends_the_lease(story: MirrorStory, limit: str, away_s: int) -> None:
    story.run(f"{UPDATE} --failover-max-loss {limit} db")
    before = settle(story)
    stop(story)
    story.user.wait(away_s)
    story.revive(story.home)
    story.user.wait(60)
    assert (list_containers(story), is_served(story)) == (before, True)


def stop(story: MirrorStory) -> None:
    story.complete(answer(story.home, story.home.daemon.prepare_stop()))
    story.world.kill(story.home)


def test_a_stop_for_good_loses_no_more_than_the_limit(story: MirrorStory) -> None:
    settle(story)
    stop(story)
    assert 45 < await_failover(story) < 75
    (writes,) = story.scene.view.failovers()[home_label("db", 1)].lost_writes
    assert writes.fenced_at - writes.copied_at <= 65 * SECOND


def test_a_crash_within_the_lease_keeps_the_container(story: MirrorStory) -> None:
    before = settle(story)
    assert story.home.daemon.needs_quick_restart()
    assert not story.other.daemon.needs_quick_restart()
    for _ in range(3):
        story.world.kill(story.home)
        story.user.wait(13)
        story.revive(story.home)
    assert (list_containers(story), is_served(story)) == (before, True)


@given(labels={"swarmd.mirror": "5m", "swarmd.failover-max-loss": "15m"})
def test_a_home_that_can_still_send_loses_no_write(story: MirrorStory) -> None:
    story.user.wait(30)
    cut(story, story.scene.managers[0])
    story.user.wait(10)
    story.write("after the cut")
    await_failover(story)
    assert "after the cut" in story.scene.writes(story.other)
    assert "lacks its writes" not in story.read_problems()


def test_a_silent_death_costs_less_than_45_seconds(story: MirrorStory) -> None:
    settle(story)
    story.scene.cut_off(story.home)
    assert await_failover(story) < 40


@pytest.mark.parametrize("fault", ["read-only", "frozen", "hung"])
def test_a_failed_pool_fails_over(story: MirrorStory, fault: str) -> None:
    settle(story)
    story.home.engine.pool_fault = fault
    assert await_failover(story) < 50
    story.user.wait(20)
    story.check_runs_on(story.other)
    problems = story.read_problems()
    assert re.search("its pool (takes no writes|does not answer)", problems)
    assert "h2 has a failed pool" in problems
    story.home.engine.pool_fault = ""
    story.await_copy(story.home)
    story.user.wait(6)
    story.lose(story.other)
    story.check_runs_on(story.home)


def test_a_task_that_a_frozen_pool_holds_is_cut_off(story: MirrorStory, monkeypatch) -> None:
    async def ignore(*_args) -> None:
        """A process that waits for the disk takes no signal."""

    before = settle(story)
    for method in ("kill_container", "remove_container"):
        monkeypatch.setattr(story.home.daemon._ports.engine, method, ignore)
    story.world.on_act = lambda *_: None
    story.scene.checks._check_lease = lambda _: None
    story.home.engine.pool_fault = "frozen"
    await_failover(story)
    story.user.wait(30)
    assert before < list_containers(story)
    (fence,) = (
        rules for rules in story.home.host.kernel.tables.values() if "swarmd_fence" in rules
    )
    assert "add element" not in fence


def test_a_dead_disk_fails_over_although_it_holds_the_state_too(story: MirrorStory) -> None:
    settle(story)
    story.home.engine.pool_fault = "read-only"
    story.home.host.disk.is_full = True
    assert await_failover(story) < 60


def test_a_lease_that_cannot_be_saved_leaves_the_former_one_confirmed(story: MirrorStory) -> None:
    settle(story)
    story.home.host.disk.is_full = True
    story.run(f"{UPDATE} --move-after 50s db")
    story.user.wait(10)
    story.world.kill(story.home, power=True)
    assert 45 < await_failover(story) < 65


def test_a_slow_disk_and_a_short_freeze_are_no_failure(story: MirrorStory, monkeypatch) -> None:
    before = settle(story)
    monkeypatch.setattr(SnapshotSender, "is_struggling", lambda _: True)
    story.home.engine.pool_delay_s = 100
    story.user.wait(120)
    story.home.engine.pool_delay_s = 0
    story.home.engine.pool_fault = "frozen"
    story.user.wait(8)
    story.home.engine.pool_fault = ""
    story.user.wait(60)
    assert (list_containers(story), story.read_problems()) == (before, "")


@given(labels={"swarmd.mirror": "10s"})
def test_a_failed_pool_without_a_failover_is_named(story: MirrorStory) -> None:
    story.await_copy(story.other)
    story.home.engine.pool_fault = "frozen"
    story.user.wait(55)
    assert "its pool does not answer" in story.read_problems()
    assert story.scene.hosts() == [story.home]


def test_a_failed_pool_that_cannot_fail_over_names_the_restore(story: MirrorStory) -> None:
    settle(story)
    story.home.engine.pool_fault = "read-only"
    story.world.kill(story.other)
    story.user.wait(70)
    problems = story.read_problems()
    assert "db.1 does not fail over: the pool of h2 has failed" in problems
    story.run(f"{UPDATE} --label-rm swarmd.failover-max-loss db")
    story.revive(story.other)
    story.user.follow(story.scene.managers[0], problems)
    story.check_runs_on(story.other)


def black_out(story: MirrorStory, seconds: int) -> None:
    for host in story.world.machines:
        story.world.kill(host, power=True)
    story.user.wait(seconds)
    for host in story.world.machines:
        if host is not story.home:
            story.scene.swarm.loop.call_soon(story.world.revive, host)
    story.user.wait(10)
    story.complete(story.scene.until(lambda: True))  # it follows the new managers' states


@given(managers=3)
def test_a_blackout_does_not_count_as_lost_writes(story: MirrorStory) -> None:
    settle(story)
    black_out(story, 600)
    story.check_waits(240, "All managers were off, so it may only be late")
    assert await_failover(story) < 90
    story.check_runs_on(story.other)
    (writes,) = story.scene.view.failovers()[home_label("db", 1)].lost_writes
    assert writes.down_at - writes.copied_at <= 60 * SECOND


def test_a_late_home_keeps_its_slot_and_is_not_spared_later(story: MirrorStory) -> None:
    settle(story)
    story.write("not copied")
    black_out(story, 120)
    story.user.wait(200)
    story.revive(story.home)
    assert (story.await_hosts(), story.scene.last("restore")) == ([story.home], None)
    settle(story)
    story.world.kill(story.home, power=True)
    assert await_failover(story) < 45


def test_a_mirror_that_was_late_before_the_blackout_is_not_used(story: MirrorStory) -> None:
    settle(story)
    story.world.fabric.cut = {(story.home.name, story.other.name)}
    story.user.wait(50)
    black_out(story, 120)
    story.world.fabric.cut = set()
    story.check_waits(420, "db.1 does not fail over")


def count_whole_copies(story: MirrorStory) -> int:
    return sum(host.engine.sent_snapshots.count(False) for host in story.world.machines)


def vacate(story: MirrorStory, host) -> None:
    while True:
        _, left = story.complete(answer(host, host.daemon.vacate(is_engine_only=False)))
        if not (left and host.daemon.vacating.is_pending()):
            return


@given(spares=1)
def test_a_reboot_moves_the_slot_first_and_sends_no_whole_copy(story: MirrorStory) -> None:
    story.user.wait_until(lambda: story.scene.view.mirrors() and story.mirror.copy, 120)
    target = next(host for host in story.world.machines if host.node_id == story.mirror.target)
    copies = count_whole_copies(story)
    for host, successor in ((story.home, target), (target, story.home)):
        story.await_copy(successor)
        story.write(row := f"the last row on {host.name}")
        began = story.world.loop.now
        vacate(story, host)
        assert "0 of 1" not in story.read_problems()
        story.user.wait_until(lambda s=successor: story.scene.hosts() == [s] and is_served(story))
        assert story.world.loop.now - began < 10
        assert row in story.scene.writes(successor)
        story.world.kill(host, power=True)
        story.user.wait(150)
        story.revive(host)
    story.await_copy(target)
    assert (count_whole_copies(story), story.read_problems()) == (copies, "")


def test_a_shutdown_without_a_leader_or_a_mirror_does_not_wait(story: MirrorStory) -> None:
    settle(story)
    for host in (story.other, story.scene.managers[0]):
        story.world.kill(host, power=True)
    began = story.world.loop.now
    vacate(story, story.home)
    assert (story.world.loop.now - began < 25, list_containers(story)) == (True, set())


@given(spares=1)
def test_all_hosts_are_rebooted_without_an_outage(
    story: MirrorStory, monkeypatch, tmp_path
) -> None:
    hosts = {host.name: host for host in story.world.machines}

    def survey(name: str) -> Facts:
        boot = str(hosts[name].host.clock.boots)
        return Facts(name, "", node_id=hosts[name].node_id, boot=boot, state="active")

    def reboot(name: str, _command: str) -> None:
        story.world.kill(hosts[name], power=True)
        story.user.wait(20)
        story.revive(hosts[name])

    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path))
    monkeypatch.setattr(remote, "survey", survey)
    monkeypatch.setattr(remote, "run", reboot)
    story.user.wait_until(lambda: story.scene.view.mirrors() and story.mirror.copy, 120)
    story.write("a row")
    copies = count_whole_copies(story)
    assert "moving its mirrored slots" in story.run("swarmd node reboot h2 h3 h4")
    assert "a row" in story.scene.writes(*story.await_hosts())
    assert count_whole_copies(story) == copies


def test_a_backup_right_after_a_failover_stops_nothing(story: MirrorStory) -> None:
    settle(story)
    story.lose(story.home)
    await_failover(story)
    story.user.wait(5)
    before = list_containers(story)
    assert "(snapshot)" in story.run("swarmd volume backup db")
    assert list_containers(story) == before


def test_an_idle_mirror_sends_nothing_and_stays_fresh(story: MirrorStory) -> None:
    settle(story)
    sent = len(story.home.engine.sent_snapshots)
    story.user.wait(200)
    assert (len(story.home.engine.sent_snapshots), story.read_problems()) == (sent, "")
    story.write("a row")
    story.await_copy(story.other)
    assert len(story.home.engine.sent_snapshots) == sent + 1
    story.lose(story.home)
    story.check_runs_on(story.other)


def test_a_shutdown_waits_half_a_minute_for_a_slow_copy(story: MirrorStory, monkeypatch) -> None:
    settle(story)
    monkeypatch.setattr(SimPool, "receive", lambda *_, **__: asyncio.sleep(600))
    began = story.world.loop.now
    vacate(story, story.home)
    assert (30 <= story.world.loop.now - began < 50, story.scene.hosts()) == (True, [])


def test_a_shutdown_outwaits_an_election_once_a_move_has_begun(
    story: MirrorStory, monkeypatch
) -> None:
    see_off = Operations._commit_departure
    calls = itertools.count()

    async def stutter(*args) -> bytes:
        if 1 <= next(calls) <= 2:
            raise NoLeaderError
        return await see_off(*args)

    settle(story)
    monkeypatch.setattr(Operations, "_commit_departure", stutter)
    vacate(story, story.home)
    assert story.mirror.source != story.home.node_id


def test_a_shutdown_moves_one_slot_after_the_other(story: MirrorStory) -> None:
    story.run("swarmd node update --label-add swarmd.home.files.1=yes h2")
    flags = "--sticky --mirror 10s --mount source=files,target=/files"
    story.run(f"swarmd service create -d --no-resolve-image --name files {flags} busybox")
    settle(story)
    story.user.wait(30)
    vacate(story, story.home)
    moves = [op for op in story.scene.view.operations().values() if op.action is Action.MOVE]
    assert [(move.phase, move.problem) for move in moves] == [(Phase.DONE, "")] * 2


@pytest.mark.parametrize(("seconds", "phase"), [(5, Phase.DONE), (600, Phase.FAILED)])
def test_a_running_backup_does_not_keep_a_slot_on_a_host_that_stops(
    story: MirrorStory, monkeypatch, seconds: int, phase: Phase
) -> None:
    save = SimArchive.save

    async def save_slowly(*args, **options):
        await asyncio.sleep(seconds)
        return await save(*args, **options)

    settle(story)
    monkeypatch.setattr(SimArchive, "save", save_slowly)
    story.run("swarmd volume backup -d db")
    story.user.wait(1)
    vacate(story, story.home)
    own = (op for op in story.scene.view.operations().values() if op.service == "db")
    phases = {op.action: op.phase for op in own}
    assert (phases[Action.MOVE], phases[Action.BACKUP]) == (Phase.DONE, phase)


def test_lost_writes_are_not_said_to_be_in_the_live_volume(story: MirrorStory) -> None:
    settle(story)
    story.lose(story.home)
    story.check_runs_on(story.other)
    story.revive(story.home)
    story.await_copy(story.home)
    story.run("swarmd volume move db.1 h2")
    assert (
        "in its old copy of volume data-1 (its name now ends in -before-" in story.read_problems()
    )


def test_a_long_check_of_the_repository_does_not_delay_a_failover(
    story: MirrorStory, monkeypatch
) -> None:
    def is_checking() -> bool:
        operations = story.scene.view.open_operations().values()
        return any(op.action is Action.PRUNE and op.is_under_way for op in operations)

    monkeypatch.setattr(SimArchive, "check", lambda *_: asyncio.sleep(3600))
    story.run("swarmd service update -d --label-add swarmd.backup=@hourly db")
    story.run("swarmd volume backup db")
    story.user.wait_until(is_checking, 300)
    settle(story)
    story.home.engine.pool_fault = "read-only"
    assert await_failover(story) < 50
