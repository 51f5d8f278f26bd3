"""Builds the nftables chain that spreads new connections over backends.

NAT hooks see only a connection's first packet, so refilling a chain affects no open connection.

A few backends are listed in the rule itself.  Many backends get numbered *slots* in a named map, so
that adding or removing one usually changes a single element.  Changing a rule would make the kernel
validate the whole table.  A connection that draws an empty slot draws again in the next rule.

*Canaries* are the tasks of a new version that get a fixed percentage of the connections.  They have
a separate rule, which comes first and matches that percentage.
"""

import ipaddress
from collections.abc import Collection, Iterable, Mapping
from functools import lru_cache

import msgspec

from swarmd.lib.layered import Members, edited
from swarmd.linux.firewall.ruleset import Chain, Set
from swarmd.model.networking.dataplane import Backend
from swarmd.model.networking.dataplane_diff import differing

#: A chain starts to use slots at this many backends, and stops only below half as many.  So a
#: rolling update near the threshold does not create and delete the map at each step.
_MIN_BACKENDS_FOR_SLOTS = 10
#: A connection draws a slot at most this many times, and then goes to the fallback backend.
_MAX_DRAWS = 3
#: The map is compacted before the fallback backend gets this much more than its share.
_MAX_FALLBACK_EXCESS = 0.01
#: A map is replaced by a smaller one when its capacity is this many times its number of slots.
_MAX_CAPACITY_RATIO = 8


class Family(msgspec.Struct, frozen=True):
    """An address family.

    For example, `IPV6` has the keyword `ip6` and the name `ipv6`.
    """

    #: the nftables keyword for its tables and its header
    keyword: str
    #: its name in conntrack, and in the nftables type of its addresses
    name: str

    def among(self, texts: Iterable[str]) -> list[str]:
        """Return those of the addresses or subnets that belong to this family, in order."""
        return [text for text in texts if family_of(text) is self]

    def of(self, backends: Iterable[Backend]) -> list[str]:
        """Return the backends' addresses of this family, in order."""
        return self.among(address for backend in backends for address in backend.addresses)


IPV4 = Family("ip", "ipv4")
IPV6 = Family("ip6", "ipv6")


class Slots(msgspec.Struct, frozen=True):
    """The assignment of backends to the numbered slots of a chain's map."""

    #: address → its slot
    places: Mapping[str, int] = {}
    #: `places`, formatted as elements of the map
    elements: Members[str] = Members()
    #: the unused slots, ascending
    empty: tuple[int, ...] = ()
    #: the declared size of the map; the kernel allocates a map of a fixed size much faster, so a
    #: full map is replaced by a larger one
    capacity: int = 0
    #: the backend for connections that drew only empty slots
    fallback: str = ""

    @property
    def count(self) -> int:
        """How many slots connections draw from."""
        return len(self.places) + len(self.empty)

    def changed(self, gone: Collection[str], come: Collection[str]) -> Slots:
        """Return the slots without the addresses `gone`, and with the addresses `come`.

        The other addresses keep their slots, unless the map has to be compacted.
        """
        removed = gone
        added = come
        backend_count = len(self.places) - len(removed) + len(added)
        slot_count = self.count
        if backend_count > slot_count:
            # Spare slots let a large service grow without a new rule each time.
            is_first_fill = slot_count == 0
            spare_count = 0 if is_first_fill else _max_empty_slots(backend_count) // 2
            slot_count = backend_count + spare_count
        vacated = (self.places[address] for address in removed)
        free_slots = sorted((*self.empty, *vacated))
        free_slots += range(self.count, slot_count)
        if slot_count - backend_count > _max_empty_slots(backend_count):
            # Too many slots are empty: move the backends from the highest slots into the gaps.
            moved = [
                address
                for address, slot in self.places.items()
                if slot >= backend_count and address not in removed
            ]
            removed = [*removed, *moved]
            added = [*added, *moved]
            slot_count = backend_count
            free_slots = [slot for slot in free_slots if slot < slot_count]
        new_places = dict(zip(added, free_slots, strict=False))
        still_empty = tuple(free_slots[len(added) :])
        places = edited(self.places, removed, new_places)
        elements = self.elements.edited(
            (f"{self.places[address]} : {address}" for address in removed),
            (f"{slot} : {address}" for address, slot in new_places.items()),
        )
        capacity = self._capacity_for(slot_count)
        fallback = self.fallback or next(iter(places))
        if fallback not in places:
            # Take the newest backend, because a rolling update replaces that one last.
            fallback = list(places)[-1]
        return Slots(places, elements, still_empty, capacity, fallback)

    def _capacity_for(self, slot_count: int) -> int:
        """Return the present capacity if it suits `slot_count`, or else the next power of two."""
        if slot_count <= self.capacity < _MAX_CAPACITY_RATIO * slot_count:
            return self.capacity
        return 1 << slot_count.bit_length()

    def maps(self, chain: str) -> tuple[Set, ...]:
        """Return the map that the rules of this chain use, if they use one."""
        if not self.places:
            return ()
        kind = f"typeof numgen inc mod 1 : {family_of(self.fallback).keyword} daddr"
        return (Set(self._map_name(chain), f"{kind}; size {self.capacity}", self.elements),)

    def statements(self, chain: str, port: int) -> tuple[str, ...]:
        """Return the statements that balance over the map."""
        draw = f"dnat to numgen inc mod {self.count} map @{self._map_name(chain)}"
        if port:
            draw = f"{draw}:{port}"
        draws = [draw] * _MAX_DRAWS
        return (*draws, _dnat_statement(self.fallback, port))

    def _map_name(self, chain: str) -> str:
        return f"slots_{chain}_{self.capacity}"


