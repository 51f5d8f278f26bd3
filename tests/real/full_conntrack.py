"""Fills the conntrack table of its network namespace, until the kernel refuses more.

The entries look like established connections from 198.18.0.0/15, so the kernel evicts none of them.
"""

import errno
import itertools
import socket

from swarmd.linux.networking.netlink import CREATE, NESTED, message, nft_socket, packed, refusals

#: Of every entry, for `conntrack -D --mark`.
MARK = 77
#: linux/netfilter/nfnetlink_conntrack.h and nf_conntrack_common.h
_NEW = 0x100
_ORIGINAL = 1
_REPLY = 2
_STATUS = 3
_TIMEOUT = 7
_MARK = 8
_ANSWERED_ASSURED_CONFIRMED = 0b1110


def _direction(kind, source, destination):
    addresses = packed(1, source[:4]) + packed(2, destination[:4])
    ports = (
        packed(1, bytes([socket.IPPROTO_UDP])) + packed(2, source[4:]) + packed(3, destination[4:])
    )
    return packed(NESTED | kind, packed(NESTED | 1, addresses) + packed(NESTED | 2, ports))


def _entry(number):
    client = b"\xc6\x12" + number.to_bytes(4)
    server = b"\xc6\x13\0\1\0\x09"
    body = bytes((socket.AF_INET, 0, 0, 0))
    body += _direction(_ORIGINAL, client, server) + _direction(_REPLY, server, client)
    for kind, value in ((_STATUS, _ANSWERED_ASSURED_CONFIRMED), (_TIMEOUT, 120), (_MARK, MARK)):
        body += packed(kind, value.to_bytes(4))
    return message(_NEW, CREATE, body)


def main():
    with nft_socket() as kernel:
        for start in itertools.count(0, 100):
            kernel.send(b"".join(map(_entry, range(start, start + 100))))
            if errors := list(refusals(kernel)):
                assert set(errors) == {errno.ENOMEM}, errors
                if len(errors) == 100:  # it found nothing to evict
                    return


if __name__ == "__main__":
    main()
