"""The filters that decide which nodes can run a task, with Swarm's message for each refusal.

A filter is made for one spec, and is left out if the spec gives it nothing to check.  The order is
swarmkit's (manager/scheduler/filter.go), and the first filter that fails is the reason counted for
a node.

Some filters protect data.  A *slot* is one replica of a service, and a *sticky* slot must run on
its *home*, the node with its data.  An *old copy* is a volume that stayed behind when its data
moved to another node.
"""

from collections import Counter
from collections.abc import Callable, Mapping
from functools import cache, lru_cache, reduce

import msgspec

from swarmd.dispatcher.control.addresses import free_addresses
from swarmd.dispatcher.control.crowding import has_own_home, list_homed_slots
from swarmd.dispatcher.scheduler import refusals
from swarmd.dispatcher.scheduler._engines import has_plugins, list_needed_plugins, matches_platform
from swarmd.dispatcher.scheduler.constraints import matches, untolerated
from swarmd.dispatcher.scheduler.holders import find_missing_volumes
from swarmd.dispatcher.scheduler.lost_data import advise_restore, format_unmarking
from swarmd.dispatcher.scheduler.port_claims import (
    find_claimant,
    find_tunnel_port,
    has_tunnel,
    list_claims,
)
from swarmd.dispatcher.scheduler.refusals import Refusal
from swarmd.dispatcher.scheduler.resources import Free, can_claim, claim, unclaimed
from swarmd.dispatcher.scheduler.stateful import (
    find_data_node,
    find_old_folders,
    find_other_server,
    homes,
    is_restorable,
    label_of,
    list_eligible_homes,
    name_other_server,
    old_copies,
    slot_of,
)
from swarmd.dispatcher.scheduler.topology import Tally
from swarmd.lib.memo import Memo
from swarmd.model.containers.container_options import options_of
from swarmd.model.containers.grants import missing_grants
from swarmd.model.containers.private_secrets import PRIVATE_SECRETS_LABEL
from swarmd.model.features import LEVEL_0_7
from swarmd.model.ids import NetworkID, NodeID, ServiceID, TaskID
from swarmd.model.node import Node
from swarmd.model.scheduling.constraints import Term, placement_excess, spread_keys, topology_terms
from swarmd.model.settings import STICKY, home_label, priority
from swarmd.model.spec import Placement, Reservations, ServiceSpec
from swarmd.model.storage.databases import find_database_volumes
from swarmd.model.storage.volumes import MIRROR, SHARED_HOME
from swarmd.model.task import Task
from swarmd.store.find import refer_to_node
from swarmd.store.homes import is_bound
from swarmd.store.old_copies import find_old_mounts
from swarmd.store.usage import NodeUsage, reservations
from swarmd.store.view import NO_TASKS, View
from swarmd.store.volume_records import list_kept_mounts

NO_PORTS: frozenset[tuple[str, int]] = frozenset()


class Candidate(msgspec.Struct, kw_only=True):
    """A node while a group of tasks is placed: its load changes with each decision."""

    node: Node
    usage: NodeUsage
    #: the number of the service's active tasks on the node
    own: int
    #: the host-mode ports that are taken, as (protocol, port)
    host_ports: frozenset[tuple[str, int]]
    #: the generic resources that no task has claimed
    free_generic: Free


class Filter(msgspec.Struct, frozen=True, kw_only=True):
    """A condition that a node must meet, with the messages for a refusal."""

    #: returns whether a node meets the condition
    passes: Callable[[Candidate], bool]
    #: returns the short reason, given the number of refused nodes
    explain: Callable[[int], str]
    #: returns the detailed reason for one node
    tell: Callable[[Candidate], Refusal]
    #: called with each node that gets a task, if that changes the verdict on other nodes
    on_placed: Callable[[Node], None] | None = None
    #: the tally of a GROUP_BY, whose refusals end when the other domains have caught up
    grouping: Tally | None = None
    #: whether the node's record and the service's specs alone decide, and no task or network.  One
    #: that reads the node's labels must be known to `control.inputs.is_judged_anew`
    is_static: bool = False


def _format_nodes(count: int) -> str:
    return "1 node" if count == 1 else f"{count} nodes"


