"""Checks whether this node can hold the floating address, an IP address that moves between nodes.

A failed check raises an error that tells the operator what to do.
"""

from collections.abc import Sequence

from swarmd.errors import PreconditionError
from swarmd.model.ids import NodeID
from swarmd.model.networking.floating import FloatingPlan, is_host_in
from swarmd.ports import Link
from swarmd.ports.vrrp import Vrrp, VrrpConfig

_EXEMPT = "or set the node label swarmd.proxy=no"
#: A provider's manual usually has its floating address written into each host's configuration.
_UNCONFIGURE_ADVICE = (
    "if it is your provider's floating address, remove it from the host's network configuration, "
    "since swarmd adds it itself"
)


def configure(plan: FloatingPlan, node_id: NodeID, links: Sequence[Link]) -> VrrpConfig:
    """Return a candidate's part of the plan.  Raises PreconditionError."""
    source = plan.candidates[node_id]
    link = next((link for link in links if link.is_up and source in link.addresses), None)
    if link is None:
        raise PreconditionError(f"no interface that is up has {source}: bring it up, {_EXEMPT}")
    if not (plan.is_routed or any(is_host_in(plan.address, subnet) for subnet in link.subnets)):
        raise PreconditionError(
            f"{plan.address} is not in the network of {link.name}: choose an address there, {_EXEMPT}"
        )
    return VrrpConfig(
        address=plan.address,
        interface=link.name,
        source=source,
        peers=tuple(sorted(set(plan.candidates.values()) - {source})),
        is_routed=plan.is_routed,
    )


async def check_start(vrrp: Vrrp, config: VrrpConfig, links: Sequence[Link]) -> None:
    """Raise SwarmError or OSError unless a router may be started."""
    vrrp.check_installed()
    for link in links:
        if config.address in link.addresses:
            remedy = _UNCONFIGURE_ADVICE if config.is_routed else "choose a free address"
            raise PreconditionError(f"{config.address} is in use on {link.name}: {remedy}")
    await check_unused(vrrp, config, links)


async def check_unused(vrrp: Vrrp, config: VrrpConfig, links: Sequence[Link]) -> None:
    """Raise PreconditionError if a machine that is not a candidate has the address.

    May raise OSError.
    """
    if config.is_routed:  # a provider's router may answer for any address
        return
    macs_by_address = await vrrp.probe(config.interface, (config.address, *config.peers))
    candidate_macs = {link.mac for link in links}
    for peer in config.peers:
        candidate_macs |= macs_by_address[peer]
    if strangers := macs_by_address[config.address] - candidate_macs:
        raise PreconditionError(
            f"{config.address} is in use by the machine with the MAC address {min(strangers)}: "
            "choose a free address outside the range of DHCP"
        )
