"""What only Ansible, the SDKs or the docker CLI 29 send, before both daemons."""

from collections.abc import Iterator
from typing import Any

import pytest

from swarmd.ca.crypto import X509Crypto
from swarmd.linux.clock import SystemClock
from tests.compat.twins import Twin, Twins, found_anew
from tools.lab.lab import Lab

pytestmark = pytest.mark.real

_INIT = {"ListenAddr": "0.0.0.0:2377", "AdvertiseAddr": "eth0"}


@pytest.fixture
def outside(twins: Twins, twins_lab: Lab) -> Iterator[Twins]:
    """Both in no swarm, and afterwards in new ones."""
    twins.both("swarm leave --force")
    yield twins
    found_anew(twins, twins_lab)


def _swarm(twin: Twin) -> Any:
    return twin.ask("GET", "/swarm")[1]


def test_a_swarm_is_founded_on_a_user_s_root_and_recovered_with_other_settings(
    outside: Twins,
) -> None:
    certificate, key = X509Crypto().new_root("acme", SystemClock().wall())
    spec = {"CAConfig": {"SigningCACert": certificate, "SigningCAKey": key}}
    changes = {
        "EncryptionConfig": {"AutoLockManagers": True},
        "Orchestration": {"TaskHistoryRetentionLimit": 2},
        "Labels": {"a": "b"},
    }
    again = {**_INIT, "ForceNewCluster": True, "Spec": {**spec, **changes}}

    def story(twin: Twin) -> object:
        assert twin.ask("POST", "/swarm/init", {**_INIT, "Spec": spec})[0] == 200
        # Docker founds the swarm on a root of its own, and rotates it.
        twin.settle(lambda: _swarm(twin)["TLSInfo"]["TrustRoot"] == certificate)
        pool = _swarm(twin)["DefaultAddrPool"]
        assert twin.ask("POST", "/swarm/init", again)[0] == 200
        assert twin.ask("GET", "/swarm/unlockkey")[1]["UnlockKey"]
        return pool, _swarm(twin)["Spec"], _swarm(twin)["TLSInfo"]

    ours, docker = outside.each(story)
    assert ours == docker


def test_no_swarm_is_founded_on_a_key_of_another_root(outside: Twins) -> None:
    """Docker refuses it too, but stays in a swarm."""
    one, other = (X509Crypto().new_root(name, SystemClock().wall()) for name in "ab")
    body = {**_INIT, "Spec": {"CAConfig": {"SigningCACert": one[0], "SigningCAKey": other[1]}}}
    ours, docker = outside.each(lambda twin: twin.ask("POST", "/swarm/init", body))
    assert docker[1].endswith(ours[1])
    assert outside.ours.ask("GET", "/swarm")[0] == 503


def test_a_network_of_the_swarm_is_found_in_the_same_scopes(twins: Twins) -> None:
    def statuses(twin: Twin) -> dict[tuple[str, str], int]:
        identity = twin.ok("network create -d overlay scoped").strip()
        try:
            return {
                (by, scope): twin.ask("GET", f"/networks/{reference}?scope={scope}")[0]
                for by, reference in (("name", "scoped"), ("id", identity), ("part", identity[:9]))
                for scope in ("", "swarm", "local", "global")
            }
        finally:
            twin.ok("network rm scoped")

    ours, docker = twins.each(statuses)
    assert ours == docker
    assert ours["name", "local"] == 404


@pytest.mark.parametrize("flag", ["--memory-swap 1g", "--memory-swappiness 10"])
def test_the_cli_29_refuses_its_flags_of_swap_alike(twins: Twins, flag: str) -> None:
    args = f"service create -d --limit-memory 1g {flag} busybox"
    ours, docker = twins.each(lambda twin: twin.docker(args))
    assert ours == docker
    assert "requires API version 1.52" in ours.err
