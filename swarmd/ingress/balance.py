"""A chain that spreads new connections over backends.

NAT hooks see a connection's first packet only, so refilling a chain touches no open connection.

A few backends are listed in the rule itself.  Many have *slots* in a named map, so that one which
comes or goes usually changes one element.  A changed rule would make the kernel validate the whole table.
A connection that draws an empty slot draws again in the next rule.
"""

import ipaddress
from collections.abc import Collection, Container, Iterable, Sequence
from functools import lru_cache

import msgspec

from swarmd.lib.ruleset import Chain, Set

#: From this many backends on, they have slots.  They keep them down to half as many, so that an
#: update does not create and delete the map at each step.
_MANY = 10
#: A connection draws this often, and then goes to the first backend.
_DRAWS = 3
#: Empty slots are closed before the first backend gets this much more than its share.
_MOST_EXCESS = 0.01


class Family(msgspec.Struct, frozen=True):
    """An address family."""

    #: in nftables, of its tables and of its header
    keyword: str
    #: in conntrack, and in nftables' type of its addresses
    name: str

    def among(self, texts: Iterable[str], known: Container[str] = ()) -> list[str]:
        """The addresses or subnets of this family, in order.  Texts in `known` are not checked."""
        return [text for text in texts if text in known or family_of(text) is self]


IPV4, IPV6 = Family("ip", "ipv4"), Family("ip6", "ipv6")


class Slots(msgspec.Struct, frozen=True):
    """The places of many backends in a chain's map."""

    #: an empty text is an empty slot
    addresses: Sequence[str] = ()
    #: The kernel allocates a map of a fixed size much faster, so it is replaced when it is full.
    capacity: int = 0

    def following(self, addresses: Collection[str]) -> "Slots":
        """The slots for these backends; none if they are few.  Most of those that stay keep theirs."""
        wanted = dict.fromkeys(addresses)
        count = len(wanted)
        if count < (_MANY // 2 if self.addresses else _MANY):
            return NO_SLOTS
        known = set(self.addresses)
        new = (address for address in wanted if address not in known)
        slots = [one if one in wanted else next(new, "") for one in self.addresses]
        slots += new
        if count * (1 - count / len(slots)) ** _DRAWS > _MOST_EXCESS:
            last = filter(None, slots[count:])
            slots = [one or next(last) for one in slots[:count]]
        fits = len(slots) <= self.capacity < 8 * len(slots)
        return Slots(slots, self.capacity if fits else 1 << len(slots).bit_length())

    def maps(self, chain: str) -> tuple[Set, ...]:
        """The map that the rules of this chain use, if they use one."""
        if not self.addresses:
            return ()
        kind = f"typeof numgen inc mod 1 : {family_of(self._first).keyword} daddr"
        elements = (f"{slot} : {one}" for slot, one in enumerate(self.addresses) if one)
        return (Set(self._map(chain), f"{kind}; size {self.capacity}", frozenset(elements)),)

    def statements(self, chain: str, port: int) -> tuple[str, ...]:
        """The statements that balance over the map."""
        draw = f"dnat to numgen inc mod {len(self.addresses)} map @{self._map(chain)}"
        return *[f"{draw}:{port}" if port else draw] * _DRAWS, _to_one(self._first, port)

    def _map(self, chain: str) -> str:
        return f"slots_{chain}_{self.capacity}"

    @property
    def _first(self) -> str:
        return next(filter(None, self.addresses))


NO_SLOTS = Slots()


def to_addresses(
    name: str,
    addresses: Sequence[str],
    port_map: Iterable[tuple[str, int, int]] = (),
    slots: Slots = NO_SLOTS,
) -> Chain:
    """A chain that balances round robin over `addresses`, and keeps ports that are not mapped."""
    mapped = (
        f"{protocol} dport {port} {rule}"
        for protocol, port, target in port_map
        for rule in _balancing(name, addresses, target, slots)
    )
    return Chain(name, (*mapped, *_balancing(name, addresses, 0, slots)))


def to_ports(
    name: str, protocol: str, addresses: Sequence[str], port: int, slots: Slots = NO_SLOTS
) -> Chain:
    """A chain that balances round robin over `addresses`, all on `port`."""
    rules = _balancing(name, addresses, port, slots)
    return Chain(name, tuple(f"meta l4proto {protocol} {rule}" for rule in rules))


def _balancing(chain: str, addresses: Sequence[str], port: int, slots: Slots) -> tuple[str, ...]:
    """Port 0 keeps the port.  With another, nftables needs a match on the protocol before each."""
    if slots.addresses:
        return slots.statements(chain, port)
    suffix = f" . {port}" if port else ""
    picks = ", ".join(f"{i} : {address}{suffix}" for i, address in enumerate(addresses))
    kind = f"{family_of(addresses[0]).keyword} addr . port " if port else ""
    in_turn = f"dnat {kind}to numgen inc mod {len(addresses)} map {{ {picks} }}"
    # While the chain is refilled, a lookup in the old rule's map can miss, and the connection would
    # stay un-translated in conntrack: 37 of 28,022 did without the second rule, none with it.
    return in_turn, _to_one(addresses[0], port)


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
