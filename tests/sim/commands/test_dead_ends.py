"""Sequences of the real commands after which the advice has once led nowhere."""

import re

import pytest

from tests.sim.commands.sequences import draw, run

#: Advice that did not end its trouble: a seed, and how many of its steps lead there.
DEAD_ENDS = {
    "an app needs a grant for the image of its take-over": (9, 9),
    "a failed save takes back the service whose loss was to be accepted": (41, 19),
    "a pruned old copy is offered, and so is a move without the data": (68, 16),
    "the owner of a home is removed while its volume is gone": (69, 23),
    "a stopped orphan is saved and restored beside its successor": (77, 17),
    "a one-off command waits for a host that is down": (81, 10),
    "a renamed service cannot be stopped on a host that is down": (82, 15),
    "a hand-back misses a volume whose loss was accepted": (192, 12),
}
_RUN = "swarmd run -d --pull never --name once {db} migrate"
#: Likewise for stacks of the `docker` command, with a seed and the steps.
DEAD_ENDS_OF_STACKS = {
    "a release waits for the save of a host that is down": (
        70,
        "protect blog_web;evict home;docker rm;docker deploy;kill home;edit;plain",
    ),
    "a stack file gives two protected homes one volume": (
        238,
        (
            "rename remove;evict home;plain;interrupt 5;rename remove;go_back web rollback;docker deploy;"
            "drain other --move-data;go_back db rollback;go_back db abort;edit;rename remove;cut;"
            "layout apart;move web;move web;undo;layout together"
        ),
    ),
    "a restore is offered to one of two homes that share a volume": (
        126,
        (
            f"plain;move web;move db;{_RUN};swarmd volume restore blog_{{db}};swarmd {{up}};"
            "go_back web rollback;docker deploy;layout together;go_back db rollback;rename keep;"
            "swarmd volume restore --lost;rename remove;swarmd volume rm --old-copies;move web;swarmd stop;"
            "prune home system;swarmd start --wait-timeout 20;docker rm;docker deploy"
        ),
    ),
    "a second server finds no files of its own": (1, "store volume;pin home;replicas db 2"),
    "a new service waits for a move that nobody plans": (30, "store volume;docker rm;pin other"),
}


@pytest.mark.parametrize(("seed", "count"), DEAD_ENDS.values(), ids=DEAD_ENDS)
def test_advice_that_was_a_dead_end(seed: int, count: int) -> None:
    assert run(seed, draw(seed)[:count]) == ""


@pytest.mark.parametrize(("seed", "steps"), DEAD_ENDS_OF_STACKS.values(), ids=DEAD_ENDS_OF_STACKS)
def test_advice_that_was_a_dead_end_for_a_stack(seed: int, steps: str) -> None:
    assert run(seed, steps.split(";")) == ""


def test_the_user_agrees_to_a_hand_back_without_the_files_of_a_removed_service() -> None:
    assert run(1, ["swarmd service rm blog_web", "hand_back home"]) == ""


def test_advice_leads_out_of_a_failed_save(capsys: pytest.CaptureFixture[str]) -> None:
    assert run(203, draw(203)[:18]) == ""
    story = capsys.readouterr().out
    assert "the user follows: try the save again" in story
    assert "the user follows: mount blog_data in blog_web too" in story
    assert not re.search(r"\$ swarmd volume restore.*\n.*lost patience", story)
