"""Deletes conntrack entries: of stale UDP flows, and of TCP connections to removed backends.

A TCP client that reuses its source port, as load balancers do, could otherwise lose the new connection:

- When a container exits, the engine lists the entries with its address, then deletes each by the
  *client's* address and port.  By then that may be a new connection to another backend.
- If a packet arrived after the client's reset, conntrack does not replace the entry.  It sends the
  new connection to the old backend.

This module names an entry by its reply tuple, which has the backend's address, and so cannot hit a
new connection.  Kernels from Linux 5.8 to 5.15 that were built before December 2021 have a broken
filter, and list nothing.
"""

import errno
import os
import socket
import struct
from _socket import inet_ntop  # pysyncobj replaces the one in `socket` with a function for Windows
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from pathlib import Path
from typing import NamedTuple

from swarmd.linux.networking.netlink import (
    CREATE,
    NESTED,
    ask,
    attribute,
    dump,
    message,
    nft_socket,
    packed,
    refusals,
)
from swarmd.ports import UdpFlow

#: The following numbers are from linux/netfilter/nfnetlink_conntrack.h.  These are message types.
_NEW = 0x100
_GET = 0x101
_DELETE = 0x102
#: An entry's attributes.  The first two are its tuples, one for each direction.
_ORIGINAL = NESTED | 1
_REPLY = NESTED | 2
_STATUS = 3
_PROTOCOL_INFO = NESTED | 4
_FILTER = NESTED | 25
#: A tuple's attributes.
_ADDRESSES = NESTED | 1
_PORTS = NESTED | 2
#: The attributes in `_ADDRESSES`.
_SOURCE = 1
_DESTINATION = 2
_SOURCE6 = 3
_DESTINATION6 = 4
#: The attributes in `_PORTS`.
_PROTOCOL = 1
_SOURCE_PORT = 2
_DESTINATION_PORT = 3
#: The attribute in `_PROTOCOL_INFO` for TCP, and the attribute of the state within it.
_TCP = NESTED | 1
_STATE = 1
#: The attributes in `_FILTER`, which say which fields of each tuple must match.
_ORIGINAL_FIELDS = 1
_REPLY_FIELDS = 2
#: The flags for those fields.
_BY_SOURCE = struct.pack("=I", 1)
_BY_PROTOCOL = 1 << 3
_BY_DESTINATION_PORT = 1 << 5
_UDP = bytes([socket.IPPROTO_UDP])
#: nf_conntrack_common.h: IPS_DST_NAT.
_TRANSLATED = 1 << 5
#: nf_conntrack_tcp.h: the states of a connection.  `_CLOSED` has TIME_WAIT and CLOSE.
_CLOSED = (b"\7", b"\10")
_SYN_SENT = b"\1"
_ESTABLISHED = b"\3"
_CLOSE_WAIT = b"\5"
#: Holds the number of entries in the reader's network namespace.
_ENTRY_COUNT = Path("/proc/sys/net/netfilter/nf_conntrack_count")
#: Holds the seconds for which an idle connection is tracked after one side has closed it.
_CLOSE_WAIT_TIMEOUT = Path("/proc/sys/net/netfilter/nf_conntrack_tcp_timeout_close_wait")
_DEFAULT_CLOSE_WAIT_S = 60
_LONG_CLOSE_WAIT_S = 3600
#: The attribute of an entry's timeout.
_TIMEOUT = 7
#: The timeout of an entry that this module creates.
_ENTRY_TIMEOUT_S = 10
#: The status of such an entry: IPS_SEEN_REPLY and IPS_CONFIRMED.
_ANSWERED = 1 << 1 | 1 << 3
#: The attributes of each direction's TCP flags.
_TCP_FLAGS = (4, 5)
#: IP_CT_TCP_FLAG_BE_LIBERAL with its mask.
_LIBERAL = b"\10\10"
#: NLM_F_EXCL
_EXCLUSIVE = 0x200
#: The header of a request (struct nfgenmsg).
_HEAD = bytes((socket.AF_INET, 0, 0, 0))
_HEAD6 = bytes((socket.AF_INET6, 0, 0, 0))
#: The number of requests sent at once.  The socket's buffer can hold an error for each.
_REQUESTS_PER_SEND = 100
#: The kernel walks its table once for each address or port that it filters by.  For more than this
#: many, parsing all entries is quicker.
_MAX_FILTERS = 16


class TcpFlow(NamedTuple):
    """A connection as its client sees it.  The addresses are packed."""

    source: bytes
    source_port: int
    destination: bytes
    port: int


