"""Standalone containers in cluster networks, as `docker run --network` creates them.

The engine keeps such a container and its addresses across restarts.  The managers record it, so
that its addresses stay reserved and every node can reach it.
"""

from collections.abc import Mapping

from swarmd.model.base import Record
from swarmd.model.ids import NetworkID, NodeID, TaskID
from swarmd.model.network import NetworkSpec
from swarmd.model.task import Attachment


class StandaloneContainer(Record, frozen=True, kw_only=True):
    """One container and its attachments."""

    #: takes the place of a task id in the nodes' network configuration; empty in a node's reports
    id: TaskID = TaskID("")
    node_id: NodeID = NodeID("")
    #: the engine's id; empty until the container is created
    container_id: str = ""
    is_running: bool = False
    #: its name, short id and hostname, which resolve in each of its networks
    names: tuple[str, ...] = ()
    attachments: tuple[Attachment, ...] = ()
    #: other names, by network
    aliases: Mapping[NetworkID, tuple[str, ...]] = {}

    def in_network(self, network_id: str) -> Attachment | None:
        """Return the container's attachment to this network, or None."""
        return next(
            (attachment for attachment in self.attachments if attachment.network_id == network_id),
            None,
        )


class AttachRequest(Record, frozen=True, kw_only=True):
    """A node's request for addresses, before its engine attaches a container to a network.

    A repeated request with the same id gets the same answer.
    """

    #: the id for a container that has no record yet; it is the same for all of its networks
    id: TaskID
    #: empty if the container is not created yet
    container_id: str = ""
    #: name or id, as the user wrote it
    network: str
    #: the address that the user chose, or empty
    address: str = ""


class Attached(Record, frozen=True, kw_only=True):
    """Confirms an AttachRequest.  The addresses arrive with the node's network configuration."""

    id: TaskID
    network_id: NetworkID
    #: the network's spec, if the node creates the network itself; its engine then gives the address
    node_local: NetworkSpec | None = None
    #: another container of the node that has the address; the engine starts only one of the two
    holder: TaskID = TaskID("")


class Reserved(Record, frozen=True, kw_only=True):
    """An attachment that the engine has yet to make."""

    id: TaskID
    network_id: NetworkID


class StandaloneContainers(Record, frozen=True, kw_only=True):
    """A node's full report of its standalone containers; any that is not listed is gone."""

    session_id: str
    containers: tuple[StandaloneContainer, ...] = ()
    reserved: tuple[Reserved, ...] = ()


class Misplaced(Record, frozen=True, kw_only=True):
    """Containers that need a new address, because theirs is allocated to something else."""

    #: (the engine's id of the container, network)
    places: tuple[tuple[str, NetworkID], ...] = ()
