"""A swarm that replaces Docker's: its founding, its invitations, and the start of its tasks."""

import asyncio

import pytest

from swarmd.ca.locks import unlock_key
from swarmd.client.http import ApiError
from swarmd.errors import InvalidArgumentError
from swarmd.manager.ca_server import Issued, JoinCall
from swarmd.model.cluster import Lock
from swarmd.model.node import Role
from swarmd.ports import Peer
from swarmd.sim.workloads.client import answer
from swarmd.sim.workloads.payloads import data_of
from swarmd.store.entry import FEATURE_LEVEL
from swarmd.wire.arrival import ArrivingService
from swarmd.wire.packed import pack, unpack
from tests.unit.daemon.helpers.arrival import (
    SWARM_ID,
    make_id,
    node,
    payload,
    start_hosts,
    task,
)

KEY = unlock_key(Lock(key=bytes(range(32))))
AUTOLOCK = {"EncryptionConfig": {"AutoLockManagers": True}}
FOUNDER = node("h1", "manager")
NO_TOKEN = "A valid join token is necessary"


@pytest.fixture
def host():
    with start_hosts(1) as made:
        yield made


@pytest.fixture
def hosts():
    with start_hosts() as made:
        yield made


def service(name, mode, *tasks, **template):
    template["ContainerSpec"] = {"Image": "busybox:latest"}
    spec = {"Name": name, "Mode": mode, "TaskTemplate": template}
    return ArrivingService(id=make_id(name), spec=spec, tasks=tasks)


def replicas(count):
    return {"Replicated": {"Replicas": count}}


def make_request(host):
    return host.manager.daemon._ports.crypto.new_request()[0]


async def ask_to_join(host, token, request):
    call = JoinCall(token=token, request=request, feature_level=FEATURE_LEVEL)
    return unpack(
        await host.manager.manager.authority.join(Peer(host="10.77.0.99"), pack(call)), Issued
    )


def admit(host, token, request=""):
    """The first half of a join: the host gets its certificate, and has not reported yet."""
    work = ask_to_join(host, token, request or make_request(host))
    return host.swarm.loop.run_until_complete(answer(host.manager, work))


# ---- the founding


def test_the_swarm_and_its_founder_keep_their_ids_across_a_restart(host):
    host.found()
    host.kill(host.manager)
    host.revive(host.manager)
    swarm = host.connect().get("/info")["Swarm"]
    assert (swarm["Cluster"]["ID"], swarm["NodeID"]) == (SWARM_ID, make_id("h1"))
    assert host.connect().get("/swarmd/arrival") == {"IsOpen": True}


@pytest.mark.parametrize("field", ["ID", "NodeID"])
@pytest.mark.parametrize(
    "text", ["", "a" * 24, "a" * 26, "A" * 25, "../" + "a" * 22, "a" * 25 + "\n"]
)
def test_a_bad_id_founds_nothing(host, field, text):
    with pytest.raises(ApiError, match="an id has 25 lowercase letters and digits"):
        host.found(**{field: text})
    assert host.connect().get("/info")["Swarm"]["LocalNodeState"] == "inactive"
    assert "node.json" not in host.manager.host.disk.files


@pytest.mark.parametrize(
    ("key", "words"), [("nonsense", "invalid key string"), ("SWMKEY-1-AAAA", "has 32 bytes")]
)
def test_a_bad_unlock_key_founds_nothing(host, key, words):
    with pytest.raises(ApiError, match=words):
        host.found(AUTOLOCK, UnlockKey=key)
    assert "node.json" not in host.manager.host.disk.files


def test_the_swarm_has_dockers_lock_before_it_stores_a_secret(host):
    host.found(AUTOLOCK, UnlockKey=KEY)
    host.kill(host.manager)
    host.revive(host.manager)
    assert host.connect().get("/info")["Swarm"]["LocalNodeState"] == "locked"
    with pytest.raises(ApiError, match="needs to be unlocked"):
        host.add(secrets=(payload("password", b"a rare text"),))

    host.connect().post("/swarm/unlock", {"UnlockKey": KEY})
    host.add(secrets=(payload("password", b"a rare text"),))
    assert data_of(host.view.newest(host.view.secrets()[make_id("password")])) == b"a rare text"
    disk = b"".join(bytes(file.seen) for file in host.manager.host.disk.files.values())
    assert KEY.encode() not in disk


