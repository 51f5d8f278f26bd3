"""The credentials of `docker login`, wherever Docker keeps them, go to the manager."""

import base64
import json
from pathlib import Path

import pytest

from swarmd.cli.registry import auth_header
from swarmd.errors import UnavailableError
from swarmd.model.names import registry_of

_HUB = "https://index.docker.io/v1/"


@pytest.fixture
def home(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """A folder with Docker's settings, which is also where programs are looked for."""
    monkeypatch.setenv("DOCKER_CONFIG", str(tmp_path))
    monkeypatch.delenv("DOCKER_AUTH_CONFIG", raising=False)
    monkeypatch.setenv("PATH", f"{tmp_path}:/usr/bin:/bin")
    return tmp_path


def _configured(home: Path, **settings: object) -> None:
    (home / "config.json").write_text(json.dumps(settings))


def _keeps(home: Path, username: str, secret: str) -> None:
    """A credential store that has the same for every registry."""
    program = home / "docker-credential-safe"
    said = json.dumps({"ServerURL": "", "Username": username, "Secret": secret})
    program.write_text(f"#!/bin/sh\ncat >/dev/null\necho '{said}'\n")
    program.chmod(0o755)


def _sent(image: str) -> object:
    return json.loads(base64.urlsafe_b64decode(auth_header(image)["X-Registry-Auth"]))


def test_credentials_in_dockers_settings_are_sent(home: Path) -> None:
    _configured(home, auths={"r.example:5000": {"auth": base64.b64encode(b"ann:pw").decode()}})
    assert _sent("r.example:5000/app") == {
        "username": "ann",
        "password": "pw",
        "serveraddress": "r.example:5000",
    }


def test_credentials_in_a_credential_store_are_sent(home: Path) -> None:
    _configured(home, credsStore="safe", auths={_HUB: {}})
    _keeps(home, "ann", "pw")
    assert _sent("app") == {"username": "ann", "password": "pw", "serveraddress": _HUB}


def test_a_token_in_a_credential_helper_is_sent_as_a_token(home: Path) -> None:
    _configured(home, credHelpers={"r.example": "safe"})
    _keeps(home, "<token>", "abc")
    assert _sent("r.example/app") == {"identitytoken": "abc", "serveraddress": "r.example"}


@pytest.mark.filterwarnings("ignore:docker-credential-safe")
def test_a_credential_store_that_is_missing_is_named(home: Path) -> None:
    _configured(home, credsStore="safe")
    with pytest.raises(UnavailableError, match="docker-credential-safe not installed"):
        auth_header("app")


def test_a_first_part_with_a_capital_is_a_host_and_gets_nothing_of_docker_hub(home: Path) -> None:
    """An engine pulls `Acme/app` from the host `Acme`."""
    _configured(home, auths={_HUB: {"auth": base64.b64encode(b"ann:pw").decode()}})
    assert (registry_of("Acme/app"), registry_of("acme/app")) == ("Acme", "docker.io")
    assert auth_header("Acme/app") == {}


def test_credentials_in_the_variable_come_first(
    home: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    _configured(home, credsStore="safe")
    _keeps(home, "ann", "pw")
    entry = {"auth": base64.b64encode(b"ci:a:b").decode()}
    monkeypatch.setenv(
        "DOCKER_AUTH_CONFIG", json.dumps({"auths": {"r.example": entry, _HUB: entry}})
    )
    for image, address in (("r.example/app", "r.example"), ("app", _HUB)):
        assert _sent(image) == {"username": "ci", "password": "a:b", "serveraddress": address}
    assert _sent("other.example/app")["username"] == "ann"


@pytest.mark.usefixtures("home")
@pytest.mark.parametrize(
    "text", ["{", "[]", '{"auths": {"r": {}}}', '{"auths": {"r": {"auth": "aHVzaA=="}}}']
)
def test_a_variable_that_cannot_be_read_is_named_and_no_header_replaces_working_credentials(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str], text: str
) -> None:
    monkeypatch.setenv("DOCKER_AUTH_CONFIG", text)
    assert auth_header("app") == {}
    assert "DOCKER_AUTH_CONFIG is ignored" in capsys.readouterr().err
