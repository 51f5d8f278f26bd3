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
_ONLY = re.compile(r"dnat to ([\d.]+)(?::(\d+))?$")
_DRAW = re.compile(r"mod (\d+) map @(\w+)(?::(\d+))?")
#: id, flags (recursion desired), one question
_QUESTION = struct.pack("!6H", 1, 0x0100, 1, 0, 0, 0)
_A_IN = struct.pack("!2H", 1, 1)
_RCODE = 0x000F


class Backend(msgspec.Struct, frozen=True, order=True):
    """Where a rule sends a connection; port 0 = the port that was asked for."""

    address: str
    port: int


def published(kernel: KernelState) -> Mapping[int, list[Backend]]:
    """The backends of each published TCP port, according to the host's rules."""
    text = kernel.tables[0]
    return {int(port): _chain(text, chain) for port, chain in _PUBLISHED.findall(text)}


def limits(kernel: KernelState) -> set[str]:
    """`ADDRESS:PORT` for each published TCP port that the host's rules limit to an address."""
    return {f"{address}:{port}" for port, address in _LIMIT.findall(kernel.tables[0])}


def virtual(kernel: KernelState, container: Container) -> Mapping[str, list[Backend]]:
    """The backends of each virtual address, according to the container's rules."""
    text = kernel.tables.get(container.pid, "")
    return {address: _chain(text, chain) for address, chain in _VIRTUAL.findall(text)}


def _chain(text: str, name: str) -> list[Backend]:
    """The backends of the chain's first NAT rule, and its canaries; none = refused."""
    canaries: list[Backend] = []
    for line in text.splitlines():
        if line.startswith("add rule") and f" {name} " in line and " dnat " in line:
            if draw := _DRAW.search(line):
                slots = re.findall(rf"(?m) {draw[2]} (\d+) : ([\d.]+)$", text)
                drawn = (address for slot, address in slots if int(slot) < int(draw[1]))
                return sorted(Backend(address, int(draw[3] or 0)) for address in drawn)
            found = _BACKEND.findall(line) or _ONLY.findall(line)
            backends = [Backend(address, int(port or 0)) for address, port in found]
            if " numgen random " not in line:
                return sorted((*canaries, *backends))
            canaries = backends
    return []


class Wire:
    """The hosts, and what is plugged into their bridges."""

    def __init__(self, machines: Sequence[Machine]) -> None:
        self._by_address = {machine.host.address: machine for machine in machines}

    def bridged(self, source: Machine, network: Network, address: str) -> Container | None:
        """The container that receives a frame sent into the network's bridge on `source`."""
        if not _has_bridge(source, network):
            return None
        if (here := _plugged(source, network, address)) is not None:
            return here
        target = self._tunnelled(source, network, address)
        return None if target is None else _plugged(target, network, address)

    def routed(self, source: Machine, network: Network, address: str) -> Container | None:
        """The container that receives a packet from the host; a remote one, via its node's bridge."""
        if (here := _plugged(source, network, address)) is not None:
            return here
        route = source.host.kernel.routes.get((OVERLAY_TABLE, address))
        if route is None or route.device != bridge_name(network.vni):
            return None
        target = self._tunnelled(source, network, route.gateway)
        return None if target is None else _plugged(target, network, address)

    def _tunnelled(self, source: Machine, network: Network, address: str) -> Machine | None:
        """The host to which the VXLAN port sends what is for an address, if that has one too."""
        kernel = source.host.kernel
        port = vxlan_name(network.vni)
        mac = kernel.neighbours.get((port, address), "")
        target = self._by_address.get(kernel.forwarding.get((port, mac), ""))
        return target if target is not None and _has_bridge(target, network) else None


def _has_bridge(machine: Machine, network: Network) -> bool:
    """The bridge stands, with a VXLAN port of the right number in it."""
    links = machine.host.kernel.links
    bridge = bridge_name(network.vni)
    port = links.get(vxlan_name(network.vni))
    return bridge in links and port is not None and port.master == bridge


def _plugged(machine: Machine, network: Network, address: str) -> Container | None:
    name = engine_name(network.id)
    for container in machine.engine.containers.values():
        if container.status == "running" and container.addresses.get(name) == address:
            return container
    return None


def ask(kernel: KernelState, resolver: str, source: str, name: str) -> tuple[str, ...] | None:
    """The addresses that a resolver returns for `name`; None if it gives none, or not at once."""
    answer = kernel.resolvers.get(resolver)
    if answer is None:
        return None
    labels = b"".join(bytes([len(label)]) + label.encode() for label in name.split("."))
    question = labels + b"\0" + _A_IN
    answers: list[bytes] = []
    answer(_QUESTION + question, source, answers.append, is_tcp=True)
    if not answers or struct.unpack_from("!H", answers[0], 2)[0] & _RCODE:
        return None
    return tuple(sorted(_records(answers[0], len(_QUESTION) + len(question))))


def _records(packet: bytes, start: int) -> Iterator[str]:
    (count,) = struct.unpack_from("!H", packet, 6)
    for position in range(count):
        at = start + position * 16
        yield str(IPv4Address(packet[at + 12 : at + 16]))
