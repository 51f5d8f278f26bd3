"""A swarm that has lost the majority of its managers goes on with one, on simulated ports."""

import asyncio
import json

import pytest

from swarmd.api.extensions.doctor import Doctor
from swarmd.api.message import Request
from swarmd.api.proxy.info import SwarmInfo
from swarmd.ca.crypto import X509Crypto
from swarmd.daemon.daemon import Daemon
from swarmd.errors import BadRequestError, NotManagerError, UnavailableError
from swarmd.health.doctor import swarm_findings
from swarmd.manager.recovery import SETTLED
from swarmd.model.assignment import SessionMessage
from swarmd.model.node import Role
from swarmd.model.spec import SECOND
from swarmd.sim.world import Machine
from swarmd.wire.errors import HAS_EXPIRED, IN_SWARM, IS_REMOVED, NO_LEADER_WARNING
from tests.unit.daemon.asking import ask, remove
from tests.unit.daemon.lifecycle.helpers.recover import FORCE, back_as_worker, force, managers
from tests.unit.daemon.scene import INIT
from tests.unit.daemon.swarm import API, WITHIN_S, Swarm


def last_session(machine: Machine) -> SessionMessage:
    """What its leader said last."""
    assert machine.daemon is not None
    assert machine.daemon.node is not None
    assert machine.daemon.node.session is not None
    return machine.daemon.node.session


def test_the_survivor_goes_on_and_the_others_come_back_as_workers(swarm: Swarm) -> None:
    """Also after another start of either; and they can be managers again."""

    async def story() -> None:
        await swarm.of_managers()
        world = swarm.world
        first = swarm.first
        known = {node.id for node in swarm.nodes()}
        world.kill(swarm.second)
        world.kill(swarm.third)
        await force(swarm)
        assert {node.id for node in swarm.nodes()} == known
        assert managers(swarm) == [first.host.address]
        world.kill(first)
        world.revive(first)
        assert await world.until(
            lambda: first.is_up and first.daemon is not None and first.daemon.standing().is_manager,
            WITHIN_S,
        )
        world.revive(swarm.second)
        await back_as_worker(swarm, swarm.second)
        world.revive(swarm.third)
        await back_as_worker(swarm, swarm.third)
        assert managers(swarm) == [first.host.address]
        await swarm.give(swarm.second, Role.MANAGER)
        assert await world.until(lambda: swarm.is_voter(swarm.node(swarm.second)), WITHIN_S)

    swarm.loop.run_until_complete(story())


@pytest.mark.slow
def test_former_managers_that_are_a_majority_together_give_way(swarm: Swarm) -> None:
    """They elect a leader among themselves, and lead the former swarm until they are found."""

    async def story() -> None:
        await swarm.of_managers()
        world = swarm.world
        swarm.cut_off(swarm.first)
        await force(swarm)
        await asyncio.sleep(5)
        others = (swarm.second, swarm.third)
        assert any(m.daemon is not None and m.daemon.is_leader() for m in others)
        world.fabric.cut = set()
        for machine in others:
            await back_as_worker(swarm, machine)
        assert managers(swarm) == [swarm.first.host.address]

    swarm.loop.run_until_complete(story())


@pytest.mark.slow
@pytest.mark.parametrize("apart_s", [0.0, 0.1, 5.0, 120.0])
def test_of_two_survivors_that_begin_anew_the_later_one_counts(
    swarm: Swarm, apart_s: float
) -> None:
    """Neither heard of the other, and each has noted that the other is a manager no more."""

    async def story() -> None:
        await swarm.of_managers()
        world = swarm.world
        (first, second, third) = swarm.world.machines
        names = [machine.name for machine in world.machines]
        world.fabric.cut = {(one, other) for one in names for other in names if one != other}
        assert second.daemon is not None
        async with asyncio.TaskGroup() as group:
            group.create_task(force(swarm))
            await asyncio.sleep(apart_s)
            group.create_task(second.daemon.init(FORCE))
        world.fabric.cut = set()
        swarm.first = second
        for machine in (first, third):
            # They may refuse it as a demoted manager until it has renewed its certificate.
            await back_as_worker(swarm, machine, SETTLED / 1e9 + 5)
        assert managers(swarm) == [second.host.address]

    swarm.loop.run_until_complete(story())


