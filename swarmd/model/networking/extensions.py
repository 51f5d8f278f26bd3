"""Extensions: overlays that extend one host's own bridge network to the other nodes."""

from collections.abc import Mapping
from typing import NamedTuple

#: The label of such an overlay.  Its value is `NODE_ID/BRIDGE`.
EXTENDS_LABEL = "swarmd.extends"


class HostBridge(NamedTuple):
    """A bridge network that a user, or Compose, has made in a node's engine."""

    node_id: str
    name: str

    @property
    def label(self) -> str:
        """The value of `EXTENDS_LABEL`."""
        return f"{self.node_id}/{self.name}"


def read_extended(labels: Mapping[str, str]) -> HostBridge | None:
    """Return the bridge that a network with these labels extends, or None."""
    node_id, _, name = labels.get(EXTENDS_LABEL, "").partition("/")
    return HostBridge(node_id, name) if node_id and name else None