def _pack_tuple(flow: TcpFlow) -> bytes:
    source, destination = (
        (_SOURCE, _DESTINATION) if len(flow.source) == 4 else (_SOURCE6, _DESTINATION6)
    )
    addresses = packed(source, flow.source) + packed(destination, flow.destination)
    ports = packed(_PROTOCOL, bytes([socket.IPPROTO_TCP]))
    ports += packed(_SOURCE_PORT, flow.source_port.to_bytes(2))
    ports += packed(_DESTINATION_PORT, flow.port.to_bytes(2))
    return packed(_ADDRESSES, addresses) + packed(_PORTS, ports)


def find_backend(kernel: socket.socket, flow: TcpFlow) -> bytes:
    """Return the packed address that NAT sends a connection to, or b"".  Raises OSError."""
    head, source = (_HEAD, _SOURCE) if len(flow.source) == 4 else (_HEAD6, _SOURCE6)
    query = head + packed(_ORIGINAL, _pack_tuple(flow))
    try:
        (body,) = ask(kernel, _GET, query, "a tracked connection")
    except FileNotFoundError:
        return b""
    return attribute(attribute(attribute(body[len(head) :], _REPLY), _ADDRESSES), source)


def keep_half_closed() -> None:
    """Implement `Kernel.keep_half_closed` in this thread's network namespace.  Raises OSError."""
    if int(_CLOSE_WAIT_TIMEOUT.read_text()) == _DEFAULT_CLOSE_WAIT_S:
        _CLOSE_WAIT_TIMEOUT.write_text(str(_LONG_CLOSE_WAIT_S))


def take_over(backends: Collection[str]) -> list[TcpFlow]:
    """Take the open connections away from these IPv4 addresses.  Blocks.  Raises OSError.

    Return the established connections, which now lead to the host itself for a few seconds.  The
    host's firewall still treats them as established.  Clients that are still connecting repeat
    their SYN, and get another backend.  Half-closed connections are forgotten, so that their ports
    can be used again.
    """
    with nft_socket() as kernel:
        entries = _list_entries(kernel, backends, (_SYN_SENT, _ESTABLISHED, _CLOSE_WAIT))
        _delete(kernel, _HEAD, (attribute(entry, _REPLY) for entry in entries))
        flows = [_read_tcp_flow(entry) for entry in entries if _read_state(entry) == _ESTABLISHED]
        # If a client has sent something meanwhile, it has an entry, and has been reset.
        _send(kernel, list(map(_build_entry, flows)), errno.EEXIST)
    return flows


def _build_entry(flow: TcpFlow) -> bytes:
    """Build the request for an entry without NAT, which accepts any sequence numbers."""
    reply = TcpFlow(flow.destination, flow.port, flow.source, flow.source_port)
    tcp = packed(_STATE, _ESTABLISHED) + b"".join(packed(kind, _LIBERAL) for kind in _TCP_FLAGS)
    attributes = (
        packed(_ORIGINAL, _pack_tuple(flow)),
        packed(_REPLY, _pack_tuple(reply)),
        packed(_STATUS, _ANSWERED.to_bytes(4)),
        packed(_TIMEOUT, _ENTRY_TIMEOUT_S.to_bytes(4)),
        packed(_PROTOCOL_INFO, packed(_TCP, tcp)),
    )
    return message(_NEW, CREATE | _EXCLUSIVE, _HEAD + b"".join(attributes))


def _read_tcp_flow(entry: bytes) -> TcpFlow:
    original = attribute(entry, _ORIGINAL)
    addresses = attribute(original, _ADDRESSES)
    ports = attribute(original, _PORTS)
    return TcpFlow(
        attribute(addresses, _SOURCE),
        int.from_bytes(attribute(ports, _SOURCE_PORT)),
        attribute(addresses, _DESTINATION),
        int.from_bytes(attribute(ports, _DESTINATION_PORT)),
    )


def forget_closed(backends: Collection[str]) -> None:
    """Delete the closed connections to these IPv4 addresses.  Blocks.  Raises OSError."""
    with nft_socket() as kernel:
        entries = _list_entries(kernel, backends, _CLOSED)
        _delete(kernel, _HEAD, (attribute(entry, _REPLY) for entry in entries))


def forget_udp_flows(
    is_stale: Callable[[UdpFlow], bool], ports: Collection[int], *, is_ipv6: bool
) -> None:
    """Implement `Kernel.forget_udp_flows` in this thread's network namespace.  Blocks."""
    if _has_no_entries():
        return
    head = _HEAD6 if is_ipv6 else _HEAD
    with nft_socket() as kernel:
        flows = _list_udp_flows(kernel, head, ports)
        _delete(kernel, head, (reply for flow, reply in flows if is_stale(flow)))


def _has_no_entries() -> bool:
    """Whether this namespace has no entries, as is common in a new container.

    This spares a listing, which would walk the table of all namespaces.
    """
    try:
        return int(_ENTRY_COUNT.read_text()) == 0
    except FileNotFoundError:  # The conntrack module is not loaded until the first listing.
        return False


