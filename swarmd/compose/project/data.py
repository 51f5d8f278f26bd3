"""Keeps a project's services with their data, and with one another where they share it.

The services that share a local volume or a directory of the node form a *group*.  Its members get
one `swarmd.shared-home`.  That is named after a service, while the data is in volumes, which outlast
a service's name.  So each deployment asks the volumes' records, and makes their node the home.
A home's label does not say which volumes went with it, so it never decides between two copies.
"""

import posixpath
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import NamedTuple

from swarmd.compose import api
from swarmd.compose.convert import StackSpecs
from swarmd.compose.data_notes import pins
from swarmd.compose.errors import ComposeError
from swarmd.compose.project.protection import link_protected
from swarmd.errors import ErrorCode
from swarmd.lib.printable import quote_word
from swarmd.model.containers.container_options import PARTNER_LABELS
from swarmd.model.features import ROLLOUT_LEVEL
from swarmd.model.node_names import choose_reference
from swarmd.model.settings import (
    BACKUP,
    STICKY,
    home_label,
    home_service,
    is_autoscaled,
    is_sticky,
    move_after,
)
from swarmd.model.storage.data_labels import old_copy_label
from swarmd.model.storage.folders import is_folder_volume, is_store
from swarmd.model.storage.protection import Protection
from swarmd.model.storage.stamps import Condition
from swarmd.model.storage.volumes import (
    MIRROR,
    REPLICA_SUFFIX,
    SHARED_HOME,
    Volume,
    home_slot,
    volumes,
)
from swarmd.model.storage.writers import is_system_path, is_within

_OPT_OUT = f'To let each node have its own, add {STICKY}: "no" to deploy.labels'


@dataclass(frozen=True, slots=True, kw_only=True)
class Swarm:
    """What the swarm has, as its API says it."""

    #: the stack's ServiceSpecs, by name
    services: Mapping[str, api.ServiceSpec]
    #: by id
    nodes: Mapping[str, api.Node]
    #: `GET /swarmd/volumes`, which asks all nodes, and so is called only if it matters
    volumes: Callable[[], api.VolumeList]
    #: hostnames or ids of the nodes that, by the user's word, have none of the project's data
    ignored_nodes: Collection[str] = ()
    #: why the list would not show a volume of this name to the caller; empty if it would
    explain_hidden: Callable[[str], str] = lambda _name: ""
    #: whether all nodes can keep a project's files in volumes
    takes_folders: Callable[[], bool] = lambda: False
    #: the last specs of removed services whose images are found only by their ids
    former: Mapping[str, api.ServiceSpec] = field(default_factory=dict)
    #: `GET /swarmd/versions`; empty if the manager is too old for that
    versions: Callable[[], api.Versions] = api.Versions
    #: digests and ids that a tag does not lead to again, unless the user asks for a pull
    undone_images: frozenset[str] = frozenset()
    protection: Protection = field(default_factory=dict)

    def has_safeguards(self) -> bool:
        """Whether the swarm knows guarded deployments and pull policies."""
        return self.versions().get("FeatureLevel", 0) >= ROLLOUT_LEVEL

    def explain_doubt(self, volume: str, node_ids: Collection[str]) -> str:
        """Why one of these nodes may have a volume that the list lacks; empty if none can."""
        return self.explain_silence(f"volume {volume}", node_ids) or self.explain_hidden(volume)

    def classify_doubt(self, node_ids: Collection[str]) -> ErrorCode:
        """The code of a refusal by `explain_doubt`: a silent node may return."""
        is_silent = self.explain_silence("it", node_ids)
        return ErrorCode.UNAVAILABLE if is_silent else ErrorCode.NOT_PERMITTED

    def explain_silence(self, what: str, node_ids: Collection[str]) -> str:
        """The refusal for one of these nodes that gave no list; empty if all did."""
        for node in self.volumes()["Missing"]:
            name = node["Hostname"] or node["NodeID"]
            if node["NodeID"] in node_ids and not self.is_ignored(node["NodeID"]):
                return (
                    f"{name} may have {what}, and gave no list ({node['Error']}): try again "
                    f"when it answers. {self.advise_if_lost({node['NodeID']})}If it never had this "
                    f"project's data, add --ignore-node {self.refer_to(node['NodeID'])}"
                )
        return ""

    def is_ignored(self, node_id: str) -> bool:
        """Whether the user has said that this node has none of the project's data.

        A name that several nodes have means the only one of them that gave no list.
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

    def advise_if_lost(self, node_ids: Collection[str]) -> str:
        """The manager's sentences on restoring the data of these silent nodes, each with a space."""
        missing = (node for node in self.volumes()["Missing"] if node["NodeID"] in node_ids)
        return "".join(f"{node['Advice']}. " for node in missing if "Advice" in node)

    def has_volume(self, name: str) -> bool:
        """Whether a service of the stack mounts it, or a node has it."""
        return any(self.users(name)) or bool(self.copies(name))

    def users(self, volume: str) -> Iterator[api.ServiceSpec]:
        """The stack's services that mount the volume."""
        specs = self.services.values()
        return (spec for spec in specs if any(used.name == volume for used in _list_volumes(spec)))

    def copies(self, name: str) -> list[api.Volume]:
        """The volumes of that name."""
        return [copy for copy in self.volumes()["Volumes"] if copy["Name"] == name]

    def find_current(self, name: str) -> dict[str, str]:
        """The nodes with a current copy of this name by the swarm's records, each with its condition."""
        kept = (copy for copy in self.volumes().get("Kept", ()) if copy["Name"] == name)
        return {copy["NodeID"]: copy["Condition"] for copy in kept}

    def homes(self, service: str) -> set[str]:
        """The nodes with the home label of the service's first slot."""
        return self.labelled(home_label(service, 1).__eq__)

    def may_join(self, spec: api.ServiceSpec, owner: str) -> bool:
        """Whether the spec's volumes are new, or at that service's home."""
        copies = (copy for volume in _list_volumes(spec) for copy in self.copies(volume.name))
        nodes = {copy["NodeID"] for copy in copies if copy["State"] != "old copy"}
        return nodes <= self.homes(owner)

    def is_lost(self, service: str) -> bool:
        """Whether the service's first slot has lost its home, and has no new one."""
        return not self.homes(service) and f"{service}.1" in self.volumes().get("LostSlots", ())

    def labelled(self, fits: Callable[[str], bool]) -> set[str]:
        """The nodes with such a label."""
        return {key for key, node in self.nodes.items() if any(map(fits, node["Spec"]["Labels"]))}

    def names(self, node_ids: set[str]) -> str:
        """For messages."""
        found = (self.nodes[key].get("Description", {}).get("Hostname") or key for key in node_ids)
        return " and ".join(sorted(found))

    def refer_to(self, node_id: str) -> str:
        """Return the word for a node in a printed command, quoted for a shell."""
        return quote_word(choose_reference(node_id, self._map_hostnames()))

    def find_named(self, hostname: str) -> list[str]:
        """Return the nodes that a constraint on this hostname can mean: the living ones, if any."""
        hostnames = self._map_hostnames()
        named = [key for key, name in hostnames.items() if name.lower() == hostname.lower()]
        if len(named) <= 1:
            return named
        return [key for key in named if self.nodes[key]["Status"]["State"] != "down"] or named

    def _map_hostnames(self) -> dict[str, str]:
        return {node_id: self.names({node_id}) for node_id in self.nodes}


