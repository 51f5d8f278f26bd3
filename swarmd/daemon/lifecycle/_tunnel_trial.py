"""Tries WireGuard with a manager, before this host joins a swarm that encrypts its traffic.

A real handshake also passes NAT and stateful firewalls, as the tunnel will.  The link and its key
serve only this trial, and carry no traffic.
"""

import asyncio
from collections.abc import Awaitable, Callable

from swarmd.dataplane.overlay import wireguard
from swarmd.dataplane.overlay.wireguard import PROBE_LINK
from swarmd.errors import PreconditionError
from swarmd.model.networking.dataplane import TunnelEnd
from swarmd.model.networking.devices import TUNNEL, TUNNEL_REMEDY
from swarmd.model.networking.encryption import WAY_OUT
from swarmd.ports import Kernel, Seconds

#: WireGuard repeats a handshake after five seconds.
_HANDSHAKE_S: Seconds = 8.0
_POLL_S: Seconds = 0.05
_NEEDED = "the swarm encrypts its traffic with this host"


async def try_tunnel(
    kernel: Kernel, port: int, meet: Callable[[str], Awaitable[TunnelEnd]]
) -> None:
    """Shake hands with a manager, whom `meet` tells this host's key.  Raises SwarmError."""
    try:
        await wireguard.check_support(kernel)
        private_key = await wireguard.generate_key(kernel)
        public_key = await wireguard.derive_public_key(kernel, private_key)
    except OSError as error:
        raise PreconditionError(
            f"{_NEEDED}, but this host cannot encrypt ({error}): {TUNNEL_REMEDY}. {WAY_OUT}"
        ) from error
    try:
        await kernel.run("ip", "link", "del", TUNNEL)  # a former swarm's link has the port
        await wireguard.create_link(kernel, PROBE_LINK)
        await wireguard.listen(kernel, PROBE_LINK, private_key, port)
        await kernel.ip([f"link set {PROBE_LINK} up"])
        manager = await meet(public_key)
        is_answered = await _shake_hands(kernel, manager)
    except OSError as error:
        raise PreconditionError(
            f"{_NEEDED}, but {wireguard.describe_failure(error, port)}"
        ) from error
    finally:
        await kernel.run("ip", "link", "del", PROBE_LINK)
    if not is_answered:
        ports = " and ".join(f"{number}/udp" for number in sorted({port, manager.port}))
        raise PreconditionError(
            f"{_NEEDED}, but WireGuard gets no answer from {manager.address}: open {ports} between "
            f"all hosts, in both directions, and join again. {WAY_OUT}"
        )


async def _shake_hands(kernel: Kernel, manager: TunnelEnd) -> bool:
    peer = ("peer", manager.public_key, "endpoint", manager.endpoint, "persistent-keepalive", "1")
    await kernel.output("wg", "set", PROBE_LINK, *peer)
    now = asyncio.get_running_loop().time
    give_up_at = now() + _HANDSHAKE_S
    while now() < give_up_at:
        # The line has the peer's key, and the time of the handshake or 0.
        listed = await kernel.output("wg", "show", PROBE_LINK, "latest-handshakes")
        if listed.split()[1:] not in ([], ["0"]):
            return True
        await asyncio.sleep(_POLL_S)
    return False
