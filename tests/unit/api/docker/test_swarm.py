"""The swarm itself over the API, and what `/info` says of it."""

import re

import pytest

from swarmd.api.proxy.info import SwarmInfo
from swarmd.ca.locks import unlock_key
from swarmd.ca.tokens import parse_token
from swarmd.model.assignment import ManagerAddress
from swarmd.model.cluster import Lock
from swarmd.model.ids import NodeID
from swarmd.model.node import Availability
from swarmd.store.entry import PutNode
from swarmd.wire.errors import IS_LOCKED, NOT_IN_SWARM
from swarmd.wire.node import ManagerStatus
from swarmd.wire.swarm import InitRequest, JoinRequest, Standing
from tests.unit.api.docker.helpers.swarm import inspected, update
from tests.unit.api.fake_cluster import ROOT, Api, FakeCluster, manager

INVALID = "rpc error: code = InvalidArgument desc = "


async def test_the_swarm_is_shown_as_docker_shows_it(api: Api) -> None:
    shown = await inspected(api)
    tokens = shown.pop("JoinTokens")
    assert parse_token(tokens["Worker"]).secret == "w" * 25
    assert parse_token(tokens["Manager"]).secret == "m" * 25
    for key in ("CreatedAt", "UpdatedAt"):
        assert shown.pop(key)
    assert shown == {
        "ID": "cluster",
        "Version": {"Index": 1},
        "Spec": {
            "Name": "default",
            "Labels": {},
            "Orchestration": {"TaskHistoryRetentionLimit": 5},
            "Raft": {
                "SnapshotInterval": 10000,
                "KeepOldSnapshots": 0,
                "LogEntriesForSlowFollowers": 500,
                "ElectionTick": 10,
                "HeartbeatTick": 1,
            },
            "Dispatcher": {"HeartbeatPeriod": 5_000_000_000},
            "CAConfig": {"NodeCertExpiry": 7_776_000_000_000_000},
            "TaskDefaults": {},
            "EncryptionConfig": {"AutoLockManagers": False},
        },
        "TLSInfo": {
            "TrustRoot": ROOT[0],
            "CertIssuerSubject": "c3ViamVjdA==",
            "CertIssuerPublicKey": "a2V5",
        },
        "RootRotationInProgress": False,
        "DataPathPort": 4789,
        "DefaultAddrPool": ["10.0.0.0/8"],
        "SubnetSize": 24,
    }


async def test_an_update_changes_what_it_names(api: Api) -> None:
    """Other clients than the CLI send only a part; zeros set nothing."""
    await update(api, {"Name": "default", "Labels": {"a": "b"}, "Dispatcher": {}})
    await update(api, {"Orchestration": {"TaskHistoryRetentionLimit": 2}})
    spec = (await inspected(api))["Spec"]
    assert spec["Labels"] == {"a": "b"}
    assert spec["Orchestration"] == {"TaskHistoryRetentionLimit": 2}
    assert spec["Dispatcher"] == {"HeartbeatPeriod": 5_000_000_000}
    await update(api, {"Name": "", "Labels": {}})
    assert (await inspected(api))["Spec"]["Labels"] == {}


async def test_no_history_and_no_old_snapshots_are_settings_as_well(api: Api) -> None:
    """`docker swarm update --task-history-limit 0 --max-snapshots 0`: pointers in Docker's spec."""
    for history, snapshots in ((3, 4), (0, 0)):
        raft = {"KeepOldSnapshots": snapshots, "SnapshotInterval": 0}
        await update(api, {"Orchestration": {"TaskHistoryRetentionLimit": history}, "Raft": raft})
        spec = (await inspected(api))["Spec"]
        assert spec["Orchestration"]["TaskHistoryRetentionLimit"] == history
        assert spec["Raft"]["KeepOldSnapshots"] == snapshots
        assert spec["Raft"]["SnapshotInterval"] == 10000
    await update(api, {"Orchestration": {"TaskHistoryRetentionLimit": None}})
    assert (await inspected(api))["Spec"]["Orchestration"]["TaskHistoryRetentionLimit"] == 0


async def test_the_whole_spec_comes_back_as_it_was_sent(api: Api) -> None:
    """What the docker CLI does: it changes one field of what it read."""
    await update(api, {"Labels": {"swarmd.managers": "3"}})
    before = await inspected(api)
    await update(api, before["Spec"])
    assert (await inspected(api))["Spec"] == before["Spec"]


@pytest.mark.parametrize(
    ("flag", "changed", "kept"),
    [("rotateWorkerToken", "Worker", "Manager"), ("rotateManagerToken", "Manager", "Worker")],
)
async def test_a_join_token_is_rotated_alone(api: Api, flag: str, changed: str, kept: str) -> None:
    before = (await inspected(api))["JoinTokens"]
    await update(api, {"Name": "default"}, **{flag: "true"})
    after = (await inspected(api))["JoinTokens"]
    assert after[changed] != before[changed]
    assert after[kept] == before[kept]


