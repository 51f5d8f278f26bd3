"""A swarm comes back from a backup, on simulated ports."""

import asyncio

import msgspec
import pytest

from swarmd.ca.locks import parse_unlock_key
from swarmd.errors import BadRequestError, UnavailableError
from swarmd.health.doctor import swarm_findings
from swarmd.model.node import NodeState, Role
from swarmd.sim.world import Machine
from swarmd.store.apply import restore
from swarmd.store.entry import PutSecret
from tests.unit.daemon.asking import inspected, key_of, lock, remove, rotate
from tests.unit.daemon.lifecycle.helpers.recover import back_as_worker, managers
from tests.unit.daemon.lifecycle.helpers.restore import bring_back, empty, lose_disk, taken
from tests.unit.daemon.swarm import WITHIN_S, Swarm
from tests.unit.manager.helpers.secret_keys import KEY, SECRET, write


def leads(machine: Machine) -> bool:
    return (
        machine.daemon is not None
        and machine.daemon.standing().is_manager
        and machine.daemon.is_leader()
    )


def known_managers(machine: Machine) -> list[str]:
    """As it would ask them after a restart."""
    assert machine.daemon is not None
    assert machine.daemon.node is not None
    return [manager.address for manager in machine.daemon.node.identity.managers]


def test_a_swarm_comes_back_on_another_host_and_its_worker_finds_it(swarm: Swarm) -> None:
    """The worker knows one manager only, which is gone with its address."""

    async def story() -> None:
        first, second, third = swarm.world.machines
        await swarm.join(second, Role.WORKER)
        state = await taken(first)
        before = {node.id for node in swarm.nodes()}
        gone = swarm.node(first).id
        lose_disk(swarm, first)
        await bring_back(third, state)
        swarm.first = third
        assert before < {node.id for node in swarm.nodes()}, "the host is a new node"
        assert managers(swarm) == [third.host.address]
        assert await swarm.world.until(
            lambda: swarm.node(second).status.state is NodeState.READY, WITHIN_S
        )
        assert await swarm.world.until(
            lambda: known_managers(second) == [f"{third.host.address}:2377"], WITHIN_S
        )
        assert any(node.id == gone and node.member is None for node in swarm.nodes())

    swarm.loop.run_until_complete(story())


def test_the_managers_of_before_come_as_workers(swarm: Swarm) -> None:
    """All of them were held to be lost; together they lead the former swarm."""

    async def story() -> None:
        await swarm.of_managers()
        state = await taken(swarm.second)
        await empty(swarm, swarm.first)
        others = (swarm.second, swarm.third)
        await asyncio.sleep(5)
        assert any(m.daemon is not None and m.daemon.is_leader() for m in others)
        await bring_back(swarm.first, state, force=True)
        for machine in others:
            await back_as_worker(swarm, machine)
        assert managers(swarm) == [swarm.first.host.address]

    swarm.loop.run_until_complete(story())


def test_a_host_that_was_installed_anew_is_ready_at_the_address_of_the_former_manager(
    swarm: Swarm,
) -> None:
    """The backup says that another node is there."""

    async def story() -> None:
        await swarm.join(swarm.second, Role.MANAGER)
        assert await swarm.world.until(lambda: len(managers(swarm)) == 2, WITHIN_S)
        state = await taken(swarm.first)
        swarm.world.kill(swarm.second)
        await empty(swarm, swarm.first)
        began = swarm.loop.now
        await bring_back(swarm.first, state)
        assert swarm.loop.now - began < 5
        assert swarm.first.daemon is not None
        assert swarm.first.daemon.node is not None
        assert swarm.first.daemon.node.session is not None

    swarm.loop.run_until_complete(story())


def test_the_later_of_two_restores_counts(swarm: Swarm) -> None:
    async def story() -> None:
        first, second, third = swarm.world.machines
        await swarm.join(second, Role.WORKER)
        state = await taken(first)
        lose_disk(swarm, first)
        await bring_back(third, state)
        await empty(swarm, first)
        await bring_back(first, state)
        # The worker may follow the earlier restore until the later one reaches it.
        later = [f"{first.host.address}:2377"]
        assert await swarm.world.until(lambda: known_managers(second) == later, WITHIN_S)
        assert await swarm.world.until(lambda: not leads(third), WITHIN_S)
        await back_as_worker(swarm, second)
        assert known_managers(second) == later

    swarm.loop.run_until_complete(story())


