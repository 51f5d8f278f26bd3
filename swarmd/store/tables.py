"""The replicated records as they are written.

`Tables` is the committed state (`Store`), or a fork of a view on which a plan is tried (`Sequencer`,
`control`).
"""

from collections.abc import MutableMapping
from typing import TypeVar

import msgspec

from swarmd.lib.layered import fork
from swarmd.model.certificate import Certificate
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
from swarmd.model.names import NAMESPACE_LABEL
from swarmd.model.network import Network
from swarmd.model.networking.standalone import StandaloneContainer
from swarmd.model.node import Node
from swarmd.model.payload import Config, Payload, Secret, payload_ids
from swarmd.model.receiver import Receiver
from swarmd.model.service import Service, StoredSpec
from swarmd.model.stack import SavedPlan, StackObject, StackRevision, stack_in
from swarmd.model.storage.failover import Failover
from swarmd.model.storage.loss import Loss
from swarmd.model.storage.mirror import Mirror
from swarmd.model.storage.operation import Operation
from swarmd.model.task import Task
from swarmd.store.marks import marks_of
from swarmd.store.stacks import with_content
from swarmd.store.usage import UNUSED, NodeUsage, reservations
from swarmd.store.view import NO_TASKS, PortKey, View, name_of

K = TypeVar("K")
V = TypeVar("V")
B = TypeVar("B")
_Key = TypeVar("_Key", bound=str | PortKey)
_V = TypeVar("_V", bound=View)

#: Answered requests that are remembered: a retry within so many writes gets the first answer.
RESULTS_KEPT = 10_000
#: A layer keeps deleted records in memory, and these can hold secrets.  The scheduler reads the
#: last one for every task, which a layer would slow down.
_COPIED_WHOLE = frozenset(
    (
        *("_secrets", "_configs", "_revisions", "_plans", "_certificates", "_stack_objects"),
        *("_logins", "_receivers", "_nodes"),
    )
)