@pytest.mark.parametrize(
    ("spec", "status", "message"),
    [
        ({"Name": "other"}, 400, 'swarm spec must be named "default"'),
        (
            {"CAConfig": {"NodeCertExpiry": 1}},
            400,
            INVALID + "minimum certificate expiry time is: 1h0m0s",
        ),
        (
            {"Dispatcher": {"HeartbeatPeriod": -1}},
            400,
            INVALID + "heartbeat time period cannot be a negative duration",
        ),
        (
            {"CAConfig": {"SigningCAKey": "x"}},
            400,
            INVALID + "if a signing CA key is provided, the signing CA cert must also be provided",
        ),
        (
            {"CAConfig": {"SigningCACert": "x"}},
            400,
            INVALID
            + 'invalid root certificates: {"code":1003,"message":"Failed to parse certificate"}',
        ),
        (
            {"CAConfig": {"ExternalCAs": [{"Protocol": "acme", "URL": "https://x"}]}},
            400,
            'invalid protocol: "acme"',
        ),
        ([], 400, "invalid JSON: Expected `object`, got `array`"),
    ],
)
async def test_an_update_is_refused_in_docker_s_words(
    api: Api, spec: object, status: int, message: str
) -> None:
    query = {"version": str(api.cluster.tables.index)}
    assert await api.refused("swarm_update", body=spec, query=query) == (status, message)


@pytest.mark.parametrize(
    ("spec", "cause"),
    [
        ({"Raft": {"LogEntriesForSlowFollowers": -1}}, "raft .*negative"),
        ({"Labels": {"swarmd.managers": "some"}}, "some managers .*3 or 5.* 15.* 0 "),
        ({"Labels": {"swarmd.manager-grace": "5"}}, 'manager-grace.*missing unit.*"5".*90s'),
        ({"Labels": {"swarmd.manager-grace": "1s"}}, "replaced after 1s.* 10s"),
    ],
)
async def test_a_setting_that_cannot_work_is_refused_with_its_cause(
    api: Api, spec: object, cause: str
) -> None:
    query = {"version": str(api.cluster.tables.index)}
    status, message = await api.refused("swarm_update", body=spec, query=query)
    assert status == 400
    assert re.search(cause, message)


async def test_an_update_of_something_older_is_refused(api: Api) -> None:
    query = {"version": "0"}
    status, message = await api.refused("swarm_update", body={}, query=query)
    assert (status, message.rpartition("= ")[2]) == (500, "update out of sequence")


async def test_a_node_without_a_swarm_says_how_to_get_into_one() -> None:
    api = Api(FakeCluster())
    for name in ("swarm_inspect", "node_list", "service_create", "secret_list", "task_logs"):
        assert await api.refused(name) == (503, NOT_IN_SWARM)


async def test_founding_takes_the_cli_s_request() -> None:
    api = Api(FakeCluster())
    body = {
        "ListenAddr": "0.0.0.0:2377",
        "AdvertiseAddr": "eth0",
        "DataPathAddr": "",
        "DataPathPort": 0,
        "DefaultAddrPool": None,
        "ForceNewCluster": False,
        "Spec": {
            "Labels": None,
            "Orchestration": {"TaskHistoryRetentionLimit": 3},
            "Raft": {"ElectionTick": 0, "HeartbeatTick": 0},
            "Dispatcher": {"HeartbeatPeriod": 5_000_000_000},
            "CAConfig": {"NodeCertExpiry": 7_776_000_000_000_000},
            "TaskDefaults": {},
            "EncryptionConfig": {"AutoLockManagers": False},
        },
        "AutoLockManagers": False,
        "Availability": "drain",
        "SubnetSize": 0,
    }
    assert await api.get("swarm_init") == "n1"
    answer = await api.ask("swarm_init", body=body)
    assert answer.body == b'"n1"\n'
    plain, asked = api.cluster.requests
    assert isinstance(plain, InitRequest)
    assert isinstance(asked, InitRequest)
    assert (plain.spec.name, plain.spec.orchestration.task_history_retention_limit) == (
        "default",
        5,
    )
    assert asked.availability is Availability.DRAIN
    assert asked.spec.orchestration.task_history_retention_limit == 3
    assert asked.spec.raft.election_tick == 10


