"""Who is admitted, in which role, and who gets another certificate."""

import asyncio
import contextlib
from collections.abc import Sequence

import msgspec
import pytest

from swarmd.api.writes.node import readmit
from swarmd.ca.former import is_former_manager, with_demoted
from swarmd.ca.issue import BACK_DATE
from swarmd.ca.tokens import join_token
from swarmd.daemon.daemon import Daemon
from swarmd.errors import (
    InvalidArgumentError,
    NotFoundError,
    NotPermittedError,
    SwarmError,
    UnavailableError,
)
from swarmd.manager.ca_server import Authority, Issued, JoinCall, RenewCall
from swarmd.model.cluster import HOUR, CAConfig
from swarmd.model.ids import RequestID
from swarmd.model.node import Availability, Role
from swarmd.model.spec import SECOND
from swarmd.ports import Peer, Timestamp
from swarmd.store.entry import FEATURE_LEVEL, Change, PutCluster, PutNode
from swarmd.store.sequencer import Write
from swarmd.store.view import View
from swarmd.wire.packed import pack, unpack
from tests.unit.daemon.scene import INIT, Scene

NOBODY = Peer(host="10.77.0.99")


class Desk:
    """The CA's calls on the leader of a swarm of one."""

    def __init__(self, daemon: Daemon) -> None:
        assert daemon.node is not None
        manager = daemon.node.manager
        cluster = daemon.view().cluster
        assert manager is not None
        assert cluster is not None
        self.daemon = daemon
        self.authority = manager.authority
        secrets = cluster.join_secrets
        root = cluster.root_certificate
        self.tokens = {
            Role.MANAGER: join_token(root, secrets.manager),
            Role.WORKER: join_token(root, secrets.worker),
        }
        self.crypto = daemon._ports.crypto
        #: set when another role was decided, which is then on its way into the log
        self.is_decided = asyncio.Event()

    async def join(self, token: str, request: str) -> Issued:
        call = JoinCall(
            token=token,
            request=request,
            availability=Availability.DRAIN,
            feature_level=FEATURE_LEVEL,
        )
        return unpack(await self.authority.join(NOBODY, pack(call)), Issued)

    async def renew(self, node_id: str) -> Issued:
        request, _ = self.crypto.new_request()
        peer = Peer(node_id=node_id)
        return unpack(await self.authority.renew(peer, pack(RenewCall(request=request))), Issued)

    async def give_role(self, node_id: str, role: Role) -> None:
        def decide(view: View, _: Timestamp) -> Sequence[Change]:
            node = view.node(node_id)
            assert node is not None
            self.is_decided.set()
            spec = msgspec.structs.replace(node.spec, role=role)
            return [PutNode(record=msgspec.structs.replace(node, spec=spec, role=role))]

        await self.daemon.write(Write(request_id=RequestID(""), principal="test", decide=decide))


async def desk(scene: Scene) -> Desk:
    """Of a swarm that was just founded."""
    daemon = await scene.up()
    await daemon.init(INIT)
    return Desk(daemon)


@pytest.mark.parametrize("role", [Role.MANAGER, Role.WORKER])
def test_a_node_is_admitted_in_the_role_of_its_token_and_a_second_time_as_itself(
    scene: Scene, role: Role
) -> None:
    """The answer to its first request was lost."""

    async def story() -> None:
        ca = await desk(scene)
        request, _ = ca.crypto.new_request()
        first = await ca.join(ca.tokens[role], request)
        again = await ca.join(ca.tokens[role], request)
        assert (first.role, again.node_id) == (role, first.node_id)
        facts = ca.crypto.facts(again.certificate)
        assert (facts.node_id, facts.organizational_unit) == (first.node_id, f"swarm-{role.value}")
        node = ca.daemon.view().node(first.node_id)
        assert node is not None
        assert (node.role, node.spec.availability) == (role, Availability.DRAIN)
        assert node.certificate_serial == facts.serial
        assert len(ca.daemon.view().nodes()) == 2

    scene.run(story())


def test_a_token_that_was_rotated_away_admits_nobody(scene: Scene) -> None:
    async def story() -> None:
        ca = await desk(scene)
        request, _ = ca.crypto.new_request()
        with pytest.raises(InvalidArgumentError, match="A valid join token is necessary"):
            await ca.join(ca.tokens[Role.WORKER][:-25] + "0" * 25, request)
        assert len(ca.daemon.view().nodes()) == 1

    scene.run(story())


def test_of_two_calls_with_one_expired_certificate_a_readmission_serves_one(scene: Scene) -> None:
    async def story() -> None:
        ca = await desk(scene)
        issued = await ca.join(ca.tokens[Role.WORKER], ca.crypto.new_request()[0])
        peer = Peer(
            node_id=issued.node_id, role="worker", cluster_id=issued.cluster_id, expires_at=1
        )
        call = pack(RenewCall(request=ca.crypto.new_request()[0]))
        with pytest.raises(NotPermittedError, match="has expired"):
            await ca.authority.renew(peer, call)
        write = Write(request_id=RequestID(""), principal="root", decide=readmit(issued.node_id))
        await ca.authority._store.write(write)
        answers = []

        async def renew() -> None:
            with contextlib.suppress(NotPermittedError):
                answers.append(await ca.authority.renew(peer, call))

        async with asyncio.TaskGroup() as group:
            for _ in range(2):
                group.create_task(renew())
        assert len(answers) == 1

    scene.run(story())


