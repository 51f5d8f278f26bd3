"""A second node has a copy of a slot with `--mirror`, and the slot goes on from it."""

import json
import re
from pathlib import Path
from random import Random

import pytest

from swarmd.model.settings import home_label
from swarmd.model.storage.operation import Phase
from swarmd.sim.fakes.engine_state import POOL_PATH
from swarmd.sim.workloads.client import answer
from swarmd.volumes.messages import Round
from swarmd.volumes.mirrors.plan import accept_round
from swarmd.volumes.mirrors.streams import RefusedError, Source, fetch_snapshot
from swarmd.volumes.orders import make_mirror_order
from tests.advice import find_commands
from tests.unit.volumes.helpers.mirrors import LABELS, MirrorStory, given
from tests.unit.volumes.helpers.mirrors import story as story
from tests.unit.volumes.scene import DUMPS
from tests.unit.volumes.story import UPDATE

pytestmark = pytest.mark.slow


def test_each_host_dies_in_turn_and_the_slot_goes_on_from_its_mirror(story: MirrorStory) -> None:
    story.await_copy(story.other)
    assert story.count_starts() == 1, "a new volume is made in the pool"
    assert story.read_problems() == ""
    explained = story.run("swarmd service explain db")
    assert "db.1 is mirrored to h3 every 10s" in explained
    assert "db.1 fails over once h2 has been down for 30s" in explained
    assert re.search(r"db.1 +mirror +h3 .* copied every 10s", story.run("swarmd volume ps"))
    forecast = story.run("swarmd whatif --any-down")
    assert re.search(
        r"h2 +db.1 +30s, then it runs on its mirror +writes since its mirror", forecast
    )
    assert "pending for 30s, and then fail over to its mirror" in story.run(
        "swarmd whatif --down h2"
    )
    for second in ("h1", "h3"):
        assert "and then fail over" not in story.run(f"swarmd whatif --down h2 --down {second}")
    for home, other in ((story.home, story.other), (story.other, story.home)):
        story.write(f"row on {home.name}")
        story.await_copy(other)
        story.write("lost row")
        died_at = story.world.loop.now
        story.lose(home)
        story.check_runs_on(other)
        assert story.world.loop.now - died_at < 36
        assert "db.1 has failed over, and lacks its writes from" in story.read_problems()
        story.revive(home)
        assert "lost row" in story.scene.writes(home)
        story.await_copy(home)
        assert all(other.engine.sent_snapshots[-2:]), "the way back sends only differences"
        assert len(story.list_pool(home, "snapshots")) <= 2
    assert story.home.engine.sent_snapshots.count(False) == 1


def test_a_long_grace_period_delays_a_fail_over_only_with_move_after(story: MirrorStory) -> None:
    for flag, delay in (("--stop-grace-period 1m", "30s"), ("--move-after 40s", "1m25s")):
        story.run(f"{UPDATE} {flag} db")
        story.user.wait(30)
        assert f"has been down for {delay}" in story.run("swarmd service explain db")


@pytest.mark.parametrize("registry", ["refuses", "is silent"])
def test_the_mirror_keeps_the_image_so_that_a_fail_over_needs_no_registry(
    story: MirrorStory, registry: str
) -> None:
    story.await_copy(story.other)
    engine = story.other.engine
    assert engine.images
    engine.images.clear()
    usual = engine.pulling
    engine.pulling = registry
    story.user.wait(20)
    assert "db.1 could not start on its mirror: on h3: " in story.read_problems()
    assert "It may not come back, because on h3" in story.run("swarmd whatif --down h2")
    engine.pulling = usual
    story.user.wait(30)
    assert story.read_problems() == ""
    engine.pulling = "refuses"
    story.lose(story.home)
    story.check_runs_on(story.other)


