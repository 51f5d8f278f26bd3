"""The record of a take-over, which each manager of Docker's swarm keeps until the hand-back has ended.

It holds none of the swarm's secrets.  Later versions must read it: the way back stays open across upgrades.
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
    """What may have begun.  All steps of a stage can be repeated."""

    #: Docker's nodes are being paused; its tasks still run
    PAUSING = "pausing"
    #: Docker's tasks and engines are being stopped, and its swarm is being set aside
    STOPPING = "stopping"
    #: the new swarm is being formed; it runs no task
    FORMING = "forming"
    #: only the new swarm knows whether it has started its tasks
    STARTING = "starting"
    MOVED = "moved"
    #: the new swarm's services are being stopped, so that their data rests
    HALTING = "halting"
    #: the new swarm is being erased, and Docker's returns with its nodes paused
    LEAVING = "leaving"
    #: Docker's slots are being started, each on its node
    PLACING = "placing"
    #: only the record is left to delete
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
    #: USER@HOST
    login: str
    is_manager: bool
    availability: str
    #: the engine's data directory
    engine_root: str
    #: the one that it advertises
    address: str = ""


class Shutdown(msgspec.Struct, frozen=True, kw_only=True):
    """What a host does with its containers around the restart of its engine."""

    named_volumes: tuple[NamedVolume, ...] = ()
    #: the containers of Docker's tasks, each with the seconds that it may take to stop
    grace_periods: dict[str, int] = {}
    #: the other containers that run, and have to start again
    standalone: tuple[str, ...] = ()
    #: those among them that mount Docker's socket
    socket_holders: tuple[str, ...] = ()
    #: see `Inventory`
    dependent_units: tuple[str, ...] = ()
    #: whether a task runs in a macvlan or another network of the swarm that each engine makes itself
    has_local_networks: bool = False


class FormerService(msgspec.Struct, frozen=True, kw_only=True):
    """A service of Docker's swarm."""

    id: str
    name: str
    image: str
    #: of the images that its tasks ran
    image_ids: tuple[str, ...]
    has_data: bool
    #: the nodes that its constraints exclude
    excluded_node_ids: tuple[str, ...] = ()
    is_global: bool = False


class Placement(msgspec.Struct, frozen=True, kw_only=True):
    """How a service returns to Docker's swarm, whose scheduler knows nothing of data."""

    service_id: str
    #: None for a global service
    replicas: int | None
    #: the nodes of the first slots; Docker chooses those of the others
    node_ids: tuple[str, ...] = ()
    mounts: tuple[dict[str, Any], ...] = ()
    #: a global service gets `NOWHERE`, since it cannot be scaled to 0
    is_held: bool = False
    has_local_data: bool = False


class Record(msgspec.Struct, frozen=True, kw_only=True):
    """The state of one take-over."""

    format: int = _FORMAT
    #: counts the writes; of the managers' copies the highest counts
    sequence: int = 0
    stage: Stage = Stage.PAUSING
    swarm_id: str
    #: of Docker's unlock key; empty without autolock
    key_digest: str = ""
    #: when the first certificate of Docker's nodes expires, in seconds since 1970
    expires_at: int
    #: the UDP port of its overlays
    data_path_port: int
    nodes: tuple[FormerNode, ...]
    services: tuple[FormerService, ...]
    #: by node id, for the direction that is under way
    shutdowns: dict[str, Shutdown]
    placements: tuple[Placement, ...]
    #: by service id, how many tasks ran when they were stopped
    running: dict[str, int]
    #: those that its services publish
    udp_ports: tuple[int, ...] = ()
    #: see `_back_plan.take_fingerprints`; of the objects as they have arrived
    fingerprints: dict[str, str] = {}

    @property
    def managers(self) -> list[FormerNode]:
        """The managers of Docker's swarm."""
        return [node for node in self.nodes if node.is_manager]


class _Header(msgspec.Struct):
    format: int = _FORMAT


def digest_key(unlock_key: str) -> str:
    """The digest by which a key is checked while Docker's swarm cannot.  Keys have 256 random bits."""
    return hashlib.sha256(f"unlock key {unlock_key}".encode()).hexdigest() if unlock_key else ""


def parse_record(text: str, login: str) -> Record:
    """Read the file of the host with this login.  Raises StateError."""
    try:
        if msgspec.json.decode(text, type=_Header).format > _FORMAT:
            raise StateError(f"a newer swarmd has written {FILE} on {login}: upgrade this command")
        return msgspec.json.decode(text, type=Record)
    except msgspec.DecodeError as error:
        raise StateError(
            f"{FILE} on {login} cannot be read ({error}): copy it from another manager"
        ) from error


def choose_record(answers: Mapping[str, Mapping[str, str]]) -> Record | None:
    """The newest record, by what each login has answered.  Raises StateError.

    A record steers all hosts.  So every other host must know its keeper, which no worker can pass for.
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
