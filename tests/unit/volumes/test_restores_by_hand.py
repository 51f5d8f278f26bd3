"""A user restores a slot whose home is down: from the best copy in reach, and never as a second server."""

import re

import pytest

from swarmd.model.storage.operation import Phase
from tests.advice import find_commands
from tests.unit.volumes.helpers.mirrors import MirrorStory, given
from tests.unit.volumes.helpers.mirrors import story as story
from tests.unit.volumes.story import UPDATE

pytestmark = pytest.mark.slow

LOST = "swarmd volume restore --lost"
ONLY_MIRROR = {"swarmd.mirror": "10s"}
LONG_LEASE = {
    "swarmd.backup": "@yearly",
    "swarmd.failover-max-loss": "2h",
    "swarmd.move-after": "3h",
}


def type_command(story: MirrorStory, command: str, code: int = 0) -> str:
    ran = story.user.run(story.scene.managers[0], command)
    assert ran.code == code, ran
    return ran.out + ran.err


def cut_home_off(story: MirrorStory) -> None:
    """The home's task runs on, and `Story` fails the test if another one starts beside it."""
    story.scene.cut_off(story.home)
    story.await_down(story.home.node_id)
    assert story.scene.hosts() == [story.home]


# ---- the lease


@pytest.mark.parametrize(
    "command",
    [
        LOST,
        f"{LOST} --at 0s",
        "swarmd volume restore db",
        "swarmd volume restore --mirror db.1",
        "swarmd volume restore --node h3 db.1",
    ],
)
def test_each_restore_waits_for_the_lease_and_no_longer(story: MirrorStory, command: str) -> None:
    story.back_up()
    saved = story.saved
    story.await_copy(story.other)
    cut_home_off(story)
    down_at = story.world.loop.now
    assert "h2 may still run db.1 until its lease ends at" in type_command(story, command)
    assert 29 < story.world.loop.now - down_at < 36
    story.saved = saved
    story.check_runs_on(story.other)


@given(labels={"swarmd.move-after": "90s"})
def test_a_lease_without_a_fence_is_awaited_too(story: MirrorStory) -> None:
    story.back_up()
    cut_home_off(story)
    type_command(story, LOST)
    story.check_runs_on(story.other)


def test_a_home_that_is_cut_off_during_the_restore_keeps_its_lease(story: MirrorStory) -> None:
    story.back_up()
    story.await_copy(story.other)
    story.scene.cut_off(story.home)
    type_command(story, "swarmd volume restore --detach --node h3 db.1")
    story.user.wait_until(lambda: story.scene.hosts() == [story.other], 120)


def test_removing_the_home_does_not_shorten_a_short_lease(story: MirrorStory) -> None:
    story.await_copy(story.other)
    cut_home_off(story)
    type_command(story, "swarmd node rm --force h2")
    assert "h2 may still run db.1" in type_command(story, LOST)
    story.check_runs_on(story.other)


def test_a_home_that_returns_within_its_lease_keeps_the_slot(story: MirrorStory) -> None:
    story.await_copy(story.other)
    story.write("a later row")
    cut_home_off(story)
    type_command(story, f"{LOST} --detach")
    story.world.fabric.cut = set()
    story.user.wait(60)
    assert "h2 is back with the data" in story.scene.last("restore").problem
    assert story.scene.hosts() == [story.home]


@given(labels=LONG_LEASE)
def test_the_wait_for_a_long_lease_says_how_to_end_it(story: MirrorStory) -> None:
    story.back_up()
    story.user.wait(10)
    story.lose(story.home)
    type_command(story, f"{LOST} --detach")
    story.user.wait(120)
    restore = story.scene.last("restore")
    assert (restore.phase, story.scene.hosts()) == (Phase.ONLINE, [])
    story.user.follow(story.scene.managers[0], restore.problem)
    story.check_runs_on(story.other)


def test_a_fenced_home_that_answers_is_replaced_like_in_a_failover(story: MirrorStory) -> None:
    story.await_copy(story.other)
    node_id = story.home.node_id
    story.world.kill(story.home, power=False)
    story.await_down(node_id)
    type_command(story, LOST)
    assert story.other in story.scene.hosts()


def test_a_restore_takes_the_last_writes_of_a_home_that_reaches_the_mirror(
    story: MirrorStory,
) -> None:
    story.await_copy(story.other)
    story.scene.cut_off(story.home)
    story.world.fabric.cut -= {("h2", "h3"), ("h3", "h2")}
    story.await_down(story.home.node_id)
    type_command(story, f"{LOST} --detach")
    story.user.wait_until(lambda: not story.scene.hosts())
    story.home.engine.directories[story.home.engine.locate("data-1")] += ("the last row",)
    story.check_runs_on(story.other)
    assert "the last row" in story.scene.writes(story.other)
    assert "lacks its writes" not in story.read_problems()


