"""Read access to the replicated records, for the leader's control loop and the API's handlers.

Views are copy-on-write: `Tables` copies a shared table before it writes to it.  Task tables have
two levels (service → tasks, node → tasks), so a write copies the outer mapping and one inner one.
Large outer mappings are not copied whole (`lib/layered.py`).

Some records are about where data is.  A *slot* is one replica of a service.  Its *home* is the node
with its data, and its *home label*, such as `swarmd.home.db.1`, serves as its id.  A *kept volume*
is a named local volume that a slot with a home writes to.
"""

from collections import OrderedDict
from collections.abc import Callable, Collection, Iterator, Mapping, MutableMapping
from itertools import compress, filterfalse, islice
from operator import attrgetter
from typing import NamedTuple, cast

from msgspec.structs import replace

from swarmd.model.cluster import Cluster
from swarmd.model.deployment.stack import Expiry, SavedPlan, StackObject, StackRevision
from swarmd.model.ids import (
    ConfigID,
    NetworkID,
    NodeID,
    RequestID,
    SecretID,
    ServiceID,
    TaskID,
    Version,
)
from swarmd.model.login import Login
from swarmd.model.network import Network
from swarmd.model.networking.standalone import StandaloneContainer
from swarmd.model.node import Node
from swarmd.model.payload import Config, Payload, Secret
from swarmd.model.receiver import Receiver
from swarmd.model.routing.certificate import Certificate
from swarmd.model.scheduling.autoscale import scaled
from swarmd.model.service import Service, StoredSpec
from swarmd.model.spec import Replicated, ServiceMode, ServiceSpec
from swarmd.model.storage.binding import Binding, bind_spec
from swarmd.model.storage.failover import Failover
from swarmd.model.storage.handover import Handover
from swarmd.model.storage.loss import Loss
from swarmd.model.storage.mirror import Mirror
from swarmd.model.storage.operation import Operation
from swarmd.model.storage.slot_volumes import SlotVolumes
from swarmd.model.storage.volume_record import VolumeRecord
from swarmd.model.task import Task
from swarmd.ports import Timestamp
from swarmd.store.history import NO_OBJECT_HISTORY, NO_TASK_HISTORY
from swarmd.store.usage import UNUSED, NodeUsage

#: A version of a service's spec.
SpecKey = tuple[ServiceID, Version]
#: A protocol and a published port.
PortKey = tuple[str, int]

NO_TASKS: Mapping[TaskID, Task] = {}
#: The index of names also has the ingress network under this key, whatever it is called.
INGRESS_KEY = ("ingress", "")


def name_of(payload: Payload) -> tuple[str, str]:
    """Return the key of a secret or config in the name index: (kind, lower-case name)."""
    kind = "secret" if isinstance(payload, Secret) else "config"
    return kind, payload.spec.name.lower()


class Contact(NamedTuple):
    """The leader's contact with the nodes, which tells whether stored task statuses are reliable."""

    #: the cluster time at which the leader began to lead; before that, the whole swarm may have
    #: been off
    since: Timestamp = 0
    #: whether a node may have lost its tasks without having reported that yet
    is_silent: Callable[[NodeID], bool] = lambda _: False


