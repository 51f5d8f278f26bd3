"""Advice about leaving, demoting and recovering keeps the quorum and the swarm's state."""

import json
import re
from collections.abc import Sequence
from types import SimpleNamespace
from typing import Any

import pytest

from swarmd.cli.commands.hosts import add, joining
from swarmd.cli.commands.hosts.facts import Facts
from swarmd.client.http import Client, Json
from swarmd.errors import PreconditionError
from swarmd.health.doctor import swarm_findings
from swarmd.health.doctor.facts import Answered
from tests.advice import find_commands
from tests.unit.advice.conftest import Site

pytestmark = pytest.mark.slow

HALF_A_YEAR_S = 180 * 86_400


@pytest.mark.parametrize("leads", [True, False])
def test_a_forced_leave_keeps_the_quorum(site: Site, leads: bool) -> None:
    first, second, _ = site.form(managers=2)
    if not leads:
        site.user.ok(first, "swarmd swarm transfer-leadership")
    node_id = first.node_id
    assert "only with --force" in site.user.refused(first, "swarmd swarm leave --dry-run")
    (leave,) = find_commands(site.user.refused(first, "swarmd swarm init"))
    (flag,) = re.findall("Use `(.+?)`", site.user.refused(first, leave))
    site.user.ok(first, f"{leave} {flag}")
    site.check(second, managers=1)
    assert second.daemon.view().node(node_id).status.has_left


@pytest.mark.parametrize("is_forced", [False, True])
def test_a_manager_leaves_beside_a_dead_one(site: Site, is_forced: bool) -> None:
    first, second, third = site.form(managers=3)
    site.lose(third)
    dockers_text, our_text = site.user.refused(first, "swarmd swarm leave").split("\n", 1)
    if is_forced:
        new_cluster, force = re.findall("`(.+?)`", dockers_text)
        site.user.ok(first, f"swarmd swarm leave {force}")
        site.user.ok(second, f"swarmd swarm init {new_cluster}")
    else:
        *demotions, leave = find_commands(our_text)
        assert demotions == ["swarmd node demote h3", "swarmd node demote h1"]
        for demote in demotions:
            site.user.ok(first, demote)
        site.user.wait_until(lambda: first.manager is None)
        site.user.ok(first, leave)
    site.check(second, managers=1)


def test_the_leaders_refusal_keeps_its_steps_on_a_follower(site: Site) -> None:
    _, follower, _ = site.form(managers=3)
    assert site.user.refused(follower, "swarmd volume return db").splitlines() == [
        "Error response from daemon: db is sticky, so name the node whose copy it goes on with",
        "  To see where its copies are: swarmd volume ls",
    ]


def test_two_managers_become_three_and_one(site: Site) -> None:
    first, _, _ = site.form(managers=2)
    status = site.user.run(first, "swarmd status").out
    site.user.ok(first, find_commands(status)[0])
    site.check(first, managers=3)
    for name in ("h2", "h3"):
        site.user.follow(first, site.user.refused(first, "swarmd recover --yes"), NODE=name)
    site.check(first, managers=1)


@pytest.mark.parametrize("name", ["h1", "h3"], ids=["leader", "follower"])
def test_a_removed_manager_joins_again(site: Site, name: str) -> None:
    first, second, third = site.form(managers=3)
    removed = first if name == "h1" else third
    remove = f"swarmd node rm --force {name}"
    assert "must be demoted to worker before removal" in site.user.refused(second, remove)
    site.user.ok(second, f"swarmd node demote {name}")
    site.user.ok(second, remove)
    site.user.wait_until(lambda: bool(removed.daemon.standing().error))
    leave, join = find_commands(site.user.refused(removed, "swarmd recover --yes"))
    assert find_commands(site.user.refused(removed, "swarmd node ls")) == [leave, join]
    site.user.ok(removed, leave)
    site.join_as_advised(removed, second, join)
    site.user.ok(second, f"swarmd node promote {name}")
    site.check(second, managers=3)


@pytest.mark.parametrize(("managers", "is_plain_first"), [(1, True), (3, True), (3, False)])
def test_a_host_that_was_removed_while_it_was_off_returns_with_its_data(
    site: Site, managers: int, is_plain_first: bool
) -> None:
    """It still counts itself as a node, so each refusal has to lead on."""
    first, second, _ = site.form(managers)
    site.back_up_volume()  # so that the slot waits
    site.lose(second)
    site.user.ok(first, "swarmd node demote h2")
    site.user.ok(first, "swarmd node rm --force h2")
    site.user.wait(5)
    status = site.user.run(first, "swarmd status").out
    assert "Then run the printed command on h2" in status
    (join,) = find_commands(site.user.ok(first, find_commands(status)[0]))
    site.start(second)
    site.user.wait_until(lambda: bool(second.daemon.standing().error))
    dockers_leave, leave, show_join = find_commands(site.user.refused(second, join))
    assert leave == f"{dockers_leave} --force"
    if is_plain_first and (refusal := site.user.run(second, dockers_leave).err):
        assert "do not use --force" not in refusal
        site.user.ok(second, find_commands(refusal)[0])
    elif not is_plain_first:
        site.user.ok(second, leave)
    site.join_as_advised(second, first, show_join)
    site.check(first, managers=min(managers, 2))


