"""Which failures of the follower are the commit's, and which credentials it takes."""

from pathlib import Path

import pytest

from swarmd.client.http import ApiError, Client
from swarmd.deploy import follower
from swarmd.errors import InvalidArgumentError
from swarmd.model.branch import BranchSpec
from swarmd.ports.follower import FollowerJob


def test_a_refusal_fails_the_commit_and_an_outage_does_not(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def call(*_args: object) -> None:
        raise error

    (tmp_path / "compose.yaml").write_text("services: {web: {image: app}}")
    monkeypatch.setattr(follower, "_CHECKOUT", tmp_path)
    monkeypatch.setattr(Client, "call", call)
    job, spec = FollowerJob(stack="shop", spec=b"", commit="0" * 40), BranchSpec(url="", branch="")
    error = ApiError(403, "it lacks rights", "not-permitted")
    assert "it lacks rights" in follower._deploy(job, spec)
    error = ApiError(500, "nobody leads", "no-leader")
    with pytest.raises(ApiError):
        follower._deploy(job, spec)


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
