"""Locked managers: what lies on their disks, what a restart asks for, and how the key changes."""

import asyncio
import errno
import json

import msgspec
import pytest

from swarmd.ca.locks import parse_unlock_key
from swarmd.errors import NotManagerError, WrongKeyError
from swarmd.model.cluster import EncryptionConfig
from swarmd.model.node import Role
from swarmd.raft.interface import CorruptError
from swarmd.sim.fakes.disk import SimDisk
from swarmd.sim.world import Machine
from swarmd.wire.errors import IS_LOCKED
from tests.unit.daemon.asking import key_of, lock
from tests.unit.daemon.scene import INIT, Scene
from tests.unit.daemon.swarm import WITHIN_S, Swarm

LOCKED = msgspec.structs.replace(
    INIT,
    spec=msgspec.structs.replace(
        INIT.spec, encryption_config=EncryptionConfig(auto_lock_managers=True)
    ),
)


def on_disk(machine: Machine) -> dict[str, object]:
    """`node.json`."""
    found: dict[str, object] = json.loads(machine.host.disk.files["node.json"].seen)
    return found


def is_sealed(machine: Machine) -> bool:
    """No key of the node lies open."""
    kept = on_disk(machine)
    return bool(kept["sealed"]) and not any(
        kept[name] for name in ("key", "raft_key", "former_raft_key", "gossip_keys")
    )


def _is_manager(machine: Machine) -> bool:
    return machine.daemon is not None and machine.daemon.standing().is_manager


def test_a_manager_of_a_locked_swarm_asks_for_the_key_after_a_restart(scene: Scene) -> None:
    async def story() -> None:
        daemon = await scene.up()
        node_id = await daemon.init(LOCKED)
        key = await key_of(daemon)
        assert is_sealed(scene.machine)
        assert key not in str(scene.files())
        scene.world.kill(scene.machine)
        await asyncio.sleep(1)

        daemon = await scene.up()
        assert daemon.standing().state == "locked"
        assert [one.is_locked for one in await daemon.examine(is_local=False)] == [True]
        with pytest.raises(NotManagerError, match="needs to be unlocked"):
            await key_of(daemon)
        assert "swarmd swarm unlock" in str(await daemon.vacate(is_engine_only=False))
        with pytest.raises(WrongKeyError, match="invalid key provided"):
            await daemon.unlock(bytes(32))
        assert daemon.standing().state == "locked"
        await daemon.unlock(parse_unlock_key(key))
        assert daemon.standing().is_manager
        assert await key_of(daemon) == key
        assert list(daemon.view().nodes()) == [node_id]

    scene.run(story())


def test_a_locked_manager_leaves_by_force_and_nothing_of_the_swarm_stays(scene: Scene) -> None:
    async def story() -> None:
        await (await scene.up()).init(LOCKED)
        scene.world.kill(scene.machine)
        await asyncio.sleep(1)
        daemon = await scene.up()
        assert daemon.standing().error == IS_LOCKED
        await daemon.leave()
        assert daemon.standing().state == "inactive"
        assert not scene.files()
        assert await daemon.init(INIT)

    scene.run(story())


def test_locking_a_swarm_seals_the_keys_of_every_manager_and_unlocking_opens_them(
    swarm: Swarm,
) -> None:
    """What lay open before opens nothing any more: the raft files are under another key then."""

    async def story() -> None:
        await swarm.join(swarm.second, Role.MANAGER)
        await swarm.join(swarm.third, Role.WORKER)
        assert swarm.first.daemon is not None
        managers = (swarm.first, swarm.second)
        open_keys = {m.name: (on_disk(m)["key"], on_disk(m)["raft_key"]) for m in managers}
        assert await lock(swarm.first.daemon)
        assert await swarm.world.until(lambda: all(map(is_sealed, managers)), WITHIN_S)
        await asyncio.sleep(5)
        for machine in managers:
            assert machine.daemon is not None
            node = machine.daemon.node
            assert node is not None
            assert node.identity.key != open_keys[machine.name][0]
            assert msgspec.to_builtins(node.identity.raft_key) != open_keys[machine.name][1]
            assert not node.identity.former_raft_key
        assert on_disk(swarm.third)["key"]

        assert not await lock(swarm.first.daemon, is_on=False)
        assert await swarm.world.until(
            lambda: all(on_disk(machine)["key"] for machine in managers), WITHIN_S
        )

    swarm.loop.run_until_complete(story())


