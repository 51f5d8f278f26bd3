"""Procedures that docs/reference/operations.md gives in prose, on simulated ports."""

import asyncio

import msgspec
import pytest

from swarmd.ca.locks import parse_unlock_key
from swarmd.model.node import NodeState, Role
from swarmd.ports import MAIN_TABLE, Link, Route
from swarmd.sim.world import Machine
from tests.unit.daemon.asking import ask, key_of, lock
from tests.unit.daemon.lifecycle.helpers.recover import FORCE, back_as_worker, force, managers
from tests.unit.daemon.lifecycle.helpers.restore import bring_back, empty, taken
from tests.unit.daemon.swarm import WITHIN_S, Swarm

pytestmark = pytest.mark.slow


async def restart(swarm: Swarm, *machines: Machine, later_s: float = 0) -> None:
    for machine in machines:
        swarm.world.kill(machine)
    await asyncio.sleep(1)
    for machine in machines:
        machine.host.clock.jump(later_s)
        swarm.world.revive(machine)
    assert await swarm.world.until(lambda: all(one.is_up for one in machines), WITHIN_S)


async def leave_and_join(swarm: Swarm, machine: Machine, role: Role) -> None:
    await ask(machine.daemon, "swarm_leave", {"force": "1"}, {})
    await swarm.join(machine, role)

    def is_back() -> bool:
        node = swarm.first.daemon.view().node(machine.node_id)
        return node.status.state is NodeState.READY and swarm.is_voter(node) == (
            role is Role.MANAGER
        )

    assert await swarm.world.until(is_back, WITHIN_S)


def test_the_unlock_key_is_lost_and_a_backup_is_restored_on_a_locked_manager(swarm: Swarm) -> None:
    async def story() -> None:
        await swarm.of_managers()
        machines = swarm.world.machines
        key = await lock(swarm.first.daemon)
        await asyncio.sleep(5)
        state = await taken(swarm.second)
        await restart(swarm, *machines)
        assert {one.daemon.standing().state for one in machines} == {"locked"}
        await empty(swarm, swarm.first)
        await bring_back(swarm.first, state)
        for machine in machines[1:]:
            await leave_and_join(swarm, machine, Role.MANAGER)
        assert len(managers(swarm)) == 3
        assert await key_of(swarm.third.daemon) == key

    swarm.loop.run_until_complete(story())


def test_all_certificates_of_a_locked_swarm_have_expired(swarm: Swarm) -> None:
    async def story() -> None:
        await swarm.join(swarm.second, Role.MANAGER)
        await swarm.join(swarm.third, Role.WORKER)
        await asyncio.sleep(5)
        key = await lock(swarm.first.daemon)
        await asyncio.sleep(5)
        await restart(swarm, *swarm.world.machines, later_s=100 * 86_400)
        for machine in (swarm.first, swarm.second):
            assert machine.daemon.standing().state == "locked"
            await machine.daemon.unlock(parse_unlock_key(key))
        await force(swarm)
        for machine in (swarm.second, swarm.third):
            await back_as_worker(swarm, machine)
        assert await key_of(swarm.first.daemon) == key

    swarm.loop.run_until_complete(story())


def test_all_hosts_get_other_addresses_at_once() -> None:
    """Their disks move to other hosts."""
    swarm = Swarm(hosts=6)

    async def story() -> None:
        await swarm.found()
        await swarm.of_managers()
        old = swarm.world.machines[:3]
        new = swarm.world.machines[3:]
        cluster_id = swarm.first.daemon.view().cluster.id
        for before, after in zip(old, new, strict=True):
            swarm.world.kill(before, power=True)
            swarm.world.kill(after)
            after.host.disk = before.host.disk
        await restart(swarm, *new)
        await asyncio.sleep(30)
        swarm.first = first = new[0]
        await first.daemon.init(msgspec.structs.replace(FORCE, advertise_addr=first.host.address))
        assert managers(swarm) == [first.host.address]
        await leave_and_join(swarm, new[1], Role.MANAGER)
        await leave_and_join(swarm, new[2], Role.WORKER)
        assert new[1].daemon.view().cluster.id == cluster_id

    try:
        swarm.loop.run_until_complete(story())
    finally:
        swarm.end()


def test_a_locked_manager_can_be_reached_from_the_subnet_of_an_overlay(swarm: Swarm) -> None:
    async def story() -> None:
        await swarm.of_managers()
        await lock(swarm.first.daemon)
        await asyncio.sleep(5)
        kernel = swarm.first.host.kernel
        subnet = "10.77.0.0/24"
        swarm.world.kill(swarm.first)
        kernel.crash()
        # As the engine recreates it at boot.
        kernel.links["swb4200"] = Link(
            name="swb4200", kind="bridge", is_up=True, subnets=("10.77.0.1/24",)
        )
        kernel.routes[MAIN_TABLE, subnet] = Route(subnet, "swb4200", protocol=2)
        swarm.world.revive(swarm.first)
        assert await swarm.world.until(lambda: (MAIN_TABLE, subnet) not in kernel.routes, WITHIN_S)
        assert swarm.first.daemon.standing().state == "locked"

    swarm.loop.run_until_complete(story())
