"""Moves, backups and restores among the other features, on simulated hosts."""

import asyncio
import json

import pytest

from swarmd.api.extensions import doctor
from swarmd.errors import SwarmError
from swarmd.model import settings
from swarmd.model.storage.operation import Phase
from swarmd.sim.fakes.engine_state import volume_path
from swarmd.volumes.repository import repository_of
from swarmd.volumes.status import data_lines, problems
from swarmd.wire.backup import State
from swarmd.wire.packed import unpack
from tests.unit.api.fake_cluster import Api, FakeCluster
from tests.unit.daemon.asking import ask
from tests.unit.daemon.lifecycle.helpers.restore import bring_back, empty, taken
from tests.unit.volumes.helpers.operations import MINUTELY
from tests.unit.volumes.scene import DUMPS, Scene


@pytest.mark.slow
@pytest.mark.parametrize(
    ("request_", "error"),
    [
        ({"slot": "web.1"}, "slot web.1 not found: name a slot"),
        ({"slot": "db.7"}, "db.7 has never run"),
        ({"slot": "db"}, r"db fits 2 slots \(db.1, db.2\)"),
        ({"Node": "h2"}, "db.1 is on h2 already"),
        ({"Node": "h1"}, "db.1 cannot run on h1, which .*role"),
        ({"Node": "nowhere"}, "node nowhere not found"),
        ({"action": "restore", "Backup": "--help", "Mode": "dump"}, "by its full id"),
        ({"action": "restore", "Backup": "a" * 64, "Mode": "dump"}, "--restore-command COMMAND db"),
        ({"action": "restore", "Backup": "a" * 64, "Mode": "live", "IfLost": True}, "h2 is back"),
        ({"action": "trial"}, "db.1 has no backup yet"),
    ],
)
def test_a_request_that_cannot_work_is_refused_with_the_cause(request_: dict, error: str) -> None:
    scene = Scene()

    async def story() -> None:
        await scene.update({}, 2)
        await asyncio.sleep(10)
        with pytest.raises(SwarmError, match=error):
            await scene.ask(**{"action": "move", **request_})
        assert [one for one in scene.view.operations().values() if one.service] == []

    scene.play(story)


def test_a_slot_moves_at_zero_replicas_and_from_a_paused_node() -> None:
    scene = Scene()

    async def story() -> None:
        await scene.update({}, 0)
        await scene.set_node(scene.home, Availability="pause")
        assert (await scene.outcome("move", slot="data-1")).phase is Phase.DONE
        assert scene.hosts() == []
        await scene.update({}, 1)
        await scene.runs_on(scene.other)

    scene.play(story)


@pytest.mark.parametrize("availability", ["pause", "drain"])
def test_a_dump_is_not_loaded_on_a_node_that_takes_no_task(availability: str) -> None:
    scene = Scene()

    async def story() -> None:
        backup = await scene.backed_up()
        await scene.ask("restore", **backup)
        await scene.set_node(scene.home, Availability=availability)
        await scene.until(lambda: "--availability active" in scene.last("restore").problem, 5)
        assert not scene.last("restore").is_under_way
        with pytest.raises(SwarmError, match="--availability active"):
            await scene.ask("trial", **backup)

    scene.play(story, DUMPS)


def test_a_task_that_may_not_restart_is_started_again_after_its_move() -> None:
    scene = Scene()

    async def story() -> None:
        await scene.update({}, RestartPolicy={"Condition": "none"})
        await asyncio.sleep(20)
        await scene.outcome("move")
        await scene.runs_on(scene.other)

    scene.play(story)


def test_an_update_during_a_move_starts_on_the_moved_data() -> None:
    scene = Scene()

    async def story() -> None:
        await scene.ask("move")
        await scene.reaches("move", Phase.OFFLINE)
        await scene.update({}, ForceUpdate=1)
        await scene.runs_on(scene.other)
        await scene.until(lambda: scene.view.service_named("db").update_status.state == "completed")

    scene.play(story)


def test_a_slot_is_not_stopped_if_it_could_not_start_again() -> None:
    scene = Scene()

    async def story() -> None:
        await scene.set_node(scene.home, Availability="pause")
        assert "could not start on h2, which is paused" in (await scene.outcome("backup")).problem
        await scene.set_node(scene.home)
        scene.world.storage.is_reachable = False
        assert "cannot be reached" in (await scene.outcome("backup")).problem
        assert len(scene.writes(scene.home)) == 1

    scene.play(story)


