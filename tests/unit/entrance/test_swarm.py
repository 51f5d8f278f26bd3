"""The floating address, the health path and open requests in a simulated swarm."""

import json
import re
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from swarmd.entrance.obstacles import check_start
from swarmd.errors import PreconditionError
from swarmd.peers import methods
from swarmd.ports import Link, Peer
from swarmd.ports.vrrp import VrrpConfig
from swarmd.routes.haproxy import health
from swarmd.sim.fakes.vrrp import SimVrrp
from tests.unit.health.helpers.find import listed
from tests.unit.routes.helpers.swarm import create, do, proxies
from tests.unit.stacks.simulated import simulated

pytestmark = pytest.mark.slow

ADDRESS = "10.77.0.200"
SET = "swarm update --floating-address"


@pytest.fixture
def shop(tmp_path):
    with simulated(1, tmp_path) as shop:
        do(shop, create("web", "--route shop.test:80"))
        yield shop


@pytest.fixture
def world(shop):
    return shop.swarm.world


def holder(world):
    (name,) = world.segment.list_holders()
    return next(machine for machine in world.machines if machine.name == name)


def test_a_drained_node_fails_its_health_check_and_holds_the_address_only_as_the_last(shop, world):
    do(shop, f"{SET} {ADDRESS}", wait_s=20)
    drained = []
    for _ in range(3):
        drained.append(holder(world))
        shop.ok(f"node update --availability drain {drained[-1].name}")
        for _ in range(10):
            shop.wait(2)
            assert "floating" not in shop("status").out
        assert {m for m in world.machines if m.host.proxy.is_draining} == set(drained)
    assert (len(set(drained)), holder(world)) == (3, drained[-1])
    do(shop, f"node update --availability pause {drained[0].name}")
    assert not drained[0].host.proxy.is_draining
    assert f"{ADDRESS} is held by {drained[0].name} (candidates: h1, h2, h3)" in shop.ok("route ls")


def test_node_drain_returns_after_the_hand_over_and_warns_on_the_last_node(shop, world):
    do(shop, f"{SET} {ADDRESS}", wait_s=20)
    routers = world.segment.routers
    for is_last in (False, False, True):
        old = routers[holder(world).name]
        ran = shop(f"node drain {old.host.name}")
        assert (ran.code, old.is_holder, old.is_retaining) == (0, is_last, False)
        assert ("keeps the floating address" in ran.err) == is_last
        assert is_last or routers[holder(world).name].relays_to == old.config.source


def test_overlapping_drains_relay_in_a_chain(shop, world):
    do(shop, f"{SET} {ADDRESS}", wait_s=20)
    chain = [world.segment.routers[holder(world).name]]
    for _ in range(2):
        do(shop, f"node update --availability drain {chain[-1].host.name}", wait_s=3.5)
        chain.append(world.segment.routers[holder(world).name])
    first, second, _ = chain
    assert [(router.is_retaining, router.relays_to) for router in chain] == [
        (True, ""),
        (True, first.config.source),
        (False, second.config.source),
    ]


@pytest.mark.parametrize("step", ["relay_connections", "retain_address"])
def test_it_moves_even_if_the_connections_cannot_be_kept(shop, world, monkeypatch, caplog, step):
    async def fail(*_):
        raise OSError("not supported")

    monkeypatch.setattr(SimVrrp, step, fail)
    do(shop, f"{SET} {ADDRESS}", wait_s=20)
    old = holder(world)
    do(shop, f"node update --availability drain {old.name}")
    assert (holder(world) is old, "open connections" in caplog.text) == (False, True)


def test_only_a_candidate_gets_a_relay_and_never_from_a_holder(shop, world):
    def ask(machine, node_id):
        answer = machine.daemon.node.entrance.handlers[methods.RELAY_FLOATING]
        world.loop.run_until_complete(answer(Peer(node_id=node_id), b""))

    do(shop, f"{SET} {ADDRESS}", wait_s=20)
    other = next(machine for machine in world.machines if machine is not holder(world))
    ask(holder(world), other.node_id)
    with pytest.raises(PreconditionError, match="only candidates"):
        ask(other, "removed")
    assert {router.relays_to for router in world.segment.routers.values()} == {""}


