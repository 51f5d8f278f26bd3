"""Traces a packet through the tables that daemons wrote into their simulated kernels.

It reads only the kernel's rule text and entries, so it is independent of the product's planning.
"""

import re
import struct
from collections.abc import Iterator, Mapping, Sequence
from ipaddress import IPv4Address

import msgspec

from swarmd.ingress.marks import OVERLAY_TABLE
from swarmd.model.network import Network
from swarmd.model.networking.devices import bridge_name, engine_name, vxlan_name
from swarmd.ports import Container
from swarmd.sim.fakes.kernel import KernelState
from swarmd.sim.world import Machine

_PUBLISHED = re.compile(r"tcp \. (\d+) : goto (\w+)")
_LIMIT = re.compile(r"tcp_(\d+) ip daddr != \{ (.*) \} accept")
_VIRTUAL = re.compile(r"([\d.]+) : goto (\w+)")
_BACKEND = re.compile(r"\d+ : ([\d.]+)(?: \. (\d+))?[, ]")
_SINGLE_BACKEND = re.compile(r"dnat to ([\d.]+)(?::(\d+))?$")
_BACKEND_MAP = re.compile(r"mod (\d+) map @(\w+)(?::(\d+))?")
#: The header of a DNS query: its id, the flag for "recursion desired", and one question.
_QUERY_HEADER = struct.pack("!6H", 1, 0x0100, 1, 0, 0, 0)
_A_IN = struct.pack("!2H", 1, 1)
_RCODE_MASK = 0x000F


class Backend(msgspec.Struct, frozen=True, order=True):
    """Where a rule sends a connection. Port 0 means the port that the client asked for."""

    address: str
    port: int


def published(kernel: KernelState) -> Mapping[int, list[Backend]]:
    """The backends of each published TCP port, according to the host's rules."""
    text = kernel.tables[0]
    return {
        int(port): _list_chain_backends(text, chain) for port, chain in _PUBLISHED.findall(text)
    }


def limits(kernel: KernelState) -> set[str]:
    """`ADDRESS:PORT` for each published TCP port that the host's rules limit to an address."""
    return {f"{address}:{port}" for port, address in _LIMIT.findall(kernel.tables[0])}


def virtual(kernel: KernelState, container: Container) -> Mapping[str, list[Backend]]:
    """The backends of each virtual address, according to the container's rules."""
    text = kernel.tables.get(container.pid, "")
    return {address: _list_chain_backends(text, chain) for address, chain in _VIRTUAL.findall(text)}


def _list_chain_backends(text: str, name: str) -> list[Backend]:
    """Return the backends of the chain's first NAT rule, and its canaries.

    An empty list means that connections are refused.
    """
    canaries: list[Backend] = []
    for line in text.splitlines():
        if line.startswith("add rule") and f" {name} " in line and " dnat " in line:
            if draw := _BACKEND_MAP.search(line):
                slots = re.findall(rf"(?m) {draw[2]} (\d+) : ([\d.]+)$", text)
                drawn = (address for slot, address in slots if int(slot) < int(draw[1]))
                return sorted(Backend(address, int(draw[3] or 0)) for address in drawn)
            found = _BACKEND.findall(line) or _SINGLE_BACKEND.findall(line)
            backends = [Backend(address, int(port or 0)) for address, port in found]
            if " numgen random " not in line:
                return sorted((*canaries, *backends))
            canaries = backends
    return []


class Wire:
    """Follows packets between the hosts, to the containers that are attached to their bridges."""

    def __init__(self, machines: Sequence[Machine]) -> None:
        self._by_address = {machine.host.address: machine for machine in machines}

    def bridged(self, source: Machine, network: Network, address: str) -> Container | None:
        """The container that receives a frame sent into the network's bridge on `source`."""
        if not _has_bridge(source, network):
            return None
        if (here := _find_local_container(source, network, address)) is not None:
            return here
        target = self._follow_tunnel(source, network, address)
        return None if target is None else _find_local_container(target, network, address)

    def routed(self, source: Machine, network: Network, address: str) -> Container | None:
        """The container that receives a packet from the host, either locally or through a tunnel."""
        if (here := _find_local_container(source, network, address)) is not None:
            return here
        route = source.host.kernel.routes.get((OVERLAY_TABLE, address))
        if route is None or route.device != bridge_name(network.vni):
            return None
        target = self._follow_tunnel(source, network, route.gateway)
        return None if target is None else _find_local_container(target, network, address)

    def _follow_tunnel(self, source: Machine, network: Network, address: str) -> Machine | None:
        """Return the host to which VXLAN sends packets for an address, if that host has the bridge."""
        kernel = source.host.kernel
        port = vxlan_name(network.vni)
        mac = kernel.neighbours.get((port, address), "")
        target = self._by_address.get(kernel.forwarding.get((port, mac), ""))
        return target if target is not None and _has_bridge(target, network) else None


def _has_bridge(machine: Machine, network: Network) -> bool:
    """Whether the host has the network's bridge, with the network's VXLAN port attached to it."""
    links = machine.host.kernel.links
    bridge = bridge_name(network.vni)
    port = links.get(vxlan_name(network.vni))
    return bridge in links and port is not None and port.master == bridge


def _find_local_container(machine: Machine, network: Network, address: str) -> Container | None:
    name = engine_name(network.id)
    for container in machine.engine.containers.values():
        if container.status == "running" and container.addresses.get(name) == address:
            return container
    return None


def ask(kernel: KernelState, resolver: str, source: str, name: str) -> tuple[str, ...] | None:
    """Return the addresses that a resolver gives for `name`, or None unless it answers at once."""
    answer = kernel.resolvers.get(resolver)
    if answer is None:
        return None
    labels = b"".join(bytes([len(label)]) + label.encode() for label in name.split("."))
    question = labels + b"\0" + _A_IN
    answers: list[bytes] = []
    answer(_QUERY_HEADER + question, source, answers.append, is_tcp=True)
    if not answers or struct.unpack_from("!H", answers[0], 2)[0] & _RCODE_MASK:
        return None
    return tuple(sorted(_parse_a_records(answers[0], len(_QUERY_HEADER) + len(question))))


def _parse_a_records(packet: bytes, start: int) -> Iterator[str]:
    (count,) = struct.unpack_from("!H", packet, 6)
    for position in range(count):
        # Each answer takes 16 bytes, of which the last four are the address.
        at = start + position * 16
        yield str(IPv4Address(packet[at + 12 : at + 16]))
