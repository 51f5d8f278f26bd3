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
    """Run until cancelled.  `move` gets the identity with the new address, and may raise OSError."""
    network = ports.network
    clock = ports.clock
    known = network.addresses()
    since = clock.monotonic()
    while True:
        await asyncio.sleep(LOOK_S)
        identity = placed(own(), network)
        now = clock.monotonic()
        if identity.advertise_address == own().advertise_address:
            known = network.addresses()
            since = now
        # One that the machine had all along is of another link: the node's own may be up again soon.
        elif identity.host not in known or now - since > STAYS_S:
            try:
                await move(identity)
            except OSError as error:
                log.warning(
                    "could not use the host's new address yet, trying again",
                    extra={"reason": str(error)},
                )
