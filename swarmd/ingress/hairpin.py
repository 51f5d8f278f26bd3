"""Turns on hairpin mode for containers' ports on the ingress bridge.

A task may connect to a published port of its own node, and be chosen as the backend itself.  With
`bridge-nf-call-iptables`, the translation happens while the frame is still in the bridge.  The
bridge must then forward the frame to the port that it came from, and drops it unless that port is
in hairpin mode.  Without that mode, a client retries, reaches another backend and loses a second,
but a service with a single replica does not answer at all.
"""

from collections.abc import Mapping

import msgspec

from swarmd.model.networking.dataplane import PlaneNetwork
from swarmd.model.networking.devices import vxlan_name


class BridgePorts(msgspec.Struct, frozen=True):
    """The ports of the ingress bridge."""

    #: whether the overlay has attached its VXLAN port, which completes the bridge
    has_tunnel: bool
    #: `bridge` commands for the containers' ports that are not in hairpin mode yet
    lines: tuple[str, ...]
    #: the names of all containers' ports
    of_containers: frozenset[str] = frozenset()


def read_ports(ingress: PlaneNetwork, modes: Mapping[str, bool]) -> BridgePorts:
    """Derive the bridge's state and missing hairpin commands from `Kernel.hairpin_modes`."""
    tunnel = vxlan_name(ingress.vni)
    return BridgePorts(
        has_tunnel=tunnel in modes,
        lines=tuple(
            f"link set dev {name} hairpin on"
            for name, is_on in modes.items()
            if name != tunnel and not is_on
        ),
        of_containers=frozenset(modes) - {tunnel},
    )
