"""One copy of the swarm's state for all open pages.  Without a page it makes no request."""

import asyncio
from collections.abc import AsyncGenerator, Collection

import msgspec

from swarmd.console.client import Client, HttpError
from swarmd.console.mirror import Mirror
from swarmd.console.shortages import Shortages
from swarmd.console.summary import Tables, delta, limited, summarize, unplaced
from swarmd.lib.bell import Bell

_POLL_S = 0.5
#: After a reload the feed pauses for this multiple of its duration, to spare a large swarm's leader.
_PAUSE_FACTOR = 4
_MAX_PAUSE_S = 10.0
#: The daemon waits longer for a leader, but the page should say early that it is out of date.
_LEADER_S = 3.0
#: A page that hears nothing for much longer knows that its connection is dead.
_KEEPALIVE_S = 10.0
_LISTS = {
    "services": {"status": "1"},
    "networks": {"filters": '{"scope":["swarm"]}'},
    "secrets": {},
    "configs": {},
}


class Feed:
    """Reloads the lists when the state's index changes, and sends pages the rows that differ."""

    def __init__(self, client: Client) -> None:
        self._client = client
        self._mirror, self._shortages = Mirror(client), Shortages(client)
        self._pages: set[Bell] = set()
        self._wanted = Bell()
        self._index: object = None
        self._tables: Tables = {}
        self._error = ""
        #: counts the changes; `_change` is the message for the last one
        self._serial = 0
        self._change = ""

    async def run(self) -> None:
        """Poll while there are pages."""
        while True:
            if not self._pages:
                self._index, self._tables, self._error = None, {}, ""
                self._mirror = Mirror(self._client)
                await self._wanted.wait()
            try:
                taken_s = await self._poll()
            except HttpError as error:
                # The daemon may come back with another state, such as a backup's.
                taken_s, self._mirror = 0, Mirror(self._client)
                self._publish(self._tables, str(error))
            await asyncio.sleep(min(max(_POLL_S, taken_s * _PAUSE_FACTOR), _MAX_PAUSE_S))

    async def messages(self, stacks: Collection[str] = ()) -> AsyncGenerator[str, None]:
        """The whole state, or that of `stacks`, then changes.

        A page that falls behind gets the whole state again.
        """
        bell, seen = Bell(), None
        sent: Tables = {}
        self._pages.add(bell)
        self._wanted.ring()
        try:
            while True:
                if seen != self._serial and (self._tables or self._error):
                    is_next = seen == self._serial - 1
                    seen = self._serial
                    if stacks and self._tables:
                        before, sent = sent, limited(self._tables, stacks)
                        news = {"changes": delta(before, sent)} if before else {"tables": sent}
                        yield _json(**news, error=self._error)
                    else:
                        yield self._change if is_next else self._snapshot()
                if not await bell.wait(_KEEPALIVE_S):
                    yield "{}"
        finally:
            self._pages.remove(bell)

    async def _poll(self) -> float:
        """Returns how long the reload took."""
        try:
            async with asyncio.timeout(_LEADER_S):
                index = await self._client.get("/swarmd/index")
        except TimeoutError:
            raise HttpError(
                503, "No leader answers. More than half of the managers must be up."
            ) from None
        clock = asyncio.get_running_loop().time
        began = clock()
        if index != self._index or self._error:
            lists = {key: await self._client.get(f"/{key}", query) for key, query in _LISTS.items()}
            await self._mirror.update()
            lists["nodes"] = list(self._mirror.nodes.values())
            tasks = list(self._mirror.tasks.values())
            waiting = unplaced(lists["services"], tasks)
            shortages = await self._shortages.update(waiting, began)
            self._publish(summarize(lists, tasks, shortages), "")
            self._index = index if len(shortages) == len(waiting) else None
        return clock() - began

    def _publish(self, tables: Tables, error: str) -> None:
        changes, is_first = delta(self._tables, tables), not self._tables
        if not changes and error == self._error:
            return
        self._tables, self._error = tables, error
        self._serial += 1
        self._change = self._snapshot() if is_first else _json(changes=changes, error=error)
        for bell in self._pages:
            bell.ring()

    def _snapshot(self) -> str:
        return _json(tables=self._tables or None, error=self._error)


def _json(**message: object) -> str:
    return msgspec.json.encode(message).decode()
