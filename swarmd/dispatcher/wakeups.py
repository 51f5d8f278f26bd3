"""Wakes the streams of the agents' sessions when they may have something to send."""

import asyncio
from collections.abc import Iterator
from contextlib import contextmanager

from swarmd.errors import UnavailableError
from swarmd.lib.bell import Bell
from swarmd.model.ids import NodeID
from swarmd.ports import Seconds

#: The batch size: nodes whose streams run in one iteration of the event loop.
TOGETHER = 200
#: The pause per node for updates that can wait.  Sending one message takes about half this time.
PAUSE_S: Seconds = 0.0002
#: The most streams of one node, since an unread stream retains a message and a view.  An agent has
#: up to three streams in a connection.
MOST_STREAMS = 64


class Wakeups:
    """The waiting streams of one kind, by node."""

    def __init__(self) -> None:
        #: each node's events in order of arrival; a set would be woken in arbitrary order
        self._events: dict[NodeID, dict[asyncio.Event, None]] = {}
        self._urgent = Bell()
        self._deferred = Bell()

    @contextmanager
    def event(self, node_id: NodeID) -> Iterator[asyncio.Event]:
        """Provide an event that is set whenever the node's streams are woken.

        Raises UnavailableError if the node has too many streams.
        """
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
        """Wake all streams.

        If there are many, `run` wakes them in batches, and all calls until it begins count as one.
        """
        if len(self._events) > TOGETHER:
            bell = self._deferred if can_wait else self._urgent
            bell.ring()
        else:
            self.wake_all_at_once()

    def wake_all_at_once(self) -> None:
        """Wake all streams, without `run`."""
        for node_id in self._events:
            self.wake(node_id)

    async def run(self) -> None:
        """Serve `wake_all` until cancelled, and let heartbeats and requests through meanwhile.

        Updates that can wait are sent at a limited rate.  So if many nodes join in a row, each
        other node learns of several in one message, and the leader's rate of messages does not
        grow.
        """
        async with asyncio.TaskGroup() as group:
            group.create_task(self._wake_in_batches(self._urgent, 0))
            group.create_task(self._wake_in_batches(self._deferred, PAUSE_S * TOGETHER))

    async def _wake_in_batches(self, bell: Bell, pause_s: Seconds) -> None:
        while True:
            await bell.wait()
            for number, node_id in enumerate(list(self._events), 1):
                self.wake(node_id)
                if number % TOGETHER == 0:
                    await asyncio.sleep(pause_s)
