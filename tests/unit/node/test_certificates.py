"""A node's certificate, and what it keeps of itself on its disk."""

import asyncio

import msgspec
import pytest

from swarmd.errors import StateError
from swarmd.model.node import Role
from swarmd.node.certificate_renewal import LOOK_S
from swarmd.peers import identity
from swarmd.peers.listener import STRANGER_S
from swarmd.ports import Peer
from tests.unit.daemon.scene import INIT, Scene
from tests.unit.daemon.swarm import Swarm
from tests.unit.net.pipe import pipe

DAY_S = 24 * 3600.0


def test_a_lone_manager_that_slept_until_its_certificate_ended_gives_itself_another(
    scene: Scene,
) -> None:
    """A lab that was switched off for half a year."""

    async def story() -> None:
        await scene.founded()
        scene.machine.host.clock.jump(180 * DAY_S)
        daemon = await scene.up()
        node = daemon.node
        assert node is not None
        assert await scene.world.until(lambda: node.session is not None, 60)
        ports = daemon._ports
        facts = ports.crypto.facts(node.identity.certificate)
        assert facts.not_after > ports.clock.wall()

    scene.run(story())


@pytest.mark.slow
def test_a_clock_that_is_set_while_the_daemon_runs_leaves_no_certificate_that_has_ended(
    scene: Scene,
) -> None:
    """A machine without a battery learns the time from the network, after its daemon has started."""

    async def story() -> None:
        daemon = await scene.up()
        await daemon.init(INIT)
        scene.machine.host.clock.jump(180 * DAY_S)
        node = daemon.node
        ports = daemon._ports
        assert node is not None

        def left_days() -> float:
            end = ports.crypto.facts(node.identity.certificate).not_after
            return (end - ports.clock.wall()) / 1e9 / 86_400

        assert await scene.world.until(lambda: left_days() > 89, 2 * LOOK_S)
        certificate = node.identity.certificate
        await asyncio.sleep(1000)
        assert node.identity.certificate == certificate

    scene.run(story())


@pytest.mark.slow
def test_a_host_whose_clock_is_far_ahead_does_not_renew_its_certificate_all_the_time(
    swarm: Swarm,
) -> None:
    async def story() -> None:
        await swarm.join(swarm.second, Role.WORKER)
        swarm.second.host.clock.jump(80 * DAY_S)
        assert swarm.second.daemon is not None
        node = swarm.second.daemon.node
        assert node is not None
        seen = {node.identity.certificate}
        for _ in range(600):
            await asyncio.sleep(1)
            seen.add(node.identity.certificate)
        assert len(seen) == 2

    swarm.loop.run_until_complete(story())


@pytest.mark.parametrize("role", Role)
def test_a_node_joins_a_leader_whose_clock_is_two_hours_ahead(swarm: Swarm, role: Role) -> None:
    async def story() -> None:
        swarm.world.kill(swarm.first)
        await asyncio.sleep(1)
        swarm.first.host.clock.jump(2 * 3600)
        swarm.world.revive(swarm.first)
        await asyncio.sleep(10)
        await swarm.join(swarm.second, role)
        await asyncio.sleep(30)
        node = swarm.second.daemon.node
        ports = swarm.second.daemon._ports
        assert ports.crypto.facts(node.identity.certificate).not_before > ports.clock.wall()
        assert node.session is not None
        assert swarm.is_voter(swarm.node(swarm.second)) is (role is Role.MANAGER)

    swarm.loop.run_until_complete(story())


def test_a_full_disk_keeps_no_session_from_telling_the_node_something_new(scene: Scene) -> None:
    """The gossip keys rotate, say; it is on the disk when there is room."""

    async def story() -> None:
        daemon = await scene.up()
        await daemon.init(INIT)
        node = daemon.node
        assert node is not None
        assert await scene.world.until(lambda: node.session is not None, 10)
        scene.machine.host.disk.is_full = True
        keys = (bytes(32), *node.identity.gossip_keys)
        assert node.session is not None
        node._on_session(msgspec.structs.replace(node.session, gossip_keys=keys))
        await asyncio.sleep(3)
        assert node.identity.gossip_keys == keys
        scene.machine.host.disk.is_full = False
        await asyncio.sleep(3)
        kept = identity.load(daemon._ports.disk)
        assert kept is not None
        assert kept.gossip_keys == keys

    scene.run(story())


def test_a_manager_whose_raft_files_are_gone_says_so_and_votes_on_nothing(scene: Scene) -> None:
    """An emptied disk under an old id would give a second vote in a term that it has voted in."""

    async def story() -> None:
        await scene.founded()
        files = scene.machine.host.disk.files
        for name in [name for name in files if name.startswith("raft/")]:
            del files[name]
        daemon = scene.daemon()
        await daemon.start()
        with pytest.raises(ExceptionGroup) as raised:
            await daemon.run()
        assert raised.group_contains(StateError, match="files of raft member .* are not here")

    scene.run(story())


def test_whoever_shows_no_certificate_may_not_stay(scene: Scene) -> None:
    """Connections cost memory and descriptors; a port scanner opens many."""

    async def story() -> None:
        daemon = await scene.up()
        await daemon.init(INIT)
        assert daemon.node is not None
        node = daemon.node
        _, stranger = pipe(client=Peer(), server=Peer())
        node_shown = Peer(node_id="w", role="worker", cluster_id=node.identity.cluster_id)
        _, member = pipe(client=node_shown, server=Peer())
        async with asyncio.TaskGroup() as group:
            held = [group.create_task(node._listener._accept(end)) for end in (stranger, member)]
            await asyncio.sleep(STRANGER_S - 2)
            seen = [stranger.is_closed]
            await asyncio.sleep(4)
            assert [*seen, stranger.is_closed, member.is_closed] == [False, True, False]
            for task in held:
                task.cancel()

    scene.run(story())


@pytest.mark.slow
@pytest.mark.parametrize("role", Role)
@pytest.mark.parametrize("ahead_s", [2 * 3600, 365 * DAY_S], ids=["two hours", "a year"])
def test_nodes_join_and_renew_after_the_leaders_clock_was_ahead_and_is_corrected(
    swarm: Swarm, role: Role, ahead_s: float
) -> None:
    """Cluster time never goes back, so it stays ahead of every host's clock."""

    async def story() -> None:
        swarm.world.kill(swarm.first)
        await asyncio.sleep(1)
        swarm.first.host.clock.jump(ahead_s)
        swarm.world.revive(swarm.first)
        await asyncio.sleep(10)
        swarm.first.host.clock.jump(-ahead_s)
        await swarm.join(swarm.second, role)
        await asyncio.sleep(10)
        assert swarm.first.daemon.view().time > swarm.first.host.clock.wall() + 3600 * 10**9
        node = swarm.second.daemon.node
        first = node.identity.certificate
        node.renewal.renew_now()
        await asyncio.sleep(30)
        assert node.identity.certificate != first
        assert node.session is not None
        assert {one.status.state.value for one in swarm.nodes()} == {"ready"}
        assert swarm.is_voter(swarm.node(swarm.second)) is (role is Role.MANAGER)

    swarm.loop.run_until_complete(story())
