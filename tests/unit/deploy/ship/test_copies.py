"""A deployment does not wait for an image's further copies, but its command does."""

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
    is_deployed, lines, warnings = threading.Event(), [], []
    copies = start(
        lambda *_: is_deployed.wait(60) and {"Nodes": ["a", "b"], "Problems": ["c: full"]}
    )
    is_deployed.set()
    copies.wait(Messages(lines.append, warnings.append))
    assert lines == ["The image of web is kept on a, b"]
    assert warnings == ["The image of web has too few copies: c: full"]


def test_the_command_fails_if_the_copies_are_not_confirmed() -> None:
    def refuse(*_: object) -> None:
        raise ApiError(403, "the token has expired")

    with pytest.raises(PreconditionError, match=r"no further copies: .*expired\nRun the command"):
        start(refuse).wait(SILENT)
