"""A bug fails its operation.  Planned work that interrupts a schedule fails none."""

import asyncio

import pytest

from swarmd.model import settings
from swarmd.model.storage.operation import Phase
from swarmd.volumes import orders, phases, status
from swarmd.volumes.steps import Step
from tests.unit.volumes.scene import DUMPS, Scene

pytestmark = pytest.mark.slow

SCHEDULED = {**DUMPS, settings.BACKUP: "* * * * *", settings.BACKUP_TRIAL: "* * * * *"}


def crash(*_: object) -> None:
    raise ExceptionGroup("", [KeyError("a password")])


@pytest.mark.parametrize(
    ("owner", "name"), [(Step, "run"), (phases, "_has_stopped"), (orders, "_clamp_size")]
)
def test_a_bug_fails_the_operation_and_releases_the_slot(
    owner: object, name: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    scene = Scene()
    monkeypatch.setattr("swarmd.lib.tasks.log.disabled", True)

    async def story() -> None:
        backup = await scene.backed_up()
        monkeypatch.setattr(owner, name, crash)
        for action, fields in {"move": {}, "backup": {}, "restore": backup}.items():
            ended = await scene.outcome(action, **fields)
            assert "internal error (KeyError)" in ended.failure
            assert "password" not in ended.failure
            await scene.runs_on(scene.home)

    scene.play(story)


def test_a_bug_in_a_switch_is_shown_and_starts_no_task(monkeypatch: pytest.MonkeyPatch) -> None:
    scene = Scene()
    monkeypatch.setattr("swarmd.lib.tasks.log.disabled", True)

    async def story() -> None:
        await scene.ask("restore", **await scene.backed_up())
        await scene.reaches("restore", Phase.STOPPING)
        with monkeypatch.context() as patch:
            patch.setattr(Step, "run", crash)
            await scene.until(lambda: "internal error" in scene.last("restore").problem)
            assert (scene.last("restore").phase, scene.hosts()) == (Phase.SWITCHING, [])
        await scene.reaches("restore", Phase.DONE)

    scene.play(story)


@pytest.mark.parametrize(("restarts", "end"), [(1, Phase.DONE), (4, Phase.FAILED)])
def test_a_trial_that_restarts_interrupt_is_retried_three_times(restarts: int, end: Phase) -> None:
    scene = Scene()

    async def story() -> None:
        for _ in range(restarts):
            trial = await scene.reaches("trial", Phase.LOADING)
            assert not list(status.problems(scene.view, scene.view.time))
            scene.world.kill(scene.home)
            await asyncio.sleep(1)
            scene.world.revive(scene.home)
            await scene.until(lambda old=trial: scene.last("trial").since != old.since)
        trial = await scene.reaches("trial", Phase.DONE, Phase.FAILED)
        assert (trial.phase, trial.retries) == (end, min(restarts, 3))

    scene.play(story, SCHEDULED)


def test_a_backup_follows_a_home_that_has_changed_meanwhile() -> None:
    scene = Scene()

    async def story() -> None:
        backup = await scene.reaches("backup", Phase.ONLINE)
        stale = phases.replace(backup, source=scene.other.node_id)
        draft = phases.Draft(scene.view, scene.view.time)
        draft.add([phases.PutOperation(record=stale)])
        (change,) = phases.advance(draft.after, scene.view.time, scene.managers[0].node_id)
        assert (change.record.phase, change.record.failure) == (Phase.QUEUED, "")
        assert change.record.owed_since == backup.owed_since

    scene.play(story, SCHEDULED)
