"""Which questions go to the engine's socket, and which start a `docker` process."""

import pytest

from swarmd.deploy.ship.docker import Docker
from swarmd.errors import PreconditionError
from tests.unit.cli.canned import Answer, serving
from tests.unit.deploy.ship.helpers.ship import recipe

PROGRAM = """#!/bin/sh
echo $1 >> "$0.log"
case $1 in version) echo arm64;; image) echo '[{"Id": "new"}]';; esac
"""
ANSWERS = {
    "GET /_ping": Answer(b"OK"),
    "GET /version": Answer({"Arch": "arm64"}),
    "GET /images/a/b/json": Answer({"Id": "new"}),
}


@pytest.fixture(autouse=True)
def program(tmp_path, monkeypatch) -> None:
    (tmp_path / "docker").write_text(PROGRAM)
    (tmp_path / "docker").chmod(0o700)
    monkeypatch.setenv("PATH", str(tmp_path))
    monkeypatch.setenv("DOCKER_BUILDKIT", "0")
    monkeypatch.delenv("DOCKER_CONTEXT", raising=False)


@pytest.mark.parametrize(
    ("answers", "verbs"),
    [(ANSWERS, "build"), ({"GET /_ping": Answer(status=404)}, "version build image")],
)
def test_docker_is_asked_only_if_the_socket_fails(tmp_path, monkeypatch, answers, verbs) -> None:
    with serving(tmp_path, answers) as engine:
        monkeypatch.setenv("DOCKER_HOST", engine.host)
        docker = Docker()
        assert docker.build(recipe("build: ."), "a/b", is_quiet=True) == {"Id": "new"}
        assert docker.architecture == "arm64"
    assert (tmp_path / "docker.log").read_text().split() == verbs.split()


def test_a_local_engine_is_asked_only_about_a_foreign_architecture(tmp_path, monkeypatch) -> None:
    monkeypatch.setattr("platform.machine", lambda: "aarch64")
    with serving(tmp_path, ANSWERS) as engine:
        monkeypatch.setenv("DOCKER_HOST", engine.host)
        docker = Docker()
        assert docker.seems_native("arm64")
        assert [request.line for request in engine.asked] == ["GET /_ping"]
        assert not docker.seems_native("amd64")
        assert engine.asked[-1].line == "GET /version"


def test_a_missing_docker_command_is_named(tmp_path) -> None:
    (tmp_path / "docker").unlink()
    with pytest.raises(PreconditionError, match="install Docker"):
        Docker()