NO_SLOTS = Slots()


def _max_empty_slots(backend_count: int) -> int:
    """Return how many slots may be empty without overloading the fallback backend.

    If a fraction `share` of the slots is empty, then `share ** _MAX_DRAWS` of all connections draw
    only empty slots.  That may be at most `_MAX_FALLBACK_EXCESS` of what one backend gets, which is
    `1 / backend_count`.
    """
    share: float = (_MAX_FALLBACK_EXCESS / backend_count) ** (1 / _MAX_DRAWS)
    return int(backend_count * share / (1 - share))


class Canaries(msgspec.Struct, frozen=True):
    """The addresses that get a fixed percentage of the connections together."""

    addresses: tuple[str, ...]
    share: int


class Targets(msgspec.Struct, frozen=True):
    """A service's backends in one network, as a chain of one family balances over them."""

    backends: tuple[Backend, ...] = ()
    addresses: Members[str] = Members()
    slots: Slots = NO_SLOTS
    #: None if no backend is a canary.  A canary with a share of 0% is neither here nor in
    #: `addresses`.
    canaries: Canaries | None = None

    def following(self, backends: tuple[Backend, ...], family: Family) -> Targets:
        """Return the targets updated to `backends`.  Raises ValueError for an invalid address."""
        if backends is self.backends:
            return self
        if self.canaries:
            possible_canaries: Iterable[Backend] = backends
        else:
            # There were no canaries so far, so only an added backend can be one.
            _, possible_canaries = differing(self.backends, backends)
        if any(backend.canary_share is not None for backend in possible_canaries):
            canaries = Canaries(
                tuple(family.of(backend for backend in backends if backend.canary_share)),
                max(backend.canary_share or 0 for backend in backends),
            )
            served = family.of(backend for backend in backends if backend.canary_share != 0)
            return Targets(backends, Members(served), canaries=canaries)
        addresses = self._updated_addresses(backends, family)
        minimum = _MIN_BACKENDS_FOR_SLOTS // 2 if self.slots.places else _MIN_BACKENDS_FOR_SLOTS
        if len(addresses) < minimum:
            return Targets(backends, addresses)
        addresses_with_slots = self.addresses if self.slots.places else Members()
        slots = self.slots.changed(
            gone=addresses_with_slots - addresses, come=addresses - addresses_with_slots
        )
        return Targets(backends, addresses, slots)

    def _updated_addresses(self, backends: tuple[Backend, ...], family: Family) -> Members[str]:
        """Return the addresses of `backends`, computed as a difference if there are many."""
        # A difference is only right while each backend has an address of its own.
        if len(backends) >= _MIN_BACKENDS_FOR_SLOTS and len(self.addresses) == len(self.backends):
            removed, added = differing(self.backends, backends)
            addresses = self.addresses.edited(family.of(removed), family.of(added))
            if len(addresses) == len(backends):
                return addresses
        return Members(family.of(backends))