def pipeline(view: View, task: Task, *, brings_data: bool = False) -> list[Filter]:
    """Return the filters that apply to the task, in order.

    The filters on its data depend on the task's slot, and the others apply to its whole spec.  Set
    `brings_data` for a move or a restore.  These operations bring the current data, and set any old
    copy on the node aside.  So the filters that guard against old copies are left out.
    """
    spec = view.spec_of(task)
    service = view.service(task.service_id)
    # A change of labels replaces no task, so the current ones count.
    labels = view.bound_spec(service).labels if service else spec.labels
    optional = (
        None if brings_data else _data_node_filter(view, task),
        _home_filter(view, task) or (None if brings_data else _old_copy_filter(view, task)),
        None if brings_data else _old_mount_filter(view, task),
        None if brings_data else _given_up_copy_filter(view, task),
        None if brings_data else _old_folder_filter(view, task),
        None if brings_data else _server_filter(view, task),
        _ready_filter(view),
        _feature_filter(spec, has_image_volumes=view.bound_spec_of(task).mounts != spec.mounts),
        *_list_volume_filters(view, task),
        _encryption_filter(spec),
        _tunnel_port_filter(view, spec),
        _grants_filter(spec),
        _resource_filter(spec),
        _plugin_filter(spec),
        _constraint_filter(view, spec),
        _platform_filter(spec),
        _host_port_filter(spec),
        _max_replicas_filter(view, task, brings_data=brings_data),
        _taints_filter(labels),
        _nominee_filter(view, task),
        *(_address_filter(view, attachment.network_id) for attachment in task.attachments),
        *(_topology_filter(view, task, term, labels) for term in topology_terms(spec)),
    )
    filters = [node_filter for node_filter in optional if node_filter is not None]
    pool = None if brings_data else _pool_filter(view, task, labels, filters)
    return [*filters, pool] if pool else filters


def first_no(filters: list[Filter], candidate: Candidate) -> int | None:
    """Return the position of the first filter that refuses the candidate, or None."""
    for position, node_filter in enumerate(filters):
        if not node_filter.passes(candidate):
            return position
    return None


def explanation(filters: list[Filter], refusals: Counter[int]) -> str:
    """Summarize refusals, most frequent first: `insufficient resources on 2 nodes; 1 node …`."""
    ranked = sorted(refusals.items(), key=lambda item: (-item[1], item[0]))
    return "; ".join(filters[position].explain(count) for position, count in ranked)


class Needs(msgspec.Struct, frozen=True, kw_only=True):
    """What a spec makes the scheduler look up on each node."""

    reserved: Reservations
    host_ports: frozenset[tuple[str, int]]

    @classmethod
    def of(cls, spec: ServiceSpec) -> Needs:
        """Return the needs of a spec; computed once for a group of tasks."""
        return cls(reserved=reservations(spec), host_ports=host_ports(spec))

    def __bool__(self) -> bool:
        """Return whether a task needs anything that other tasks can take."""
        reserved = self.reserved
        return any(
            (reserved.nano_cpus, reserved.memory_bytes, reserved.generic_resources, self.host_ports)
        )


def candidate(
    view: View, node: Node, needs: Needs, *, own: int, excluding: Task | None = None
) -> Candidate:
    """Return the node's load as the view shows it, without the task `excluding` that is on it.

    Host ports and generic resources are looked up only if the spec asks for some.
    """
    usage = view.usage(node.id)
    generic = needs.reserved.generic_resources
    others = view.tasks_on(node.id) if generic or needs.host_ports else NO_TASKS
    if excluding is not None:
        usage = usage.plus(excluding, needs.reserved, -1)
        others = {task_id: task for task_id, task in others.items() if task_id != excluding.id}
    return Candidate(
        node=node,
        usage=usage,
        own=own,
        host_ports=_host_ports_on(view, others) if needs.host_ports else NO_PORTS,
        free_generic=unclaimed(node, others.values()) if generic else {},
    )


def candidate_among(view: View, node: Node, tasks: Mapping[TaskID, Task]) -> Candidate:
    """Return the node as if it had only these tasks.  `own` is left at 0."""
    usage = NodeUsage()
    for task in tasks.values():
        usage = usage.plus(task, reservations(view.spec_of(task)), 1)
    ports = _host_ports_on(view, tasks)
    free = unclaimed(node, tasks.values())
    return Candidate(node=node, usage=usage, own=0, host_ports=ports, free_generic=free)


