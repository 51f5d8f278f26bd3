"""Another root certificate for a swarm that runs: nodes that are there, away, or leading."""

import asyncio

import pytest

from swarmd.ca.issue import facts_of_node
from swarmd.ca.tokens import join_token
from swarmd.errors import InvalidArgumentError
from swarmd.model.cluster import Cluster
from swarmd.model.node import Role
from swarmd.ports import Address, Credentials
from swarmd.sim.world import Machine
from swarmd.wire.swarm import JoinRequest
from tests.unit.daemon.asking import inspected, rotate
from tests.unit.daemon.swarm import WITHIN_S, Swarm


def cluster_of(machine: Machine) -> Cluster:
    assert machine.daemon is not None
    cluster = machine.daemon.view().cluster
    assert cluster is not None
    return cluster


def trusts_only(machine: Machine, root: str) -> bool:
    """As the node has it now."""
    node = machine.daemon.node if machine.daemon is not None else None
    return node is not None and node.identity.trusted == root


def is_over(swarm: Swarm, old: Cluster, by: Machine | None = None) -> bool:
    """All nodes have another root, and no other than that."""
    cluster = cluster_of(by or swarm.first)
    return (
        cluster.rotation is None
        and cluster.root_certificate != old.root_certificate
        and all(trusts_only(machine, cluster.root_certificate) for machine in swarm.world.live())
    )


def test_all_nodes_get_another_root_and_nothing_of_the_former_one_counts(swarm: Swarm) -> None:
    async def story() -> None:
        await swarm.join(swarm.second, Role.MANAGER)
        assert swarm.first.daemon is not None
        assert swarm.first.daemon.node is not None
        manager = swarm.first.daemon.node.manager
        assert manager is not None
        await asyncio.sleep(5)
        old = cluster_of(swarm.first)
        term = manager.raft.leading_term()
        before = await inspected(swarm.first.daemon)
        await rotate(swarm.first.daemon)
        during = await inspected(swarm.first.daemon)
        assert during["RootRotationInProgress"]
        assert during["TLSInfo"]["TrustRoot"] == before["TLSInfo"]["TrustRoot"]
        assert during["JoinTokens"] == before["JoinTokens"]
        assert during["TLSInfo"]["CertIssuerPublicKey"] != before["TLSInfo"]["CertIssuerPublicKey"]
        # Its token names the old root.
        await swarm.join(swarm.third, Role.WORKER)
        assert await swarm.world.until(lambda: is_over(swarm, old), WITHIN_S)
        assert manager.raft.leading_term() == term, "nobody has lost the leader"
        after = await inspected(swarm.first.daemon)
        assert not after["RootRotationInProgress"]
        assert after["TLSInfo"]["TrustRoot"] == cluster_of(swarm.first).root_certificate
        assert after["JoinTokens"]["Worker"] != before["JoinTokens"]["Worker"]

        await swarm.third.daemon.leave()  # type: ignore[union-attr]  # it runs
        for secrets in (old.join_secrets, cluster_of(swarm.first).join_secrets):
            token = join_token(old.root_certificate, secrets.worker)
            request = JoinRequest(remote_addrs=(swarm.first.host.address,), join_token=token)
            with pytest.raises(Exception, match="does not match fingerprint"):
                await swarm.third.daemon.join(request)  # type: ignore[union-attr]
        await swarm.join(swarm.third, Role.WORKER)

    swarm.loop.run_until_complete(story())


async def _comes_in(swarm: Swarm, stolen: Cluster) -> bool:
    """Whether a certificate that a thief makes with the root's key is taken."""
    ports = swarm.third.daemon._ports  # type: ignore[union-attr]  # it runs
    request, key = ports.crypto.new_request()
    facts = facts_of_node(swarm.node(swarm.second).id, Role.MANAGER, stolen, ports.clock.wall())
    forged = ports.crypto.issue(request, (stolen.root_certificate, stolen.root_key), facts)
    shown = Credentials(certificate=forged, key=key)
    try:
        connection = await ports.network.connect(Address(f"{swarm.first.host.address}:2377"), shown)
    except ConnectionError:
        return False
    connection.close()
    return True


