"""A mirrored slot cannot move, and needs longer to stop than its lease lasts, while its host shuts down."""

import pytest

from swarmd.sim.fakes.engine import SimEngine
from swarmd.volumes import departure
from tests.unit.volumes.helpers.mirrors import story as story
from tests.unit.volumes.story import UPDATE

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("trouble", ["none", "cut off"])
def test_a_vacated_home_keeps_its_lease_for_a_slow_stop_only_while_it_is_up(
    story, monkeypatch, trouble
) -> None:
    kill = SimEngine.kill_container
    signals = []

    async def ignore_stop_signal(engine, container_id, signal):
        signals.append((signal, story.world.loop.now))
        if signal == "SIGKILL":
            await kill(engine, container_id, signal)

    story.run(f"{UPDATE} --stop-grace-period 3m db")
    story.await_copy(story.other)
    story.user.wait(10)
    monkeypatch.setattr(SimEngine, "kill_container", ignore_stop_signal)
    monkeypatch.setattr(departure, "_find_quick_move", lambda *_: None)
    began = story.world.loop.now
    while story.home in story.scene.hosts():
        story.complete(story.home.daemon.vacate(is_engine_only=False))
        if trouble == "cut off" and story.world.loop.now - began > 50:
            story.scene.cut_off(story.home)
    (stop, stopped_at), (_, killed_at) = signals[:2]
    shortest, longest = {"none": (180, 182), "cut off": (51, 90)}[trouble]
    assert (stop, shortest <= killed_at - stopped_at <= longest) == ("SIGTERM", True), signals
    if trouble == "cut off":
        story.check_runs_on(story.other)