def with_task(one: Candidate, spec: ServiceSpec) -> Candidate:
    """Copy the candidate, adding one task's reservations and ports even if they do not fit."""
    reserved = reservations(spec)
    free = dict(one.free_generic)
    if can_claim(reserved.generic_resources, free):
        claim(reserved.generic_resources, free)
    else:
        free = {}
    usage = NodeUsage(
        active=one.usage.active + 1,
        nano_cpus=one.usage.nano_cpus + reserved.nano_cpus,
        memory_bytes=one.usage.memory_bytes + reserved.memory_bytes,
    )
    ports = one.host_ports | host_ports(spec)
    return msgspec.structs.replace(one, usage=usage, host_ports=ports, free_generic=free)


def priority_of(view: View, service_id: ServiceID) -> int:
    """Return the service's current priority, or 0 if it was removed."""
    service = view.service(service_id)
    return priority(view.spec(service).labels) if service else 0


@Memo
def host_ports(spec: ServiceSpec) -> frozenset[tuple[str, int]]:
    """Return the spec's fixed host-mode ports as (protocol, port).

    The result is cached, because there may be thousands.
    """
    return frozenset(
        (port.protocol, port.published_port)
        for port in spec.ports
        if not port.is_ingress and port.published_port
    )


def _host_ports_on(view: View, tasks: Mapping[TaskID, Task]) -> frozenset[tuple[str, int]]:
    port_sets = [host_ports(view.spec_of(task)) for task in tasks.values() if task.takes_room]
    return _union(frozenset(filter(None, port_sets)))


@lru_cache(maxsize=16)
def _union(sets: frozenset[frozenset[tuple[str, int]]]) -> frozenset[tuple[str, int]]:
    """Merge sets of ports.  Cached, because global services give most nodes the same ones."""
    return NO_PORTS.union(*sets)


def own_counts(view: View, service_id: ServiceID) -> Counter[NodeID]:
    """Count the active tasks of a service on each node."""
    tasks = view.tasks_of(service_id).values()
    return Counter(task.node_id for task in tasks if task.node_id and task.is_active)


def _home_filter(view: View, task: Task) -> Filter | None:
    """Keep the task of a slot that has a home on that node."""
    nodes = {node.id: node.hostname or node.id for node in list_eligible_homes(view, task)}
    if not nodes:
        return None
    host = min(nodes.values())
    label = label_of(view, view.services()[task.service_id], task.slot)
    return Filter(
        passes=lambda candidate: candidate.node.id in nodes,
        explain=lambda _: f"the data of replica {task.slot} is on {host}",
        tell=lambda _: refusals.not_home(
            label, host, refer_to_node(view, view.nodes()[min(nodes, key=nodes.__getitem__)])
        ),
    )


def _data_node_filter(view: View, task: Task) -> Filter | None:
    """Keep a task without a home on the node with its data, as that of a job."""
    node = find_data_node(view, task)
    if node is None:
        return None
    host = node.hostname or node.id
    return Filter(
        passes=lambda candidate: candidate.node.id == node.id,
        explain=lambda _: f"its data is on {host}",
        tell=lambda _: refusals.lacks_data(host),
    )


def _list_volume_filters(view: View, task: Task) -> list[Filter]:
    """Refuse the nodes that would make up an empty local volume in place of a remote one."""

    def make_filter(name: str, node_ids: set[NodeID]) -> Filter:
        return Filter(
            passes=lambda candidate: (
                candidate.node.id in node_ids or candidate.node.feature_level < LEVEL_0_7
            ),
            explain=lambda count: (
                f"volume {name}, which has a driver or options, is missing on {_format_nodes(count)}"
            ),
            tell=lambda _: refusals.lacks_volume(name),
        )

    missing = find_missing_volumes(view, task) if view.spec_of(task).mounts else {}
    return [make_filter(*item) for item in missing.items()]


def _old_mount_filter(view: View, task: Task) -> Filter | None:
    """Refuse the nodes with an old copy that `_old_copy_filter` does not cover.

    There can be such nodes if the task is not sticky, or was made from an outdated spec.
    """
    names = find_old_mounts(view, task)
    if names:
        for node in old_copies(view, task):
            names.pop(node.id, None)
    if not names:
        return None
    return Filter(
        passes=lambda candidate: candidate.node.id not in names,
        explain=lambda count: f"an old copy of its volume is on {_format_nodes(count)}",
        tell=lambda candidate: refusals.old_volume(
            format_unmarking(
                names[candidate.node.id], candidate.node, refer_to_node(view, candidate.node)
            )
        ),
    )


