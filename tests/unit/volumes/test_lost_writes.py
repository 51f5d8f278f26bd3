"""A user saves what a former home has kept, by the commands and names that swarmd prints."""

from pathlib import Path

import pytest

from tests.advice import find_commands
from tests.unit.volumes.helpers.mirrors import MirrorStory, story

__all__ = ["story"]

pytestmark = pytest.mark.slow


@pytest.fixture(autouse=True)
def _enter_folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


def fail_over(story: MirrorStory) -> None:
    story.await_copy(story.other)
    story.write("a lost row")
    story.lose(story.home)
    story.check_runs_on(story.other)


def test_the_lost_writes_are_saved_before_the_loss_is_accepted(story: MirrorStory) -> None:
    fail_over(story)
    assert "To save the old copy of data-1, once h2 is back" in story.read_problems()
    story.revive(story.home)
    export, accept, *_ = find_commands(story.run("swarmd status"))
    story.run(export)
    assert b"a lost row" in Path("data-1-h2.tar").read_bytes()
    story.run(accept)
    assert "lacks its writes" not in story.read_problems()


def test_a_copy_that_was_set_aside_on_a_former_home_is_found_by_its_name(
    story: MirrorStory,
) -> None:
    fail_over(story)
    story.revive(story.home)
    for host in (story.home, story.other):
        story.await_copy(host)
        story.run(f"swarmd volume move db.1 {host.name}")
    copy = min(name for name in story.home.engine.volumes if name.startswith("data-1-before-"))
    assert copy in story.run("swarmd volume ls --no-size")
    story.run(f"swarmd volume export {copy} lost.tar")
    assert b"a lost row" in Path("lost.tar").read_bytes()