@pytest.mark.parametrize("has_balancer", [False, True])
def test_vacating_waits_for_the_clients_to_leave_and_ends_by_itself(shop, world, has_balancer):
    do(shop, f"{SET} {ADDRESS}")
    old = holder(world)
    began = world.loop.now
    old.host.proxy.has_health_checks = has_balancer
    world.loop.run_until_complete(old.daemon.vacate(is_engine_only=False))
    assert (holder(world) is old, old.host.proxy.is_draining) == (False, True)
    assert (world.loop.now - began > 11) == has_balancer
    shop.wait(60)
    assert (holder(world) is old, old.host.proxy.is_draining) == (False, False)


def test_a_restarted_swarmd_supervises_its_router_without_a_leader(shop, world):
    do(shop, f"{SET} {ADDRESS}")
    last = holder(world)
    for machine in world.machines:
        world.kill(machine, power=machine is not last)
    world.segment.routers[last.name].is_running = False
    shop.revive(last)
    shop.wait(10)
    assert (holder(world), world.segment.routers[last.name].is_running) == (last, True)


def test_it_follows_the_setting_and_the_labels_and_needs_no_route(shop, world):
    routers = world.segment.routers
    do(shop, "service rm web", f"{SET} {ADDRESS}", "node update --label-add swarmd.proxy=yes h1")
    shop.wait(60)  # former peers are kept that long
    assert (holder(world).name, routers["h1"].config.peers) == ("h1", ())
    do(shop, f"{SET} 10.77.0.201")
    assert holder(world).host.kernel.links["eth0"].addresses == ("10.77.0.11", "10.77.0.201")
    do(shop, f"{SET}=")
    assert [router.config for router in routers.values()] == [None] * 3


def test_a_node_that_is_removed_by_force_releases_it(shop, world):
    do(shop, "node demote h3", "node update --label-add swarmd.proxy=yes h3", f"{SET} {ADDRESS}")
    assert holder(world).name == "h3"
    do(shop, "node rm --force h3", wait_s=30)
    assert holder(world).name != "h3"


@pytest.mark.parametrize("is_holder", [False, True])
def test_a_router_without_swarmd_stays_out_once_its_node_is_dropped(shop, world, is_holder):
    do(shop, "node demote h3", f"{SET} {ADDRESS}")
    for name in ("h1", "h2") if is_holder else ("h3",):
        do(shop, f"node update --availability drain {name}", wait_s=10)
    assert (holder(world).name == "h3") == is_holder
    world.kill(world.machines[2], power=False)
    do(shop, "node rm --force h3", wait_s=70)
    assert len(world.segment.routers[holder(world).name].config.peers) == 1


def test_a_node_that_cannot_follow_the_plan_releases_the_address(shop, world):
    do(shop, f"{SET} {ADDRESS}")
    old = holder(world)
    links = old.host.kernel.links
    links["eth0"] = replace(links["eth0"], is_up=False)
    shop.wait(5)
    assert holder(world) is not old


def test_an_address_that_cannot_work_is_refused(shop, world):
    world.segment.strangers["10.77.0.1"] = "02:00:00:00:00:01"
    world.segment.routers["h3"].is_missing = True
    for address, words in {
        "10.77.0.1": "h1, h2, 10.77.0.1 is in use .*02:00:00:00:00:01",
        "10.77.0.12": "is the address of node h2",
        "10.77.0.255": "broadcast address of 10.77.0.0/24.* from 10.77.0.1 to",
        "10.77.0.0": "is the network address of 10.77.0.0/24",
        "192.0.2.10": "in the network of no node",
        ADDRESS: "h3.*install the package keepalived",
        **dict.fromkeys((f"{ADDRESS}/24", "fd00::1", "127.0.0.2", "a}"), "write one IPv4 address"),
    }.items():
        ran = shop(f"{SET} {address}")
        assert ran.code, ran
        assert re.search(words, ran.err), ran
    assert "swarmd.floating-address" not in shop.view.cluster.spec.labels


async def test_a_providers_address_in_the_hosts_configuration_is_to_be_removed_there():
    config = VrrpConfig(address=ADDRESS, interface="eth0", source="", peers=(), is_routed=True)
    vrrp = SimpleNamespace(check_installed=lambda: None)
    with pytest.raises(PreconditionError, match="remove it from the host's network configuration"):
        await check_start(vrrp, config, [Link(name="eth0", subnets=(f"{ADDRESS}/32",))])