def test_who_has_stolen_the_roots_key_is_shut_out_by_a_rotation(swarm: Swarm) -> None:
    async def story() -> None:
        await swarm.join(swarm.second, Role.MANAGER)
        await asyncio.sleep(5)
        stolen = cluster_of(swarm.first)
        assert await _comes_in(swarm, stolen)
        assert swarm.first.daemon is not None
        await rotate(swarm.first.daemon)
        assert await swarm.world.until(lambda: cluster_of(swarm.first).rotation is None, WITHIN_S)
        await asyncio.sleep(2)
        assert not await _comes_in(swarm, stolen)

    swarm.loop.run_until_complete(story())


@pytest.mark.slow
@pytest.mark.parametrize("role", [Role.WORKER, Role.MANAGER])
def test_a_node_that_is_away_is_waited_for_and_comes_back_in(swarm: Swarm, role: Role) -> None:
    async def story() -> None:
        for machine in (swarm.second, swarm.third):
            await swarm.join(machine, role)
        await asyncio.sleep(5)
        old = cluster_of(swarm.first)
        swarm.world.kill(swarm.third)
        assert swarm.first.daemon is not None
        await rotate(swarm.first.daemon)
        await asyncio.sleep(120)
        assert cluster_of(swarm.first).rotation is not None
        swarm.world.start(swarm.third)
        assert await swarm.world.until(lambda: is_over(swarm, old), WITHIN_S)

    swarm.loop.run_until_complete(story())


@pytest.mark.slow
@pytest.mark.parametrize("after_s", [0.0, 0.2, 0.5, 1.0, 2.0])
def test_another_leader_goes_on_with_a_rotation(swarm: Swarm, after_s: float) -> None:
    async def story() -> None:
        await swarm.of_managers()
        await asyncio.sleep(5)
        old = cluster_of(swarm.second)
        assert swarm.first.daemon is not None
        await rotate(swarm.first.daemon)
        await asyncio.sleep(after_s)
        swarm.world.kill(swarm.first)
        await asyncio.sleep(10)
        swarm.world.start(swarm.first)
        assert await swarm.world.until(lambda: swarm.first.is_up, WITHIN_S)
        assert await swarm.world.until(lambda: is_over(swarm, old, swarm.second), WITHIN_S)

    swarm.loop.run_until_complete(story())


def test_a_rotation_is_replaced_by_another_and_given_up(swarm: Swarm) -> None:
    async def story() -> None:
        await swarm.join(swarm.second, Role.MANAGER)
        await swarm.join(swarm.third, Role.WORKER)
        await asyncio.sleep(5)
        old = cluster_of(swarm.first)
        swarm.world.kill(swarm.third)
        assert swarm.first.daemon is not None
        await rotate(swarm.first.daemon)
        await asyncio.sleep(5)
        first = cluster_of(swarm.first).rotation
        await rotate(swarm.first.daemon)
        await asyncio.sleep(5)
        second = cluster_of(swarm.first).rotation
        assert first is not None
        assert second is not None
        assert first.certificate != second.certificate
        present = {"SigningCACert": old.root_certificate, "SigningCAKey": old.root_key}
        await rotate(swarm.first.daemon, **present)
        swarm.world.start(swarm.third)
        assert await swarm.world.until(
            lambda: all(trusts_only(m, old.root_certificate) for m in swarm.world.live()), WITHIN_S
        )
        assert cluster_of(swarm.first).rotation is None
        await asyncio.sleep(10)
        states = {node.status.state.value for node in swarm.nodes()}
        assert states == {"ready"}

    swarm.loop.run_until_complete(story())