NO_TARGETS = Targets()


def to_addresses(
    name: str,
    addresses: Collection[str],
    port_map: Iterable[tuple[str, int, int]] = (),
    slots: Slots = NO_SLOTS,
    canaries: Canaries | None = None,
) -> Chain:
    """Return a chain that balances round robin over `addresses`; unmapped ports are kept."""
    mapped = (
        f"{protocol} dport {port} {rule}"
        for protocol, port, target in port_map
        for rule in _statements_with_canaries(name, addresses, target, slots, canaries)
    )
    return Chain(name, (*mapped, *_statements_with_canaries(name, addresses, 0, slots, canaries)))


def to_ports(
    name: str,
    protocol: str,
    addresses: Collection[str],
    port: int,
    slots: Slots = NO_SLOTS,
    *,
    canaries: Canaries | None = None,
) -> Chain:
    """Return a chain that balances round robin over `addresses`, all on `port`."""
    rules = _statements_with_canaries(name, addresses, port, slots, canaries)
    return Chain(name, tuple(f"meta l4proto {protocol} {rule}" for rule in rules))


def _statements_with_canaries(
    chain: str, addresses: Collection[str], port: int, slots: Slots, canaries: Canaries | None
) -> tuple[str, ...]:
    """Return statements that give canaries their share, and balance the rest over the others.

    Without other backends, the canaries get all connections.
    """
    if canaries is None or len(canaries.addresses) in (0, len(addresses)):
        return _round_robin_statements(chain, addresses, port, slots)
    canary_addresses = frozenset(canaries.addresses)
    to_canaries = _round_robin_statements(chain, canaries.addresses, port, NO_SLOTS)[0]
    to_others = _round_robin_statements(
        chain, [address for address in addresses if address not in canary_addresses], port, NO_SLOTS
    )
    return f"numgen random mod 100 < {canaries.share} {to_canaries}", *to_others


def _round_robin_statements(
    chain: str, addresses: Collection[str], port: int, slots: Slots
) -> tuple[str, ...]:
    """Return the DNAT statements that balance over `addresses`; port 0 keeps the port.

    With another port, nftables needs a match on the protocol before each statement.
    """
    if slots.places:
        return slots.statements(chain, port)
    first = next(iter(addresses))
    if len(addresses) == 1:
        return (_dnat_statement(first, port),)
    suffix = f" . {port}" if port else ""
    elements = ", ".join(f"{i} : {address}{suffix}" for i, address in enumerate(addresses))
    kind = f"{family_of(first).keyword} addr . port " if port else ""
    round_robin = f"dnat {kind}to numgen inc mod {len(addresses)} map {{ {elements} }}"
    # While the chain is refilled, a lookup in the old rule's map can miss, and the connection would
    # stay untranslated in conntrack.  That happened to 37 of 28,022 connections without the second
    # rule, and to none with it.
    return round_robin, _dnat_statement(first, port)


def _dnat_statement(address: str, port: int) -> str:
    """Return the statement that translates to one address; port 0 keeps the port."""
    if not port:
        return f"dnat to {address}"
    host = address if family_of(address) is IPV4 else f"[{address}]"
    return f"dnat to {host}:{port}"


def ipv4(texts: Iterable[str]) -> list[str]:
    """Return the IPv4 addresses or subnets among `texts`, in order."""
    return IPV4.among(texts)


# The result is cached, because each update from the leader repeats the same addresses.  Parsing
# them took an eighth of an agent's time.
@lru_cache(maxsize=32_768)
def family_of(text: str) -> Family:
    """Return the family of an address or subnet.

    Raises ValueError for any other text: nodes report their own addresses, which end up in rules.
    """
    return IPV4 if ipaddress.ip_network(text).version == 4 else IPV6