def _given_up_copy_filter(view: View, task: Task) -> Filter | None:
    """Keep a task without a home from writing to a copy that a user has given up for another.

    No label marks such a copy as old, so that the user can return to it.
    """
    service = view.service(task.service_id)
    mounts = list_kept_mounts(view.spec_of(task))
    if not (mounts and service) or is_bound(view, service, task.slot):
        return None
    names = {
        node.id: record.name
        for mount in mounts
        for record in view.volumes_named(mount.source)
        for copy in record.copies
        if (node := view.node(copy.node_id)) and record.name not in node.old_copies
        if record.requested_node != node.id
    }
    if not names or view.spec(service).labels.get(STICKY) == "no":
        return None
    return Filter(
        passes=lambda candidate: candidate.node.id not in names,
        explain=lambda count: f"an old copy of its volume is on {_format_nodes(count)}",
        tell=lambda candidate: refusals.given_up_copy(names[candidate.node.id]),
    )


def _old_folder_filter(view: View, task: Task) -> Filter | None:
    """Keep a further replica from the files that a move of the first has left in a folder."""
    node_ids = find_old_folders(view, task)
    if not node_ids:
        return None
    return Filter(
        passes=lambda candidate: candidate.node.id not in node_ids,
        explain=lambda count: f"an old copy of its folder is on {_format_nodes(count)}",
        tell=lambda _candidate: refusals.old_folder(),
    )


def _old_copy_filter(view: View, task: Task) -> Filter | None:
    """Refuse the nodes that have an old copy of the slot's data."""
    node_ids = {node.id for node in old_copies(view, task)}
    if not node_ids:
        return None
    slot = slot_of(view, task)
    restore = advise_restore(view, [slot], None) if is_restorable(view, task) else ""
    return Filter(
        passes=lambda candidate: candidate.node.id not in node_ids,
        explain=lambda count: (
            f"an old copy of the data of replica {task.slot} is on {_format_nodes(count)}"
        ),
        tell=lambda candidate: refusals.old_copy(
            home_label(*slot), candidate.node, restore, refer_to_node(view, candidate.node)
        ),
    )


def _server_filter(view: View, task: Task) -> Filter | None:
    """Keep a second server away from a known database's files."""
    spec = view.bound_spec_of(task)
    if not (spec.mounts and find_database_volumes(spec)):
        return None
    used_node_ids: set[NodeID] = set()
    return Filter(
        passes=lambda candidate: (
            candidate.node.id not in used_node_ids
            and not find_other_server(view, task, candidate.node.id)
        ),
        explain=lambda count: f"another server has its database's files on {_format_nodes(count)}",
        tell=lambda candidate: refusals.second_server(
            name_other_server(view, task, candidate.node.id)
        ),
        on_placed=lambda node: used_node_ids.add(node.id),
    )


def _pool_filter(
    view: View, task: Task, labels: Mapping[str, str], others: list[Filter]
) -> Filter | None:
    """Require a pool on the first home of a mirrored slot, if any node with a pool is eligible.

    A *pool* is the file system in which a node keeps the volumes that are mirrored to another node.
    """
    owner = view.service_named(labels[SHARED_HOME]) if labels.get(SHARED_HOME) else None
    if not (view.spec(owner).labels if owner else labels).get(MIRROR) or homes(view, task):
        return None
    needs = Needs.of(view.spec_of(task))
    counts = own_counts(view, task.service_id)
    nodes = (node for node in view.nodes().values() if node.pool)
    candidates = (candidate(view, node, needs, own=counts[node.id]) for node in nodes)
    if all(first_no(others, pool_node) is not None for pool_node in candidates):
        return None
    return Filter(
        passes=lambda candidate: bool(candidate.node.pool),
        explain=lambda count: f"no pool for its mirror on {_format_nodes(count)}",
        tell=lambda _: refusals.NO_POOL,
    )


def _ready_filter(view: View) -> Filter:
    return Filter(
        passes=lambda candidate: candidate.node.is_ready,
        explain=lambda count: f"{_format_nodes(count)} not available for new tasks",
        tell=lambda candidate: refusals.not_ready(
            candidate.node, refer_to_node(view, candidate.node)
        ),
        is_static=True,
    )


def _feature_filter(spec: ServiceSpec, *, has_image_volumes: bool) -> Filter | None:
    """Keep a task off the nodes of 0.6 if it needs something that they would ignore.

    Swarm has no such filter.
    """
    container = spec.task_template.container_spec
    has_private_secrets = container is not None and PRIVATE_SECRETS_LABEL in container.labels
    if not (has_image_volumes or has_private_secrets):
        return None
    return Filter(
        passes=lambda candidate: candidate.node.feature_level >= LEVEL_0_7,
        explain=lambda count: f"swarmd too old on {_format_nodes(count)}",
        tell=lambda candidate: refusals.too_old(candidate.node),
        is_static=True,
    )


