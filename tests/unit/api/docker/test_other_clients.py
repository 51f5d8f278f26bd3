"""What Ansible, the SDKs and the docker CLI 29 send, and swarmd's own command line does not."""

from typing import Any

import pytest

from swarmd.engine.version import ApiVersion
from swarmd.model.cluster import Cluster
from tests.unit.api.docker.helpers.networks import create, listed
from tests.unit.api.docker.helpers.swarm import inspected, update
from tests.unit.api.fake_cluster import Api, FakeCluster, service


def _cluster(api: Api) -> Cluster:
    assert api.cluster.tables.cluster is not None
    return api.cluster.tables.cluster


async def _recovered(api: Api, **body: object) -> Any:
    answer = await api.ask("swarm_init", body={"ForceNewCluster": True, **body})
    assert answer.status == 200, answer
    return (await inspected(api))["Spec"]


async def test_a_recovered_swarm_gets_the_settings_that_are_named_and_keeps_the_others(
    api: Api,
) -> None:
    history = {"TaskHistoryRetentionLimit": 2}
    before = {"Labels": {"a": "b"}, "Orchestration": history, "Raft": {"SnapshotInterval": 7}}
    await update(api, before)
    named = {"Labels": {"c": "d"}, "Orchestration": {"TaskHistoryRetentionLimit": 5}}
    spec = await _recovered(api, Spec=named)
    assert spec["Labels"] == {"a": "b", "c": "d"}
    assert spec["Orchestration"] == {"TaskHistoryRetentionLimit": 5}
    assert spec["Raft"]["SnapshotInterval"] == 7


@pytest.mark.parametrize(
    "body", [{"AutoLockManagers": True}, {"Spec": {"EncryptionConfig": {"AutoLockManagers": True}}}]
)
async def test_a_recovery_may_lock_the_managers_and_never_unlocks_them(
    api: Api, body: dict[str, object]
) -> None:
    assert (await _recovered(api, **body))["EncryptionConfig"]["AutoLockManagers"]
    locked = _cluster(api)
    assert locked.lock.key
    await _recovered(api, **body)
    await _recovered(api, Spec={"Labels": {}, "EncryptionConfig": {"AutoLockManagers": False}})
    assert _cluster(api) == locked


async def test_settings_that_fail_after_a_recovery_say_that_it_took_place(api: Api) -> None:
    body = {"ForceNewCluster": True, "Spec": {"CAConfig": {"SigningCAKey": "x"}}}
    status, message = await api.refused("swarm_init", body=body)
    assert status == 500
    assert "is recovered" in message
    assert "settings were not changed" in message
    assert "the signing CA cert must also be provided" in message


@pytest.mark.parametrize(
    ("config", "status", "words"),
    [
        ({"SigningCAKey": "x"}, 400, "the signing CA cert must also be provided"),
        ({"SigningCACert": "x"}, 501, "needs the key of its root certificate"),
        ({"ExternalCAs": [{"Protocol": "cfssl", "URL": "https://x"}]}, 501, "swarm ca --rotate"),
    ],
)
async def test_no_swarm_is_founded_on_half_a_root(config: object, status: int, words: str) -> None:
    api = Api(FakeCluster())
    refused = await api.refused("swarm_init", body={"Spec": {"CAConfig": config}})
    assert refused[0] == status
    assert words in refused[1]
    assert api.cluster.requests == []


async def test_ipam_options_are_kept(api: Api) -> None:
    body = {"Name": "n", "Driver": "overlay", "IPAM": {"Options": {"k": "v"}}}
    await create(api, body)
    assert (await listed(api))[1]["IPAM"]["Options"] == {"k": "v"}


def _with_resources(**resources: object) -> dict[str, Any]:
    spec: dict[str, Any] = service()
    spec["TaskTemplate"]["Resources"] = {"Limits": {"MemoryBytes": 1 << 30}, **resources}
    return spec


@pytest.mark.parametrize(
    ("field", "words"),
    [
        ("SwapBytes", "container label swarmd.memory-swap"),
        ("MemorySwappiness", "leave it out"),
        ("swapbytes", "container label swarmd.memory-swap"),
    ],
)
async def test_an_older_clients_settings_of_swap_are_refused_and_not_dropped(
    api: Api, field: str, words: str
) -> None:
    body = _with_resources(**{field: 0})
    status, message = await api.refused("service_create", body=body, version=ApiVersion(1, 51))
    assert status == 501
    assert words in message
    await api.create(_with_resources(**{field: None}))
