"""Opens sockets with which the host itself can reach addresses in overlay networks.

The socket gets a firewall mark, by which `ingress.overlay_routes` routes its packets into the
overlays.
"""

import contextlib
import socket

from swarmd.model.networking.devices import TO_OVERLAY


def overlay_socket(
    address: str, kind: socket.SocketKind, protocol: int = 0, *, mark: int = TO_OVERLAY
) -> socket.socket:
    """Open an unconnected, non-blocking socket of the family of `address`.  Raises OSError."""
    family = socket.AF_INET6 if ":" in address else socket.AF_INET
    created = socket.socket(family, kind | socket.SOCK_NONBLOCK, protocol)
    # A process that may not set a mark cannot have created overlays either.
    with contextlib.suppress(PermissionError):
        created.setsockopt(socket.SOL_SOCKET, socket.SO_MARK, mark)
    return created