@pytest.mark.slow
def test_a_hanging_offline_copy_releases_the_slot() -> None:
    scene = Scene()

    async def story() -> None:
        scene.home.engine.copy_s = 1e9
        await scene.ask("backup")
        await scene.reaches("backup", Phase.OFFLINE)
        await asyncio.sleep(130)
        assert "took longer than" in scene.last("backup").problem
        await scene.runs_on(scene.home)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("swarmd.volumes.phases.HOLD_LIMIT", 60 * 10**9)
        scene.play(story)


@pytest.mark.slow
@pytest.mark.parametrize("labels", [{}, DUMPS])
def test_a_backup_rejects_a_recreated_volume_but_accepts_a_moved_one(labels: dict) -> None:
    scene = Scene()

    async def story() -> None:
        await scene.backed_up()
        await scene.outcome("move")
        await scene.runs_on(scene.other)
        assert (await scene.outcome("backup")).phase is Phase.DONE
        await scene.update(labels, 0)
        await asyncio.sleep(10)
        del scene.other.engine.volumes["data-1"]
        scene.checks.forget(1)
        await scene.update(labels, 1)
        await asyncio.sleep(10)
        assert not scene.hosts()
        await scene.client.write("loss_accept", "DELETE", "db.1", b"")
        await scene.runs_on(scene.other)
        assert "data-1 was created anew" in (await scene.outcome("backup")).problem
        assert (await scene.outcome("backup", AllowEmpty=True)).phase is Phase.DONE

    scene.play(story, labels)


def test_a_backup_rejects_a_missing_or_emptied_volume() -> None:
    scene = Scene()

    async def story() -> None:
        good = await scene.backed_up()
        directories = scene.home.engine.directories
        directories[volume_path("data-1")] = ()
        assert "is empty, and had files" in (await scene.outcome("backup")).problem
        assert scene.last("backup").backup.id == good["Backup"]
        assert (await scene.outcome("backup", AllowEmpty=True)).phase is Phase.DONE
        del directories[volume_path("data-1")]
        assert "data-1 is missing" in (await scene.outcome("backup", AllowEmpty=True)).problem

    scene.play(story, {settings.BACKUP_MODE: "live"})


@pytest.mark.slow
@pytest.mark.parametrize("labels", [{}, {settings.BACKUP_COMMAND: "dump"}, DUMPS])
def test_a_scheduled_backup_is_followed_by_a_trial_a_prune_and_the_state(labels: dict) -> None:
    scene = Scene()

    async def story() -> None:
        backup = await scene.reaches("backup", Phase.DONE)
        await scene.reaches("trial", Phase.DONE)
        await scene.reaches("prune", Phase.DONE)
        await scene.until(lambda: scene.last("backup", "", 0).backup.at > backup.since)
        await scene.settled()
        assert list(scene.home.engine.volumes) == ["data-1"]
        assert list(problems(scene.view, scene.view.time)) == []

    scene.play(story, MINUTELY | labels)


@pytest.mark.slow
def test_a_failed_or_overdue_backup_is_reported() -> None:
    scene = Scene()

    async def story() -> None:
        scene.world.storage.is_reachable = False
        await scene.reaches("backup", Phase.FAILED)
        ((_, finding),) = [one for one in doctor.backups(scene.view, 0) if "db.1" in one[1].text]
        assert finding.text.startswith("The last backup of db.1 failed: on h2: s3:")
        scene.world.kill(scene.home, power=True)
        await scene.until(lambda: "is down" in scene.last("backup").problem)
        assert "cannot be reached" in scene.last("backup").failure
        (line,) = data_lines(scene.view, "db", scene.last("backup").owed_since + 3 * 3600 * 10**9)
        assert line == (
            "the backup of db.1 was due 3h0m0s ago; waiting: h2, which has the data of db.1, is down"
            ". Start h2 again, or mend its network"
        )

    scene.play(story, MINUTELY)