def test_an_address_is_refused_if_a_router_refuses_its_configuration(shop, world):
    world.segment.routers["h2"].refusal = "keepalived refuses the configuration"
    ran = shop(f"{SET} {ADDRESS}")
    assert (ran.code, "on h2, keepalived refuses the configuration" in ran.err) == (1, True), ran
    assert "swarmd.floating-address" not in shop.view.cluster.spec.labels


def test_the_help_names_the_health_path(shop):
    assert health.PATH in shop.ok("swarm update --help")


def test_status_names_two_holders_a_stranger_and_no_holder(shop, world):
    def status(wait_s=25):
        shop.wait(wait_s)
        return shop("status").out

    do(shop, f"{SET} {ADDRESS}")
    routers = world.segment.routers
    routers["h1"].is_blocked = True
    assert f"2 nodes hold the floating address {ADDRESS}" in status()
    routers["h1"].is_blocked = False
    world.segment.strangers[ADDRESS] = "02:00:00:00:00:01"
    assert "may not lead to its holder" in status(80)
    for router in routers.values():  # as after a restore beside the swarm that was saved
        router.end()
    assert f"no node holds the floating address {ADDRESS}" in status()
    assert (world.segment.list_holders(), all(p.serving for p in proxies(shop))) == ([], True)
    world.segment.strangers.clear()
    assert "floating" not in status()


def test_each_new_holder_runs_its_program_until_that_succeeds(shop, world):
    world.grants = ("floating-program=/usr/local/bin/claim",)
    for machine in (world.machines[0], world.machines[2]):
        world.kill(machine)
        shop.revive(machine)
        shop.wait(10)
    do(shop, f"{SET} 192.0.2.10")
    old = holder(world).name
    (new,) = {"h1", "h3"} - {old}
    world.segment.routers[new].program_fails = True
    do(shop, f"node update --availability drain {old}", wait_s=30)
    assert (world.segment.routed_to, "claim ended with 1" in shop("status").out) == (old, True)
    world.segment.routers[new].program_fails = False
    shop.wait(6)
    assert world.segment.routed_to == new


@pytest.fixture
def claims(shop, world, monkeypatch):
    """Gives all nodes a program.  The list has the name of a host for each run of it."""
    runs = []
    run_program = SimVrrp.run_program

    async def record(vrrp, path, address):
        await run_program(vrrp, path, address)
        runs.append(world.segment.routed_to)

    monkeypatch.setattr(SimVrrp, "run_program", record)
    world.grants = ("floating-program=/usr/local/bin/claim",)
    for machine in world.machines:
        world.kill(machine)
        shop.revive(machine)
        shop.wait(10)
    return runs


def test_without_vrrp_one_holder_alone_runs_its_program_and_needs_no_leader(shop, world, claims):
    machines = {machine.name: machine for machine in world.machines}
    for router in world.segment.routers.values():
        router.is_blocked = True
    do(shop, f"{SET} 192.0.2.10", wait_s=30)
    first = world.segment.routed_to
    claims.clear()
    shop.wait(125)
    assert (len(world.segment.list_holders()), claims) == (3, [first, first])
    assert "warning: 3 nodes hold the floating address 192.0.2.10" in listed(shop)

    do(shop, f"node update --availability drain {first}", wait_s=4)
    second = world.segment.routed_to
    assert second != first
    claims.clear()
    do(shop, f"node update --availability active {first}", wait_s=20)
    (third,) = machines.keys() - {first, second}
    world.kill(machines[third], power=False)
    shop.revive(machines[third])
    shop.wait(70)
    assert set(claims) == {second}

    world.kill(machines[first], power=True)
    world.kill(machines[second], power=True)
    shop.wait(5.5)
    assert world.segment.routed_to == third


@pytest.fixture
def claimant(shop, world, claims):
    """Blocks VRRP, and gives the machine to which the address leads."""
    for router in world.segment.routers.values():
        router.is_blocked = True
    do(shop, f"{SET} 192.0.2.10", wait_s=20)
    return next(machine for machine in world.machines if machine.name == claims[-1])


