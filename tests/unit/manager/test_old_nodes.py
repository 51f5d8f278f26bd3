"""A swarm from before 0.6.0 comes up once all its hosts are upgraded, and never mixed.

An old host is today's daemon, which reports an old level and does not know the calls of 0.6.0.
"""

import asyncio

import pytest
from msgspec.structs import replace

from swarmd.ca.crypto import X509Crypto
from swarmd.errors import NotManagerError, NotPermittedError, PreconditionError
from swarmd.manager import raft_membership
from swarmd.manager.ca_server import JoinCall
from swarmd.manager.manager import Manager
from swarmd.manager.old_nodes import WAIT_S, OldNodes
from swarmd.manager.raft_join import EnlistCall
from swarmd.manager.role_watcher import RoleWatcher
from swarmd.model.features import OLDEST_LEVEL, WAY_UP
from swarmd.model.ids import RequestID
from swarmd.model.node import NodeState, Role
from swarmd.net.rpc import Error, raised_by
from swarmd.node.node import Node
from swarmd.peers import methods
from swarmd.peers.trust import Trust
from swarmd.ports import Peer
from swarmd.store.entry import FEATURE_LEVEL, PutCluster, PutNode
from swarmd.store.sequencer import Write
from swarmd.wire.packed import pack
from tests.unit.daemon.swarm import WITHIN_S, Swarm

pytestmark = pytest.mark.slow

OLD = OLDEST_LEVEL - 1


class Hosts:
    """The hosts of a swarm, each with the level of the version that is installed on it."""

    def __init__(self, swarm: Swarm, patch: pytest.MonkeyPatch) -> None:
        self.swarm = swarm
        self.world = swarm.world
        self.levels = {}
        self.exits = []
        self._patch = patch
        self.world.trace.listener = lambda _now, parts: (
            parts[0] == "ended" and self.exits.append(parts[2])
        )
        self._imitate_versions()

    def _level_at(self, identity):
        return self.levels.get(identity.host, FEATURE_LEVEL)

    def _wrap(self, owner, name, wrapper):
        real = getattr(owner, name)
        self._patch.setattr(owner, name, lambda own, *args: wrapper(real, own, *args))

    def _imitate_versions(self):
        def permit(real, trust, method, peer):
            if method == methods.FLOATING_STANDING and self._level_at(trust._identity()) == OLD:
                raise raised_by(
                    Error(0, "NotPermittedError", f"nobody may call {method}", {})
                )  # as 0.1
            real(trust, method, peer)

        def facts(real, node):
            return replace(real(node), feature_level=self._level_at(node.identity))

        def enlist(real, watcher, manager, call):
            level = self._level_at(watcher._identity())
            return real(watcher, manager, replace(call, feature_level=level))

        def take_up(real, nodes, term):
            return asyncio.sleep(0, True) if self._is_former(nodes) else real(nodes, term)

        def admit(real, nodes, node_id, level):
            if not self._is_former(nodes):
                real(nodes, node_id, level)

        def may_be_too_old(real, manager, node_id):
            return self._level_at(manager._identity) == FEATURE_LEVEL and real(manager, node_id)

        self._wrap(Trust, "permit", permit)
        self._wrap(Node, "_facts", facts)
        self._wrap(RoleWatcher, "_ask_to_enlist", enlist)
        self._wrap(OldNodes, "take_up", take_up)
        self._wrap(OldNodes, "admit", admit)
        self._wrap(Manager, "_may_be_too_old", may_be_too_old)

    def _is_former(self, nodes):
        return any(
            machine.manager and machine.manager.old_nodes is nodes
            for machine in self.world.machines
            if machine.host.address in self.levels
        )

    async def form(self, role, *levels, down=None):
        """Form a swarm whose hosts have these levels, and stop all daemons."""
        for machine in self.world.machines[1:]:
            if not machine.node_id:
                await self.swarm.join(machine, role)
        await asyncio.sleep(10)
        if down:
            self.world.kill(down)
            await asyncio.sleep(60)
        self.levels = {
            m.host.address: level for m, level in zip(self.world.machines, levels, strict=True)
        }
        puts = []
        for node in self.swarm.nodes():
            level = self.levels[node.status.addr]
            member = node.member and replace(node.member, feature_level=level)
            description = replace(node.description, feature_level=level)
            puts.append(PutNode(record=replace(node, member=member, description=description)))
        level = min(put.record.member.feature_level for put in puts if put.record.member)
        daemon = self.swarm.first.daemon
        puts.append(PutCluster(record=replace(daemon.view().cluster, feature_level=level)))
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(raft_membership, "roles", lambda *_: None)
            patch.setattr(RoleWatcher, "_ask_to_enlist", lambda *_: asyncio.sleep(0))
            await daemon.write(
                Write(request_id=RequestID(""), principal="test", decide=lambda *_: puts)
            )
            await asyncio.sleep(2)
            for machine in self.world.machines:
                self.world.kill(machine)

    def start(self, *machines, is_upgraded=True):
        for machine in machines:
            self.world.kill(machine)
            if is_upgraded:
                self.levels.pop(machine.host.address, None)
            self.world.start(machine)

    def read_level(self):
        cluster = self.swarm.first.manager and self.swarm.first.manager.store.view().cluster
        return cluster and cluster.feature_level

    def list_states(self):
        return [self.swarm.node(machine).status.state for machine in self.world.machines]

    async def await_whole(self):
        def is_whole():
            return self.read_level() == FEATURE_LEVEL and all(
                node.is_ready and node.feature_level == FEATURE_LEVEL for node in self.swarm.nodes()
            )

        assert await self.world.until(is_whole, WITHIN_S)
        assert {machine.daemon.standing().state for machine in self.world.machines} == {"active"}


