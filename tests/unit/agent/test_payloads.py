"""What a node holds in memory only."""

import msgspec

from swarmd.agent.payloads import RegistryCredentials
from tests.unit.agent.scene import SERVICE, change, complete


def test_a_service_without_credentials_needs_none() -> None:
    payloads = RegistryCredentials()
    payloads.take(complete())
    assert payloads.registry_auth(SERVICE, "busybox") == ""


def test_credentials_stay_until_a_complete_set_comes_without_them() -> None:
    payloads = RegistryCredentials()
    payloads.take(complete(auth="secret"))
    payloads.take(change(2))
    assert payloads.registry_auth(SERVICE, "busybox") == "secret"
    payloads.take(complete())
    assert payloads.registry_auth(SERVICE, "busybox") == ""


def test_after_a_restart_the_credentials_are_missing_until_a_manager_sends_them() -> None:
    before = RegistryCredentials()
    before.take(complete(auth="secret"))
    payloads = RegistryCredentials(before.with_credentials)
    assert payloads.registry_auth(SERVICE, "busybox") is None
    payloads.take(complete(auth="secret"))
    assert payloads.registry_auth(SERVICE, "busybox") == "secret"


def test_removed_credentials_are_forgotten() -> None:
    payloads = RegistryCredentials()
    payloads.take(complete(auth="secret"))
    payloads.take(msgspec.structs.replace(change(2), registry_auth={SERVICE: ""}))
    assert payloads.registry_auth(SERVICE, "busybox") == ""
    assert payloads.with_credentials == ()


def test_credentials_are_not_sent_to_another_registry() -> None:
    """Tasks of the spec before may still pull their image."""
    payloads = RegistryCredentials()
    theirs = complete(auth="secret")
    payloads.take(msgspec.structs.replace(theirs, registries={SERVICE: "new.example:5000"}))
    assert payloads.registry_auth(SERVICE, "new.example:5000/app:2") == "secret"
    assert payloads.registry_auth(SERVICE, "old.example/app:1") == ""
    assert payloads.registry_auth(SERVICE, "busybox") == ""
