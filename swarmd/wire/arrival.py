"""The objects of a Docker swarm, as a take-over hands them to the swarm that replaces it.

This transfer is called the *arrival*.  A *slot* is one replica of a service.  Specs and networks
stay in the JSON of Docker's `inspect`, which the usual decoders read.
"""

from typing import Any

from swarmd.model.base import Record
from swarmd.model.ids import NodeID
from swarmd.model.task import TaskState


class ArrivingObject(Record, frozen=True, kw_only=True):
    """A node, a secret or a config.  A secret's spec has its data."""

    id: str
    spec: dict[str, Any]

    def __repr__(self) -> str:
        return f"ArrivingObject({self.id})"


class ArrivingNetwork(Record, frozen=True, kw_only=True):
    """A network, whose `spec` is all that `network inspect` shows."""

    id: str
    spec: dict[str, Any]
    #: True if Docker chose the subnet.  The network may then get another subnet, if Docker's choice
    #: would hide a range that a host uses.
    has_assigned_subnet: bool = False


class ArrivingTask(Record, frozen=True, kw_only=True):
    """A slot that is to start on the node where it ran, or one that has ended for good."""

    #: 0 for a global service
    slot: int
    node_id: NodeID
    state: TaskState = TaskState.NEW
    #: The id of the image that the task ran.
    image_id: str = ""


class ArrivingService(Record, frozen=True, kw_only=True):
    """A service, with the facts that keep its slots on the nodes that have their data."""

    id: str
    spec: dict[str, Any]
    previous_spec: dict[str, Any] | None = None
    #: The ports of its endpoint, which have the numbers that Docker has chosen.
    ports: tuple[dict[str, Any], ...] = ()
    job_iteration: int = 0
    tasks: tuple[ArrivingTask, ...] = ()
    #: the mounts that replace its anonymous volumes
    named_mounts: tuple[dict[str, Any], ...] = ()
    #: whether each slot is to stay on the node that has its data from now on
    becomes_sticky: bool = False


class Arrival(Record, frozen=True, kw_only=True):
    """`POST /swarmd/arrival`: some of the objects, or the end of the arrival."""

    nodes: tuple[ArrivingObject, ...] = ()
    networks: tuple[ArrivingNetwork, ...] = ()
    secrets: tuple[ArrivingObject, ...] = ()
    configs: tuple[ArrivingObject, ...] = ()
    services: tuple[ArrivingService, ...] = ()
    #: True once all objects have arrived, so the tasks may start.
    is_complete: bool = False
