"""A mirror holds its slot's images, gets lost ones back, and says whether it has them."""

import pytest

from swarmd.errors import EngineError
from swarmd.images.holding import LEASE_S
from swarmd.volumes.messages import ImageReport
from swarmd.volumes.mirrors.plan import accept_images
from tests.unit.volumes.helpers.mirrors import MirrorStory, given
from tests.unit.volumes.helpers.mirrors import story as story
from tests.unit.volumes.story import UPDATE

pytestmark = pytest.mark.slow

HOURLY = {"swarmd.mirror": "1h"}


def await_images(story: MirrorStory) -> set[str]:
    """Check that the mirror's node soon holds the images, and return all that it has."""
    engine = story.other.engine
    story.user.wait(20)
    assert (bool(engine.held_images), story.mirror.image_problem) == (True, "")
    return set(engine.images)


def test_no_prune_takes_the_images_for_good_and_no_check_asks_a_registry(
    story: MirrorStory,
) -> None:
    engine = story.other.engine
    images = await_images(story)
    engine.images.add("unused")
    engine.pulls.clear()
    engine.prune_images()
    assert engine.images == images
    story.user.wait(700)
    assert engine.pulls == []

    engine.prune_images(with_containers=True)
    assert engine.images == set()
    story.user.wait(20)
    assert (len(engine.pulls), story.mirror.image_problem) == (1, "")
    engine.prune_images()
    engine.pulling = "refuses"
    story.lose(story.home)
    assert story.await_hosts() == [story.other]


@given(labels=HOURLY)
def test_the_record_follows_the_images_between_rounds_and_failed_pulls_get_rare(
    story: MirrorStory,
) -> None:
    engine = story.other.engine
    images = await_images(story)
    engine.pulling = "refuses"
    engine.pulls.clear()
    engine.prune_images(with_containers=True)
    story.user.wait(15)
    assert "could not be fetched (the registry refuses" in story.mirror.image_problem
    story.user.wait(600)
    assert 3 <= engine.pulls.count(engine.pulls[0]) <= 6

    engine.images |= images  # `docker load`
    story.user.wait(15)
    assert story.mirror.image_problem == ""
    engine.prune_images()
    assert engine.images


@given(labels={"swarmd.sticky": "yes"})
def test_a_new_mirror_lacks_its_images_from_its_first_record_on(story: MirrorStory) -> None:
    store = story.scene.managers[0].manager.store
    problems = set()
    unwatch = store.watch(
        lambda _: problems.update(
            m.image_problem for m in store.glance().mirrors().values() if m.target
        )
    )
    story.other.engine.pulling = "is silent"
    story.run(f"{UPDATE} --mirror 10s db")
    story.await_copy(story.other)
    unwatch()
    assert problems
    assert all("not arrived yet" in problem for problem in problems)
    story.other.engine.pulling = "answers"
    await_images(story)


@given(labels=HOURLY)
def test_only_the_images_that_a_fail_over_would_start_are_held(story: MirrorStory) -> None:
    engine = story.other.engine
    former = await_images(story)
    engine.pulling = "refuses"
    story.run(f"{UPDATE} --image newer db")
    story.user.wait(30)
    assert "image newer" in story.mirror.image_problem
    engine.pulling = "answers"
    story.user.wait(60)
    engine.prune_images()
    assert await_images(story).isdisjoint(former)
    story.run("swarmd service rm db")
    story.user.wait(15)
    assert engine.held_images == set()


def test_a_restart_keeps_the_holders_and_drops_those_that_nothing_needs(story: MirrorStory) -> None:
    engine = story.other.engine
    await_images(story)
    needed = set(engine.held_images)
    story.world.kill(story.other)
    engine.images.add("former")
    engine.held_images.add("former")
    story.revive(story.other)
    assert (engine.held_images, story.mirror.image_problem) == ({*needed, "former"}, "")
    story.user.wait(LEASE_S + 30)
    assert engine.held_images == needed


def test_an_image_without_a_holder_is_a_problem_until_it_has_one(
    story: MirrorStory, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def refuse(*_: object) -> None:
        raise EngineError(500, "no space left on device")

    await_images(story)
    with monkeypatch.context() as patch:
        patch.setattr("swarmd.sim.fakes.engine.SimEngine.hold_images", refuse)
        story.other.engine.held_images.clear()
        story.user.wait(45)
        assert "protected from prunes (no space left on device)" in story.mirror.image_problem
    story.user.wait(30)
    await_images(story)


def test_only_the_target_speaks_for_the_images(story: MirrorStory) -> None:
    await_images(story)
    view = story.scene.view
    report = ImageReport(id=story.mirror.id, problem="a lie")
    assert not accept_images(view, story.home.node_id, report)
    assert not accept_images(view, story.other.node_id, ImageReport(id=story.mirror.id))
    assert accept_images(view, story.other.node_id, report)
