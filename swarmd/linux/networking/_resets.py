"""Ends the TCP connections to tasks that are gone without having closed them.

A socket on this machine is destroyed, as by `ss --kill`, so that a blocked read fails too.

A client of a published port has its socket on another machine.  It accepts a reset only with the
right sequence number, which conntrack does not report.  Its connection is therefore redirected to
the host itself, and it is sent a "tickle": a segment that makes it repeat its last acknowledgement.
The host answers that with a reset.  The tickle is a SYN-ACK, because a router with NAT drops other
segments that have wrong sequence numbers.
"""

import errno
import socket
import struct
from _socket import inet_pton  # pysyncobj replaces the one in `socket`
from collections.abc import Collection, Iterable, Iterator

from swarmd.linux.networking.conntrack import TcpFlow, find_backend, take_over
from swarmd.linux.networking.netlink import ask, nft_socket

#: The netlink protocol NETLINK_SOCK_DIAG (linux/netlink.h).
_SOCK_DIAG = 4
#: TCPDIAG_GETSOCK.  The kernel walks the sockets of all namespaces for each request, and unlike its
#: successor, this one lists both families at once.
_LIST = 18
#: SOCK_DESTROY
_DESTROY = 21
#: The states in which a socket waits for its peer: ESTABLISHED, SYN_SENT, FIN_WAIT1 and FIN_WAIT2.
_WAITING_STATES = sum(1 << state for state in (1, 2, 4, 5))
#: An inet_diag_req for all sockets in those states.
_LIST_QUERY = struct.pack("=52xI4x", _WAITING_STATES)
#: An inet_diag_req_v2 up to the socket's id.
_REQUEST = struct.Struct("=BBxxI")
#: The position of the socket's id in an inet_diag_msg.
_ID = slice(4, 52)
#: The start of that id: the source and destination ports, and then the two addresses.
_ENDS = struct.Struct("!HH16s16s")
_IPV4_MAPPED = bytes(10) + b"\xff\xff"
_SYN_ACK = 0x12
_SEND_TIMEOUT_S = 1.0


def destroy_sockets(own: Iterable[str], peers: Iterable[str], vips: Iterable[str]) -> None:
    """Implement `Kernel.reset_connections` in this thread's network namespace.  Blocks."""
    own_addresses = _pack(own)
    dead_addresses = _pack(peers)
    virtual_addresses = _pack(vips)
    with (
        socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, _SOCK_DIAG) as kernel,
        nft_socket() as conntrack,
    ):
        for request, flow in _list_sockets(kernel):
            if flow.source in own_addresses:
                is_virtual = flow.destination in virtual_addresses
                backend = find_backend(conntrack, flow) if is_virtual else flow.destination
                if backend in dead_addresses:
                    _destroy(kernel, request)


def _pack(addresses: Iterable[str]) -> set[bytes]:
    return {
        inet_pton(socket.AF_INET6 if ":" in address else socket.AF_INET, address)
        for address in addresses
    }


def _list_sockets(kernel: socket.socket) -> Iterator[tuple[bytes, TcpFlow]]:
    """For each socket that waits for its peer, yield a request that names it, and its flow."""
    for body in ask(kernel, _LIST, _LIST_QUERY, "the TCP sockets", is_dump=True):
        family = body[0]
        size = 4 if family == socket.AF_INET else 16
        source_port, port, *ends = _ENDS.unpack_from(body, _ID.start)
        source, destination = (end[:size].removeprefix(_IPV4_MAPPED) for end in ends)
        request = _REQUEST.pack(family, socket.IPPROTO_TCP, _WAITING_STATES) + body[_ID]
        yield request, TcpFlow(source, source_port, destination, port)


def _destroy(kernel: socket.socket, request: bytes) -> None:
    try:
        ask(kernel, _DESTROY, request, "a socket destroyed")
    except OSError as error:
        if error.errno == errno.EOPNOTSUPP:
            raise OSError(
                "the kernel lacks CONFIG_INET_DIAG_DESTROY: restart the clients, and install "
                "a kernel with that option"
            ) from error
        # The socket may have been closed since.
        if error.errno not in (errno.ENOENT, errno.ESTALE):
            raise


def reset_clients(backends: Collection[str]) -> None:
    """Implement `Kernel.reset_clients`.  Blocks.  Raises OSError after it has tried all clients."""
    flows = take_over(backends)
    if not flows:
        return
    failure: OSError | None = None
    with socket.socket(socket.AF_INET, socket.SOCK_RAW, socket.IPPROTO_RAW) as raw:
        raw.settimeout(_SEND_TIMEOUT_S)
        for flow in flows:
            try:
                raw.sendto(_build_tickle(flow), (socket.inet_ntoa(flow.source), 0))
            except OSError as error:
                failure = error
    if failure:
        raise OSError(f"a client of a published port was not reached: {failure}") from failure


def _build_tickle(flow: TcpFlow) -> bytes:
    """Build an IPv4 packet to the flow's client.  The kernel fills in its length and checksum."""
    addresses = flow.destination + flow.source
    # The TCP header up to its checksum: the ports, zero sequence numbers, a length of 5 words, the
    # flags, and the window.  The checksum and the urgent pointer add 4 bytes.
    tcp_header = struct.pack("!HH8xBBH", flow.port, flow.source_port, 5 << 4, _SYN_ACK, 1024)
    checksummed = (
        addresses + struct.pack("!HH", socket.IPPROTO_TCP, len(tcp_header) + 4) + tcp_header
    )
    # The one's complement sum of 16-bit words equals the whole number modulo 0xFFFF.
    checksum = -int.from_bytes(checksummed) % 0xFFFF
    # IPv4 with a header of 5 words, and a TTL of 64.
    ip_header = struct.pack("!B7xBB2x", 0x45, 64, socket.IPPROTO_TCP)
    return ip_header + addresses + tcp_header + struct.pack("!H2x", checksum)
