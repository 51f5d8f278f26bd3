"""Encodes small nftables transactions, such as a change of backends, as netlink messages.

libnftables reads all chains and sets of a table before each transaction, which costs more than the
change itself.  So the few kinds of lines that such a change has are encoded here, as the library
would.  A transaction with any other line is left to the library.

A netlink attribute is a number and a value.  Here, several attributes are written as a dict from
their numbers to their values.  The numbers are those of the enums in linux/netfilter/nf_tables.h:
`{1: table, 2: name}` stands for NFTA_RULE_TABLE and NFTA_RULE_CHAIN in a rule's message, for
example.  In messages about sets and their elements, 1 and 2 are the table and the set.
"""

import re
import socket
import struct
from collections.abc import Iterator
from functools import lru_cache
from typing import NamedTuple

from swarmd.linux.networking.netlink import CREATE, NESTED, message, packed

_BATCH_BEGIN = 16
_BATCH_END = 17
_NFTABLES = 10
_NEWCHAIN = 3
_DELCHAIN = 5
_NEWRULE = 6
_DELRULE = 8
_NEWSET = 9
_NEWSETELEM = 12
_DELSETELEM = 14
_NEWOBJ = 18
_DELOBJ = 20
#: The codes of verdicts.
_DROP = 0
_GOTO = -4 & 0xFFFF_FFFF
_APPEND = 0x800
#: Makes the kernel refuse an element that exists.  It would not count that transaction (see
#: `nftables`).
_EXCLUSIVE = 0x200
#: The first two 16-byte registers.
_REGISTER_1 = 1
_REGISTER_2 = 2
#: The first 4-byte register.  Both kinds of registers share their memory.
_REGISTER32_0 = 8
_PROTOCOLS = {"tcp": 6, "udp": 17, "sctp": 132}
#: The (header, offset, length) of each field of a packet.
_PACKET_FIELDS = {
    "ip saddr": (1, 12, 4),
    "ip daddr": (1, 16, 4),
    "udp sport": (2, 0, 2),
    "udp dport": (2, 2, 2),
}
#: This many elements fit in the 64 KiB of one attribute.
_ELEMENTS_PER_MESSAGE = 1000
#: The name of an anonymous map, in which the kernel fills in a number.
_ANONYMOUS_MAP_NAME = "__map%d"
_ANONYMOUS_CONSTANT_MAP = 0xB
#: nft's data types.
_INTEGER = 4
_PORT = 13
#: Tells `nft list` that a map's keys are in host byte order.
_HOST_ORDER = struct.pack("=BBI", 0, 4, 1)

_LINE = re.compile(r"(\w+ \w+) (ip6?) (\w+) (\w+)(?: (.+))?")
_COUNT = re.compile(r'counter name "(\w+)"')
_MARK = re.compile(r"meta mark set (0x[\da-f]+)")
_DNAT = re.compile(r"(?:meta l4proto (tcp|udp|sctp) )?dnat (.+)")
_TO_ONE_BACKEND = re.compile(r"to (?:([\d.]+|\[[\da-f:]+\]):(\d+)|([\d.]+|[\da-f:]+))")
_ROUND_ROBIN = re.compile(r"(ip6? addr \. port )?to numgen inc mod (\d+) map \{ (.+) \}")
_NAMED_MAP_ROUND_ROBIN = re.compile(r"to numgen inc mod (\d+) map @(\w+)(?::(\d+))?")
_TO_CHAIN = re.compile(r"goto (\w+)")
_ZONE = re.compile(r"add @zones \{ (.+) : (\d+) \}")


class _Family(NamedTuple):
    number: int
    #: nft's data type for an address.
    kind: int
    #: The length of an address in bytes.
    size: int


_FAMILIES = {"ip": _Family(socket.AF_INET, 7, 4), "ip6": _Family(socket.AF_INET6, 8, 16)}


# Containers in the same networks get the same transaction.
@lru_cache(maxsize=4)
def encode_batch(text: str) -> bytes | None:
    """Return a transaction as a netlink batch, or None if one of its lines is not supported."""
    try:
        body = [
            encoded
            for number, line in enumerate(text.splitlines(), 1)
            for encoded in _encode_line(number, line)
        ]
    except ValueError, KeyError, OSError, struct.error:  # inet_pton raises OSError
        return None
    head = _NFTABLES.to_bytes(4)
    return b"".join((message(_BATCH_BEGIN, 0, head), *body, message(_BATCH_END, 0, head)))


def _encode_line(number: int, line: str) -> Iterator[bytes]:
    verb, keyword, table, name, arguments = _parse_groups(_LINE, line)
    family = _FAMILIES[keyword]
    location = _fields({1: table, 2: name})
    if not arguments:
        yield _message(family, *_encode_object(verb, table, name))
    elif verb == "add rule":
        maps, expressions = _encode_rule(family, table, number, arguments)
        yield from maps
        yield _message(family, _NEWRULE, CREATE | _APPEND, location + _nested(4, expressions))
    elif verb in ("add element", "delete element"):
        texts = arguments.removeprefix("{ ").removesuffix(" }").split(", ")
        elements = [_nested(1, _encode_element(name, text)) for text in texts]
        yield from _encode_elements(family, location, elements, is_added=verb == "add element")
    else:
        raise ValueError(line)


