"""Sends the leader's address to nodes that have not found it after a recovery or restore.

A recovery or restore makes one node the only manager, and begins a new *epoch* of the swarm.  The
workers know only the old managers, which may be gone, and the former managers may have elected a
leader of their own.  So the new leader calls each node until that node connects to it.

Managers that joined after the backup was made have no record.  The leader learns their addresses
from the replies of other nodes.  If the leader of an earlier epoch announces itself to this leader,
it gets an announcement in return.
"""

import asyncio
import logging
from collections.abc import Awaitable, Callable, Collection

from swarmd.errors import SwarmError
from swarmd.manager.recovery import AnnouncementReply, LeaderAnnouncement
from swarmd.model.ids import NodeID
from swarmd.net.addresses import ip_in
from swarmd.ports import Seconds
from swarmd.store.find import managers_of
from swarmd.store.store import Store

log = logging.getLogger(__name__)

#: The interval between two rounds of announcements.
AGAIN_S: Seconds = 2.0

#: The maximum number of managers without a record to which the leader announces itself.
MOST_UNKNOWN = 16

#: Sends an announcement to the node at a host.  Raises SwarmError or ConnectionError.
Announce = Callable[[str, LeaderAnnouncement], Awaitable[AnnouncementReply]]


class LeaderAnnouncer:
    """Contacts nodes that have no session, during one leadership term."""

    def __init__(
        self, store: Store, has_session: Callable[[NodeID], bool], announce: Announce
    ) -> None:
        self._store = store
        self._has_session = has_session
        self._announce = announce
        #: the hosts of managers that have no record, and have not got the announcement yet
        self._unknown_hosts: set[str] = set()

    async def run(self) -> None:
        """Run until cancelled.  Does nothing in a swarm that was never recovered or restored."""
        while True:
            await asyncio.sleep(AGAIN_S)
            view = self._store.glance()
            if view.cluster is None or not view.cluster.begun_at:
                continue
            announcement = LeaderAnnouncement(
                begun_at=view.cluster.begun_at, managers=managers_of(view)
            )
            nodes = view.nodes().values()
            absent_hosts = {node.status.addr for node in nodes if not self._has_session(node.id)}
            known_hosts = {node.status.addr for node in nodes}
            async with asyncio.TaskGroup() as group:
                for host in sorted((absent_hosts | self._unknown_hosts) - {""}):
                    group.create_task(self._announce_to(host, announcement, known_hosts))

    async def _announce_to(
        self, host: str, announcement: LeaderAnnouncement, known_hosts: Collection[str]
    ) -> None:
        try:
            reply = await self._announce(host, announcement)
        except (SwarmError, ConnectionError) as error:
            log.debug(
                "could not send the managers' addresses to a node",
                extra={"host": host, "reason": str(error)},
            )
            return
        self._unknown_hosts.discard(host)
        for manager in reply.managers:
            manager_host = ip_in(manager.address)
            if manager_host and manager_host not in known_hosts:
                self.hear_of(manager_host)

    def hear_of(self, host: str) -> None:
        """Also announce to `host`, which is or was a leader in another epoch of the swarm."""
        if len(self._unknown_hosts) < MOST_UNKNOWN:
            self._unknown_hosts.add(host)