def _encryption_filter(spec: ServiceSpec) -> Filter | None:
    """Reject nodes that cannot encrypt.  Swarm accepts them, and their tasks are unreachable."""
    if not spec.is_encrypted:
        return None
    return Filter(
        passes=lambda candidate: (
            candidate.node.description is not None and bool(candidate.node.description.tunnel_key)
        ),
        explain=lambda count: f"no encryption on {_format_nodes(count)}",
        tell=lambda _: refusals.NO_ENCRYPTION,
        is_static=True,
    )


def _tunnel_port_filter(view: View, spec: ServiceSpec) -> Filter | None:
    """Keep a node's first encrypted network from taking a port that a service claims there."""
    if not spec.is_encrypted:
        return None
    list_port_claims = cache(lambda port: list_claims(view, ("udp", port)))

    def passes(candidate: Candidate) -> bool:
        claims = list_port_claims(find_tunnel_port(candidate.node))
        return not find_claimant(view, claims, candidate.node) or has_tunnel(view, candidate.node)

    return Filter(
        passes=passes,
        explain=lambda count: (
            f"a service publishes the port for encryption on {_format_nodes(count)}"
        ),
        tell=lambda candidate: refusals.claimed_tunnel_port(find_tunnel_port(candidate.node)),
    )


def _address_filter(view: View, network_id: NetworkID) -> Filter | None:
    """Keep the tasks of a full network on the nodes that have their own address in it."""
    network = view.network(network_id) if view.count_nodes_outside(network_id) else None
    if network is None or any(free_addresses(network, view.holders(network_id))):
        return None
    name = network.spec.name
    return Filter(
        passes=lambda candidate: candidate.node.address_in(network_id) is not None,
        explain=lambda count: f"network {name} has no address left for {_format_nodes(count)}",
        tell=lambda _: refusals.no_address(name),
    )


def _grants_filter(spec: ServiceSpec) -> Filter | None:
    """Require that the node allows the devices and privileges that the spec asks for.

    Docker's swarm has no such filter, because its tasks get no devices or privileges.
    """
    options = options_of(spec)
    needed = missing_grants(options, ())
    if not needed:
        return None
    return Filter(
        passes=lambda candidate: not missing_grants(options, candidate.node.grants),
        explain=lambda count: f"{', '.join(needed)} not allowed on {_format_nodes(count)}",
        tell=lambda candidate: refusals.not_allowed(missing_grants(options, candidate.node.grants)),
        is_static=True,
    )


def _resource_filter(spec: ServiceSpec) -> Filter | None:
    reserved = reservations(spec)
    if not (reserved.nano_cpus or reserved.memory_bytes or reserved.generic_resources):
        return None

    def passes(candidate: Candidate) -> bool:
        if candidate.node.description is None:
            return False
        capacity = candidate.node.description.resources
        return (
            can_claim(reserved.generic_resources, candidate.free_generic)
            and candidate.usage.nano_cpus + reserved.nano_cpus <= capacity.nano_cpus
            and candidate.usage.memory_bytes + reserved.memory_bytes <= capacity.memory_bytes
        )

    return Filter(
        passes=passes,
        explain=lambda count: f"insufficient resources on {_format_nodes(count)}",
        tell=lambda candidate: refusals.no_room(
            reserved, candidate.node, candidate.usage, candidate.free_generic
        ),
    )


def _plugin_filter(spec: ServiceSpec) -> Filter | None:
    needed = list_needed_plugins(spec)
    if not needed:
        return None

    return Filter(
        passes=lambda candidate: has_plugins(candidate.node, needed),
        explain=lambda count: f"missing plugin on {_format_nodes(count)}",
        tell=lambda _: refusals.no_plugin(needed),
        is_static=True,
    )


def _constraint_filter(view: View, spec: ServiceSpec) -> Filter | None:
    expressions = spec.constraints
    if excess := placement_excess(expressions, spread_keys(spec)):
        return Filter(
            passes=lambda _: False, explain=lambda _: excess, tell=lambda _: refusals.excess(excess)
        )
    if not expressions:
        return None
    return Filter(
        passes=lambda candidate: matches(expressions, candidate.node),
        explain=lambda count: f"scheduling constraints not satisfied on {_format_nodes(count)}",
        tell=lambda candidate: refusals.constraints(
            expressions, candidate.node, refer_to_node(view, candidate.node)
        ),
        is_static=True,
    )


