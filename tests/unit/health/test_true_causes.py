"""A problem names its own cause, and not one that merely looks alike."""

import json
from collections.abc import Iterator

import pytest

from swarmd.api.message import Request
from swarmd.ca.tokens import join_token
from swarmd.dispatcher.reports import NodeReport
from swarmd.errors import SwarmError
from swarmd.model.faults import Fault, FaultKind
from swarmd.ports import DiskSpace
from swarmd.sim.world import Machine
from swarmd.wire.swarm import JoinRequest
from tests.unit.daemon.swarm import API, CalmSwarm
from tests.unit.health.helpers.find import CREATE, found, listed, only
from tests.unit.health.notify.helpers.loop import add, titles
from tests.unit.stacks.simulated import Shop

pytestmark = pytest.mark.slow

H3_IS_FULL = "the disk with swarmd's state on h3 is full"


def fill(shop: Shop, *machines: Machine) -> None:
    """Write until the journals of these managers have used up the space that they had reserved."""
    for machine in machines:
        machine.host.disk.is_full = True
    (shop.folder / "data").write_text("x" * 100_000)
    for number in range(100):
        if not any(machine.daemon.node.manager.raft.has_room for machine in machines):
            return
        shop(f"config create filler{number} {shop.folder}/data")
    raise AssertionError("the managers still have room")


def test_a_managers_full_state_disk_is_the_cause_of_its_absence(shop: Shop) -> None:
    add(shop)
    fill(shop, shop.swarm.third)
    shop.wait(7)
    assert listed(shop) == [
        f"critical: {H3_IS_FULL}",
        "  warning: 2 of 3 managers are left",
        "  critical: the manager h3 is unreachable",
    ]
    assert "no connection" not in shop("status --json").out
    shop.wait(40)
    assert titles(shop) == [H3_IS_FULL]  # h3 itself raises no alarm of a lost quorum
    shop.swarm.third.host.disk.is_full = False
    shop.wait(10)
    assert listed(shop) == []


def test_full_disks_that_cost_the_quorum_are_named_and_no_recovery_is_advised(shop: Shop) -> None:
    first, second, third = shop.swarm.world.machines
    fill(shop, second, third)
    shop.wait(10)
    for machine in (first, second):
        problems = shop.swarm.loop.run_until_complete(machine.daemon.problems()).problems
        assert "full on h2, h3" in problems["quorum"].title
        assert not problems["quorum"].steps


def test_a_node_that_cannot_save_its_tasks_names_its_disk(shop: Shop) -> None:
    shop.ok("node demote h3")
    shop.wait(10)
    shop.swarm.third.host.disk.is_full = True
    shop.ok(f"{CREATE} web --constraint node.hostname==h3 busybox")
    shop.wait(10)
    assert f"critical: {H3_IS_FULL}" in listed(shop)
    shop.swarm.third.host.disk.is_full = False
    shop.wait(10)
    assert f"critical: {H3_IS_FULL}" not in listed(shop)


def test_the_advice_for_a_state_disk_measures_that_disk(shop: Shop) -> None:
    node_id = shop.swarm.third.node_id

    def problem(folder: str, used_bytes: int):
        fault = Fault(kind=FaultKind.STATE_DISK, subject="raft/", detail=folder)
        disks = {node_id: DiskSpace(used_bytes=used_bytes, total_bytes=100)}
        reports = {node_id: NodeReport(faults=(fault,))}
        return found(shop, reports=reports, disks=disks).problems[f"state-disk/{node_id}"]

    apart = problem("/state/raft", 10)
    assert ("%m /state/raft)" in apart.command, apart.follows) == (True, "")
    assert problem("/state/raft", 100).follows == f"disk/{node_id}"
    assert "reboot" not in problem("/a; reboot", 10).command


@pytest.mark.parametrize("mode", ["--mode global", "--replicas 1"])
def test_a_hosts_death_revives_no_mended_failure(shop: Shop, mode: str) -> None:
    third = shop.swarm.third
    third.engine.pulling = "refuses"
    shop.ok(f"{CREATE} web {mode} --constraint node.hostname==h3 --restart-delay 1s nginx")
    shop.wait(15)
    assert only(shop)["Title"] == "web cannot start"
    third.engine.pulling = shop.swarm.first.engine.pulling
    shop.wait(70)
    assert listed(shop) == []
    shop.swarm.world.kill(third, power=True)
    shop.wait(30)
    problems = json.loads(shop("status --json").out)
    assert problems[0]["Title"] == "h3 is down"
    assert not [problem for problem in problems if problem["Kind"] == "crash-loop"]


@pytest.fixture
def swarm() -> Iterator[CalmSwarm]:
    """The first host has founded a swarm."""
    made = CalmSwarm()
    made.loop.run_until_complete(made.found())
    yield made
    made.end()


@pytest.mark.parametrize(
    ("role", "is_forwarded"), [("worker", False), ("worker", True), ("manager", False)]
)
def test_a_join_notices_an_advertised_port_that_leads_nowhere(
    swarm: CalmSwarm, role: str, is_forwarded: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    run = swarm.loop.run_until_complete
    manager = swarm.first.daemon
    joining = swarm.second.daemon
    host = swarm.second.host.address
    forwarded = {(host, 7777): (host, 2377)} if is_forwarded else {}

    class Listeners(dict):
        def get(self, key):
            return super().get(forwarded.get(key, key))

    monkeypatch.setattr(swarm.world.fabric, "listeners", Listeners(swarm.world.fabric.listeners))
    cluster = manager.view().cluster
    request = JoinRequest(
        remote_addrs=(f"{swarm.first.host.address}:2377",),
        join_token=join_token(cluster.root_certificate, getattr(cluster.join_secrets, role)),
        advertise_addr=f"{host}:7777",
    )

    async def join() -> str:
        if role == "manager":
            with pytest.raises(SwarmError, match="--listen-addr"):
                await joining.join(request)
        else:
            await joining.join(request)
        return str(joining.standing().warnings)

    advice = "--listen-addr 0.0.0.0:7777"
    assert (advice in run(join())) is not is_forwarded

    def list_causes() -> list[str]:
        problems = run(manager.problems()).problems.values()
        return [one.cause for one in problems if not one.follows and one.key != "managers"]

    run(swarm.world.until(lambda: False, 7))
    assert [advice in cause for cause in list_causes()] == ([] if is_forwarded else [True])
    forwarded[host, 7777] = (host, 2377)
    run(swarm.world.until(lambda: False, 32))
    assert list_causes() == []


def test_an_only_manager_names_its_own_full_disk(swarm: CalmSwarm) -> None:
    run = swarm.loop.run_until_complete
    daemon = swarm.first.daemon
    swarm.first.host.disk.is_full = True

    async def fill_journal() -> None:
        for number in range(100):
            spec = {"Name": f"filler{number}", "Data": "eHh4" * 25_000}
            body = json.dumps(spec).encode()
            request = Request(
                method="POST",
                target="/configs/create",
                version=API,
                headers={"content-type": "application/json"},
                body=body,
            )
            await daemon.nouns.handlers()["config_create"](request)

    with pytest.raises(SwarmError):
        run(fill_journal())
    run(swarm.world.until(lambda: False, 7))
    request = Request(method="GET", target="/swarmd/problems", version=API)
    (problem,) = json.loads(run(daemon.nouns.handlers()["problem_list"](request)).body)
    assert "the disk with swarmd's state" in problem["Title"]
