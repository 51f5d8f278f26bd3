"""Another node takes over a mirror whose target keeps failing."""

import asyncio

import pytest

from swarmd.errors import PoolFullError, ProgramError
from swarmd.sim.fakes.pool import SimPool
from tests.unit.volumes.helpers.mirrors import MirrorStory, given
from tests.unit.volumes.helpers.mirrors import story as story

pytestmark = pytest.mark.slow


@given(spares=2)
def test_a_target_that_keeps_failing_is_replaced(
    story: MirrorStory, monkeypatch: pytest.MonkeyPatch
) -> None:
    story.user.wait(30)
    others = sorted((story.other, *story.scene.spares), key=lambda machine: machine.node_id)
    index = [machine.node_id for machine in others].index(story.mirror.target)
    first, second, third = others[index:] + others[:index]
    story.await_copy(first)
    receive = SimPool.receive

    async def fail(pool: SimPool, *args: object, **options: object) -> None:
        if pool is not third.daemon._ports.pool:
            raise ProgramError("btrfs failed: Input/output error")
        await receive(pool, *args, **options)

    monkeypatch.setattr(SimPool, "receive", fail)
    story.write("a row")
    story.user.wait(85)
    assert story.mirror.target == first.node_id
    assert "Input/output error. If that goes on" in story.read_problems()
    story.user.wait(30)
    assert (story.mirror.target, story.mirror.copy.node_id) == (second.node_id, first.node_id)
    story.await_copy(third)
    story.user.wait(5)  # the home sets its fence once there is a copy to fail over to
    assert story.read_problems() == ""
    assert not story.list_pool(first, "snapshots")


@pytest.mark.parametrize("does_fit", [True, False])
def test_a_change_that_fills_the_pool_is_followed_by_one_full_copy(
    story: MirrorStory, monkeypatch: pytest.MonkeyPatch, does_fit: bool
) -> None:
    story.await_copy(story.other)
    send = SimPool.send
    receive = SimPool.receive
    parents = list[str]()

    async def note_parent(pool: SimPool, snapshot: str, parent: str, *args: object) -> None:
        parents.append(parent)
        await send(pool, snapshot, parent, *args)

    async def fill(pool: SimPool, *args: object, **options: object) -> None:
        await asyncio.sleep(1)
        if not (does_fit and "" in parents):
            raise PoolFullError("btrfs failed: make room")
        await receive(pool, *args, **options)

    monkeypatch.setattr(SimPool, "send", note_parent)
    monkeypatch.setattr(SimPool, "receive", fill)
    story.write("a file with a hole")
    story.user.wait(40)
    assert [not parent for parent in parents[:2]] == [False, True]
    assert parents.count("") == 1
    assert ("make room" in story.mirror.problem) != does_fit