@pytest.mark.parametrize("dies", [False, True])
def test_after_a_lost_question_the_address_leads_to_the_claimant_again(
    shop, world, claimant, monkeypatch, dies
):
    async def lose(*_):
        raise PreconditionError("lost")

    world.segment.routers[claimant.name].program_s = 0.5
    handlers = claimant.daemon.node.entrance.handlers
    with monkeypatch.context() as patch:
        patch.setitem(handlers, methods.FLOATING_STANDING, lose)
        moving = world.until(lambda: world.segment.routed_to != claimant.name, 5)
        assert world.loop.run_until_complete(moving)
    (second,) = (machine for machine in world.machines if machine.name == world.segment.routed_to)
    if dies:
        world.kill(second, power=True)
    shop.wait(5)
    assert world.segment.routed_to in {machine.name for machine in world.live()}
    (named,) = (m for m in world.live() if m.daemon.node.planes.proxy.holds_address())
    assert named.name == world.segment.routed_to


@pytest.mark.parametrize("restarted", [1, 2])
def test_holders_that_restart_without_a_leader_still_agree(shop, world, claims, restarted):
    do(shop, "node demote h3", "node demote h1", wait_s=10)
    for router in world.segment.routers.values():
        router.is_blocked = True
    do(shop, f"{SET} 192.0.2.10", wait_s=30)
    first, manager, third = world.machines
    world.kill(manager, power=True)
    for machine in (third, first)[:restarted]:
        world.kill(machine)
        shop.revive(machine)
    shop.wait(20)
    claims.clear()
    shop.wait(65)
    (name,) = set(claims)
    assert restarted == 2 or name == first.name
    world.kill(first if name == first.name else third, power=True)
    shop.wait(5)
    assert [world.segment.routed_to] == [machine.name for machine in world.live()]


@pytest.mark.parametrize("index", [0, 1])
def test_another_holder_tries_when_the_program_fails(shop, world, claimant, index):
    others = [machine.name for machine in world.machines if machine is not claimant]
    world.segment.routers[others.pop(index)].program_fails = True
    world.kill(claimant, power=True)
    shop.wait(9)
    assert [world.segment.routed_to] == others


@pytest.mark.parametrize("work", ["drain", "shutdown"])
def test_without_vrrp_the_hoster_has_eight_seconds_too(shop, world, claimant, work):
    async def note_switch():
        await world.until(lambda: world.segment.routed_to != claimant.name, 5)
        return world.loop.now

    switch = world.loop.create_task(note_switch())
    if work == "drain":
        ran = shop(f"node drain {claimant.name}")
    else:
        world.loop.run_until_complete(claimant.daemon.vacate(is_engine_only=False))
    assert world.segment.routed_to != claimant.name
    assert world.loop.now - switch.result() >= 8
    assert work != "drain" or (ran.code, "keeps the floating address" in ran.err) == (0, False)


def test_an_elected_holder_runs_its_program_at_once_without_a_leader(shop, world, claims):
    do(shop, f"{SET} 192.0.2.10", wait_s=30)
    old = holder(world)
    other, last = (machine for machine in world.machines if machine is not old)
    assert set(claims) == {old.name}
    world.kill(other, power=True)
    world.kill(old, power=True)
    shop.wait(3)
    assert world.segment.routed_to == last.name


@pytest.mark.parametrize(
    ("is_local", "request_s", "stop_s"), [(True, 6, 6), (False, 6, 6), (False, 99, 10)]
)
def test_a_stop_waits_for_open_requests_within_a_limit(shop, world, is_local, request_s, stop_s):
    (task,) = shop.view.tasks()
    entry = next(m for m in world.machines if (m.node_id == task.node_id) == is_local)
    entry.host.proxy.busy_addresses.add(task.attachments[0].addresses[0])
    world.loop.call_later(request_s, entry.host.proxy.busy_addresses.clear)
    do(shop, "service update -d --force web", wait_s=stop_s - 0.5)
    assert shop.view.tasks_of(task.service_id)[task.id].is_running
    shop.wait(3)
    assert shop.view.tasks_of(task.service_id)[task.id].is_terminal


def update_keepalived(world):
    for router in world.segment.routers.values():
        router.is_outdated = True


