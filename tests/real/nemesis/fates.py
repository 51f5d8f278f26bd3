"""What befalls managers: killed or stopped daemons, cut networks, full disks, clocks that are set.

Two fates may overlap, but not on one host, and the network has one at a time.
"""

import asyncio
import os
import signal
from collections import Counter
from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import contextmanager
from random import Random

from swarmd.ports import Seconds
from tests.real.nemesis.client import Client
from tests.real.nemesis.managers import CLOCKED, Managers
from tools.lab.clock import SEEN_S

#: A fate lasts so long: hardly noticed, longer than an election, or longer than a client's patience.
SPELLS_S = (0.5, 3.0, 9.0)
PAUSES_S = (0.5, 4.0)
AT_ONCE = 2
#: By which a wall clock is set, in seconds.
STEPS_S = (-7200, -30, -1, 1, 30, 7200)
#: Part of the fates that befall the leader, if they can.
ON_LEADER = 0.5
Fate = Callable[[int, float], Awaitable[None]]


class Fates:
    """`tell` hears of each as it begins."""

    def __init__(
        self,
        managers: Managers,
        client: Client,
        chance: Random,
        now: Callable[[], Seconds],
        tell: Callable[[str], None],
    ) -> None:
        self._now = now
        self._managers = managers
        self._client = client
        self._chance = chance
        self._tell = tell
        #: how many fates each suffers at the moment
        self._struck: Counter[int] = Counter()
        #: when most managers began to suffer something, when they no longer did, and so on in turn
        self.turns: list[Seconds] = []
        self._lab = managers.lab
        self._daemons = managers.swarm.daemons
        self._idle = set(self._daemons)
        self._network = asyncio.Lock()
        everybody = set(self._daemons)
        self._seen: set[Fate] = set()
        #: fate, whom it may befall, weight
        self._kinds: Sequence[tuple[Fate, set[int], int]] = (
            (self._kill, everybody, 4),
            (self._stop, everybody, 3),
            (self._cut, everybody, 2),
            (self._cut_one_way, everybody, 2),
            (self._split, everybody, 2),
            (self._fill, set(managers.disks), 3),
            (self._set_clock, {CLOCKED}, 2),
        )

    @property
    def _missing(self) -> list[tuple[Fate, set[int], int]]:
        """The kinds that have not struck yet.  They come first, so that a short run has all."""
        return [kind for kind in self._kinds if kind[0] not in self._seen]

    async def run(self, end: Seconds) -> None:
        """Until then, until each kind has struck, and until the last one is over."""
        async with asyncio.TaskGroup() as group:
            for _ in range(AT_ONCE):
                group.create_task(self._one_by_one(end))

    async def _one_by_one(self, end: Seconds) -> None:
        while self._now() < end or self._missing:
            await asyncio.sleep(self._chance.uniform(*PAUSES_S))
            leader = await self._client.leader(self._chance.choice(sorted(self._idle)))
            kinds = self._missing or self._kinds
            fate, able, _ = self._chance.choices(kinds, [kind[2] for kind in kinds])[0]
            victims = sorted(able & self._idle)
            if not victims:
                continue
            leads = [number for number in victims if self._host(number) == leader]
            victim = self._chance.choice(
                leads if leads and self._chance.random() < ON_LEADER else victims
            )
            self._idle.remove(victim)
            self._seen.add(fate)
            self._client.struck = victim
            with self._striking(victim):
                await fate(victim, self._chance.choice(SPELLS_S))
            self._idle.add(victim)

    @contextmanager
    def _striking(self, victim: int) -> Iterator[None]:
        """Meanwhile it cannot be counted on."""
        self._strike(victim, 1)
        yield
        self._strike(victim, -1)

    def _strike(self, victim: int, by: int) -> None:
        was_lost = self._is_majority_lost()
        self._struck[victim] += by
        if self._is_majority_lost() != was_lost:
            self.turns.append(self._now())

    def _is_majority_lost(self) -> bool:
        return len(+self._struck) > len(self._daemons) // 2

    # ---- the daemon

    async def _kill(self, victim: int, spell_s: float) -> None:
        self._tell(f"manager {victim} is killed, and started {spell_s:g} s later")
        await asyncio.to_thread(self._daemons[victim].end, signal.SIGKILL)
        await asyncio.sleep(spell_s)
        await asyncio.to_thread(self._managers.swarm.start, victim)

    async def _stop(self, victim: int, spell_s: float) -> None:
        self._tell(f"manager {victim} is stopped for {spell_s:g} s")
        pid = self._daemons[victim].pid()
        assert pid is not None, f"manager {victim} ended by itself"
        os.kill(pid, signal.SIGSTOP)
        await asyncio.sleep(spell_s)
        os.kill(pid, signal.SIGCONT)

    # ---- the network

    async def _cut(self, victim: int, spell_s: float) -> None:
        async with self._network:
            self._tell(f"manager {victim} is cut off for {spell_s:g} s")
            await asyncio.to_thread(self._lab.cut, self._host(victim))
            await self._mend(spell_s)

    async def _cut_one_way(self, victim: int, spell_s: float) -> None:
        """It hears the others and is not heard, or the other way about."""
        async with self._network:
            is_mute = self._chance.random() < 0.5
            self._tell(
                f"manager {victim} {'is not heard' if is_mute else 'hears nobody'} for {spell_s:g} s"
            )
            for other in self._daemons.keys() - {victim}:
                ends = (victim, other) if is_mute else (other, victim)
                await asyncio.to_thread(self._lab.cut, *map(self._host, ends), both=False)
            await self._mend(spell_s)

    async def _split(self, victim: int, spell_s: float) -> None:
        """With another, apart from the three that are left."""
        async with self._network:
            other = self._chance.choice(sorted(self._daemons.keys() - {victim}))
            self._tell(f"managers {victim} and {other} are cut off together for {spell_s:g} s")
            few = {victim, other}
            groups = (self._daemons.keys() - few, few)
            hosts = [[self._host(number) for number in sorted(group)] for group in groups]
            with self._striking(other):
                await asyncio.to_thread(self._lab.partition, *hosts)
                await self._mend(spell_s)

    async def _mend(self, spell_s: float) -> None:
        await asyncio.sleep(spell_s)
        await asyncio.to_thread(self._lab.heal)

    def _host(self, number: int) -> str:
        return self._managers.swarm.host(number)

    # ---- disk and clock

    async def _fill(self, victim: int, spell_s: float) -> None:
        self._tell(f"the disk of manager {victim} is full for {spell_s:g} s")
        disk = self._managers.disks[victim]
        await asyncio.to_thread(disk.fill)
        await asyncio.sleep(spell_s)
        await asyncio.to_thread(disk.free)

    async def _set_clock(self, victim: int, spell_s: float) -> None:
        by_s = self._chance.choice(STEPS_S)
        spell_s = spell_s + SEEN_S
        self._tell(f"the wall clock of manager {victim} is set by {by_s:+} s for {spell_s:g} s")
        self._managers.clock.set(by_s)
        await asyncio.sleep(spell_s)
        self._managers.clock.set(0)
