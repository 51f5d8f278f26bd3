"""Records acknowledged requests, which the swarm must fulfil.

After a request with an unknown outcome, its object has no expected state.  It is checked only for
consistency until the next request sets one.
"""

import msgspec

from swarmd.model.node import Availability, Role


class ServiceWish(msgspec.Struct, frozen=True, kw_only=True):
    """The expected state of a service."""

    #: None = a global service
    replicas: int | None
    #: the value of MARK in its containers' environment
    mark: int
    constraint: str = ""
    memory_bytes: int = 0
    nano_cpus: int = 0
    #: bound on the nodes of its tasks; 0 = none
    host_port: int = 0
    #: answered by every node; 0 = none
    published_port: int = 0
    #: name of a network of the user's
    network: str = ""
    #: names resolve to the tasks themselves
    is_dnsrr: bool = False
    #: names of its secrets and configs
    files: tuple[str, ...] = ()
    is_removed: bool = False

    @property
    def publish_on(self) -> str:
        """The label that limits the published port to an address; empty = it answers on all."""
        address = ("", "127.0.0.1", "", "192.0.2.0/24")[self.mark % 4]
        return f"{address}:{self.published_port}" if address and self.published_port else ""


class JobWish(msgspec.Struct, frozen=True, kw_only=True):
    """The expected state of a job."""

    #: completions; one on every node has as many as there are nodes
    total: int
    #: a change starts a new run
    force: int
    is_removed: bool = False


class NodeWish(msgspec.Struct, frozen=True, kw_only=True):
    """The expected state of a node."""

    role: Role
    availability: Availability = Availability.ACTIVE
    #: the label `zone`
    zone: str = ""


class Wishes:
    """The expected state of all objects in one world, by kind."""

    def __init__(self) -> None:
        #: by name; None = nobody knows
        self.services: dict[str, ServiceWish | None] = {}
        #: what a rollback of a service brings back; None = nobody knows, or nothing
        self.previous: dict[str, ServiceWish | None] = {}
        #: by name; None = nobody knows
        self.jobs: dict[str, JobWish | None] = {}
        #: the newest version of the released service that works; None = nobody knows
        self.release: int | None = None
        #: by id; None = nobody knows
        self.nodes: dict[str, NodeWish | None] = {}
        #: by name: whether it is there; None = nobody knows
        self.networks: dict[str, bool | None] = {}
        #: secrets and configs by name: their data, empty if removed; None = nobody knows
        self.payloads: dict[str, bytes | None] = {}
