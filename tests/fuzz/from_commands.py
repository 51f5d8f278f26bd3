"""The output of `nft`, `wg` and firewalls; netlink; the engine's streams."""

import struct
from collections.abc import Callable
from functools import partial

from hypothesis import strategies as st

from swarmd.dataplane.overlay.tunnel_peers import Peers
from swarmd.engine.streams import LogSplitter
from swarmd.errors import EngineError
from swarmd.health.doctor import firewall
from swarmd.health.doctor.collect import tunnels
from swarmd.health.doctor.nftables import read_drops
from swarmd.ingress.firewall import changes
from swarmd.linux.firewall.ruleset import read_table
from swarmd.linux.networking import netlink
from swarmd.model.networking.dataplane import DataPlane
from tests.fuzz.damage import damaged, json
from tests.fuzz.decoder import Decoder
from tests.unit.health.doctor.helpers.nftables import ACCEPT, NEW_STATES, PORTS, meta, port, tables

_RULESET = tables(
    [{"vmap": NEW_STATES}],
    [meta("iif", "lo"), ACCEPT],
    [port("@open"), {"jump": {"target": "more"}}],
).encode()
_TABLE = b"""table ip swarmd {
\tset served {
\t\ttype inet_service . ipv4_addr
\t\telements = { 53 . 10.0.0.2,
\t\t\t     54 . 10.0.0.3 }
\t}
\tchain input {
\t\ttype filter hook input priority -300; policy accept;
\t\tudp dport 4789 drop
\t}
}
"""
_IPTABLES = b"""-P INPUT DROP
-N DOCKER-USER
-A INPUT -j DOCKER-USER
-A DOCKER-USER ! -i lo -p tcp -m multiport --dports 22,2000:3000 -m comment --comment "a b" -j ACCEPT
-A DOCKER-USER -j RETURN
"""
#: The doctor turns these into a warning.
_UNREADABLE = (ValueError, IndexError)
_ZONE = b"public (active)\n  target: default\n  services: ssh\n  ports: 2000-3000/tcp 7946/udp\n"
_LOG = b"\1\0\0\0\0\0\0\x1e2026-01-02T03:04:05.6Z a=b hi\n"
#: a deleted link, and a deleted rule
_NETLINK = [
    struct.pack("IHH8x16xHH4s", 40, 17, 0, 8, 3, b"swb"),
    struct.pack("IHH8xB3xHH4sHH4s", 36, 0xA08, 0, 2, 8, 1, b"nat", 8, 2, b"out"),
]
_DUMP = b"private\tpublic\t51820\toff\npeer\t(none)\t10.0.0.2:51820\tfd00::2/128\t0\t0\t148\toff\n"


def _output(
    name: str,
    read: Callable[[str], object],
    inputs: st.SearchStrategy[bytes],
    *raises: type[Exception],
) -> Decoder:
    return Decoder(
        name=name,
        read=lambda data: read(data.decode("utf-8", "replace")),
        inputs=inputs,
        raises=raises,
    )


DECODERS = (
    _output("nft ruleset", partial(read_drops, ports=PORTS, has_iptables=False), json([_RULESET])),
    _output(
        "nft table",
        partial(read_table, "ip swarmd"),
        damaged([_TABLE, b"table a {\n\tset b {\n\t}\n}"]),
    ),
    _output(
        "iptables ports",
        partial(firewall.closed, wanted=["2377/tcp"]),
        damaged([_IPTABLES]),
        *_UNREADABLE,
    ),
    _output("iptables rules", partial(changes, DataPlane()), damaged([_IPTABLES])),
    _output(
        "firewalld zone",
        partial(firewall.closed_by_firewalld, wanted=["2377/tcp"]),
        damaged([_ZONE]),
        *_UNREADABLE,
    ),
    Decoder(
        name="netlink events",
        read=lambda data: [
            *netlink.deleted(data),
            *netlink.touched(data, set()),
            netlink.attributes_of(data),
        ],
        inputs=damaged(_NETLINK),
        raises=(),
    ),
    Decoder(
        name="container logs",
        read=lambda data: [
            list(LogSplitter(is_tty=is_tty, has_details=True).feed(data))
            for is_tty in (True, False)
        ],
        inputs=damaged([_LOG, _LOG[8:]]),
        raises=(EngineError,),
    ),
    _output("wg handshakes", tunnels, damaged([_DUMP])),
    _output(
        "wg peers",
        lambda dump: Peers().changes(dump.splitlines()[1:], (), 0.0),
        damaged([_DUMP]),
    ),
)
