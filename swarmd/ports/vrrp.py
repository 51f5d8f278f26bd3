"""The interface to a node's VRRP router, which runs as a separate process.

The routers of the nodes elect the *holder* of the *floating address*, an IP address that moves
between nodes.  A node's *fitness* says how well the node can serve clients.
"""

from collections.abc import Awaitable, Callable, Collection, Mapping
from enum import IntEnum
from typing import Protocol

import msgspec

#: The holder advertises itself this often.  Another router takes over after three to four intervals.
ADVERT_INTERVAL_S = 0.4
#: A fitness that is not renewed for this long counts as `FAILING`, and the router no longer takes
#: the address over.
FITNESS_LIFETIME_S = 30
#: A relay (`Vrrp.relay_connections`) ends by itself after this time, which is longer than any
#: hand-over of the address.
RELAY_LIFETIME_S = 20


class Fitness(IntEnum):
    """How well a node can serve the floating address.

    The fittest node holds the address.  Among equally fit nodes, the address stays where it is.
    """

    FAILING = 0
    #: Also the fitness of a node that reaches most services, but not all.
    DRAINING = 1
    READY = 2


class VrrpConfig(msgspec.Struct, frozen=True, kw_only=True):
    """The settings of one node's router.  All addresses are IPv4, and have been validated."""

    address: str
    #: The interface that has `source`, and gets `address`.
    interface: str
    source: str
    peers: tuple[str, ...]
    #: a program moves the address, so the nodes need not share its network
    is_routed: bool = False


#: Raises ProgramError or OSError unless a router would accept the configuration.  Starts none.
CheckVrrpConfig = Callable[[VrrpConfig], Awaitable[None]]


class Vrrp(Protocol):
    """This node's router.  All coroutines raise OSError or ProgramError."""

    def may_run(self) -> bool:
        """Whether a router was started since the host's boot, and not stopped."""
        ...

    def check_installed(self) -> None:
        """Raise ProgramError if the router cannot be started."""
        ...

    async def read_config(self) -> VrrpConfig | None:
        """Return the router's last config, even from an earlier swarmd, or None unless it `may_run`."""
        ...

    async def is_running(self) -> bool:
        """Whether its process exists, and is not suspended."""
        ...

    async def start(self, config: VrrpConfig) -> None:
        """Start the router with the fitness `FAILING`."""
        ...

    async def is_outdated(self) -> bool:
        """Whether the router needs a restart, as after an update of its program or a library."""
        ...

    async def restart(self, config: VrrpConfig) -> None:
        """Give up the address, and start anew as `FAILING`.

        The effects of `relay_connections` and `retain_address` continue.
        """
        ...

    async def reload(self, config: VrrpConfig) -> None:
        """Change the peers.  The address stays where it is."""
        ...

    async def set_fitness(self, fitness: Fitness | None) -> None:
        """Set the node's fitness.  None renews the last one."""
        ...

    async def stop(self) -> None:
        """End the router and release the address, even if the router has crashed."""
        ...

    async def probe(self, interface: str, addresses: Collection[str]) -> Mapping[str, set[str]]:
        """Return for each address, the MAC addresses that answer ARP for it."""
        ...

    async def relay_connections(self, config: VrrpConfig, old_holder: str) -> None:
        """When the address moves here, forward the older TCP connections to `old_holder`."""
        ...

    async def retain_address(self, config: VrrpConfig) -> None:
        """Go on answering the packets that arrive for the address, also after it has moved."""
        ...

    async def end_retention(self, config: VrrpConfig) -> None:
        """Undo `retain_address`, if this swarmd or an earlier one has called it."""
        ...

    async def reset_connections(self, address: str) -> None:
        """Tell the clients of the host's sockets at the address that their connections are over."""
        ...

    async def run_program(self, path: str, address: str) -> None:
        """Run the operator's program that leads the address to this host."""
        ...
