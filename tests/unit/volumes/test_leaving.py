"""A node that leaves the swarm takes no confirmed write with it."""

import pytest

from swarmd.cli.commands.hosts import remote
from swarmd.cli.commands.hosts.facts import Facts
from swarmd.model.node import Role
from tests.advice import find_commands
from tests.unit.volumes.helpers.mirrors import MirrorStory, given
from tests.unit.volumes.helpers.mirrors import story as story
from tests.unit.volumes.scene import DUMPS
from tests.unit.volumes.story import UPDATE

pytestmark = pytest.mark.slow

LEAVE = "swarmd swarm leave"


def check_has_row(story: MirrorStory) -> None:
    assert story.await_hosts() == [story.other]
    assert "last row" in story.scene.writes(story.other)
    assert "lacks its writes" not in story.read_problems()


@pytest.mark.parametrize("more_slots", [0, 3])
def test_a_home_refuses_to_leave_until_its_slots_have_moved(
    story: MirrorStory, more_slots: int
) -> None:
    for number in range(more_slots):
        story.run(f"swarmd node update --label-add swarmd.home.s{number}.1=yes h2")
        story.run(
            f"swarmd service create -d --no-resolve-image --name s{number} --sticky "
            f"--mount source=s{number},target=/d busybox"
        )
    story.await_copy(story.other)
    story.write("last row")
    refusal = story.user.refused(story.home, LEAVE)
    assert "This node has the data of db.1" in refusal
    assert story.user.refused(story.home, f"{LEAVE} --dry-run").endswith(refusal.split(": ", 1)[1])
    assert story.scene.hosts() == [story.home]
    story.user.follow(story.scene.swarm.first, refusal)
    story.user.ok(story.home, LEAVE)
    story.run("swarmd node rm h2")
    check_has_row(story)
    assert not story.list_pool(story.home, "snapshots")


@given(managers=3)
@pytest.mark.parametrize("role", ["worker", "manager", "leader"])
def test_a_forced_leave_moves_a_mirrored_slot_with_its_last_write(
    story: MirrorStory, role: str
) -> None:
    story.run(f"{UPDATE} --constraint-rm node.role==worker db")
    if role != "worker":
        story.run(f"swarmd node promote {story.home.name}")
        story.user.wait(20)
        assert "swarmd volume move db.1" in find_commands(story.user.refused(story.home, LEAVE))
    if role == "leader":
        story.run(f"swarmd swarm transfer-leadership {story.home.name}")
    story.await_copy(story.other)
    forecast = story.user.run(story.home, f"{LEAVE} --force --dry-run")
    assert f"It would move db.1 to {story.other.name} first" in forecast.err
    assert "--lost" not in forecast.out + forecast.err
    if role != "worker":
        assert f"db.1 stops on {story.home.name}, starts on {story.other.name}" in forecast.out
        assert "does not move" not in forecast.out
    assert not story.scene.last("move")
    story.write("last row")
    left = story.user.run(story.home, f"{LEAVE} --force")
    assert left.out == f"Moving db.1 to {story.other.name} first.\nNode left the swarm.\n"
    story.user.wait(60)
    check_has_row(story)


@given(labels={**DUMPS, "swarmd.backup": "@hourly", "swarmd.failover-max-loss": "2h"})
def test_a_slot_does_not_fail_over_from_its_backup_when_its_home_has_left(
    story: MirrorStory,
) -> None:
    story.back_up()
    story.write("last row")
    node_id = story.home.node_id
    left = story.user.run(story.home, f"{LEAVE} --force")
    assert left.code == 0
    assert "the data of db.1 stays in this host's volumes" in left.err
    story.check_waits(600, "h2 has left the swarm with its newest data")
    story.complete(story.scene.swarm.join(story.home, Role.WORKER))
    story.user.wait(10)
    story.run(f"swarmd node rm {node_id}")
    assert story.await_hosts() == [story.home]
    assert "last row" in story.scene.writes(story.home)


@pytest.mark.parametrize("obstacle", ["no node", "failure", "wait"])
def test_a_slot_that_cannot_move_stays_behind_and_waits(story: MirrorStory, obstacle: str) -> None:
    story.await_copy(story.other)
    if obstacle == "no node":
        story.run("swarmd node update --availability pause h3")
    elif obstacle == "failure":
        story.other.engine.is_full = True
    else:
        story.run("swarmd node update --label-add swarmd.home.db.2=yes h1")
        story.run(f"{UPDATE} --replicas 2 --min-running 1 db")
    story.write("last row")
    left = story.user.run(story.home, f"{LEAVE} --force")
    assert left.code == 0
    assert "db.1 cannot move (" in left.err
    story.other.engine.is_full = False
    story.run("swarmd node update --availability active h3")
    story.check_waits(120, "db.1 does not fail over")
    assert "last row" in story.scene.writes(story.home)
    assert not story.scene.view.open_operations()


