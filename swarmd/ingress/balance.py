"""A chain that spreads new connections over backends.

NAT hooks see a connection's first packet only, so refilling a chain touches no open connection.

A few backends are listed in the rule itself.  Many have *slots* in a named map, so that one which
comes or goes usually changes one element.  A changed rule would make the kernel validate the whole table.
A connection that draws an empty slot draws again in the next rule.

Canaries have a rule of their own before the others, which their share of the connections matches.
"""

import ipaddress
from collections.abc import Collection, Iterable, Mapping
from functools import lru_cache

import msgspec

from swarmd.lib.layered import Members, edited
from swarmd.linux.ruleset import Chain, Set
from swarmd.model.networking.dataplane import Backend
from swarmd.model.networking.dataplane_diff import differing

#: From this many backends on, they have slots.  They keep them down to half as many, so that an
#: update does not create and delete the map at each step.
_MANY = 10
#: A connection draws this often, and then goes to the fallback backend.
_DRAWS = 3
#: Empty slots are closed before the fallback backend gets this much more than its share.
_MOST_EXCESS = 0.01


class Family(msgspec.Struct, frozen=True):
    """An address family."""

    #: in nftables, of its tables and of its header
    keyword: str
    #: in conntrack, and in nftables' type of its addresses
    name: str

    def among(self, texts: Iterable[str]) -> list[str]:
        """The addresses or subnets of this family, in order."""
        return [text for text in texts if family_of(text) is self]

    def of(self, backends: Iterable[Backend]) -> list[str]:
        """Their addresses of this family, in order."""
        return self.among(address for backend in backends for address in backend.addresses)


IPV4, IPV6 = Family("ip", "ipv4"), Family("ip6", "ipv6")


