"""Holders without VRRP, and a hoster that obeys the last call, under random faults.

Only the nodes' entrances are real, so a seed takes a fraction of the time of a simulated swarm.
"""

import asyncio
from itertools import pairwise
from random import Random
from types import SimpleNamespace

import pytest

from swarmd.entrance._claimant import Claim, Standing, choose_claimant
from swarmd.entrance.draining import Entrance
from swarmd.errors import UnavailableError
from swarmd.model.networking.floating import FloatingPlan
from swarmd.model.node import Availability
from swarmd.ports import Peer
from swarmd.ports.vrrp import Fitness
from swarmd.sim.fakes.chance import SimClock
from swarmd.sim.fakes.kernel import SimKernel
from swarmd.sim.fakes.net import Fabric
from swarmd.sim.fakes.vrrp import Router, Segment, SimVrrp
from swarmd.sim.host import Host, Process
from swarmd.sim.loop import SimLoop

ADDRESS = "192.0.2.10"
#: Enough for each of four programs to be tried in turn.
SOON_S = 25


class Proxy:
    """What an entrance uses of a `ProxyLoop`.  Like that, it knows nothing before a leader speaks."""

    is_answering = None
    is_draining = False

    def set_draining(self, *, is_draining):
        self.is_draining = is_draining


class Node:
    def __init__(self, site, number):
        self.site = site
        self.name = f"h{number}"
        self.host = Host(self.name, f"10.77.0.{10 + number}", SimClock(site.loop))
        self.router = site.segment.routers[self.name] = Router(self.host)
        self.router.is_blocked = True
        self.router.program_s = site.chance.choice((0.1, 0.5, 1.5))
        self.is_drained = False
        self.is_answering = True
        self.entrance = None
        self.proxy = Proxy()

    def start(self):
        site = self.site
        self.host.has_power = True
        process = self.host.process = Process(self.host)
        vrrp = SimVrrp(site.segment, self.name, lambda: process.is_alive)
        ports = SimpleNamespace(
            vrrp=vrrp,
            kernel=SimKernel(self.host.kernel, lambda: process.is_alive),
            check_vrrp_config=None,
            supervise=lambda _name, run: run(),
        )
        self.proxy = Proxy()
        grants = ("floating-program=/claim",)
        self.entrance = Entrance(
            ports, self.proxy, self.call_node, self.name, grants, call_host=self.call_host
        )
        self.entrance.start(SimpleNamespace(create_task=process.spawn), lambda: False)

    def kill(self, *, power):
        if self.entrance:
            self.host.process.kill()
        self.entrance = None
        if power:
            self.host.has_power = False
            self.router.end()

    def hear_leader(self):
        if self.entrance:
            self.proxy.is_answering = self.is_answering
            availability = Availability.DRAIN if self.is_drained else Availability.ACTIVE
            message = SimpleNamespace(availability=availability, floating=self.site.plan)
            self.entrance.on_session(message)

    async def call_node(self, node_id, method):
        return await self.call_host(self.site.plan.candidates[node_id], method)

    async def call_host(self, host, method):
        site = self.site
        (other,) = (node for node in site.nodes if node.host.address == host)
        await asyncio.sleep(site.fabric.latency())
        if not other.host.has_power or site.loop.now < site.lost_until.get((self, other), 0):
            await asyncio.Event().wait()
        if other.entrance is None:
            raise UnavailableError("connection refused")
        peer = Peer(node_id=self.name, host=self.host.address)
        return await other.entrance.handlers[method](peer, b"")

    @property
    def merit(self):
        """How well it would serve clients, as far as it can know: the higher, the better."""
        if self.proxy.is_answering is None:
            return 1
        if not self.proxy.is_answering:
            return 0
        return 2 if self.proxy.is_draining else 3


class Hoster(Segment):
    """Remembers to which host each call has led the address."""

    def __init__(self, fabric):
        self.calls = []
        super().__init__(fabric)

    @property
    def routed_to(self):
        return self.calls[-1]

    @routed_to.setter
    def routed_to(self, name):
        self.calls.append(name)


