"""Keeps a project's services with their data, and with one another where they share it.

The services that share a local volume or a directory of the node form a *group*.  All members get
the same label `swarmd.shared-home`, so they run on one node, the group's *home*.  The leader
chooses that node (see `model.storage.home_choice`).  This module asks the leader for its choice,
and explains to the user why no node fits if the leader refuses.

A *copy* is the volume of a given name on one node.  An *old copy* is one that was left behind when
the data went to another node.  A *pin* is a placement constraint that names a node, and a *slot* is
one replica of a service.  A node is *silent* if it did not answer the request to list its volumes.
"""

import posixpath
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import NamedTuple

from swarmd.compose import api
from swarmd.compose.convert import StackSpecs
from swarmd.compose.data_notes import pins
from swarmd.compose.errors import ComposeError
from swarmd.compose.project.mounts import list_ancestors
from swarmd.compose.project.protection import link_protected
from swarmd.errors import ErrorCode, PreconditionError
from swarmd.lib.advice import Advice, NextStep, decode_advice, merge_steps, name_administrator
from swarmd.lib.connected import find_connected
from swarmd.model.node_names import choose_reference
from swarmd.model.settings import (
    BACKUP,
    BACKUP_COMMAND,
    STICKY,
    home_label,
    is_sticky,
    move_after,
)
from swarmd.model.storage.data_labels import old_copy_label
from swarmd.model.storage.folders import is_folder_volume, is_store
from swarmd.model.storage.home_choice import (
    DataGroup,
    GroupVolume,
    HomeAnswer,
    HomeChoice,
    HomeQuery,
    Obstacle,
    Refusal,
)
from swarmd.model.storage.places import Assumption, Places, assume_places, assume_volumes
from swarmd.model.storage.protection import Protection
from swarmd.model.storage.unnamed_volumes import has_replicas, list_partners
from swarmd.model.storage.volumes import (
    MIRROR,
    REPLICA_SUFFIX,
    SHARED_HOME,
    Volume,
    home_slot,
    volumes,
)
from swarmd.model.storage.writers import is_system_path

_OPT_OUT = f'let each node have its own, add {STICKY}: "no" to deploy.labels'


