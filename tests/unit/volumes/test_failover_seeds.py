"""Two of the lesser failures at a time, drawn from a seed.  Clients never reach two writers."""

import asyncio
import contextlib
import random
import re

import pytest

from swarmd.sim.fakes.kernel import SimKernel
from swarmd.sim.workloads.client import UnansweredError, answer
from tests.unit.volumes.helpers.lesser_failures import is_served, settle
from tests.unit.volumes.helpers.mirrors import MirrorStory, story

__all__ = ["story"]

pytestmark = pytest.mark.slow

SPELLS_S = (3, 12, 22, 35, 70)
_OPEN_FOR = re.compile(r"ipv4 timeout (\d+)s")


class Faults:
    def __init__(self, story: MirrorStory, seed: int, patch: pytest.MonkeyPatch) -> None:
        self._story = story
        self._world = story.world
        self._chance = random.Random(seed)
        self._cuts: list[set[tuple[str, str]]] = []
        #: by host and pid, when the container's fence closes
        self._closes_at: dict[tuple[str, int], float] = {}
        self.drawn: list[str] = []
        write = SimKernel.nft

        async def nft(kernel: SimKernel, rules: str, *, pid: int = 0) -> None:
            await write(kernel, rules, pid=pid)
            if "swarmd_fence" in rules and kernel._is_alive():
                host = next(h for h in self._world.machines if h.host.kernel is kernel._state)
                open_s = int(found[1]) if (found := _OPEN_FOR.search(rules)) else 0
                is_removed = "delete table" in rules
                self._closes_at[host.name, pid] = (
                    1e9 if is_removed else story.world.loop.now + open_s
                )

        patch.setattr(SimKernel, "nft", nft)

    def list_reachable(self) -> list[str]:
        now = self._world.loop.now
        return [
            host.name
            for host in self._world.machines
            for container in host.engine.containers.values()
            if container.status == "running"
            if self._closes_at.get((host.name, container.pid), now + 1) > now
        ]

    async def strike(self, home) -> None:
        await asyncio.sleep(self._chance.uniform(0, 25))
        name = self._chance.choice([name for name in dir(self) if name.startswith("do_")])
        spell_s = self._chance.choice(SPELLS_S)
        self.drawn.append(f"{name} for {spell_s} s at {self._world.loop.now:.0f}")
        await getattr(self, name)(home, spell_s)

    async def _cut(self, home, others, spell_s: float) -> None:
        ways = {(home.name, other.name) for other in others if other is not home}
        self._cuts.append(ways := ways | {way[::-1] for way in ways})
        self._world.fabric.cut = set().union(*self._cuts)
        await asyncio.sleep(spell_s)
        self._cuts.remove(ways)
        self._world.fabric.cut = set().union(*self._cuts)

    async def _kill(self, hosts, spell_s: float, *, power: bool = False) -> None:
        for host in hosts:
            self._world.kill(host, power=power)
        await asyncio.sleep(spell_s)
        for host in hosts:
            self._world.revive(host)

    def _list_leaders(self) -> list:
        return [host for host in self._world.live() if host.manager and host.manager.is_leader()]

    async def do_cut(self, home, spell_s: float) -> None:
        await self._cut(home, self._world.machines, spell_s)

    async def do_cut_managers(self, home, spell_s: float) -> None:
        await self._cut(home, self._story.scene.managers, spell_s)

    async def do_cut_leader(self, home, spell_s: float) -> None:
        await self._cut(home, self._list_leaders(), spell_s)

    async def do_crash(self, home, spell_s: float) -> None:
        await self._kill([home], spell_s)

    async def do_stop(self, home, spell_s: float) -> None:
        if home.daemon:
            with contextlib.suppress(UnansweredError):
                await answer(home, home.daemon.prepare_stop())
        await self._kill([home], spell_s)

    async def do_power(self, home, spell_s: float) -> None:
        await self._kill([home], spell_s, power=True)

    async def do_blackout(self, _home, spell_s: float) -> None:
        await self._kill(self._world.machines, spell_s, power=True)

    async def do_kill_leader(self, _home, spell_s: float) -> None:
        await self._kill(self._list_leaders(), spell_s)

    async def do_pool(self, home, spell_s: float) -> None:
        home.engine.pool_fault = self._chance.choice(("frozen", "read-only"))
        await asyncio.sleep(spell_s)
        home.engine.pool_fault = ""


@pytest.mark.parametrize(
    "story",
    [{"managers": 3, "seed": seed} for seed in range(1, 5)],
    indirect=True,
    ids=str,
)
def test_two_faults_at_a_time_leave_one_writer(story: MirrorStory, monkeypatch) -> None:
    faults = Faults(story, story.world.seed, monkeypatch)
    story.world.on_act = lambda *_: None  # it would count a task that is fenced
    settle(story)

    async def watch(home) -> None:
        async with asyncio.TaskGroup() as group:
            for _ in range(2):
                group.create_task(faults.strike(home))
            for _ in range(4 * 110):
                for host in story.world.machines:  # any may be marked down
                    host.undisturbed_since = float("inf")
                assert len(faults.list_reachable()) <= 1, faults.drawn
                await story.scene.until(lambda: True)  # it follows restarted managers
                await asyncio.sleep(0.25)

    for _ in range(2):
        story.complete(watch(*story.scene.hosts()))
        story.user.wait_until(lambda: is_served(story) and len(story.scene.hosts()) == 1, 120)
        assert set(story.saved) <= set(story.scene.writes(*story.scene.hosts())), faults.drawn
        story.user.wait(30)