@pytest.fixture
def hosts(swarm, monkeypatch):
    return Hosts(swarm, monkeypatch)


def test_the_only_manager_writes_nothing_while_a_worker_is_old(swarm, hosts):
    async def story():
        await hosts.form(Role.WORKER, OLD, OLD, OLD)
        hosts.start(swarm.second, is_upgraded=False)
        hosts.start(swarm.first, swarm.third)
        await asyncio.sleep(WITHIN_S)
        index = swarm.first.daemon.view().index
        await asyncio.sleep(WAIT_S / 5)
        standing = swarm.first.daemon.standing()
        assert standing.state == "error"
        assert f": {swarm.second.name}. " in standing.error
        with pytest.raises(NotManagerError, match=r"before 0\.6\.0.*all hosts at once"):
            swarm.first.daemon.require_manager()
        assert (swarm.first.daemon.view().index, hosts.read_level()) == (index, OLD)
        hosts.start(swarm.second)
        await hosts.await_whole()

    swarm.loop.run_until_complete(story())


def test_a_silent_node_is_given_up_and_refused_when_it_returns_old(
    swarm, hosts, caplog, monkeypatch
):
    async def story():
        await hosts.form(Role.MANAGER, OLD, OLD, OLD)
        hosts.start(swarm.first, swarm.second)
        await asyncio.sleep(50)
        assert hosts.read_level() == OLD
        assert hosts.list_states() == [NodeState.READY] * 3
        await asyncio.sleep(60)
        assert hosts.read_level() == OLDEST_LEVEL
        assert hosts.list_states()[2] is NodeState.DOWN

        with caplog.at_level("INFO", "swarmd.agent.session"):
            hosts.start(swarm.third, is_upgraded=False)
            await asyncio.sleep(WITHIN_S)
        assert any(WAY_UP in getattr(record, "reason", "") for record in caplog.records)
        assert hosts.list_states()[2] is NodeState.DOWN
        assert not swarm.third.manager.hears_leader()
        hosts.start(swarm.third)
        await hosts.await_whole()

    monkeypatch.setattr("swarmd.manager.old_nodes.WAIT_S", 60.0)
    swarm.loop.run_until_complete(story())


def test_an_old_node_that_was_down_does_not_prolong_the_wait(swarm, hosts, monkeypatch):
    async def story():
        await hosts.form(Role.WORKER, OLD, OLD, OLD, down=swarm.third)
        hosts.start(swarm.first)
        hosts.start(swarm.third, is_upgraded=False)
        await asyncio.sleep(120)
        assert hosts.read_level() >= OLDEST_LEVEL

    monkeypatch.setattr("swarmd.manager.old_nodes.WAIT_S", 60.0)
    swarm.loop.run_until_complete(story())


@pytest.mark.parametrize("role", list(Role))
def test_a_daemon_does_not_start_beside_an_old_manager(swarm, hosts, role):
    async def story():
        await hosts.form(role, OLD, OLD, OLD)
        hosts.start(swarm.first, swarm.second, is_upgraded=False)
        await asyncio.sleep(WITHIN_S)
        hosts.start(swarm.third)
        await asyncio.sleep(10)
        assert not swarm.third.node_id
        assert "takes no part" in hosts.exits[-1]
        hosts.start(swarm.first, swarm.second)
        await hosts.await_whole()

    swarm.loop.run_until_complete(story())


@pytest.mark.parametrize("role", list(Role))
def test_a_running_daemon_does_not_follow_an_old_manager_that_returns(swarm, hosts, role):
    async def story():
        await hosts.form(role, OLD, OLD, OLD)
        hosts.start(swarm.third)
        await asyncio.sleep(10)
        hosts.start(swarm.first, swarm.second, is_upgraded=False)
        await asyncio.sleep(2 * WITHIN_S)
        assert WAY_UP in swarm.third.daemon.standing().error
        assert swarm.third.daemon.node.session is None
        assert not (swarm.third.manager and swarm.third.manager.hears_leader())
        hosts.start(swarm.first, swarm.second)
        await hosts.await_whole()

    swarm.loop.run_until_complete(story())


def test_a_manager_leaves_the_lead_to_the_former_release_while_a_worker_is_old(swarm, hosts):
    async def story():
        await swarm.join(swarm.second, Role.MANAGER)
        await hosts.form(Role.WORKER, OLDEST_LEVEL, OLDEST_LEVEL, OLD)
        hosts.start(swarm.second, swarm.third, is_upgraded=False)
        hosts.start(swarm.first)
        await asyncio.sleep(WITHIN_S)
        assert swarm.second.manager.is_leader()
        await swarm.second.manager.raft.transfer()
        await asyncio.sleep(WITHIN_S)
        assert swarm.second.manager.is_leader()
        assert hosts.list_states() == [NodeState.READY] * 3

    swarm.loop.run_until_complete(story())


def test_no_host_joins_across_the_gap(swarm, hosts):
    async def story():
        manager = swarm.first.manager
        request, _key = X509Crypto().new_request()
        with pytest.raises(PreconditionError, match=r"upgrade it here.*all hosts at once"):
            await manager.authority.join(
                Peer(host="10.77.0.12"), pack(JoinCall(token="", request=request))
            )
        with pytest.raises(NotPermittedError, match=r"before 0\.6\.0.*all hosts at once"):
            await manager.enlist(
                swarm.first.node_id, EnlistCall(raft_id="r", address="", feature_level=OLD)
            )
        hosts.levels[swarm.first.host.address] = OLD
        with pytest.raises(NotPermittedError, match=r"before 0\.6\.0.*all hosts at once"):
            await swarm.join(swarm.second, Role.WORKER)
        assert len(swarm.nodes()) == 1
        assert not swarm.second.daemon.is_in_swarm

    swarm.loop.run_until_complete(story())
