"""Writers and readers of the same records, who keep the histories of what they were told.

A record is a service without tasks; its label is the mark that the histories speak of.  They turn to
new records every few seconds, since a long history takes long to judge.
"""

import asyncio
from collections.abc import Callable
from random import Random

import msgspec

from swarmd.errors import NotFoundError
from swarmd.ports import Seconds
from swarmd.sim.checks.history import ABSENT, Histories, UnansweredError
from swarmd.sim.workloads.rivals import Marked, marked
from tests.real.nemesis.availability import Written
from tests.real.nemesis.client import Client
from tools.lab.waits import stretch

RECORDS = ("ledger", "register")
#: Of each record: (whether it writes, whether it first asks the manager that something befell last).
CLIENTS = ((True, False), (True, False), (True, True), (False, True))
PAUSE_S = 0.1
#: Part of the changes that remove a record; it is made anew then.
REMOVED = 0.2
#: They turn to new records after so long.
PERIOD_S = 15.0
#: A manager that is well shows everything within this.
ANSWERS_S = 60.0


class Rivals:
    """Until `end`, in the seconds that `now` tells."""

    def __init__(
        self, client: Client, chance: Random, now: Callable[[], Seconds], end: Seconds
    ) -> None:
        self._client = client
        self._chance = chance
        self._now = now
        self._end = end
        periods = range(1 + int(end / PERIOD_S))
        self._names = [f"{record}{period}" for period in periods for record in RECORDS]
        self._histories = Histories(self._names, now)
        self.writes: list[Written] = []
        #: writes of which nobody knows whether they were carried out
        self.unanswered = 0

    async def run(self) -> None:
        """Until the time is over."""
        async with asyncio.TaskGroup() as group:
            for record in RECORDS:
                for writes, is_loyal in CLIENTS:
                    group.create_task(self._compete(record, writes=writes, is_loyal=is_loyal))

    async def _compete(self, record: str, *, writes: bool, is_loyal: bool) -> None:
        while (now := self._now()) < self._end:
            name = f"{record}{int(now / PERIOD_S)}"
            first = self._client.struck if is_loyal else None
            # A writer reads elsewhere: an old leader that shows nothing may still take a change.
            found = await self._read(name, None if writes else first)
            if writes and found is not None:
                await self._change(name, *found, first)
            await asyncio.sleep(self._chance.uniform(0.0, PAUSE_S))

    async def _change(self, name: str, mark: str, version: int, first: int | None) -> None:
        """What was read becomes another."""
        if mark != ABSENT and self._chance.random() < REMOVED:
            request = self._write("DELETE", f"/services/{name}", b"", first)
            await self._histories.change(name, None, ABSENT, request)
            return
        after = self._histories.new_mark()
        update = f"/services/{name}/update?version={version}"
        target = "/services/create" if mark == ABSENT else update
        request = self._write("POST", target, marked(name, after), first)
        await self._histories.change(name, mark, after, request)

    async def _write(self, method: str, target: str, body: bytes, first: int | None) -> Seconds:
        asked = self._now()
        try:
            acknowledged = await self._client.write(method, target, body, first)
        except UnansweredError:
            self.unanswered += 1
            raise
        self.writes.append(Written(asked, acknowledged))
        return acknowledged

    async def _read(self, name: str, by: int | None = None) -> tuple[str, int] | None:
        """(mark, version), or None if nobody answered."""
        called = self._now()
        mark = ABSENT
        version = 0
        try:
            found = msgspec.json.decode(
                await self._client.read(f"/services/{name}", by), type=Marked
            )
            version = found.version["Index"]
            mark = found.mark
        except NotFoundError:
            pass
        except UnansweredError:
            return None
        self._histories.read(name, called, mark)
        return mark, version

    async def look(self, by: int) -> None:
        """Read every record once more, as one manager shows it; it has a minute to answer."""
        async with asyncio.timeout(stretch(ANSWERS_S)):
            for name in self._names:
                while await self._read(name, by) is None:  # noqa: ASYNC110 - until it does
                    await asyncio.sleep(PAUSE_S)

    def problem(self) -> str:
        """Empty if an order explains everything that they were told."""
        return self._histories.problem()
