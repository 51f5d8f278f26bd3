"""Turns on hairpin mode for containers' ports on the ingress bridge.

A task may ask for a published port of its own node and be answered by itself.  With
`bridge-nf-call-iptables` the translation happens while the frame is still in the bridge, which then
forwards it to the port that it came from, and drops it unless that port is a hairpin.  (A client
sends again, meets another backend and only loses a second; with a single replica nobody answers.)
"""

from collections.abc import Mapping

import msgspec

from swarmd.model.networking.dataplane import PlaneNetwork
from swarmd.model.networking.devices import vxlan_name


class BridgePorts(msgspec.Struct, frozen=True):
    """The ports of the ingress bridge."""

    #: the overlay has finished it
    has_tunnel: bool
    #: `bridge` lines for the ports of containers that are no hairpins yet
    lines: tuple[str, ...]


def read_ports(ingress: PlaneNetwork, modes: Mapping[str, bool]) -> BridgePorts:
    """Evaluate the result of `Kernel.hairpin_modes`."""
    tunnel = vxlan_name(ingress.vni)
    return BridgePorts(
        has_tunnel=tunnel in modes,
        lines=tuple(
            f"link set dev {name} hairpin on"
            for name, is_on in modes.items()
            if name != tunnel and not is_on
        ),
    )
