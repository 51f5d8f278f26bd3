"""A deployment does not wait for an image's further copies, but its command does."""

import re
import threading
from types import SimpleNamespace

import pytest

from swarmd.client.http import ApiError
from swarmd.deploy.messages import SILENT, Messages
from swarmd.deploy.ship.copies import PendingCopies
from swarmd.errors import PreconditionError


def start(post) -> PendingCopies:
    copies = PendingCopies(SimpleNamespace(post=post), "shop")
    copies.add("web", "image")
    copies.start()
    return copies


def test_the_copies_are_made_in_the_background_and_reported_at_the_end() -> None:
    is_deployed = threading.Event()
    lines = []
    warnings = []
    copies = start(
        lambda *_: is_deployed.wait(60) and {"Nodes": ["a", "b"], "Problems": ["c: full"]}
    )
    is_deployed.set()
    copies.wait(Messages(lines.append, warnings.append))
    (line,) = lines
    assert re.search(r"web .*kept on a, b$", line)
    problem, outlook = warnings
    assert re.search(r"web .*too few copies.*c: full", problem)
    assert "keeps trying" in outlook


def test_the_command_fails_if_the_copies_are_not_confirmed() -> None:
    def refuse(*_: object) -> None:
        raise ApiError(403, "the token has expired")

    with pytest.raises(PreconditionError, match=r"no further copies: .*expired\nRun the command"):
        start(refuse).wait(SILENT)


def test_the_first_task_has_a_head_start_which_delays_no_command() -> None:
    is_asked = threading.Event()
    copies = start(lambda *_: is_asked.set() or {"Nodes": ["a"], "Problems": []})
    assert not is_asked.wait(0.05)
    copies.wait(SILENT)
    assert is_asked.is_set()


def test_the_head_start_can_end_before_anybody_waits() -> None:
    is_asked = threading.Event()
    start(lambda *_: is_asked.set() or {}).end_head_start()
    assert is_asked.wait(60)


def test_copies_that_are_left_to_the_leader_are_neither_made_nor_awaited() -> None:
    asked = []
    lines = []
    copies = start(lambda *request: asked.append(request))
    copies.leave_to_leader()
    copies.wait(Messages(lines.append, lines.append))
    assert (asked, lines) == ([], [])
