"""Notices that the host's address has changed."""

import asyncio
import logging
from collections.abc import Awaitable, Callable

from swarmd.peers.address_change import placed
from swarmd.peers.identity import Identity
from swarmd.ports import Seconds
from swarmd.ports.bundle import Ports

log = logging.getLogger(__name__)

#: Interval of checks of the host's address.
LOOK_S: Seconds = 1.0
#: How long an interface may be down before the node moves to another interface's address.
STAYS_S: Seconds = 10.0


async def follow_address(
    ports: Ports, own: Callable[[], Identity], move: Callable[[Identity], Awaitable[None]]
) -> None:
    """Call `move` whenever the host's address has changed, until cancelled.

    `own` returns the node's current identity.  `move` gets the identity with the new address.  If
    `move` raises OSError, it is called again after the next check.
    """
    network = ports.network
    clock = ports.clock
    known_addresses = network.addresses()
    last_seen_at = clock.monotonic()
    while True:
        await asyncio.sleep(LOOK_S)
        identity = placed(own(), network)  # It has the address that the node should use now.
        now = clock.monotonic()
        if identity.advertise_address == own().advertise_address:
            known_addresses = network.addresses()
            last_seen_at = now
        # An address that the machine had all along belongs to another interface.  Wait before
        # moving to that address, because the node's own interface may come up again soon.
        elif identity.host not in known_addresses or now - last_seen_at > STAYS_S:
            try:
                await move(identity)
            except OSError as error:
                log.warning(
                    "could not use the host's new address yet, trying again",
                    extra={"reason": str(error)},
                )
