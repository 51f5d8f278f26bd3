"""Decides which WireGuard peers to add, change and remove.  It does no I/O.

A node behind NAT is not reachable at its announced endpoint.  Its keepalives open a path, and
WireGuard learns the node's real endpoint from those keepalives.  So a learned endpoint is kept
while packets arrive.  Unchanged peers are never written, because that can lose packets.
"""

from collections.abc import Iterable

import msgspec

from swarmd.model.networking.dataplane import PlaneNode
from swarmd.model.networking.devices import tunnel_address
from swarmd.ports import Seconds

#: Routers forget an idle UDP flow after as little as 30 seconds.
KEEPALIVE_S = 25
#: A live peer sends at least a handshake in this time.
STALE_S: Seconds = 180.0


class _PeerActivity(msgspec.Struct, frozen=True):
    announced: str
    received_bytes: str
    #: When `announced` or `received_bytes` last changed.
    since: Seconds


class Peers:
    """The peers of one WireGuard link."""

    def __init__(self) -> None:
        #: The last activity of each peer, by public key.
        self._activity: dict[str, _PeerActivity] = {}

    def changes(self, listed: Iterable[str], nodes: Iterable[PlaneNode], now: Seconds) -> list[str]:
        """Return the arguments of `wg set`.  `listed` has the peers' lines of `wg show … dump`."""
        rows = (line.split("\t") for line in listed)
        rows_by_key = {row[0]: row for row in rows}
        wanted = {node.tunnel_key: node for node in nodes}
        self._activity = {
            key: activity for key, activity in self._activity.items() if key in wanted
        }
        arguments: list[str] = []
        for key in rows_by_key:
            if key not in wanted:
                arguments += "peer", key, "remove"
        for key, node in wanted.items():
            # A peer that is not listed yet has empty values in all 8 columns of the dump.
            row = [*rows_by_key.get(key, ()), *[""] * 8]
            _, _, endpoint, allowed, _, received, _, keepalive = row[:8]
            tunnel_subnet = f"{tunnel_address(node.id)}/128"
            settings: list[str] = []
            if not self._keeps_endpoint(node, received, now) and endpoint != _format_endpoint(node):
                settings += "endpoint", _format_endpoint(node)
            if allowed != tunnel_subnet:
                settings += "allowed-ips", tunnel_subnet
            if keepalive != str(KEEPALIVE_S):
                settings += "persistent-keepalive", str(KEEPALIVE_S)
            if settings:
                arguments += "peer", key, *settings
        return arguments

    def _keeps_endpoint(self, node: PlaneNode, received: str, now: Seconds) -> bool:
        """Whether packets arrive from the node, and it has not announced another endpoint."""
        current = _PeerActivity(_format_endpoint(node), received, now)
        latest = self._activity.setdefault(node.tunnel_key, current)
        has_moved = latest.announced != current.announced
        if has_moved or latest.received_bytes != received:
            latest = current
            self._activity[node.tunnel_key] = current
        has_received = received not in ("", "0")
        return has_received and not has_moved and now - latest.since < STALE_S


def _format_endpoint(node: PlaneNode) -> str:
    address = f"[{node.data_path}]" if ":" in node.data_path else node.data_path
    return f"{address}:{node.tunnel_port}"