@pytest.mark.parametrize(
    ("body", "status", "message"),
    [
        (
            {"DataPathPort": 80},
            400,
            "Datapath port number is not in valid range (1024-49151) : 80",
        ),
        ({"SubnetSize": 30}, 400, "subnet size is out of range: 30"),
        ({"DefaultAddrPool": ["fd12::%a/48"]}, 400, 'invalid CIDR: "fd12::%a/48"'),
        ({"DefaultAddrPool": ["x"]}, 400, 'invalid CIDR: "x"'),
        (
            {"DefaultAddrPool": ["10.0.0.0/28"], "SubnetSize": 24},
            400,
            'invalid CIDR: "10.0.0.0/28". Subnet size is too small for pool: 24',
        ),
        (
            {"Spec": {"Dispatcher": {"HeartbeatPeriod": -1}}},
            500,
            "error updating cluster settings: " + INVALID + "heartbeat time period cannot be a "
            "negative duration",
        ),
        ({"Availability": "x"}, 400, 'invalid Availability: "x"'),
        ({"Spec": {"Name": "x"}}, 400, 'swarm spec must be named "default"'),
    ],
)
async def test_a_swarm_is_not_founded_on_nonsense(body: object, status: int, message: str) -> None:
    api = Api(FakeCluster())
    assert await api.refused("swarm_init", body=body) == (status, message)
    assert api.cluster.requests == []


@pytest.mark.parametrize(
    ("pool", "cause"),
    [("fd12::/96", "too small.*/80"), ("ff02::/48", "overlaps ff00::/8.*multicast")],
)
async def test_a_swarm_is_not_founded_on_an_unusable_ipv6_pool(pool: str, cause: str) -> None:
    api = Api(FakeCluster())
    status, message = await api.refused("swarm_init", body={"DefaultAddrPool": [pool]})
    assert (status, api.cluster.requests) == (400, [])
    assert re.search(f"{pool} .*{cause}", message)


async def test_joining_takes_the_cli_s_request() -> None:
    api = Api(FakeCluster())
    body = {
        "ListenAddr": "0.0.0.0:2377",
        "AdvertiseAddr": "",
        "DataPathAddr": "",
        "RemoteAddrs": ["10.1.0.1:2377"],
        "JoinToken": "SWMTKN-1-x",
        "Availability": "active",
    }
    answer = await api.ask("swarm_join", body=body)
    assert (answer.status, answer.body) == (200, b"")
    assert api.cluster.requests == [
        JoinRequest(
            listen_addr="0.0.0.0:2377",
            remote_addrs=("10.1.0.1:2377",),
            join_token="SWMTKN-1-x",
        )
    ]


@pytest.mark.parametrize(
    ("body", "message"),
    [
        ({}, "at least 1 RemoteAddr is required to join"),
        ({"RemoteAddrs": ["x"]}, "A valid join token is necessary to join this cluster"),
    ],
)
async def test_joining_needs_an_address_and_a_token(body: object, message: str) -> None:
    api = Api(FakeCluster())
    assert await api.refused("swarm_join", body=body) == (400, message)


async def test_a_node_in_a_swarm_does_not_enter_another(api: Api) -> None:
    for name in ("swarm_init", "swarm_join"):
        status, message = await api.refused(name, body={})
        assert status == 503
        assert message.startswith("This node is already part of a swarm.")


async def test_a_manager_begins_its_swarm_anew(api: Api) -> None:
    """With the settings that it has: the CLI sends those that were given."""
    answer = await api.ask("swarm_init", body={"ForceNewCluster": True, "Spec": {}})
    assert answer.body == b'"n1"\n'
    (asked,) = api.cluster.requests
    assert isinstance(asked, InitRequest)
    assert asked.force_new_cluster


async def test_the_last_manager_leaves_by_force_only(api: Api) -> None:
    status, message = await api.refused("swarm_leave")
    assert status == 503
    assert message.startswith("You are attempting to leave the swarm on a node that is")
    assert "Removing the last manager erases all current state" in message
    assert api.cluster.requests == []
    assert (await api.ask("swarm_leave", query={"force": "1"})).status == 200
    assert api.cluster.requests == ["leave"]


@pytest.mark.parametrize(
    ("reachable", "count", "words"),
    [
        (2, 3, "Removing this node leaves 1 managers out of 3."),
        (3, 3, "Doing so may lose the consensus of your cluster."),
        (2, 2, "Removing this node leaves 1 managers out of 2."),
        (5, 5, "Doing so may lose the consensus of your cluster."),
    ],
)
async def test_a_manager_that_leaves_is_told_what_remains(
    api: Api, reachable: int, count: int, words: str
) -> None:
    api.cluster.managers = {
        NodeID(f"n{i}"): ManagerStatus(is_leader=i == 0, is_reachable=i < reachable)
        for i in range(count)
    }
    _, message = await api.refused("swarm_leave")
    assert words in message
    assert message.endswith("Use `--force` to suppress this message.")


async def test_a_worker_leaves_at_once(api: Api) -> None:
    api.cluster.said = Standing(state="active", node_id="n1")
    assert (await api.ask("swarm_leave")).status == 200


