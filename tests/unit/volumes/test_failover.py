"""A slot with `--failover-max-loss` loses its host, and nobody types a command."""

import re
from collections.abc import Iterator
from pathlib import Path
from random import Random

import pytest

from swarmd.agent.fences import build_fence
from swarmd.model.spec import SECOND
from swarmd.model.storage.operation import Phase
from swarmd.sim.world import Machine
from tests.advice import terminal
from tests.unit.volumes.scene import DUMPS, Scene
from tests.unit.volumes.story import UPDATE, Story

pytestmark = pytest.mark.slow

LABELS = {"swarmd.backup": "@yearly", "swarmd.failover-max-loss": "2h", "swarmd.move-after": "40s"}


@pytest.fixture
def story(request: pytest.FixtureRequest) -> Iterator[Story]:
    options = getattr(request, "param", {})
    scene = Scene(options.get("managers", 1), options.get("seed", 1))
    try:
        with terminal(scene.swarm) as user:
            made = Story(scene, user, LABELS | options.get("labels", {}))
            made.back_up()
            yield made
    finally:
        scene.swarm.end()


@pytest.mark.parametrize("story", [{}, {"labels": DUMPS}], indirect=True, ids=["files", "dump"])
def test_each_host_dies_in_turn_and_keeps_the_writes_that_the_slot_lacks(
    story: Story, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    assert story.read_problems() == ""
    assert "db.1 fails over once h2 has been down for 40s" in story.run("swarmd service explain db")
    forecast = story.run("swarmd whatif --any-down")
    assert re.search(r"h2 +db.1 +40s, and the restore of its backup +writes since", forecast)
    story.lose(story.home)
    story.check_waits(30, "db.1 fails over at ")
    story.check_runs_on(story.other)
    assert re.search(
        r"db.1 has failed over, and lacks its writes from \S+Z to \S+Z: h2 is down",
        story.read_problems(),
    )
    story.revive(story.home)
    assert story.scene.hosts() == [story.other]
    assert "h2 is back, and has them in its old copy of volume data-1" in story.read_problems()

    story.back_up()
    story.lose(story.other)
    story.check_runs_on(story.home)
    story.revive(story.other)
    listed = story.run("swarmd volume ls --no-size --format '{{.Node}} {{.Name}} {{.State}}'")
    assert re.search(r"h2 data-1-before-\S+ old copy, has lost writes\n", listed)
    assert "h3 data-1 old copy, has lost writes\n" in listed
    manager = story.scene.managers[0]
    assert story.user.refused(manager, "swarmd volume rm --old-copies").count("add --force") == 2

    (copy,) = re.findall(r"data-1-before-\S+", listed)
    story.user.follow(manager, story.read_problems(), COPY=copy)
    assert {path.name for path in Path().glob("*.tar")} == {"data-1-h2.tar", "data-1-h3.tar"}
    assert story.read_problems() == ""
    assert story.scene.hosts() == [story.home]
    assert story.run("swarmd volume rm --old-copies --force").count("Removed") == 2


def test_a_short_partition_discards_nothing_and_a_long_one_has_one_writer(story: Story) -> None:
    story.run(f"{UPDATE} --label-rm swarmd.move-after db")
    story.user.wait(10)
    story.scene.cut_off(story.home)
    story.check_waits(240, "once h2 has been down for 5m0s")
    story.world.fabric.cut = set()
    story.user.wait(90)
    assert (story.scene.hosts(), story.scene.last("restore")) == ([story.home], None)
    story.scene.cut_off(story.home)
    story.user.wait(290)
    story.check_runs_on(story.other)


def test_a_backup_that_is_too_old_has_no_fence_and_starts_nothing(story: Story) -> None:
    assert story.has_fence(story.home)
    story.run(f"{UPDATE} --failover-max-loss 30s db")
    story.user.wait(90)
    assert not story.has_fence(story.home)
    assert (
        "db.1 could not fail over if h2 died: its last backup lacks more" in story.read_problems()
    )
    story.scene.cut_off(story.home)
    story.check_waits(90, "db.1 does not fail over: its last backup lacks more than the 30s")
    assert story.scene.hosts() == [story.home]
    # The node cannot have heard of this.
    story.run(f"{UPDATE} --failover-max-loss 2h db")
    story.check_waits(90, "h2 had no fence for it")


def test_a_shorter_delay_does_not_apply_to_a_node_that_is_down(story: Story) -> None:
    story.run(f"{UPDATE} --move-after 2m db")
    story.user.wait(10)
    node_id = story.home.node_id
    story.scene.cut_off(story.home)
    story.await_down(node_id)
    story.run(f"{UPDATE} --move-after 1s db")
    story.check_waits(100, "once h2 has been down for 2m0s")
    story.check_runs_on(story.other)


@pytest.mark.parametrize(
    ("command", "reason"),
    [
        ("swarmd node update --availability pause h3", "no other node can run it"),
        ("swarmd node promote h2", "the managers would have no quorum without h2"),
        (
            f"{UPDATE} --mount-add src=far,target=/cache,volume-opt=type=nfs db",
            "backups leave out /cache of db",
        ),
    ],
)
def test_no_slot_is_fenced_that_could_not_fail_over(
    story: Story, command: str, reason: str
) -> None:
    story.run(f"{UPDATE} --constraint-rm node.role==worker --constraint-add node.hostname!=h1 db")
    story.run(command)
    story.user.wait(30)
    assert f"db.1 could not fail over if h2 died: {reason}" in story.read_problems()
    assert (story.scene.hosts(), story.has_fence(story.home)) == ([story.home], False)


def test_a_lease_under_fewer_than_three_managers_is_a_warning(story: Story) -> None:
    assert "db.1 stops if a manager fails" in story.run("swarmd status")
    story.run(f"{UPDATE} --constraint-rm node.role==worker db")
    story.run("swarmd node promote h2 h3")
    story.user.wait(30)
    assert "Nothing is wrong" in story.run("swarmd status")
    assert story.has_fence(story.home)


def test_no_fence_is_trusted_under_a_runtime_with_its_own_network_stack(story: Story) -> None:
    story.run(f"{UPDATE} --container-label-add swarmd.runtime=runsc db")
    story.user.wait(30)
    assert "db cannot be fenced under the runtime runsc" in story.read_problems()


def test_a_fence_from_before_a_restart_is_removed(story: Story) -> None:
    story.world.kill(story.home)
    story.run(f"{UPDATE} --label-rm swarmd.failover-max-loss --label-rm swarmd.move-after db")
    story.revive(story.home)
    assert (story.scene.hosts(), story.has_fence(story.home)) == ([story.home], False)
    assert not story.scene.view.failovers()


def test_an_orderly_reboot_does_not_trigger_a_failover(story: Story) -> None:
    story.complete(story.home.daemon.vacate(is_engine_only=False))
    story.lose(story.home)
    story.check_waits(120, "once h2 has been down for 30m0s")
    assert "may only be rebooting" in story.read_problems()
    story.revive(story.home)
    story.check_runs_on(story.home)
    assert story.scene.last("restore") is None


def test_a_failed_restore_is_tried_again_and_a_cancelled_one_is_not(story: Story) -> None:
    story.world.storage.is_reachable = False
    story.lose(story.home)
    story.check_waits(60, "db.1 has not failed over, and is tried again")
    story.world.storage.is_reachable = True
    story.check_runs_on(story.other)

    story.revive(story.home)
    story.lose(story.other)
    restore = story.complete(story.scene.reaches("restore", Phase.ONLINE))
    story.complete(story.scene.client.write("operation_cancel", "DELETE", restore.run))
    story.check_waits(120, "cancelled the fail-over")
    story.run("swarmd volume restore --lost")
    story.check_runs_on(story.home)


def test_a_restore_warns_when_the_last_backup_is_damaged(story: Story) -> None:
    story.back_up()
    story.back_up()
    manager = story.scene.managers[0]
    restore = "swarmd volume restore --dry-run db.1"
    assert not story.user.run(manager, restore).err
    story.world.storage.unreadable.add(story.scene.last("backup").backup.id)
    assert "is damaged or missing" in story.user.run(manager, restore).err


def test_a_restore_by_hand_is_not_called_a_fail_over(story: Story) -> None:
    story.back_up()
    story.lose(story.home)
    story.run("swarmd volume restore --lost")
    assert "db.1 was restored on another node" in story.read_problems()


def test_a_failed_failover_can_be_cancelled(story: Story) -> None:
    story.world.storage.is_reachable = False
    story.lose(story.home)
    story.check_waits(60, "is tried again")
    story.run("swarmd volume cancel db.1")
    story.world.storage.is_reachable = True
    story.check_waits(90, "cancelled the fail-over")


def test_a_slot_waits_while_its_failover_is_off_or_it_is_scaled_away(story: Story) -> None:
    story.lose(story.home)
    removal = f"{UPDATE} --label-rm swarmd.failover-max-loss"
    assert "remove both" in story.user.refused(story.scene.managers[0], f"{removal} db")
    story.run(f"{removal} --label-rm swarmd.move-after db")
    story.check_waits(60, "db.1 waits for h2, which has the data")
    story.run(f"{UPDATE} --replicas 0 --failover-max-loss 2h db")
    story.user.wait(5)
    assert story.scene.last("restore") is None
    story.run("swarmd service scale -d db=1")
    story.check_runs_on(story.other)


def test_the_home_dies_just_after_the_only_other_node(story: Story) -> None:
    story.world.kill(story.other, power=True)
    story.user.wait(1)
    story.lose(story.home)
    story.revive(story.other)
    story.check_runs_on(story.other)


def test_a_node_that_loses_its_engine_fails_over(story: Story) -> None:
    story.home.engine.stop(containers_die=True)
    story.check_runs_on(story.other)


@pytest.mark.parametrize("is_hanging", [False, True], ids=["down", "hung"])
def test_a_node_that_restarts_without_its_engine_fails_over(story: Story, is_hanging: bool) -> None:
    def lose_engine() -> None:
        story.home.engine.stop(containers_die=True)
        story.home.engine.is_hanging = is_hanging

    story.scene.swarm.restart_and_lose_engine(story.home, lose_engine)
    story.check_runs_on(story.other)


def test_a_backup_of_other_data_is_not_restored(story: Story) -> None:
    first = story.scene.last("backup").backup
    story.back_up()
    story.complete(story.scene.outcome("restore", Backup=first.id, Mode=first.mode))
    story.check_waits(20, "its last backup is from before the restore of db.1")
    story.user.follow(story.scene.managers[0], story.read_problems())
    story.user.wait(20)
    assert story.read_problems() == ""
    assert story.has_fence(story.home)
    story.run(f"{UPDATE} --mount-add type=volume,source=uploads,target=/uploads db")
    story.user.wait(20)
    story.lose(story.home)
    story.check_waits(60, "db.1 does not fail over: its last backup lacks volume uploads")


@pytest.mark.parametrize("step_s", [-120, 400])
def test_a_restart_after_a_step_of_the_clock_neither_ends_nor_extends_a_lease(
    story: Story, step_s: int
) -> None:
    containers = set(story.home.engine.containers)
    story.home.host.clock.set_wall(step_s)
    story.world.kill(story.home)
    story.revive(story.home)
    assert (story.scene.hosts(), set(story.home.engine.containers)) == ([story.home], containers)

    story.home.host.clock.set_wall(step_s)
    node_id = story.home.node_id
    story.scene.cut_off(story.home)
    story.world.kill(story.home)
    story.await_down(node_id)
    story.user.wait(30)
    story.revive(story.home)
    story.check_runs_on(story.other)


def test_a_node_needs_force_to_be_removed_and_the_slot_never_starts_empty(story: Story) -> None:
    story.lose(story.home)
    assert "Remove the node afterwards" in story.user.refused(
        story.scene.managers[0], "swarmd node rm h2"
    )
    story.run("swarmd node rm --force h2")
    story.check_waits(90, "db.1 waits for its restore")


def test_the_failover_flag_requires_a_backup(story: Story) -> None:
    refusal = story.user.refused(story.scene.managers[0], f"{UPDATE} --label-rm swarmd.backup db")
    assert "swarmd.failover-max-loss needs a copy to go on from" in refusal


COMPOSE = """
services:
  app:
    image: busybox
    volumes: ["media:/media"]
    deploy: {placement: {constraints: [node.role==worker]}}
  store:
    image: busybox
    volumes: ["media:/media", "rows:/rows"]
    deploy:
      placement: {constraints: [node.role==worker]}
      labels: {swarmd.backup: "@yearly", swarmd.failover-max-loss: 2h, swarmd.move-after: 40s}
volumes: {media: {}, rows: {}}
"""


def test_a_project_with_a_shared_home_fails_over_as_a_whole(story: Story, tmp_path) -> None:
    def list_hosts() -> list[Machine]:
        return [
            machine
            for machine in story.world.machines
            for container in machine.engine.containers.values()
            if container.status == "running" and container.name.startswith("blog_")
        ]

    story.run("swarmd service rm db")
    (tmp_path / "compose.yaml").write_text(COMPOSE)
    story.run(f"swarmd up --pull never -p blog -f {tmp_path}/compose.yaml")
    story.run("swarmd volume backup blog_app")
    story.user.wait(20)
    (home,) = set(list_hosts())
    (other,) = {story.home, story.other} - {home}
    saved = story.scene.writes(home, "blog_rows")[:-1]
    assert story.read_problems() == ""
    story.scene.cut_off(home)
    story.user.wait_until(lambda: other in list_hosts(), 90)
    assert home not in list_hosts()
    story.user.wait_until(lambda: list_hosts() == [other, other])
    assert saved
    assert set(saved) <= set(story.scene.writes(other, "blog_rows"))


@pytest.mark.parametrize("phase", [Phase.ONLINE, Phase.LOADING, Phase.SWITCHING])
@pytest.mark.parametrize(
    "story", [{"managers": 3, "seed": seed, "labels": DUMPS} for seed in (1, 2)], indirect=True
)
def test_an_interrupted_failover_leaves_one_writer_with_data(story: Story, phase: Phase) -> None:
    """The leader dies, and then the old home returns or the new one restarts."""
    scene = story.scene
    chance = Random(f"{story.world.seed} {phase}")
    scene.cut_off(story.home)
    story.complete(scene.reaches("restore", phase, Phase.DONE))
    leader = next(m for m in scene.managers if m.manager and m.manager.is_leader())
    story.world.kill(leader, power=True)
    story.user.wait(chance.uniform(0, 2))
    if story.world.seed == 1:
        story.world.fabric.cut = set()
    else:
        story.world.kill(story.other)
        story.revive(story.other)
    story.revive(leader)
    story.user.wait(30)
    story.await_hosts()
    (host,) = scene.hosts()
    story.check_runs_on(host)
    (record,) = scene.view.failovers().values()
    assert len(record.lost_writes) == (host is story.other)


@pytest.mark.parametrize(
    ("open_for", "element"), [(12 * SECOND, "ipv4 timeout 12s"), (SECOND // 2, ""), (-1, "")]
)
def test_a_fence_element_always_has_a_timeout(open_for: int, element: str) -> None:
    elements = re.findall(r"add element .* \{ ([^,]*)", build_fence(open_for))
    assert elements == ([element] if element else [])
