"""The helpers of `test_lesser_failures` that other tests use too."""

from tests.unit.volumes.helpers.mirrors import MirrorStory


def settle(story: MirrorStory) -> set[str]:
    """Wait for a copy and a fence, and return the ids of the running containers."""
    for machine in story.world.machines:
        machine.engine.missed_events = 0
    story.await_copy(story.other)
    story.user.wait(6)
    assert story.has_fence(story.home)
    return list_containers(story)


def list_containers(story: MirrorStory) -> set[str]:
    containers = (c for host in story.world.machines for c in host.engine.containers.values())
    return {container.id for container in containers if container.status == "running"}


def is_served(story: MirrorStory) -> bool:
    return any(task.is_wanted and task.is_ready for task in story.scene.view.tasks())
