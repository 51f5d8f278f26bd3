"""A removed secret's key leaves every manager's disk."""

import msgspec
import pytest

from swarmd.errors import UnavailableError
from swarmd.manager.secret_keys import LOOK_AGAIN_S
from swarmd.model.deployment.stack import SavedPlan
from swarmd.model.node import Role
from swarmd.model.spec import SECOND
from swarmd.peers.identity import Identity
from swarmd.sim.world import Machine
from swarmd.store.entry import Delete, Kind, PutPlan, PutSecret
from tests.unit.daemon.swarm import WITHIN_S, Swarm
from tests.unit.manager.helpers.secret_keys import KEY, SECRET, write


def holders(swarm: Swarm) -> dict[str, set[str]]:
    """Host → its files that hold the key."""
    return {
        machine.name: found
        for machine in swarm.world.machines
        if (found := _files_with_key(machine))
    }


def _files_with_key(machine: Machine) -> set[str]:
    files = machine.host.disk.files.items()
    return {name.split("-")[0] for name, content in files if KEY in content.durable}


def test_a_secrets_key_is_on_every_managers_disk_until_it_is_removed(swarm: Swarm) -> None:
    async def story() -> None:
        await swarm.of_managers()
        await write(swarm, PutSecret(record=SECRET))
        assert await swarm.world.until(lambda: len(holders(swarm)) == 3, WITHIN_S)
        assert set(map(frozenset, holders(swarm).values())) == {frozenset({"raft/keys"})}
        await write(swarm, Delete(kind=Kind.SECRET, id="s"))
        assert await swarm.world.until(lambda: not holders(swarm), WITHIN_S)

    swarm.loop.run_until_complete(story())


def test_a_manager_that_was_away_destroys_the_key_when_it_is_back(swarm: Swarm) -> None:
    async def story() -> None:
        await swarm.of_managers()
        await write(swarm, PutSecret(record=SECRET))
        assert await swarm.world.until(lambda: len(holders(swarm)) == 3, WITHIN_S)
        swarm.world.kill(swarm.third)
        await write(swarm, Delete(kind=Kind.SECRET, id="s"))
        assert await swarm.world.until(lambda: set(holders(swarm)) == {swarm.third.name}, WITHIN_S)
        swarm.world.revive(swarm.third)
        assert await swarm.world.until(lambda: not holders(swarm), WITHIN_S)

    swarm.loop.run_until_complete(story())


@pytest.mark.slow
def test_the_key_of_a_secret_that_never_came_to_be_is_destroyed_too(swarm: Swarm) -> None:
    """Its leader was cut off before anybody else had heard of it."""

    async def story() -> None:
        await swarm.of_managers()
        swarm.cut_off(swarm.first)
        with pytest.raises(UnavailableError):
            await write(swarm, PutSecret(record=SECRET))
        assert set(holders(swarm)) == {swarm.first.name}
        swarm.world.fabric.cut = set()
        assert await swarm.world.until(lambda: not holders(swarm), LOOK_AGAIN_S + WITHIN_S)
        assert swarm.first.daemon is not None
        assert not swarm.first.daemon.view().secrets()

    swarm.loop.run_until_complete(story())


def test_a_node_that_is_a_manager_no_more_has_no_key_to_its_old_log(swarm: Swarm) -> None:
    """Deleted files can be found on a disk, and in copies of it."""

    def key_on(machine: Machine) -> bytes:
        content = machine.host.disk.files["node.json"].durable
        return msgspec.json.decode(content, type=Identity).raft_key

    async def story() -> None:
        await swarm.join(swarm.second, Role.MANAGER)
        assert await swarm.world.until(lambda: swarm.is_voter(swarm.node(swarm.second)), WITHIN_S)
        old = key_on(swarm.second)
        await swarm.give(swarm.second, Role.WORKER)
        assert await swarm.world.until(lambda: key_on(swarm.second) != old, WITHIN_S)
        await swarm.give(swarm.second, Role.MANAGER)
        assert await swarm.world.until(lambda: swarm.is_voter(swarm.node(swarm.second)), WITHIN_S)
        swarm.world.kill(swarm.second)
        swarm.world.revive(swarm.second)
        assert await swarm.world.until(lambda: swarm.second.is_up, WITHIN_S)
        assert key_on(swarm.second) != old

    swarm.loop.run_until_complete(story())


def test_the_key_of_a_saved_plan_is_destroyed_when_the_plan_expires(swarm: Swarm) -> None:
    async def story() -> None:
        await swarm.of_managers()
        end = swarm.first.host.clock.wall() + 15 * SECOND
        plan = SavedPlan(id="p", stack="shop", expires_at=end, sealed=b"sealed", key=KEY)
        await write(swarm, PutPlan(record=plan))
        assert await swarm.world.until(lambda: len(holders(swarm)) == 3, WITHIN_S)
        assert await swarm.world.until(lambda: not holders(swarm), 15 + WITHIN_S)

    swarm.loop.run_until_complete(story())