def test_the_lost_writes_of_a_host_that_has_left_are_found_on_that_host(story: MirrorStory) -> None:
    story.await_copy(story.other)
    story.lose(story.home)
    story.check_runs_on(story.other)
    story.revive(story.home)
    assert "swarmd volume export --node h2" in story.read_problems()
    story.user.ok(story.home, LEAVE)
    assert "--node" not in story.read_problems()
    assert "h2 has left the swarm, and has them in its old copy" in story.read_problems()


@given(spares=1)
def test_a_mirror_is_replaced_at_once_when_its_node_leaves(story: MirrorStory) -> None:
    story.user.wait(30)
    target = story.other
    spare = story.scene.spares[0]
    if story.mirror.target != target.node_id:
        target, spare = spare, target
    story.await_copy(target)
    assert "the mirror of db.1 is on this host" in story.user.run(target, LEAVE).err
    story.user.wait(10)
    assert story.mirror.copy.node_id == spare.node_id
    assert story.read_old_copies(target) == [story.saved]
    assert not story.list_pool(target, "snapshots")


@given(labels={**DUMPS, "swarmd.mirror": "10s"}, without_pool=("h1",))
@pytest.mark.parametrize("is_home_lost_first", [False, True])
def test_a_mirror_whose_node_has_left_is_no_copy(
    story: MirrorStory, *, is_home_lost_first: bool
) -> None:
    story.write("saved row")
    story.back_up()
    story.await_copy(story.other)
    story.run(f"{UPDATE} --constraint-rm node.role==worker db")
    story.user.wait(30)
    if is_home_lost_first:
        story.lose(story.home)
    story.user.ok(story.other, f"{LEAVE} --force")
    story.user.wait(5)
    assert "no copy yet" in story.run("swarmd volume ps")
    if not is_home_lost_first:
        story.lose(story.home)
    story.user.wait(60)
    assert "To restore db.1 from its backup" in story.read_problems()
    assert "from its mirror" not in story.read_problems()
    story.run("swarmd node rm h3")
    story.run("swarmd volume restore --lost")
    assert "saved row" in story.scene.writes(story.await_hosts()[0])


@given(labels={"swarmd.mirror": "10s"})
def test_the_last_copy_of_a_slot_is_restored_before_its_node_leaves(story: MirrorStory) -> None:
    story.write("last row")
    story.await_copy(story.other)
    story.lose(story.home)
    story.user.wait(10)
    refusal = story.user.refused(story.other, LEAVE)
    assert "This node has the mirror of db.1, whose home is away" in refusal
    story.user.follow(story.scene.swarm.first, refusal)
    assert "last row" in story.scene.writes(story.await_hosts()[0])


def test_a_home_that_cannot_ask_the_leader_judges_by_its_tasks(story: MirrorStory) -> None:
    reason = "no leader answers"
    story.await_copy(story.other)
    story.world.kill(story.scene.swarm.first, power=True)
    assert f"the data of db.1, and {reason}" in story.user.refused(story.home, LEAVE)
    left = story.user.run(story.home, f"{LEAVE} --force")
    assert (left.code, f"{reason}, so the data of db.1 stays" in left.err) == (0, True)


def test_a_stopped_home_and_a_mirror_need_force_without_a_leader(story: MirrorStory) -> None:
    story.await_copy(story.other)
    story.run("swarmd service scale db=0")
    story.world.kill(story.scene.swarm.first, power=True)
    for host in (story.home, story.other):
        assert "the data of db.1, and no leader answers" in story.user.refused(host, LEAVE)


def test_the_entry_that_a_reboot_skips_is_removed_without_a_loss(
    story: MirrorStory, monkeypatch: pytest.MonkeyPatch, tmp_path
) -> None:
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path))
    swarm = story.scene.swarm
    old_id = story.home.node_id
    story.run("swarmd node update --availability pause h3")
    story.write("last row")
    story.user.run(story.home, f"{LEAVE} --force")
    story.complete(swarm.join(story.home, Role.WORKER))
    story.user.wait(10)
    ids = {machine.name: machine.node_id for machine in (swarm.first, story.home, story.other)}
    monkeypatch.setattr(remote, "survey", lambda name: Facts(name, "", node_id=ids[name]))
    plan = story.run("swarmd node reboot --all --allow-outage --dry-run")
    assert find_commands(plan) == [f"swarmd node rm {old_id}"]
    assert plan.count("would be drained") == 3
    story.user.follow(swarm.first, plan)
    assert story.await_hosts() == [story.home]
    assert "last row" in story.scene.writes(story.home)