@dataclass(frozen=True, slots=True, kw_only=True)
class Swarm:
    """What the planner knows of the swarm, in the forms of its API."""

    #: the stack's ServiceSpecs, by name
    services: Mapping[str, api.ServiceSpec]
    #: the nodes, by id
    nodes: Mapping[str, api.Node]
    #: `GET /swarmd/volumes`, which asks all nodes, and so is called only if it matters
    volumes: Callable[[], api.VolumeList]
    #: `GET /swarmd/versions`
    versions: Callable[[], api.Versions]
    #: `Places` of `GET /swarmd/stacks/{id}/project`
    fetch_places: Callable[[], Places]
    #: `POST /swarmd/stacks/{id}/homes`
    ask_leader: Callable[[HomeQuery], HomeAnswer]
    #: hostnames or ids of the nodes that, by the user's word, have none of the project's data
    ignored_nodes: Collection[str] = ()
    #: returns why the list would hide a volume of this name from the caller, or "" if it would not
    explain_hidden: Callable[[str], str] = lambda _name: ""
    #: the last specs of removed services whose images are found only by their ids
    former: Mapping[str, api.ServiceSpec] = field(default_factory=dict)
    #: the digests and ids of images that were undone, and are deployed again only after a pull
    undone_images: frozenset[str] = frozenset()
    protection: Protection = field(default_factory=dict)
    #: the changes that the plan treats as already made, such as a take-over's new volumes
    assumptions: tuple[Assumption, ...] = ()
    #: for each volume's name, the specs in `services` that mount the volume
    _users: dict[str, list[api.ServiceSpec]] = field(init=False, repr=False, compare=False)

    def __post_init__(self) -> None:
        users: dict[str, list[api.ServiceSpec]] = {}
        for spec in self.services.values():
            for name in {volume.name for volume in _list_volumes(spec)}:
                users.setdefault(name, []).append(spec)
        object.__setattr__(self, "_users", users)

    @property
    def places(self) -> Places:
        """Where the homes and the old copies are."""
        return assume_places(self.fetch_places(), self.assumptions)

    def assume(self, assumptions: Sequence[Assumption]) -> Swarm:
        """Return the swarm as it will be after a take-over or an adoption."""
        listed = assume_volumes(self.volumes(), assumptions)
        return replace(self, volumes=lambda: listed, assumptions=(*self.assumptions, *assumptions))

    def choose_homes(self, wanted: Sequence[DataGroup], services: Collection[str]) -> HomeAnswer:
        """Ask the leader for each group's node.  `services` names all services of the project."""
        query = HomeQuery(
            groups=tuple(wanted),
            services=tuple(services),
            ignored_nodes=tuple(filter(self.is_ignored, self.nodes)) if self.ignored_nodes else (),
            assumptions=self.assumptions,
        )
        return self.ask_leader(query)

    def advise_on_doubt(self, volume: str, node_ids: Collection[str]) -> Advice | None:
        """Return why one of these nodes may have a volume that the list lacks, or None if none can."""
        if silence := self.advise_on_silence(f"volume {volume}", node_ids):
            return silence
        reason = self.explain_hidden(volume)
        return Advice(reason) if reason else None

    def classify_doubt(self, node_ids: Collection[str]) -> ErrorCode:
        """Return the error code for `advise_on_doubt`: UNAVAILABLE if a node did not answer."""
        is_silent = self.advise_on_silence("it", node_ids)
        return ErrorCode.UNAVAILABLE if is_silent else ErrorCode.NOT_PERMITTED

    def advise_on_silence(self, what: str, node_ids: Collection[str]) -> Advice | None:
        """Return the refusal if one of these nodes did not list its volumes, or None if all did."""
        for node in self.volumes()["Missing"]:
            node_id = node["NodeID"]
            if node_id not in node_ids or self.is_ignored(node_id):
                continue
            name = node["Hostname"] or node_id
            ignore = self.advise_ignoring(
                node_id,
                f"go on without {name}, if it never had this project's data",
                "any data that it has stays behind",
            )
            remark, restores = decode_advice(node) or Advice("")
            cause = f"{name} may have {what}, and gave no list ({node['Error']})"
            steps = merge_steps((*self._advise_reaching(node_id, name), *restores, ignore))
            return Advice(". ".join(filter(None, (cause, remark))), steps)
        return None

    def _advise_reaching(self, node_id: str, name: str) -> Iterator[NextStep]:
        """Yield the step that makes a silent node answer, unless its host has joined as a new one."""
        if self.nodes.get(node_id, {}).get("Status", {}).get("State") != "down":
            yield NextStep(f"wait until {name} answers")
        elif node_id in self.find_named(name):
            yield NextStep(f"start {name} again, or mend its network")

    def advise_ignoring(self, node_id: str, purpose: str, loss: str) -> NextStep:
        """Return the step that deploys without a node's data.

        The command line puts the refused command in the place of `up`.
        """
        args = ("swarmd", "up", "--ignore-node", self.name_argument(node_id))
        return NextStep(purpose, args, loss, loses_data=True)

    def is_ignored(self, node_id: str) -> bool:
        """Whether the user has said that this node has none of the project's data.

        If several nodes have the given hostname, it applies only if exactly one of them is silent,
        and then only to that node.
        """
        if node_id in self.ignored_nodes:
            return True
        hostnames = self._map_hostnames()
        name = hostnames.get(node_id)
        if name not in self.ignored_nodes:
            return False
        namesakes = {key for key, other in hostnames.items() if other == name}
        if len(namesakes) > 1:
            namesakes &= {node["NodeID"] for node in self.volumes()["Missing"]}
        return namesakes == {node_id}

    def has_volume(self, name: str) -> bool:
        """Return whether a service of the stack mounts the volume, or a node has it."""
        return any(self.users(name)) or bool(self.copies(name))

    def users(self, volume: str) -> Iterator[api.ServiceSpec]:
        """Return the stack's services that mount the volume."""
        return iter(self._users.get(volume, ()))

    def copies(self, name: str) -> list[api.Volume]:
        """Return the volumes of that name, on all nodes."""
        return [copy for copy in self.volumes()["Volumes"] if copy["Name"] == name]

    def find_current(self, name: str) -> dict[str, str]:
        """Return the condition of each current copy of a volume by node id, from the swarm's records."""
        copies = (copy for copy in self.volumes().get("Kept", ()) if copy["Name"] == name)
        return {copy["NodeID"]: copy["Condition"] for copy in copies}

    def homes(self, service: str) -> set[str]:
        """Return the ids of the nodes that are the home of the service's first slot."""
        return self.places.find_homes(service)

    def may_join(self, spec: api.ServiceSpec, owner: str) -> bool:
        """Return whether each of the spec's volumes is new, or is at the home of `owner`."""
        copies = (copy for volume in _list_volumes(spec) for copy in self.copies(volume.name))
        nodes = {copy["NodeID"] for copy in copies if copy["State"] != "old copy"}
        return nodes <= self.homes(owner)

    def is_lost(self, service: str) -> bool:
        """Whether the service's first slot has lost its home, and has no new one."""
        return not self.homes(service) and f"{service}.1" in self.volumes().get("LostSlots", ())

    def names(self, node_ids: set[str]) -> str:
        """Format the hostnames of these nodes for a message."""
        described = {key: self.nodes.get(key, {}).get("Description", {}) for key in node_ids}
        return " and ".join(
            sorted(description.get("Hostname") or key for key, description in described.items())
        )

    def name_argument(self, node_id: str) -> str:
        """Return the argument that means this node in a `NextStep`."""
        return choose_reference(node_id, self._map_hostnames())

    def advise_labelling(
        self, node_id: str, flags: Sequence[str], purpose: str, loss: str
    ) -> NextStep:
        """Return the step that chooses a volume's copy by changing a node's labels.

        This is for data that no deployed service mounts, for which `volume return` does not work.
        """
        args = ("swarmd", "node", "update", *flags, self.name_argument(node_id))
        return NextStep(purpose, args, loss, loses_data=True, needs_administrator=True)

    def find_named(self, hostname: str) -> list[str]:
        """Return the ids of the nodes with this hostname.  Down ones count only if all are down."""
        hostnames = self._map_hostnames()
        named = [key for key, name in hostnames.items() if name.lower() == hostname.lower()]
        if len(named) <= 1:
            return named
        return [key for key in named if self.nodes[key]["Status"]["State"] != "down"] or named

    def _map_hostnames(self) -> dict[str, str]:
        return {node_id: self.names({node_id}) for node_id in self.nodes}


