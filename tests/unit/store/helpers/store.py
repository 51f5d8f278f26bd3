"""The helpers of `test_store` that other tests use too."""

import asyncio
from collections.abc import Callable, Sequence

from swarmd.errors import (
    NameInUseError,
    NoLeaderError,
)
from swarmd.model.ids import RequestID, Version
from swarmd.ports import Seconds, Timestamp
from swarmd.store.entry import Change, PutNetwork
from swarmd.store.sequencer import Write
from swarmd.store.store import Store
from swarmd.store.view import View
from tests.unit.store.records import network


class Clock:
    """Stands still unless told."""

    def __init__(self) -> None:
        self.seconds: Seconds = 0.0
        self.wall_ns: Timestamp = 1000

    def monotonic(self) -> Seconds:
        return self.seconds

    def wall(self) -> Timestamp:
        return self.wall_ns

    def boot(self) -> str:
        return ""


class Log:
    """Raft of one member: applies at once, or fails, or waits for `open`."""

    def __init__(self, store: Store) -> None:
        self._store = store
        self.commands: list[bytes] = []
        self.term: int | None = 1
        self.barriers = 0
        #: it does not know yet that another leads
        self.deposed = False
        #: raised instead of applying
        self.failure: Exception | None = None
        #: so many commands are taken, then this member leads no more
        self.fails_after: int | None = None
        #: raised after applying: the answer was lost
        self.lost: Exception | None = None
        self.open = asyncio.Event()
        self.open.set()
        #: set when something was proposed
        self.asked = asyncio.Event()

    async def propose(self, command: bytes) -> bytes:
        self.commands.append(command)
        self.asked.set()
        await self.open.wait()
        if self.failure is not None:
            raise self.failure
        if self.fails_after is not None and len(self.commands) > self.fails_after:
            raise NoLeaderError
        result = self._store.apply(len(self.commands), command)
        if self.lost is not None:
            raise self.lost
        return result

    async def barrier(self) -> int:
        self.barriers += 1
        if self.deposed:
            raise NoLeaderError
        return len(self.commands)

    def leading_term(self) -> int | None:
        return self.term


class Scene:
    """A store, its log and its loop."""

    def __init__(self) -> None:
        self.clock = Clock()
        self.store = Store(self.clock, "n1")
        self.log = Log(self.store)

    async def create(self, name: str, request_id: str = "") -> Version:
        """A network of that name."""
        return await self.store.write(
            Write(request_id=RequestID(request_id), principal="p", decide=_creating(name))
        )


def _creating(name: str) -> Callable[[View, Timestamp], Sequence[Change]]:
    def decide(view: View, _now: Timestamp) -> Sequence[Change]:
        if view.id_by_name("network", f"net-{name}") is not None:
            raise NameInUseError("network", name)
        return [PutNetwork(record=network(name))]

    return decide