@given(labels={})
@pytest.mark.parametrize("is_patient", [True, False])
def test_existing_data_enters_the_pool_by_one_stop_and_leaves_it_again(
    story: MirrorStory, is_patient: bool
) -> None:
    story.run(f"{UPDATE} --force db")  # or the next update would add the command's defaults
    story.user.wait(20)
    story.write("row")
    starts = story.count_starts()
    assert "stops once" in story.user.run(story.scene.managers[0], f"{UPDATE} --mirror 10s db").err
    story.user.wait(20)
    assert "its volumes will move into the pool" in story.read_problems()
    if not is_patient:
        story.user.follow(story.scene.managers[0], story.read_problems())
    story.await_copy(story.other)
    assert (story.count_starts(), story.read_problems()) == (starts + 1, "")
    assert story.home.engine.locate("data-1").startswith(POOL_PATH)
    manager = story.scene.managers[0]
    assert "in the pool of this node already" in story.user.refused(
        manager, "swarmd volume move db.1 h2"
    )
    story.run(f"{UPDATE} --force db")  # its task's own spec now has the label
    story.user.wait(20)
    story.run(f"{UPDATE} --label-rm swarmd.mirror db")
    assert "db.1 runs on its new volumes now" in story.run("swarmd volume move db.1 h2")
    assert not story.home.engine.locate("data-1").startswith(POOL_PATH)
    assert "row" in story.scene.writes(story.home)
    story.run("swarmd volume rm --old-copies --force")
    story.user.wait(10)
    for machine in (story.home, story.other):
        assert not story.list_pool(machine, "live") | story.list_pool(machine, "snapshots")


@given(labels={})
def test_a_second_move_into_the_pool_is_delayed_and_can_be_made_at_once(story: MirrorStory) -> None:
    story.run(f"{UPDATE} --force db")  # or the next update would add the command's defaults
    story.user.wait(20)
    story.write("row")
    story.run(f"{UPDATE} --mirror 10s db")
    story.await_copy(story.other)
    story.run("swarmd volume backup db")
    story.run(f"{UPDATE} --force db")  # its task's own spec now has the label
    story.user.wait(20)
    story.run(f"{UPDATE} --label-rm swarmd.mirror db")
    story.run("swarmd volume restore db")  # into new volumes, outside the pool
    story.run(f"{UPDATE} --mirror 10s db")
    story.user.wait(120)
    assert not story.home.engine.locate("data-1").startswith(POOL_PATH)
    problems = story.read_problems()
    assert "its volumes have to move into the pool again" in problems
    assert "wait" not in problems.lower()
    assert find_commands(problems) == ["swarmd volume move db.1 h2"]
    story.user.follow(story.scene.managers[0], problems)
    story.await_copy(story.other)
    assert story.read_problems() == ""
    assert story.home.engine.locate("data-1").startswith(POOL_PATH)
    assert "row" in story.scene.writes(story.home)


def test_a_move_sends_only_differences_and_a_backup_stops_nothing(story: MirrorStory) -> None:
    story.write("row")
    story.await_copy(story.other)
    assert "(snapshot)" in story.run("swarmd volume backup db")
    assert "snapshot" in story.run("swarmd volume backups db")
    assert story.count_starts() == 1
    assert not story.list_pool(story.home, "frozen")
    story.write("later row")
    story.run("swarmd volume move db.1")
    assert "later row" in story.scene.writes(story.other)
    story.await_copy(story.home)
    assert story.home.engine.sent_snapshots.count(False) == 1
    assert all(story.other.engine.sent_snapshots)
    story.run(f"{UPDATE} --backup-mode stopped db")
    assert "(stopped)" in story.run("swarmd volume backup db")


@pytest.mark.parametrize(
    "story", [{}, {"labels": LABELS | DUMPS}], indirect=True, ids=["files", "dump"]
)
def test_no_fail_over_brings_back_what_a_restore_has_replaced(story: MirrorStory) -> None:
    story.await_copy(story.other)
    story.run("swarmd volume backup db")
    story.write("mistake")
    story.await_copy(story.other)
    story.world.fabric.cut = {
        (story.home.name, story.other.name),
        (story.other.name, story.home.name),
    }
    story.run("swarmd volume restore db.1")
    assert story.mirror.copy is None
    story.world.fabric.cut = set()
    story.await_copy(story.other)
    story.lose(story.home)
    story.check_runs_on(story.other)
    assert "mistake" not in story.scene.writes(story.other)


@given(spares=1)
def test_a_lost_mirror_is_rebuilt_elsewhere(story: MirrorStory) -> None:
    story.user.wait(30)
    first, second = sorted(
        (story.other, *story.scene.spares), key=lambda m: m.node_id != story.mirror.target
    )
    story.await_copy(first)
    first_id = first.node_id
    story.lose(first)
    story.user.wait(30)
    assert story.mirror.target == first_id, "it may only be rebooting"
    story.user.wait(20)
    assert f"{first.name}, which has its mirror, is down" in story.read_problems()
    story.await_copy(second)
    story.revive(first)
    assert not story.list_pool(first, "snapshots")
    assert not story.read_old_copies(first)
    assert (story.mirror.target, story.read_problems()) == (second.node_id, "")