def _encode_object(verb: str, table: str, name: str) -> tuple[int, int, bytes]:
    """Return the kind, flags and attributes of a message about a regular chain or a counter."""
    chain = _fields({1: table, 3: name})
    counter = _fields({1: table, 2: name, 3: 1})  # the object's type is 1
    return {
        "add chain": (_NEWCHAIN, CREATE, chain),
        "delete chain": (_DELCHAIN, 0, chain),
        "flush chain": (_DELRULE, 0, _fields({1: table, 2: name})),
        "add counter": (_NEWOBJ, CREATE, counter + _nested(4, b"")),
        "delete counter": (_DELOBJ, 0, counter),
    }[verb]


def _encode_element(name: str, text: str) -> bytes:
    """Encode a set's element.  A line omits the set's type, so only known names are supported."""
    key, _, value = text.partition(" : ")
    if name.startswith("slots_"):
        encoded_key = _data(1, struct.pack("=I", int(key)))
        return encoded_key + (_data(2, _encode_value(value)) if value else b"")
    if name.startswith("relay_"):
        encoded_key = _data(1, struct.pack("!H", int(key)))
        return encoded_key + (_data(2, _encode_value(value)) if value else b"")
    if name not in ("local", "ports", "served", "vips", "virtual"):
        raise ValueError(name)
    goto = b""
    if value:
        (chain,) = _parse_groups(_TO_CHAIN, value)
        goto = _verdict(2, {1: _GOTO, 2: chain})
    # An element's attributes are its key (1) and, in a map, its value (2).
    return _data(1, _encode_value(key)) + goto


def _encode_rule(family: _Family, table: str, map_id: int, rule: str) -> tuple[list[bytes], bytes]:
    """Return the messages for the rule's anonymous map, if any, and the rule's expressions."""
    if " dnat " in f" {rule}":
        return _encode_translation(family, table, map_id, rule)
    if rule == "drop":
        drop = _field(1, 0) + _verdict(2, {1: _DROP})  # Register 0 holds the verdict.
        return [], _nested(1, _field(1, "immediate") + _nested(2, drop))
    if matched := _COUNT.fullmatch(rule):
        # The attributes are the object type "counter", and the counter's name.
        return [], _expression("objref", {1: 1, 2: matched[1]})
    if matched := _MARK.fullmatch(rule):
        mark = _load(_REGISTER_1, struct.pack("=I", int(matched[1], 16)))
        # The attributes are the key "mark", and the source register.
        return [], mark + _expression("meta", {2: 3, 3: _REGISTER_1})
    fields, zone = _parse_groups(_ZONE, rule)
    return [], _encode_zone_update(fields.split(" . "), int(zone))


def _encode_translation(
    family: _Family, table: str, map_id: int, rule: str
) -> tuple[list[bytes], bytes]:
    protocol, target = _parse_groups(_DNAT, rule)
    protocol_test = _match_protocol(protocol) if protocol else b""
    if matched := _TO_ONE_BACKEND.fullmatch(target):
        address_before_port, port, bare_address = matched.groups()
        address = bare_address or address_before_port.strip("[]")
        load = _load(_REGISTER_1, socket.inet_pton(family.number, address))
        return [], protocol_test + load + _dnat_to_port(family, port)
    if matched := _NAMED_MAP_ROUND_ROBIN.fullmatch(target):
        count, map_name, port = matched.groups()
        pick = _encode_next_pick(count, {1: map_name})
        return [], protocol_test + pick + _dnat_to_port(family, port)
    port_clause, count, entries = _parse_groups(_ROUND_ROBIN, target)
    pick = _encode_next_pick(count, {1: _ANONYMOUS_MAP_NAME, 4: map_id})
    maps = _encode_map(family, table, map_id, entries.split(", "), has_ports=bool(port_clause))
    # The lookup leaves the port in the 4-byte register that follows the address.
    port_register = _REGISTER32_0 + family.size // 4 if port_clause else 0
    return list(maps), protocol_test + pick + _dnat(family, port_register)


def _encode_next_pick(count: str, map_fields: dict[int, int | str | bytes]) -> bytes:
    """Load the next value of a map, which is given by its name and, if it is new, its id."""
    # The attributes are the destination register, the modulus, and the type "incremental".
    number = _expression("numgen", {1: _REGISTER_1, 2: int(count), 3: 0})
    # Attributes 2 and 3 are the source and destination registers.
    return number + _expression("lookup", {**map_fields, 2: _REGISTER_1, 3: _REGISTER_1})


def _dnat_to_port(family: _Family, port: str | None) -> bytes:
    if not port:
        return _dnat(family)
    return _load(_REGISTER_2, _encode_value(port)[:2]) + _dnat(family, _REGISTER_2)