def test_a_manager_that_was_away_unlocks_with_its_old_key_and_learns_the_newest(
    swarm: Swarm,
) -> None:
    async def story() -> None:
        await swarm.of_managers()
        assert swarm.first.daemon is not None
        first = await lock(swarm.first.daemon)
        assert await swarm.world.until(lambda: is_sealed(swarm.third), WITHIN_S)
        await asyncio.sleep(3)
        swarm.world.kill(swarm.third)
        second = await lock(swarm.first.daemon, rotates=True)
        third = await lock(swarm.first.daemon, rotates=True)
        assert len({first, second, third}) == 3

        for key, wrong in ((first, third), (third, first)):
            swarm.world.start(swarm.third)
            assert await swarm.world.until(lambda: swarm.third.is_up, WITHIN_S)
            daemon = swarm.third.daemon
            assert daemon is not None
            with pytest.raises(WrongKeyError):
                await daemon.unlock(parse_unlock_key(wrong))
            await daemon.unlock(parse_unlock_key(key))
            assert await swarm.world.until(lambda: _is_manager(swarm.third), WITHIN_S)
            await asyncio.sleep(3)
            swarm.world.kill(swarm.third)
            await asyncio.sleep(1)

    swarm.loop.run_until_complete(story())


def test_the_manager_that_is_not_locked_shows_the_key_also_without_a_majority(
    swarm: Swarm,
) -> None:
    """The others wait for that key, and there is no leader before they have it."""

    async def story() -> None:
        await swarm.of_managers()
        assert swarm.first.daemon is not None
        key = await lock(swarm.first.daemon)
        others = (swarm.second, swarm.third)
        assert await swarm.world.until(lambda: all(map(is_sealed, others)), WITHIN_S)
        for machine in others:
            swarm.world.kill(machine)
        await asyncio.sleep(2)
        assert await key_of(swarm.first.daemon) == key
        for machine in others:
            swarm.world.start(machine)
        assert await swarm.world.until(lambda: all(m.is_up for m in others), WITHIN_S)
        for machine in others:
            assert machine.daemon is not None
            with pytest.raises(NotManagerError, match="needs to be unlocked"):
                await key_of(machine.daemon)

    swarm.loop.run_until_complete(story())


def test_a_promoted_worker_locks_itself_and_a_demoted_manager_needs_no_key(swarm: Swarm) -> None:
    async def story() -> None:
        assert swarm.first.daemon is not None
        key = await lock(swarm.first.daemon)
        await swarm.join(swarm.second, Role.WORKER)
        assert on_disk(swarm.second)["key"]
        await swarm.give(swarm.second, Role.MANAGER)
        assert await swarm.world.until(lambda: is_sealed(swarm.second), WITHIN_S)
        assert await swarm.world.until(lambda: swarm.is_voter(swarm.node(swarm.second)), WITHIN_S)
        swarm.world.kill(swarm.second)
        await asyncio.sleep(1)
        swarm.world.start(swarm.second)
        assert await swarm.world.until(lambda: swarm.second.is_up, WITHIN_S)
        daemon = swarm.second.daemon
        assert daemon is not None
        assert daemon.standing().state == "locked"
        await daemon.unlock(parse_unlock_key(key))

        await swarm.give(swarm.second, Role.WORKER)
        assert await swarm.world.until(lambda: bool(on_disk(swarm.second)["key"]), WITHIN_S)
        assert not any(name.startswith("raft/") for name in swarm.second.host.disk.files)
        swarm.world.kill(swarm.second)
        await asyncio.sleep(1)
        swarm.world.start(swarm.second)
        assert await swarm.world.until(
            lambda: (
                swarm.second.daemon is not None and swarm.second.daemon.standing().state == "active"
            ),
            WITHIN_S,
        )

    swarm.loop.run_until_complete(story())