def test_a_swarm_without_a_leader_is_recovered(site: Site) -> None:
    first, second, third = site.form(managers=2)
    site.stop(first, power=True)
    site.user.wait(15)
    text = swarm_findings.findings(
        [Answered(node_id="", hostname="h2", examined=None, is_leaderless=True)]
    )[0].text
    (recover,) = find_commands(text)
    assert "Run this on a remaining manager" in site.user.refused(third, recover)
    assert "pass --yes" in site.user.refused(second, recover)
    site.user.follow(second, site.user.ok(second, f"{recover} --yes"), NODE="h3")
    site.check(second, managers=2)


def test_a_lone_manager_says_what_has_stopped_and_is_recovered(site: Site) -> None:
    first, second, _ = site.form(managers=2, flags="--sticky --move-after 1m")
    site.user.ok(first, "swarmd notify add ops json://hooks.test/ops")
    site.stop(first, power=True)
    site.user.wait(70)
    ran = site.user.run(second, "swarmd status")
    assert (ran.code, site.find_hosts()) == (1, [])
    assert "h2 has lost the quorum: it reaches 1 of 2 managers" in ran.out
    assert "because of it: db.1 on h2 has stopped" in ran.out
    site.user.ok(second, f"{find_commands(ran.out)[0]} --yes")
    site.check(second, managers=1)
    site.user.wait(70)
    received = site.world.notifier.received["json://hooks.test/ops"]
    assert [one.kind for _, one in received if "quorum" in one.title] == ["failure", "success"]


def test_a_worker_becomes_a_witness(site: Site) -> None:
    first, _, third = site.form(managers=1)

    def refuse(named: list[str], new: int) -> str:
        nodes = json.loads(site.user.ok(first, "swarmd node inspect h1 h2 h3"))
        with pytest.raises(PreconditionError) as refusal:
            joining.promoted_with_witnesses(nodes, named, new, None)
        return str(refusal.value)

    site.user.follow(first, refuse([], 1), NODE="h2")
    site.user.follow(first, refuse([third.node_id], 0))
    add._settle(Client("unix:///unused"), {third.node_id: "h3"}, None, is_witness=True)
    site.check(first, managers=3)
    assert first.daemon.view().node(third.node_id).is_witness


def test_a_witness_joins_drained_and_makes_three_managers_of_two_hosts(site: Site) -> None:
    first, second, third = site.world.machines
    client = Client("unix:///unused")
    host = Facts("h3", "debian 12")

    def list_nodes() -> list[Json]:
        site.user.ok(first, "swarmd node ls")  # the client talks to that host from now on
        return client.list("/nodes")

    for nodes in ([], list_nodes()):
        with pytest.raises(PreconditionError, match="first, without --witness"):
            add._announce_witnesses(nodes, [host], 1, None)
    site.join(second, first, "worker")
    site.user.wait(3)
    nodes = list_nodes()
    described = client.get("/swarm")
    add._announce_witnesses(nodes, [host], 1, None)
    site.user.run(third, "swarmd node ls")
    swarm = SimpleNamespace(get=lambda _: described, list=lambda _: nodes)
    add._form_or_join("h3", third.host.address, swarm, {}, is_witness=True)
    assert {node["Spec"]["Availability"] for node in list_nodes()} == {"active", "drain"}
    add._settle(client, {third.node_id: "h3"}, None, is_witness=True)
    assert [node["Spec"]["Role"] for node in list_nodes()] == ["manager"] * 3
    assert first.daemon.view().node(third.node_id).is_witness


def test_one_manager_has_an_expired_certificate(site: Site) -> None:
    first, _, third = machines = site.form(managers=3)
    site.stop(third)
    for _ in range(2):  # the others renew theirs in time
        for machine in machines:
            machine.host.clock.jump(80 * 86_400)
        site.user.wait(70)
    site.start(third)
    _, demote, leave, join, _ = find_commands(site.user.refused(third, "swarmd node ls"))
    site.user.ok(first, demote)
    site.user.ok(third, leave)
    site.join_as_advised(third, first, join)
    site.check(first, managers=3)


def pass_days(site: Site, machines: Sequence[Any], days: int) -> None:
    """The running nodes renew their certificates."""
    for machine in machines:
        machine.host.clock.jump(days * 86_400)
    site.user.wait(70)


@pytest.mark.parametrize("managers", [1, 3])
def test_a_readmitted_node_returns_once_as_itself(site: Site, managers: int) -> None:
    first, second, _ = machines = site.form(managers=managers)
    node_id = second.node_id
    assert "needs no readmission" in site.user.refused(first, "swarmd node readmit h2")
    site.lose(second)
    assert "until its certificate expires on 20" in site.user.run(first, "swarmd status").out
    for _ in range(2):
        pass_days(site, machines, 50)
    site.start(second)
    readmit, *_ = find_commands(site.user.refused(second, "swarmd node ls"))
    site.user.ok(first, readmit)
    assert first.daemon.view().node(node_id).readmitted_until
    site.user.wait_until(lambda: first.daemon.view().node(node_id).is_ready)
    site.check(first, managers=managers)
    assert (second.node_id, first.daemon.view().node(node_id).readmitted_until) == (node_id, 0)
    assert "readmitted" in site.user.ok(first, "swarmd history h2")


