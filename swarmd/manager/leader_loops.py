"""The loops that only the leader runs.

A new `LeaderLoops` is created each time this manager becomes the leader, and is cancelled when it
loses the lead.  Most loops start at once.  Those of optional features start only when the swarm
first uses the feature.
"""

import asyncio
from collections.abc import Sequence
from typing import Protocol

from swarmd.api.writes.saves import advance_saves
from swarmd.autoscale.loop import Autoscaler
from swarmd.dispatcher.control.loop import ControlLoop
from swarmd.dispatcher.server import Dispatcher, DispatcherPorts
from swarmd.health.notify.loop import Notifications
from swarmd.health.survey import Survey
from swarmd.images.pre_pull import PrePulls
from swarmd.images.renewal import Renewal
from swarmd.lib.bell import Bell
from swarmd.manager.announce_leader import LeaderAnnouncer
from swarmd.manager.atomic_deployments import AtomicDeployments
from swarmd.manager.canary_verdicts import CanaryVerdicts
from swarmd.manager.encryption_switch import complete_switches
from swarmd.manager.gossip_keys import GossipKeys
from swarmd.manager.hooks import RoleWatcherHooks
from swarmd.manager.lazy_loops import list_needed_loops, make_lazy_loops
from swarmd.manager.raft_membership import Membership
from swarmd.manager.release_verdicts import ReleaseVerdicts
from swarmd.manager.root_rotation import RootRotation
from swarmd.manager.stack_cleanup import clean_up
from swarmd.manager.witness import give_lead_away
from swarmd.ports.bundle import Ports
from swarmd.raft.member import RaftDriver
from swarmd.routes.feed import RouteFeed
from swarmd.routes.monitor import TrafficMonitor
from swarmd.routes.ordering import Ordering
from swarmd.store.apply import Touched
from swarmd.store.entry import Kind
from swarmd.store.store import Store
from swarmd.store.view import Contact
from swarmd.volumes.loop import Operations


class _OnDemand(Protocol):
    """A loop that starts only once the swarm uses its feature."""

    @property
    def is_needed(self) -> bool: ...

    async def run(self) -> None: ...


class LeaderLoops:
    """The loops that run during one term in which this manager is the leader."""

    def __init__(
        self, store: Store, raft: RaftDriver, ports: Ports, term: int, node: RoleWatcherHooks
    ) -> None:
        self.term = term
        effects = DispatcherPorts(clock=ports.clock, random=ports.random, crypto=ports.crypto)
        self.dispatcher = Dispatcher(store, effects, term, node.witness)
        self._control = ControlLoop(store, self.dispatcher.is_silent)
        self.dispatcher.on_heard = self._control.heard
        self.fork_work = self._control.fork_work
        self._deployments = AtomicDeployments(store, self.dispatcher.is_silent)
        self._usage = node.usage
        self._keep_built = node.keep_built
        self._store = store
        self._raft = raft
        self._membership = Membership(store, raft)
        self._gossip_keys = GossipKeys(store, ports.random)
        self._root_rotation = RootRotation(store, ports.random, ports.crypto)
        self.announcer = LeaderAnnouncer(store, self.dispatcher.has_session, node.announce)
        self.autoscaling = Autoscaler(store, node.usage, ports.prometheus)
        self.pre_pulls = PrePulls(store, node.pull_on, ports.crypto, self.fork_work)
        self._login_renewal = Renewal(store, ports)
        contact = Contact(store.now(), self.dispatcher.is_silent)
        self._lazy = make_lazy_loops(store, ports, contact, node.volumes, node)
        self.operations = Operations(store, ports.crypto, contact, advance_saves)
        #: signalled when a loop that has not started may have work
        self._demand_wakeup = Bell()
        self.routes = RouteFeed(store, ports.crypto, self._demand_wakeup.ring)
        self.traffic = TrafficMonitor(store, self.routes, node.proxies)
        self._canary_verdicts = CanaryVerdicts(store, node.samples, self.traffic.windows)
        self._release_verdicts = ReleaseVerdicts(store, self.traffic.windows)
        self._certificate_orders = Ordering(
            store, ports, self.routes.take_certificates, self._demand_wakeup.ring
        )
        self.survey = Survey(
            store,
            raft,
            node.usage,
            ports.crypto,
            node.writers,
            reports=self.dispatcher.reports,
            traffic=self.traffic,
        )
        self._notifications = Notifications(store, self.survey, ports, self.dispatcher.logs.read)
        self._supervise = ports.supervise

    async def run(self) -> None:
        """Run the leader's loops until cancelled, restarting any that fails."""
        logins = self._store.ringing(Kind.LOGIN, self._demand_wakeup.ring)
        receivers = self._store.ringing(Kind.RECEIVER, self._demand_wakeup.ring)
        unwatch = self._store.watch(self._mark_needed)
        try:
            self._mark_needed(None)
            with self.routes.watching(), self._certificate_orders.watching(), logins, receivers:
                await self._run()
        finally:
            unwatch()

    def _mark_needed(self, touched: Sequence[Touched] | None) -> None:
        for name in list_needed_loops(self._store.glance(), touched):
            if not self._lazy[name].is_needed:
                self._lazy[name].is_needed = True
                self._demand_wakeup.ring()

    async def _run(self) -> None:
        async with asyncio.TaskGroup() as group:
            for name, run in (
                ("control", self._control.run),
                ("usage for placement", lambda: self._control.measure(self._usage)),
                ("dispatcher", self.dispatcher.run),
                ("membership", self._membership.run),
                ("witness", lambda: give_lead_away(self._store, self._raft)),
                ("gossip keys", self._gossip_keys.run),
                ("encryption", lambda: complete_switches(self._store)),
                ("root rotation", self._root_rotation.run),
                ("stack cleanup", lambda: clean_up(self._store)),
                ("atomic deployments", self._deployments.run),
                ("verdicts on canaries", self._canary_verdicts.run),
                ("verdicts on releases", self._release_verdicts.run),
                ("summons", self.announcer.run),
                ("autoscaling", self.autoscaling.run),
                ("pre-pulls", self.pre_pulls.run),
                ("built images", lambda: self._keep_built(self._store)),
                ("operations on volumes", self.operations.run),
            ):
                group.create_task(self._supervise(name, run))
            await self._start_when_needed(group)

    async def _start_when_needed(self, group: asyncio.TaskGroup) -> None:
        """Start each optional loop as soon as it has work.  In most swarms, most never start."""
        idle: dict[str, _OnDemand] = {
            "certificates": self._certificate_orders,
            "registry logins": self._login_renewal,
            **self._lazy,
            "traffic of routes": self.traffic,
            "notifications": self._notifications,
        }
        self._demand_wakeup.ring()
        while idle:
            await self._demand_wakeup.wait()
            for name in [name for name, loop in idle.items() if loop.is_needed]:
                group.create_task(self._supervise(name, idle.pop(name).run))
