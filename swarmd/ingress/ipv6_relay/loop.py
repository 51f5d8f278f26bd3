"""Maintains the relay for IPv6 clients of published ports, with its route and rules.

The *relay* is a process that accepts IPv6 clients and connects to the same port over IPv4, where
the routing mesh takes over (see `main`).

The route and the rules do not change as long as a port keeps a backend.  When a task stops, other
nodes wait until this node's IPv4 mesh is updated.  So the relay has a separate loop, and the IPv4
mesh never waits for the relay process to start.
"""

import logging

from swarmd.ingress._pauses import pause_after
from swarmd.ingress.balance import IPV6
from swarmd.ingress.ipv6_relay import rules
from swarmd.ingress.marks import RELAY_PORT
from swarmd.ingress.port_reservations import Reservations
from swarmd.ingress.published import NO_PORTS, NONE_TAKEN, Published, Taken
from swarmd.ingress.stale_flows import StalePortFlows
from swarmd.lib.bell import Bell
from swarmd.linux.background import STOPS_LAST, own_command, start_apart
from swarmd.linux.firewall.table_writer import TableWriter
from swarmd.ports import Kernel
from swarmd.ports.kernel import IdleRelay

log = logging.getLogger(__name__)


class RelayLoop:
    """Keeps published ports reachable on the IPv6 addresses of one node."""

    def __init__(self, kernel: Kernel, idle_relay: IdleRelay | None = None) -> None:
        """Without `idle_relay`, the relay process runs whether it has clients or not."""
        self._kernel = kernel
        self._idle_relay = idle_relay
        self._reservations = Reservations(kernel, is_ipv6=True)
        self._wakeup = Bell()
        #: the newest published ports, and those of them that other programs use on IPv4
        self._wanted_state: tuple[Published, Taken] | None = None
        self._is_full_check_due = True
        #: whether this swarmd has started a relay, which then has the same version
        self._has_started = False
        self._rules = rules.RelayRules()
        self._writer = TableWriter(kernel)
        self._stale_flows = StalePortFlows(kernel, IPV6)
        #: whether the rules, the route and the relay are in place; None if unknown
        self._is_up: bool | None = None
        #: why the last write failed; empty if it succeeded
        self._problem = ""

    @property
    def warnings(self) -> tuple[str, ...]:
        """Warnings about published ports that this node does not serve over IPv6."""
        problem = (
            f"WARNING: published ports are not answered on IPv6 addresses of this node: "
            f"{self._problem}"
        )
        ports = (*self._reservations.warnings, *self._reservations.shortage_warnings)
        return (problem, *ports) if self._problem else ports

    def follow(self, ports: Published, taken: Taken, *, is_look: bool) -> None:
        """Set the state that the mesh has just written for IPv4; `is_look` requests a full check."""
        old_state = self._wanted_state
        self._wanted_state = (ports, taken)
        is_unchanged = old_state is not None and _relay_inputs(*old_state) == _relay_inputs(
            ports, taken
        )
        needs_retry = bool(self._problem) or self._reservations.lacks_ports
        if is_unchanged and not is_look and not needs_retry:
            return
        self._is_full_check_due = self._is_full_check_due or is_look
        self._wakeup.ring()

    def forget_flows(self) -> None:
        """Have the next round check the UDP flows of all ports: rules may have been missing."""
        self._stale_flows.forget()

    async def run(self) -> None:
        """Keep the relay and its rules up to date until cancelled; both stay afterwards."""
        try:
            while True:
                await self._wakeup.wait()
                if self._wanted_state is not None:
                    await self._reconcile(*self._wanted_state)
        finally:
            self._reservations.release()

    async def _reconcile(self, ports: Published, taken: Taken) -> None:
        """Write the wanted state.  A failure becomes a warning, and the next check retries."""
        is_full_check = self._is_full_check_due
        self._is_full_check_due = False
        try:
            await self._write(ports, taken, is_full_check=is_full_check)
        except OSError as error:
            if str(error) != self._problem:
                log.warning(
                    "published ports are not answered on IPv6 addresses",
                    extra={"reason": str(error)},
                )
            self._problem = str(error)
        else:
            self._problem = ""

    async def _write(self, ports: Published, taken: Taken, *, is_full_check: bool) -> None:
        """Set up relay, route and rules, or remove them if no port is published."""
        if not ports.ways:
            await self._reservations.take(ports)
            if self._is_up is not False:
                await self.remove()
            return
        if not self._kernel.has_ipv6():
            self._is_up = None
            return
        if is_full_check or not self._is_up:
            self._writer.forget()
            self._is_up = None
            await self._ensure_relay()
            await self._kernel.ip([rules.WAY])  # Add the route to the relay's addresses.
            await self._open_firewall(is_wanted=True)
        taken_on_ipv6 = await self._reservations.take(ports, excluding=taken.everywhere)
        everywhere = taken.everywhere | taken_on_ipv6.everywhere
        taken = Taken(everywhere=everywhere, inside=taken_on_ipv6.inside)
        table = self._rules.of(ports, taken)
        await pause_after(len(ports.ways))
        await self._writer.write([table])
        self._is_up = True
        await self._stale_flows.delete(ports, taken)

    async def remove(self) -> None:
        """Remove the rules and the route, and stop the relay after its last client.

        Raises OSError.
        """
        if self._kernel.has_ipv6():
            await self._writer.write([rules.NO_TABLE])
            await self._open_firewall(is_wanted=False)
            if await self._is_listening():
                await self._kernel.output(*own_command("relay", "--end"))
            await self._kernel.run(*rules.NO_WAY)  # Delete the route to the relay's addresses.
            await self._stale_flows.delete(NO_PORTS, NONE_TAKEN)
        self._is_up = False
        self._has_started = False
        self._rules = rules.RelayRules()

    async def _ensure_relay(self) -> None:
        """Make sure that the relay's port is served.

        A relay from an earlier run of swarmd is replaced, because its version may differ.
        """
        is_listening = await self._is_listening()
        if self._idle_relay is not None and not is_listening:
            await self._idle_relay.listen()
        elif not (self._has_started and is_listening):
            await start_relay(self._kernel)
        elif self._idle_relay is not None:
            await self._idle_relay.take_over()
        self._has_started = True

    async def _is_listening(self) -> bool:
        users = await self._kernel.port_users("tcp", RELAY_PORT)
        return any(user.address == "*" or ":" in user.address for user in users)

    async def _open_firewall(self, *, is_wanted: bool) -> None:
        """Add or remove the ip6tables rules that admit clients to the relay."""
        try:
            listed = await self._kernel.output(*rules.LIST)
        except OSError as error:
            # A host without ip6tables has no such rules.
            log.debug("could not read the ip6tables rules", extra={"reason": str(error)})
            return
        for command in rules.firewall_changes(listed, is_wanted=is_wanted):
            await self._kernel.output(*command)


async def start_relay(kernel: Kernel, *, is_stopping: bool = False) -> None:
    """Start a relay, which takes the sockets from whoever has them.  Raises OSError."""
    description = "Published ports of the swarm for IPv6 clients"
    stop_order = () if is_stopping else STOPS_LAST
    settings = ("Restart=on-failure", *stop_order)
    await start_apart(
        kernel, "relay", description=description, settings=settings, name="ipv6-relay"
    )


def _relay_inputs(ports: Published, taken: Taken) -> tuple[object, ...]:
    """Return the parts of the state that the relay's rules depend on."""
    return taken, ports.is_served, ports.addresses
