"""Clients of the store itself, which compete for a few records and retry as `client` does."""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from random import Random

import msgspec

from swarmd.errors import NameInUseError, NotFoundError, SwarmError
from swarmd.model.ids import NetworkID, RequestID, Version
from swarmd.model.network import Network, NetworkSpec
from swarmd.ports import Seconds, Timestamp
from swarmd.sim.checks.agreement import Acknowledged
from swarmd.sim.checks.history import ABSENT, Histories, UnansweredError
from swarmd.sim.managers.council import Council, Replica
from swarmd.sim.workloads.client import REPEATED, RETRIES, answer
from swarmd.store.entry import Change, Delete, Kind, PutNetwork
from swarmd.store.sequencer import Write, check_version, nothing
from swarmd.store.view import View

CONTESTED = ("ledger", "register", "roll")
#: Clients per record.
RIVALS = 2
PAUSE_S = 0.4
#: The longest pause between a read and the change that is based on it. Other clients may write
#: meanwhile.
THINK_S = 0.2


_READ = Write(request_id=RequestID(""), principal="reader", decide=nothing)


class Swap(msgspec.Struct, frozen=True):
    """A compare-and-swap of a record's mark; an empty mark means that there is no record."""

    name: str
    before: str
    after: str
    version: Version

    def decide(self, view: View, _now: Timestamp) -> Sequence[Change]:
        """As `Write.decide`."""
        found = _find(view, self.name)
        if self.before == ABSENT:
            if found is not None:
                raise NameInUseError("network", self.name)
            identity = NetworkID(f"{self.name} {self.after}")
            return [PutNetwork(record=Network(id=identity, spec=self._spec()))]
        if found is None:
            raise NotFoundError("network", self.name)
        check_version(view, found.meta.spec_version, self.version)
        if self.after == ABSENT:
            return [Delete(kind=Kind.NETWORK, id=found.id)]
        return [PutNetwork(record=msgspec.structs.replace(found, spec=self._spec()))]

    def _spec(self) -> NetworkSpec:
        return NetworkSpec(name=self.name, labels={"mark": self.after})


def _find(view: View, name: str) -> Network | None:
    identity = view.id_by_name("network", name)
    return None if identity is None else view.network(identity)


class Writers:
    """All clients of one council."""

    def __init__(self, council: Council) -> None:
        self._council = council
        self._chance = Random(f"writers {council.seed}")
        self._histories = Histories(CONTESTED, council.loop.time)
        self._count = 0
        self.answered = 0
        #: called at each acknowledgement
        self.on_answer: Callable[[], None] = lambda: None
        #: The acknowledged writes, by their request ids.
        self.acknowledged: dict[RequestID, Acknowledged] = {}

    async def run(self, end: Seconds) -> None:
        """Send competing requests until `end`."""
        async with asyncio.TaskGroup() as group:
            for name in CONTESTED * RIVALS:
                group.create_task(self._compete(end, name))

    async def _compete(self, end: Seconds, name: str) -> None:
        while self._council.loop.now < end and not self._council.violations:
            await asyncio.sleep(self._chance.uniform(0.0, PAUSE_S))
            found = await self._read(name)
            if found is None:
                continue
            mark, version = found
            await asyncio.sleep(self._chance.uniform(0.0, THINK_S))
            is_removed = mark != ABSENT and self._chance.random() < 0.1
            after = ABSENT if is_removed else self._histories.new_mark()
            request = self._write(Swap(name, mark, after, version))
            await self._histories.change(name, mark, after, request)

    async def look(self) -> None:
        """Read each record once more, so that the last acknowledged write is checked too."""
        for name in CONTESTED:
            await self._read(name)

    def judge(self) -> None:
        """Report a violation if a history is not linearizable."""
        if problem := self._histories.problem():
            self._council.violate(problem)

    # ---- requests

    async def _read(self, name: str) -> tuple[str, Version] | None:
        """Return the record's mark and version, or None if no manager answered."""
        called = self._council.loop.now

        async def read(replica: Replica) -> tuple[str, Version]:
            await replica.store.write(_READ)
            found = _find(replica.store.view(), name)
            return (
                (found.spec.labels["mark"], found.meta.version) if found else (ABSENT, Version(0))
            )

        try:
            mark, version = await self._ask(read)
        except SwarmError, UnansweredError:
            return None
        self._histories.read(name, called, mark)
        return mark, version

    async def _write(self, swap: Swap) -> Seconds:
        """Write, and return the time of the acknowledgement. Raises as `client.Client.write` does."""
        self._count += 1
        write = Write(
            request_id=RequestID(f"{self._count}"), principal="writer", decide=swap.decide
        )
        index = await self._write_with_retries(write)
        answered = self._council.loop.now
        self.answered += 1
        what = f"{swap.name} {swap.after or 'removed'}"
        self.acknowledged[write.request_id] = Acknowledged(what, write.request_id, index)
        self._council.trace("acknowledged", what, index)
        self.on_answer()
        if self._chance.random() < REPEATED:
            await self._repeat(write, index, what)
        return answered

    async def _write_with_retries(self, write: Write) -> Version:
        for attempt in range(RETRIES + 1):
            try:
                return await self._ask(lambda replica: replica.store.write(write))
            except UnansweredError:
                await self._council.new_leader(self._chance.uniform(0.05, 1.0))
            except SwarmError as error:
                if attempt:  # an earlier attempt may still be carried out
                    raise UnansweredError(str(error)) from error
                raise
        raise UnansweredError(write.request_id)

    async def _repeat(self, write: Write, index: Version, what: str) -> None:
        """Repeat an acknowledged write, as if its answer had been lost, and check the second answer."""
        try:
            again = await self._ask(lambda replica: replica.store.write(write))
        except UnansweredError:
            return
        except SwarmError as error:
            self._council.violate(f"a retry of the acknowledged {what} was refused: {error}")
            return
        if again != index:
            self._council.violate(f"a retry of the acknowledged {what} got a different response")

    async def _ask[T](self, work: Callable[[Replica], Awaitable[T]]) -> T:
        """Run `work` on a replica that believes it leads, or else on any replica."""
        machines = [
            candidate
            for candidate in self._council.machines
            if candidate.name in self._council.replicas
        ]
        leaders = [
            candidate
            for candidate in machines
            if self._council.replicas[candidate.name].raft.leading_term()
        ]
        if not machines:
            raise UnansweredError("nobody runs")
        machine = self._chance.choice(leaders or machines)
        return await answer(machine, work(self._council.replicas[machine.name]))