@pytest.mark.parametrize(
    ("spec", "key", "is_locked"), [(AUTOLOCK, "", True), ({}, KEY, False), ({}, "", False)]
)
def test_the_settings_decide_on_the_lock(host, spec, key, is_locked):
    host.found(spec, UnlockKey=key)
    assert bool(host.connect().get("/swarm/unlockkey")["UnlockKey"]) is is_locked


def test_a_second_move_has_another_root_and_a_later_epoch(host):
    host.found()
    first = host.view.cluster
    host.run("swarmd swarm leave --force")
    host.user.wait(5)
    host.found()
    second = host.view.cluster
    assert second.id == first.id
    assert second.root_certificate != first.root_certificate
    assert second.begun_at > first.begun_at > 0


# ---- invitations


def test_each_host_becomes_its_former_node(hosts):
    nodes = (FOUNDER, node("h2", "manager", rack="a"), node("h3", availability="drain"))
    hosts.form(*nodes)
    hosts.add(is_complete=True)
    listed = hosts.connect().list("/nodes")
    assert {one["ID"]: one["Spec"] for one in listed} == {one.id: one.spec for one in nodes}
    assert [machine.node_id for machine in hosts.world.machines] == [one.id for one in nodes]
    assert [bool(machine.manager) for machine in hosts.world.machines] == [True, True, False]


@pytest.mark.parametrize("role", [Role.MANAGER, Role.WORKER])
def test_an_invitation_gives_the_id_and_role_of_its_node(host, role):
    host.found(AUTOLOCK, UnlockKey=KEY)
    tokens = host.add(nodes=(node("manager", "manager"), node("worker")))
    issued = admit(host, tokens[make_id(role.value)])
    assert (issued.node_id, issued.role) == (make_id(role.value), role)
    assert bool(issued.lock.key) is (role is Role.MANAGER)


@pytest.mark.parametrize("role", ["Manager", "Worker"])
def test_an_ordinary_token_gives_no_awaited_id(host, role):
    host.found()
    tokens = host.add(nodes=(FOUNDER, node("h2", role.lower())))
    issued = admit(host, host.connect().get("/swarm")["JoinTokens"][role])
    assert issued.node_id not in tokens
    assert issued.role.value == role.lower()


def test_an_invitation_serves_one_key_as_often_as_its_answer_is_lost(host):
    host.found()
    (token,) = host.add(nodes=(node("h2"),)).values()
    request = make_request(host)
    assert admit(host, token, request).node_id == admit(host, token, request).node_id
    assert host.add(nodes=(node("h2"),)) == {make_id("h2"): token}
    with pytest.raises(InvalidArgumentError, match=NO_TOKEN):
        admit(host, token)


def test_of_two_hosts_that_use_an_invitation_at_once_one_is_admitted(host):
    host.found()
    (token,) = host.add(nodes=(node("h2"),)).values()

    async def is_admitted():
        try:
            await ask_to_join(host, token, make_request(host))
        except InvalidArgumentError:
            return False
        return True

    async def race():
        async with asyncio.TaskGroup() as group:
            calls = [group.create_task(is_admitted()) for _ in range(2)]
        return sorted(call.result() for call in calls)

    assert host.swarm.loop.run_until_complete(answer(host.manager, race())) == [False, True]


def test_no_invitation_leads_to_a_node_that_is_there(hosts):
    nodes = (FOUNDER, node("h2", "manager"), node("h3"))
    hosts.form(*nodes)
    for token in hosts.add(nodes=nodes).values():
        with pytest.raises(InvalidArgumentError, match=NO_TOKEN):
            admit(hosts, token)


def test_an_invitation_ends_with_the_arrival(host):
    host.found()
    (token,) = host.add(nodes=(node("h2"),)).values()
    host.add(is_complete=True)
    with pytest.raises(InvalidArgumentError, match=NO_TOKEN):
        admit(host, token)


