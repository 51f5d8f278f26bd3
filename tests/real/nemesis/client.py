"""A client of several managers, over their sockets: it asks any, and another when that one is silent.

A write goes to all of them under one request id.  The first may carry it out while the second is
being asked.
"""

import asyncio
import json
from collections import Counter
from collections.abc import Callable, Mapping
from contextlib import AsyncExitStack
from pathlib import Path
from random import Random
from types import TracebackType
from typing import Self

import aiohttp

from swarmd.api.leader import REQUEST_ID_HEADER
from swarmd.errors import NameInUseError, NotFoundError, SequenceError, SwarmError
from swarmd.ports import Seconds
from swarmd.sim.checks.history import UnansweredError

API = "http://manager/v1.51"
#: For so long one manager is waited for, and so many are asked.
PATIENCE_S = 2.0
ATTEMPTS = 8
PAUSE_S = 0.1
#: Who has not answered is asked less for so long: this part of the requests goes to anybody.
AVOIDED_S = 3.0
CURIOUS = 0.1
#: Part of the acknowledged writes that are sent again, as if the answer had been lost.
REPEATED = 0.1


class Client:
    """All clients of a swarm; `sockets` of the managers by number."""

    def __init__(
        self, sockets: Mapping[int, Path], chance: Random, now: Callable[[], Seconds]
    ) -> None:
        self._sockets = sockets
        self._chance = chance
        self._now = now
        self._sessions: dict[int, aiohttp.ClientSession] = {}
        self._open = AsyncExitStack()
        self._count = 0
        #: until when a manager is avoided
        self._avoided = dict.fromkeys(sockets, 0.0)
        #: the manager that something befell last: some are loyal to it
        self.struck: int | None = None
        #: how often each reason was given for not answering
        self.excuses: Counter[str] = Counter()
        #: answers that contradict earlier ones
        self.violations: list[str] = []

    async def __aenter__(self) -> Self:
        for number, path in self._sockets.items():
            session = aiohttp.ClientSession(
                connector=aiohttp.UnixConnector(str(path), limit=0),
                timeout=aiohttp.ClientTimeout(total=PATIENCE_S),
            )
            self._sessions[number] = await self._open.enter_async_context(session)
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        at: TracebackType | None,
    ) -> None:
        await self._open.aclose()

    async def read(self, target: str, by: int | None = None) -> bytes:
        """What a manager answers to a GET.  Raises NotFoundError or UnansweredError."""
        return await self._ask(by or self._anyone(), "GET", target)

    async def leader(self, by: int) -> str:
        """The leader's host, as a manager shows it; empty if it does not know, or does not answer."""
        try:
            nodes = json.loads(await self.read("/nodes", by))
        except UnansweredError:
            return ""
        led = (node for node in nodes if node.get("ManagerStatus", {}).get("Leader"))
        return next((str(node["Description"]["Hostname"]) for node in led), "")

    async def write(
        self, method: str, target: str, body: bytes = b"", first: int | None = None
    ) -> Seconds:
        """When it was acknowledged; it may be asked again after that.  `first` is asked first.

        Raises SwarmError if it was refused before anything can have happened, else UnansweredError.
        """
        self._count += 1
        name = str(self._count)
        answer = await self._insist(method, target, body, name, first)
        acknowledged = self._now()
        if self._chance.random() < REPEATED:
            await self._repeat(method, target, body, name, answer)
        return acknowledged

    async def _insist(
        self, method: str, target: str, body: bytes, name: str, first: int | None
    ) -> bytes:
        for attempt in range(ATTEMPTS):
            try:
                asked = self._anyone() if attempt or first is None else first
                return await self._ask(asked, method, target, body, name)
            except UnansweredError:
                await asyncio.sleep(PAUSE_S)
            except SwarmError as error:
                if attempt:  # an earlier attempt may still be carried out
                    raise UnansweredError(str(error)) from error
                raise
        raise UnansweredError(f"{method} {target}")

    async def _repeat(self, method: str, target: str, body: bytes, name: str, first: bytes) -> None:
        try:
            again = await self._ask(self._anyone(), method, target, body, name)
        except UnansweredError:
            return
        except SwarmError as error:
            again = str(error).encode()
        if again != first:
            self.violations.append(
                f"the same {method} {target} was answered by {first!r}, then by {again!r}"
            )

    async def _ask(
        self, number: int, method: str, target: str, body: bytes = b"", name: str = ""
    ) -> bytes:
        headers = {"Content-Type": "application/json"} if body else {}
        if name:
            headers[REQUEST_ID_HEADER] = name
        try:
            async with self._sessions[number].request(
                method, f"{API}{target}", data=body or None, headers=headers
            ) as answer:
                said = await answer.read()
        except (aiohttp.ClientError, OSError) as error:  # TimeoutError is an OSError
            self.excuses[type(error).__name__] += 1
            self._avoided[number] = self._now() + AVOIDED_S
            raise UnansweredError(str(error)) from error
        if answer.status < 300:
            return said
        words = json.loads(said)["message"]
        if answer.status == 404:
            raise NotFoundError("service", target)
        if answer.status == 409:
            raise NameInUseError("service", target)
        if "update out of sequence" in words:
            raise SequenceError
        self.excuses[f"{answer.status} {words}"] += 1
        raise UnansweredError(words)

    def _anyone(self) -> int:
        everybody = list(self._sockets)
        trusted = [number for number in everybody if self._avoided[number] <= self._now()]
        is_curious = not trusted or self._chance.random() < CURIOUS
        return self._chance.choice(everybody if is_curious else trusted)
