"""Reattaches containers to a rebuilt bridge after the old one was deleted.

The engine does not reattach containers.  It also refuses to remove the network while containers are
attached, so the network cannot simply be created again.  The host's end of a veth pair is found
from inside the container, where the interface has a known MAC address and reports its peer's index.
"""

from collections.abc import Iterator, Mapping, Sequence

from swarmd.dataplane.overlay.observed import REBUILT_ALIAS
from swarmd.model.ids import NetworkID
from swarmd.model.networking.dataplane import LocalTask, PlaneNetwork
from swarmd.model.networking.devices import bridge_name, mac_of
from swarmd.ports import Link


def cut_off(
    network: PlaneNetwork, tasks: Sequence[LocalTask], links: Mapping[str, Link]
) -> tuple[LocalTask, ...]:
    """Return all of the network's local tasks if its bridge has too few ports for them, else ()."""
    bridge = bridge_name(network.vni)
    local_tasks = tuple(task for task in tasks if task.addresses.get(network.id))
    port_count = sum(link.master == bridge and link.vxlan is None for link in links.values())
    return local_tasks if port_count < len(local_tasks) else ()


def rebuilt(network: PlaneNetwork, own: Sequence[str], mtu: int) -> Iterator[str]:
    """Yield `ip` lines that create the bridge as the engine had created it."""
    bridge = bridge_name(network.vni)
    yield f"link add {bridge} type bridge"
    yield from address_lines(network, own)
    # The engine does not delete a bridge that it did not create, so the alias marks this one.
    yield f"link set {bridge} alias {REBUILT_ALIAS}"
    yield f"link set {bridge} mtu {mtu} up"


def address_lines(network: PlaneNetwork, own: Sequence[str]) -> Iterator[str]:
    """Yield `ip` lines that give the bridge this node's addresses, which are in `own`."""
    for address, subnet in zip(own, network.subnets, strict=False):
        yield f"addr add {address}/{subnet.partition('/')[2]} dev {bridge_name(network.vni)}"


def attach_lines(
    network_id: NetworkID,
    bridge: str,
    task: LocalTask,
    inner: Sequence[Link],
    links: Sequence[Link],
) -> Iterator[str]:
    """Yield `ip` lines that reattach a task to the bridge.  `inner` has its container's links."""
    mac = mac_of(task.addresses[network_id])
    peer_indexes = {link.peer for link in inner if link.mac == mac}
    for host_link in links:
        if host_link.index in peer_indexes and host_link.master != bridge:
            yield f"link set {host_link.name} master {bridge} up"