class Site:
    def __init__(self, seed):
        self.chance = Random(seed)
        self.loop = SimLoop(seed)
        self.fabric = Fabric(self.loop, self.chance, lambda *_: None)
        self.segment = Hoster(self.fabric)
        self.nodes = [Node(self, number) for number in range(self.chance.randint(2, 4))]
        candidates = {node.name: node.host.address for node in self.nodes}
        self.plan = FloatingPlan(address=ADDRESS, candidates=candidates, is_routed=True)
        self.has_leader = True
        #: until when one node's questions to another are lost
        self.lost_until = {}
        self.story = []

    def lead(self):
        if self.has_leader:
            for node in self.nodes:
                node.hear_leader()

    def cause_fault(self):
        chance = self.chance
        # Half of the faults hit the host that matters.
        routed = [node for node in self.nodes if node.name == self.segment.routed_to]
        node = chance.choice(chance.choice((routed, self.nodes)))
        fault = chance.choice(
            ("question", "answer", "cut", "death", "crash", "restart", "drain", "program", "proxy")
        )
        others = [other for other in self.nodes if other is not node]
        until = self.loop.now + chance.uniform(1, 8)
        match fault:
            case "question":
                self.lost_until[node, chance.choice(others)] = until
            case "answer":
                self.lost_until[chance.choice(others), node] = until
            case "cut":
                for other in others:
                    self.lost_until[node, other] = until
                    self.lost_until[other, node] = until
            case "death" | "crash" if node.entrance:
                node.kill(power=fault == "death")
            case "death" | "crash" | "restart":
                node.kill(power=False)
                node.start()
            case "drain":
                node.is_drained = not node.is_drained
            case "program":
                node.router.program_fails = not node.router.program_fails
            case "proxy":
                node.is_answering = not node.is_answering
        self.has_leader = chance.random() < 0.6
        self.story.append(f"{self.loop.now:.1f} s: {fault} {node.name}, leader {self.has_leader}")
        self.lead()

    async def tell(self):
        for node in self.nodes:
            node.start()
        self.lead()
        await asyncio.sleep(10)
        for _ in range(self.chance.choice((1, 2, 3, 5, 10))):
            await asyncio.sleep(self.chance.choice((1, 4, 10)) * self.chance.random())
            self.cause_fault()
        await asyncio.sleep(max((self.loop.now, *self.lost_until.values())) - self.loop.now)
        await asyncio.sleep(SOON_S)
        self.check_route()
        calls = self.segment.calls
        del calls[:-1]
        await asyncio.sleep(70)
        self.check_route()
        moves = sum(old != new for old, new in pairwise(calls))
        # A claimant may learn only at its next repetition that its program fails.
        may_move = self.segment.routers[calls[0]].program_fails
        assert moves <= int(may_move), (calls, self.story)
        # A claimant answers each attempt of a failing program.  Otherwise the pauses have grown.
        assert any(node.router.program_fails for node in self.nodes) or len(calls) <= 4, self.story

    def check_route(self):
        holders = [node for node in self.nodes if node.entrance and node.router.is_holder]
        able = [node.merit for node in holders if not node.router.program_fails]
        # Nothing is promised if no node that could serve clients can move the address.
        if best := max(able, default=0):
            fit = [node.name for node in holders if node.merit >= best]
            assert self.segment.routed_to in fit, self.story
        if holders and len(able) == len(holders):
            named = [node.name for node in holders if node.proxy.holds_address()]
            assert named == [self.segment.routed_to], self.story


@pytest.mark.parametrize("seed", range(100))
def test_soon_after_the_last_fault_the_address_stays_with_a_fit_living_host(seed):
    site = Site(seed)
    try:
        site.loop.run_until_complete(site.tell())
    finally:
        for node in site.nodes:
            node.kill(power=True)
        site.loop.run_until_complete(asyncio.sleep(1))
        site.loop.close()
    assert site.loop.unhandled == []


READY = Standing(fitness=Fitness.READY)
DRAINING = Standing(fitness=Fitness.DRAINING)
FAILING = Standing(fitness=Fitness.FAILING)
UNKNOWN = Standing()
CLAIMANT = Standing(fitness=Fitness.READY, is_claimant=True)
FAILED = Standing(fitness=Fitness.READY, has_failed=True)


@pytest.mark.parametrize(
    ("own", "rival", "is_chosen"),
    [
        (READY, READY, False),
        (CLAIMANT, READY, True),
        (DRAINING, UNKNOWN, True),
        (UNKNOWN, FAILING, True),
        (DRAINING, FAILED, True),
        (UNKNOWN, FAILED, True),
        (FAILING, FAILED, False),
        (FAILING, Standing(fitness=Fitness.FAILING, has_failed=True), True),
        (FAILED, DRAINING, True),
        (FAILED, CLAIMANT, False),
    ],
)
def test_the_fittest_is_chosen_and_a_rival_whose_program_fails_is_passed_over(
    own, rival, is_chosen
):
    assert (choose_claimant("a", own, {"b": rival}) == "a") == is_chosen


def list_runs(claim, rivals, seconds, *, has_succeeded=True):
    runs = []
    for now in seconds:
        claim.compare("z", claim.describe(ADDRESS, Fitness.READY), rivals, now)
        if claim.is_due(now):
            claim.end_run(now, has_succeeded=has_succeeded)
            runs.append(now)
    return runs


def test_the_pauses_double_after_a_rival_has_fallen_silent():
    claim = Claim(0)
    assert list_runs(claim, {"b": READY}, range(100)) == [0, 60]
    assert list_runs(claim, {}, range(100, 250)) == [100, 105, 110, 120, 140, 180, 240]


def test_holders_whose_programs_fail_share_the_rate_of_one():
    assert list_runs(Claim(0), {}, range(12), has_succeeded=False) == [0, 5, 10]
    rivals = {"a": FAILED, "b": FAILED}
    assert list_runs(Claim(0), rivals, range(40), has_succeeded=False) == [0, 15, 30]


def test_the_claimant_is_not_passed_over_for_one_failed_repetition():
    claim = Claim(0)
    list_runs(claim, {"b": READY}, range(60))
    for now, has_failed in ((60, False), (65, True)):
        assert list_runs(claim, {"b": READY}, [now], has_succeeded=False) == [now]
        assert claim.describe(ADDRESS, Fitness.READY).has_failed == has_failed