@pytest.mark.parametrize("after_s", [0.0, 0.01, 0.02, 0.05, 0.1, 0.2, 0.5, 1.0])
def test_a_crash_while_managers_are_being_locked_leaves_one_that_goes_on(
    scene: Scene, after_s: float
) -> None:
    """With the key that was shown, or without any if it had not got so far."""

    async def story() -> None:
        daemon = await scene.up()
        await daemon.init(INIT)
        key = await lock(daemon)
        await asyncio.sleep(after_s)
        scene.world.kill(scene.machine)
        await asyncio.sleep(1)
        daemon = await scene.up()
        if daemon.standing().state == "locked":
            await daemon.unlock(parse_unlock_key(key))
        assert await scene.world.until(lambda: daemon.standing().is_manager, WITHIN_S)
        assert await scene.world.until(lambda: is_sealed(scene.machine), WITHIN_S)
        assert await key_of(daemon) == key

    scene.run(story())


def test_a_crash_after_a_full_disk_leaves_raft_files_that_the_identity_opens(
    scene: Scene, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Nothing is sealed with a key that is in memory alone; and the one that lay open is replaced."""
    write = SimDisk.write
    has_room = True

    def written(disk: SimDisk, name: str, data: bytes) -> None:
        if name == "node.json" and not has_room:
            raise OSError(errno.ENOSPC, "No space left on device")
        write(disk, name, data)

    monkeypatch.setattr(SimDisk, "write", written)

    async def story() -> None:
        nonlocal has_room
        daemon = await scene.up()
        await daemon.init(INIT)
        assert daemon.node is not None
        lay_open = daemon.node.identity.key
        has_room = False
        key = await lock(daemon)
        await asyncio.sleep(5)
        scene.world.kill(scene.machine)
        await asyncio.sleep(1)
        daemon = await scene.up()
        assert await scene.world.until(lambda: daemon.standing().is_manager, WITHIN_S)

        has_room = True
        assert await scene.world.until(lambda: is_sealed(scene.machine), WITHIN_S)
        scene.world.kill(scene.machine)
        await asyncio.sleep(1)
        daemon = await scene.up()
        await daemon.unlock(parse_unlock_key(key))
        await asyncio.sleep(5)
        assert daemon.node is not None
        assert daemon.node.identity.key != lay_open

    scene.run(story())


def test_a_swarm_that_is_begun_anew_stays_locked(scene: Scene) -> None:
    async def story() -> None:
        daemon = await scene.up()
        await daemon.init(LOCKED)
        key = await key_of(daemon)
        await daemon.init(msgspec.structs.replace(INIT, force_new_cluster=True))
        scene.world.kill(scene.machine)
        await asyncio.sleep(1)
        daemon = await scene.up()
        assert daemon.standing().state == "locked"
        with pytest.raises(NotManagerError, match="needs to be unlocked"):
            daemon.require_manager()
        await daemon.unlock(parse_unlock_key(key))
        assert daemon.standing().is_manager

    scene.run(story())


def test_the_key_from_before_the_lock_does_not_open_the_raft_files(scene: Scene) -> None:
    """It may still lie in blocks of the disk that nothing has been written over."""

    async def story() -> None:
        daemon = await scene.up()
        await daemon.init(INIT)
        assert daemon.node is not None
        before = daemon.node.identity
        key = await lock(daemon)
        await asyncio.sleep(5)
        scene.world.kill(scene.machine)
        await asyncio.sleep(1)
        sealed = scene.files()["node.json"]
        thief = msgspec.json.encode(msgspec.structs.replace(before, is_founding=False))
        scene.machine.host.disk.files["node.json"].seen = bytearray(thief)
        daemon = scene.daemon()
        await daemon.start()
        with pytest.raises(ExceptionGroup) as raised:
            await daemon.run()
        assert raised.group_contains(CorruptError) or "cannot be decrypted" in str(
            raised.value.exceptions
        )
        scene.machine.host.disk.files["node.json"].seen = bytearray(sealed)
        daemon = await scene.up()
        await daemon.unlock(parse_unlock_key(key))
        assert daemon.standing().is_manager

    scene.run(story())


def test_the_first_manager_unlocked_after_a_power_cut_shows_the_key(swarm: Swarm) -> None:
    async def story() -> None:
        await swarm.of_managers()
        world = swarm.world
        first = swarm.first
        assert first.daemon is not None
        key = await lock(first.daemon)
        await asyncio.sleep(5)
        for machine in world.machines:
            world.kill(machine, power=True)
        world.revive(first)
        assert await world.until(lambda: first.is_up, WITHIN_S)
        await first.daemon.unlock(parse_unlock_key(key))
        assert await key_of(first.daemon) == key

    swarm.loop.run_until_complete(story())
