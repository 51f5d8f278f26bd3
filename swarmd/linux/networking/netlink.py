"""Kernel queries and notifications by netlink (rtnetlink(7), linux/netfilter/nf_tables.h).

For links and routing rules only deletions matter, since those need a repair.  For nftables, which
iptables writes too, additions also matter: a new rule may precede one of ours.
"""

import asyncio
import ctypes
import errno
import functools
import ipaddress
import os
import socket
import struct
from collections.abc import AsyncGenerator, Iterator, Sequence

#: linux/rtnetlink.h: the multicast groups of links and of both families' routing rules.
_GROUPS = 0x1 | 0x80 | 0x40000
#: The messages that report deletions.
_DELLINK = 17
_DELRULE = 33
#: The attribute of a link's name.
_IFNAME = 3
_IFINFO_BYTES = 16
#: linux/netlink.h: the message of an error.
_ERROR = 2
#: Flags of requests.
CREATE = 0x400
_ACKNOWLEDGE = 0x4
#: The flag of an attribute that holds other attributes.
NESTED = 0x8000
#: linux/if_link.h: messages of links, and the attributes that lead to a bridge port's hairpin mode.
_GETLINK = 18
_MASTER = 10
_LINK_INFO = 18
_PORT_DATA = 5
PORT_INFO = NESTED | 12
HAIRPIN = 4
#: linux/if_addr.h: the request for all addresses.
_GETADDR = 22
#: linux/netlink.h: the message that ends an answer.
_DONE = 3
_REQUEST = 0x1
_REQUEST_ALL = 0x301
#: The flag of a listing that changed while it was read.
_INTERRUPTED = 0x10
#: How often such a listing is read at most.
_MAX_LISTING_ATTEMPTS = 5
_IFADDR_BYTES = 8
#: The multicast groups of IPv4 and IPv6 addresses.
_ADDRESS_GROUPS = 0x10 | 0x100
#: The message that reports a new address.
_NEWADDR = 20
_ADDRESS = 1
_LOCAL = 2
#: The netlink protocol of netfilter.
_NETFILTER = 12
#: linux/netfilter/nfnetlink.h: the multicast group of nftables.
_NFTABLES_GROUP = 1 << 6
#: The subsystem of nftables, as it appears in a message's type.
_NFTABLES = 10 << 8
#: nf_tables.h: message types.  A transaction ends with NEWGEN.
_NEWTABLE = _NFTABLES | 0
_DELTABLE = _NFTABLES | 2
_NEWRULE = _NFTABLES | 6
_DELRULE_OF_CHAIN = _NFTABLES | 8
_NEWGEN = _NFTABLES | 15
#: The request for the count of transactions, which is answered with a NEWGEN.
_GETGEN = _NFTABLES | 16
_GENERATION = 1
#: The attribute of a table's name, in all messages.
_TABLE = 1
#: The attribute of a rule's chain.
_CHAIN = 2
_NFGEN_BYTES = 4
#: Stateful objects: messages, attributes, the type of counters, and a counter's attribute of packets.
_NEWOBJ = _NFTABLES | 18
_GETOBJ = _NFTABLES | 19
_OBJECT_NAME = 2
_OBJECT_TYPE = 3
_OBJECT_DATA = 4
_COUNTER = 1
_PACKETS = 2
#: nlmsghdr: length, type, flags, sequence, port
_HEADER = struct.Struct("=IHHII")
#: rtattr: length, type
_ATTRIBUTE = struct.Struct("=HH")
#: linux/filter.h: the layout of an instruction.
_INSTRUCTION = struct.Struct("=HBBI")
#: The instructions that load 16 bits, jump if equal, and return.
_LOAD = 0x28
_IF_EQUAL = 0x15
_RETURN = 0x06
_ATTACH_FILTER = 26
_ALIGN = 4
_BUFFER_BYTES = 65536

#: The (table, chain) of a rule.  An empty chain stands for the table itself.
ChainName = tuple[str, str]


_IPAddress = ipaddress.IPv4Address | ipaddress.IPv6Address