class Slots(msgspec.Struct, frozen=True):
    """The places of many backends in a chain's map."""

    #: address → its slot
    places: Mapping[str, int] = {}
    #: the same as elements of the map
    elements: Members[str] = Members()
    #: in order
    empty: tuple[int, ...] = ()
    #: The kernel allocates a map of a fixed size much faster, so it is replaced when it is full.
    capacity: int = 0
    #: gets the connections that drew only empty slots
    fallback: str = ""

    @property
    def count(self) -> int:
        """How many slots connections draw from."""
        return len(self.places) + len(self.empty)

    def changed(self, gone: Collection[str], come: Collection[str]) -> "Slots":
        """The slots after backends went and others came.  Most of those that stay keep theirs."""
        backends, count = len(self.places) - len(gone) + len(come), self.count
        if backends > count:
            # Spare slots let a large service grow without a new rule each time.
            count = backends + (_most_empty(backends) // 2 if count else 0)
        free = [*sorted((*self.empty, *(self.places[a] for a in gone))), *range(self.count, count)]
        if count - backends > _most_empty(backends):
            moved = [a for a, slot in self.places.items() if slot >= backends and a not in gone]
            gone, come, count = [*gone, *moved], [*come, *moved], backends
            free = [slot for slot in free if slot < count]
        placed = dict(zip(come, free, strict=False))
        places = edited(self.places, gone, placed)
        elements = self.elements.edited(
            (f"{self.places[address]} : {address}" for address in gone),
            (f"{slot} : {address}" for address, slot in placed.items()),
        )
        fits = count <= self.capacity < 8 * count
        capacity = self.capacity if fits else 1 << count.bit_length()
        fallback = self.fallback or next(iter(places))
        if fallback not in places:
            *_, fallback = places  # An update replaces the newest backend last.
        return Slots(places, elements, tuple(free[len(come) :]), capacity, fallback)

    def maps(self, chain: str) -> tuple[Set, ...]:
        """The map that the rules of this chain use, if they use one."""
        if not self.places:
            return ()
        kind = f"typeof numgen inc mod 1 : {family_of(self.fallback).keyword} daddr"
        return (Set(self._map(chain), f"{kind}; size {self.capacity}", self.elements),)

    def statements(self, chain: str, port: int) -> tuple[str, ...]:
        """The statements that balance over the map."""
        draw = f"dnat to numgen inc mod {self.count} map @{self._map(chain)}"
        return *[f"{draw}:{port}" if port else draw] * _DRAWS, _to_one(self.fallback, port)

    def _map(self, chain: str) -> str:
        return f"slots_{chain}_{self.capacity}"


NO_SLOTS = Slots()


def _most_empty(backends: int) -> int:
    """How many slots may be empty beside these."""
    share: float = (_MOST_EXCESS / backends) ** (1 / _DRAWS)
    return int(backends * share / (1 - share))


class Canaries(msgspec.Struct, frozen=True):
    """The addresses that get a fixed percentage of the connections together."""

    addresses: tuple[str, ...]
    share: int


class Targets(msgspec.Struct, frozen=True):
    """A service's backends in one network, as a chain of one family balances over them."""

    backends: tuple[Backend, ...] = ()
    addresses: Members[str] = Members()
    slots: Slots = NO_SLOTS
    #: None if no backend is a canary.  Those at 0% are neither here nor in `addresses`.
    canaries: Canaries | None = None

    def following(self, backends: tuple[Backend, ...], family: Family) -> "Targets":
        """The same for these backends.  Raises ValueError as `family_of` does."""
        if backends is self.backends:
            return self
        _, come = ((), backends) if self.canaries else differing(self.backends, backends)
        if any(one.canary_share is not None for one in come):
            canaries = Canaries(
                tuple(family.of(one for one in backends if one.canary_share)),
                max(one.canary_share or 0 for one in backends),
            )
            served = family.of(one for one in backends if one.canary_share != 0)
            return Targets(backends, Members(served), canaries=canaries)
        addresses = self._addresses(backends, family)
        if len(addresses) < (_MANY // 2 if self.slots.places else _MANY):
            return Targets(backends, addresses)
        known = self.addresses if self.slots.places else Members()
        return Targets(
            backends, addresses, self.slots.changed(known - addresses, addresses - known)
        )

    def _addresses(self, backends: tuple[Backend, ...], family: Family) -> Members[str]:
        # A difference is only right while each backend has an address of its own.
        if len(backends) >= _MANY and len(self.addresses) == len(self.backends):
            addresses = self.addresses.edited(*map(family.of, differing(self.backends, backends)))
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
    """A chain that balances round robin over `addresses`, and keeps ports that are not mapped."""
    mapped = (
        f"{protocol} dport {port} {rule}"
        for protocol, port, target in port_map
        for rule in _shared(name, addresses, target, slots, canaries)
    )
    return Chain(name, (*mapped, *_shared(name, addresses, 0, slots, canaries)))


def to_ports(
    name: str,
    protocol: str,
    addresses: Collection[str],
    port: int,
    slots: Slots = NO_SLOTS,
    *,
    canaries: Canaries | None = None,
) -> Chain:
    """A chain that balances round robin over `addresses`, all on `port`."""
    rules = _shared(name, addresses, port, slots, canaries)
    return Chain(name, tuple(f"meta l4proto {protocol} {rule}" for rule in rules))


def _shared(
    chain: str, addresses: Collection[str], port: int, slots: Slots, canaries: Canaries | None
) -> tuple[str, ...]:
    """`_balancing`, after the canaries have got their share.  Without other backends they get all."""
    if canaries is None or len(canaries.addresses) in (0, len(addresses)):
        return _balancing(chain, addresses, port, slots)
    new = frozenset(canaries.addresses)
    drawn = _balancing(chain, canaries.addresses, port, NO_SLOTS)[0]
    rest = _balancing(chain, [one for one in addresses if one not in new], port, NO_SLOTS)
    return f"numgen random mod 100 < {canaries.share} {drawn}", *rest


def _balancing(chain: str, addresses: Collection[str], port: int, slots: Slots) -> tuple[str, ...]:
    """Port 0 keeps the port.  With another, nftables needs a match on the protocol before each."""
    if slots.places:
        return slots.statements(chain, port)
    first = next(iter(addresses))
    if len(addresses) == 1:
        return (_to_one(first, port),)
    suffix = f" . {port}" if port else ""
    picks = ", ".join(f"{i} : {address}{suffix}" for i, address in enumerate(addresses))
    kind = f"{family_of(first).keyword} addr . port " if port else ""
    in_turn = f"dnat {kind}to numgen inc mod {len(addresses)} map {{ {picks} }}"
    # While the chain is refilled, a lookup in the old rule's map can miss, and the connection would
    # stay un-translated in conntrack: 37 of 28,022 did without the second rule, none with it.
    return in_turn, _to_one(first, port)


def _to_one(address: str, port: int) -> str:
    if not port:
        return f"dnat to {address}"
    return f"dnat to {address if family_of(address) is IPV4 else f'[{address}]'}:{port}"


def ipv4(texts: Iterable[str]) -> list[str]:
    """The IPv4 addresses or subnets among them, in order."""
    return IPV4.among(texts)


# The same few texts with every plane: parsed anew, they took an eighth of an agent's time.
@lru_cache(maxsize=32_768)
def family_of(text: str) -> Family:
    """Raises ValueError for what is no address: nodes tell their own, and it goes into rules."""
    return IPV4 if ipaddress.ip_network(text).version == 4 else IPV6