# ---- the advice


def test_nothing_advises_a_restore_while_a_failover_is_on_its_way(story: MirrorStory) -> None:
    story.await_copy(story.other)
    story.lose(story.home)
    headline = r"CRITICAL  h2 is down \(.*\)\. db fails over in \d+s; you need not do anything\.\n"
    assert re.search(headline, story.run("swarmd status"))
    assert "Wait until 1 replica runs again" in story.read_problems()
    for command in (
        "swarmd status",
        "swarmd service explain db",
        "swarmd service ps --no-trunc db",
        "swarmd task explain db.1",
        "swarmd volume ls --no-size",
        "swarmd volume accept-loss db.1",
        "swarmd node rm h2",
        "swarmd whatif --down h2",
        f"swarmd network create --driver overlay --subnet {story.home.host.address}/30 back",
    ):
        ran = story.user.run(story.scene.managers[0], command)
        advised = " ".join(find_commands(ran.out + ran.err))
        assert "restore" not in advised, ran
        assert "--force" not in advised, ran
    assert story.scene.last("restore") is None, "all of that was asked during the delay"
    story.check_runs_on(story.other)


def test_a_failover_is_no_all_clear_while_another_service_needs_that_host(
    story: MirrorStory,
) -> None:
    story.run("swarmd service create -d --name pinned --constraint node.hostname==h2 busybox")
    story.await_copy(story.other)
    story.lose(story.home)
    story.user.wait(8)
    status = story.run("swarmd status")
    assert re.search("db fails over in .*, but pinned has 0 of 1 replicas; you need to act", status)


def test_a_restore_is_advised_once_the_failover_is_held(story: MirrorStory) -> None:
    story.await_copy(story.other)
    story.lose(story.home)
    story.run(f"{UPDATE} --label-rm swarmd.failover-max-loss db")
    assert LOST in find_commands(story.read_problems())
    status = story.run("swarmd status")
    assert "db waits for it; start that host again, and restore the data only if" in status
    assert re.search(f"Start h2 again.*\n +To restore .*loses the later writes.: {LOST}\n", status)
    type_command(story, f"{LOST} --detach")
    story.user.wait(3)
    assert "db is being restored; you need not do anything" in story.run("swarmd status")
    assert LOST not in story.read_problems()
    story.check_runs_on(story.other)


# ---- the copy


@given(spares=1, without_pool=["h4"])
def test_the_backup_is_taken_if_the_mirror_is_down_too(story: MirrorStory) -> None:
    (spare,) = story.scene.spares
    story.back_up()
    backed_up = story.saved
    story.write("a mirrored row")
    story.user.wait(60)  # so the backup is too old for a fail-over
    story.await_copy(story.other)
    story.world.kill(story.other, power=True)
    story.lose(story.home)
    story.check_waits(60, "db.1 does not fail over")
    assert "To restore db.1 from its backup" in story.run("swarmd service explain db")
    said = type_command(story, LOST)
    assert "lacks the later writes that its mirror has on h3, which is down" in said
    story.saved = backed_up
    story.check_runs_on(spare)

    story.revive(story.other)
    story.user.wait(120)
    assert any("a mirrored row" in rows for rows in story.read_old_copies(story.other))


@given(labels=ONLY_MIRROR, spares=1, without_pool=["h4"])
def test_a_mirror_that_is_down_is_named_if_there_is_no_backup(story: MirrorStory) -> None:
    story.await_copy(story.other)
    story.lose(story.home)
    story.lose(story.other)
    assert "on h3, which is down, so first bring that back" in story.read_problems()
    assert "the mirror of db.1 is on h3, which is down" in type_command(story, LOST, 1)
    story.revive(story.other)
    type_command(story, LOST)
    story.check_runs_on(story.other)


@given(labels=ONLY_MIRROR)
def test_an_older_mirror_is_taken_if_the_repository_is_away(story: MirrorStory) -> None:
    story.await_copy(story.other)
    mirrored = story.saved
    story.world.fabric.cut = {("h2", "h3"), ("h3", "h2")}
    story.user.wait(30)
    story.back_up()
    story.lose(story.home)
    story.world.storage.is_reachable = False
    assert "only the mirror of db.1 is left to try" in type_command(story, LOST)
    story.saved = mirrored
    story.check_runs_on(story.other)