class AddressWatch:
    """The addresses in one network namespace, listed once and then updated by notifications.

    A listing waits for the lock of the kernel's networking.  While many containers start or stop,
    that takes seconds, during which the event loop would stand still.  Notifications need no lock.
    """

    def __init__(self) -> None:
        self._notifications = socket.socket(
            socket.AF_NETLINK, socket.SOCK_RAW, socket.NETLINK_ROUTE
        )
        self._notifications.bind((0, _ADDRESS_GROUPS))
        #: The addresses by the key from `_address_entry`, since several links may have the same
        #: one.
        self._addresses: dict[bytes, _IPAddress] = {}
        self._is_complete = False

    def current(self) -> frozenset[_IPAddress]:
        """Return the addresses, with every change that the kernel has made so far.  Raises OSError."""
        self._read_notifications()
        if not self._is_complete:
            bodies = route_dump(_GETADDR, bytes(_IFADDR_BYTES), "the host's addresses")
            self._addresses = dict(map(_address_entry, bodies))
            self._is_complete = True
        return frozenset(self._addresses.values())

    def close(self) -> None:
        """Close the socket."""
        self._notifications.close()

    def _read_notifications(self) -> None:
        while True:
            try:
                data = self._notifications.recv(_BUFFER_BYTES, socket.MSG_DONTWAIT)
            except BlockingIOError:
                return
            except OSError as error:
                if error.errno != errno.ENOBUFS:
                    raise
                self._is_complete = False  # The kernel has dropped notifications.
                continue
            for kind, body in _parse_messages(data):
                key, address = _address_entry(body)
                if kind == _NEWADDR:
                    self._addresses[key] = address
                else:
                    self._addresses.pop(key, None)


def _address_entry(body: bytes) -> tuple[bytes, _IPAddress]:
    """Parse a message about an address.  Return a key that identifies the entry, and the address."""
    attributes = body[_IFADDR_BYTES:]
    # `_ADDRESS` is the peer's address if the message also has a local one, as on a point-to-point
    # link.  Otherwise it is the link's own.
    peer_address = attribute(attributes, _ADDRESS)
    own_address = attribute(attributes, _LOCAL) or peer_address
    family = body[0]
    prefix_length = body[1:2]
    link_index = body[4:_IFADDR_BYTES]
    key = link_index + own_address
    # Only IPv4 allows one address twice on a link, with another prefix length or another peer.
    if family == socket.AF_INET:
        key += prefix_length + peer_address
    return key, ipaddress.ip_address(own_address)


@functools.cache
def _own_watch() -> AddressWatch:
    return AddressWatch()


def own_addresses() -> frozenset[_IPAddress]:
    """Return the current addresses of this machine's interfaces.  Raises OSError."""
    return _own_watch().current()


def nft_socket() -> socket.socket:
    """Open a socket to nftables and conntrack in this thread's namespace.  Raises OSError."""
    return socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, _NETFILTER)


def nft_generation(kernel: socket.socket) -> int:
    """Return the count of transactions in the socket's network namespace.  Raises OSError."""
    kernel.send(message(_GETGEN, 0, bytes(_NFGEN_BYTES)))
    for kind, body in _parse_messages(kernel.recv(_BUFFER_BYTES)):
        if kind == _NEWGEN:
            return int.from_bytes(attribute(body[_NFGEN_BYTES:], _GENERATION), "big")
    raise OSError(errno.EPROTO, "the kernel does not count the changes of nftables")


def nft_counters(kernel: socket.socket, table: str) -> dict[str, int]:
    """Return the packets of each named counter in a table, over all families.  Raises OSError."""
    query = bytes(_NFGEN_BYTES) + _select_counters(table)
    packets: dict[str, int] = {}
    for body in dump(kernel, _GETOBJ, query, _NEWOBJ, "the counters of nftables"):
        attributes = body[_NFGEN_BYTES:]
        name = _read_text(attributes, _OBJECT_NAME)
        packets[name] = packets.get(name, 0) + _read_packets(attributes)
    return packets


def nft_counter(kernel: socket.socket, table: str, name: str) -> int | None:
    """Return an IPv4 counter's packets, or None if it is missing or refused.  Raises OSError."""
    head = bytes((socket.AF_INET, 0, 0, 0))
    query = head + _select_counters(table) + packed(_OBJECT_NAME, name.encode() + b"\0")
    kernel.send(message(_GETOBJ, 0, query))
    kind, body = next(_parse_messages(kernel.recv(_BUFFER_BYTES)))
    return _read_packets(body[_NFGEN_BYTES:]) if kind == _NEWOBJ else None


def _select_counters(table: str) -> bytes:
    return packed(_TABLE, table.encode() + b"\0") + packed(_OBJECT_TYPE, _COUNTER.to_bytes(4))


def _read_packets(counter: bytes) -> int:
    return int.from_bytes(attribute(attribute(counter, _OBJECT_DATA), _PACKETS))


def hairpin_modes(bridge: str) -> dict[str, bool]:
    """Return whether each port of a bridge is in hairpin mode.  Raises OSError."""
    query = bytes(_IFINFO_BYTES) + packed(_MASTER, struct.pack("=i", socket.if_nametoindex(bridge)))
    modes = {}
    for body in route_dump(_GETLINK, query, f"the ports of {bridge}"):
        attributes = body[_IFINFO_BYTES:]
        port = attribute(attribute(attributes, _LINK_INFO), _PORT_DATA)
        modes[_read_text(attributes, _IFNAME)] = any(attribute(port, HAIRPIN))
    return modes