def test_a_survivor_whose_clock_was_set_back_is_followed_all_the_same(swarm: Swarm) -> None:
    """A host without a battery was off, and has not reached a time server yet."""

    async def story() -> None:
        await swarm.join(swarm.second, Role.WORKER)
        await force(swarm)
        for _ in range(3):
            swarm.world.kill(swarm.first)
            swarm.world.revive(swarm.first)
            await asyncio.sleep(5)
        before = last_session(swarm.second)
        swarm.first.host.clock.jump(-365 * 86_400.0)
        swarm.world.kill(swarm.first)
        swarm.world.revive(swarm.first)
        await asyncio.sleep(5)
        await force(swarm)
        assert await swarm.world.until(
            lambda: last_session(swarm.second).begun_at > before.begun_at, WITHIN_S
        )
        passed = last_session(swarm.second).begun_at - before.begun_at
        assert passed > SECOND, "each life of the swarm begins with terms of its own"
        assert last_session(swarm.second).term > before.term

    swarm.loop.run_until_complete(story())


def test_a_daemon_that_ends_in_between_goes_on_with_it(swarm: Swarm) -> None:
    async def story() -> None:
        await swarm.of_managers()
        world = swarm.world
        first = swarm.first
        world.kill(swarm.second)
        world.kill(swarm.third)
        forcing = asyncio.get_running_loop().create_task(force(swarm))

        def has_begun() -> bool:
            file = first.host.disk.files["node.json"]
            return b'"is_beginning_anew": true' in bytes(file.seen)

        while not has_begun():  # noqa: ASYNC110  a file tells nobody
            await asyncio.sleep(0.001)
        world.kill(first)
        forcing.cancel()
        await asyncio.sleep(1)
        world.revive(first)
        assert await world.until(
            lambda: first.daemon is not None and first.daemon.standing().is_manager, WITHIN_S
        )
        assert await world.until(lambda: managers(swarm) == [first.host.address], WITHIN_S)
        assert await world.until(lambda: not has_begun(), WITHIN_S)

    swarm.loop.run_until_complete(story())


def test_a_manager_without_a_leader_says_so_to_who_asks_what_is_wrong(swarm: Swarm) -> None:
    """Also after a restart, when it does not know a single node yet."""

    async def story() -> None:
        await swarm.of_managers()
        for machine in swarm.world.machines:
            swarm.world.kill(machine)
        await asyncio.sleep(1)
        swarm.world.revive(swarm.first)
        assert await swarm.world.until(lambda: swarm.first.is_up, WITHIN_S)
        await asyncio.sleep(5)
        assert swarm.first.daemon is not None
        answered = await swarm.first.daemon.examine(is_local=False)
        assert [one.is_leaderless for one in answered] == [True]

    swarm.loop.run_until_complete(story())


def test_a_worker_whose_managers_are_off_says_which_it_does_not_reach(swarm: Swarm) -> None:
    async def story() -> None:
        await swarm.join(swarm.second, Role.WORKER)
        swarm.world.kill(swarm.first)
        assert swarm.second.daemon is not None
        answered = await swarm.second.daemon.examine(is_local=False)
        (found,) = swarm_findings.findings(answered)
        assert f"to {swarm.first.host.address}:2377: the swarm's port does not answer" in found.text

    swarm.loop.run_until_complete(story())


def test_a_swarm_with_a_majority_is_not_begun_anew(swarm: Swarm) -> None:
    """Two swarms would have the same nodes."""

    async def story() -> None:
        await swarm.of_managers()
        with pytest.raises(BadRequestError, match="not lost"):
            await force(swarm)
        assert len(managers(swarm)) == 3

    swarm.loop.run_until_complete(story())


