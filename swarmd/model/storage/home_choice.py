"""Chooses the node for each group of a project's services that share data.  It does no I/O.

A group's *home* is the node to which its services are pinned, because their data is there.

The leader calls `choose_homes` for a client's query.  A group gets the one node that has all its
data, or no node if it has no data yet.  In case of doubt it gets a refusal, which the client puts
into words.

A home is named after a service, while the data is in volumes, which outlast that name.  So a home
counts only for the volumes that its deployed services mount, and never decides between two copies.
"""

from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from enum import StrEnum
from typing import NamedTuple

import msgspec

from swarmd.model.settings import STICKY, home_service, is_sticky
from swarmd.model.storage.places import Assumption, Places, assume_places, assume_volumes
from swarmd.model.storage.stamps import Condition
from swarmd.model.storage.volume_list import MissingNode, VolumeList
from swarmd.model.storage.volumes import REPLICA_SUFFIX, SHARED_HOME, Spec, home_slot, volumes


class _Request(msgspec.Struct, frozen=True, rename="pascal", forbid_unknown_fields=True):
    pass


class GroupVolume(_Request, frozen=True, kw_only=True):
    """A local volume that a group mounts."""

    name: str
    #: whether the volume must exist already, because the deployment does not create it
    is_external: bool = False
    is_in_memory: bool = False


class DataGroup(_Request, frozen=True, kw_only=True):
    """Services that have to run on one node.  All names include the stack's prefix."""

    #: the service after which the home is named
    owner: str = ""
    services: tuple[str, ...] = ()
    volumes: tuple[GroupVolume, ...] = ()
    #: whether the group has data in a directory of its node
    has_directory: bool = False
    #: whether a constraint names the group's node
    is_pinned: bool = False


class HomeQuery(_Request, frozen=True, kw_only=True):
    """The body of `POST /swarmd/stacks/{id}/homes`."""

    groups: tuple[DataGroup, ...] = ()
    #: all services of the project's files
    services: tuple[str, ...] = ()
    #: the ids of the nodes that, according to the user, have none of the project's data
    ignored_nodes: tuple[str, ...] = ()
    assumptions: tuple[Assumption, ...] = ()


class Obstacle(StrEnum):
    """Why a group gets no home."""

    #: the group has lost its home and has no backup, and a copy is left that may be old
    UNDECIDED_LOSS = "undecided loss"
    #: several nodes have a volume, and none is known to be old
    SEVERAL_COPIES = "several copies"
    ONLY_OLD_COPIES = "only old copies"
    #: no node has listed the volume, but some nodes did not answer
    UNSEARCHED = "unsearched"
    MISSING_EXTERNAL = "missing external"
    #: the group's volumes and directories are on different nodes
    SCATTERED = "scattered"
    #: nothing says which node's directory is meant
    UNPLACED_DIRECTORY = "unplaced directory"
    #: a node that may have the group's data does not answer
    SILENT_NODE = "silent node"


class Refusal(msgspec.Struct, frozen=True, rename="pascal"):
    """An obstacle, with the nodes and the volume that it concerns."""

    #: an `Obstacle`, as a string because a newer leader may know more of them
    obstacle: str
    nodes: Sequence[str] = ()
    volume: str = ""


class HomeChoice(msgspec.Struct, frozen=True, kw_only=True, rename="pascal"):
    """The answer for one group."""

    #: empty after a refusal, and if the scheduler is to choose
    node_id: str = msgspec.field(default="", name="NodeID")
    refusal: Refusal | None = None
    #: each volume that was looked for → the nodes that may have its current data
    volumes: Mapping[str, Sequence[str]] = {}


class HomeAnswer(msgspec.Struct, frozen=True, kw_only=True, rename="pascal"):
    """The answer to a `HomeQuery`."""

    #: in the order of the query's groups
    choices: Sequence[HomeChoice] = ()
    missing: Sequence[MissingNode] = ()


class StackState(NamedTuple):
    """What is known of a stack without asking a node."""

    stack: str
    node_ids: Collection[str]
    #: the specs of its deployed services, without the one-off ones
    services: Collection[Spec]
    places: Places


def needs_volume_list(query: HomeQuery, state: StackState) -> bool:
    """Whether the nodes must list their volumes.

    That is not needed if every group is deployed at its home, where it stays.
    """
    deployed = _Deployed(state, query.assumptions)
    return not all(map(deployed.is_at_home, query.groups))