def _encode_map(
    family: _Family, table: str, map_id: int, entries: list[str], *, has_ports: bool
) -> Iterator[bytes]:
    location = _fields({1: table, 2: _ANONYMOUS_MAP_NAME})
    kind = family.kind
    size = family.size
    if has_ports:
        # nft numbers a concatenated type by giving 6 bits to each of its parts.
        kind = kind << 6 | _PORT
        size = size + 4
    # The attributes are the flags, the type and length of keys and of values, and the id.
    shape = _fields({3: _ANONYMOUS_CONSTANT_MAP, 4: _INTEGER, 5: 4, 6: kind, 7: size, 10: map_id})
    capacity = _nested(9, _fields({1: len(entries)}))
    yield _message(family, _NEWSET, CREATE, location + shape + capacity + packed(13, _HOST_ORDER))
    # All elements have the same attribute headers: 12 bytes before the key, 8 before the value.
    blank = _nested(1, _data(1, bytes(4)) + _data(2, bytes(size)))
    element = struct.Struct(f"=12sI8s{size}s")
    key_header = blank[:12]
    value_header = blank[16:24]
    pairs = [entry.split(" : ") for entry in entries]
    elements = [
        element.pack(key_header, int(key), value_header, _encode_value(value))
        for key, value in pairs
    ]
    yield from _encode_elements(family, location + _fields({4: map_id}), elements, is_added=True)


def _encode_elements(
    family: _Family, location: bytes, elements: list[bytes], *, is_added: bool
) -> Iterator[bytes]:
    kind, flags = (_NEWSETELEM, CREATE | _EXCLUSIVE) if is_added else (_DELSETELEM, 0)
    for start in range(0, len(elements), _ELEMENTS_PER_MESSAGE):
        batch = b"".join(elements[start : start + _ELEMENTS_PER_MESSAGE])
        yield _message(family, kind, flags, location + _nested(3, batch))


def _encode_zone_update(fields: list[str], zone: int) -> bytes:
    parts = [_PACKET_FIELDS[field] for field in fields]
    key = b"".join(
        _expression("payload", {1: register, 2: header, 3: offset, 4: length})
        for register, (header, offset, length) in enumerate(parts, _REGISTER32_0)
    )
    # The attributes are the set, the operation "add", and the registers of key and value.
    add = _expression("dynset", {1: "zones", 3: 0, 4: _REGISTER_1, 5: _REGISTER_2})
    return _match_protocol("udp") + key + _load(_REGISTER_2, struct.pack("=H", zone)) + add


@lru_cache
def _match_protocol(name: str) -> bytes:
    load = _expression("meta", {1: _REGISTER_1, 2: 16})  # Load the key "l4proto" into the register.
    # Operation 0 is "equal".
    return load + _expression("cmp", {1: _REGISTER_1, 2: 0, 3: bytes([_PROTOCOLS[name]])})


@lru_cache
def _dnat(family: _Family, port_register: int = 0) -> bytes:
    port = {5: port_register} if port_register else {}
    # The attributes are the type DNAT, the family, and the address's register.
    return _expression("nat", {1: 1, 2: family.number, 3: _REGISTER_1, **port})


def _load(register: int, value: bytes) -> bytes:
    return _expression("immediate", {1: register, 2: value})


@lru_cache(maxsize=32_768)
def _encode_value(text: str) -> bytes:
    """Encode an address, a protocol, a port, or several joined by " . ", in 4 bytes or more each."""
    first, _, rest = text.partition(" . ")
    if rest:
        return _encode_value(first) + _encode_value(rest)
    if text in _PROTOCOLS:
        return struct.pack("Bxxx", _PROTOCOLS[text])
    if ":" in text:
        return socket.inet_pton(socket.AF_INET6, text)
    return socket.inet_pton(socket.AF_INET, text) if "." in text else struct.pack("!Hxx", int(text))


def _parse_groups(pattern: re.Pattern[str], text: str) -> tuple[str, ...]:
    if found := pattern.fullmatch(text):
        return found.groups("")
    raise ValueError(text)


def _message(family: _Family, kind: int, flags: int, attributes: bytes) -> bytes:
    return message(_NFTABLES << 8 | kind, flags, bytes([family.number, 0, 0, 0]) + attributes)


def _expression(name: str, fields: dict[int, int | str | bytes]) -> bytes:
    return _nested(1, _field(1, name) + _nested(2, _fields(fields)))


def _fields(fields: dict[int, int | str | bytes]) -> bytes:
    return b"".join(map(_field, fields, fields.values(), strict=True))


def _field(kind: int, value: int | str | bytes) -> bytes:
    if isinstance(value, int):
        return packed(kind, struct.pack("!I", value))
    return packed(kind, value.encode() + b"\0") if isinstance(value, str) else _data(kind, value)


def _data(kind: int, value: bytes) -> bytes:
    return _nested(kind, packed(1, value))


def _verdict(kind: int, fields: dict[int, int | str | bytes]) -> bytes:
    return _nested(kind, _nested(2, _fields(fields)))


def _nested(kind: int, attributes: bytes) -> bytes:
    return packed(NESTED | kind, attributes)
