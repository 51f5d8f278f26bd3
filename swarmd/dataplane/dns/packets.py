"""Parses DNS queries and builds responses (RFC 1035, RFC 2782, RFC 6891).

Pure, and safe for hostile input: `read` never raises, and any query that it returns can be
answered.  It parses only what the resolver needs: one question, and the client's size limit.
"""

import ipaddress
import struct
from collections.abc import Iterator

import msgspec

A = 1
PTR = 12
AAAA = 28
SRV = 33
ANY = 255
NOERROR = 0
FORMERR = 1
SERVFAIL = 2
NOTIMP = 4
REFUSED = 5

#: The longest answer over UDP without EDNS.
PLAIN_BYTES = 512
#: The longest answer over UDP that needs no fragmentation (DNS flag day 2020).
LONGEST_UDP_BYTES = 1232
LONGEST_TCP_BYTES = 65535

_HEADER = struct.Struct("!6H")
_TYPE_AND_CLASS = struct.Struct("!2H")
#: A record's type, class, TTL and data length.
_RECORD = struct.Struct("!HHIH")
#: An SRV record's priority, weight and port.
_SERVER = struct.Struct("!3H")
_IN = 1
_OPT = 41
_RESPONSE = 0x8000
_AUTHORITATIVE = 0x0400
_TRUNCATED = 0x0200
_RECURSION = 0x0080
_OPCODE = 0x7800
_RECURSION_DESIRED = 0x0100
_POINTER = 0xC0
#: A compressed name that points to the name in the question.
_QUESTION_NAME = b"\xc0\x0c"
#: A query for the root's name servers.  Every server answers or refuses it at once, which shows
#: that it is reachable.
ARE_YOU_THERE = (
    _HEADER.pack(1, _RECURSION_DESIRED, 1, 0, 0, 0) + b"\0" + _TYPE_AND_CLASS.pack(2, _IN)
)
_MAX_LABEL_BYTES = 63
_MAX_NAME_BYTES = 255
#: The limit on records besides the question.  A normal query has one or two.
_MAX_RECORDS = 8


class Query(msgspec.Struct, frozen=True, kw_only=True):
    """A parsed DNS query."""

    id: int
    #: The flags that the response repeats: the opcode and "recursion desired".
    flags: int = 0
    #: Unless this is NOERROR, the query can only be answered with this error.
    rcode: int = NOERROR
    #: The name in lower case, without the last dot.  A dot within a label is written `\\.`.
    name: str = ""
    kind: int = 0
    #: The question section as it was received, which the response repeats.
    question: bytes = b""
    #: the largest UDP response that the client accepts, in bytes
    longest: int = PLAIN_BYTES
    has_edns: bool = False


class Answer(msgspec.Struct, frozen=True):
    """The records of a response: addresses, the name for a PTR query, or servers."""

    #: IPv4 and IPv6 addresses.
    addresses: tuple[str, ...] = ()
    #: The name for a reverse lookup, if any.  An invalid name is left out of the response.
    pointer: str = ""
    #: (name, port) for an SRV query, all of one priority and weight
    servers: tuple[tuple[str, int], ...] = ()


NOTHING = Answer()


def read(packet: bytes) -> Query | None:
    """Parse a query.  Return None for responses and for packets too short to answer."""
    if len(packet) < _HEADER.size:
        return None
    query_id, flags, question_count, *record_counts = _HEADER.unpack_from(packet)
    if flags & _RESPONSE:
        return None
    query = Query(id=query_id, flags=flags & (_OPCODE | _RECURSION_DESIRED))
    if flags & _OPCODE:
        return msgspec.structs.replace(query, rcode=NOTIMP)
    malformed = msgspec.structs.replace(query, rcode=FORMERR)
    if question_count != 1 or sum(record_counts) > _MAX_RECORDS:
        return malformed
    try:
        return _read_body(query, packet, sum(record_counts))
    except ValueError, IndexError, struct.error:
        return malformed