@pytest.mark.slow
def test_managers_that_are_younger_than_the_backup_do_not_lead_on() -> None:
    """They are a majority together, and the swarm that came back has no record of them."""
    swarm = Swarm(hosts=5)

    async def story() -> None:
        await swarm.found()
        first, second, third, worker, new = swarm.world.machines
        await swarm.join(worker, Role.WORKER)
        state = await taken(first)
        for machine in (second, third):
            await swarm.join(machine, Role.MANAGER)
        assert await swarm.world.until(
            lambda: sum(map(swarm.is_voter, swarm.nodes())) == 3, WITHIN_S
        )
        lose_disk(swarm, first)
        assert await swarm.world.until(lambda: leads(second) or leads(third), WITHIN_S)
        await bring_back(new, state, force=True)
        swarm.first = new
        await back_as_worker(swarm, worker)
        assert await swarm.world.until(lambda: not (leads(second) or leads(third)), WITHIN_S)
        await asyncio.sleep(30)
        assert [leads(machine) for machine in (second, third, new)] == [False, False, True]
        assert known_managers(worker) == [f"{new.host.address}:2377"]

    try:
        swarm.loop.run_until_complete(story())
    finally:
        swarm.end()


def test_a_state_that_cannot_be_read_leaves_no_trace(swarm: Swarm) -> None:
    async def story() -> None:
        state = await taken(swarm.first)
        third = swarm.third
        view = restore(state.slices)
        assert view.cluster is not None
        before = dict(third.host.disk.files)
        for slices in ((b"noise",), state.slices[:1]):
            with pytest.raises(BadRequestError):
                await bring_back(third, msgspec.structs.replace(state, slices=slices))
        third.engine.stop(containers_die=False)
        with pytest.raises(UnavailableError, match="engine"):
            await bring_back(third, state)
        assert dict(third.host.disk.files) == before
        assert third.daemon is not None
        assert third.daemon.standing().state == "inactive"

    swarm.loop.run_until_complete(story())


def test_a_locked_swarm_in_a_rotation_comes_back_locked_and_ends_its_rotation(swarm: Swarm) -> None:
    """The backup holds the unlock key: whoever restores it can show it."""

    async def story() -> None:
        first, second, third = swarm.world.machines
        await swarm.join(second, Role.WORKER)
        await asyncio.sleep(5)
        assert first.daemon is not None
        key = await lock(first.daemon)
        swarm.world.kill(second)
        await rotate(first.daemon)
        await asyncio.sleep(5)
        state = await taken(first)
        gone = swarm.node(first).id
        lose_disk(swarm, first)
        await bring_back(third, state)
        swarm.first = third
        assert third.daemon is not None
        assert await key_of(third.daemon) == key
        assert (await inspected(third.daemon))["RootRotationInProgress"]
        swarm.world.revive(second)
        assert await swarm.world.until(
            lambda: swarm.node(second).status.state is NodeState.READY, WITHIN_S
        )
        await remove(third.daemon, gone)

        swarm.world.kill(third)
        swarm.world.revive(third)
        assert await swarm.world.until(lambda: third.is_up, WITHIN_S)
        assert third.daemon.standing().state == "locked"
        await third.daemon.unlock(parse_unlock_key(key))
        for _ in range(30):
            await asyncio.sleep(1)
            if not (await inspected(third.daemon))["RootRotationInProgress"]:
                return
        pytest.fail("the rotation does not end")

    swarm.loop.run_until_complete(story())


def test_a_manager_that_the_backup_knows_by_an_older_certificate_can_be_one_again(
    swarm: Swarm,
) -> None:
    """It was off when it was promoted, so it never heard that it was a worker in between."""

    async def story() -> None:
        await swarm.of_managers()
        world = swarm.world
        first = swarm.first
        second = swarm.second
        state = await taken(first)
        await asyncio.sleep(5)
        assert second.daemon is not None
        assert second.daemon.node is not None
        second.daemon.node.renewal.renew_now()
        await asyncio.sleep(5)
        world.kill(second)
        world.kill(swarm.third)
        await empty(swarm, first)
        await bring_back(first, state)
        await swarm.give(second, Role.MANAGER)
        await asyncio.sleep(3)
        world.revive(second)
        assert await world.until(lambda: swarm.is_voter(swarm.node(second)), WITHIN_S)

    swarm.loop.run_until_complete(story())


@pytest.mark.slow
def test_a_former_manager_is_locked_with_the_key_of_the_backup(swarm: Swarm) -> None:
    """Managers had got another key since, which nobody may have kept."""

    async def story() -> None:
        await swarm.of_managers()
        world = swarm.world
        first = swarm.first
        second = swarm.second
        assert first.daemon is not None
        key = await lock(first.daemon)
        state = await taken(first)
        later = await lock(first.daemon, rotates=True)
        await asyncio.sleep(5)
        world.kill(second)
        world.kill(swarm.third)
        await empty(swarm, first)
        await bring_back(first, state)
        await swarm.give(second, Role.MANAGER)
        await asyncio.sleep(3)
        for one in (later, key):
            world.revive(second)
            assert await world.until(lambda: second.is_up, WITHIN_S)
            assert second.daemon is not None
            await second.daemon.unlock(parse_unlock_key(one))
            assert await world.until(lambda: swarm.is_voter(swarm.node(second)), WITHIN_S)
            await asyncio.sleep(5)
            world.kill(second)
            await asyncio.sleep(1)

    swarm.loop.run_until_complete(story())