def _list_udp_flows(
    kernel: socket.socket, head: bytes, ports: Collection[int]
) -> Iterator[tuple[UdpFlow, bytes]]:
    """Yield at least the flows to `ports` (all flows if it is empty), each with its reply tuple."""
    # Each port gets a listing of its own.  Port 0 stands for one listing of all UDP flows.
    port_filters = ports if 0 < len(ports) <= _MAX_FILTERS else (0,)
    for port in port_filters:
        is_filtered = True
        for body in dump(
            kernel, _GET, head + _build_udp_filter(port), _NEW, "the tracked connections"
        ):
            entry = body[len(head) :]
            flow = _read_udp_flow(entry, head[0])
            is_filtered = is_filtered and flow is not None and flow.port == port
            if flow is not None:
                yield flow, attribute(entry, _REPLY)
        if not is_filtered:  # The kernel has ignored the filter and listed everything.
            return


def _build_udp_filter(port: int) -> bytes:
    """Build the attributes that select UDP flows to a port, or to any port if it is 0."""
    values = packed(_PROTOCOL, _UDP) + packed(_DESTINATION_PORT, port.to_bytes(2))
    fields = struct.pack("=I", _BY_PROTOCOL | (_BY_DESTINATION_PORT if port else 0))
    original = packed(_ORIGINAL, packed(_PORTS, values))
    return original + packed(_FILTER, packed(_ORIGINAL_FIELDS, fields))


def _read_udp_flow(entry: bytes, family: int) -> UdpFlow | None:
    """Parse an entry as a UDP flow.  Return None if it has another protocol."""
    original = attribute(entry, _ORIGINAL)
    ports = attribute(original, _PORTS)
    if attribute(ports, _PROTOCOL) != _UDP:
        return None
    is_ipv4 = family == socket.AF_INET
    source, destination = (_SOURCE, _DESTINATION) if is_ipv4 else (_SOURCE6, _DESTINATION6)
    backend = attribute(attribute(attribute(entry, _REPLY), _ADDRESSES), source)
    is_translated = int.from_bytes(attribute(entry, _STATUS)) & _TRANSLATED
    return UdpFlow(
        inet_ntop(family, attribute(attribute(original, _ADDRESSES), destination)),
        int.from_bytes(attribute(ports, _DESTINATION_PORT)),
        inet_ntop(family, backend) if is_translated else "",
    )


def _delete(kernel: socket.socket, head: bytes, replies: Iterable[bytes]) -> None:
    requests = [message(_DELETE, 0, head + packed(_REPLY, reply)) for reply in replies]
    _send(kernel, requests, errno.ENOENT)  # A missing entry has expired or was replaced.


def _send(kernel: socket.socket, requests: Sequence[bytes], harmless_errno: int) -> None:
    errors: set[int] = set()
    for start in range(0, len(requests), _REQUESTS_PER_SEND):
        kernel.send(b"".join(requests[start : start + _REQUESTS_PER_SEND]))
        errors.update(refusals(kernel))
    errors.discard(harmless_errno)
    if number := min(errors, default=0):
        raise OSError(number, f"conntrack: {os.strerror(number)}")


def _list_entries(
    kernel: socket.socket, addresses: Collection[str], states: Collection[bytes]
) -> list[bytes]:
    """Return the TCP connections in these states that were translated to these addresses."""
    backends = {socket.inet_aton(address) for address in addresses}
    entries = []
    # Each backend gets a listing of its own.  b"" stands for one listing without a filter.
    backend_filters = backends if len(backends) <= _MAX_FILTERS else (b"",)
    for filter_address in backend_filters:
        is_filtered = True
        for body in dump(
            kernel, _GET, _build_query(filter_address), _NEW, "the tracked connections"
        ):
            entry = body[len(_HEAD) :]
            reply = attribute(entry, _REPLY)
            source = attribute(attribute(reply, _ADDRESSES), _SOURCE)
            is_filtered = is_filtered and source == filter_address
            if source in backends and _read_state(entry) in states:
                entries.append(entry)
        if not is_filtered:  # Before Linux 5.8 the kernel ignores the filter and lists everything.
            break
    return entries


def _build_query(source: bytes) -> bytes:
    """Build the request for entries whose replies come from `source`, or for all if it is empty."""
    if not source:
        return _HEAD
    reply = packed(_REPLY, packed(_ADDRESSES, packed(_SOURCE, source)))
    return _HEAD + reply + packed(_FILTER, packed(_REPLY_FIELDS, _BY_SOURCE))


def _read_state(entry: bytes) -> bytes:
    """Return the state of a translated TCP connection, or b"" for any other entry."""
    state = attribute(attribute(attribute(entry, _PROTOCOL_INFO), _TCP), _STATE)
    return state if int.from_bytes(attribute(entry, _STATUS)) & _TRANSLATED else b""