def test_a_renewal_is_how_a_promotion_shows(scene: Scene) -> None:
    async def story() -> None:
        ca = await desk(scene)
        request, _ = ca.crypto.new_request()
        node_id = (await ca.join(ca.tokens[Role.WORKER], request)).node_id
        await ca.give_role(node_id, Role.MANAGER)
        issued = await ca.renew(node_id)
        assert issued.role is Role.MANAGER
        assert ca.crypto.facts(issued.certificate).organizational_unit == "swarm-manager"
        with pytest.raises(NotFoundError):
            await ca.renew("nobody")

    scene.run(story())


def test_no_certificate_outlives_a_demotion_that_came_while_it_was_made(scene: Scene) -> None:
    """The demotion was on its way into the log."""

    async def story() -> None:
        ca = await desk(scene)
        request, _ = ca.crypto.new_request()
        node_id = (await ca.join(ca.tokens[Role.MANAGER], request)).node_id
        async with asyncio.TaskGroup() as group:
            group.create_task(ca.give_role(node_id, Role.WORKER))
            await ca.is_decided.wait()
            refusal = await _refusal(ca, node_id)
        assert refusal == "the node's role has changed meanwhile: ask again"
        assert (await ca.renew(node_id)).role is Role.WORKER

    scene.run(story())


def test_the_end_of_a_certificate_that_lives_longer_than_later_ones_is_kept(scene: Scene) -> None:
    """Else a removed node would be forgotten while it still has one that is valid."""

    async def story() -> None:
        ca = await desk(scene)
        request, _ = ca.crypto.new_request()
        first = await ca.join(ca.tokens[Role.WORKER], request)
        longest = ca.crypto.facts(first.certificate).not_after

        def shorten(view: View, _: Timestamp) -> Sequence[Change]:
            assert view.cluster is not None
            spec = msgspec.structs.replace(
                view.cluster.spec, ca_config=CAConfig(node_cert_expiry=HOUR)
            )
            return [PutCluster(record=msgspec.structs.replace(view.cluster, spec=spec))]

        await ca.daemon.write(Write(request_id=RequestID(""), principal="test", decide=shorten))
        renewed = await ca.renew(first.node_id)
        assert ca.crypto.facts(renewed.certificate).not_after < longest
        node = ca.daemon.view().node(first.node_id)
        assert node is not None
        assert node.certificate_expires_at == longest

    scene.run(story())


def test_a_demoted_manager_that_repeats_its_join_is_admitted_as_a_worker(scene: Scene) -> None:
    """Its old request and the managers' token would make it a manager that no record knows."""

    async def story() -> None:
        ca = await desk(scene)
        request, _ = ca.crypto.new_request()
        node_id = (await ca.join(ca.tokens[Role.MANAGER], request)).node_id
        await ca.give_role(node_id, Role.WORKER)
        assert (await ca.join(ca.tokens[Role.MANAGER], request)).role is Role.WORKER

    scene.run(story())


def test_a_manager_promoted_in_the_second_of_its_demotion_gets_a_certificate_that_counts(
    scene: Scene,
) -> None:
    """Certificates are dated to the second."""

    async def story() -> None:
        ca = await desk(scene)
        request, _ = ca.crypto.new_request()
        node_id = (await ca.join(ca.tokens[Role.MANAGER], request)).node_id

        def demote(view: View, now: Timestamp) -> Sequence[Change]:
            node = view.node(node_id)
            assert node is not None
            assert view.cluster is not None
            return [PutCluster(record=with_demoted(view.cluster, node, now))]

        await ca.daemon.write(Write(request_id=RequestID(""), principal="test", decide=demote))
        facts = ca.crypto.facts((await ca.renew(node_id)).certificate)
        cluster = ca.daemon.view().cluster
        assert cluster is not None
        issued = facts.not_before // SECOND * SECOND + BACK_DATE
        assert not is_former_manager(node_id, issued, cluster.demoted)

    scene.run(story())


async def _refusal(ca: Desk, node_id: str) -> str:
    try:
        await ca.renew(node_id)
    except SwarmError as error:
        return str(error)
    return ""


def test_a_follower_passes_a_join_on_and_renews_nothing(scene: Scene) -> None:
    """It has no say in who is admitted; renewals go to the leader by themselves."""

    async def story() -> None:
        ca = await desk(scene)
        asked: list[tuple[str, bytes]] = []

        async def to_leader(method: str, payload: bytes) -> bytes:
            asked.append((method, payload))
            return b"its answer"

        store = ca.authority._store
        follower = Authority(store, ca.crypto, ca.authority._signer, to_leader, lambda: False)
        call = pack(JoinCall(token="token", request="request", feature_level=FEATURE_LEVEL))
        assert await follower.join(NOBODY, call) == b"its answer"
        assert asked == [("ca.join", call)]
        with pytest.raises(UnavailableError):
            await follower.renew(Peer(node_id="n"), b"")

    scene.run(story())


def test_the_workers_token_gets_nothing_of_a_manager_with_that_managers_request(
    scene: Scene,
) -> None:
    """A request is no secret, and the answer to a manager holds the unlock key."""

    async def story() -> None:
        ca = await desk(scene)
        request, _ = ca.crypto.new_request()
        await ca.join(ca.tokens[Role.MANAGER], request)
        assert (await ca.join(ca.tokens[Role.WORKER], request)).role is Role.WORKER

    scene.run(story())
