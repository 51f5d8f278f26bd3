"""`whatif --any-down`: what the failure of each host would stop and lose."""

import asyncio
import json
from collections.abc import Callable

import pytest
from msgspec.structs import replace

from swarmd.api.extensions import whatif
from swarmd.cli.format.host_failures import format_failures
from swarmd.client.http import Json
from swarmd.explain import forecast
from swarmd.model.node import Member
from swarmd.model.settings import MOVE_AFTER, PRIORITY, STICKY
from swarmd.model.spec import SECOND, ContainerSpec, Mount, RestartCondition
from swarmd.model.storage.operation import Action, Backup, Mode, Operation, Phase
from swarmd.model.storage.volumes import SHARED_HOME
from swarmd.store.entry import PutOperation
from tests.unit.api.fake_cluster import Api, FakeCluster
from tests.unit.dispatcher.cluster import GIB, Cluster, constraints, no_delay, spec
from tests.unit.dispatcher.scheduler.helpers.place import reserved

HOUR = 3600 * SECOND
VOLUME = Mount(type="volume", source="data", target="/data")
DATA = ContainerSpec(image="db", mounts=(VOLUME,))


def deploy_sticky(
    cluster: Cluster, name: str = "db", move_after: str = "", **parts: object
) -> None:
    labels = {STICKY: "yes"} | ({MOVE_AFTER: move_after} if move_after else {})
    cluster.deploy(spec(1, name=name, **{"labels": labels, "container_spec": DATA, **parts}))
    cluster.settle()


def back_up(cluster: Cluster, name: str = "db") -> None:
    """Two hours ago."""
    cluster.pass_time(3 * 3600)
    at = cluster.now - 2 * HOUR
    operation = Operation(
        action=Action.BACKUP,
        service=name,
        slot=1,
        run="run",
        phase=Phase.DONE,
        queued_at=at,
        since=at,
        backup=Backup(id="a" * 64, mode=Mode.LIVE, slot=1, at=at, filled=("data",)),
    )
    cluster.commit(PutOperation(record=operation))


def promote(cluster: Cluster, *names: str) -> None:
    for name in names:
        cluster.change_node(name, member=Member(raft_id=name, address=f"{name}:2377"))


async def ask(cluster: Cluster, **query: str) -> Json:
    cluster.settle()
    fake = FakeCluster()
    await fake.found()
    fake.tables = cluster.tables
    fake.now = cluster.now
    before = cluster.tables.index
    answer = await Api(fake).ask("whatif", query={"any-down": "1", **query})
    assert (answer.status, cluster.tables.index) == (200, before)
    return json.loads(answer.body)


async def effects(cluster: Cluster, node: str, *fields: str, **query: str) -> list[tuple]:
    (host,) = (host for host in (await ask(cluster, **query))["Hosts"] if host["NodeID"] == node)
    return [tuple(effect[key] for key in ("Service", *fields)) for effect in host["Effects"]]


async def test_each_host_has_a_row_with_the_worst_first() -> None:
    cluster = Cluster(nodes=4)
    cluster.down("n4")
    promote(cluster, "n1", "n2", "n3")
    deploy_sticky(cluster)
    deploy_sticky(cluster, "cache", "5m")
    deploy_sticky(cluster, "wiki")
    cluster.deploy(spec(3))
    cluster.deploy(spec(None, name="agent"))
    cluster.deploy(spec(1, name="gpu", placement=constraints("node.hostname==host-n3")))
    cluster.deploy(spec(1, name="files", container_spec=DATA, labels={STICKY: "no"}))
    back_up(cluster)
    assert format_failures((await ask(cluster))["Hosts"]) == TABLE


#: The other nodes have a slot whose volume has the name of db's.
TABLE = """\
HOST      WHAT STOPS       FOR HOW LONG                         LOST WITH THE HOST
host-n1   db.1             until the host is back, or you act   writes since its backup, 2 hours ago
          files            seconds, then it runs elsewhere      its data in /data
          web (1 of 3)     seconds, then it runs elsewhere      nothing
          agent (1 of 3)   until the host is back (global)      nothing
host-n2   cache.1          5m, then it starts empty             all its data: it has no backup
          web (1 of 3)     seconds, then it runs elsewhere      nothing
          agent (1 of 3)   until the host is back (global)      nothing
host-n3   wiki.1           until the host is back, or you act   all its data: it has no backup
          gpu              until a node can run it              nothing
          web (1 of 3)     seconds, then it runs elsewhere      nothing
          agent (1 of 3)   until the host is back (global)      nothing
host-n4   it is down already

Without host-n1, db.1 may not come back: no other node can run it: add one, or check its constraints
Without host-n3, gpu is pending: no suitable node (2 nodes not available for new tasks; scheduling constraints not satisfied on 2 nodes)
To see how a waiting slot is restored: swarmd whatif --down HOST
To back up a sticky service: swarmd service update --backup @daily SERVICE
To keep a task with its data: swarmd service update --sticky SERVICE
"""


@pytest.mark.parametrize(("move_after", "seconds"), [("1s", 35), ("5m", 300), ("72h", 259_200)])
async def test_a_slot_starts_empty_when_the_leader_would_start_it(
    move_after: str, seconds: int
) -> None:
    cluster = Cluster()
    deploy_sticky(cluster, move_after=move_after)
    (home,) = cluster.nodes_of("db")
    assert await effects(cluster, home, "Outcome", "DelaySeconds") == [
        ("db", "starts-empty", seconds)
    ]
    cluster.down(home)
    cluster.settle()
    cluster.pass_time(seconds - 1)
    assert not cluster.tables.losses()
    cluster.pass_time(2)
    assert cluster.tables.losses()


