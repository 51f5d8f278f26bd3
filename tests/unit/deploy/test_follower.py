"""Which failures of the follower are the commit's, and which credentials it takes."""

from pathlib import Path

import pytest

from swarmd.client.http import ApiError, Client
from swarmd.deploy import follower
from swarmd.errors import InvalidArgumentError, PreconditionError
from swarmd.linux import sandbox
from tests.unit.deploy.helpers.follower import deploy


@pytest.mark.parametrize(
    ("keys", "variables", "refusal"),
    [
        ("", b"A=hun$ter2", "single quotes"),
        ("env_file: more.env", b"", "single quotes"),
        ("ports: [$A]", b"A=hunter2", "(the value of A)"),
        ("volumes: ['.:/html:ro']", b"A=hunter2", "has the .env with the given variables"),
        ("volumes: ['./site:/html:ro']", b"", "site/logo.png is in Git LFS"),
        ("env_file: site/logo.png", b"", "is in Git LFS"),
        ("volumes: ['./theme:/theme']", b"", "theme is a submodule"),
        ("volumes: ['./theme/css:/css']", b"", "theme is a submodule"),
    ],
)
def test_a_commit_neither_goes_live_damaged_nor_shows_its_variables(
    tmp_path, keys, variables, refusal
):
    (tmp_path / "compose.yaml").write_text(f"services: {{web: {{image: app, {keys}}}}}")
    (tmp_path / "more.env").write_text("A=hun$ter2")
    for name in ("site", "theme"):
        (tmp_path / name).mkdir()
    (tmp_path / "site/logo.png").write_text("version https://git-lfs.github.com/spec/v1\n")
    text = deploy(tmp_path, variables)
    assert refusal in text
    assert "ter2" not in text


def test_an_unreadable_installation_is_named(tmp_path, monkeypatch):
    tmp_path.chmod(0o750)
    monkeypatch.setattr(sandbox, "_PACKAGE", tmp_path)
    with pytest.raises(PreconditionError, match="readable for all users"):
        sandbox._check_readable()


def test_a_login_from_windows_works():
    files = follower._make_credential_files("https://git.test/shop", b"\xef\xbb\xbfa:b\r\n")
    assert list(files.values()) == [b"https://a:b@git.test\n"]


def test_a_refusal_fails_the_commit_and_an_outage_does_not(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def call(*_args: object) -> None:
        raise error

    (tmp_path / "compose.yaml").write_text("services: {web: {image: app}}")
    monkeypatch.setattr(Client, "call", call)
    error = ApiError(403, "it lacks rights", "not-permitted")
    assert "it lacks rights" in deploy(tmp_path)
    error = ApiError(500, "nobody leads", "no-leader")
    with pytest.raises(ApiError):
        deploy(tmp_path)


@pytest.mark.parametrize(
    ("url", "secret", "advice"),
    [
        ("https://git.test/shop", b"token", "USER:TOKEN"),
        ("git@git.test:shop", b"", "a private key"),
        ("ssh://git.test/shop", b"-----BEGIN PRIVATE KEY-----", "known_hosts"),
    ],
)
def test_credentials_must_suit_the_url(url: str, secret: bytes, advice: str) -> None:
    with pytest.raises(InvalidArgumentError, match=advice):
        follower._make_credential_files(url, secret)
