"""Whole agents: images that are fetched, are here, or do not come."""

import asyncio

from swarmd.model.assignment import FoundImage
from swarmd.model.ids import TaskID
from tests.unit.agent.scene import IMAGE, task
from tests.unit.agent.whole import World
from tests.virtual import in_virtual_time, until

FIFTY = tuple(task(n) for n in range(1, 51))


@in_virtual_time
async def test_fifty_replicas_share_one_pull() -> None:
    world = World()
    world.machine.registry.add(IMAGE)
    async with world.running(*FIFTY):
        assert world.engine.pulls == [(IMAGE, "")]
        assert world.engine.calls["create_container"] == 50


@in_virtual_time
async def test_a_silent_registry_delays_a_deployment_by_three_seconds_once() -> None:
    """And what it sends in the end is there for the next version."""
    world = World()
    world.machine.registry.add(IMAGE)
    world.engine.hanging.add("pull_image")
    async with world.running():
        await until(lambda: world.sessions)
        world.manager.want(*FIFTY)
        await asyncio.sleep(2.9)
        assert not world.machine.containers
        await until(lambda: all(map(world.runs, FIFTY)), within_s=2)
        world.manager.want(task(51))
        await until(lambda: world.shows(51, "running"), within_s=1)
        assert world.engine.under_way["pull_image"] == 1
        world.engine.hanging.clear()
        await until(lambda: world.engine.under_way["pull_image"] == 0)


@in_virtual_time
async def test_the_pulled_digest_is_reported_to_the_manager() -> None:
    world = World()
    world.machine.registry.add(IMAGE)
    world.machine.digest = "sha256:" + "a" * 64
    async with world.running(task(1), task(2)):
        told = [image for report in world.manager.reports for image in report.images]
        version = {"service_id": task(1).service_id, "version": task(1).spec_version}
        assert told == [FoundImage(digest=world.machine.digest, **version)]


@in_virtual_time
async def test_a_registry_that_has_answered_is_waited_for() -> None:
    world = World()
    world.machine.registry.add(IMAGE)
    world.engine.hanging.add("pull_layers")
    async with world.running():
        await until(lambda: world.sessions)
        world.manager.want(task(1))
        await asyncio.sleep(600)
        assert not world.machine.containers
        world.engine.hanging.clear()
        await until(lambda: world.shows(1, "running"))


@in_virtual_time
async def test_a_missing_image_rejects_its_tasks_with_dockers_message_and_the_reason() -> None:
    world = World()
    world.machine.images.clear()
    async with world.running():
        await until(lambda: world.sessions)
        world.manager.want(task(1), task(2))
        await until(lambda: world.shows(1, "rejected") and world.shows(2, "rejected"))
        assert len(world.engine.pulls) == 1
        # The next task of the slot tries again.
        world.machine.registry.add(IMAGE)
        world.manager.want(task(3))
        await until(lambda: world.shows(3, "running"))
    status = world.manager.statuses[TaskID("t1")]
    assert status.err == f"No such image: {IMAGE} (not pulled: pull access denied for {IMAGE})"
