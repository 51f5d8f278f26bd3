"""Wakes the streams of the agents' sessions when they may have something to tell."""

import asyncio
from collections.abc import Iterator
from contextlib import contextmanager

from swarmd.errors import UnavailableError
from swarmd.lib.bell import Bell
from swarmd.model.ids import NodeID
from swarmd.ports import Seconds

#: Nodes whose streams run in one turn of the loop.
TOGETHER = 200
#: For news that can wait, the leader pauses that long per node.  A message takes about half of it.
PAUSE_S: Seconds = 0.0002
#: Of one node.  A stream that is not read keeps a message and a view.  An agent has up to three in a connection.
MOST_STREAMS = 64


class Wakeups:
    """The waiting streams of one kind, by node."""

    def __init__(self) -> None:
        #: in the order in which they came: a set of them would be woken in any order
        self._events: dict[NodeID, dict[asyncio.Event, None]] = {}
        self._urgent, self._leisurely = Bell(), Bell()

    @contextmanager
    def event(self, node_id: NodeID) -> Iterator[asyncio.Event]:
        """An event that is set whenever the node's streams are woken.  Raises UnavailableError."""
        if len(self._events.get(node_id, ())) >= MOST_STREAMS:
            raise UnavailableError(f"node {node_id} has {MOST_STREAMS} open streams: end one first")
        event = asyncio.Event()
        self._events.setdefault(node_id, {})[event] = None
        try:
            yield event
        finally:
            del self._events[node_id][event]
            if not self._events[node_id]:
                del self._events[node_id]

    def wake(self, node_id: NodeID) -> None:
        """Wake one node's streams."""
        for event in self._events.get(node_id, ()):
            event.set()

    def wake_all(self, *, can_wait: bool = False) -> None:
        """Wake all streams.  If there are many, `run` does it; the calls until then count as one."""
        if len(self._events) > TOGETHER:
            (self._leisurely if can_wait else self._urgent).ring()
        else:
            self.wake_all_at_once()

    def wake_all_at_once(self) -> None:
        """Wake all streams, without `run`."""
        for node_id in self._events:
            self.wake(node_id)

    async def run(self) -> None:
        """Serve `wake_all` until cancelled, and let heartbeats and requests through meanwhile.

        News that can wait goes round slowly.  So many joins in a row reach a node in one message,
        and cost the leader no more messages a second than a few do.
        """
        async with asyncio.TaskGroup() as group:
            group.create_task(self._serve(self._urgent, 0))
            group.create_task(self._serve(self._leisurely, PAUSE_S * TOGETHER))

    async def _serve(self, bell: Bell, pause_s: Seconds) -> None:
        while True:
            await bell.wait()
            for number, node_id in enumerate(list(self._events), 1):
                self.wake(node_id)
                if number % TOGETHER == 0:
                    await asyncio.sleep(pause_s)
