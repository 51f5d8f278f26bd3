"""Records acknowledged requests, which the swarm must fulfil.

After a request with an unknown outcome, its object has no expected state.  It is checked only for
consistency until the next request sets one.
"""

import msgspec

from swarmd.model.node import Availability, Role


class ServiceWish(msgspec.Struct, frozen=True, kw_only=True):
    """The expected state of a service."""

    #: The number of replicas, or None for a global service.
    replicas: int | None
    #: the value of MARK in its containers' environment
    mark: int
    constraint: str = ""
    memory_bytes: int = 0
    nano_cpus: int = 0
    #: The port that its tasks bind on their nodes, or 0 for none.
    host_port: int = 0
    #: The port that every node answers on, or 0 for none.
    published_port: int = 0
    #: The name of its user-defined network, if it has one.
    network: str = ""
    #: Whether its name resolves to its tasks, and not to a virtual IP.
    is_dnsrr: bool = False
    #: names of its secrets and configs
    files: tuple[str, ...] = ()
    is_removed: bool = False

    @property
    def publish_on(self) -> str:
        """The value of the label that limits the published port to an address, or "" for no limit."""
        address = ("", "127.0.0.1", "", "192.0.2.0/24")[self.mark % 4]
        return f"{address}:{self.published_port}" if address and self.published_port else ""


class JobWish(msgspec.Struct, frozen=True, kw_only=True):
    """The expected state of a job."""

    #: The number of completions. A global job has one for each node instead.
    total: int
    #: The value of ForceUpdate. Changing it starts a new run.
    force: int
    is_removed: bool = False


class NodeWish(msgspec.Struct, frozen=True, kw_only=True):
    """The expected state of a node."""

    role: Role
    availability: Availability = Availability.ACTIVE
    #: the label `zone`
    zone: str = ""


class Wishes:
    """The expected state of all objects in one world, by kind.

    A value of None means that the state is unknown, because a request got no answer.
    """

    def __init__(self) -> None:
        #: The services, by name.
        self.services: dict[str, ServiceWish | None] = {}
        #: What a rollback of each service restores. It is also None if there is nothing to restore.
        self.previous: dict[str, ServiceWish | None] = {}
        #: The jobs, by name.
        self.jobs: dict[str, JobWish | None] = {}
        #: The newest working version of the released service.
        self.release: int | None = None
        #: The nodes, by id.
        self.nodes: dict[str, NodeWish | None] = {}
        #: Whether each network exists, by name.
        self.networks: dict[str, bool | None] = {}
        #: The data of each secret and config, by name. It is empty if the object was removed.
        self.payloads: dict[str, bytes | None] = {}
