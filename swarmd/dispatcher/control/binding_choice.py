"""Chooses how a service is bound to its data.

    A task never starts on empty or older data while its data is elsewhere, unless somebody has
    asked for that.

A service *has data* in the named local volumes that it may write to, and in the folders and
anonymous volumes that it has written to.  The first of these cases applies:

1. Its labels make it sticky.  They say where it runs.
2. Each slot has data of its own name.  Each gets a home.
3. It mounts what another home holds, may run there, and leaves no data elsewhere.  It shares that
   home.
4. It has no data, or several replicas that have always had a volume on each node.  It is not bound.
5. It was scaled up, and its replicas must not share the data.  Only the first keeps the home.
6. All its replicas have one home, which it owns.
"""

from collections.abc import Iterable, Mapping
from functools import cached_property
from typing import NamedTuple

from swarmd.dispatcher.scheduler.holders import (
    Holder,
    find_owner,
    list_holders,
    list_sources,
    must_stay_apart,
    spreads,
)
from swarmd.dispatcher.scheduler.local_volumes import count_replicas
from swarmd.model.cluster import to_logical_time
from swarmd.model.names import NAMESPACE_LABEL
from swarmd.model.node import Node
from swarmd.model.service import Service
from swarmd.model.settings import home_label, is_sticky, move_after
from swarmd.model.spec import ServiceSpec
from swarmd.model.storage.binding import Binding, Scope
from swarmd.model.storage.host_folders import list_folder_mounts
from swarmd.model.storage.slot_volumes import SlotVolumes
from swarmd.model.storage.volumes import KEPT_HOME, PROTECTED, SHARED_HOME, is_per_slot
from swarmd.model.storage.writers import normalise_source
from swarmd.model.storage.written import with_image_volumes
from swarmd.model.task import Task
from swarmd.ports import Timestamp
from swarmd.store.homes import homes_of, is_owner
from swarmd.store.view import View
from swarmd.store.volume_records import is_remote, list_kept_mounts


class Choice(NamedTuple):
    """The scope and the owner of a binding, and the nodes that become homes for it."""

    scope: Scope = Scope.NONE
    owner: str = ""
    #: by the number of the home's slot
    homes: Mapping[int, Node] = {}


def choose_binding(view: View, service: Service, binding: Binding) -> Choice:
    """Return the choice for a service.  `binding` has its present choice, and all known writes."""
    return _Chooser(view, service, binding).choose()


def has_started(task: Task) -> bool:
    """Whether the task's container has run, so that it may have written."""
    return bool(task.running_at or task.status.container)


def _rank(view: View, service: Service) -> tuple[bool, Timestamp, str]:
    """Of two homes that become one, the owner with the lower rank stays."""
    return not is_sticky(view.spec(service).labels), service.meta.created_at, service.name