def write(query: Query, rcode: int, answer: Answer, *, ttl_s: int, longest: int) -> bytes:
    """Encode a response with the records of the queried type, in at most `longest` bytes.

    Records that do not fit are left out and the response is marked truncated, so that the client
    retries over TCP.
    """
    records = [
        _QUESTION_NAME + _RECORD.pack(kind, _IN, ttl_s, len(data)) + data
        for kind, data in _encode_record_data(answer)
        if query.kind in (kind, ANY)
    ]
    edns = b"\0" + _RECORD.pack(_OPT, LONGEST_UDP_BYTES, 0, 0) if query.has_edns else b""
    room = longest - _HEADER.size - len(query.question) - len(edns)
    included: list[bytes] = []
    for record in records:
        room -= len(record)
        if room < 0:
            break
        included.append(record)
    flags = query.flags | rcode | _RESPONSE | _AUTHORITATIVE | _RECURSION
    if len(included) < len(records):
        flags |= _TRUNCATED
    question_count = 1 if query.question else 0
    header = _HEADER.pack(query.id, flags, question_count, len(included), 0, 1 if edns else 0)
    return header + query.question + b"".join(included) + edns


def _encode_record_data(answer: Answer) -> Iterator[tuple[int, bytes]]:
    """Yield the type and the encoded data of each record."""
    for ip in map(ipaddress.ip_address, answer.addresses):
        yield (A if ip.version == 4 else AAAA), ip.packed
    if name := _encode_name(answer.pointer):
        yield PTR, name
    for target, port in answer.servers:
        if name := _encode_name(target):
            yield SRV, _SERVER.pack(0, 1, port) + name


def _encode_name(text: str) -> bytes:
    """Encode a name uncompressed, as SRV records require.  Return b"" for an invalid name."""
    labels = [label.encode() for label in text.split(".")]
    if not all(0 < len(label) <= _MAX_LABEL_BYTES for label in labels):
        return b""
    name = b"".join(bytes([len(label)]) + label for label in labels) + b"\0"
    return name if len(name) <= _MAX_NAME_BYTES else b""


def _read_body(query: Query, packet: bytes, count: int) -> Query:
    """Parse the question and the `count` records after it.

    Raises ValueError, IndexError or struct.error if the message is malformed.
    """
    name, end = _read_name(packet, _HEADER.size)
    kind, dns_class = _TYPE_AND_CLASS.unpack_from(packet, end)
    end += _TYPE_AND_CLASS.size
    parsed = msgspec.structs.replace(
        query,
        name=name,
        kind=kind,
        question=packet[_HEADER.size : end],
        rcode=NOERROR if dns_class == _IN else REFUSED,
    )
    for _ in range(count):
        end = _skip_name(packet, end)
        kind, size, _ttl, length = _RECORD.unpack_from(packet, end)
        end += _RECORD.size + length
        if kind == _OPT:
            longest = min(max(size, PLAIN_BYTES), LONGEST_UDP_BYTES)
            parsed = msgspec.structs.replace(parsed, has_edns=True, longest=longest)
    if end > len(packet):
        raise ValueError("a record is cut off")
    return parsed


def _read_name(packet: bytes, start: int) -> tuple[str, int]:
    """Return the question's name, which is never compressed, and the offset after it."""
    labels = []
    end = start
    while (length := packet[end]) != 0:
        label = packet[end + 1 : end + 1 + length]
        if length > _MAX_LABEL_BYTES or len(label) < length:
            raise ValueError("no label")
        labels.append(label.decode("latin-1").lower().replace(".", "\\."))
        end += 1 + length
    end += 1
    if end - start > _MAX_NAME_BYTES:
        raise ValueError("the name is too long")
    return ".".join(labels), end


def _skip_name(packet: bytes, start: int) -> int:
    """Return the offset after a name that may end in a compression pointer."""
    end = start
    while (length := packet[end]) != 0:
        if length >= _POINTER:
            return end + 2
        end += 1 + length
    return end + 1