def choose_homes(query: HomeQuery, state: StackState, listed: VolumeList | None) -> HomeAnswer:
    """Answer a query.  The nodes' volumes have to be `listed` if `needs_volume_list` says so."""
    listed = assume_volumes(listed or {"Volumes": [], "Missing": []}, query.assumptions)
    chooser = _Chooser(query, state, listed)
    return HomeAnswer(choices=list(map(chooser.choose, query.groups)), missing=listed["Missing"])


class _Deployed:
    """The homes of the deployed services, as evidence of where their volumes are."""

    def __init__(self, state: StackState, assumptions: Sequence[Assumption]) -> None:
        self.places = assume_places(state.places, assumptions)
        self._specs_by_volume: dict[str, list[Spec]] = defaultdict(list)
        for spec in state.services:
            if spec["Labels"].get(STICKY) != "no":
                for volume in volumes(spec):
                    self._specs_by_volume[volume.name.removesuffix(REPLICA_SUFFIX)].append(spec)

    def find_homes(self, volume: str) -> set[str]:
        """Return the homes of the sticky services that mount the volume."""
        sticky = (spec for spec in self._specs_by_volume[volume] if is_sticky(spec["Labels"]))
        homes = set[str]()
        for spec in sticky:
            owner, slot = home_slot(spec["Labels"], spec["Name"], 1)
            homes |= self.places.find_homes(owner, slot)
        return homes

    def is_grouped(self, volume: str) -> bool:
        """Whether only members of groups mount the volume.  Their tasks run only at home."""
        return all(spec["Labels"].get(SHARED_HOME) for spec in self._specs_by_volume[volume])

    def is_at_home(self, group: DataGroup) -> bool:
        """Whether the group has one home, and all its volumes are used only there."""
        homes = self.places.find_homes(group.owner)
        return len(homes) == 1 and all(
            self.is_grouped(volume.name) and self.find_homes(volume.name) == homes
            for volume in group.volumes
            if not volume.is_in_memory
        )


