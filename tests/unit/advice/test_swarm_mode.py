"""The remedies of a take-over's and a hand-back's refusals.  The simulated swarm plays both swarms."""

import json
from collections.abc import Sequence

import pytest

from swarmd.cli.commands.swarm_mode._back_plan import BackPlan, check_nodes, plan_back
from swarmd.cli.commands.swarm_mode._record import FormerNode, FormerService, Placement, Record
from swarmd.cli.commands.swarm_mode._refusals import DockerHost, check_swarm
from swarmd.cli.commands.swarm_mode._slots import Inventory, Lists
from swarmd.client.docker_swarm import read_objects
from swarmd.client.http import Client
from swarmd.sim.world import Machine
from tests.advice import find_commands
from tests.unit.advice.conftest import DATA, ROW, Site

pytestmark = pytest.mark.slow


def read_lists(site: Site) -> Lists:
    site.user.turn_to(site.swarm.first)
    return read_objects(Client("unix:///simulated"))


def build_record(site: Site, machines: Sequence[Machine]) -> Record:
    """As if these hosts had just moved in with the database."""
    (service,) = json.loads(site.user.ok(site.swarm.first, "swarmd service inspect db"))
    container = service["Spec"]["TaskTemplate"]["ContainerSpec"]
    nodes = (
        FormerNode(
            id=machine.node_id,
            hostname=machine.name,
            login=f"root@{machine.name}",
            is_manager=machine is site.swarm.first,
            availability="active",
            engine_root="/var/lib/docker",
        )
        for machine in machines
    )
    former = FormerService(
        id=service["ID"], name="db", image=container["Image"], image_ids=(), has_data=True
    )
    return Record(
        swarm_id="",
        expires_at=2**32,
        data_path_port=0,
        nodes=tuple(nodes),
        services=(former,),
        shutdowns={},
        placements=(Placement(service_id=former.id, replicas=1, mounts=(*container["Mounts"],)),),
        running={},
    )


@pytest.mark.parametrize("managers", [1, 3])
def test_a_lost_node_is_removed_before_the_move(site: Site, managers: int) -> None:
    first, second, third = site.form(managers)
    site.lose(third)
    hosts = [
        DockerHost(machine.name, {"Swarm": {"NodeID": machine.node_id}}, Inventory())
        for machine in (first, second)
    ]
    (refusal,) = check_swarm({}, read_lists(site), hosts)
    site.user.follow(first, refusal.replace("`docker ", "`swarmd "))
    assert list(check_swarm({}, read_lists(site), hosts)) == []
    site.check(first, managers=min(managers, 2))


@pytest.mark.parametrize("managers", [1, 3])
def test_a_later_node_gives_its_data_away_before_the_hand_back(site: Site, managers: int) -> None:
    first, second, third = site.form(managers)
    record = build_record(site, (first, third))
    (refusal,) = check_nodes(record, read_lists(site)["nodes"])
    for command in find_commands(refusal):
        site.user.ok(second if "swarm leave" in command else first, command)
    assert list(check_nodes(record, read_lists(site)["nodes"])) == []
    site.check(first, managers=max(managers - 1, 1))


def test_a_service_with_a_newer_image_returns_without_a_task(site: Site) -> None:
    first, second, _ = machines = site.form(managers=1)
    record = build_record(site, machines)

    def plan() -> BackPlan:
        inventories = {machine.node_id: Inventory() for machine in machines}
        inventories[second.node_id] = Inventory(volumes={"data": {"Driver": "local"}})
        return plan_back(record, {"Spec": {}}, read_lists(site), inventories, 0)

    assert plan().refusals == []
    site.user.ok(first, "swarmd service update -d --no-resolve-image --image busybox:new db")
    (refusal,) = plan().refusals
    site.user.follow(first, refusal)
    site.user.wait_until(lambda: not site.find_hosts())
    after = plan()
    assert after.refusals == []
    assert [placement.replicas for placement in after.record.placements] == [0]
    assert ROW in second.engine.directories[DATA]
