"""Starts, runs and stops this machine's node, and lets callers wait for it.

A daemon has one `NodeRunner`.  Founding, joining and leaving begin and end the node in it; they hold
`changing` meanwhile, so that there is one node at most.
"""

import asyncio
import logging
from collections.abc import Callable, Iterator
from contextlib import contextmanager

from swarmd.errors import StateError, UnavailableError
from swarmd.lib.bell import Broadcast
from swarmd.lib.tasks import leaves
from swarmd.manager.hooks import ApiHooks, NodeHooks
from swarmd.node.node import Node
from swarmd.node.settings import NodeSettings
from swarmd.peers.identity import REJOIN_STEPS, Identity, wipe
from swarmd.peers.sealed_keys import opened
from swarmd.ports import Seconds
from swarmd.ports.bundle import Ports
from swarmd.raft.interface import CorruptError

log = logging.getLogger(__name__)

#: Timeout of `init` and `join` (swarmRequestTimeout); `join` continues in the background.
READY_S: Seconds = 20.0
#: Longest wait for a leader after a manager is unlocked.
UNLOCKED_S: Seconds = 5.0
REJOIN = f"this manager must not act on what is left of the swarm's log: {REJOIN_STEPS}"


class NodeRunner:
    """Runs one node at most."""

    def __init__(self, ports: Ports, settings: NodeSettings, api: ApiHooks) -> None:
        self.ports = ports
        self.settings = settings
        self.hooks = NodeHooks(api=api, on_session=self._on_session, on_change=self._tell)
        self.node: Node | None = None
        #: the identity of a node that waits for its unlock key
        self.locked: Identity | None = None
        #: why the node could not run, for `info`
        self.error = ""
        #: held while the node starts or stops
        self.changing = asyncio.Lock()
        #: a node that is to be run; set by init, join and the start
        self._next: asyncio.Queue[Node] = asyncio.Queue()
        self._running: asyncio.Task[None] | None = None
        #: set when the node has a session with a leader
        self._ready = asyncio.Event()
        #: notified when something changed that somebody may wait for
        self._news = Broadcast()
        #: a client waits for the node to come up: what stops it is for that client, not for us
        self._is_tried = False

    async def run(self) -> None:
        """Run each node from `begin` until cancelled.  Raises a node's StateError or OSError."""
        async with asyncio.TaskGroup() as group:
            while True:
                node = await self._next.get()
                if node is self.node:  # else it was ended before it ran
                    self._running = group.create_task(self._run_node(node))

    async def _run_node(self, node: Node) -> None:
        try:
            await node.run()
        except (StateError, OSError, ExceptionGroup) as error:
            first = leaves(error)[0]
            if isinstance(first, CorruptError):
                raise StateError(f"{first} ({REJOIN})") from error
            if not self._is_tried or not isinstance(first, StateError | OSError):
                raise
            self.error = str(first)
            self._tell()
            log.warning("this node could not start", extra={"reason": first})

    # ---- begun and ended

    def begin(self, identity: Identity) -> Node:
        """Create a node with this identity and start it."""
        self._ready.clear()
        self.error = ""
        self.locked = None
        node = Node(identity, self.ports, self.settings, self.hooks)
        self.node = node
        self._next.put_nowait(node)
        return node

    async def unlock(self, key: bytes) -> None:
        """Decrypt the locked node's keys and start it.  Raises WrongKeyError.

        Waits only briefly for the other managers, which may be locked too.
        """
        assert self.locked is not None
        self.begin(opened(self.locked, key, self.ports.crypto))
        try:
            async with asyncio.timeout(UNLOCKED_S):
                await self.until(self.has_session)
        except TimeoutError:
            log.info("unlocked, but no leader was found yet")

    async def end(self) -> None:
        """Stop the node and wait until it has stopped."""
        running = self._running
        self._running = None
        self.node = None
        if running is not None:
            running.cancel()
            await asyncio.wait([running])

    async def undo(self) -> None:
        """Stop the node and delete its files."""
        await self.end()
        await self.forget()

    async def forget(self) -> None:
        """Delete the swarm's files from disk.  Raises OSError."""
        await self.ports.disk.run(lambda: wipe(self.ports.disk))
        self.locked = None

    @contextmanager
    def on_trial(self) -> Iterator[None]:
        """Within this block, a node failure goes to the waiting client; the daemon stays up."""
        self._is_tried = True
        try:
            yield
        finally:
            self._is_tried = False

    # ---- waited for

    @property
    def is_ready(self) -> bool:
        """The node has had a session with a leader."""
        return self._ready.is_set()

    @property
    def is_manager(self) -> bool:
        """The node is a manager that knows the cluster."""
        manager = self.node.manager if self.node else None
        return manager is not None and manager.store.glance().cluster is not None

    def check_running(self) -> None:
        """Raises UnavailableError if something has stopped the node."""
        if self.error:
            raise UnavailableError(self.error)

    def has_session(self) -> bool:
        """Whether the node is ready.  Raises UnavailableError if something has stopped it."""
        self.check_running()
        return self.is_ready

    async def until(self, holds: Callable[[], bool]) -> None:
        """Wait until `holds()` is true, checking it again after each change."""
        while not holds():
            await self._news.wait()

    def _tell(self) -> None:
        self._news.notify()

    def _on_session(self) -> None:
        self._ready.set()
        self._tell()
