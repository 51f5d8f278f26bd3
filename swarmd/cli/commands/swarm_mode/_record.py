"""The record of a take-over (the move from Docker's swarm to swarmd), stored on each manager.

The record says which stage the move has reached, and how to return to Docker's swarm.  It is kept
until that return, the hand-back, has ended.  It holds none of the swarm's secrets.  Later versions
of swarmd must be able to read it, so that a hand-back stays possible after an upgrade.
"""

import hashlib
from collections.abc import Mapping
from enum import StrEnum
from typing import Any

import msgspec

from swarmd.errors import StateError

FOLDER = "/var/lib/swarmd-take-over"
FILE = f"{FOLDER}/record.json"
#: On each host, the logins of the managers that keep the record.
KEEPERS_FILE = f"{FOLDER}/keepers"
#: A constraint that no node meets.
NOWHERE = "node.id==none"
_FORMAT = 1


class Stage(StrEnum):
    """The latest stage that may have begun.  All steps of a stage can be repeated."""

    #: Docker's nodes are being paused.  Its tasks still run.
    PAUSING = "pausing"
    #: Docker's tasks and engines are being stopped, and its swarm is being set aside.
    STOPPING = "stopping"
    #: The new swarm is being formed.  It runs no task.
    FORMING = "forming"
    #: The new swarm may have started its tasks.  `_swarmd.has_started` asks the swarm whether it
    #: has.
    STARTING = "starting"
    #: The move is complete.
    MOVED = "moved"
    #: The new swarm's services are being stopped, so that their data no longer changes.
    HALTING = "halting"
    #: The new swarm is being erased, and Docker's returns with its nodes paused.
    LEAVING = "leaving"
    #: Docker's slots are being started, each on its node.
    PLACING = "placing"
    #: Docker's swarm is back.  Only the record is left to delete.
    RETURNED = "returned"


class NamedVolume(msgspec.Struct, frozen=True, kw_only=True):
    """An anonymous volume, and the name that its files get."""

    anonymous_name: str
    name: str
    stack: str


class FormerNode(msgspec.Struct, frozen=True, kw_only=True):
    """A node of Docker's swarm."""

    id: str
    hostname: str
    #: The ssh login: USER@HOST.
    login: str
    is_manager: bool
    availability: str
    #: The engine's data directory.
    engine_root: str
    #: The address that the node advertises.
    address: str = ""
    #: The address for the traffic of the overlays, if it was given one.
    data_path_address: str = ""

    @property
    def data_path(self) -> str:
        """The IP address to which the other nodes send the traffic of the overlays."""
        return self.data_path_address or self.address


class Shutdown(msgspec.Struct, frozen=True, kw_only=True):
    """What a host does with its containers around the restart of its engine."""

    named_volumes: tuple[NamedVolume, ...] = ()
    #: For each container of Docker's tasks, the seconds that it may take to stop.
    grace_periods: dict[str, int] = {}
    #: The other running containers, which have to be started again.
    standalone: tuple[str, ...] = ()
    #: The standalone containers that mount Docker's socket.
    socket_holders: tuple[str, ...] = ()
    #: The systemd units that stop with the engine, and have to be started again.
    dependent_units: tuple[str, ...] = ()
    #: Whether a task runs in a macvlan, or another swarm network that each engine creates itself.
    has_local_networks: bool = False


class FormerService(msgspec.Struct, frozen=True, kw_only=True):
    """A service of Docker's swarm."""

    id: str
    name: str
    image: str
    #: The ids of the images that its tasks ran.
    image_ids: tuple[str, ...]
    has_data: bool
    #: The nodes that its constraints exclude.
    excluded_node_ids: tuple[str, ...] = ()
    is_global: bool = False


class Placement(msgspec.Struct, frozen=True, kw_only=True):
    """How a service returns to Docker's swarm, whose scheduler knows nothing of data."""

    service_id: str
    #: The number of replicas, or None for a global service.
    replicas: int | None
    #: The node of each slot (replica), from slot 1 on.  Docker chooses the node of any further
    #: slot, and of a slot whose entry is empty.
    node_ids: tuple[str, ...] = ()
    mounts: tuple[dict[str, Any], ...] = ()
    #: Whether a global service gets the constraint `NOWHERE`, since it cannot be scaled to 0.
    is_held: bool = False
    has_local_data: bool = False


class Record(msgspec.Struct, frozen=True, kw_only=True):
    """The state of one take-over."""

    format: int = _FORMAT
    #: Counts the writes.  Among the managers' copies, the one with the highest number is current.
    sequence: int = 0
    stage: Stage = Stage.PAUSING
    swarm_id: str
    #: The digest of Docker's unlock key.  It is empty without autolock.
    key_digest: str = ""
    #: When the first certificate of Docker's nodes expires, in seconds since 1970.
    expires_at: int
    #: The UDP port of the swarm's overlay networks.
    data_path_port: int
    nodes: tuple[FormerNode, ...]
    services: tuple[FormerService, ...]
    #: The shutdown of each node by its id, for the take-over or the hand-back, whichever is under
    #: way.
    shutdowns: dict[str, Shutdown]
    placements: tuple[Placement, ...]
    #: For each service's id, how many tasks ran when they were stopped.
    running: dict[str, int]
    #: The UDP ports that the services publish.
    udp_ports: tuple[int, ...] = ()
    #: Digests of the objects as they arrived in swarmd.  See `_back_plan.take_fingerprints`.
    fingerprints: dict[str, str] = {}

    @property
    def managers(self) -> list[FormerNode]:
        """The managers of Docker's swarm."""
        return [node for node in self.nodes if node.is_manager]


class _Header(msgspec.Struct):
    format: int = _FORMAT


def digest_key(unlock_key: str) -> str:
    """Return the digest by which an unlock key is checked while Docker's swarm is not running.

    A plain hash is enough, because keys have 256 random bits.
    """
    return hashlib.sha256(f"unlock key {unlock_key}".encode()).hexdigest() if unlock_key else ""


def parse_record(text: str, login: str) -> Record:
    """Parse the record file of the host with this login.  Raises StateError."""
    try:
        if msgspec.json.decode(text, type=_Header).format > _FORMAT:
            raise StateError(f"a newer swarmd has written {FILE} on {login}: upgrade this command")
        return msgspec.json.decode(text, type=Record)
    except msgspec.DecodeError as error:
        raise StateError(
            f"{FILE} on {login} cannot be read ({error}): copy it from another manager"
        ) from error


def choose_record(answers: Mapping[str, Mapping[str, str]]) -> Record | None:
    """Return the newest record among the hosts' answers, keyed by login.  Raises StateError.

    A record decides what runs as root on all hosts.  It is therefore accepted only from a host that
    every other host lists in its `KEEPERS_FILE`, so that a worker cannot forge a record.
    """
    records = []
    for login, answer in answers.items():
        if "record" not in answer:
            continue
        for other in answers.keys() - {login}:
            if login not in answers[other].get("keepers", "").split():
                raise StateError(
                    f"{login} has the record of a take-over, in which {other} has no part with that "
                    "manager: name exactly the hosts of that command, by the same logins. Add a further "
                    f"host without --take-over. If no Docker swarm is set aside, delete {FOLDER} on {login}"
                )
        records.append(parse_record(answer["record"], login))
    return max(records, key=lambda record: record.sequence, default=None)