class _Chooser:
    """Answers one query from the homes, the volumes' records and the nodes' lists."""

    def __init__(self, query: HomeQuery, state: StackState, listed: VolumeList) -> None:
        self._deployed = _Deployed(state, query.assumptions)
        self._places = self._deployed.places
        self._is_single_node = len(state.node_ids) == 1
        self._lost_slots = set(listed.get("LostSlots", ()))
        self._undecided_slots = set(listed.get("UndecidedSlots", ()))
        self._silent_nodes = {node["NodeID"] for node in listed["Missing"]} & set(state.node_ids)
        self._unsearched_nodes = self._silent_nodes - set(query.ignored_nodes)
        #: volume → node → the state of its copy
        self._copies: dict[str, dict[str, str]] = defaultdict(dict)
        for copy in listed["Volumes"]:
            self._copies[copy["Name"]][copy["NodeID"]] = copy["State"]
        #: volume → the nodes that have its current copy, according to the records
        self._recorded_nodes: dict[str, set[str]] = defaultdict(set)
        for record in listed["Kept"]:
            if record["Condition"] != Condition.UNCHECKED:
                self._recorded_nodes[record["Name"]].add(record["NodeID"])
        #: service → the homes of all its slots
        self._homes: dict[str, set[str]] = defaultdict(set)
        for label, node_ids in self._places.homes.items():
            self._homes[home_service(label)].update(node_ids)
        removed_services = self._homes.keys() - set(query.services)
        #: the homes of the stack's services that its files no longer have
        self._former_homes = self._list_homes(
            name for name in removed_services if name.startswith(f"{state.stack}_")
        )

    def choose(self, group: DataGroup) -> HomeChoice:
        """Return the node that has all of the group's data, or the first reason to refuse."""
        homes = self._places.find_homes(group.owner)
        if not homes and f"{group.owner}.1" in self._lost_slots:
            # Any remaining copy is an old one.  The leader avoids such copies, or waits for the
            # restore.
            nodes_by_volume = {}
            refusals = list(self._check_loss(group))
        else:
            nodes_by_volume = self._locate_volumes(group)
            refusals = list(self._check_volumes(group, nodes_by_volume))
        nodes = set[str]().union(*nodes_by_volume.values())
        if group.has_directory or not nodes:
            nodes |= homes
        refusals += self._check_nodes(group, nodes, homes)
        sorted_nodes = {name: sorted(node_ids) for name, node_ids in nodes_by_volume.items()}
        if refusals:
            return HomeChoice(refusal=refusals[0], volumes=sorted_nodes)
        return HomeChoice(node_id=next(iter(nodes), ""), volumes=sorted_nodes)

    # ---- where a volume is

    def _locate_volumes(self, group: DataGroup) -> dict[str, set[str]]:
        # If no member has a home, a service that the files no longer have may have been a member.
        possible_homes = self._list_homes(group.services) or self._former_homes
        silent_homes = possible_homes & self._silent_nodes
        return {
            volume.name: self._locate(volume, silent_homes)
            for volume in group.volumes
            if not volume.is_in_memory
        }

    def _locate(self, volume: GroupVolume, silent_homes: set[str]) -> set[str]:
        """Return the nodes that may have the current data of a volume.

        The first kind of evidence that names any node decides:

        1. the homes of the deployed services, if only members of groups mount the volume;
        2. those homes, together with the nodes on which a container uses the volume;
        3. the volume's record;
        4. each node that lists the volume, and each home that did not answer.
        """
        copies = self._copies[volume.name]
        marked_old = self._places.find_old_copies(volume.name)
        existing = {node_id for node_id, state in copies.items() if state != "old copy"}
        in_use = {node_id for node_id, state in copies.items() if state == "in use"}
        # If the volume is gone from its record's node, the slot waits there for a restore.
        recorded = self._recorded_nodes[volume.name]
        if recorded and volume.is_external:  # the file may mean another node's volume of that name
            recorded = recorded | existing
        homes = self._deployed.find_homes(volume.name)
        if len(homes) > 1 and recorded & homes:
            homes -= marked_old  # the home of a service without tasks may lag behind its data
        if homes and self._deployed.is_grouped(volume.name):
            return homes
        using_nodes = homes | (in_use - marked_old)
        if using_nodes:
            return using_nodes
        if recorded:
            return recorded
        # Without a record, swarmd has never kept the volume, or its node has not reported it yet.
        return (existing | silent_homes) - marked_old

    def _list_homes(self, services: Iterable[str]) -> set[str]:
        return set[str]().union(*(self._homes[name] for name in services))

    # ---- refusals; only the first one is reported

    def _check_loss(self, group: DataGroup) -> Iterator[Refusal]:
        """Refuse if a copy is all that is left of the data.

        Without a backup, only the user may decide to use it or to pass it over.
        """
        nodes = {node_id for volume in group.volumes for node_id in self._copies[volume.name]}
        if nodes and f"{group.owner}.1" in self._undecided_slots:
            # The data may have gone on under another name.  Its current copy is offered first.
            current = set[str]().union(
                *(self._recorded_nodes[volume.name] for volume in group.volumes)
            )
            ranked = [*sorted(nodes & current), *sorted(nodes - current)]
            yield Refusal(Obstacle.UNDECIDED_LOSS, ranked)

    def _check_volumes(
        self, group: DataGroup, nodes_by_volume: Mapping[str, set[str]]
    ) -> Iterator[Refusal]:
        external = {volume.name for volume in group.volumes if volume.is_external}
        for name, nodes in nodes_by_volume.items():
            if len(nodes) > 1:
                yield from self._check_silent_nodes(nodes)
                yield Refusal(Obstacle.SEVERAL_COPIES, sorted(nodes), name)
            if nodes:
                continue
            old_nodes = self._places.find_old_copies(name).intersection(self._copies[name])
            if old_nodes:
                yield Refusal(Obstacle.ONLY_OLD_COPIES, sorted(old_nodes), name)
            elif self._unsearched_nodes:
                yield Refusal(Obstacle.UNSEARCHED, sorted(self._unsearched_nodes), name)
            elif name in external:
                yield Refusal(Obstacle.MISSING_EXTERNAL, volume=name)

    def _check_nodes(self, group: DataGroup, nodes: set[str], homes: set[str]) -> Iterator[Refusal]:
        if len(nodes) > 1:
            yield Refusal(Obstacle.SCATTERED, sorted(nodes))
        if group.has_directory and not (homes or group.is_pinned or self._is_single_node):
            yield Refusal(Obstacle.UNPLACED_DIRECTORY)
        if nodes - homes:
            yield from self._check_silent_nodes(nodes)

    def _check_silent_nodes(self, nodes: set[str]) -> Iterator[Refusal]:
        if silent := nodes & self._silent_nodes:
            yield Refusal(Obstacle.SILENT_NODE, sorted(silent))