class Group(NamedTuple):
    """Services that run on one node.  The names of services and volumes have the stack's prefix."""

    #: the service after which the shared home is named
    owner: str
    services: Sequence[str]
    #: names of volumes, and absolute paths of the node
    data: Sequence[str]
    #: the node that has the data; empty if the scheduler is to choose
    node_id: str = ""
    #: the constraints with which members name a node
    pins: Sequence[str] = ()


class _DataMount(NamedTuple):
    """A local volume or a path of the node, as one service mounts it."""

    service: str
    name: str
    #: whether the service may write to it, or somebody else has filled it
    has_data: bool
    #: the node's directory, if this is a bind mount or a volume with a `device`
    path: str = ""
    is_external: bool = False
    is_in_memory: bool = False


def groups(specs: StackSpecs, swarm: Swarm, chosen: Collection[str]) -> list[Group]:
    """Return the groups of the `chosen` services, each with the node of its data.

    `specs` are those of the whole project.  Raises ComposeError.
    """
    services = specs.services
    mounted = [
        store for name, spec in services.items() for store in _list_data_mounts(name, spec, swarm)
    ]
    stores, links = _link_data_mounts(mounted)
    links += [(name, other) for name, spec in services.items() for other in list_partners(spec)]
    services_with_data = {store.service for store in stores}
    if swarm.protection:
        linked_with_data = [
            names for names in find_connected(links) if not services_with_data.isdisjoint(names)
        ]
        links += link_protected(services, linked_with_data, swarm.protection, swarm.may_join)
    stores_by_group: dict[frozenset[str], list[_DataMount]] = {
        names: [] for names in find_connected(links)
    }
    group_by_service = {name: members for members in stores_by_group for name in members}
    for store in stores:
        stores_by_group[group_by_service[store.service]].append(store)
    placings = []
    for members, group_stores in stores_by_group.items():
        is_global = all("Global" in services[name]["Mode"] for name in members)
        if group_stores and not is_global and not members.isdisjoint(chosen):
            placings.append(_GroupPlacement(specs, swarm, sorted(members), group_stores, chosen))
    if not placings:
        return []
    answer = swarm.choose_homes([item.describe() for item in placings], services)
    return [
        placing.accept(choice, answer.missing)
        for placing, choice in zip(placings, answer.choices, strict=True)
    ]


