"""Finds the homes that hold the volumes and folders which a service mounts.

`control.bindings` lets a replicated service share such a home.  A job, a one-off task or a service of
another stack only *visits* it: it runs there, but the home's operations do not concern it.
"""

from collections.abc import Collection, Iterable, Iterator
from typing import NamedTuple

from swarmd.dispatcher.scheduler.constraints import matches
from swarmd.dispatcher.scheduler.local_volumes import count_replicas
from swarmd.lib.advice import Advice, NextStep
from swarmd.lib.memo import Memo
from swarmd.model.deployment.project import is_compose
from swarmd.model.ids import NO_NODE, NodeID
from swarmd.model.names import NAMESPACE_LABEL
from swarmd.model.node import Node
from swarmd.model.scheduling.constraints import spread_keys, topology_terms
from swarmd.model.service import Service
from swarmd.model.settings import STICKY, home_label, is_one_off, is_sticky
from swarmd.model.spec import Placement, ServiceSpec
from swarmd.model.storage.binding import Scope
from swarmd.model.storage.databases import keeps_own_files
from swarmd.model.storage.folders import is_store
from swarmd.model.storage.homes import volumes_of
from swarmd.model.storage.stamps import Condition
from swarmd.model.storage.volume_record import VolumeRecord
from swarmd.model.storage.volumes import SHARED_HOME
from swarmd.model.storage.writers import holds_data, normalise_source
from swarmd.model.task import Task
from swarmd.store.find import refer_to_node
from swarmd.store.homes import homes_of
from swarmd.store.losses import parse_slots
from swarmd.store.marks import with_remote_volume
from swarmd.store.old_copies import list_home_members
from swarmd.store.view import View
from swarmd.store.volume_records import (
    find_current_node,
    find_sticky_slot,
    is_remote,
    list_kept_mounts,
)

_SPREADING_OPERATORS = ("UNIQUE", "MAX_PER", "GROUP_BY")


class Holder(NamedTuple):
    """A node on which the swarm keeps a volume or a folder."""

    source: str
    #: None if the node was removed, and the data awaits its restore
    node: Node | None
    #: the service whose slot 1 has its home there; None if the data has outlived its services
    owner: Service | None
    #: the stack that declares the volume
    stack: str = ""

    def is_foreign(self, view: View, spec: ServiceSpec) -> bool:
        """Whether another stack has the home.  Sharing it would give the spec's stack a say there."""
        owner_labels = view.spec(self.owner).labels if self.owner else spec.labels
        return owner_labels.get(NAMESPACE_LABEL) != spec.labels.get(NAMESPACE_LABEL)

    def suits(self, spec: ServiceSpec) -> bool:
        """Whether the spec's constraints allow the node."""
        return self.node is None or matches(spec.constraints, self.node)


@Memo
def list_sources(spec: ServiceSpec) -> frozenset[str]:
    """Return the local volumes and folders that the spec mounts, and that another spec can name."""
    volumes = (volume.name for volume in volumes_of(spec) if volume.is_local)
    paths = (normalise_source(mount.source) for mount in spec.mounts if mount.type == "bind")
    folders = filter(holds_data, paths)
    return frozenset(
        source
        for source in (*volumes, *folders)
        if source and not ("{{" in source or is_store(source))
    )


def spreads(spec: ServiceSpec, replicas: int) -> bool:
    """Whether the spec asks for so many tasks to run on several nodes."""
    placement = spec.task_template.placement or Placement()
    return replicas > 1 and bool(
        0 < placement.max_replicas < replicas
        or spread_keys(spec)
        or any(port.published_port and not port.is_ingress for port in spec.ports)
        or any(term.operator in _SPREADING_OPERATORS for term in topology_terms(spec))
    )


def must_stay_apart(spec: ServiceSpec, replicas: int) -> bool:
    """Whether so many replicas of a service with data must not share it on one node."""
    return spreads(spec, replicas) or (replicas > 1 and keeps_own_files(spec))


def list_holders(view: View, sources: Iterable[str]) -> Iterator[Holder]:
    """Yield the holders of these volumes and folders."""
    for source in sorted(sources):
        for record in view.volumes_named(source):
            if holder := _find_volume_holder(view, record):
                yield holder
        for name in sorted({one.owner or one.id for one in view.folder_writers(source)}):
            for node in homes_of(view, home_label(name, 1)):
                yield Holder(source, node, find_owner(view, name, [source]))


def _find_volume_holder(view: View, record: VolumeRecord) -> Holder | None:
    node = find_current_node(view, record)
    if record.condition is Condition.UNCHECKED or (node and is_remote(view, record.name, node)):
        return None
    slots = list(parse_slots(record.homes))
    for name, number in slots:
        if number == 1 and (owner := find_owner(view, name, [record.name])):
            return Holder(record.name, node, owner, record.stack)
    users = filter(None, (find_sticky_slot(view, home_label(*slot)) for slot in slots))
    is_in_use = any(record.name in list_sources(spec) for spec, _ in users)
    if node is None or is_in_use or record.condition is not Condition.STAMPED:
        return None
    return Holder(record.name, node, None, record.stack)