def message(kind: int, flags: int, body: bytes) -> bytes:
    """Encode a request."""
    return _HEADER.pack(_HEADER.size + len(body), kind, _REQUEST | flags, 1, 0) + body


def send_change(kernel: socket.socket, messages: bytes) -> None:
    """Send requests that the kernel answers only if they fail.  Raises OSError then."""
    kernel.send(messages)  # This returns once the kernel has handled them.
    for number in refusals(kernel):
        raise OSError(number, os.strerror(number))


def refusals(kernel: socket.socket) -> Iterator[int]:
    """Yield the error number of each answer that waits in the socket."""
    while True:
        try:
            answers = kernel.recv(_BUFFER_BYTES, socket.MSG_DONTWAIT)
        except BlockingIOError:
            return
        kind, body = next(_parse_messages(answers))
        yield _read_errno(body) if kind == _ERROR else errno.EPROTO


def _read_errno(body: bytes) -> int:
    """Return the error number that a message reports, or 0.  The kernel sends it negated."""
    number: int = struct.unpack_from("=i", body)[0]
    return -number


def route_dump(request: int, query: bytes, what: str) -> list[bytes]:
    """Return the body of each message in an rtnetlink listing.  Raises OSError.

    A listing that changed meanwhile may lack entries, so it is read again, a few times at most.
    """
    with socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, socket.NETLINK_ROUTE) as kernel:
        for _ in range(_MAX_LISTING_ATTEMPTS):
            kernel.send(message(request, _REQUEST_ALL, query))
            bodies, flags = _receive_answer(kernel, what)
            if not flags & _INTERRUPTED:
                break
    return bodies


def route_query(request: int, query: bytes, what: str) -> list[bytes]:
    """Like `route_dump`, but query one object.  An OSError carries the kernel's error number."""
    with socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, socket.NETLINK_ROUTE) as kernel:
        return ask(kernel, request, query, what)


def ask(
    asked: socket.socket, request: int, query: bytes, what: str, *, is_dump: bool = False
) -> list[bytes]:
    """Send one request on the socket `asked`, and return the bodies of the answer.

    An OSError carries the kernel's error number, and names `what` was requested.
    """
    asked.send(message(request, _REQUEST_ALL if is_dump else _ACKNOWLEDGE, query))
    bodies, _flags = _receive_answer(asked, what)
    return bodies


def _receive_answer(kernel: socket.socket, what: str) -> tuple[list[bytes], int]:
    """Receive an answer, and return its bodies and the union of its messages' flags."""
    bodies: list[bytes] = []
    all_flags = 0
    while True:
        for kind, flags, body in _parse_flagged_messages(kernel.recv(_BUFFER_BYTES)):
            all_flags |= flags
            if kind not in (_DONE, _ERROR):
                bodies.append(body)
            elif (number := _read_errno(body)) > 0:
                raise OSError(number, f"could not get {what}: {os.strerror(number)}")
            else:
                return bodies, all_flags


def dump(
    asked: socket.socket, request: int, query: bytes, answer: int, what: str
) -> Iterator[bytes]:
    """Send a dump request on the socket `asked`, and yield the body of each answering message."""
    asked.send(message(request, _REQUEST_ALL, query))
    while True:
        for kind, body in _parse_messages(asked.recv(_BUFFER_BYTES)):
            if kind == _DONE:
                return
            if kind != answer:
                raise OSError(errno.EPROTO, f"could not get {what} from the kernel")
            yield body


async def links_gone() -> AsyncGenerator[str]:
    """Yield the names of deleted links, or "" for a deleted routing rule or lost messages.

    Raises OSError.
    """
    async for data in _receive_datagrams(socket.NETLINK_ROUTE, _GROUPS, only=(_DELLINK, _DELRULE)):
        names = deleted(data) if data else [""]
        for name in names:
            yield name


async def rules_touched() -> AsyncGenerator[ChainName]:
    """Yield (table, chain) for each change of nftables rules and each deleted table.

    ("", "") means that anything may have changed.  Raises OSError.
    """
    deleted_tables: set[str] = set()
    async for data in _receive_datagrams(_NETFILTER, _NFTABLES_GROUP):
        chains = touched(data, deleted_tables) if data else [("", "")]
        for chain in chains:
            yield chain


async def _receive_datagrams(
    family: int, groups: int, only: Sequence[int] = ()
) -> AsyncGenerator[bytes]:
    """Yield the kernel's notifications, and b"" whenever it has dropped some."""
    loop = asyncio.get_running_loop()
    with socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, family) as notifications:
        notifications.setblocking(False)
        if only:
            _admit_only(notifications, only)
        notifications.bind((0, groups))
        while True:
            try:
                data = await loop.sock_recv(notifications, _BUFFER_BYTES)
            except OSError as error:
                if error.errno != errno.ENOBUFS:
                    raise
                data = b""
            yield data


