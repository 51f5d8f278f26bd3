"""A short notation for the records of volumes.

`a@10 stamped, b@5 old, c@7 rival` has generation 10 on node a, and two other copies.  `old+` has writes
of its own, `-` is no node, and `asks b` is a request.
"""

from msgspec.structs import replace

from swarmd.model.ids import NodeID
from swarmd.model.storage.stamps import Condition
from swarmd.model.storage.volume_record import Copy, VolumeRecord

HOME = "swarmd.home.db.1"


def parse(text: str, name: str = "data") -> VolumeRecord:
    current, *others = text.split(", ")
    node, generation, condition = current.replace("@", " ").split()
    record = VolumeRecord(
        id=name,
        name=name,
        homes=(HOME,),
        generation=int(generation),
        node_id=NodeID(node.strip("-")),
        condition=Condition(condition),
    )
    for other in others:
        match other.replace("@", " ").split():
            case ["asks", node]:
                record = replace(record, requested_node=node)
            case ["chosen", "at", generation]:
                record = replace(record, chosen_at=int(generation))
            case [node, generation, "old" | "old+" | "rival" as role]:
                copy = Copy(
                    node_id=NodeID(node),
                    generation=int(generation),
                    is_rival=role == "rival",
                    has_own_writes=role == "old+",
                )
                record = replace(record, copies=(*record.copies, copy))
            case _:
                raise ValueError(other)
    return record
