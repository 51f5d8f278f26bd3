"""Decides which WireGuard peers to add, change and remove.  It does no I/O.

A node behind NAT is not reachable at its announced endpoint.  Its keepalives open a path, and
WireGuard learns the node's real endpoint from those keepalives.  So a learned endpoint is kept
while packets arrive.  Unchanged peers are never written, because that can lose packets.
"""

import math
from collections.abc import Iterable, Mapping
from typing import NamedTuple

import msgspec

from swarmd.model.networking.dataplane import TunnelEnd
from swarmd.ports import Seconds

#: Routers forget an idle UDP flow after as little as 30 seconds.
KEEPALIVE_S = 25
#: A live peer sends at least a handshake in this time.
STALE_S: Seconds = 180.0


class Peer(NamedTuple):
    """A peer that the link is to have."""

    end: TunnelEnd
    #: its address in the tunnel; empty for a joining host, which may only shake hands
    tunnel_address: str = ""
    #: whether packets from and to its data path take the link too
    is_partner: bool = False


class _Row(NamedTuple):
    """A peer's line of `wg show … dump`."""

    key: str = ""
    preshared_key: str = ""
    endpoint: str = ""
    allowed_ips: str = "(none)"
    handshake_at: str = "0"
    received_bytes: str = "0"
    sent_bytes: str = "0"
    keepalive: str = ""


def _parse_row(line: str) -> _Row:
    """Parse a peer's line.  Further columns are ignored."""
    return _Row(*line.split("\t")[: len(_Row._fields)])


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
        #: When each peer was added to the link, or minus infinity if it was there before.
        self._added_at: dict[str, Seconds] = {}
        #: Whether a new peer waits for its data path, which it gets once its packets arrive.
        self.has_waiting_peer = False

    def changes(self, listed: Iterable[str], peers: Iterable[Peer], now: Seconds) -> list[str]:
        """Return the arguments of `wg set`.  `listed` has the peers' lines of `wg show … dump`."""
        rows = {row.key: row for row in map(_parse_row, listed)}
        wanted = {peer.end.public_key: peer for peer in peers}
        self._activity = {
            key: activity for key, activity in self._activity.items() if key in wanted
        }
        silence = {
            key: self._measure_silence(peer.end, rows.get(key, _Row()), now)
            for key, peer in wanted.items()
        }
        self._added_at = {
            key: self._added_at.get(key, -math.inf) if key in rows else now for key in wanted
        }
        owners = _choose_owners(wanted.values(), rows, silence, self._added_at)
        self.has_waiting_peer = any(
            owners[peer.end.address] != key and now - self._added_at[key] < STALE_S
            for key, peer in wanted.items()
            if peer.is_partner
        )
        arguments: list[str] = []
        for key in rows:
            if key not in wanted:
                arguments += "peer", key, "remove"
        for key, peer in wanted.items():
            row = rows.get(key, _Row())
            addresses = [peer.tunnel_address] if peer.tunnel_address else []
            if owners.get(peer.end.address) == key:
                addresses.append(peer.end.address)
            subnets = list(map(_format_subnet, addresses))
            settings: list[str] = []
            if silence[key] >= STALE_S and row.endpoint != peer.end.endpoint:
                settings += "endpoint", peer.end.endpoint
            if set(row.allowed_ips.split(",")) != set(subnets or ["(none)"]):
                settings += "allowed-ips", ",".join(subnets)
            if row.keepalive != str(KEEPALIVE_S):
                settings += "persistent-keepalive", str(KEEPALIVE_S)
            if settings:
                arguments += "peer", key, *settings
        return arguments

    def _measure_silence(self, end: TunnelEnd, row: _Row, now: Seconds) -> Seconds:
        """Return for how long nothing has arrived.  A peer that has just moved counts as stale."""
        current = _PeerActivity(end.endpoint, row.received_bytes, now)
        latest = self._activity.setdefault(end.public_key, current)
        has_moved = latest.announced != current.announced
        if has_moved or latest.received_bytes != row.received_bytes:
            latest = current
            self._activity[end.public_key] = current
        return STALE_S if has_moved or row.received_bytes == "0" else now - latest.since


def _choose_owners(
    peers: Iterable[Peer],
    rows: Mapping[str, _Row],
    silence: Mapping[str, Seconds],
    added_at: Mapping[str, Seconds],
) -> dict[str, str]:
    """Map each partner's data path to the key of the one peer that gets its packets.

    Several may announce it: a host's former node, or one that lies.  The best claim is that of a
    peer whose packets come from that address, and then that of the newest one that lives.
    """

    def rank(peer: Peer) -> tuple[bool, bool, Seconds, bool]:
        end = peer.end
        row = rows.get(end.public_key, _Row())
        is_there = row.endpoint.rpartition(":")[0].strip("[]") == end.address
        is_alive = silence[end.public_key] < 2 * KEEPALIVE_S
        is_owner = _format_subnet(end.address) in row.allowed_ips.split(",")
        return is_there, is_alive, added_at[end.public_key], is_owner

    partners = sorted((peer for peer in peers if peer.is_partner), key=rank)
    return {peer.end.address: peer.end.public_key for peer in partners}


def _format_subnet(address: str) -> str:
    return f"{address}/128" if ":" in address else f"{address}/32"
