"""The types of ids, and how ids are derived.

An object's id has 25 characters of base 36, made from 128 bits (swarmkit identity/).  No id is
drawn at random on the way to the store.  A task's id is derived from where and when the task was
planned, and another object's id from the request that creates it.  So a plan replays byte for byte,
and a retried request creates the same object.
"""

import hashlib
from typing import NewType

ClusterID = NewType("ClusterID", str)
NodeID = NewType("NodeID", str)
ServiceID = NewType("ServiceID", str)
TaskID = NewType("TaskID", str)
NetworkID = NewType("NetworkID", str)
SecretID = NewType("SecretID", str)
ConfigID = NewType("ConfigID", str)
RequestID = NewType("RequestID", str)
#: Raft log index at which something was written.
Version = NewType("Version", int)

#: The node id of a task that has no node yet.
NO_NODE = NodeID("")

ID_LENGTH = 25
_DIGITS = "0123456789abcdefghijklmnopqrstuvwxyz"
_DIGIT_PAIRS = tuple(high + low for high in _DIGITS for low in _DIGITS)

#: The version of a proposed record that is not in the log yet.  It is later than any version that a
#: client can name.
PROPOSED = Version(2**63 - 1)


def base36(number: int, width: int) -> str:
    """Format `number` in lower-case base 36, padded with zeros to `width`."""
    text = ""
    while number:
        number, pair = divmod(number, 36 * 36)
        text = _DIGIT_PAIRS[pair] + text
    return text.lstrip("0").rjust(width, "0")


def id_from(*parts: object) -> str:
    """Return an id that is hashed from the parts, in order."""
    text = "\0".join(str(part) for part in parts)
    return id_of(hashlib.sha256(text.encode()).digest()[:16])


def id_of(token: bytes) -> str:
    """Return the id that encodes these 16 bytes."""
    return base36(int.from_bytes(token, "big"), ID_LENGTH)


def task_id(index: Version, service_id: ServiceID, slot: str, count: int) -> TaskID:
    """Return the id of the `count`-th task that a slot gets in the plan made at log `index`.

    `slot` is the slot's number for a replicated service, and the node's id for a global one.
    """
    return TaskID(id_from("task", index, service_id, slot, count))