def test_a_lone_manager_may_do_it_as_well(swarm: Swarm) -> None:
    """As in Docker, where provisioning tools do so."""

    async def story() -> None:
        await swarm.join(swarm.second, Role.WORKER)
        await force(swarm)
        assert managers(swarm) == [swarm.first.host.address]
        await back_as_worker(swarm, swarm.second)

    swarm.loop.run_until_complete(story())


def test_a_worker_has_nothing_to_begin_with(swarm: Swarm) -> None:
    async def story() -> None:
        await swarm.join(swarm.second, Role.WORKER)
        assert swarm.second.daemon is not None
        with pytest.raises(NotManagerError, match="not a swarm manager"):
            await swarm.second.daemon.init(FORCE)

    swarm.loop.run_until_complete(story())


def test_when_all_certificates_have_ended_the_swarm_is_begun_anew_and_the_nodes_come_by_themselves(
    swarm: Swarm,
) -> None:
    """A lab that was switched off for half a year.  A day later the door is closed again."""

    async def story() -> None:
        world = swarm.world
        machines = swarm.world.machines
        await swarm.join(swarm.second, Role.MANAGER)
        await swarm.join(swarm.third, Role.WORKER)
        await asyncio.sleep(5)
        for machine in machines:
            world.kill(machine)
        for machine in machines:
            machine.host.clock.jump(180 * 24 * 3600.0)
            world.revive(machine)
        assert await world.until(
            lambda: all(m.daemon and HAS_EXPIRED in m.daemon.standing().error for m in machines),
            WITHIN_S,
        )
        await force(swarm)
        for machine in machines[1:]:
            await back_as_worker(swarm, machine)

        world.kill(swarm.third)
        for machine in machines:
            machine.host.clock.jump(180 * 24 * 3600.0)
        world.revive(swarm.third)
        assert await world.until(
            lambda: (
                swarm.third.daemon is not None
                and swarm.third.daemon.standing().error.startswith(HAS_EXPIRED)
            ),
            60,
        )

    swarm.loop.run_until_complete(story())


@pytest.mark.slow
def test_a_manager_whose_certificate_expired_answers_info_doctor_and_backup(swarm: Swarm) -> None:
    """`swarmd recover` reads `/info` first, and leaving would delete the swarm."""

    async def story() -> None:
        await swarm.of_managers()
        await asyncio.sleep(5)
        for machine in swarm.world.machines:
            swarm.world.kill(machine)
            machine.host.clock.jump(180 * 24 * 3600.0)
        swarm.world.revive(swarm.first)
        await asyncio.sleep(60)
        daemon = swarm.first.daemon
        assert daemon is not None
        with pytest.raises(NotManagerError, match=r"have expired.*swarmd recover") as refusal:
            daemon.require_manager()
        assert SwarmInfo(daemon).section()["Error"] == str(refusal.value)
        assert (await daemon.backup()).slices
        answer = await Doctor(daemon, X509Crypto()).examine(
            Request(method="GET", target="/", version=API)
        )
        texts = [finding["Text"] for finding in json.loads(answer.body)["Findings"]]
        assert str(refusal.value) in texts
        assert not [text for text in texts if "2377" in text]

    swarm.loop.run_until_complete(story())


def test_a_manager_that_restarted_without_a_majority_leaves_only_by_force(swarm: Swarm) -> None:
    """Its store is empty, but its log may be the last copy of the swarm."""

    async def story() -> None:
        await swarm.of_managers()
        for machine in swarm.world.machines:
            swarm.world.kill(machine, power=True)
        swarm.world.revive(swarm.first)
        await asyncio.sleep(10)
        daemon = swarm.first.daemon
        assert daemon is not None
        with pytest.raises(UnavailableError, match="--force-new-cluster"):
            await ask(daemon, "swarm_leave", body={})
        await ask(daemon, "swarm_leave", {"force": "1"}, {})
        assert daemon.standing().state == "inactive"

    swarm.loop.run_until_complete(story())


