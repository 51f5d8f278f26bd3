"""Admits a host whose traffic is to be encrypted only after it has tried its tunnel.

The manager that the host has called does that, because only it sees the host's address.  The host
is refused with `ErrorCode.TUNNEL_NEEDED`, shakes hands with this manager, and asks again.
"""

import ipaddress
from collections.abc import Awaitable, Callable

import msgspec

from swarmd.ca.issue import find_invited, role_of_token
from swarmd.errors import ErrorCode, InvalidArgumentError, PreconditionError, UnavailableError
from swarmd.lib.redact import redacted
from swarmd.model.features import LEVEL_0_7
from swarmd.model.networking.dataplane import TunnelEnd
from swarmd.model.networking.devices import TUNNEL_REMEDY, WIREGUARD_KEY
from swarmd.model.networking.encryption import WAY_OUT
from swarmd.ports import Peer
from swarmd.store.encryption import get_encryption, list_living
from swarmd.store.store import Store
from swarmd.store.view import View
from swarmd.wire.packed import pack, unpack

#: Lets a host shake hands with this node's tunnel for some seconds, and returns that tunnel's end.
Meet = Callable[[TunnelEnd], Awaitable[TunnelEnd]]
_PORTS = range(1, 1 << 16)


class MeetCall(msgspec.Struct, frozen=True, kw_only=True):
    """A joining host's request for a handshake."""

    token: str
    public_key: str
    port: int
    #: empty if it is the address from which the host calls
    data_path_address: str = ""

    def __repr__(self) -> str:
        return redacted(self, "token")


def check_untried_host(view: View, token: str, data_path: str) -> None:
    """Raise SwarmError if a host with this data path must try its tunnel before it joins."""
    cluster = view.cluster
    encryption = get_encryption(cluster)
    address = _parse_address(data_path)
    partners = [
        node
        for node in list_living(view)
        if node.data_path != address and encryption.covers(address, node.data_path)
    ]
    # The plan of a take-over has checked the hosts that it invites.
    if cluster is None or not partners or find_invited(token, cluster, view.nodes().values()):
        return
    role_of_token(token, cluster)
    unable = sorted(
        node.hostname
        for node in partners
        if node.description and node.feature_level >= LEVEL_0_7 and not node.description.tunnel_key
    )
    if unable:
        raise PreconditionError(
            f"the swarm encrypts its traffic with this host, but {', '.join(unable)} cannot encrypt: "
            f"{TUNNEL_REMEDY}. {WAY_OUT}"
        )
    raise PreconditionError(
        "the swarm encrypts its traffic with this host, which needs swarmd 0.7 or newer: upgrade "
        "it here, and join again"
    ).with_code(ErrorCode.TUNNEL_NEEDED)


async def answer_meet(store: Store, meet: Meet, peer: Peer, payload: bytes) -> bytes:
    """Prepare a handshake for a host that has a join token: `MeetCall` → `TunnelEnd`."""
    call = unpack(payload, MeetCall)
    cluster = store.view().cluster
    if cluster is None:
        raise UnavailableError("this manager has not caught up with the swarm yet")
    role_of_token(call.token, cluster)
    if not WIREGUARD_KEY.fullmatch(call.public_key) or call.port not in _PORTS:
        raise InvalidArgumentError("the key or the port for WireGuard is not valid")
    address = _parse_address(call.data_path_address or peer.host)
    return pack(await meet(TunnelEnd(public_key=call.public_key, address=address, port=call.port)))


def _parse_address(text: str) -> str:
    try:
        return str(ipaddress.ip_address(text.partition("%")[0]))
    except ValueError:
        raise InvalidArgumentError("the data path address is no IP address") from None