@pytest.mark.parametrize("has_snapshot", [False, True])
def test_a_manager_that_restarted_without_a_majority_backs_up_all_acknowledged_writes(
    swarm: Swarm, *, has_snapshot: bool
) -> None:
    """After a power cut only one host comes back, and has applied nothing of its log."""

    async def story() -> None:
        first = swarm.first
        if has_snapshot:
            earlier = await taken(first)
            await empty(swarm, first)
            await bring_back(first, earlier)
        await swarm.join(swarm.second, Role.MANAGER)
        assert await swarm.world.until(lambda: swarm.is_voter(swarm.node(swarm.second)), WITHIN_S)
        await write(swarm, PutSecret(record=SECRET))
        before = await taken(first)
        swarm.world.kill(swarm.second)
        swarm.world.kill(first, power=True)
        swarm.world.revive(first)
        await asyncio.sleep(10)
        state = await taken(first)
        assert not state.is_current
        assert state.as_of >= before.as_of
        assert first.manager is not None
        assert not first.manager.store.view().secrets(), "its own store waits for a commit"
        await bring_back(swarm.third, state, force=True)
        assert restore((await taken(swarm.third)).slices).secrets()[SECRET.id].key == KEY

    swarm.loop.run_until_complete(story())


def test_the_doctor_names_the_root_if_the_backup_is_older_than_a_rotation(swarm: Swarm) -> None:
    async def story() -> None:
        first = swarm.first
        second = swarm.second
        await swarm.join(second, Role.WORKER)
        await asyncio.sleep(5)
        state = await taken(first)
        assert first.daemon is not None
        await rotate(first.daemon)
        await asyncio.sleep(30)
        await empty(swarm, first)
        await bring_back(first, state)
        assert second.daemon is not None
        (found,) = swarm_findings.findings(await second.daemon.examine(is_local=False))
        assert "different root certificates" in found.text

    swarm.loop.run_until_complete(story())


def test_a_rotation_right_after_a_restore_ends_once_the_lost_manager_is_removed(
    swarm: Swarm,
) -> None:
    """`restore --new-ca` on a new host, before the surviving manager has heard of it."""

    async def story() -> None:
        first, second, third = swarm.world.machines
        await swarm.join(second, Role.MANAGER)
        await asyncio.sleep(5)
        state = await taken(first)
        gone = first.node_id
        lose_disk(swarm, first)
        await bring_back(third, state, force=True)
        swarm.first = third
        assert third.daemon is not None
        await rotate(third.daemon)
        await back_as_worker(swarm, second)
        assert (await inspected(third.daemon))["RootRotationInProgress"]
        await remove(third.daemon, gone)
        await asyncio.sleep(20)
        assert not (await inspected(third.daemon))["RootRotationInProgress"]
        assert swarm.node(second).status.state is NodeState.READY

    swarm.loop.run_until_complete(story())


def test_a_trial_takes_no_living_swarm_over_unless_it_is_forced(swarm: Swarm) -> None:
    async def story() -> None:
        first, second, third = swarm.world.machines
        await swarm.join(second, Role.WORKER)
        state = await taken(first)
        with pytest.raises(BadRequestError, match=f"still has a manager at {first.host.address}"):
            await bring_back(third, state)
        await asyncio.sleep(10)
        assert third.daemon.node is None
        assert leads(first)
        assert known_managers(second) == [f"{first.host.address}:2377"]

        await bring_back(third, state, force=True)
        assert await swarm.world.until(
            lambda: known_managers(second) == [f"{third.host.address}:2377"], WITHIN_S
        )

    swarm.loop.run_until_complete(story())


def test_a_worker_names_the_living_manager_that_the_backup_lacks(swarm: Swarm) -> None:
    async def story() -> None:
        first, second, third = swarm.world.machines
        await swarm.join(second, Role.WORKER)
        state = await taken(first)
        lose_disk(swarm, first)
        await bring_back(third, state)
        successor = [f"{third.host.address}:2377"]
        assert await swarm.world.until(lambda: known_managers(second) == successor, WITHIN_S)

        await empty(swarm, first)
        with pytest.raises(BadRequestError, match=f"still has a manager at {successor[0]}"):
            await bring_back(first, state)
        assert known_managers(second) == successor

    swarm.loop.run_until_complete(story())