def test_a_full_pool_keeps_its_last_copy_which_is_too_old_for_a_fail_over(
    story: MirrorStory,
) -> None:
    story.await_copy(story.other)
    story.other.engine.is_full = True
    story.write("a row")
    story.user.wait(150)
    problems = story.read_problems()
    assert "the pool of h3 is 100% full" in problems
    assert "the mirror of db.1 has nothing newer than" in problems
    assert "db.1 could not fail over if h2 died: its mirror lacks more than the 1m0s" in problems
    assert not story.has_fence(story.home)
    story.lose(story.home)
    story.other.engine.is_full = False
    story.check_waits(90, "db.1 does not fail over")
    assert "restore db.1 from its mirror" in story.read_problems()
    assert "has the data of its mirror now, on h3" in story.run("swarmd volume restore --lost")
    story.check_runs_on(story.other)


@pytest.mark.parametrize(
    ("story", "cause"),
    [
        ({"without_pool": ["h2"]}, "h2 has no pool. Run `swarmd volume pool create"),
        ({"without_pool": ["h3"]}, "no other node that could run it has a pool"),
    ],
    indirect=["story"],
)
def test_a_missing_pool_is_named_and_mirroring_begins_with_it(
    story: MirrorStory, cause: str
) -> None:
    story.user.wait(30)
    assert f"the mirror of db.1 has no copy yet: {cause}" in story.read_problems()
    story.home.engine.has_pool = story.other.engine.has_pool = True
    story.await_copy(story.other)
    story.user.wait(10)
    assert story.read_problems() == ""


@given(labels={}, without_pool=["h1", "h2", "h3"])
def test_a_service_that_is_created_right_after_the_pools_needs_no_move(story: MirrorStory) -> None:
    story.home.engine.has_pool = story.other.engine.has_pool = True
    flags = "--mirror 10s --mount source=wiki,target=/d,per=slot --constraint node.hostname!=h1"
    story.run(f"swarmd service create -d --no-resolve-image --name wiki {flags} busybox")
    story.user.wait(180)
    assert story.scene.view.mirrors()[home_label("wiki", 1)].copy
    assert story.scene.last("move", "wiki") is None


@given(labels={"swarmd.mirror": "10s"})
def test_a_removed_home_leaves_a_slot_that_waits_for_its_mirror(story: MirrorStory) -> None:
    story.await_copy(story.other)
    story.lose(story.home)
    story.lose(story.other)
    assert "has the mirror of db.1" in story.user.refused(
        story.scene.managers[0], "swarmd node rm h3"
    )
    story.revive(story.other)
    story.run("swarmd node rm --force h2")
    story.check_waits(120, "db.1 waits for its restore")
    story.user.follow(story.scene.managers[0], "`swarmd volume restore --lost`")
    story.check_runs_on(story.other)


