"""Locked managers, before swarmd and before an engine's own swarm mode."""

import signal
from collections.abc import Iterator

import pytest

from tests.compat.twins import Twin, Twins, found_anew
from tools.lab.lab import Lab
from tools.lab.swarmd import HostSwarmd

pytestmark = pytest.mark.real

#: Not compared: `network create -d overlay`, of which Docker says that the node is in no swarm.
#: In this order; each is asked of both.
_WHILE_OPEN = [
    "swarm unlock-key", "swarm unlock-key -q", "swarm unlock-key --rotate", "swarm unlock",
    "swarm update --autolock=false", "swarm update --autolock", "swarm update --autolock=true",
    "swarm unlock-key", "swarm unlock-key -q", "swarm unlock-key --rotate", "swarm unlock-key --rotate -q",
    "swarm unlock", "info -f '{{json .Swarm.Cluster.Spec.EncryptionConfig}} {{.Swarm.LocalNodeState}}'",
    "swarm unlock-key x", "swarm unlock x",
]  # fmt: skip
_WHILE_LOCKED = [
    "info -f '{{json .Swarm}}'", "node ls", "service ls", "stack ls", "swarm ca", "swarm unlock-key",
    "swarm unlock-key --rotate", "swarm update --autolock=false", "swarm join-token worker", "swarm leave",
    "swarm init", f"swarm join --token SWMTKN-1-{'0' * 50}-{'0' * 25} 127.0.0.1", "secret ls",
]  # fmt: skip
_BAD_KEYS = ["", "foo", "SWMKEY-1-", "SWMKEY-1-AAAA", "SWMKEY-1-" + "A" * 43]


@pytest.fixture(scope="module")
def locked(twins: Twins, twins_lab: Lab) -> Iterator[Twins]:
    """Both restarted, so that they wait for their keys."""
    twins.both("swarm update --autolock=true")
    keys = twins.each(lambda twin: twin.ok("swarm unlock-key -q"))
    daemon = HostSwarmd(twins_lab, twins.ours.host)
    daemon.end(signal.SIGTERM)
    daemon.start()
    daemon.await_answer()
    twins_lab.stop_engine(twins.docker.host)
    twins_lab.start_engine(twins.docker.host)
    twins.docker.settle(lambda: _state(twins.docker) == "locked")
    yield twins
    for twin, key in zip(twins, keys, strict=True):
        if _state(twin) == "locked":
            assert twin.docker("swarm unlock", stdin=key).code == 0
    found_anew(twins, twins_lab)


def _state(twin: Twin) -> str:
    return twin.ok("info -f {{.Swarm.LocalNodeState}}").strip()


def test_locks_are_changed_and_keys_are_shown_alike(twins: Twins) -> None:
    for args in _WHILE_OPEN:
        ours, docker = twins.each(lambda twin, a=args: twin.docker(a))  # type: ignore[misc]  # mypy knows no defaults of lambdas
        assert ours == docker, args
        if "unlock" in args:
            said = twins.ours.swarmd(args)
            assert said.out.replace("swarmd swarm", "docker swarm") == docker.out, args
    twins.both("swarm update --autolock=false")


@pytest.mark.parametrize("args", _WHILE_LOCKED)
def test_a_locked_manager_answers_alike(locked: Twins, args: str) -> None:
    ours, docker = locked.each(lambda twin: twin.docker(args))
    assert ours == docker


@pytest.mark.parametrize("key", _BAD_KEYS)
def test_what_is_not_the_key_is_refused_alike(locked: Twins, key: str) -> None:
    ours, docker = locked.each(lambda twin: twin.docker("swarm unlock", stdin=f"{key}\n"))
    assert ours == docker
    body = {"UnlockKey": key}
    ours_answer, dockers = locked.each(lambda twin: twin.ask("POST", "/swarm/unlock", body))
    assert ours_answer == dockers