async def test_who_is_in_no_swarm_cannot_leave_one() -> None:
    api = Api(FakeCluster())
    assert await api.refused("swarm_leave") == (503, "This node is not part of a swarm")


# ---- locked managers


async def test_a_swarm_whose_managers_are_not_locked_has_no_key(api: Api) -> None:
    assert await api.get("swarm_unlock_key") == {"UnlockKey": ""}
    refusal = await api.refused("swarm_unlock", body={"UnlockKey": "SWMKEY-1-x"})
    assert refusal == (409, "swarm is not locked")


async def _keys_after(api: Api, wishes: list[tuple[bool, bool]]) -> list[str]:
    """The unlock key after each (autolock, rotate)."""
    keys = []
    for is_on, rotates in wishes:
        query = {"version": str(api.cluster.tables.index)}
        if rotates:
            query["rotateManagerUnlockKey"] = "true"
        spec = {"EncryptionConfig": {"AutoLockManagers": is_on}}
        assert (await api.ask("swarm_update", body=spec, query=query)).status == 200
        keys.append((await api.get("swarm_unlock_key"))["UnlockKey"])
    return keys


async def test_the_unlock_key_changes_when_it_is_asked_for_and_with_each_lock(api: Api) -> None:
    wishes = [
        (False, True),
        (True, False),
        (True, False),
        (True, True),
        (False, False),
        (True, True),
    ]
    none, first, same, second, gone, third = await _keys_after(api, wishes)
    assert (none, gone) == ("", "")
    assert first == same
    assert len({first, second, third}) == 3
    assert first.startswith("SWMKEY-1-")


async def test_a_new_swarm_has_no_secret_for_dns_01(api: Api) -> None:
    spec = {"Labels": {"swarmd.acme-dns": "a.test=ddns"}}
    api.cluster.said = Standing(state="inactive")
    _, message = await api.refused("swarm_init", body={"Spec": spec})
    assert "a new swarm has none" in message


async def test_a_locked_manager_is_unlocked_and_left_by_force_alone() -> None:
    api = Api(FakeCluster())
    api.cluster.said = Standing(state="locked", error=IS_LOCKED)
    status, message = await api.refused("swarm_leave")
    assert (status, message[:31]) == (503, "Swarm is encrypted and locked. ")
    assert (await api.ask("swarm_leave", query={"force": "1"})).status == 200
    refusal = await api.refused("swarm_unlock", body={"UnlockKey": "SWMTKN-1-x"})
    assert refusal == (400, "invalid key string")
    key = unlock_key(Lock(key=bytes(range(32)), number=1))
    assert (await api.ask("swarm_unlock", body={"UnlockKey": key})).status == 200
    assert api.cluster.requests[-1] == bytes(range(32))
    assert SwarmInfo(api.cluster).section()["LocalNodeState"] == "locked"


# ---- info


def test_a_node_outside_has_an_inactive_section() -> None:
    info = SwarmInfo(FakeCluster())
    assert info.state() == "inactive"
    assert info.section() == {
        "NodeID": "",
        "NodeAddr": "",
        "LocalNodeState": "inactive",
        "ControlAvailable": False,
        "Error": "",
        "RemoteManagers": None,
    }


async def test_a_manager_tells_of_the_cluster_and_warns_of_two_managers(api: Api) -> None:
    await api.cluster.commit(PutNode(record=manager("n2")))
    info = SwarmInfo(api.cluster)
    section = info.section()
    assert isinstance(section, dict)
    assert info.state() == "active/manager"
    assert (section["Nodes"], section["Managers"]) == (2, 2)
    assert section["Cluster"]["ID"] == "cluster"
    assert "JoinTokens" not in section["Cluster"]
    (warning,) = section["Warnings"]
    assert warning.startswith("WARNING: Running Swarm in a two-manager configuration.")


async def test_a_manager_warns_when_nobody_may_take_a_free_place(api: Api) -> None:
    await update(api, {"Labels": {"swarmd.managers": "3"}})
    section = SwarmInfo(api.cluster).section()
    assert isinstance(section, dict)
    (warning,) = section["Warnings"]
    assert warning.startswith("WARNING: 1 of the 3 managers")


def test_a_worker_tells_of_its_managers() -> None:
    cluster = FakeCluster()
    managers = (
        ManagerAddress(node_id=NodeID("b"), address="10.0.0.2:2377"),
        ManagerAddress(node_id=NodeID("a"), address="10.0.0.1:2377"),
    )
    cluster.said = Standing(state="active", node_id="w", managers=managers)
    info = SwarmInfo(cluster)
    section = info.section()
    assert isinstance(section, dict)
    assert info.state() == "active/worker"
    assert section["RemoteManagers"] == [
        {"NodeID": "a", "Addr": "10.0.0.1:2377"},
        {"NodeID": "b", "Addr": "10.0.0.2:2377"},
    ]
    assert "Cluster" not in section
