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

#: Longest answer by UDP without EDNS, and the longest that needs no fragments (DNS flag day 2020).
PLAIN_BYTES = 512
LONGEST_UDP_BYTES = 1232
LONGEST_TCP_BYTES = 65535

_HEADER = struct.Struct("!6H")
_TYPE_AND_CLASS = struct.Struct("!2H")
#: type, class, TTL, length of the data
_RECORD = struct.Struct("!HHIH")
#: priority, weight, port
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
#: A name that points back to the question's.
_QUESTION_NAME = b"\xc0\x0c"
#: A query for the root's name servers.  Every server answers or refuses it at once, which shows
#: that it is reachable.
ARE_YOU_THERE = (
    _HEADER.pack(1, _RECURSION_DESIRED, 1, 0, 0, 0) + b"\0" + _TYPE_AND_CLASS.pack(2, _IN)
)
_LONGEST_LABEL = 63
_LONGEST_NAME = 255
#: Records besides the question that are looked at; a question has one or two.
_MOST_RECORDS = 8


class Query(msgspec.Struct, frozen=True, kw_only=True):
    """A parsed DNS query."""

    id: int
    #: the query's flags that the response repeats: opcode, recursion desired
    flags: int = 0
    #: if not NOERROR, the query can only be answered with this error
    rcode: int = NOERROR
    #: lower case, without the last dot; a dot within a label is written `\\.`
    name: str = ""
    kind: int = 0
    #: the question section as it came, to be repeated
    question: bytes = b""
    #: the largest UDP response that the client accepts, in bytes
    longest: int = PLAIN_BYTES
    has_edns: bool = False


class Answer(msgspec.Struct, frozen=True):
    """The records of a response: addresses, the name for a PTR query, or servers."""

    #: of both families
    addresses: tuple[str, ...] = ()
    #: the name for a reverse lookup; empty for none; an invalid name is left out
    pointer: str = ""
    #: (name, port) for an SRV query, all of one priority and weight
    servers: tuple[tuple[str, int], ...] = ()


NOTHING = Answer()


def read(packet: bytes) -> Query | None:
    """Parse a query; None for responses and for packets too short to answer."""
    if len(packet) < _HEADER.size:
        return None
    number, flags, questions, *records = _HEADER.unpack_from(packet)
    if flags & _RESPONSE:
        return None
    query = Query(id=number, flags=flags & (_OPCODE | _RECURSION_DESIRED))
    if flags & _OPCODE:
        return msgspec.structs.replace(query, rcode=NOTIMP)
    broken = msgspec.structs.replace(query, rcode=FORMERR)
    if questions != 1 or sum(records) > _MOST_RECORDS:
        return broken
    try:
        return _read_body(query, packet, sum(records))
    except (ValueError, IndexError, struct.error):
        return broken


def write(query: Query, rcode: int, answer: "Answer", *, ttl_s: int, longest: int) -> bytes:
    """Encode a response with the records of the queried type, in at most `longest` bytes.

    Records that do not fit are left out and the response is marked truncated, so that the client
    retries over TCP.
    """
    records = [
        _QUESTION_NAME + _RECORD.pack(kind, _IN, ttl_s, len(data)) + data
        for kind, data in _data(answer)
        if query.kind in (kind, ANY)
    ]
    edns = b"\0" + _RECORD.pack(_OPT, LONGEST_UDP_BYTES, 0, 0) if query.has_edns else b""
    room = longest - _HEADER.size - len(query.question) - len(edns)
    kept: list[bytes] = []
    for record in records:
        room -= len(record)
        if room < 0:
            break
        kept.append(record)
    flags = query.flags | rcode | _RESPONSE | _AUTHORITATIVE | _RECURSION
    if len(kept) < len(records):
        flags |= _TRUNCATED
    questions = 1 if query.question else 0
    header = _HEADER.pack(query.id, flags, questions, len(kept), 0, 1 if edns else 0)
    return header + query.question + b"".join(kept) + edns


def _data(answer: "Answer") -> Iterator[tuple[int, bytes]]:
    """(type, data) of each record."""
    for ip in map(ipaddress.ip_address, answer.addresses):
        yield (A if ip.version == 4 else AAAA), ip.packed
    if name := _encode_name(answer.pointer):
        yield PTR, name
    for target, port in answer.servers:
        if name := _encode_name(target):
            yield SRV, _SERVER.pack(0, 1, port) + name


def _encode_name(text: str) -> bytes:
    """Uncompressed, as SRV records need it; empty for an invalid name."""
    labels = [label.encode() for label in text.split(".")]
    if not all(0 < len(label) <= _LONGEST_LABEL for label in labels):
        return b""
    name = b"".join(bytes([len(label)]) + label for label in labels) + b"\0"
    return name if len(name) <= _LONGEST_NAME else b""


def _read_body(query: Query, packet: bytes, count: int) -> Query:
    """Raises ValueError, IndexError or struct.error if the message is not what it says."""
    name, end = _read_name(packet, _HEADER.size)
    kind, group = _TYPE_AND_CLASS.unpack_from(packet, end)
    end += _TYPE_AND_CLASS.size
    found = msgspec.structs.replace(
        query,
        name=name,
        kind=kind,
        question=packet[_HEADER.size : end],
        rcode=NOERROR if group == _IN else REFUSED,
    )
    for _ in range(count):
        end = _skip_name(packet, end)
        kind, size, _ttl, length = _RECORD.unpack_from(packet, end)
        end += _RECORD.size + length
        if kind == _OPT:
            longest = min(max(size, PLAIN_BYTES), LONGEST_UDP_BYTES)
            found = msgspec.structs.replace(found, has_edns=True, longest=longest)
    if end > len(packet):
        raise ValueError("a record is cut off")
    return found


def _read_name(packet: bytes, start: int) -> tuple[str, int]:
    """(name, offset behind it).  A question's name has nothing to point back to."""
    labels = []
    end = start
    while (length := packet[end]) != 0:
        label = packet[end + 1 : end + 1 + length]
        if length > _LONGEST_LABEL or len(label) < length:
            raise ValueError("no label")
        labels.append(label.decode("latin-1").lower().replace(".", "\\."))
        end += 1 + length
    end += 1
    if end - start > _LONGEST_NAME:
        raise ValueError("the name is too long")
    return ".".join(labels), end


def _skip_name(packet: bytes, start: int) -> int:
    """The offset behind a name that may end in a pointer."""
    end = start
    while (length := packet[end]) != 0:
        if length >= _POINTER:
            return end + 2
        end += 1 + length
    return end + 1
