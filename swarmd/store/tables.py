"""Gives write access to the replicated records.

A `Tables` object is either the committed state, which `Store` owns, or a *fork*: a temporary copy
of a view.  The sequencer and the control loop apply changes to a fork to see their effect before
they are committed.  Tables are shared between copies, so each method calls `_unshare` before it
writes.
"""

from collections.abc import Mapping

import msgspec

from swarmd.migrations.home_labels import adopt_labels
from swarmd.model.deployment.stack import Expiry, SavedPlan, StackObject, StackRevision, stack_in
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
from swarmd.model.routing.certificate import Certificate
from swarmd.model.service import Service, StoredSpec
from swarmd.model.spec import ServiceSpec
from swarmd.model.storage.binding import Binding
from swarmd.model.storage.failover import Failover
from swarmd.model.storage.handover import Handover
from swarmd.model.storage.loss import Loss
from swarmd.model.storage.mirror import Mirror
from swarmd.model.storage.operation import Operation
from swarmd.model.storage.slot_volumes import SlotVolumes
from swarmd.model.storage.volume_record import VolumeRecord
from swarmd.model.storage.volumes import SHARED_HOME
from swarmd.model.storage.writers import normalise_source
from swarmd.model.task import Task
from swarmd.store._copy_on_write import CopyOnWrite
from swarmd.store.marks import marks_of
from swarmd.store.stacks import with_content
from swarmd.store.usage import UNUSED, NodeUsage, reservations
from swarmd.store.view import INGRESS_KEY, NO_TASKS, PortKey, View, name_of

#: How many answered requests are kept: a retry within this many writes gets the first answer.
RESULTS_KEPT = 10_000


