"""The checks that the dispatcher makes before it marks a node down on gossip's report."""

from collections.abc import Iterable
from enum import Enum
from typing import Protocol

from swarmd.model.ids import NodeID
from swarmd.model.node import Node


class Answer(Enum):
    """The result of probing a node's port."""

    ALIVE = "alive"
    #: the host refused the connection: only the daemon is gone
    REFUSED = "refused"
    SILENT = "silent"


class Witness(Protocol):
    """Evidence other than heartbeats of whether a node is alive."""

    def dead(self) -> Iterable[NodeID]:
        """The nodes that gossip currently reports dead."""
        ...

    async def ask(self, node: Node) -> Answer:
        """Probe the node's port; takes CONFIRM_S at most."""
        ...

    async def is_host_up(self, node: Node) -> bool:
        """Whether the node's kernel accepts or refuses a connection; takes CONFIRM_S at most."""
        ...