class Group(NamedTuple):
    """Services that run on one node.  All names are full."""

    #: the one after which the home is named
    owner: str
    services: Sequence[str]
    #: names of volumes, and absolute paths of the node
    data: Sequence[str]
    #: the node that has the data; empty if the scheduler is to choose
    node_id: str = ""
    #: the constraints with which members name a node
    pins: Sequence[str] = ()


class _Store(NamedTuple):
    """A local volume or a path of the node, as one service mounts it."""

    service: str
    name: str
    #: the service may write to it, or somebody else has filled it
    has_data: bool
    #: the directory of the node that it is, if any
    path: str = ""
    is_external: bool = False
    is_in_memory: bool = False


def groups(specs: StackSpecs, swarm: Swarm, chosen: Collection[str]) -> list[Group]:
    """The groups of the services that are to be deployed, each with the node of its data.

    `specs` are those of the whole project.  Raises ComposeError.
    """
    services = specs.services
    mounted = [store for name, spec in services.items() for store in _stores(name, spec, swarm)]
    filled = [store for store in mounted if store.has_data]
    stores = [store for store in mounted if any(_overlap(store, other) for other in filled)]
    links = [(a.service, b.service) for a in filled for b in stores if _overlap(a, b)]
    links += [(name, other) for name, spec in services.items() for other in list_partners(spec)]
    if swarm.protection:
        sets = [names for names in find_connected(links) if any(s.service in names for s in stores)]
        links += link_protected(services, sets, swarm.protection, swarm.may_join)
    found = []
    for members in find_connected(links):
        own = [store for store in stores if store.service in members]
        is_global = all("Global" in services[name]["Mode"] for name in members)
        if own and not is_global and not members.isdisjoint(chosen):
            found.append(_Placing(specs, swarm, sorted(members), own, chosen).group())
    return found