@given(labels={"swarmd.mirror": "10s"})
def test_writes_of_a_spared_task_are_named_before_and_after_a_restore(
    story: MirrorStory, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    story.await_copy(story.other)
    story.world.kill(story.home, power=False)
    story.user.wait(120)
    assert "its task still takes writes, which a restore would lose" in story.read_problems()
    refusal = story.user.refused(story.scene.managers[0], "swarmd volume restore --lost")
    assert "db.1 still gets its traffic there: bring its swarmd" in refusal
    story.world.kill(story.home, power=True)  # the reboot that is to mend it
    story.user.wait(120)
    story.revive(story.home)
    story.check_runs_on(story.home)
    story.lose(story.home)
    story.run("swarmd volume restore --lost")
    story.check_runs_on(story.other)
    story.revive(story.home)
    assert "db.1 was restored on another node, and lacks its writes" in story.read_problems()
    assert "old copy, has lost writes" in story.run("swarmd volume ls")
    story.user.follow(story.scene.managers[0], story.read_problems())
    assert story.read_problems() == ""


@pytest.mark.parametrize("is_wanted", [True, False])
def test_no_task_starts_empty_beside_the_copy_of_a_pruned_volume(
    story: MirrorStory, is_wanted: bool
) -> None:
    story.write("row")
    story.await_copy(story.other)
    story.run("swarmd service scale -d db=0")
    story.user.wait(20)
    engine = story.home.engine
    for container in list(engine.containers):
        engine.lose(container)
    del engine.directories[engine.links.pop(engine.volumes.pop("data-1").path)]
    story.scene.checks.forget(1)
    story.run("swarmd service scale -d db=1")
    story.check_waits(120, "data-1 was removed from h2: To restore db.1 from its mirror")
    assert not story.scene.hosts()
    restore, accept, unmirror = find_commands(story.mirror.problem)
    if is_wanted:
        story.run(restore)
        story.check_runs_on(story.other)
        return
    story.run(accept)
    story.run(unmirror)
    story.await_hosts()
    story.run(f"{UPDATE} --mirror 10s db")
    story.await_copy(story.other)
    assert "row" not in story.saved
    assert ["row" in writes for writes in story.read_old_copies(story.other)] == [True]
    assert story.read_problems() == ""


@pytest.mark.parametrize("has_died", [False, True])
def test_the_copy_outlasts_its_service(story: MirrorStory, has_died: bool) -> None:
    story.await_copy(story.other)
    if has_died:
        story.world.kill(story.home, power=True)
    story.run("swarmd service rm db")
    story.user.wait(30)
    assert story.read_old_copies(story.other) == [story.saved]
    assert not story.read_old_copies(story.home)
    assert not story.list_pool(story.other, "snapshots")


def test_the_copy_outlasts_its_swarm(story: MirrorStory) -> None:
    story.await_copy(story.other)
    for machine in (story.home, *story.scene.managers):
        story.world.kill(machine, power=True)
    story.user.ok(story.other, "swarmd swarm leave --force")
    story.user.ok(story.other, f"swarmd swarm init --advertise-addr {story.other.host.address}")
    story.user.wait(30)
    assert story.read_old_copies(story.other) == [story.saved]


def test_a_recovered_swarm_still_knows_the_copy(story: MirrorStory) -> None:
    story.await_copy(story.other)
    story.run(f"{UPDATE} --constraint-rm node.role==worker --constraint-add node.hostname!=h1 db")
    story.run("swarmd node promote h2")
    story.user.wait(30)
    story.world.kill(story.home, power=True)
    story.user.wait(300)
    story.run("swarmd swarm init --force-new-cluster")
    story.check_waits(120, "restore db.1 from its mirror")
    story.scene._checkers.look()  # the recovered manager has a new store
    story.run("swarmd volume restore --lost")
    assert story.await_hosts() == [story.other]
    assert story.scene.writes(story.other)[: len(story.saved)] == story.saved


def test_no_data_goes_to_a_node_that_a_constraint_forbids(story: MirrorStory) -> None:
    story.await_copy(story.other)
    story.run(f"{UPDATE} --constraint-add node.hostname!=h3 db")
    story.user.wait(20)
    sent = len(story.home.engine.sent_snapshots)
    story.user.wait(100)
    assert len(story.home.engine.sent_snapshots) == sent
    assert "no other running host meets the constraint" in story.read_problems()


@given(spares=1, labels=LABELS | {"swarmd.backup": "@yearly", "swarmd.failover-max-loss": "2h"})
def test_without_its_mirror_a_slot_waits_five_minutes_for_its_backup(story: MirrorStory) -> None:
    story.user.wait(30)
    target, spare = sorted(
        (story.other, *story.scene.spares), key=lambda m: m.node_id != story.mirror.target
    )
    story.back_up()
    story.world.kill(target, power=True)
    story.lose(story.home)
    story.user.wait(240)
    assert not story.scene.hosts()
    story.check_runs_on(spare)
    story.revive(target)
    assert len(story.read_old_copies(target)) == 1, "it may have later writes than the backup"


@given(spares=1, labels=LABELS | {"swarmd.backup": "@yearly", "swarmd.failover-max-loss": "2h"})
def test_the_backup_stands_in_for_a_mirror_whose_pool_is_gone(story: MirrorStory) -> None:
    story.user.wait(30)
    story.back_up()
    for machine in (story.other, *story.scene.spares):
        machine.engine.has_pool = False
    story.lose(story.home)
    story.user.wait(320)
    (host,) = story.await_hosts()
    story.check_runs_on(host)


@pytest.mark.parametrize(
    ("flags", "message"),
    [
        ("--mirror 1s", "give at least 2s"),
        ("--mirror 30s", "a mirror may be 1m15s old when its host is known to be dead"),
        ("--label-rm swarmd.failover-max-loss --move-after 1m", "would start the slot empty"),
        ("--label-rm swarmd.mirror", "needs a copy to go on from"),
    ],
)
def test_settings_that_could_not_work_are_refused(
    story: MirrorStory, flags: str, message: str
) -> None:
    assert message in story.user.refused(story.scene.managers[0], f"{UPDATE} {flags} db")


@pytest.mark.parametrize(
    "story", [{"managers": 3, "seed": seed} for seed in range(8)], indirect=True, ids=str
)
def test_a_fail_over_survives_an_interruption_of_any_step(story: MirrorStory) -> None:
    chance = Random(story.world.seed)
    scene = story.scene
    story.write("row")
    story.await_copy(story.other)
    story.user.wait(chance.uniform(0, 10))
    if chance.random() < 0.5:
        scene.cut_off(story.home)
    else:
        story.world.kill(story.home, power=True)
    steps = (Phase.QUEUED, Phase.ONLINE, Phase.STOPPING, Phase.SWITCHING)
    victim_index, step_index = divmod(story.world.seed, len(steps))
    story.complete(scene.reaches("restore", *steps[step_index:], Phase.DONE))
    story.user.wait(chance.uniform(0, 0.3))
    leader = next(m for m in scene.managers if m.manager and m.manager.leading)
    victim = (leader, story.other)[victim_index]
    story.world.kill(victim, power=chance.random() < 0.5)
    story.user.wait(chance.uniform(1, 20))
    story.revive(victim)
    story.check_runs_on(story.other)
    story.complete(scene.settled())


@given(without_pool=["h3"])
def test_new_slots_get_homes_with_a_pool(story: MirrorStory) -> None:
    story.run("swarmd service scale -d db=3")
    story.user.wait(20)
    tasks = story.scene.view.tasks_on(story.home.node_id).values()
    assert sorted(task.slot for task in tasks if task.is_running) == [1, 2, 3]


def test_only_its_target_gets_a_snapshot_or_reports_a_round(story: MirrorStory) -> None:
    story.await_copy(story.other)
    mirror = story.mirror
    stranger = story.scene.managers[0]
    node = stranger.daemon.node
    source = Source("db.1", mirror.run, mirror.source, mirror.source_address, mirror.volumes)
    with pytest.raises(RefusedError, match="has not told it of this copy"):
        story.complete(answer(stranger, fetch_snapshot(node._ports, node.peers, source, print)))
    report = Round(id=mirror.id, run=mirror.run, problem="a lie")
    view = story.scene.view
    assert not accept_round(view, stranger.node_id, report, view.time)
    assert accept_round(view, story.other.node_id, report, view.time)
    assert not make_mirror_order(view, node._ports.crypto, stranger.node_id, mirror.id).images
    assert make_mirror_order(view, node._ports.crypto, story.other.node_id, mirror.id).images


def test_a_rollback_of_a_stack_says_which_copies_it_ends(story: MirrorStory, tmp_path) -> None:
    file = tmp_path / "stack.yml"
    for labels in ({}, LABELS | {"swarmd.backup": "@yearly"}):
        deploy = {"replicas": 0, "labels": labels | {"swarmd.sticky": "yes"}}
        service = {"image": "wiki", "volumes": ["pages:/pages"], "deploy": deploy}
        file.write_text(json.dumps({"services": {"web": service}, "volumes": {"pages": {}}}))
        story.run(f"swarmd stack deploy -d --resolve-image never -c {file} wiki")
        story.user.wait(10)
    warnings = story.user.run(story.scene.managers[0], "swarmd stack rollback -d wiki").err
    for effect in ("is no longer backed up", "is no longer mirrored", "no longer fails over"):
        assert f"wiki_web {effect}" in warnings


@given(spares=1)
def test_a_copy_with_lost_writes_keeps_no_other_old_copy(story: MirrorStory) -> None:
    story.user.wait(40)
    story.lose(story.home)
    (second,) = story.await_hosts()
    story.user.wait(30)
    story.run("swarmd volume move db.1")
    story.revive(story.home)
    refusal = story.user.refused(story.scene.managers[0], "swarmd volume rm --old-copies")
    assert "data-1 on h2 may be the only copy" in refusal
    assert ["data-1" in host.engine.volumes for host in (story.home, second)] == [True, False]