def test_a_root_that_was_made_after_the_last_change_is_valid(
    swarm: Swarm, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def story() -> None:
        daemon = swarm.first.daemon
        assert daemon is not None
        await asyncio.sleep(10)
        crypto = daemon._ports.crypto
        made = daemon._ports.clock.wall()
        await asyncio.sleep(1)  # cluster time follows the clock, but not to the nanosecond
        assert daemon.view().time < made
        root = crypto.new_root("acme", made)

        def own_root(certificate: str, key: str, now: int) -> tuple[str, str]:
            if now < made:
                raise InvalidArgumentError("the CA certificate is not valid yet")
            return certificate, key

        monkeypatch.setattr(crypto, "own_root", own_root)
        await rotate(daemon, SigningCACert=root[0], SigningCAKey=root[1])
        assert await swarm.world.until(lambda: trusts_only(swarm.first, root[0]), WITHIN_S)

    swarm.loop.run_until_complete(story())


# ---- external CAs

URL = "https://ca.example/sign"


def _external(root: str, url: str = URL) -> dict[str, str]:
    return {"Protocol": "cfssl", "URL": url, "CACert": root}


async def _with_external_ca(swarm: Swarm) -> tuple[str, str]:
    """The swarm's root is one whose key an external CA has; (certificate, key) of it."""
    for machine in (swarm.second, swarm.third):
        await swarm.join(machine, Role.WORKER)
    await asyncio.sleep(5)
    daemon = swarm.first.daemon
    old = cluster_of(swarm.first)
    assert daemon is not None
    crypto = daemon._ports.crypto
    root = crypto.new_root("acme", daemon._ports.clock.wall())
    swarm.world.signers.cas[URL] = (root, crypto)
    await rotate(daemon, SigningCACert=root[0], ExternalCAs=[_external(root[0])])
    assert await swarm.world.until(lambda: is_over(swarm, old), WITHIN_S)
    return root


def test_an_external_ca_signs_for_all_nodes_and_the_swarm_has_no_key(swarm: Swarm) -> None:
    async def story() -> None:
        root = await _with_external_ca(swarm)
        cluster = cluster_of(swarm.first)
        assert (cluster.root_certificate, cluster.root_key) == (root[0], "")
        asked = len(swarm.world.signers.asked)
        assert asked >= 3
        await swarm.give(swarm.second, Role.MANAGER)
        assert await swarm.world.until(lambda: swarm.is_voter(swarm.node(swarm.second)), WITHIN_S)
        assert len(swarm.world.signers.asked) > asked

    swarm.loop.run_until_complete(story())


def test_a_swarm_leaves_its_external_ca_by_its_signature_or_with_its_key(swarm: Swarm) -> None:
    async def story() -> None:
        root = await _with_external_ca(swarm)
        daemon = swarm.first.daemon
        old = cluster_of(swarm.first)
        assert daemon is not None
        await rotate(daemon)
        assert await swarm.world.until(lambda: is_over(swarm, old), WITHIN_S)
        cluster = cluster_of(swarm.first)
        assert cluster.root_key
        assert cluster.root_certificate != root[0]

    swarm.loop.run_until_complete(story())


def test_no_setting_leaves_the_swarm_without_somebody_who_signs(swarm: Swarm) -> None:
    async def story() -> None:
        daemon = swarm.first.daemon
        assert daemon is not None
        crypto = daemon._ports.crypto
        root = crypto.new_root("acme", daemon._ports.clock.wall())
        words = "at least one valid, reachable external CA corresponding to the {} CA certificate"
        with pytest.raises(InvalidArgumentError, match=words.format("desired")):
            await rotate(daemon, SigningCACert=root[0])
        with pytest.raises(InvalidArgumentError, match=words.format("desired")):
            await rotate(daemon, SigningCACert=root[0], ExternalCAs=[_external(root[0])])
        root = await _with_external_ca(swarm)
        with pytest.raises(InvalidArgumentError, match=words.format("current")):
            await rotate(daemon, ExternalCAs=[])
        other = crypto.new_root("other", daemon._ports.clock.wall())
        swarm.world.signers.cas["https://other"] = (other, crypto)
        both = [_external(root[0]), _external(other[0], "https://other")]
        with pytest.raises(
            InvalidArgumentError, match="one external CA to a different external CA"
        ):
            await rotate(daemon, SigningCACert=other[0], ExternalCAs=both)
        # Who has its key needs no external CA.
        await rotate(daemon, SigningCACert=root[0], SigningCAKey=root[1], ExternalCAs=[])
        assert cluster_of(swarm.first).root_key == root[1]

    swarm.loop.run_until_complete(story())


def test_an_external_ca_that_has_not_the_roots_key_is_not_taken(swarm: Swarm) -> None:
    """Nobody could join any more."""

    async def story() -> None:
        daemon = swarm.first.daemon
        assert daemon is not None
        with pytest.raises(
            InvalidArgumentError, match="corresponding to the current CA certificate"
        ):
            await rotate(daemon, ExternalCAs=[_external("")])
        await swarm.join(swarm.second, Role.WORKER)

    swarm.loop.run_until_complete(story())
