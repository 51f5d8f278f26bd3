"""Fetching from repositories on this machine."""

import os
import socket
import subprocess
import threading
from pathlib import Path
from socketserver import TCPServer
from urllib.parse import quote

import pytest

from swarmd.deploy import git
from swarmd.errors import InvalidArgumentError, ProgramError
from tests.repository import LOGIN, Backend, commit


@pytest.mark.parametrize("hash_name", ["sha1", "sha256"])
def test_a_branch_and_an_earlier_commit_are_fetched(tmp_path: Path, hash_name: str) -> None:
    url = str(tmp_path / "repository")
    subprocess.run(["git", "init", "-qb", "main", f"--object-format={hash_name}", url], check=True)
    old, new = (commit(Path(url), {"file": text}) for text in ("old", "new"))
    assert git.find_head(url, "main") == new
    for ref, expected, text in (("main", new, "new"), (old, old, "old")):
        assert git.fetch(url, ref, tmp_path / text) == expected
        assert [path.read_text() for path in (tmp_path / text).iterdir()] == [text]
    with pytest.raises(ProgramError, match="has no branch typo"):
        git.find_head(url, "typo")
    with pytest.raises(ProgramError, match="Give all digits"):
        git.fetch(url, old[:12], tmp_path / "short")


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


@pytest.mark.slow
def test_a_password_reaches_the_server_but_no_command_line(tmp_path: Path, monkeypatch) -> None:
    monkeypatch.setitem(git._VARIABLES, "GIT_TRACE", str(tmp_path / "trace"))
    head = commit(tmp_path / "shop", {"file": "text"})
    environ = {"PATH": os.environ["PATH"]}
    with TCPServer(("127.0.0.1", 0), Backend) as server:
        server.folder = str(tmp_path)
        place = f"127.0.0.1:{server.server_address[1]}/shop"
        threading.Thread(target=server.serve_forever, args=(0.02,)).start()
        try:
            with pytest.raises(git.LoginError, match="credential helper"):
                git.fetch(f"http://{place}", "main", tmp_path / "out", environ=environ)
            url = f"http://{quote(LOGIN, safe=':')}@{place}"
            assert git.fetch(url, "main", tmp_path / "out", environ=environ) == head
        finally:
            server.shutdown()
    commands = (tmp_path / "trace").read_text()
    assert ("remote-http" in commands, "deploy:" in commands) == (True, False)
