"""Where the homes of slots and the old copies of volumes are, and what a plan assumes of them.

A *slot* is one replica of a service, and its *home* is the node that has its data.  An *old copy*
is a volume whose data has since continued on another node.  A deployment is planned before its data
has arrived, so an `Assumption` states where the data will be by then.
"""

from collections.abc import Callable, Mapping, Sequence

import msgspec

from swarmd.model.settings import home_label, home_service
from swarmd.model.storage.volume_list import Volume, VolumeList


class Places(msgspec.Struct, frozen=True, kw_only=True, rename="pascal"):
    """The homes and old copies, as the leader reports them to a caller."""

    #: a slot's `home_label` → the ids of its homes; several only if a user has added one
    homes: Mapping[str, Sequence[str]] = {}
    #: a volume → the ids of the nodes on which a move, a restore or a user has marked it as old
    old_copies: Mapping[str, Sequence[str]] = {}

    def find_homes(self, service: str, slot: int = 1) -> set[str]:
        """Return the homes of one slot."""
        return set(self.homes.get(home_label(service, slot), ()))

    def find_homes_of_services(self, is_wanted: Callable[[str], bool]) -> set[str]:
        """Return the homes of all slots whose service's name is wanted, even removed services'."""
        return {
            node_id
            for label, node_ids in self.homes.items()
            if is_wanted(home_service(label))
            for node_id in node_ids
        }

    def find_old_copies(self, volume: str) -> set[str]:
        """Return the nodes on which the volume is marked as old."""
        return set(self.old_copies.get(volume, ()))


class Assumption(
    msgspec.Struct, frozen=True, kw_only=True, rename="pascal", forbid_unknown_fields=True
):
    """What a take-over or an adoption will have given a node by the time of the deployment."""

    node_id: str = msgspec.field(name="NodeID")
    #: the `home_label` of each slot whose only home it will be
    homes: tuple[str, ...] = ()
    #: the volumes that will be made there, and replace those of all nodes
    created: tuple[str, ...] = ()
    #: the volumes whose copy there will be the current one, whatever is known of them now
    claimed: tuple[str, ...] = ()
    #: the volumes that will have the files of a task there, beside any other copy
    adopted: tuple[str, ...] = ()


def assume_places(places: Places, assumptions: Sequence[Assumption]) -> Places:
    """Return the places as they will be once the assumptions hold."""
    if not assumptions:
        return places
    homes = {
        label: [assumption.node_id] for assumption in assumptions for label in assumption.homes
    }
    claimed = {name for assumption in assumptions for name in assumption.claimed}
    return Places(
        homes={**places.homes, **homes},
        old_copies={name: ids for name, ids in places.old_copies.items() if name not in claimed},
    )


def assume_volumes(listed: VolumeList, assumptions: Sequence[Assumption]) -> VolumeList:
    """Return the list of volumes as it will be once the assumptions hold."""
    created = {
        name: assumption.node_id for assumption in assumptions for name in assumption.created
    }
    claimed = {
        name: assumption.node_id for assumption in assumptions for name in assumption.claimed
    }
    copies: list[Volume] = []
    for copy in listed["Volumes"]:
        name = copy["Name"]
        if name in created:
            continue
        if name not in claimed:
            copies.append(copy)
        elif claimed[name] == copy["NodeID"]:
            copies.append({**copy, "State": "idle"})
    copies += [_make_copy(name, node_id, "idle") for name, node_id in created.items()]
    for assumption in assumptions:
        copies += [_make_copy(name, assumption.node_id, "in use") for name in assumption.adopted]
    records = [record for record in listed.get("Kept", ()) if record["Name"] not in claimed]
    return {**listed, "Volumes": copies, "Kept": records}


def _make_copy(name: str, node_id: str, state: str) -> Volume:
    return {
        "Name": name,
        "NodeID": node_id,
        "Driver": "local",
        "State": state,
        "UsedBy": [],
        "IsAnonymous": False,
    }