def _platform_filter(spec: ServiceSpec) -> Filter | None:
    platforms = (spec.task_template.placement or Placement()).platforms
    if not platforms:
        return None
    fits = cache(lambda actual: any(matches_platform(supported, actual) for supported in platforms))
    return Filter(
        passes=lambda candidate: (
            candidate.node.description is not None and fits(candidate.node.description.platform)
        ),
        explain=lambda count: f"unsupported platform on {_format_nodes(count)}",
        tell=lambda candidate: refusals.platform(platforms, candidate.node),
        is_static=True,
    )


def _host_port_filter(spec: ServiceSpec) -> Filter | None:
    needed_ports = host_ports(spec)
    if not needed_ports:
        return None
    return Filter(
        passes=lambda candidate: needed_ports.isdisjoint(candidate.host_ports),
        explain=lambda count: f"host-mode port already in use on {_format_nodes(count)}",
        tell=lambda candidate: refusals.ports(needed_ports & candidate.host_ports),
    )


def _max_replicas_filter(view: View, task: Task, *, brings_data: bool) -> Filter | None:
    """Keep to the limit of replicas on each node, but never keep a slot from its own home."""
    limit = (view.spec_of(task).task_template.placement or Placement()).max_replicas
    service = view.service(task.service_id)
    if not limit or service is None:
        return None
    is_homed = has_own_home(view, service, task.slot)

    def count(candidate: Candidate) -> int:
        homed = list_homed_slots(view, service, candidate.node) if is_homed else []
        if task.slot in homed:
            return sum(
                (other.service_id, other.slot) == (service.id, task.slot) and other.is_active
                for other in view.tasks_on(candidate.node.id).values()
                if other.id != task.id
            )
        # A slot that has just moved here has no task on this node yet.
        return max(candidate.own, len(homed)) if brings_data else candidate.own

    return Filter(
        passes=lambda candidate: count(candidate) < limit,
        explain=lambda _: "max replicas per node limit exceed",
        tell=lambda candidate: refusals.enough(limit, count(candidate)),
    )


def _taints_filter(labels: Mapping[str, str]) -> Filter:
    return Filter(
        passes=lambda candidate: not untolerated(candidate.node.spec.labels, labels),
        explain=lambda count: f"untolerated taint on {_format_nodes(count)}",
        tell=lambda candidate: refusals.tainted(untolerated(candidate.node.spec.labels, labels)),
        is_static=True,
    )


def _nominee_filter(view: View, task: Task) -> Filter | None:
    """Keep room for other services' nominees, unless the task's priority is higher.

    A node's nominees are waiting tasks with a priority, for which room is being made there.
    """
    spec = view.spec_of(task)
    room_filters = list(filter(None, (_resource_filter(spec), _host_port_filter(spec))))
    if not room_filters:
        return None
    min_priority = max(1, priority_of(view, task.service_id))

    def rivals(node: Node) -> list[ServiceSpec]:
        return [
            view.spec_of(other)
            for other in map(view.task, node.nominees)
            if other and other.is_active and not other.takes_room
            if other.service_id != task.service_id
            and priority_of(view, other.service_id) >= min_priority
        ]

    def passes(candidate: Candidate) -> bool:
        specs = rivals(candidate.node) if candidate.node.nominees else ()
        if not specs:
            return True
        with_rivals = reduce(with_task, specs, candidate)
        return first_no(room_filters, with_rivals) is None

    return Filter(
        passes=passes,
        explain=lambda count: f"room held for a service with priority on {_format_nodes(count)}",
        tell=lambda candidate: refusals.held([rival.name for rival in rivals(candidate.node)]),
    )


def _topology_filter(view: View, task: Task, term: Term, labels: Mapping[str, str]) -> Filter:
    ready = (node for node in view.nodes().values() if node.is_ready)
    tolerated = (node for node in ready if not untolerated(node.spec.labels, labels))
    tally = Tally(view, task, term, tolerated)
    return Filter(
        passes=lambda candidate: tally.allows(candidate.node),
        explain=lambda count: f"{term} not satisfied on {_format_nodes(count)}",
        tell=lambda candidate: refusals.topology(term, candidate.node, tally.count(candidate.node)),
        on_placed=tally.add,
        grouping=tally if term.operator == "GROUP_BY" else None,
    )