class Tables(CopyOnWrite):
    """A view that can be written.  Versions and times are stamped by `store.apply`, not here."""

    @classmethod
    def of(cls, view: View) -> Tables:
        """Return a writable fork of `view`."""
        return view.shown_to(cls.__new__(cls))

    def view(self) -> View:
        """Return an immutable view of the current content; later writes do not show in it."""
        return self.shown_to(View.__new__(View))

    # ---- writing

    def put_node(self, node: Node) -> None:
        """Add or replace a node."""
        node = adopt_labels(node)
        old = self._nodes.get(node.id)
        self._index_node(node.id, old, node)
        self._unshare("_nodes")
        self._nodes[node.id] = node
        if old is None:
            # `_usage` must list the nodes in the order of `_nodes`, so an existing entry moves to
            # the end.
            self._unshare("_usage")
            self._usage[node.id] = self._usage.pop(node.id, UNUSED)

    def put_service(self, service: Service) -> None:
        """Add or replace a service; its spec must already be stored."""
        assert service.spec_version in self._specs[service.id], service.id
        self._free_virtual_ips(service.id)
        self._index_ports(service.id, self._published_ports(service))
        self._index_groups(service.id, self.bound_spec(service).labels)
        self._index_sources(
            service.id, {normalise_source(mount.source) for mount in self.spec(service).mounts}
        )
        self._unshare("_services")
        self._services[service.id] = service
        for vip in service.virtual_ips:
            self._hold_ips(vip.network_id, (vip.address,), service.id)
        self._index_name("service", service.name, service.id)

    def put_network(self, network: Network) -> None:
        """Add or replace a network."""
        self._unshare("_networks")
        self._networks[network.id] = network
        if network.is_ingress:
            self._index_name(*INGRESS_KEY, network.id)
        self._index_name("network", network.spec.name, network.id)

    def put_secret(self, secret: Secret) -> None:
        """Add or replace a secret; the stored key is kept if the leader's record lacks it."""
        old = self._secrets.get(secret.id)
        if old is not None and not secret.key:
            secret = msgspec.structs.replace(secret, key=old.key)
        self._unshare("_secrets")
        self._secrets[secret.id] = secret
        self._put_revision(secret)

    def put_config(self, config: Config) -> None:
        """Add or replace a revision of a config."""
        self._unshare("_configs")
        self._configs[config.id] = config
        self._put_revision(config)

    def _put_revision(self, payload: Payload) -> None:
        name = name_of(payload)
        self._unshare("_revisions")
        self._unshare_inner(self._revisions, name)[payload.id] = payload
        self._index_newest_revision(name)

    def _index_newest_revision(self, name: tuple[str, str]) -> None:
        """Point a name at its newest revision, or drop the name if none is left."""
        revisions = self._revisions.get(name)
        if revisions is None:
            self._unshare("_names")
            self._names.pop(name, None)
        else:
            newest = max(revisions.values(), key=lambda payload: payload.revision)
            self._index_name(*name, newest.id)

    def put_spec(self, stored: StoredSpec) -> None:
        """Add a version of a service's spec."""
        self._unshare("_specs")
        self._unshare_inner(self._specs, stored.service_id)[stored.version] = stored
        for used_id in _list_used_ids(stored.spec):
            self._unshare("_users")
            self._unshare_inner(self._users, used_id)[stored.service_id, stored.version] = None

    def put_task(self, task: Task) -> None:
        """Add or replace a task, and update its addresses and its node's usage."""
        self._derived.pop(task.service_id, None)
        old = self._tasks.get(task.service_id, NO_TASKS).get(task.id)
        self._unshare("_tasks", "_by_node")
        self._unshare_inner(self._tasks, task.service_id)[task.id] = task
        if old is None:
            self._unshare("_service_of")
            self._service_of[task.id] = task.service_id
        else:
            self._adjust_usage(old, -1)
            self._free_task_ips(old)
        if task.holds_resources:
            for attachment in task.held:
                self._hold_ips(attachment.network_id, attachment.addresses, task.id)
        if task.node_id:
            self._unshare_inner(self._by_node, task.node_id)[task.id] = task
            self._adjust_usage(task, 1)

    def delete_node(self, node_id: NodeID, *, is_replaced: bool = False) -> None:
        """Delete a node but not its tasks.

        If `is_replaced` is set, leave the record to `put_node`.
        """
        if is_replaced:
            return
        self._unshare("_nodes")
        self._index_node(node_id, self._nodes.pop(node_id, None), None)
        self._set_usage(node_id, self.usage(node_id))

    def delete_service(self, service_id: ServiceID) -> None:
        """Delete a service but not its specs and tasks."""
        self._free_virtual_ips(service_id)
        self._index_ports(service_id, set())
        self._index_groups(service_id, {})
        self._index_sources(service_id, set())
        self._unshare("_services", "_names")
        service = self._services.pop(service_id, None)
        if service is not None:
            self._names.pop(("service", service.name.lower()), None)

    def delete_network(self, network_id: NetworkID) -> None:
        """Delete a network that nothing refers to any more."""
        self._unshare("_networks", "_holders", "_names")
        network = self._networks.pop(network_id, None)
        self._holders.pop(network_id, None)
        self._unshared_inner.discard((id(self._holders), network_id))
        if network is not None:
            self._names.pop(("network", network.spec.name.lower()), None)
            if network.is_ingress:
                self._names.pop(INGRESS_KEY, None)

    def delete_secret(self, secret_id: SecretID) -> None:
        """Delete one revision of a secret."""
        self._unshare("_secrets")
        self._delete_revision(self._secrets.pop(secret_id, None))

    def delete_config(self, config_id: ConfigID) -> None:
        """Delete one revision of a config."""
        self._unshare("_configs")
        self._delete_revision(self._configs.pop(config_id, None))

    def _delete_revision(self, payload: Payload | None) -> None:
        if payload is not None:
            name = name_of(payload)
            self._unshare("_revisions")
            self._remove_inner(self._revisions, name, payload.id)
            self._index_newest_revision(name)

    def delete_spec(self, service_id: ServiceID, version: Version) -> None:
        """Delete a spec version that nothing refers to any more."""
        stored = self.stored_spec(service_id, version)
        if stored is not None:
            self._unshare("_specs")
            for used_id in _list_used_ids(stored.spec):
                self._unshare("_users")
                self._remove_inner(self._users, used_id, (service_id, version))
            versions = self._unshare_inner(self._specs, service_id)
            del versions[version]
            if not versions:
                self._drop_inner(self._specs, service_id)

    def delete_task(self, task_id: TaskID) -> None:
        """Delete a task from every index."""
        task = self.task(task_id)
        if task is None:
            return
        self._derived.pop(task.service_id, None)
        self._free_task_ips(task)
        self._unshare("_tasks", "_service_of", "_by_node")
        self._remove_inner(self._tasks, task.service_id, task_id)
        del self._service_of[task_id]
        if task.node_id:
            self._adjust_usage(task, -1)
            self._remove_inner(self._by_node, task.node_id, task_id)

    def put_stack_revision(self, revision: StackRevision) -> None:
        """Add or replace a revision of a stack."""
        self._unshare("_stacks")
        self._unshare_inner(self._stacks, revision.stack)[revision.id] = revision

    def delete_stack_revision(self, identity: str) -> None:
        """Delete a revision but not its object versions."""
        self._unshare("_stacks")
        self._remove_inner(self._stacks, stack_in(identity), identity)

    def put_stack_object(self, version: StackObject) -> None:
        """Add or replace an object version; a reference gets the object's current content."""
        self._unshare("_stack_objects")
        filled = with_content(self, version)
        self._unshare_inner(self._stack_objects, version.stack)[version.id] = filled

    def delete_stack_object(self, identity: str) -> None:
        """Delete an object version that no revision needs."""
        self._unshare("_stack_objects")
        self._remove_inner(self._stack_objects, stack_in(identity), identity)

    def put_expiry(self, expiry: Expiry) -> None:
        """Add or replace the TTL of a stack."""
        self._unshare("_expiries")
        self._expiries[expiry.id] = expiry

    def delete_expiry(self, stack: str) -> None:
        """Delete the TTL of a stack."""
        self._unshare("_expiries")
        self._expiries.pop(stack, None)

    def put_handover(self, handover: Handover) -> None:
        """Add or replace the handover of a stack."""
        self._unshare("_handovers")
        self._handovers[handover.id] = handover

    def delete_handover(self, stack: str) -> None:
        """Delete the handover of a stack."""
        self._unshare("_handovers")
        self._handovers.pop(stack, None)

    def put_plan(self, plan: SavedPlan) -> None:
        """Add a saved plan."""
        self._unshare("_plans")
        self._plans[plan.id] = plan

    def delete_plan(self, identity: str) -> None:
        """Delete a saved plan."""
        self._unshare("_plans")
        self._plans.pop(identity, None)

    def put_certificate(self, certificate: Certificate) -> None:
        """Add or replace a certificate."""
        self._unshare("_certificates")
        self._certificates[certificate.id] = certificate

    def delete_certificate(self, identity: str) -> None:
        """Delete a certificate."""
        self._unshare("_certificates")
        self._certificates.pop(identity, None)

    def put_login(self, login: Login) -> None:
        """Add or replace a registry login."""
        self._unshare("_logins")
        self._logins[login.id] = login

    def delete_login(self, identity: str) -> None:
        """Delete a login."""
        self._unshare("_logins")
        self._logins.pop(identity, None)

    def put_receiver(self, receiver: Receiver) -> None:
        """Add or replace a receiver of notifications."""
        self._unshare("_receivers")
        self._receivers[receiver.id] = receiver

    def delete_receiver(self, identity: str) -> None:
        """Delete a receiver."""
        self._unshare("_receivers")
        self._receivers.pop(identity, None)

    def put_operation(self, operation: Operation) -> None:
        """Add or replace an operation on a slot's data."""
        self.delete_operation(operation.id)
        self._operations[operation.id] = operation
        if not operation.has_ended:
            self._open_operations[operation.id] = operation

    def delete_operation(self, identity: str) -> None:
        """Delete an operation."""
        self._unshare("_operations", "_open_operations")
        self._operations.pop(identity, None)
        self._open_operations.pop(identity, None)

    def put_loss(self, loss: Loss) -> None:
        """Add or replace the record that a slot has lost its home."""
        self._unshare("_losses")
        self._losses[loss.id] = loss

    def delete_loss(self, identity: str) -> None:
        """Delete a loss."""
        self._unshare("_losses")
        self._losses.pop(identity, None)

    def put_slot_volumes(self, record: SlotVolumes) -> None:
        """Store where a slot has its volumes."""
        self._unshare("_slot_volumes")
        self._slot_volumes[record.id] = record

    def delete_slot_volumes(self, identity: str) -> None:
        """Forget where a slot has its volumes."""
        self._unshare("_slot_volumes")
        self._slot_volumes.pop(identity, None)

    def put_binding(self, binding: Binding) -> None:
        """Store how a service is bound to its data."""
        self._replace_binding(binding.id, binding)

    def delete_binding(self, name: str) -> None:
        """Forget how a service was bound to its data."""
        self._replace_binding(name, None)

    def _replace_binding(self, name: str, new: Binding | None) -> None:
        self._unshare("_bindings", "_folder_writers")
        old = self._bindings.get(name)
        if new:
            self._bindings[name] = new
        elif old:
            del self._bindings[name]
        old_folders, new_folders = (set(one.folders if one else ()) for one in (old, new))
        self._reindex(self._folder_writers, name, old_folders, new_folders)
        if service := self.service_named(name):
            self._index_groups(service.id, self.bound_spec(service).labels)

    def put_failover(self, failover: Failover) -> None:
        """Add or replace the record of a slot's fail-over."""
        self._unshare("_failovers")
        self._failovers[failover.id] = failover

    def delete_failover(self, identity: str) -> None:
        """Delete the record of a slot's fail-over."""
        self._unshare("_failovers")
        self._failovers.pop(identity, None)

    def put_mirror(self, mirror: Mirror) -> None:
        """Add or replace the record of a slot's mirror."""
        self._unshare("_mirrors")
        self._mirrors[mirror.id] = mirror

    def delete_mirror(self, identity: str) -> None:
        """Delete the record of a slot's mirror."""
        self._unshare("_mirrors")
        self._mirrors.pop(identity, None)

    def put_volume(self, record: VolumeRecord) -> None:
        """Add or replace the record of a kept volume."""
        self._index_volume(record.id, record)
        self._volumes[record.id] = record

    def delete_volume(self, identity: str) -> None:
        """Delete the record of a kept volume."""
        self._index_volume(identity, None)
        self._volumes.pop(identity, None)

    def _index_volume(self, identity: str, new: VolumeRecord | None) -> None:
        self._unshare("_volumes", "_volume_index")
        old_keys = _list_volume_keys(self._volumes.get(identity))
        self._reindex(self._volume_index, identity, old_keys, _list_volume_keys(new))

    def put_container(self, container: StandaloneContainer) -> None:
        """Add or replace a standalone container, and hold its addresses."""
        self.delete_container(container.id)
        self._unshare("_containers")
        self._containers[container.id] = container
        for attachment in container.attachments:
            self._hold_ips(attachment.network_id, attachment.addresses, container.id)

    def delete_container(self, container_id: TaskID) -> None:
        """Delete a standalone container and free its addresses."""
        self._unshare("_containers")
        container = self._containers.pop(container_id, None)
        if container:
            for attachment in container.attachments:
                self._free_ips(attachment.network_id, attachment.addresses, container_id)

    def remember(self, request_id: RequestID, index: Version) -> None:
        """Keep the answer of a request; forget the oldest beyond `RESULTS_KEPT`."""
        self._results[request_id] = index
        while len(self._results) > RESULTS_KEPT:
            self._results.popitem(last=False)

    def _index_name(self, kind: str, name: str, object_id: str) -> None:
        """Point a name at an object in the name index."""
        key = (kind, name.lower())
        if self._names.get(key) != object_id:
            self._unshare("_names")
            self._names[key] = object_id

    def _hold_ips(self, network_id: NetworkID, addresses: tuple[str, ...], holder: str) -> None:
        self._unshare("_holders")
        inner = self._unshare_inner(self._holders, network_id)
        for address in addresses:
            inner[address] = holder

    def _free_ips(self, network_id: NetworkID, addresses: tuple[str, ...], holder: str) -> None:
        self._unshare("_holders")
        for address in addresses:
            if self._holders.get(network_id, {}).get(address) == holder:
                self._remove_inner(self._holders, network_id, address)

    def _free_task_ips(self, task: Task) -> None:
        for attachment in task.held:
            self._free_ips(attachment.network_id, attachment.addresses, task.id)

    def _free_virtual_ips(self, service_id: ServiceID) -> None:
        service = self._services.get(service_id)
        if service:
            for vip in service.virtual_ips:
                self._free_ips(vip.network_id, (vip.address,), service_id)

    def _published_ports(self, service: Service) -> set[PortKey]:
        ports = (*service.ports, *self.spec(service).ports)
        return {(port.protocol, port.published_port) for port in ports if port.published_port}

    def _index_ports(self, service_id: ServiceID, ports: set[PortKey]) -> None:
        """Update the index of ports."""
        old = self._ports_of.get(service_id, set())
        if ports == old:
            return
        self._unshare("_publishers", "_ports_of")
        self._ports_of[service_id] = ports
        if not ports:
            del self._ports_of[service_id]
        self._reindex(self._publishers, service_id, old, ports)

    def _index_node(self, node_id: NodeID, old: Node | None, new: Node | None) -> None:
        """Update the indexes of marks and addresses; most writes of a node change neither."""
        old_marks = marks_of(old) if old else set()
        new_marks = marks_of(new) if new else set()
        if old_marks != new_marks:
            self._unshare("_marked")
            self._reindex(self._marked, node_id, old_marks, new_marks)
        old_ips = old.addresses if old else ()
        new_ips = new.addresses if new else ()
        if old_ips != new_ips:
            for entry in old_ips:
                self._free_ips(entry.network_id, (entry.address,), node_id)
            for entry in new_ips:
                self._hold_ips(entry.network_id, (entry.address,), node_id)
            self._unshare("_attached")
            old_networks = {entry.network_id for entry in old_ips}
            new_networks = {entry.network_id for entry in new_ips}
            self._reindex(self._attached, node_id, old_networks, new_networks)

    def _index_groups(self, service_id: ServiceID, labels: Mapping[str, str]) -> None:
        """Update the indexes of stacks and of shared homes."""
        stack = labels.get(NAMESPACE_LABEL, "")
        owner = labels.get(SHARED_HOME, "")
        old_stack, old_owner = self._groups_of.get(service_id, ("", ""))
        if stack == old_stack and owner == old_owner:
            return
        self._unshare("_in_stack", "_sharers", "_groups_of")
        self._groups_of[service_id] = (stack, owner)
        if not (stack or owner):
            del self._groups_of[service_id]
        # An empty label means that the service is in no such group.
        self._reindex(self._in_stack, service_id, {old_stack} - {""}, {stack} - {""})
        self._reindex(self._sharers, service_id, {old_owner} - {""}, {owner} - {""})

    def _index_sources(self, service_id: ServiceID, sources: set[str]) -> None:
        """Update the index of the volumes and folders that services mount."""
        old = self._sources_of.get(service_id, set())
        new = sources - {""}
        if old == new:
            return
        self._unshare("_mounters", "_sources_of")
        self._sources_of[service_id] = new
        if not new:
            del self._sources_of[service_id]
        self._reindex(self._mounters, service_id, old, new)

    def _adjust_usage(self, task: Task, sign: int) -> None:
        """Add a task to its node's usage (`sign` 1), or subtract it (-1)."""
        if task.node_id:
            stored = self.stored_spec(task.service_id, task.spec_version)
            reserved = reservations(stored.spec if stored else None)
            self._set_usage(task.node_id, self.usage(task.node_id).plus(task, reserved, sign))

    def _set_usage(self, node_id: NodeID, usage: NodeUsage) -> None:
        self._unshare("_usage")
        self._usage[node_id] = usage
        if usage == UNUSED and node_id not in self._nodes:
            del self._usage[node_id]


def _list_used_ids(spec: ServiceSpec) -> list[str]:
    return [*payload_ids(spec), *(network.target for network in spec.task_template.networks)]


def _list_volume_keys(record: VolumeRecord | None) -> set[tuple[str, str]]:
    if record is None:
        return set()
    nodes = (("node", node_id) for node_id in record.node_ids)
    return {("name", record.name), *nodes, *(("home", label) for label in record.homes)}
