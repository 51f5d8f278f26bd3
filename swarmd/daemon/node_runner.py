"""Starts, runs and stops this machine's node, and lets callers wait for it.

A daemon has one `NodeRunner`.  The commands `init`, `join` and `leave` start and stop the node
through that runner.  Each command holds the lock `changing` meanwhile, so that there is at most one
node.
"""

import asyncio
import logging
from collections.abc import Callable, Iterator
from contextlib import contextmanager

from swarmd.errors import StateError, UnavailableError
from swarmd.lib.bell import Broadcast
from swarmd.lib.tasks import leaves
from swarmd.manager.hooks import ApiHooks, NodeHooks
from swarmd.model.node import Role
from swarmd.node.node import Node
from swarmd.node.settings import NodeSettings
from swarmd.peers.identity import Identity, advise_on_damage, wipe
from swarmd.peers.sealed_keys import opened
from swarmd.ports import Seconds
from swarmd.ports.bundle import Ports
from swarmd.raft.interface import CorruptError

log = logging.getLogger(__name__)

#: The timeout of `init` and `join` (Docker's swarmRequestTimeout).  A join then continues in the
#: background.
READY_S: Seconds = 20.0
#: The longest wait for a leader after a manager is unlocked.
UNLOCKED_S: Seconds = 5.0


class NodeRunner:
    """Runs one node at most."""

    def __init__(self, ports: Ports, settings: NodeSettings, api: ApiHooks) -> None:
        self.ports = ports
        self.settings = settings
        self.hooks = NodeHooks(api=api, on_session=self._on_session, on_change=self._notify_waiters)
        self.node: Node | None = None
        #: The identity of a node that waits for its unlock key.
        self.locked: Identity | None = None
        #: Why the node could not run, for `docker info`.
        self.error = ""
        #: Held while the node starts or stops.
        self.changing = asyncio.Lock()
        #: The nodes that `begin` has created, and that `run` has yet to start.
        self._nodes_to_run: asyncio.Queue[Node] = asyncio.Queue()
        self._running: asyncio.Task[None] | None = None
        #: Set once the node has had a session with a leader.
        self._ready = asyncio.Event()
        #: Notified after each change that a caller of `until` may wait for.
        self._changed = Broadcast()
        #: Whether a client waits for the node to start.  A failure then goes to that client, and
        #: does not stop the daemon.
        self._has_waiting_client = False

    async def run(self) -> None:
        """Run each node from `begin` until cancelled.  Raises a node's StateError or OSError."""
        async with asyncio.TaskGroup() as group:
            while True:
                node = await self._nodes_to_run.get()
                if node is self.node:  # Otherwise `end` was called before the node could run.
                    self._running = group.create_task(self._run_node(node))

    async def _run_node(self, node: Node) -> None:
        try:
            await node.run()
        except (StateError, OSError, ExceptionGroup) as error:
            first_error = leaves(error)[0]
            if isinstance(first_error, CorruptError):
                cause = (
                    f"{first_error}: this manager must not act on what is left of the swarm's log"
                )
                steps = advise_on_damage(node.identity.node_id, Role.MANAGER)
                raise StateError(cause).with_steps(*steps) from error
            if not self._has_waiting_client or not isinstance(first_error, StateError | OSError):
                raise
            self.error = str(first_error)
            self._notify_waiters()
            log.warning("this node could not start", extra={"reason": first_error})

    # ---- starting and stopping

    def begin(self, identity: Identity) -> Node:
        """Create a node with this identity and start it."""
        self._ready.clear()
        self.error = ""
        self.locked = None
        node = Node(identity, self.ports, self.settings, self.hooks)
        self.node = node
        self._nodes_to_run.put_nowait(node)
        return node

    async def unlock(self, key: bytes) -> None:
        """Decrypt the locked node's keys and start it.  Raises WrongKeyError.

        Waits only briefly for the other managers, which may be locked too.
        """
        assert self.locked is not None
        decrypted_identity = opened(self.locked, key, self.ports.crypto)
        self.begin(decrypted_identity)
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
        self._has_waiting_client = True
        try:
            yield
        finally:
            self._has_waiting_client = False

    # ---- waiting

    @property
    def is_ready(self) -> bool:
        """Whether the node has had a session with a leader."""
        return self._ready.is_set()

    @property
    def is_manager(self) -> bool:
        """Whether the node is a manager that has the cluster's record."""
        manager = self.node.manager if self.node else None
        return manager is not None and manager.store.glance().cluster is not None

    def check_running(self) -> None:
        """Raise UnavailableError if an error has stopped the node."""
        if self.error:
            raise UnavailableError(self.error)

    def has_session(self) -> bool:
        """Whether the node is ready.  Raises UnavailableError if something has stopped it."""
        self.check_running()
        return self.is_ready

    async def until(self, holds: Callable[[], bool]) -> None:
        """Wait until `holds()` is true, checking it again after each change."""
        while not holds():
            await self._changed.wait()

    def _notify_waiters(self) -> None:
        self._changed.notify()

    def _on_session(self) -> None:
        self._ready.set()
        self._notify_waiters()