def test_an_invitation_of_an_earlier_move_admits_nobody(host):
    host.found()
    (token,) = host.add(nodes=(node("h2"),)).values()
    host.run("swarmd swarm leave --force")
    host.user.wait(5)
    host.found()
    host.add(nodes=(node("h2"),))
    with pytest.raises(InvalidArgumentError, match=NO_TOKEN):
        admit(host, token)


# ---- tasks


def test_no_task_starts_before_the_end_and_then_each_on_its_host(hosts):
    hosts.form(FOUNDER, node("h2"), node("h3", availability="pause"))
    hosts.add(
        services=(
            service("web", replicas(3), task(1, "h3"), task(2, "h2"), task(3, "h3")),
            service("agent", {"Global": {}}, task(0, "h2")),
            service("idle", replicas(0)),
        )
    )
    hosts.user.wait(120)
    assert [machine.engine.containers for machine in hosts.world.machines] == [{}, {}, {}]

    hosts.add(is_complete=True)
    hosts.user.wait(20)
    agents = {f"agent.{make_id(name)}": name for name in ("h1", "h2", "h3")}
    assert hosts.list_running() == {"web.1": "h3", "web.2": "h2", "web.3": "h3", **agents}
    assert len(list(hosts.view.tasks())) == 6


def test_the_node_with_a_slots_volume_is_known_even_if_its_first_task_never_runs(hosts):
    hosts.form(FOUNDER, node("h2"), node("h3"))
    db = service("db", replicas(2), task(1, "h3"), task(2, "h2"))
    mount = {"Type": "volume", "Source": "db-{{.Task.Slot}}", "Target": "/data"}
    db.spec["TaskTemplate"]["ContainerSpec"]["Mounts"] = [mount]
    hosts.add(services=(db,))
    records = hosts.view.slot_volumes().values()
    places = {record.slot: (record.hostname, record.names) for record in records}
    assert places == {1: ("h3", ("db-1",)), 2: ("h2", ("db-2",))}


def test_neither_the_founder_nor_an_uninvited_host_starts_a_task_early(hosts):
    hosts.found()
    hosts.join(hosts.swarm.second, hosts.connect().get("/swarm")["JoinTokens"]["Worker"])
    hosts.add(services=(service("agent", {"Global": {}}),))
    hosts.user.wait(20)
    assert hosts.list_running() == {}
    hosts.add(is_complete=True)
    hosts.user.wait(20)
    assert sorted(hosts.list_running().values()) == ["h1", "h2"]


NEVER = {"RestartPolicy": {"Condition": "none"}}
ON_FAILURE = {"RestartPolicy": {"Condition": "on-failure", "MaxAttempts": 2}}
JOB = {"ReplicatedJob": {"MaxConcurrent": 1, "TotalCompletions": 2}}
ENDED = {
    "a job": service("once", JOB, task(1, "h1", "complete"), task(2, "h1", "complete")),
    "a job that gave up": service(
        "once", JOB, task(1, "h1", "complete"), task(2, "h1", "failed"), **ON_FAILURE
    ),
    "a global job": service("once", {"GlobalJob": {}}, task(0, "h1", "complete")),
    "a service that ran once": service("once", replicas(1), task(1, "h1", "complete"), **NEVER),
    "one that failed once": service("once", replicas(1), task(1, "h1", "failed"), **NEVER),
    "one that gave up": service("once", replicas(1), task(1, "h1", "failed"), **ON_FAILURE),
    "a global one": service("once", {"Global": {}}, task(0, "h1", "complete"), **NEVER),
}


@pytest.mark.parametrize("ended", ENDED.values(), ids=ENDED)
def test_what_has_ended_runs_again_only_on_request(host, ended):
    host.form(FOUNDER)
    host.add(services=(ended,))
    host.user.wait(20)
    host.add(is_complete=True)
    host.user.wait(60)
    host.kill(host.manager)
    host.revive(host.manager)
    host.user.wait(60)
    assert host.manager.engine.containers == {}

    host.run("swarmd service update --detach --no-resolve-image --force once")
    host.user.wait(20)
    assert len(host.list_running()) == 1
