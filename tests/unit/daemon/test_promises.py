"""Promises of docs/reference/security.md that take a whole swarm."""

import asyncio
import base64

import pytest

from swarmd.daemon.logs import JsonFormatter
from swarmd.errors import InvalidArgumentError, NotPermittedError, SwarmError
from swarmd.manager.gossip_keys import due_at
from swarmd.model.cluster import HOUR
from swarmd.model.node import NodeDescription, Role
from swarmd.model.usage import Current, Load
from swarmd.peers import methods
from swarmd.wire.packed import pack
from swarmd.wire.swarm import JoinRequest
from tests.unit.daemon.asking import ask, inspected, lock, remove, rotate
from tests.unit.daemon.swarm import Swarm
from tests.unit.peers.helpers.methods import certificate_of, node_of

SPREAD_S = 5.0


@pytest.fixture
def quick_rotations(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("swarmd.manager.gossip_keys.SPREAD_S", SPREAD_S)


@pytest.mark.slow
def test_the_debug_log_holds_no_token_key_or_secret(
    swarm: Swarm, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level("DEBUG")

    async def story() -> None:
        leader = swarm.first.daemon
        tokens = (await inspected(leader))["JoinTokens"]
        address = node_of(swarm.first).identity.advertise_address
        mistyped = JoinRequest(remote_addrs=(address,), join_token=tokens["Worker"][:-5] + "00000")
        with pytest.raises(SwarmError):
            await swarm.second.daemon.join(mistyped)
        await swarm.join(swarm.second, Role.WORKER)
        await swarm.join(swarm.third, Role.MANAGER)
        hidden = [token[-25:-5] for token in tokens.values()]
        hidden += [(await lock(leader))[-20:], leader.view().cluster.root_key]
        hidden += [node_of(machine).identity.key for machine in swarm.world.machines]
        data = base64.b64encode(b"open sesame").decode()
        assert (await ask(leader, "secret_create", body={"Name": "a", "Data": data})).status == 201
        hidden += ["open sesame", data]
        await rotate(leader)
        await asyncio.sleep(20)
        logged = "".join(map(JsonFormatter().format, caplog.records))
        assert swarm.node(swarm.third).id in logged
        assert [text for text in hidden if text in logged] == []

    swarm.loop.run_until_complete(story())


def test_a_worker_cannot_claim_an_address_inside_a_network(swarm: Swarm) -> None:
    async def story() -> None:
        await swarm.join(swarm.second, Role.WORKER)
        (ingress,) = swarm.first.daemon.view().networks().values()
        claim = NodeDescription(data_path_address=ingress.subnets[0].gateway)
        node = node_of(swarm.second)
        with pytest.raises(InvalidArgumentError, match="is inside network ingress"):
            await node.links.call(
                node.manager_picker.leader, methods.DESCRIBE, pack(claim), timeout_s=5
            )

    swarm.loop.run_until_complete(story())


def test_a_worker_answers_another_worker_only_about_stopped_tasks_and_offered_images(
    swarm: Swarm,
) -> None:
    """Workers do not hear of removals, so a removed worker may make the same calls."""

    def is_answered(method: str) -> bool:
        node = node_of(swarm.second)
        try:
            node.trust.permit(method, certificate_of(swarm.third))
        except NotPermittedError:
            return False
        return method == methods.VISIT or node._find_handler(method) is not None

    async def story() -> None:
        await swarm.join(swarm.second, Role.WORKER)
        await swarm.join(swarm.third, Role.WORKER)
        assert list(filter(is_answered, methods.RULES)) == [
            methods.SEND_IMAGE,
            methods.SEND_LAYERS,
            methods.RELAY_FLOATING,  # only for the candidates in the leader's plan
            methods.FLOATING_STANDING,  # likewise
            methods.WITHDRAWN,
            methods.OPEN_REQUESTS,
        ]

    swarm.loop.run_until_complete(story())


def test_a_manager_keeps_no_usage_of_services_that_do_not_exist(swarm: Swarm) -> None:
    async def story() -> None:
        await swarm.join(swarm.second, Role.WORKER)
        await asyncio.sleep(2)
        node_of(swarm.second).sampler.recorder.current = Current(cores=7, services={"x": Load()})
        found = await node_of(swarm.first).collector.current(swarm.first.daemon.view())
        assert found[swarm.node(swarm.second).id] == Current(cores=7)

    swarm.loop.run_until_complete(story())


@pytest.mark.slow
@pytest.mark.usefixtures("quick_rotations")
@pytest.mark.parametrize("cause", ["removal", "new root"])
def test_revoking_access_replaces_all_gossip_keys(swarm: Swarm, cause: str) -> None:
    async def story() -> None:
        await swarm.join(swarm.second, Role.WORKER)
        await swarm.join(swarm.third, Role.WORKER)
        await asyncio.sleep(3)
        leader = swarm.first.daemon
        worker = node_of(swarm.second)
        leaked = set(worker.identity.gossip_keys)
        await (remove(leader, swarm.node(swarm.third).id) if cause == "removal" else rotate(leader))
        assert not await swarm.world.until(
            lambda: swarm.first.node_id not in worker.gossip.alive(), 3 * SPREAD_S + 30
        )
        assert leaked.isdisjoint(worker.identity.gossip_keys)
        assert len(worker.gossip.alive()) == len(swarm.nodes())
        assert due_at(leader.view().cluster) > leader.view().time + 11 * HOUR

    swarm.loop.run_until_complete(story())


def test_a_description_changes_no_node_label_and_no_other_node(swarm: Swarm) -> None:
    async def story() -> None:
        await swarm.join(swarm.second, Role.WORKER)
        await asyncio.sleep(2)
        manager = swarm.node(swarm.first)
        before = swarm.node(swarm.second)
        node = node_of(swarm.second)
        claim = pack(manager.description)
        await node.links.call(node.manager_picker.leader, methods.DESCRIBE, claim, timeout_s=5)
        after = swarm.node(swarm.second)
        assert after.hostname == manager.hostname
        assert (after.id, after.role, after.spec) == (before.id, Role.WORKER, before.spec)
        assert swarm.node(swarm.first) == manager

    swarm.loop.run_until_complete(story())


@pytest.mark.usefixtures("quick_rotations")
def test_a_node_that_missed_the_new_gossip_keys_gets_them_in_its_session(swarm: Swarm) -> None:
    async def story() -> None:
        await swarm.join(swarm.second, Role.WORKER)
        await swarm.join(swarm.third, Role.WORKER)
        await asyncio.sleep(3)
        leader = swarm.first.daemon
        worker = node_of(swarm.second)
        swarm.cut_off(swarm.second)
        await remove(leader, swarm.node(swarm.third).id)
        await asyncio.sleep(4 * SPREAD_S)
        assert set(worker.identity.gossip_keys).isdisjoint(leader.view().cluster.gossip_keys)
        swarm.world.fabric.cut = set()
        assert await swarm.world.until(lambda: len(worker.gossip.alive()) == 2, 30)

    swarm.loop.run_until_complete(story())
