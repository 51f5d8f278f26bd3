"""Deletes the conntrack entries of UDP flows that no longer match the published ports.

Such a flow either began before its port had a backend, or continues after its port was unpublished.
NAT decides once for each flow, and a steady sender keeps its entry alive.  Once the entry is
deleted, the sender's next datagram meets the current rules.  `udp_flows` handles the changes
between backends.
"""

import ipaddress
from collections.abc import Collection, Mapping
from functools import partial

from swarmd.ingress.balance import IPV4, IPV6, Family
from swarmd.ingress.marks import RELAY_ENTRY, relayed_port
from swarmd.ingress.published import Published, Taken
from swarmd.ingress.udp_flows import listed_backends
from swarmd.model.networking.port_addresses import Addresses, matches
from swarmd.ports import Kernel, UdpFlow


class StalePortFlows:
    """Tracks the published UDP ports of one address family, and deletes their stale flows."""

    def __init__(self, kernel: Kernel, family: Family) -> None:
        self._kernel = kernel
        self._family = family
        #: the ports that may have translated flows; None until they are known
        self._published: set[int] | None = None
        #: number of a served port → its *scope* when its untranslated flows were last deleted.  A
        #: scope is (the host addresses that the port is limited to, whether another program has the
        #: port on loopback)
        self._served: dict[int, tuple[Addresses, bool]] = {}

    async def read(self) -> None:
        """Note the IPv4 ports that an earlier run left.  Call before the first write of rules."""
        elements = await listed_backends(self._kernel) or ()
        self._published = {int(element.partition(" . ")[0]) for element in elements}

    def forget(self) -> None:
        """Check all ports the next time: their rules may have been missing for a while."""
        self._served = {}

    async def delete(self, ports: Published, taken: Taken) -> None:
        """Delete the flows that contradict the rules for these ports.  Raises OSError."""
        published = {int(number) for number in ports.datagrams}
        served: dict[int, tuple[Addresses, bool]] = {}
        for number in published:
            port = ("udp", number)
            if ports.is_served[port] and port not in taken.everywhere:
                served[number] = (ports.addresses.get(port, ()), port in taken.inside)
        opened = {
            number: scope for number, scope in served.items() if self._served.get(number) != scope
        }
        # After a start we may not know which ports were closed, and must look at all flows.
        are_old_ports_known = self._published is not None
        closed = (self._published or set()) - published
        if opened or closed or not are_old_ports_known:
            links = await self._kernel.list_links() if opened else ()
            own_addresses = {address for link in links for address in link.addresses}
            await self._kernel.forget_udp_flows(
                partial(self._is_stale, opened, own_addresses, published),
                {*opened, *closed} if are_old_ports_known else (),
                is_ipv6=self._family is IPV6,
            )
        self._published = published
        self._served = served

    def _is_stale(
        self,
        opened: Mapping[int, tuple[Addresses, bool]],
        own_addresses: Collection[str],
        published: Collection[int],
        flow: UdpFlow,
    ) -> bool:
        """Return whether a flow contradicts the current rules.

        A translated flow is stale if its port is no longer published.  An untranslated flow is
        stale if it goes to a newly served port, on an address that the mesh answers.
        """
        if flow.backend and self._family is IPV4:
            return flow.port not in published and flow.port in (self._published or ())
        if flow.backend:
            return flow.port not in published and bool(relayed_port(flow.backend))
        return flow.port in opened and self._goes_to_mesh(flow, opened[flow.port], own_addresses)

    @staticmethod
    def _goes_to_mesh(
        flow: UdpFlow, scope: tuple[Addresses, bool], own_addresses: Collection[str]
    ) -> bool:
        """Return whether the mesh answers the flow's port on its address; see `_served`."""
        if flow.address == RELAY_ENTRY:
            return True
        addresses, is_loopback_taken = scope
        is_loopback = ipaddress.ip_address(flow.address).is_loopback
        # On loopback the mesh answers unless another program has the port there.
        is_mesh_address = not is_loopback_taken if is_loopback else flow.address in own_addresses
        if not is_mesh_address:
            return False
        return not addresses or matches(addresses, flow.address)