@pytest.mark.parametrize("move_after", ["5m", "72h"])
async def test_a_slot_that_may_move_can_still_find_no_node(move_after: str) -> None:
    cluster = Cluster()
    deploy_sticky(cluster, move_after=move_after, placement=constraints("node.id==n1"))
    assert await effects(cluster, "n1", "Outcome", "DelaySeconds") == [("db", "pending", None)]


@pytest.mark.parametrize(
    ("parts", "has_backup", "loss"),
    [
        ({}, False, "all"),
        ({"container_spec": ContainerSpec(image="db")}, False, "none"),
        ({}, True, "since-backup"),
    ],
)
async def test_the_fate_of_a_stranded_slot(parts, has_backup, loss) -> None:
    cluster = Cluster()
    deploy_sticky(cluster, **parts)
    if has_backup:
        back_up(cluster)
    (home,) = cluster.nodes_of("db")
    assert await effects(cluster, home, "Outcome", "Loss") == [("db", "waits", loss)]


async def test_services_that_share_a_home_share_its_fate_and_what_no_backup_holds_is_named() -> (
    None
):
    cluster = Cluster()
    labels = {STICKY: "yes", SHARED_HOME: "db"}
    bound = replace(DATA, mounts=(Mount(type="bind", source="/home", target="/uploads"),))
    deploy_sticky(cluster, labels=labels)
    deploy_sticky(cluster, "web", labels=labels, container_spec=bound)
    back_up(cluster)
    assert await effects(cluster, cluster.nodes_of("db")[0], "Slot", "Outcome", "Loss") == [
        ("db", "db.1", "waits", "since-backup"),
        ("web", "db.1", "waits", "since-backup"),
    ]
    text = format_failures((await ask(cluster))["Hosts"])
    assert "db.1, web (with db.1)" in text
    assert "Warning: backups leave out /uploads of web" in text


async def test_the_data_of_a_slot_that_does_not_run_is_at_risk_too() -> None:
    cluster = Cluster(nodes=1)
    deploy_sticky(cluster, move_after="5m")
    found = await effects(cluster, "n1", "Tasks", "Outcome", "Loss", scale="db=0")
    assert found == [("db", 0, "idle", "all")]


async def test_without_the_quorum_nothing_moves_and_leases_end_on_all_hosts() -> None:
    cluster = Cluster()
    promote(cluster, "n1", "n2")
    deploy_sticky(cluster, move_after="5m", placement=constraints("node.id==n3"))
    cluster.deploy(spec(3))
    hosts = (await ask(cluster))["Hosts"]
    assert [host["LosesQuorum"] for host in hosts] == [True, True, False]
    assert await effects(cluster, "n1", "Tasks", "Outcome", "Loss") == [
        ("db", 1, "no-quorum", "none"),
        ("web", 1, "no-quorum", "none"),
    ]
    assert "host-n1   the quorum" in format_failures(hosts)


async def test_a_task_on_another_host_is_preempted() -> None:
    cluster = Cluster(nodes=2)
    big = reserved(memory=5 * GIB)
    cluster.deploy(spec(1, name="api", resources=big, labels={PRIORITY: "10"}))
    cluster.deploy(spec(1, name="batch", resources=big))
    cluster.settle()
    found = await effects(cluster, cluster.nodes_of("api")[0], "Outcome")
    assert found == [("api", "moves"), ("batch", "pending")]


async def test_a_task_that_its_policy_does_not_restart_ends() -> None:
    cluster = Cluster()
    cluster.deploy(spec(3, restart_policy=no_delay(condition=RestartCondition.NONE)))
    assert await effects(cluster, "n1", "Outcome") == [("web", "ends")]


async def test_other_changes_come_first_and_no_failure_affects_the_next() -> None:
    cluster = Cluster()
    cluster.deploy(spec(6))
    for node in ("n2", "n3"):
        assert await effects(cluster, node, "Tasks", "Running", down="n1") == [("web", 3, 6)]


async def test_a_large_swarm_is_answered_in_pages(monkeypatch: pytest.MonkeyPatch) -> None:
    cluster = Cluster()
    monkeypatch.setattr(whatif, "_PAGE_HOSTS", 2)
    first = await ask(cluster)
    last = await ask(cluster, after=first["Next"])
    assert [host["NodeID"] for host in first["Hosts"] + last["Hosts"]] == ["n1", "n2", "n3"]
    assert last["Next"] == ""
    monkeypatch.setattr(whatif, "_PAGE_S", 0)
    assert (await ask(cluster))["Next"] == "n1"


async def test_a_host_costs_only_its_own_services_and_the_leader_works_meanwhile(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    def count(view, taken, now, control: Callable = forecast.control):
        examined.extend(taken.services)
        rounds.append(turns)
        return control(view, taken, now)

    async def lead() -> None:
        nonlocal turns
        while True:
            turns += 1
            await asyncio.sleep(0)

    cluster = Cluster(nodes=20)
    examined = []
    rounds = []
    turns = 0
    for number in range(20):
        cluster.deploy(spec(1, name=f"web{number}"))
    monkeypatch.setattr(forecast, "control", count)
    monkeypatch.setattr(whatif, "_PAGE_S", 1000)
    async with asyncio.TaskGroup() as group:
        leader = group.create_task(lead())
        assert len((await ask(cluster))["Hosts"]) == 20
        leader.cancel()
    assert len(examined) < 20 * 10
    assert len(set(rounds)) == len(rounds)