def test_a_worker_with_data_has_an_expired_certificate(site: Site) -> None:
    first, second, _ = machines = site.form(managers=1)
    site.lose(second)
    for _ in range(2):
        for machine in machines:
            machine.host.clock.jump(80 * 86_400)
        site.user.wait(70)
    site.start(second)
    _, leave, join = find_commands(site.user.refused(second, "swarmd node ls"))
    site.user.ok(second, leave)
    site.join_as_advised(second, first, join)
    site.user.wait(5)
    site.user.follow(first, site.user.ok(first, "swarmd service ps --no-trunc db"))
    site.check(first, managers=1)


def test_all_managers_have_expired_certificates(site: Site) -> None:
    first, second, _ = machines = site.form(managers=2)
    for machine in machines:
        site.stop(machine)
    for machine in machines:
        machine.host.clock.jump(HALF_A_YEAR_S)
        site.start(machine)
    _, demote, *_, recover = find_commands(site.user.refused(first, "swarmd node ls"))
    site.user.refused(second, demote)
    site.user.ok(first, f"{recover} --yes")
    site.check(first, managers=1)


def test_a_locked_manager_gets_the_key_from_another(site: Site) -> None:
    first, second, _ = site.form(managers=3)
    site.user.ok(first, "swarmd swarm update --autolock")
    site.user.wait(5)
    site.stop(second)
    site.start(second)
    show_key, unlock, _ = find_commands(site.user.refused(second, "swarmd recover"))
    (key,) = re.findall(r"SWMKEY\S+", site.user.ok(first, show_key))
    site.user.ok(second, unlock, typed=key)
    site.check(second, managers=3)


def test_a_swarm_on_the_loopback_gets_an_address_and_keeps_its_state(site: Site) -> None:
    first, second, _ = site.world.machines
    site.user.ok(first, "swarmd secret create password -", typed="secret")
    text = site.user.ok(first, "swarmd swarm init --force-new-cluster --advertise-addr 127.0.0.1")
    (advice,) = re.findall("Only this host.*", text)
    site.user.follow(first, advice, ADDRESS=first.host.address)
    site.join(second, first, "manager")
    assert "password" in site.user.ok(second, "swarmd secret ls")


def test_a_first_host_keeps_its_tasks_when_it_is_given_an_address(site: Site) -> None:
    first, second, _ = site.world.machines
    site.user.ok(first, "swarmd service create --detach --no-resolve-image --name web busybox")
    site.user.wait(10)
    (container,) = first.engine.containers.values()
    with pytest.raises(PreconditionError) as refusal:
        joining.addresses({"h2": ["2"]}, {"h2": []}, ["10.10.0.5"], has_one_node=True)
    site.user.follow(first, str(refusal.value), ADDRESS=first.host.address)
    site.join(second, first, "manager")
    site.user.wait(10)
    assert first.engine.containers[container.id].status == "running"


def test_a_host_is_taken_out_of_another_swarm(site: Site) -> None:
    first, second, _ = site.form(managers=2)
    host = Facts("h2", "debian 12", state="active", node_id=second.node_id)
    text = joining.refusal(host, [], [], installs_engine=False, how_to_get="")
    _, drain, demote, leave = find_commands(text)
    site.user.ok(first, drain)
    site.user.ok(first, demote)
    site.user.wait(2)  # the way to the other host
    site.user.ok(second, leave)
    assert "erases all current state" in site.user.refused(first, leave)
    site.check(first, managers=1)


def test_a_follower_demotes_itself_and_never_applies_that(
    site: Site, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The leader may remove it from Raft before it has heard of the commit."""
    first, second, _ = site.form(managers=2)
    wait_for = second.manager.store.wait_for
    monkeypatch.setattr(second.manager.store, "wait_for", lambda index: wait_for(index + 1000))
    *_, demote, _ = find_commands(site.user.refused(second, "swarmd swarm leave"))
    site.user.ok(second, demote)
    site.check(first, managers=1)


@pytest.mark.parametrize("leads", [True, False])
def test_a_manager_leaves_right_after_its_demotion(site: Site, leads: bool) -> None:
    first, second, third = site.form(managers=3)
    leaving = first if leads else third
    site.user.ok(second, f"swarmd node demote {leaving.name}")
    assert leaving.manager is not None, "the demotion has not arrived yet"
    site.user.ok(leaving, "swarmd swarm leave")
    site.user.ok(second, f"swarmd node rm {leaving.name}")
    site.check(second, managers=2)


def test_a_dry_run_right_after_a_demotion_plans_for_a_worker(site: Site) -> None:
    first, _, third = site.form(managers=3)
    site.user.ok(first, "swarmd node demote h3")
    ran = site.user.run(third, "swarmd swarm leave --dry-run")
    assert "This node knows only which tasks would stop" in ran.err