def _admit_only(notifications: socket.socket, kinds: Sequence[int]) -> None:
    """Let the kernel drop datagrams whose first message is of another kind.  Raises OSError.

    A container's start causes dozens of notifications, and each would wake the daemon.
    """
    # This is a classic BPF program.  It loads the kind, at byte 4, in network byte order.  A test
    # that matches jumps to the last step, which accepts.  Otherwise the step before it drops.
    tests = [(_IF_EQUAL, len(kinds) - i, 0, socket.htons(kind)) for i, kind in enumerate(kinds)]
    steps = [(_LOAD, 0, 0, 4), *tests, (_RETURN, 0, 0, 0), (_RETURN, 0, 0, _BUFFER_BYTES)]
    code = ctypes.create_string_buffer(b"".join(_INSTRUCTION.pack(*step) for step in steps))
    program = struct.pack("HP", len(steps), ctypes.addressof(code))
    notifications.setsockopt(socket.SOL_SOCKET, _ATTACH_FILTER, program)


def deleted(data: bytes) -> Iterator[str]:
    """Yield the names of the links that a datagram reports as deleted, and "" for a routing rule."""
    for kind, body in _parse_messages(data):
        if kind == _DELLINK:
            yield _read_text(body[_IFINFO_BYTES:], _IFNAME)
        elif kind == _DELRULE:
            yield ""


def touched(data: bytes, gone: set[str]) -> Iterator[ChainName]:
    """Yield the (table, chain) of each nftables change in a netlink datagram, once.

    `gone` carries state between calls: the tables that the current transaction has deleted and not
    created again.
    """
    rules: dict[ChainName, None] = {}
    for kind, body in _parse_messages(data):
        attributes = body[_NFGEN_BYTES:]
        if kind == _DELTABLE:
            gone.add(_read_text(attributes, _TABLE))
        elif kind == _NEWTABLE:
            gone.discard(_read_text(attributes, _TABLE))
        elif kind in (_NEWRULE, _DELRULE_OF_CHAIN):
            rules[_read_text(attributes, _TABLE), _read_text(attributes, _CHAIN)] = None
        elif kind == _NEWGEN:
            yield from ((table, "") for table in sorted(gone))
            gone.clear()
    yield from rules


def _parse_messages(data: bytes) -> Iterator[tuple[int, bytes]]:
    """Return the (type, body) of each message."""
    return ((kind, body) for kind, _, body in _parse_flagged_messages(data))


def _parse_flagged_messages(data: bytes) -> Iterator[tuple[int, int, bytes]]:
    """Yield the (type, flags, body) of each message."""
    start = 0
    while start + _HEADER.size <= len(data):
        length, kind, flags, _, _ = _HEADER.unpack_from(data, start)
        if length < _HEADER.size:
            return
        yield kind, flags, data[start + _HEADER.size : start + length]
        start += _aligned(length)


def _read_text(attributes: bytes, wanted: int) -> str:
    """Return an attribute as text.  A missing one gives "", which callers take to mean anything."""
    return attribute(attributes, wanted).rstrip(b"\0").decode(errors="replace")


def attribute(attributes: bytes, wanted: int) -> bytes:
    """Return the value of the first attribute of that kind, or b"" if there is none."""
    start = 0
    while start + _ATTRIBUTE.size <= len(attributes):
        length, kind = _ATTRIBUTE.unpack_from(attributes, start)
        if length < _ATTRIBUTE.size:
            break
        if kind == wanted:
            return attributes[start + _ATTRIBUTE.size : start + length]
        start += _aligned(length)
    return b""


def attributes_of(data: bytes, start: int = 0) -> dict[int, bytes]:
    """Return the value of each attribute from `start` on, by its kind."""
    values = {}
    last_start = len(data) - _ATTRIBUTE.size
    while start <= last_start:
        length, kind = _ATTRIBUTE.unpack_from(data, start)
        if length < _ATTRIBUTE.size:
            break
        values[kind & ~NESTED] = data[start + _ATTRIBUTE.size : start + length]
        start += (length + _ALIGN - 1) & -_ALIGN
    return values


def packed(kind: int, value: bytes) -> bytes:
    """Encode an attribute."""
    length = _ATTRIBUTE.size + len(value)
    return (_ATTRIBUTE.pack(length, kind) + value).ljust(_aligned(length), b"\0")


def _aligned(length: int) -> int:
    return (length + _ALIGN - 1) & -_ALIGN