def tied(
    specs: StackSpecs, found: Sequence[Group], required: Collection[tuple[str, str]] = ()
) -> StackSpecs:
    """Return the specs with their groups' labels, and each member with the pins of all members.

    `required` are the service and target of each bind mount whose source has to exist.
    """
    services = dict(specs.services)
    for group in found:
        for name in services.keys() & group.services:
            spec = services[name]
            template = spec["TaskTemplate"]
            labels = {STICKY: "yes", SHARED_HOME: group.owner}
            placement = template["Placement"]
            container = template["ContainerSpec"]
            if constraints := list(dict.fromkeys([*placement.get("Constraints", ()), *group.pins])):
                placement = {**placement, "Constraints": constraints}
            if "Mounts" in container:
                mounts = [
                    mount if (name, mount["Target"]) in required else _allow_creation(mount)
                    for mount in container["Mounts"]
                ]
                container = {**container, "Mounts": mounts}
            template = {**template, "Placement": placement, "ContainerSpec": container}
            services[name] = {**spec, "Labels": spec["Labels"] | labels, "TaskTemplate": template}
    return replace(specs, services=services)


def _allow_creation(mount: api.Mount) -> api.Mount:
    """Let the engine create the missing source of a writable bind mount, as Compose does."""
    if not _get_data_path(mount) or mount.get("ReadOnly"):
        return mount
    return {**mount, "BindOptions": {**mount.get("BindOptions", {}), "CreateMountpoint": True}}


def _get_data_path(mount: api.Mount) -> str:
    path = posixpath.normpath(mount.get("Source", ""))
    return "" if mount["Type"] != "bind" or is_system_path(path) else path


def _list_volumes(spec: api.ServiceSpec) -> list[Volume]:
    """Return a spec's volumes.  A per-replica volume gets the name of the first replica's."""
    return [
        volume._replace(name=volume.name.removesuffix(REPLICA_SUFFIX)) for volume in volumes(spec)
    ]


