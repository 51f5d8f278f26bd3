"""Fetching from repositories on this machine."""

import os
import socket
from pathlib import Path

import pytest

from swarmd.deploy import git
from swarmd.errors import InvalidArgumentError, ProgramError
from tests.repository import commit


def test_a_branch_and_an_earlier_commit_are_fetched(tmp_path: Path) -> None:
    url = str(tmp_path / "repository")
    old, new = (commit(Path(url), {"file": text}) for text in ("old", "new"))
    assert git.find_head(url, "main") == new
    for ref, expected, text in (("main", new, "new"), (old, old, "old")):
        assert git.fetch(url, ref, tmp_path / text) == expected
        assert [path.read_text() for path in (tmp_path / text).iterdir()] == [text]
    with pytest.raises(ProgramError, match="has no branch typo"):
        git.find_head(url, "typo")


@pytest.mark.parametrize(
    ("url", "ref"), [("", "main"), ("--help", "main"), ("a", "-q"), ("a", "b:c")]
)
def test_options_and_refspecs_are_refused(tmp_path: Path, url: str, ref: str) -> None:
    with pytest.raises(InvalidArgumentError):
        git.fetch(url, ref, tmp_path)


@pytest.mark.slow
def test_a_silent_server_is_given_up_without_showing_the_password(tmp_path: Path) -> None:
    with socket.create_server(("127.0.0.1", 0)) as server:
        url = f"http://user:hidden@127.0.0.1:{server.getsockname()[1]}/shop"
        with pytest.raises(ProgramError, match=r"main of http://127.0.0.1:\d+/shop within 1 sec"):
            git.fetch(url, "main", tmp_path, environ={"PATH": os.environ["PATH"]}, timeout_s=1)