class View:
    """An immutable view of the cluster at one index of the log."""

    def __init__(self) -> None:
        #: the index of the last entry applied
        self.index = Version(0)
        #: the cluster time of that entry
        self.time: Timestamp = 0
        self.cluster: Cluster | None = None
        #: the events of tasks
        self.task_history = NO_TASK_HISTORY
        #: the events of all other objects
        self.object_history = NO_OBJECT_HISTORY
        #: which nodes the leader has heard from; set only in the control loop, and never stored
        self.contact = Contact()
        self._nodes: dict[NodeID, Node] = {}
        self._services: MutableMapping[ServiceID, Service] = {}
        self._networks: MutableMapping[NetworkID, Network] = {}
        self._secrets: dict[SecretID, Secret] = {}
        self._configs: dict[ConfigID, Config] = {}
        self._containers: MutableMapping[TaskID, StandaloneContainer] = {}
        #: (kind, lower-cased name) → revisions of a secret or config
        self._revisions: dict[tuple[str, str], dict[str, Payload]] = {}
        #: secret, config or network → versions of specs that name it
        self._users: MutableMapping[str, dict[SpecKey, None]] = {}
        #: stack → id → record
        self._stacks: MutableMapping[str, dict[str, StackRevision]] = {}
        self._stack_objects: dict[str, dict[str, StackObject]] = {}
        self._plans: dict[str, SavedPlan] = {}
        self._certificates: dict[str, Certificate] = {}
        self._logins: dict[str, Login] = {}
        self._receivers: dict[str, Receiver] = {}
        self._operations: MutableMapping[str, Operation] = {}
        self._open_operations: MutableMapping[str, Operation] = {}
        self._expiries: MutableMapping[str, Expiry] = {}
        self._handovers: MutableMapping[str, Handover] = {}
        self._losses: MutableMapping[str, Loss] = {}
        self._slot_volumes: MutableMapping[str, SlotVolumes] = {}
        self._bindings: MutableMapping[str, Binding] = {}
        #: folder of a host → the bindings that have it
        self._folder_writers: MutableMapping[str, dict[str, None]] = {}
        #: name of a volume, or folder of a host → services that mount it
        self._mounters: MutableMapping[str, dict[ServiceID, None]] = {}
        self._sources_of: MutableMapping[ServiceID, set[str]] = {}
        self._failovers: MutableMapping[str, Failover] = {}
        self._mirrors: MutableMapping[str, Mirror] = {}
        self._volumes: MutableMapping[str, VolumeRecord] = {}
        #: ("name", "node" or "home", and its value) → the volumes that have it
        self._volume_index: MutableMapping[tuple[str, str], dict[str, None]] = {}
        #: service → version → spec
        self._specs: MutableMapping[ServiceID, dict[Version, StoredSpec]] = {}
        #: service → id → task: the table of tasks
        self._tasks: MutableMapping[ServiceID, dict[TaskID, Task]] = {}
        #: node → id → task: the index of the tasks that have a node
        self._by_node: MutableMapping[NodeID, dict[TaskID, Task]] = {}
        self._service_of: MutableMapping[TaskID, ServiceID] = {}
        #: the usage of every node, in their order, and of removed nodes that still have tasks
        self._usage: MutableMapping[NodeID, NodeUsage] = {}
        #: mark → nodes that have it (`store.marks`)
        self._marked: MutableMapping[str, dict[NodeID, None]] = {}
        #: network, even a removed one → nodes that have an address in it
        self._attached: MutableMapping[NetworkID, dict[NodeID, None]] = {}
        #: network → address → id of the task, service, node or standalone container that holds it
        self._holders: MutableMapping[NetworkID, dict[str, str]] = {}
        #: (kind, lower-cased name) → id
        self._names: MutableMapping[tuple[str, str], str] = {}
        #: (protocol, port) → services that publish it, or ask to
        self._publishers: MutableMapping[PortKey, dict[ServiceID, None]] = {}
        self._ports_of: MutableMapping[ServiceID, set[PortKey]] = {}
        #: stack → services with its label
        self._in_stack: MutableMapping[str, dict[ServiceID, None]] = {}
        #: the owner of a shared home → services that share it
        self._sharers: MutableMapping[str, dict[ServiceID, None]] = {}
        #: service → its keys in `_in_stack` and `_sharers`
        self._groups_of: MutableMapping[ServiceID, tuple[str, str]] = {}
        #: answered request → index of its entry, oldest first.  It is never copied, because newer
        #: answers do no harm in an older view
        self._results: OrderedDict[RequestID, Version] = OrderedDict()
        #: service → what was derived from its tasks, until one of them is written
        self._derived: dict[ServiceID, object] = {}

    # ---- nodes, services, networks

    def node(self, node_id: str) -> Node | None:
        """Return the node with this id, or None."""
        return self._nodes.get(NodeID(node_id))

    def nodes(self) -> Mapping[NodeID, Node]:
        """Return all nodes, in the order in which they joined."""
        return self._nodes

    def nodes_marked(self, mark: str) -> Iterator[Node]:
        """Return the nodes with one of `store.marks`, in order."""
        return self._nodes_in_order(self._marked.get(mark, {}))

    def nodes_outside(self, network_id: NetworkID) -> Iterator[Node]:
        """Return the nodes that have no address in a network, in order."""
        # This runs over all nodes, so it uses iterators that loop in C, and stops at the last match.
        inside = self._attached.get(network_id, {})
        outside = filterfalse(inside.__contains__, self._nodes)
        outside_count = len(self._nodes) - len(inside)
        return map(self._nodes.__getitem__, islice(outside, outside_count))

    def count_nodes_outside(self, network_id: NetworkID) -> int:
        """Return how many nodes have no address in a network."""
        return len(self._nodes) - len(self._attached.get(network_id, ()))

    def nodes_in_removed_networks(self) -> Iterator[Node]:
        """Yield the nodes that have an address in a removed network, once for each such network."""
        for network_id in sorted(filterfalse(self._networks.__contains__, self._attached)):
            yield from self._nodes_in_order(self._attached[network_id])

    def nodes_by_tasks(self) -> Iterator[Node]:
        """Yield all nodes, those with the fewest active tasks first, and otherwise in order.

        The nodes are not sorted, so the first few cost only a scan of the counts.
        """
        counts = list(map(attrgetter("active"), self._usage.values()))
        for count in sorted(set(counts)):
            # These iterators loop in C.  `_usage` also has removed nodes, which are filtered out.
            ids_with_count = compress(self._usage, map(count.__eq__, counts))
            existing_ids = filter(self._nodes.__contains__, ids_with_count)
            yield from map(self._nodes.__getitem__, existing_ids)

    def _nodes_in_order(self, ids: Mapping[NodeID, None]) -> Iterator[Node]:
        """Return the nodes with these ids, in the order in which they joined."""
        # A single id needs no ordering.  Otherwise scan the nodes, and stop at the last match.
        candidates = self._nodes if len(ids) > 1 else ids
        ordered_ids = islice(filter(ids.__contains__, candidates), len(ids))
        return map(self._nodes.__getitem__, ordered_ids)

    def service(self, service_id: str) -> Service | None:
        """Return the service with this id, or None."""
        return self._services.get(ServiceID(service_id))

    def services(self) -> Mapping[ServiceID, Service]:
        """Return all services, in the order in which they were created."""
        return self._services

    def network(self, network_id: str) -> Network | None:
        """Return the network with this id, or None."""
        return self._networks.get(NetworkID(network_id))

    def networks(self) -> Mapping[NetworkID, Network]:
        """Return all cluster networks, in the order in which they were created."""
        return self._networks

    def ingress(self) -> Network | None:
        """Return the ingress network, of which a swarm has one at most."""
        return self.network(self._names.get(INGRESS_KEY, ""))

    def services_attached(self, network_id: str) -> list[Service]:
        """Return the services that may be in a network: all for ingress, or else those that name it.

        A spec that is not current counts too.
        """
        if network_id == self._names.get(INGRESS_KEY):
            return list(self._services.values())
        service_ids = sorted({service_id for service_id, _ in self.users(network_id)})
        return list(filter(None, map(self.service, service_ids)))

    def id_by_name(self, kind: str, name: str) -> str | None:
        """Return the id of the object of this kind and name, ignoring case, or None."""
        return self._names.get((kind, name.lower()))

    def service_named(self, name: str) -> Service | None:
        """Return the service with exactly this name, ignoring case."""
        return self.service(self.id_by_name("service", name) or "")

    def publishers(self) -> Mapping[PortKey, Mapping[ServiceID, None]]:
        """Return the services by the ports that they were allocated, or that their specs ask for."""
        return self._publishers

    # ---- secrets and configs

    def secret(self, secret_id: str) -> Secret | None:
        """Return the secret revision with this id, whether or not it is the newest, or None."""
        return self._secrets.get(SecretID(secret_id))

    def secrets(self) -> Mapping[SecretID, Secret]:
        """Return all revisions of all secrets."""
        return self._secrets

    def config(self, config_id: str) -> Config | None:
        """Return the config revision with this id, whether or not it is the newest, or None."""
        return self._configs.get(ConfigID(config_id))

    def configs(self) -> Mapping[ConfigID, Config]:
        """Return all revisions of all configs."""
        return self._configs

    def revisions(self, payload: Payload) -> Mapping[str, Payload]:
        """Return all revisions under the name of a secret or config, by id."""
        return self._revisions.get(name_of(payload), {})

    def newest(self, payload: Payload) -> Payload:
        """Return the newest revision with the same name as this secret or config."""
        name = name_of(payload)
        return self._revisions[name][self._names[name]]

    def users(self, used_id: str) -> Mapping[SpecKey, None]:
        """Return the spec versions, current or not, that refer to a secret, config or network."""
        return self._users.get(used_id, {})

    # ---- stacks

    def stacks(self) -> Mapping[str, Mapping[str, StackRevision]]:
        """Return each stack's revisions by id, oldest first."""
        return self._stacks

    def services_in(self, stack: str) -> list[Service]:
        """Return the services that carry a stack's label."""
        return [self._services[service_id] for service_id in self._in_stack.get(stack, ())]

    def stacks_with_services(self) -> Collection[str]:
        """Return the stacks whose label a service carries."""
        return self._in_stack.keys()

    def stack_objects(self, stack: str) -> Mapping[str, StackObject]:
        """Return the object versions in all revisions of a stack, by id."""
        return self._stack_objects.get(stack, {})

    def handovers(self) -> Mapping[str, Handover]:
        """Return the latest take-over or hand-back of each stack."""
        return self._handovers

    def expiries(self) -> Mapping[str, Expiry]:
        """Return the TTLs of stacks, by stack."""
        return self._expiries

    def plans(self) -> Mapping[str, SavedPlan]:
        """Return the saved plans by id, oldest first."""
        return self._plans

    # ---- routes

    def certificates(self) -> Mapping[str, Certificate]:
        """Return the certificates from ACME, and the account, by id."""
        return self._certificates

    # ---- registries

    def logins(self) -> Mapping[str, Login]:
        """Return the swarm's logins, by id."""
        return self._logins

    # ---- notifications

    def receivers(self) -> Mapping[str, Receiver]:
        """Return the receivers of notifications, by id."""
        return self._receivers

    # ---- operations on volumes

    def operations(self) -> Mapping[str, Operation]:
        """Return the latest operation of each kind and slot, by id."""
        return self._operations

    def open_operations(self) -> Mapping[str, Operation]:
        """Return the operations that have not ended, by id."""
        return self._open_operations

    def losses(self) -> Mapping[str, Loss]:
        """Return the slots that have lost their homes, by home label."""
        return self._losses

    def slot_volumes(self) -> Mapping[str, SlotVolumes]:
        """Return the records of which node has the volumes of each slot without a home.

        The key is the home label that the slot would have.
        """
        return self._slot_volumes

    def bindings(self) -> Mapping[str, Binding]:
        """Return how services are bound to their data, by their names.  Removed ones may be there."""
        return self._bindings

    def binding_of(self, service: Service) -> Binding | None:
        """Return the binding of this very service, and not one that a namesake has left."""
        binding = self._bindings.get(service.name)
        return (
            binding
            if binding and binding.service_id == service.id and not binding.removed_at
            else None
        )

    def folder_writers(self, folder: str) -> list[Binding]:
        """Return the bindings of the services that have written to this folder of their node."""
        return [self._bindings[name] for name in sorted(self._folder_writers.get(folder, ()))]

    def mounters(self, source: str) -> list[Service]:
        """Return the services that mount this volume or folder, sorted by name."""
        services = (self._services[service_id] for service_id in self._mounters.get(source, ()))
        return sorted(services, key=attrgetter("name"))

    def failovers(self) -> Mapping[str, Failover]:
        """Return the records of fail-overs, by home label.

        A slot has one if it asks for a fail-over, or has left writes behind in one.
        """
        return self._failovers

    def mirrors(self) -> Mapping[str, Mirror]:
        """Return the slots that a second node copies, by home label."""
        return self._mirrors

    def sharers(self, owner: str) -> list[Service]:
        """Return the services that share the home of `owner`, sorted by name."""
        services = (self._services[service_id] for service_id in self._sharers.get(owner, ()))
        return sorted(services, key=attrgetter("name"))

    def volumes(self) -> Mapping[str, VolumeRecord]:
        """Return the kept volumes, by id."""
        return self._volumes

    def volumes_named(self, name: str) -> list[VolumeRecord]:
        """Return the kept volumes of this name."""
        return self._list_volumes("name", name)

    def volumes_on(self, node_id: str) -> list[VolumeRecord]:
        """Return the kept volumes of which the node has a copy."""
        return self._list_volumes("node", node_id)

    def volumes_of_home(self, label: str) -> list[VolumeRecord]:
        """Return the kept volumes that the slot with this home label has used."""
        return self._list_volumes("home", label)

    def _list_volumes(self, field: str, value: str) -> list[VolumeRecord]:
        ids = self._volume_index.get((field, value), ())
        return [self._volumes[identity] for identity in sorted(ids)]

    # ---- specs

    def stored_spec(self, service_id: ServiceID, version: Version) -> StoredSpec | None:
        """Return one version of a service's spec, or None."""
        return self._specs.get(service_id, {}).get(version)

    def specs_of(self, service_id: ServiceID) -> Mapping[Version, StoredSpec]:
        """Return the versions of a service's spec that something still refers to."""
        return self._specs.get(service_id, {})

    def all_specs(self) -> Iterator[StoredSpec]:
        """Yield every version of every spec."""
        for versions in self._specs.values():
            yield from versions.values()

    def current(self, service: Service) -> StoredSpec:
        """Return the service's current version."""
        return self._specs[service.id][service.spec_version]

    def spec(self, service: Service) -> ServiceSpec:
        """Return the service's current spec."""
        return self._specs[service.id][service.spec_version].spec

    def scaled_spec(self, service: Service) -> ServiceSpec:
        """Return the current spec with the number of replicas that should run now.

        That is the autoscaler's number if the service has one, and 0 if the service is stopped.
        """
        spec = self.spec(service)
        if service.is_stopped and spec.mode.replicated:
            return replace(spec, mode=ServiceMode(replicated=Replicated(replicas=0)))
        return scaled(service, spec)

    def spec_of(self, task: Task) -> ServiceSpec:
        """Return the spec that a task was made from."""
        return self._specs[task.service_id][task.spec_version].spec

    def bound_spec(self, service: Service) -> ServiceSpec:
        """Return the current spec as the rules of data see it.  It is never stored or shown."""
        spec = self._specs[service.id][service.spec_version].spec
        if service.name in self._bindings and (binding := self.binding_of(service)):
            return bind_spec(spec, binding)
        return spec

    def bound_spec_of(self, task: Task) -> ServiceSpec:
        """Return the spec that a task was made from, as the rules of data see it."""
        spec = self._specs[task.service_id][task.spec_version].spec
        binding = self._bindings.get(spec.name)
        if binding and binding.service_id == task.service_id and binding.binds(task.slot):
            return bind_spec(spec, binding)
        return spec

    # ---- tasks

    def task(self, task_id: str) -> Task | None:
        """Return the task with this id, or None."""
        service_id = self._service_of.get(TaskID(task_id))
        return None if service_id is None else self._tasks[service_id].get(TaskID(task_id))

    def tasks_of(self, service_id: str) -> Mapping[TaskID, Task]:
        """Return a service's tasks, even if the service was removed."""
        return self._tasks.get(ServiceID(service_id), NO_TASKS)

    def tasks_on(self, node_id: str) -> Mapping[TaskID, Task]:
        """Return a node's tasks."""
        return self._by_node.get(NodeID(node_id), NO_TASKS)

    def tasks(self) -> Iterator[Task]:
        """Yield all tasks, service by service."""
        for tasks in self._tasks.values():
            yield from tasks.values()

    def services_with_tasks(self) -> Mapping[ServiceID, Mapping[TaskID, Task]]:
        """Return the tasks by service id, removed services included."""
        return self._tasks

    def derived[T](self, service_id: ServiceID, make: Callable[[], T]) -> T:
        """Return the result of `make`, cached until one of the service's tasks is written.

        There is one cached value per service: the first caller's.
        """
        if service_id not in self._derived:
            self._derived[service_id] = make()
        return cast("T", self._derived[service_id])

    def task_ids(self, prefix: str) -> list[TaskID]:
        """Return the task ids that begin with `prefix`."""
        return [task_id for task_id in self._service_of if task_id.startswith(prefix)]

    def usage(self, node_id: NodeID) -> NodeUsage:
        """Return the number of active tasks on a node, and the resources reserved there."""
        return self._usage.get(node_id, UNUSED)

    def holders(self, network_id: NetworkID) -> Mapping[str, str]:
        """Map each address to the id of the task, service, node or container that holds it."""
        return self._holders.get(network_id, {})

    # ---- standalone containers

    def container(self, container_id: str) -> StandaloneContainer | None:
        """Return the standalone container with this swarmd id (not the engine's id), or None."""
        return self._containers.get(TaskID(container_id))

    def containers(self) -> Mapping[TaskID, StandaloneContainer]:
        """Return all standalone containers that were reported to a manager."""
        return self._containers

    # ---- requests

    def answered(self, request_id: RequestID) -> Version | None:
        """Return the index at which a request was carried out, or None if that is not remembered."""
        return self._results.get(request_id)

    def results(self) -> Mapping[RequestID, Version]:
        """Return the recently answered requests and the indexes of their entries, oldest first."""
        return self._results

    def shown_to[V: View](self, other: V) -> V:
        """Share all tables with `other`, without copying, and return it."""
        other.__dict__ = vars(self) | {"_derived": {}}
        self._mark_shared()
        other._mark_shared()  # noqa: SLF001 - a view, too
        return other

    def _mark_shared(self) -> None:
        """Note that another view has the same tables.  Only a writable view needs to know."""