def _list_data_mounts(name: str, spec: api.ServiceSpec, swarm: Swarm) -> Iterator[_DataMount]:
    """Yield a service's local volumes and node paths, unless its own labels say where it runs."""
    labels = spec["Labels"]
    mounts = spec["TaskTemplate"]["ContainerSpec"].get("Mounts", ())
    if labels.get(STICKY) == "no" or move_after(labels) or labels.get(SHARED_HOME):
        return
    for mount in mounts:
        if (path := _get_data_path(mount)) and "{{" not in path:
            yield _DataMount(name, path, not mount.get("ReadOnly"), path)
    has_own_homes = has_replicas(spec) or any("{{" in volume.name for volume in _list_volumes(spec))
    named = (mount for mount in mounts if mount["Type"] == "volume")
    for mount, volume in zip(named, _list_volumes(spec), strict=True):
        if volume.name != mount.get("Source", "") and has_own_homes:
            continue
        is_external = "Labels" not in mount.get("VolumeOptions", {})
        has_fixed_name = volume.name and "{{" not in volume.name
        is_on_node = volume.is_local or volume.device == "tmpfs"
        if not (has_fixed_name and is_on_node):
            continue
        if is_external and any(copy["Driver"] != "local" for copy in swarm.copies(volume.name)):
            continue
        path = volume.device if volume.is_local else ""
        has_data = volume.is_writable or is_external
        has_data |= is_folder_volume(volume.name) and not is_store(volume.name)
        yield _DataMount(
            name, volume.name, has_data, path, is_external, is_in_memory=not volume.is_local
        )


def _link_data_mounts(
    mounted: Sequence[_DataMount],
) -> tuple[list[_DataMount], list[tuple[str, str]]]:
    """Return the mounts that overlap a mount with data, and the pairs of services that share data.

    Two mounts overlap if they have the same volume or path, or if one path lies inside the other.
    """
    stores_at: dict[str, list[_DataMount]] = {}
    stores_below: dict[str, list[_DataMount]] = {}
    for store in mounted:
        if store.has_data:
            stores_at.setdefault(store.path.rstrip("/") or store.name, []).append(store)
            for folder in list_ancestors(store.path):
                stores_below.setdefault(folder, []).append(store)
    stores = []
    links = []
    for store in mounted:
        key = store.path.rstrip("/") or store.name
        # All mounts of one volume or path are linked to the first of them, so one link is enough.
        overlapping = [
            stores_at[place][0]
            for place in (key, *list_ancestors(store.path))
            if place in stores_at
        ]
        overlapping += stores_below.get(key, ())
        if overlapping:
            stores.append(store)
        links += [(other.service, store.service) for other in overlapping]
    return stores, links