def tied(specs: StackSpecs, found: Sequence[Group]) -> StackSpecs:
    """The specs with the labels of their groups, and with the pins of all members in each."""
    services = dict(specs.services)
    for group in found:
        for name in services.keys() & group.services:
            spec = services[name]
            template, labels = spec["TaskTemplate"], {STICKY: "yes", SHARED_HOME: group.owner}
            placement, container = template["Placement"], template["ContainerSpec"]
            if wanted := list(dict.fromkeys([*placement.get("Constraints", ()), *group.pins])):
                placement = {**placement, "Constraints": wanted}
            if "Mounts" in container:
                container = {**container, "Mounts": list(map(_created, container["Mounts"]))}
            template = {**template, "Placement": placement, "ContainerSpec": container}
            services[name] = {**spec, "Labels": spec["Labels"] | labels, "TaskTemplate": template}
    return replace(specs, services=services)


def _created(mount: api.Mount) -> api.Mount:
    """Compose makes a directory that is missing."""
    if not _data_path(mount) or mount.get("ReadOnly"):
        return mount
    return {**mount, "BindOptions": {**mount.get("BindOptions", {}), "CreateMountpoint": True}}


def _data_path(mount: api.Mount) -> str:
    path = posixpath.normpath(mount.get("Source", ""))
    return "" if mount["Type"] != "bind" or is_system_path(path) else path


def has_replicas(spec: api.ServiceSpec) -> bool:
    """Whether it is meant to run several."""
    replicas = spec["Mode"].get("Replicated", {}).get("Replicas") or 0
    return replicas > 1 or is_autoscaled(spec["Labels"])


def _list_volumes(spec: api.ServiceSpec) -> list[Volume]:
    """The first replica's own volume stands for those of all."""
    return [
        volume._replace(name=volume.name.removesuffix(REPLICA_SUFFIX)) for volume in volumes(spec)
    ]


def _stores(name: str, spec: api.ServiceSpec, swarm: Swarm) -> Iterator[_Store]:
    """Nothing of a service whose labels say where it runs."""
    labels, mounts = spec["Labels"], spec["TaskTemplate"]["ContainerSpec"].get("Mounts", ())
    if labels.get(STICKY) == "no" or move_after(labels) or labels.get(SHARED_HOME):
        return
    for mount in mounts:
        if (path := _data_path(mount)) and "{{" not in path:
            yield _Store(name, path, not mount.get("ReadOnly"), path)
    has_own_homes = has_replicas(spec) or any("{{" in volume.name for volume in _list_volumes(spec))
    named = (mount for mount in mounts if mount["Type"] == "volume")
    for mount, volume in zip(named, _list_volumes(spec), strict=True):
        if volume.name != mount.get("Source", "") and has_own_homes:
            continue
        is_external = "Labels" not in mount.get("VolumeOptions", {})
        if (
            not volume.name
            or "{{" in volume.name
            or not (volume.is_local or volume.device == "tmpfs")
        ):
            continue
        if not (
            is_external and any(copy["Driver"] != "local" for copy in swarm.copies(volume.name))
        ):
            path = volume.device if volume.is_local else ""
            has_data = volume.is_writable or is_external
            has_data |= is_folder_volume(volume.name) and not is_store(volume.name)
            yield _Store(name, volume.name, has_data, path, is_external, not volume.is_local)


def _overlap(store: _Store, other: _Store) -> bool:
    if store.path and other.path:
        return is_within(store.path, other.path) or is_within(other.path, store.path)
    return store.name == other.name


def list_partners(spec: api.ServiceSpec, kinds: Collection[str] = PARTNER_LABELS) -> list[str]:
    """The services that these labels of its container name."""
    labels = spec["TaskTemplate"]["ContainerSpec"].get("Labels", {})
    entries = ",".join(labels.get(label, "") for label in kinds).split(",")
    return [entry.partition(":")[0] for entry in entries if entry]


def find_connected(links: Sequence[tuple[str, str]]) -> list[frozenset[str]]:
    """The sets of names that these pairs link, directly or not."""
    sets: dict[str, frozenset[str]] = {}
    for pair in links:
        both = frozenset(pair).union(*(sets.get(name, ()) for name in pair))
        sets |= dict.fromkeys(both, both)
    return sorted(set(sets.values()), key=min)


