"""Saves the node's identity (its id, role, certificate, keys and known managers) to disk.

The node works from the identity in memory.  So if the disk is full, the node keeps running, and the
write is retried in the background.
"""

import asyncio
import logging
from collections.abc import Callable

from msgspec.structs import replace

from swarmd.lib.bell import Bell
from swarmd.model.assignment import SessionMessage
from swarmd.peers.identity import Identity
from swarmd.peers.sealed_keys import save
from swarmd.ports import Seconds
from swarmd.ports.bundle import Ports

log = logging.getLogger(__name__)

#: Retry interval after the identity could not be written.
SAVE_AGAIN_S: Seconds = 1.0


def apply_session(identity: Identity, message: SessionMessage) -> Identity:
    """Return the identity with what the leader's message says of the swarm."""
    return replace(
        identity,
        managers=message.managers or identity.managers,
        gossip_keys=message.gossip_keys,
        trusted=message.trusted or identity.trusted,
        demoted=message.demoted or identity.demoted,
        swarm_level=message.swarm_level or identity.swarm_level,
    )


class IdentityWriter:
    """Writes the newest identity, and knows which one the disk has."""

    def __init__(
        self,
        written: Identity,
        newest: Callable[[], Identity],
        ports: Ports,
        on_certificates: Callable[[], None],
    ) -> None:
        #: the identity that is on disk
        self.written = written
        self._get_newest_identity = newest
        self._ports = ports
        #: called after a new certificate or new trusted roots were written
        self._on_certificates = on_certificates
        self._writer_wakeup = Bell()
        if newest() != written:
            self.write_soon()

    def write_soon(self) -> None:
        """Have `run` write the newest identity."""
        self._writer_wakeup.ring()

    async def write(self, identity: Identity) -> None:
        """Write the identity, and return once it is on disk.  Raises OSError."""
        await save(identity, self._ports)
        before = self.written
        self.written = identity
        if (before.certificate, before.trusted) != (identity.certificate, identity.trusted):
            self._on_certificates()

    async def run(self) -> None:
        """Write the identity after each `write_soon`, retrying on failure, until cancelled."""
        while True:
            await self._writer_wakeup.wait()
            try:
                await self.write(self._get_newest_identity())
            except OSError as error:
                log.error(  # noqa: TRY400  no trace needed
                    "could not write this node's identity to its disk, trying again",
                    extra={"reason": str(error)},
                )
                self.write_soon()
                await asyncio.sleep(SAVE_AGAIN_S)