class _GroupPlacement:
    """Names the owner of one group, and turns the choice of its home into a `Group` or an error."""

    def __init__(
        self,
        specs: StackSpecs,
        swarm: Swarm,
        members: Sequence[str],
        stores: Sequence[_DataMount],
        chosen: Collection[str],
    ) -> None:
        self._specs = specs
        self._swarm = swarm
        self._stores = stores
        self._chosen = chosen
        self._members = {name: specs.services[name] for name in members if name in specs.services}
        self._owner = min(self._members, key=self._rank)
        self._volumes = {store.name: store for store in stores if store.name != store.path}
        self._directories = [store for store in stores if store.path]
        self._pins = [text for spec in self._members.values() for text in pins(spec).values()]

    def _rank(self, name: str) -> tuple[bool, ...]:
        """Return a member's sort key for becoming the owner.  The lowest wins, and False is lower."""
        spec = self._members[name]
        deployed = self._swarm.services.get(name, {"Labels": {}})
        is_owner = deployed["Labels"].get(SHARED_HOME) == name
        was_owner = self._swarm.protection.get(name, {}).get(SHARED_HOME) == name
        has_had_home = self._swarm.homes(name) or (
            not self._swarm.services and self._swarm.is_lost(name)
        )
        return (
            not (is_owner or name in self._chosen),  # the owner has to have the label
            not (spec["Labels"].get(BACKUP) or spec["Labels"].get(MIRROR)),
            bool(list_partners(spec)),
            not (is_owner or was_owner),
            not has_had_home,
            not spec["Labels"].get(BACKUP_COMMAND),  # only the owner is dumped
            spec["TaskTemplate"].get("RestartPolicy", {}).get("Condition") != "any",
        )

    def _refusal(self, service: str, text: str) -> ComposeError:
        return self._specs.locate_mounts(service).refusal(text)

    def describe(self) -> DataGroup:
        return DataGroup(
            owner=self._owner,
            services=tuple(self._members),
            volumes=tuple(
                GroupVolume(
                    name=name, is_external=store.is_external, is_in_memory=store.is_in_memory
                )
                for name, store in self._volumes.items()
            ),
            has_directory=bool(self._directories),
            is_pinned=bool(self._pins),
        )

    def accept(self, choice: HomeChoice, missing: Sequence[api.MissingNode]) -> Group:
        """Return the group with the node that was chosen, or raise SwarmError for a refusal.

        `missing` are the nodes that did not list their volumes for that choice.
        """
        data = sorted({store.name for store in self._stores})
        for name, spec in self._members.items():
            if "Replicated" not in spec["Mode"] or any(
                "{{" in volume.name for volume in _list_volumes(spec)
            ):
                raise self._refusal(
                    name,
                    f"a job, a global service and one with `per: slot` cannot be kept with "
                    f"{data[0]}: make it a plain service. To {_OPT_OUT}",
                )
        refusal = choice.refusal
        if not (refusal and refusal.obstacle == Obstacle.UNSEARCHED):
            self._check_hidden(choice)
        if refusal:
            raise self._explain(refusal, choice.volumes, missing)
        if choice.node_id and choice.node_id not in self._swarm.nodes:
            error = PreconditionError(f"node {choice.node_id} has joined meanwhile")
            raise error.with_code(ErrorCode.PLAN_OUTDATED)
        return Group(self._owner, list(self._members), data, choice.node_id, self._pins)

    def _check_hidden(self, choice: HomeChoice) -> None:
        """Refuse a volume that seems new, but may only be hidden from the caller.

        The leader looks only at the volumes that the caller may see.
        """
        for name, nodes in choice.volumes.items():
            if not nodes and (reason := self._swarm.explain_hidden(name)):
                error = self._refusal(self._volumes[name].service, reason)
                raise error.with_code(ErrorCode.NOT_PERMITTED)

    def _explain(
        self,
        refusal: Refusal,
        nodes_by_volume: Mapping[str, Sequence[str]],
        missing: Sequence[api.MissingNode],
    ) -> ComposeError:
        nodes = set(refusal.nodes)
        volume = refusal.volume
        service = self._volumes[volume].service if volume in self._volumes else self._owner
        # A node may have answered the client's own request, and not the leader's.
        as_leader_saw_it = replace(
            self._swarm, volumes=lambda: {"Missing": list(missing)}, ignored_nodes=()
        )
        match refusal.obstacle:
            case Obstacle.UNDECIDED_LOSS:
                advice = self._advise_on_loss(refusal.nodes)
            case Obstacle.SEVERAL_COPIES:
                advice = self._advise_on_copies(volume, nodes)
            case Obstacle.ONLY_OLD_COPIES:
                advice = self._advise_on_old_copies(volume, nodes)
            case Obstacle.UNSEARCHED:
                advice = as_leader_saw_it.advise_on_silence(f"volume {volume}", nodes) or Advice("")
            case Obstacle.MISSING_EXTERNAL:
                advice = Advice(self._describe_missing_external(volume))
            case Obstacle.SCATTERED:
                advice = self._advise_on_scattered(nodes_by_volume)
            case Obstacle.UNPLACED_DIRECTORY:
                service = self._directories[0].service
                advice = Advice(
                    f"{self._directories[0].path} is another directory on each node: name the one that "
                    "has the data with `up --node NODE` or in deploy.placement.constraints "
                    "(node.hostname==NODE), or mount a named volume"
                )
            case Obstacle.SILENT_NODE:
                advice = _advise_on_silent_home(as_leader_saw_it, nodes)
            case unknown:
                advice = Advice(
                    f"the leader finds no node for its data ({unknown}): upgrade swarmd here"
                )
        # The client does not know the role of its caller.
        error = self._refusal(service, advice.cause).with_steps(*name_administrator(advice.steps))
        is_temporary = refusal.obstacle in (Obstacle.UNSEARCHED, Obstacle.SILENT_NODE)
        return error.with_code(ErrorCode.UNAVAILABLE) if is_temporary else error

    def _advise_on_loss(self, nodes: Sequence[str]) -> Advice:
        slot = f"{self._owner}.1"
        cause = (
            f"{slot} has lost its node, and has no backup. A copy, which may be old, is on "
            f"{self._swarm.names(set(nodes))}"
        )
        accept = NextStep(
            "go on without the data",
            ("swarmd", "volume", "accept-loss", slot),
            "it gives that data up, but deletes nothing",
            loses_data=True,
        )
        return Advice(cause, (*map(self._advise_starting_on, nodes), accept))

    def _advise_starting_on(self, node_id: str) -> NextStep:
        swarm = self._swarm
        purpose = f"start on the copy on {swarm.names({node_id})}"
        loss = "it may lack the later writes"
        deployed = swarm.services.get(self._owner)
        if deployed and is_sticky(deployed["Labels"]):
            args = ("swarmd", "volume", "return", f"{self._owner}.1", swarm.name_argument(node_id))
            return NextStep(purpose, args, loss, loses_data=True, needs_administrator=True)
        flags = ["--label-add", f"{home_label(self._owner, 1)}=yes"]
        for name in self._volumes:
            if node_id in swarm.places.find_old_copies(name):
                flags += ("--label-rm", old_copy_label(name))
        return swarm.advise_labelling(node_id, flags, purpose, loss)

    def _advise_on_copies(self, volume: str, nodes: set[str]) -> Advice:
        swarm = self._swarm
        homes = nodes & swarm.homes(self._owner)
        hint = f", and {self._owner} had its home on {swarm.names(homes)}" if homes else ""
        cause = f"{swarm.names(nodes)} each have a volume {volume}{hint}"
        opt_out = NextStep(
            f"to {_OPT_OUT}", cost="a task finds only its node's data", loses_data=True
        )
        first = []
        if users := {spec["Name"] for spec in swarm.users(volume)}:
            orphans = ("--remove-orphans",) if users - self._specs.services.keys() else ()
            args = ("swarmd", "down", "-p", self._specs.stack, *orphans)
            purpose = "remove the project first, so that you can mark a copy as old"
            first.append(NextStep(purpose, args, "its volumes stay"))
        steps = (
            swarm.advise_labelling(
                node_id,
                ("--label-add", f"{old_copy_label(volume)}=yes"),
                f"mark the one on {swarm.names({node_id})} as old",
                "what only that has stays behind",
            )
            for node_id in sorted(nodes, key=lambda key: (key in homes, swarm.names({key})))
        )
        return Advice(cause, (*first, *steps, opt_out))

    def _advise_on_old_copies(self, volume: str, nodes: set[str]) -> Advice:
        swarm = self._swarm
        steps = (
            swarm.advise_labelling(
                node_id,
                ("--label-rm", old_copy_label(volume)),
                f"go on with the old data on {swarm.names({node_id})}",
                "it loses the later writes",
            )
            for node_id in sorted(nodes)
        )
        start = NextStep("start the host that it moved to, or join it again, if that is missing")
        cause = f"{volume} has only old data, which a move left on {swarm.names(nodes)}"
        return Advice(cause, (start, *steps))

    def _describe_missing_external(self, volume: str) -> str:
        """Name all missing external volumes of the project, so the user can create them at once."""
        swarm = self._swarm
        missing = {
            store.name
            for name, spec in self._specs.services.items()
            for store in _list_data_mounts(name, spec, swarm)
            if store.is_external and not swarm.copies(store.name)
        }
        others = ", ".join(sorted(missing - {volume}))
        names = f"{volume}, nor {others}" if others else volume
        return f"no node has the external volume {names}: run `docker volume create` on one"

    def _advise_on_scattered(self, nodes_by_volume: Mapping[str, Sequence[str]]) -> Advice:
        swarm = self._swarm
        existing = {name: set(node_ids) for name, node_ids in nodes_by_volume.items() if node_ids}
        where = [f"{name} is on {swarm.names(node_ids)}" for name, node_ids in existing.items()]
        if len(where) < 2:
            where.append(f"its home is {swarm.names(swarm.homes(self._owner))}")
        cause = f"its data has to be on one node, but {', and '.join(where)}"
        steps = [
            self._advise_moving(name, target)
            for target in self._list_targets(existing)
            for name, node_ids in existing.items()
            if target not in node_ids
        ]
        return Advice(cause, merge_steps([step for step in steps if step.args] or steps[:1]))

    def _list_targets(self, places: Mapping[str, set[str]]) -> list[str]:
        """Return the nodes on which the data could be brought together, the owner's home first."""
        swarm = self._swarm
        homes = swarm.homes(self._owner)
        if homes and self._directories:  # a move leaves directories behind
            return sorted(homes)
        nodes = set[str]().union(*places.values())
        pinned = set[str]().union(*map(self._find_pinned, self._members.values()))
        return sorted(pinned or nodes, key=lambda key: (key not in homes, swarm.names({key})))

    def _find_pinned(self, spec: api.ServiceSpec) -> set[str]:
        """Return the nodes that the spec's constraints name."""
        node_ids = set[str]()
        for key, value in pins(spec):
            if key == "node.hostname":
                node_ids.update(self._swarm.find_named(value))
            elif key == "node.id" and value in self._swarm.nodes:
                node_ids.add(value)
        return node_ids

    def _advise_moving(self, volume: str, target: str) -> NextStep:
        """Return the step that brings a volume to a node.  Only a deployed service can take it there."""
        swarm = self._swarm
        host = swarm.names({target})
        user = min(swarm.users(volume), key=lambda spec: spec["Name"], default=None)
        if user is None:
            return NextStep(
                f"deploy each volume with a service of its own, so that {volume} can move to {host}"
            )
        if pins(user) and target not in self._find_pinned(user):
            return NextStep(
                f"deploy {user['Name']} without {' and '.join(pins(user).values())}, so that {volume} can move to {host}"
            )
        owner, slot = home_slot(user["Labels"], user["Name"], 1)
        args = ("swarmd", "volume", "move", f"{owner}.{slot}", swarm.name_argument(target))
        return NextStep(
            f"bring {volume} to {host}", args, f"{user['Name']} stops for the last part of the copy"
        )


def _advise_on_silent_home(swarm: Swarm, silent: set[str]) -> Advice:
    missing = {node["NodeID"]: node for node in swarm.volumes()["Missing"]}
    answering = {swarm.names({key}) for key in swarm.nodes.keys() - missing.keys()}
    remarks = [f"{swarm.names(silent)} may have its data, and does not answer"]
    steps: list[NextStep] = []
    for node_id in sorted(silent):
        name = swarm.names({node_id})
        if name in answering:
            purpose = f"remove the former node, if {name} has joined again"
            steps.append(
                NextStep(purpose, ("swarmd", "node", "rm", node_id), needs_administrator=True)
            )
        steps.append(NextStep(f"start {name} again, or mend its network"))
        advice = decode_advice(missing.get(node_id)) or Advice("")
        remarks.append(advice.cause)
        steps += advice.steps
    steps.append(NextStep("learn how to remove a lost node", ("swarmd", "doctor")))
    return Advice(". ".join(filter(None, remarks)), merge_steps(steps))