@pytest.mark.slow
def test_a_restore_of_the_swarm_ends_the_move_that_its_backup_had_seen() -> None:
    scene = Scene()

    async def story() -> None:
        await scene.ask("move")
        await scene.reaches("move", Phase.OFFLINE)
        state = await taken(scene.swarm.first)
        await scene.runs_on(scene.other)
        await asyncio.sleep(5)
        await empty(scene.swarm, scene.swarm.first)
        await bring_back(scene.swarm.first, state)
        await asyncio.sleep(60)
        (move,) = [
            one for one in scene.swarm.first.daemon.view().operations().values() if one.service
        ]
        assert move.problem == "the swarm was restored or recovered meanwhile"
        assert scene.hosts() == [scene.other]

    scene.play(story)


def test_a_lost_slot_waits_for_a_node_and_its_restore_despite_move_after() -> None:
    scene = Scene()

    async def story() -> None:
        backup = await scene.backed_up()
        await scene.set_node(scene.other, Availability="pause")
        scene.world.kill(scene.home, power=True)
        await asyncio.sleep(10)
        await scene.ask("restore", IfLost=True, **backup)
        await asyncio.sleep(60)
        assert "no other node can run db.1" in scene.last("restore").problem
        scene.other.engine.is_full = True
        await scene.set_node(scene.other)
        await scene.reaches("restore", Phase.FAILED)
        await asyncio.sleep(10)
        assert scene.hosts() == []
        scene.other.engine.is_full = False
        assert (await scene.outcome("restore", **backup)).phase is Phase.DONE
        await scene.runs_on(scene.other)

    scene.play(story, {settings.MOVE_AFTER: "40s"})


@pytest.mark.slow
def test_the_swarm_can_be_restored_from_the_state_in_the_repository() -> None:
    scene = Scene()

    async def story() -> None:
        await scene.backed_up()
        await asyncio.sleep(10)
        ports = scene.swarm.first.daemon._ports
        repository = repository_of(scene.view, ports.crypto, "")
        saved = await ports.archive.read(repository, scene.last("backup", "", 0).backup.id)
        scene.world.kill(scene.home, power=True)
        await empty(scene.swarm, scene.swarm.first)
        await bring_back(scene.swarm.first, unpack(saved, State))
        await asyncio.sleep(120)
        listed = json.loads((await ask(scene.swarm.first.daemon, "operation_list")).body)
        assert (listed["Problems"], listed["Silent"]) == ([], [])
        assert [one["Slot"] for one in listed["Homes"]] == ["db.1"]
        assert scene.hosts() == []  # it waits for its restore

    scene.play(story, {settings.MOVE_AFTER: "5s"})


def test_a_slot_takes_no_volume_that_another_slot_has_on_that_node() -> None:
    scene = Scene()

    async def story() -> None:
        await scene.set_node(scene.other, Labels={settings.home_label("db", 2): "yes"})
        mounts = [{"Type": "volume", "Source": "data", "Target": "/d"}]
        await scene.update(
            {settings.STICKY: "yes"}, 0, ContainerSpec={"Image": "busybox", "Mounts": mounts}
        )
        with pytest.raises(SwarmError, match=r"h3, which has a volume data that db\.2 uses"):
            await scene.ask("move", Node="h3")
        with pytest.raises(SwarmError, match="no other node can run"):
            await scene.ask("move")

    scene.play(story)


def test_a_switch_that_cannot_end_holds_the_slot_until_somebody_decides() -> None:
    scene = Scene()

    async def story() -> None:
        await scene.ask("restore", **await scene.backed_up())
        restore = await scene.reaches("restore", Phase.STOPPING)
        del scene.home.engine.volumes[restore.incoming("data-1")]
        await scene.until(lambda: "swarmd volume cancel db.1" in scene.last("restore").problem)
        await asyncio.sleep(10)
        assert scene.hosts() == []
        await scene.client.write("operation_cancel", "DELETE", restore.run)
        await scene.runs_on(scene.home)

    scene.play(story)


async def test_a_missing_backup_location_and_a_lost_schedule_cause_warnings() -> None:
    cluster = FakeCluster()
    await cluster.found()
    api = Api(cluster)
    created = await api.ask("service_create", body=json.loads(Scene.spec(MINUTELY)))
    assert "--backup-to LOCATION" in json.loads(created.body)["Warnings"][0]
    version = {"version": str(cluster.view().index), "keepSettings": "0"}
    updated = await api.ask(
        "service_update", body=json.loads(Scene.spec({})), id="db", query=version
    )
    assert json.loads(updated.body)["Warnings"][0].startswith("db is no longer backed up")
