"""Break managers while clients compete, heal them, and judge what the clients were told."""

import asyncio
import signal
import time
from collections.abc import Callable, Sequence
from random import Random
from typing import NamedTuple

from swarmd.ports import Seconds
from tests.real.nemesis.availability import told
from tests.real.nemesis.client import Client
from tests.real.nemesis.fates import Fates
from tests.real.nemesis.managers import Managers
from tests.real.nemesis.rivals import PAUSE_S, Rivals
from tests.real.swarm import RealSwarm


class Judgement(NamedTuple):
    """What an ordeal has shown."""

    #: rules that were broken; empty if all is well
    violations: list[str]
    availability: str


async def undergo(
    managers: Managers, seed: int, length_s: Seconds, tell: Callable[[str], None]
) -> Judgement:
    """Break managers for so many seconds; `tell` hears what befalls them, and why clients waited."""
    began = time.perf_counter()

    def now() -> Seconds:
        return time.perf_counter() - began

    def tell_when(what: str) -> None:
        tell(f"{now():6.1f} s  {what}")

    async with Client(managers.sockets, Random(f"client {seed}"), now) as client:
        rivals = Rivals(client, Random(f"rivals {seed}"), now, length_s)
        fates = Fates(managers, client, Random(f"fates {seed}"), now, tell_when)
        async with asyncio.TaskGroup() as group:
            group.create_task(rivals.run())
            group.create_task(fates.run(length_s))
        await asyncio.to_thread(managers.heal)
        await _look_everywhere(managers, client, rivals, tell_when)
    for excuse, count in client.excuses.most_common():
        tell(f"{count} times no answer: {excuse}")
    problems = (*client.violations, *managers.faults_in_logs(), rivals.problem())
    return Judgement(
        violations=[problem for problem in problems if problem],
        availability=told(rivals.writes, rivals.unanswered, length_s, fates.turns),
    )


async def _look_everywhere(
    managers: Managers, client: Client, rivals: Rivals, tell: Callable[[str], None]
) -> None:
    """All are killed at once.  Then leaders are, as many as may be: the next one has everything, too."""
    swarm = managers.swarm
    alive = list(managers.swarm.numbers)
    tell("all managers are killed at once, and started again")
    for number in alive:
        await asyncio.to_thread(swarm.daemons[number].end, signal.SIGKILL)
    await asyncio.to_thread(swarm.start)
    for number in alive:
        await rivals.look(number)
    while len(alive) - 1 > len(swarm.numbers) / 2:
        leader = await _leader(swarm, client, alive)
        tell(f"manager {leader}, the leader, is killed")
        await asyncio.to_thread(swarm.daemons[leader].end, signal.SIGKILL)
        alive.remove(leader)
        await rivals.look(alive[-1])


async def _leader(swarm: RealSwarm, client: Client, alive: Sequence[int]) -> int:
    """One of those that are alive, as soon as it leads."""
    hosts = {swarm.host(number): number for number in alive}
    while True:
        if leader := hosts.get(await client.leader(alive[0])):
            return leader
        await asyncio.sleep(PAUSE_S)