class _Placing:
    """Finds the owner and the node of one group."""

    def __init__(
        self,
        specs: StackSpecs,
        swarm: Swarm,
        members: Sequence[str],
        stores: Sequence[_Store],
        chosen: Collection[str],
    ) -> None:
        self._specs, self._swarm, self._stores = specs, swarm, stores
        self._chosen = chosen
        self._members = {name: specs.services[name] for name in members if name in specs.services}
        self._owner = min(self._members, key=self._rank)

    def _rank(self, name: str) -> tuple[bool, ...]:
        spec, deployed = self._members[name], self._swarm.services.get(name, {"Labels": {}})
        is_owner = deployed["Labels"].get(SHARED_HOME) == name
        was_owner = self._swarm.protection.get(name, {}).get(SHARED_HOME) == name
        return (
            not (is_owner or name in self._chosen),  # the owner has to have the label
            not (spec["Labels"].get(BACKUP) or spec["Labels"].get(MIRROR)),
            bool(list_partners(spec)),
            not (is_owner or was_owner),
            not (
                self._swarm.homes(name) or (not self._swarm.services and self._swarm.is_lost(name))
            ),
            spec["TaskTemplate"].get("RestartPolicy", {}).get("Condition") != "any",
        )

    def _refusal(self, service: str, text: str) -> ComposeError:
        return self._specs.locate_mounts(service).refusal(text)

    def group(self) -> Group:
        data = sorted({store.name for store in self._stores})
        for name, spec in self._members.items():
            if "Replicated" not in spec["Mode"] or any(
                "{{" in volume.name for volume in _list_volumes(spec)
            ):
                raise self._refusal(
                    name,
                    f"a job, a global service and one with `per: slot` cannot be kept with "
                    f"{data[0]}: make it a plain service. {_OPT_OUT}",
                )
        pinned = [text for spec in self._members.values() for text in pins(spec).values()]
        return Group(self._owner, list(self._members), data, self._node(), pinned)

    def _node(self) -> str:
        swarm, homes = self._swarm, self._swarm.homes(self._owner)
        named = {store.name: store for store in self._stores if store.name != store.path}
        if named and swarm.is_lost(self._owner):
            self._check_loss(named)
            named = {}  # any copy is an old one: the leader avoids those, or awaits the restore
        places = {
            name: self._place(store) for name, store in named.items() if not store.is_in_memory
        }
        nodes = set[str]().union(*places.values())
        path = next((store for store in self._stores if store.path), None)
        nodes |= homes if path or not nodes else set()
        if len(nodes) > 1:
            where = [f"{name} is on {swarm.names(ids)}" for name, ids in places.items() if ids]
            where = where if where[1:] else [*where, f"its home is {swarm.names(homes)}"]
            is_deployed = all(any(swarm.users(name)) for name, ids in places.items() if ids)
            first = "" if is_deployed else "deploy each volume with a service of its own, "
            raise self._refusal(
                self._owner,
                f"its data has to be on one node, but {', and '.join(where)}: {first}bring it "
                "together with `swarmd volume move`, then run `swarmd up` again",
            )
        is_pinned = any(map(pins, self._members.values()))
        if path and not (homes or is_pinned or len(swarm.nodes) == 1):
            raise self._refusal(
                path.service,
                f"{path.path} is another directory on each node: name the one that has the data with "
                "`up --node NODE` or in deploy.placement.constraints (node.hostname==NODE), or "
                "mount a named volume",
            )
        if nodes - homes:
            self._check_answer(nodes)
        return next(iter(nodes), "")

    def _check_loss(self, names: Collection[str]) -> None:
        """Without a backup, a copy is all that is left: only the user may take it, or pass it over."""
        swarm, slot = self._swarm, f"{self._owner}.1"
        nodes = {copy["NodeID"] for name in names for copy in swarm.copies(name)}
        if nodes and slot in swarm.volumes().get("UndecidedSlots", ()):
            marks = [
                mark for mark in map(old_copy_label, names) if swarm.labelled(mark.__eq__) >= nodes
            ]
            flags = "".join(f" --label-rm {mark}" for mark in marks)
            raise self._refusal(
                self._owner,
                f"{slot} has lost its node, and has no backup. A copy, which may be old, is on "
                f"{swarm.names(nodes)}. To start on it, run `swarmd node update --label-add "
                f"{home_label(self._owner, 1)}=yes{flags} NODE`. To go on without the data, run "
                f"`swarmd volume accept-loss {slot}`",
            )

    def _check_answer(self, nodes: set[str]) -> None:
        swarm, silent = self._swarm, nodes & self._silent()
        if not silent:
            return
        answering = {swarm.names({key}) for key in swarm.nodes.keys() - self._silent()}
        former = " ".join(sorted(key for key in silent if swarm.names({key}) in answering))
        removal = (
            f"If its host has joined again, remove the former node with `swarmd node rm {former}`"
            if former
            else "`swarmd doctor` says how to remove a lost node"
        )
        raise self._refusal(
            self._owner,
            f"{swarm.names(silent)} may have its data, and does not answer: start that node. "
            f"{swarm.advise_if_lost(silent)}{removal}",
        ).with_code(ErrorCode.UNAVAILABLE)

    def _silent(self) -> set[str]:
        return {
            node["NodeID"] for node in self._swarm.volumes()["Missing"]
        } & self._swarm.nodes.keys()

    def _place(self, store: _Store) -> set[str]:
        """The node with the volume's current data, if any has."""
        swarm = self._swarm
        users = [spec for spec in swarm.users(store.name) if spec["Labels"].get(STICKY) != "no"]
        sticky = (spec for spec in users if is_sticky(spec["Labels"]))
        owners = [home_slot(spec["Labels"], spec["Name"], 1) for spec in sticky]
        found = set[str]().union(*(swarm.homes(name) for name, _ in owners))
        if len(found) > 1 and self._by_records(store) & found:
            # The home of a service without tasks may lag behind its data.
            found -= swarm.labelled(old_copy_label(store.name).__eq__)
        if not (found and all(spec["Labels"].get(SHARED_HOME) for spec in users)):
            found = self._by_use(store, found) or self._by_records(store) or self._by_copies(store)
        if len(found) > 1:
            self._check_answer(found)
            first = "run `swarmd down`, and " if any(swarm.users(store.name)) else ""
            last = swarm.names(found & swarm.homes(self._owner))
            hint = f", and {self._owner} had its home on {last}" if last else ""
            raise self._refusal(
                store.service,
                f"{swarm.names(found)} each have a volume {store.name}{hint}: {first}mark each node "
                f"with old data by `swarmd node update --label-add {old_copy_label(store.name)}=yes "
                f"NODE`. {_OPT_OUT}",
            )
        if not found and (doubt := swarm.explain_doubt(store.name, swarm.nodes)):
            raise self._refusal(store.service, doubt).with_code(swarm.classify_doubt(swarm.nodes))
        if store.is_external and not found:
            others = ", ".join(sorted(self._list_missing_externals() - {store.name}))
            names = f"{store.name}, nor {others}" if others else store.name
            raise self._refusal(
                store.service,
                f"no node has the external volume {names}: run `docker volume create` on one",
            )
        return found

    def _list_missing_externals(self) -> set[str]:
        """Those of the whole project, so that one attempt names them all."""
        specs, swarm = self._specs.services, self._swarm
        stores = (store for name, spec in specs.items() for store in _stores(name, spec, swarm))
        return {
            store.name for store in stores if store.is_external and not swarm.copies(store.name)
        }

    def _by_use(self, store: _Store, homes: set[str]) -> set[str]:
        copies, old = self._swarm.copies(store.name), old_copy_label(store.name)
        in_use = {copy["NodeID"] for copy in copies if copy["State"] == "in use"}
        return homes | in_use - self._swarm.labelled(old.__eq__)

    def _by_records(self, store: _Store) -> set[str]:
        """If the volume is gone from there, the slot waits, so that it can be restored."""
        swarm, current = self._swarm, self._swarm.find_current(store.name)
        nodes = {key for key, condition in current.items() if condition != Condition.UNCHECKED}
        if nodes and store.is_external:  # the file may mean another node's volume of that name
            copies = swarm.copies(store.name)
            nodes |= {copy["NodeID"] for copy in copies if copy["State"] != "old copy"}
        return nodes

    def _by_copies(self, store: _Store) -> set[str]:
        """For a volume without a record: swarmd has never kept it, or its node is older than 0.5."""
        swarm, prefix, mark = self._swarm, f"{self._specs.stack}_", old_copy_label(store.name)
        states = {copy["NodeID"]: copy["State"] for copy in swarm.copies(store.name)}
        old = swarm.labelled(mark.__eq__)
        own = swarm.labelled(lambda label: home_service(label) in self._members)
        # A service that the files no longer have may have been this one.
        former = swarm.labelled(
            lambda label: (
                home_service(label).startswith(prefix)
                and home_service(label) not in self._specs.services
            )
        )
        current = {key for key, state in states.items() if state != "old copy"}
        found = (current | (own or former) & self._silent()) - old
        if not found and (left := old & states.keys()):
            raise self._refusal(
                store.service,
                f"{store.name} has only old data, which a move left on {swarm.names(left)}: start "
                f"the node that it moved to. To go on with the old data, run `swarmd node update "
                f"--label-rm {mark} NODE`",
            )
        return found