class _Chooser:
    def __init__(self, view: View, service: Service, binding: Binding) -> None:
        self._view = view
        self._service = service
        self._name = service.name
        self._binding = binding
        self._spec = with_image_volumes(view.spec(service), binding.image_volumes)
        self._replicas = count_replicas(view, service)
        self._tasks = sorted(
            view.tasks_of(service.id).values(), key=lambda task: (task.created_at, task.id)
        )
        # An update may yet be rolled back, so the versions that still run count too.
        versions = {task.spec_version: view.spec_of(task) for task in self._tasks if task.is_wanted}
        self._specs = [self._spec, *versions.values()]
        self._sources = {source for spec in self._specs for source in list_sources(spec)}
        self._is_bound = binding.scope in (Scope.SHARED, Scope.FIRST)
        #: the service whose first slot has, or would have, this one's home
        self._owner = binding.owner or self._spec.labels.get(SHARED_HOME) or service.name
        self._home = self._find_home(self._owner) if self._is_bound else None

    def choose(self) -> Choice:
        if is_sticky(self._spec.labels):
            return self._complete_labels()
        if any(map(is_per_slot, self._data)):
            is_new = self._binding.scope is not Scope.EACH
            return Choice(Scope.EACH, homes=self._locate_slots() if is_new else {})
        rule = must_stay_apart if self._data else spreads
        stays_apart = rule(self._spec, self._replicas)
        if not stays_apart and (owner := self._find_other_owner()):
            return Choice(Scope.SHARED, owner)
        if not self._needs_home(stays_apart=stays_apart):
            return Choice()
        keeps_home = self._is_bound and self._owner == self._name
        node = None if keeps_home else self._home or self._locate_data()
        homes = {1: node} if node else {}
        if stays_apart or (self._replicas > 1 and self._has_volumes_on_other_nodes()):
            return Choice(Scope.FIRST, homes=homes)
        return Choice(Scope.SHARED, self._name, homes)

    # ---- what the service has

    @cached_property
    def _data(self) -> set[str]:
        """The sources that bind the service."""
        started = [task for task in self._tasks if task.is_wanted and has_started(task)]
        node = self._home or (self._view.node(started[-1].node_id) if started else None)
        volumes = {mount.source for spec in self._specs for mount in list_kept_mounts(spec)}
        mounted = {normalise_source(mount.source) for spec in self._specs for mount in spec.mounts}
        # After a change of its path, a folder may still have the data, or be a typo.
        has_folder = any(source.startswith("/") for source in self._sources)
        folders = {folder for folder in self._binding.folders if has_folder or folder in mounted}
        local = {name for name in volumes if not is_remote(self._view, name, node)}
        return local | folders or self._left_folders

    @cached_property
    def _left_folders(self) -> set[str]:
        """The folders that a new service takes over from removed ones of its stack, as at a rename."""
        stack = self._spec.labels.get(NAMESPACE_LABEL)
        if not stack or any(map(has_started, self._tasks)):
            return set()
        sources = (normalise_source(mount.source) for mount in list_folder_mounts(self._spec))
        return {
            source
            for source in sources
            for left in self._view.folder_writers(source)
            if left.stack == stack and left.service_id not in self._view.services()
        }

    @cached_property
    def _holders(self) -> list[Holder]:
        """The holders of what the service mounts, and of what those mount that share its home."""
        others = map(self._view.spec, self._view.sharers(self._name))
        sources = self._sources.union(*map(list_sources, others))
        return list(list_holders(self._view, sources))

    @cached_property
    def _unused(self) -> list[Holder]:
        """The holders of data that no service uses, and that this one may go on with.

        Within its stack it does so in spite of its constraints, for which the data then moves.
        """
        stack = self._spec.labels.get(NAMESPACE_LABEL)
        return [
            holder
            for holder in self._holders
            if holder.owner is None and holder.source in self._sources
            if holder.suits(self._spec)
            or (
                holder.source in self._data
                and (holder.stack == stack or holder.source in self._left_folders)
            )
        ]

    @cached_property
    def _runs(self) -> list[SlotVolumes]:
        """Where the slots have had their volumes without a home, the oldest record first.

        A slot of a removed service counts if it had one of these volumes to itself.
        """
        records = [
            record
            for record in self._view.slot_volumes().values()
            if record.node_id and not record.is_remote
            if record.service == self._name
            or (
                self._data.intersection(record.names)
                and not self._view.service_named(record.service)
            )
        ]
        return sorted(records, key=lambda record: (record.since, record.id))

    def _find_home(self, owner: str) -> Node | None:
        return next(iter(homes_of(self._view, home_label(owner, 1))), None)

    def _has_written(self, task: Task) -> bool:
        """Whether the task may have written to the service's data."""
        volumes = {mount.source for mount in list_kept_mounts(self._view.spec_of(task))}
        return has_started(task) and bool(task.status.written or self._data & volumes)

    def _locate_data(self) -> Node | None:
        """Return the node with the data of a single replica that gets a home, if that is known."""
        writers = [task for task in self._tasks if self._has_written(task)]
        node_ids = [
            *(task.node_id for task in reversed(writers) if task.is_wanted or task.status.written),
            *(run.node_id for run in reversed(self._runs) if self._data.intersection(run.names)),
            *(holder.node.id for holder in self._unused if holder.node),
            *(run.node_id for run in self._runs if (run.service, run.slot) == (self._name, 1)),
            *(
                holder.node.id
                for holder in self._holders
                if holder.node
                and holder.is_foreign(self._view, self._spec)
                and holder.suits(self._spec)
            ),
        ]
        if self._replicas > 1:  # only one of them has the original data
            node_ids[:0] = (run.node_id for run in self._runs if self._data.intersection(run.names))
        return self._view.node(node_ids[0]) if node_ids else None

    def _locate_slots(self) -> dict[int, Node]:
        """Return the nodes on which the slots have run last."""
        node_ids = {run.slot: run.node_id for run in self._runs}
        node_ids |= {
            task.slot: task.node_id
            for task in self._tasks
            if self._has_written(task) and (task.is_wanted or task.status.written)
        }
        return {slot: node for slot, key in node_ids.items() if (node := self._view.node(key))}

    def _has_volumes_on_other_nodes(self) -> bool:
        """Whether further replicas have run on volumes of their own."""
        if self._binding.scope is Scope.FIRST:
            return True
        home = self._home or self._locate_data()
        node_ids = {run.node_id for run in self._runs if run.service == self._name}
        if not self._is_bound:
            node_ids.update(
                task.node_id for task in self._tasks if task.is_active and has_started(task)
            )
        return home is not None and bool(node_ids - {home.id})

    def _needs_home(self, *, stays_apart: bool) -> bool:
        if not self._data:
            # It only reads, but nobody else keeps it with the data.
            if stays_apart or (self._replicas > 1 and not self._is_bound):
                return False
            is_owner_of_volume = any(holder.owner is self._service for holder in self._holders)
            return is_owner_of_volume or any(not self._runs_elsewhere(one) for one in self._unused)
        if self._is_bound or self._replicas == 1:
            return True
        had_data_alone = any(self._data.intersection(run.names) for run in self._runs)
        has_written = self._binding.image_volumes or self._data.intersection(self._binding.folders)
        return bool(had_data_alone or has_written or self._unused)

    # ---- sharing another home

    def _find_other_owner(self) -> str:
        """Return the service whose home this one shares, or ""."""
        view = self._view
        if self._is_bound and self._owner != self._name and (owner := self._follow_owner()):
            return owner
        rank = _rank(view, self._service)
        owners = [
            holder.owner
            for holder in self._holders
            if holder.owner
            and holder.owner is not self._service
            and not holder.is_foreign(view, self._spec)
            and not self._awaits_choice(holder.owner)
            and self._may_join(holder)
            if not self._is_preferred_to(holder, rank)
        ]
        # The owner with the highest rank goes on to join the others, and takes this service along.
        return max(owners, key=lambda owner: _rank(view, owner)).name if owners else ""

    def _follow_owner(self) -> str:
        """Return the owner of the home that the service goes on sharing, or "" if it leaves it."""
        view = self._view
        owner = view.service_named(self._owner)
        if owner is None:
            # The backups and the loss of a removed home are filed under its owner's name.
            loss = view.losses().get(home_label(self._owner, 1))
            return self._owner if loss and loss.awaits_restore else ""
        name = view.bound_spec(owner).labels.get(SHARED_HOME, owner.name)
        if name == self._name:
            return ""
        return name if find_owner(view, name, self._sources, besides=self._name) else ""

    def _is_preferred_to(self, holder: Holder, rank: tuple[bool, Timestamp, str]) -> bool:
        """Whether the holder's owner is to join this service's home, and not the reverse."""
        assert holder.owner is not None
        if (
            self._owner != self._name
            or self._home is None
            or _rank(self._view, holder.owner) < rank
        ):
            return False
        is_same_node = holder.node is self._home
        may_come = Holder("", self._home, None).suits(self._view.spec(holder.owner))
        return is_same_node or (may_come and not self._has_run_at_home(holder.owner))

    def _awaits_choice(self, owner: Service) -> bool:
        """Whether one of the two may yet return to left data, and must not take the other along."""
        if _has_left_data(self._view, self._service):
            return True
        return _has_left_data(self._view, owner) and any(map(self._has_written, self._tasks))

    def _may_join(self, holder: Holder) -> bool:
        """Whether the service can run at the holder's home, and leaves nothing behind for it."""
        view = self._view
        assert holder.owner is not None
        members = [self._spec, *map(view.spec, view.sharers(self._name))]
        if not all(map(holder.suits, members)) or not self._is_known_local(holder):
            return False
        if holder.node is None:
            return not (self._is_bound or any(map(has_started, self._tasks)))
        if self._is_bound and self._home is None:
            return home_label(self._owner, 1) not in view.losses()
        if self._is_bound:
            return holder.node is self._home or not self._has_run_at_home(self._service)
        if self._data:
            node_ids = {run.node_id for run in self._runs}
            node_ids.update(task.node_id for task in self._tasks if self._has_written(task))
            node_ids.update(other.node.id for other in self._unused if other.node)
            return node_ids <= {holder.node.id}
        # An upgrade binds services that have run for long, and must restart none of their readers.
        return not (self._runs_elsewhere(holder) and self._has_run_at_home(holder.owner))

    def _is_known_local(self, holder: Holder) -> bool:
        """Whether the source is certain enough to take several replicas to one node.

        Many services log to the same folder on each node.  An external volume may be on NFS, which
        only the node that stamps it finds out.
        """
        if self._replicas <= 1 or holder.stack:
            return True
        records = self._view.volumes_named(holder.source)
        return any(not record.condition.awaits_stamp for record in records)

    def _runs_elsewhere(self, holder: Holder) -> bool:
        nodes = (self._view.node(task.node_id) for task in self._tasks if task.is_active)
        return any(node is not holder.node for node in nodes if node)

    def _has_run_at_home(self, owner: Service) -> bool:
        """Whether the service's home may have data: from its writers, or from before it was created."""
        view = self._view
        name = view.bound_spec(owner).labels.get(SHARED_HOME, owner.name)
        members = [owner, *view.sharers(owner.name)]
        writers = (member for member in members if _writes(view, member))
        if any(
            has_started(task) for member in writers for task in view.tasks_of(member.id).values()
        ):
            return True
        created_at = to_logical_time(view.cluster, owner.meta.created_at)
        return any(
            record.generation < created_at or not record.condition.awaits_stamp
            for record in view.volumes_of_home(home_label(name, 1))
        ) or any(_has_written_unnamed(view.binding_of(member)) for member in members)

    # ---- services with labels

    def _complete_labels(self) -> Choice:
        """Choose for a sticky service, which needs no binding unless its home is or was shared."""
        view = self._view
        labels = self._spec.labels
        if SHARED_HOME in labels:
            return self._replace_dropped_owner(labels)
        home = self._home if self._owner != self._name else None
        is_lost = home_label(self._name, 1) in view.losses()
        if not (self._is_bound or is_lost or self._find_home(self._name)):
            unlabelled = (
                holder.node
                for holder in self._holders
                if holder.owner and not is_sticky(view.spec(holder.owner).labels)
                if self._replicas <= 1 and holder.suits(self._spec)
            )
            home = (
                self._locate_data()
                if self._replicas <= 1 and self._runs
                else next(unlabelled, None)
            )
        homes = {1: home} if home else {}
        has_sharers = any(other is not self._service for other in view.sharers(self._name))
        is_single = self._replicas <= 1 and not any(map(is_per_slot, self._data))
        if is_single and not move_after(labels) and (has_sharers or self._is_in_other_slot()):
            return Choice(Scope.SHARED, self._name, homes)
        return Choice(homes=homes)

    def _is_in_other_slot(self) -> bool:
        """Whether the one replica has the home of slot 1, but a scale-down has left it another."""
        return self._is_bound and any(task.is_wanted and task.slot != 1 for task in self._tasks)

    def _replace_dropped_owner(self, labels: Mapping[str, str]) -> Choice:
        """Pass on a home that swarmd has written into the labels, once its owner is gone."""
        view = self._view
        named = labels[SHARED_HOME]
        is_added = KEPT_HOME in labels and PROTECTED not in labels
        if not is_added or named == self._name:
            return Choice()
        if self._owner == self._name or (self._is_bound and is_owner(view, self._owner)):
            return Choice(Scope.SHARED, self._owner)
        home = self._find_home(self._owner)
        if is_owner(view, self._owner) or home is None:
            return Choice(self._binding.scope, self._binding.owner)
        heirs = _list_heirs(view, self._holders, home)
        return (
            Choice(Scope.SHARED, heirs[0]) if heirs else Choice(Scope.SHARED, self._name, {1: home})
        )


def _list_heirs(view: View, holders: Iterable[Holder], home: Node) -> list[str]:
    return [
        holder.owner.name
        for holder in holders
        if holder.owner and holder.node is home and is_owner(view, holder.owner.name)
    ]


def _has_left_data(view: View, service: Service) -> bool:
    """Whether a replica has moved without its data, and no user has decided since."""
    slots = {task.slot for task in view.tasks_of(service.id).values() if task.is_wanted} or {1}
    records = (view.slot_volumes().get(home_label(service.name, slot)) for slot in slots)
    return any(record and record.left for record in records)


def _writes(view: View, service: Service) -> bool:
    spec: ServiceSpec = view.bound_spec(service)
    return bool(list_kept_mounts(spec))


def _has_written_unnamed(binding: Binding | None) -> bool:
    return binding is not None and bool(binding.folders or binding.image_volumes)
