"""Collects what the daemon knows about its node, for the node's description."""

import msgspec

from swarmd.agent.description import NodeFacts
from swarmd.dataplane.loop import DataPlanes
from swarmd.model.node import TLSInfo
from swarmd.net.addresses import split_address
from swarmd.peers.identity import Identity
from swarmd.ports import Address, Crypto
from swarmd.store.entry import FEATURE_LEVEL


def current_facts(
    fixed: NodeFacts, identity: Identity, written: Identity, planes: DataPlanes, crypto: Crypto
) -> NodeFacts:
    """Return a copy of the facts `fixed`, with the values that can change filled in.

    `identity` is the node's identity in memory, and `written` is the one on disk.  `planes` is the
    node's data plane: its networks and tunnels.
    """
    # Report the certificate that is on disk, not the one in memory.  During a root rotation, the
    # old certificates stop working once all nodes report a certificate from the new root.  A node
    # that was killed before it saved its new certificate would then be locked out.
    issuer = crypto.issuer(written.certificate, written.trusted)
    host, port = split_address(Address(identity.advertise_address))
    return msgspec.structs.replace(
        fixed,
        tls_info=TLSInfo.of(written.trusted, issuer) if issuer is not None else None,
        data_path_address=identity.data_path_address,
        subnets=planes.host_subnets,
        feature_level=FEATURE_LEVEL,
        tunnel_key=planes.tunnel.public_key,
        encryption_switch=planes.switch.report,
        port=port,
        other_addresses=tuple(address for address in planes.host_addresses if address != host),
    )
