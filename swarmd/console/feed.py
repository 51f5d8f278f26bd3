"""Keeps one copy of the swarm's state, and streams it to all open browser pages.

A page first gets whole tables, and then only their changes.  While no page is open, the feed makes
no request to the daemon.
"""

import asyncio
from collections.abc import AsyncGenerator

import msgspec

from swarmd.console import problems
from swarmd.console.client import Client, HttpError, Json
from swarmd.console.mirror import Mirror
from swarmd.console.summary import Tables, delta, limited, summarize
from swarmd.lib.bell import Bell
from swarmd.model.user import Rights

_POLL_INTERVAL_S = 0.5
#: After a reload the feed pauses for this multiple of its duration, to spare a large swarm's leader.
_PAUSE_FACTOR = 4
_MAX_PAUSE_S = 10.0
#: The timeout for the leader.  The daemon waits longer, but the page should say early that it is
#: out of date.
_LEADER_TIMEOUT_S = 3.0
_NO_LEADER = (
    "No leader answers. More than half of the managers must be up, so start those that are off. "
    'On a manager, "swarmd status" names them, and says how to go on if they are lost for good.'
)
#: A page that hears nothing for much longer knows that its connection is dead.
_KEEPALIVE_S = 10.0
#: Problems are also reloaded on a timer, because time and disks cause some without changing the
#: state's index.
_PROBLEMS_INTERVAL_S = 10.0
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
        self._mirror = Mirror(client)
        self._pages: set[Bell] = set()
        self._page_opened = Bell()
        self._index: object = None
        self._tables: Tables = {}
        self._problems: list[Json] = []
        #: When the problems were last requested.
        self._problems_loaded_at = 0.0
        #: How long that request took.
        self._problems_load_s = 0.0
        self._error = ""
        #: Grows with each change, so that a page's stream can tell whether it has sent the latest.
        self._serial = 0

    async def run(self) -> None:
        """Poll while there are pages."""
        while True:
            if not self._pages:
                self._index = None
                self._tables = {}
                self._error = ""
                self._mirror = Mirror(self._client)
                await self._page_opened.wait()
            try:
                duration_s = await self._poll()
            except HttpError as error:
                # The daemon may come back with another state, such as a backup's.
                duration_s = 0
                self._mirror = Mirror(self._client)
                self._publish(self._tables, self._problems, str(error))
            await asyncio.sleep(
                min(max(_POLL_INTERVAL_S, duration_s * _PAUSE_FACTOR), _MAX_PAUSE_S)
            )

    async def messages(self, rights: Rights) -> AsyncGenerator[str]:
        """Yield the state as far as `rights` allow, and then its changes."""
        state_changed = Bell()
        sent_serial = None
        sent: Tables = {}
        self._pages.add(state_changed)
        self._page_opened.ring()
        try:
            while True:
                if sent_serial != self._serial and (self._tables or self._error):
                    sent_serial = self._serial
                    before = sent
                    sent = self._filter_tables(rights)
                    update = (
                        {"changes": delta(before, sent)} if before else {"tables": sent or None}
                    )
                    del before  # Do not hold a whole copy of the state while suspended.
                    yield _encode_message(**update, error=self._error)
                if not await state_changed.wait(_KEEPALIVE_S):
                    yield "{}"
        finally:
            self._pages.remove(state_changed)

    def _filter_tables(self, rights: Rights) -> Tables:
        if not self._tables:
            return {}
        tables = limited(self._tables, rights.stacks) if rights.stacks else self._tables
        return {**tables, "problems": problems.table(self._problems, rights)}

    async def _poll(self) -> float:
        """Reload what has changed, and return how long that took."""
        try:
            async with asyncio.timeout(_LEADER_TIMEOUT_S):
                index = await self._client.get("/swarmd/index")
        except TimeoutError:
            raise HttpError(503, _NO_LEADER) from None
        clock = asyncio.get_running_loop().time
        began = clock()
        tables = self._tables
        if index != self._index or self._error:
            lists = {key: await self._client.get(f"/{key}", query) for key, query in _LISTS.items()}
            await self._mirror.update()
            lists["nodes"] = list(self._mirror.nodes.values())
            tables = summarize(lists, list(self._mirror.tasks.values()))
        elif began < self._problems_loaded_at + _PROBLEMS_INTERVAL_S:
            return 0
        self._index = index
        self._problems_loaded_at = clock()
        self._publish(tables, await problems.load(self._client), "")
        # One slow answer is no sign of load: now and then the leader waits for the nodes' disks.
        # So the faster of the last two requests for problems counts.
        previous_load_s = self._problems_load_s
        self._problems_load_s = clock() - self._problems_loaded_at
        tables_load_s = self._problems_loaded_at - began
        return tables_load_s + min(previous_load_s, self._problems_load_s)

    def _publish(self, tables: Tables, new_problems: list[Json], error: str) -> None:
        if (tables, new_problems, error) == (self._tables, self._problems, self._error):
            return
        self._tables = tables
        self._problems = new_problems
        self._error = error
        self._serial += 1
        for bell in self._pages:
            bell.ring()


def _encode_message(**message: object) -> str:
    return msgspec.json.encode(message).decode()