def find_owner(
    view: View, name: str, sources: Collection[str], *, besides: str = ""
) -> Service | None:
    """Return the service of this name, if its first slot's home has one of the sources in use.

    Replicas with a home each hold nothing for others.  The mounts of `besides` do not count.
    """
    service = view.service_named(name)
    slot = find_sticky_slot(view, home_label(name, 1))
    if service is None or slot is None:
        return None
    spec, _ = slot
    binding = view.binding_of(service)
    has_original = binding is not None and binding.scope is Scope.FIRST
    if not (SHARED_HOME in spec.labels or spec.replicas <= 1 or has_original):
        return None
    members = (member for member in list_home_members(view, spec) if member.name != besides)
    is_in_use = any(not list_sources(member).isdisjoint(sources) for member in members)
    return service if is_in_use else None


def find_visited_home(view: View, service: Service) -> Holder | None:
    """Return the holder on whose node a service has to run, although it does not share that home."""
    spec = view.spec(service)
    if not spec.mounts or spec.mode.kind.is_per_node or STICKY in spec.labels or is_compose(spec):
        return None
    holders = [holder for holder in list_holders(view, list_sources(spec)) if holder.suits(spec)]
    if spec.mode.replicated_job:
        count = spec.mode.replicated_job.max_concurrent or 1
    elif is_one_off(spec.labels):
        count = 1
    else:
        count = count_replicas(view, service)
        holders = [holder for holder in holders if _may_visit(view, service, holder, count)]
    if spreads(spec, count):
        return None
    return max(holders, key=lambda holder: holder.owner is not None, default=None)


def _may_visit(view: View, service: Service, holder: Holder, replicas: int) -> bool:
    """Whether a replicated service goes to another stack's data, and leaves none of its own."""
    spec = view.bound_spec(service)
    if is_sticky(spec.labels) or not holder.is_foreign(view, spec):
        return False
    if replicas > 1 and (holder.source.startswith("/") or keeps_own_files(spec)):
        return False
    return _list_former_nodes(view, service) <= {holder.node.id if holder.node else NO_NODE}


def _list_former_nodes(view: View, service: Service) -> set[NodeID]:
    """Return the nodes on which a service without a home may have written to volumes of its own."""
    if not list_kept_mounts(view.spec(service)):
        return set()
    tasks = view.tasks_of(service.id).values()
    records = (view.slot_volumes().get(home_label(service.name, task.slot)) for task in tasks)
    return {
        *(task.node_id for task in tasks if task.running_at),
        *(record.node_id for record in records if record and record.node_id),
    }


def explain_split_data(view: View, service: Service, node: Node) -> str:
    """Say which volume a task would find empty on this node, because another home has it."""
    spec = view.spec(service)
    for name in sorted(list_sources(spec)):
        records = view.volumes_named(name)
        # A record that still awaits its stamp is of a volume that no task has made yet.
        if any(one.node_id == node.id and not one.condition.awaits_stamp for one in records):
            continue
        for holder in filter(None, (_find_volume_holder(view, record) for record in records)):
            if holder.owner and holder.node and holder.node is not node and holder.suits(spec):
                cause = (
                    f"waiting for volume {name}, which is on {holder.node.hostname}, while its "
                    f"other data is on {node.hostname}"
                )
                args = (
                    "swarmd",
                    "volume",
                    "move",
                    f"{holder.owner.name}.1",
                    refer_to_node(view, node),
                )
                return str(Advice(cause, [NextStep("bring them together", args)]))
    return ""


def list_mounting_nodes(view: View, service: Service) -> set[NodeID]:
    """Return the nodes on which other services have mounted this one's volumes.

    A new home prefers them, because a job may have filled a volume there.
    """
    names = (source for source in list_sources(view.spec(service)) if not source.startswith("/"))
    others = {other.id for name in names for other in view.mounters(name)} - {service.id}
    return {
        task.node_id for other in others for task in view.tasks_of(other).values() if task.node_id
    }


def find_missing_volumes(view: View, task: Task) -> dict[str, set[NodeID]]:
    """Map each volume that the spec only names, and that is remote somewhere, to the nodes with it.

    Any other node would make up an empty local volume.  One that keeps data under that name
    already has it.
    """
    nodes_by_name = {}
    service = view.service(task.service_id)
    for volume in volumes_of(view.spec_of(task)):
        if volume.is_local and not volume.device:
            nodes = {node.id for node in view.nodes_marked(with_remote_volume(volume.name))}
            records = view.volumes_named(volume.name) if nodes else ()
            nodes.update(one.node_id for one in records if not one.condition.awaits_stamp)
            if nodes and service:
                nodes_by_name[volume.name] = nodes | _list_nodes_with(view, service, volume.name)
    return nodes_by_name


def _list_nodes_with(view: View, service: Service, name: str) -> set[NodeID]:
    """Return the nodes on which the service's tasks have run with this volume, whatever it is there."""
    tasks = view.tasks_of(service.id).values()
    return {
        task.node_id
        for task in tasks
        if task.running_at and name in list_sources(view.spec_of(task))
    }