def list_outdated(world):
    return [name for name, router in world.segment.routers.items() if router.is_outdated]


def test_an_updated_keepalived_restarts_last_on_the_holder_which_hands_over(shop, world):
    do(shop, f"{SET} {ADDRESS}", wait_s=20)
    old = world.segment.routers[holder(world).name]
    update_keepalived(world)
    shop.wait(5)
    assert (list_outdated(world), old.is_holder) == ([old.host.name], True)
    shop.wait(10)
    assert (list_outdated(world), old.is_retaining) == ([], True)
    assert world.segment.routers[holder(world).name].relays_to == old.config.source
    shop.wait(20)
    assert (old.is_retaining, "floating" in shop("status").out) == (False, False)


def test_the_old_keepalived_runs_on_while_the_new_one_refuses_to_start(shop, world, caplog):
    do(shop, f"{SET} {ADDRESS}", wait_s=20)
    old = world.segment.routers[holder(world).name]
    old.is_outdated = True
    old.refusal = "a library is missing"
    shop.wait(60)
    assert (old.is_outdated, old.is_holder) == (True, True)
    assert caplog.text.count("the old one runs on") == 1
    old.refusal = ""
    shop.wait(10)
    assert not old.is_outdated


def test_a_holder_delays_its_restart_for_a_peer_without_swarmd_but_not_for_ever(shop, world):
    do(shop, f"{SET} {ADDRESS}", wait_s=20)
    old = holder(world)
    world.kill(next(machine for machine in world.machines if machine is not old), power=False)
    world.segment.routers[old.name].is_outdated = True
    shop.wait(12)
    assert list_outdated(world) == [old.name]
    shop.wait(320)
    assert list_outdated(world) == []


def place_web(shop, machine):
    do(shop, f"service update -d --constraint-add node.hostname=={machine.name} web", wait_s=20)


def block_overlays(world, machine, *others):
    world.fabric.blocked_overlays |= {frozenset((machine.name, other.name)) for other in others}


def list_holders_during(shop, seconds):
    seen = set()
    for _ in range(seconds):
        shop.wait(1)
        seen.add(holder(shop.swarm.world).name)
    return seen


def test_it_leaves_a_holder_that_reaches_no_task_and_does_not_move_back(shop, world):
    do(shop, f"{SET} {ADDRESS}", wait_s=20)
    old = holder(world)
    others = [machine for machine in world.machines if machine is not old]
    place_web(shop, others[0])
    block_overlays(world, old, *others)
    shop.wait(22)
    new = holder(world)
    world.fabric.blocked_overlays.clear()
    assert (new is old, list_holders_during(shop, 40)) == (False, {new.name})


def test_it_leaves_a_holder_whose_own_task_reaches_no_database(shop, world):
    do(shop, f"{SET} {ADDRESS}", "service rm web", wait_s=20)
    old = holder(world)
    others = [machine for machine in world.machines if machine is not old]
    there = {"placement": {"constraints": [f"node.hostname=={others[0].name}"]}}
    web = {"image": "busybox", "ports": ["8080:80"], "deploy": {"mode": "global"}}
    file = shop.folder / "stack.yml"
    file.write_text(json.dumps({"services": {"web": web, "db": {"image": "db", "deploy": there}}}))
    do(shop, f"stack deploy --detach -c {file} shop", wait_s=30)
    assert holder(world) is old
    block_overlays(world, old, *others)
    shop.wait(30)
    assert holder(world) is not old


@pytest.mark.parametrize("fault", ["overlays", "daemon", "host", "quorum"])
def test_it_stays_while_all_candidates_miss_a_task_alike(shop, world, fault):
    *candidates, third = world.machines
    do(shop, f"node update --label-add swarmd.proxy=no {third.name}", f"{SET} {ADDRESS}", wait_s=20)
    place_web(shop, third)
    old = holder(world)
    (other,) = (machine for machine in candidates if machine is not old)
    if fault == "overlays":
        block_overlays(world, third, *candidates)
    else:
        world.kill(third, power=fault != "daemon")
    if fault == "quorum":
        world.kill(other, power=True)
    seen = list_holders_during(shop, 60)
    world.fabric.blocked_overlays.clear()
    assert seen | list_holders_during(shop, 30) == {old.name}