class Tables(View):
    """A view that can be written.  Versions and times are stamped by `store.apply`, not here."""

    def __init__(self, *, is_fork: bool = False) -> None:
        super().__init__()
        #: attributes that somebody else sees as well: tables among them are copied before a change
        self._shared = set(vars(self)) if is_fork else set[str]()
        #: inner mappings of the others, made since somebody else saw them: they may be changed in place
        self._own: set[tuple[int, object]] = set()

    @classmethod
    def of(cls, view: View) -> "Tables":
        """A writable fork of `view`."""
        return view.shown_to(cls(is_fork=True))

    def view(self) -> View:
        """An immutable view of the current content; later writes do not show in it."""
        return self.shown_to(View())

    def shown_to(self, other: _V) -> _V:
        """Share all tables with `other`, copy-on-write."""
        self._own.clear()
        self._shared.update(vars(self))
        return super().shown_to(other)

    def _take(self, *names: str) -> None:
        """These tables are about to be changed."""
        for name in names:
            if name in self._shared:
                table = getattr(self, name)
                setattr(self, name, table.copy() if name in _COPIED_WHOLE else fork(table))
                self._shared.discard(name)

    def _inner(self, table: MutableMapping[K, dict[B, V]], key: K) -> dict[B, V]:
        """The inner mapping of `key`, changeable."""
        mark = (id(table), key)
        if mark not in self._own:
            table[key] = table.get(key, {}).copy()
            self._own.add(mark)
        return table[key]

    # ---- writing

    def put_node(self, node: Node) -> None:
        """Add or replace."""
        old = self._nodes.get(node.id)
        self._index_node(node.id, old, node)
        self._take("_nodes")
        self._nodes[node.id] = node
        if old is None:
            self._take("_usage")
            self._usage[node.id] = self._usage.pop(node.id, UNUSED)

    def put_service(self, service: Service) -> None:
        """Add or replace a service; its spec must already be stored."""
        assert service.spec_version in self._specs[service.id], service.id
        self._free_service(service.id)
        self._publish(service.id, self._ports(service))
        self._set_stack(service.id, self.spec(service).labels.get(NAMESPACE_LABEL, ""))
        self._take("_services")
        self._services[service.id] = service
        for vip in service.virtual_ips:
            self._hold(vip.network_id, (vip.address,), service.id)
        self._call("service", service.name, service.id)

    def put_network(self, network: Network) -> None:
        """Add or replace."""
        self._take("_networks")
        self._networks[network.id] = network
        self._call("network", network.spec.name, network.id)

    def put_secret(self, secret: Secret) -> None:
        """Add or replace a secret; the stored key is kept if the leader's record lacks it."""
        old = self._secrets.get(secret.id)
        if old is not None and not secret.key:
            secret = msgspec.structs.replace(secret, key=old.key)
        self._take("_secrets")
        self._secrets[secret.id] = secret
        self._put_revision(secret)

    def put_config(self, config: Config) -> None:
        """Add or replace."""
        self._take("_configs")
        self._configs[config.id] = config
        self._put_revision(config)

    def _put_revision(self, payload: Payload) -> None:
        name = name_of(payload)
        self._take("_revisions")
        self._inner(self._revisions, name)[payload.id] = payload
        self._lead(name)

    def _lead(self, name: tuple[str, str]) -> None:
        """A name leads to its newest revision."""
        revisions = self._revisions.get(name)
        if revisions is None:
            self._take("_names")
            self._names.pop(name, None)
        else:
            self._call(*name, max(revisions.values(), key=lambda one: one.revision).id)

    def put_spec(self, stored: StoredSpec) -> None:
        """Add a version of a service's spec."""
        self._take("_specs")
        self._inner(self._specs, stored.service_id)[stored.version] = stored
        for payload_id in payload_ids(stored.spec):
            self._take("_users")
            self._inner(self._users, payload_id)[stored.service_id, stored.version] = None

    def put_task(self, task: Task) -> None:
        """Add or replace."""
        self._derived.pop(task.service_id, None)
        old = self._tasks.get(task.service_id, NO_TASKS).get(task.id)
        self._take("_tasks", "_by_node")
        self._inner(self._tasks, task.service_id)[task.id] = task
        if old is None:
            self._take("_service_of")
            self._service_of[task.id] = task.service_id
        else:
            self._count(old, -1)
            self._free_task(old)
        if task.holds_resources:
            for attachment in task.held:
                self._hold(attachment.network_id, attachment.addresses, task.id)
        if task.node_id:
            self._inner(self._by_node, task.node_id)[task.id] = task
            self._count(task, 1)

    def delete_node(self, node_id: NodeID, *, is_replaced: bool = False) -> None:
        """Delete a node but not its tasks.  If it `is_replaced`, that is left to `put_node`."""
        if is_replaced:
            return
        self._take("_nodes")
        self._index_node(node_id, self._nodes.pop(node_id, None), None)
        self._set_usage(node_id, self.usage(node_id))

    def delete_service(self, service_id: ServiceID) -> None:
        """Delete a service but not its specs and tasks."""
        self._free_service(service_id)
        self._publish(service_id, set())
        self._set_stack(service_id, "")
        self._take("_services", "_names")
        service = self._services.pop(service_id, None)
        if service is not None:
            self._names.pop(("service", service.name.lower()), None)

    def delete_network(self, network_id: NetworkID) -> None:
        """Delete a network that nothing refers to any more."""
        self._take("_networks", "_holders", "_names")
        network = self._networks.pop(network_id, None)
        self._holders.pop(network_id, None)
        self._own.discard((id(self._holders), network_id))
        if network is not None:
            self._names.pop(("network", network.spec.name.lower()), None)

    def delete_secret(self, secret_id: SecretID) -> None:
        """Delete one revision of a secret."""
        self._take("_secrets")
        self._delete_revision(self._secrets.pop(secret_id, None))

    def delete_config(self, config_id: ConfigID) -> None:
        """Delete one revision of a config."""
        self._take("_configs")
        self._delete_revision(self._configs.pop(config_id, None))

    def _delete_revision(self, payload: Payload | None) -> None:
        if payload is not None:
            name = name_of(payload)
            self._take("_revisions")
            self._remove(self._revisions, name, payload.id)
            self._lead(name)

    def delete_spec(self, service_id: ServiceID, version: Version) -> None:
        """Delete a spec version that nothing refers to any more."""
        stored = self.stored_spec(service_id, version)
        if stored is not None:
            self._take("_specs")
            for payload_id in payload_ids(stored.spec):
                self._take("_users")
                self._remove(self._users, payload_id, (service_id, version))
            versions = self._inner(self._specs, service_id)
            del versions[version]
            if not versions:
                self._drop(self._specs, service_id)

    def delete_task(self, task_id: TaskID) -> None:
        """Delete a task from every index."""
        task = self.task(task_id)
        if task is None:
            return
        self._derived.pop(task.service_id, None)
        self._free_task(task)
        self._take("_tasks", "_service_of", "_by_node")
        self._remove(self._tasks, task.service_id, task_id)
        del self._service_of[task_id]
        if task.node_id:
            self._count(task, -1)
            self._remove(self._by_node, task.node_id, task_id)

    def put_stack_revision(self, revision: StackRevision) -> None:
        """Add or replace."""
        self._take("_stacks")
        self._inner(self._stacks, revision.stack)[revision.id] = revision

    def delete_stack_revision(self, identity: str) -> None:
        """Delete a revision but not its object versions."""
        self._take("_stacks")
        self._remove(self._stacks, stack_in(identity), identity)

    def put_stack_object(self, version: StackObject) -> None:
        """Add or replace an object version; a reference gets the object's current content."""
        self._take("_stack_objects")
        self._inner(self._stack_objects, version.stack)[version.id] = with_content(self, version)

    def delete_stack_object(self, identity: str) -> None:
        """Delete an object version that no revision needs."""
        self._take("_stack_objects")
        self._remove(self._stack_objects, stack_in(identity), identity)

    def put_plan(self, plan: SavedPlan) -> None:
        """Add a saved plan."""
        self._take("_plans")
        self._plans[plan.id] = plan

    def delete_plan(self, identity: str) -> None:
        """Delete a saved plan."""
        self._take("_plans")
        self._plans.pop(identity, None)

    def put_certificate(self, certificate: Certificate) -> None:
        """Add or replace."""
        self._take("_certificates")
        self._certificates[certificate.id] = certificate

    def delete_certificate(self, identity: str) -> None:
        """Delete a certificate."""
        self._take("_certificates")
        self._certificates.pop(identity, None)

    def put_login(self, login: Login) -> None:
        """Add or replace."""
        self._take("_logins")
        self._logins[login.id] = login

    def delete_login(self, identity: str) -> None:
        """Delete a login."""
        self._take("_logins")
        self._logins.pop(identity, None)

    def put_receiver(self, receiver: Receiver) -> None:
        """Add or replace."""
        self._take("_receivers")
        self._receivers[receiver.id] = receiver

    def delete_receiver(self, identity: str) -> None:
        """Delete a receiver."""
        self._take("_receivers")
        self._receivers.pop(identity, None)

    def put_operation(self, operation: Operation) -> None:
        """Add or replace."""
        self.delete_operation(operation.id)
        self._operations[operation.id] = operation
        if not operation.has_ended:
            self._open_operations[operation.id] = operation

    def delete_operation(self, identity: str) -> None:
        """Delete an operation."""
        self._take("_operations", "_open_operations")
        self._operations.pop(identity, None)
        self._open_operations.pop(identity, None)

    def put_loss(self, loss: Loss) -> None:
        """Add or replace."""
        self._take("_losses")
        self._losses[loss.id] = loss

    def delete_loss(self, identity: str) -> None:
        """Delete a loss."""
        self._take("_losses")
        self._losses.pop(identity, None)

    def put_failover(self, failover: Failover) -> None:
        """Add or replace."""
        self._take("_failovers")
        self._failovers[failover.id] = failover

    def delete_failover(self, identity: str) -> None:
        """Delete the record of a slot's fail-over."""
        self._take("_failovers")
        self._failovers.pop(identity, None)

    def put_mirror(self, mirror: Mirror) -> None:
        """Add or replace."""
        self._take("_mirrors")
        self._mirrors[mirror.id] = mirror

    def delete_mirror(self, identity: str) -> None:
        """Delete the record of a slot's mirror."""
        self._take("_mirrors")
        self._mirrors.pop(identity, None)

    def put_container(self, container: StandaloneContainer) -> None:
        """Add or replace."""
        self.delete_container(container.id)
        self._take("_containers")
        self._containers[container.id] = container
        for attachment in container.attachments:
            self._hold(attachment.network_id, attachment.addresses, container.id)

    def delete_container(self, container_id: TaskID) -> None:
        """Delete a standalone container and free its addresses."""
        self._take("_containers")
        container = self._containers.pop(container_id, None)
        for attachment in container.attachments if container else ():
            self._free(attachment.network_id, attachment.addresses, container_id)

    def remember(self, request_id: RequestID, index: Version) -> None:
        """Keep the answer of a request; forget the oldest beyond `RESULTS_KEPT`."""
        self._results[request_id] = index
        while len(self._results) > RESULTS_KEPT:
            self._results.popitem(last=False)

    def _call(self, kind: str, name: str, identity: str) -> None:
        """A name leads there."""
        key = (kind, name.lower())
        if self._names.get(key) != identity:
            self._take("_names")
            self._names[key] = identity

    def _remove(self, table: MutableMapping[K, dict[B, V]], key: K, item: B) -> None:
        inner = self._inner(table, key)
        inner.pop(item, None)
        if not inner:
            self._drop(table, key)

    def _drop(self, table: MutableMapping[K, dict[B, V]], key: K) -> None:
        del table[key]
        self._own.discard((id(table), key))

    def _hold(self, network_id: NetworkID, addresses: tuple[str, ...], holder: str) -> None:
        self._take("_holders")
        inner = self._inner(self._holders, network_id)
        for address in addresses:
            inner[address] = holder

    def _free(self, network_id: NetworkID, addresses: tuple[str, ...], holder: str) -> None:
        self._take("_holders")
        inner = self._inner(self._holders, network_id)
        for address in addresses:
            if inner.get(address) == holder:
                del inner[address]

    def _free_task(self, task: Task) -> None:
        for attachment in task.held:
            self._free(attachment.network_id, attachment.addresses, task.id)

    def _free_service(self, service_id: ServiceID) -> None:
        service = self._services.get(service_id)
        for vip in service.virtual_ips if service else ():
            self._free(vip.network_id, (vip.address,), service_id)

    def _ports(self, service: Service) -> set[PortKey]:
        ports = (*service.ports, *self.spec(service).ports)
        return {(port.protocol, port.published_port) for port in ports if port.published_port}

    def _publish(self, service_id: ServiceID, ports: set[PortKey]) -> None:
        """Update the index of ports."""
        old = self._ports_of.get(service_id, set())
        if ports == old:
            return
        self._take("_publishers", "_ports_of")
        self._ports_of[service_id] = ports
        if not ports:
            del self._ports_of[service_id]
        self._refile(self._publishers, service_id, old, ports)

    def _index_node(self, node_id: NodeID, old: Node | None, new: Node | None) -> None:
        """Update the indexes of marks and addresses; most writes of a node change neither."""
        had, has = (marks_of(one) if one else set() for one in (old, new))
        if had != has:
            self._take("_marked")
            self._refile(self._marked, node_id, had, has)
        held, holds = (one.addresses if one else () for one in (old, new))
        if held != holds:
            for one in held:
                self._free(one.network_id, (one.address,), node_id)
            for one in holds:
                self._hold(one.network_id, (one.address,), node_id)
            self._take("_attached")
            before, after = ({one.network_id for one in side} for side in (held, holds))
            self._refile(self._attached, node_id, before, after)

    def _refile(
        self, index: MutableMapping[_Key, dict[B, None]], item: B, old: set[_Key], new: set[_Key]
    ) -> None:
        """Move an item from the `old` keys of an index to the `new` ones."""
        for key in sorted(old ^ new):
            if key in new:
                self._inner(index, key)[item] = None
            else:
                self._remove(index, key, item)

    def _set_stack(self, service_id: ServiceID, stack: str) -> None:
        """Update the index of stacks."""
        if stack == self._stack_of.get(service_id, ""):
            return
        self._take("_in_stack", "_stack_of")
        if old := self._stack_of.pop(service_id, ""):
            self._remove(self._in_stack, old, service_id)
        if stack:
            self._stack_of[service_id] = stack
            self._inner(self._in_stack, stack)[service_id] = None

    def _count(self, task: Task, sign: int) -> None:
        if task.node_id:
            stored = self.stored_spec(task.service_id, task.spec_version)
            reserved = reservations(stored.spec if stored else None)
            self._set_usage(task.node_id, self.usage(task.node_id).plus(task, reserved, sign))

    def _set_usage(self, node_id: NodeID, usage: NodeUsage) -> None:
        self._take("_usage")
        self._usage[node_id] = usage
        if usage == UNUSED and node_id not in self._nodes:
            del self._usage[node_id]