def test_info_warns_while_a_manager_has_no_leader(swarm: Swarm) -> None:
    def warns() -> bool:
        assert swarm.first.daemon is not None
        return NO_LEADER_WARNING in str(SwarmInfo(swarm.first.daemon).section().get("Warnings"))

    async def story() -> None:
        world = swarm.world
        await swarm.of_managers()
        assert not warns()
        world.kill(swarm.second)
        world.kill(swarm.third)
        assert await world.until(warns, 5)
        world.kill(swarm.first)
        world.revive(swarm.first)
        assert await world.until(warns, 5)
        world.revive(swarm.second)
        assert await world.until(lambda: not warns(), WITHIN_S)

    swarm.loop.run_until_complete(story())


def test_the_second_of_two_inits_at_once_is_refused_and_recovers_nothing(swarm: Swarm) -> None:
    """It would report success, and drop its settings, such as --autolock."""
    daemon = swarm.second.daemon
    outcomes = []
    assert daemon is not None

    async def init() -> None:
        try:
            outcomes.append(await daemon.init(INIT))
        except UnavailableError as error:
            outcomes.append(str(error))

    async def story() -> None:
        async with asyncio.TaskGroup() as group:
            for _ in range(2):
                group.create_task(init())
        assert set(outcomes) == {daemon.own_id(), IN_SWARM}
        assert daemon.view().cluster.begun_at == 0

    swarm.loop.run_until_complete(story())


async def _removed_and_back(swarm: Swarm, role: Role) -> Daemon:
    """The third host was lost and removed, and runs again."""
    await swarm.join(swarm.second, Role.MANAGER)
    await swarm.join(swarm.third, role)
    await asyncio.sleep(5)
    world = swarm.world
    lost = swarm.node(swarm.third).id
    world.kill(swarm.third)
    await swarm.give(swarm.third, Role.WORKER)
    assert await world.until(lambda: swarm.node(swarm.third).member is None, WITHIN_S)
    assert swarm.first.daemon is not None
    await remove(swarm.first.daemon, lost)
    world.revive(swarm.third)
    await asyncio.sleep(15)
    assert swarm.third.daemon is not None
    return swarm.third.daemon


@pytest.mark.slow
@pytest.mark.parametrize("role", [Role.WORKER, Role.MANAGER])
def test_a_removed_node_that_comes_back_says_so_and_can_join_again(
    swarm: Swarm, role: Role
) -> None:
    async def story() -> None:
        daemon = await _removed_and_back(swarm, role)
        section = SwarmInfo(daemon).section()
        assert (section["LocalNodeState"], section["Error"]) == ("error", IS_REMOVED)
        assert NO_LEADER_WARNING not in str(section)
        assert not any(node.is_leaderless for node in await daemon.examine(is_local=False))
        with pytest.raises(
            NotManagerError, match=r"was removed from the swarm.*volumes and folders stay"
        ):
            daemon.require_manager()
        await daemon.leave()
        await swarm.join(swarm.third, role)
        assert daemon.standing().state == "active"

    swarm.loop.run_until_complete(story())


@pytest.mark.slow
def test_a_removed_manager_recovers_the_swarm_only_once_the_others_are_lost(swarm: Swarm) -> None:
    async def story() -> None:
        daemon = await _removed_and_back(swarm, Role.MANAGER)
        for _ in range(5):
            with pytest.raises(BadRequestError, match="was removed from the swarm"):
                await daemon.init(FORCE)
            await asyncio.sleep(30)
        swarm.world.kill(swarm.first)
        swarm.world.kill(swarm.second)
        await asyncio.sleep(150)
        await daemon.init(FORCE)
        assert daemon.is_leader()
        assert not daemon.standing().error

    swarm.loop.run_until_complete(story())
