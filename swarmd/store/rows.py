"""Describes each kind of stored object, so that generic code can handle all kinds alike.

`ROWS` has one `Row` for each kind, with the functions that find, list, write and delete such an
object.  It is used to apply log entries, to make snapshots, to collect the control loop's changes,
to record events, and by the simulator's checks.  A new kind needs a row here and a table in `view`.
"""

from collections.abc import Callable, Iterable
from operator import attrgetter
from typing import Any

import msgspec

from swarmd.model.deployment.stack import stack_in
from swarmd.model.ids import (
    ConfigID,
    NetworkID,
    NodeID,
    SecretID,
    ServiceID,
    TaskID,
    Version,
)
from swarmd.model.service import StoredSpec
from swarmd.model.task import Task
from swarmd.store.entry import (
    Kind,
    Put,
    PutBinding,
    PutCertificate,
    PutCluster,
    PutConfig,
    PutContainer,
    PutExpiry,
    PutFailover,
    PutHandover,
    PutLogin,
    PutLoss,
    PutMirror,
    PutNetwork,
    PutNode,
    PutOperation,
    PutPlan,
    PutReceiver,
    PutSecret,
    PutService,
    PutSlotVolumes,
    PutSpec,
    PutStackObject,
    PutStackRevision,
    PutTask,
    PutVolume,
)
from swarmd.store.tables import Tables
from swarmd.store.view import View


class Row[R: msgspec.Struct](msgspec.Struct, frozen=True, kw_only=True):
    """How to find, list, write and delete one kind of object."""

    kind: Kind
    #: the type of change that writes such an object
    put: type[Put]
    find: Callable[[View, str], R | None]
    each: Callable[[View], Iterable[R]]
    write: Callable[[Tables, R], None]
    #: None for a kind that is never deleted
    delete: Callable[[Tables, str], None] | None
    id_of: Callable[[R], str] = attrgetter("id")
    #: returns the part that users set, whose change makes a new spec version; None for a kind whose
    #: records have no `meta`
    spec_of: Callable[[R], object] | None = None


def spec_id(stored: StoredSpec) -> str:
    """Return the object id of a stored spec: `service id/version`."""
    return f"{stored.service_id}/{stored.version}"


def spec_key(identity: str) -> tuple[ServiceID, Version]:
    """Split `service id/version` into its two parts."""
    service_id, version = identity.split("/")
    return ServiceID(service_id), Version(int(version))


def _all_clusters(view: View) -> Iterable[Any]:
    return () if view.cluster is None else (view.cluster,)


def _set_cluster(tables: Tables, cluster: Any) -> None:
    tables.cluster = cluster


def _constant_spec(_task: Task) -> object:
    """Return a constant: a task refers to its service's spec, and never changes its own."""
    return None


#: Referenced kinds come first.  This is the order of a snapshot, and of a plan's changes.
ROWS: tuple[Row[Any], ...] = (
    Row(
        kind=Kind.CLUSTER,
        put=PutCluster,
        find=lambda view, _: view.cluster,
        each=_all_clusters,
        write=_set_cluster,
        delete=None,
        spec_of=lambda cluster: cluster.spec,
    ),
    Row(
        kind=Kind.NODE,
        put=PutNode,
        find=View.node,
        each=lambda view: view.nodes().values(),
        write=Tables.put_node,
        delete=lambda tables, object_id: tables.delete_node(NodeID(object_id)),
        spec_of=lambda node: node.spec,
    ),
    Row(
        kind=Kind.NETWORK,
        put=PutNetwork,
        find=View.network,
        each=lambda view: view.networks().values(),
        write=Tables.put_network,
        delete=lambda tables, object_id: tables.delete_network(NetworkID(object_id)),
        spec_of=lambda network: network.spec,
    ),
    Row(
        kind=Kind.SECRET,
        put=PutSecret,
        find=View.secret,
        each=lambda view: view.secrets().values(),
        write=Tables.put_secret,
        delete=lambda tables, object_id: tables.delete_secret(SecretID(object_id)),
        spec_of=lambda secret: secret.spec,
    ),
    Row(
        kind=Kind.CONFIG,
        put=PutConfig,
        find=View.config,
        each=lambda view: view.configs().values(),
        write=Tables.put_config,
        delete=lambda tables, object_id: tables.delete_config(ConfigID(object_id)),
        spec_of=lambda config: config.spec,
    ),
    Row(
        kind=Kind.SPEC,
        put=PutSpec,
        find=lambda view, object_id: view.stored_spec(*spec_key(object_id)),
        each=View.all_specs,
        write=Tables.put_spec,
        delete=lambda tables, object_id: tables.delete_spec(*spec_key(object_id)),
        id_of=spec_id,
    ),
    Row(
        kind=Kind.SERVICE,
        put=PutService,
        find=View.service,
        each=lambda view: view.services().values(),
        write=Tables.put_service,
        delete=lambda tables, object_id: tables.delete_service(ServiceID(object_id)),
        spec_of=lambda service: service.spec_version,
    ),
    Row(
        kind=Kind.TASK,
        put=PutTask,
        find=View.task,
        each=View.tasks,
        write=Tables.put_task,
        delete=lambda tables, object_id: tables.delete_task(TaskID(object_id)),
        spec_of=_constant_spec,
    ),
    Row(
        kind=Kind.CONTAINER,
        put=PutContainer,
        find=View.container,
        each=lambda view: view.containers().values(),
        write=Tables.put_container,
        delete=lambda tables, object_id: tables.delete_container(TaskID(object_id)),
    ),
    Row(
        kind=Kind.STACK,
        put=PutStackRevision,
        find=lambda view, object_id: view.stacks().get(stack_in(object_id), {}).get(object_id),
        each=lambda view: (
            revision for stack in view.stacks().values() for revision in stack.values()
        ),
        write=Tables.put_stack_revision,
        delete=Tables.delete_stack_revision,
    ),
    Row(
        kind=Kind.STACK_OBJECT,
        put=PutStackObject,
        find=lambda view, object_id: view.stack_objects(stack_in(object_id)).get(object_id),
        each=lambda view: (
            version for stack in view.stacks() for version in view.stack_objects(stack).values()
        ),
        write=Tables.put_stack_object,
        delete=Tables.delete_stack_object,
    ),
    Row(
        kind=Kind.PLAN,
        put=PutPlan,
        find=lambda view, object_id: view.plans().get(object_id),
        each=lambda view: view.plans().values(),
        write=Tables.put_plan,
        delete=Tables.delete_plan,
    ),
    Row(
        kind=Kind.EXPIRY,
        put=PutExpiry,
        find=lambda view, object_id: view.expiries().get(object_id),
        each=lambda view: view.expiries().values(),
        write=Tables.put_expiry,
        delete=Tables.delete_expiry,
    ),
    Row(
        kind=Kind.OPERATION,
        put=PutOperation,
        find=lambda view, object_id: view.operations().get(object_id),
        each=lambda view: view.operations().values(),
        write=Tables.put_operation,
        delete=Tables.delete_operation,
    ),
    Row(
        kind=Kind.CERTIFICATE,
        put=PutCertificate,
        find=lambda view, object_id: view.certificates().get(object_id),
        each=lambda view: view.certificates().values(),
        write=Tables.put_certificate,
        delete=Tables.delete_certificate,
    ),
    Row(
        kind=Kind.LOGIN,
        put=PutLogin,
        find=lambda view, object_id: view.logins().get(object_id),
        each=lambda view: view.logins().values(),
        write=Tables.put_login,
        delete=Tables.delete_login,
    ),
    Row(
        kind=Kind.RECEIVER,
        put=PutReceiver,
        find=lambda view, object_id: view.receivers().get(object_id),
        each=lambda view: view.receivers().values(),
        write=Tables.put_receiver,
        delete=Tables.delete_receiver,
    ),
    Row(
        kind=Kind.LOSS,
        put=PutLoss,
        find=lambda view, object_id: view.losses().get(object_id),
        each=lambda view: view.losses().values(),
        write=Tables.put_loss,
        delete=Tables.delete_loss,
    ),
    Row(
        kind=Kind.FAILOVER,
        put=PutFailover,
        find=lambda view, object_id: view.failovers().get(object_id),
        each=lambda view: view.failovers().values(),
        write=Tables.put_failover,
        delete=Tables.delete_failover,
    ),
    Row(
        kind=Kind.MIRROR,
        put=PutMirror,
        find=lambda view, object_id: view.mirrors().get(object_id),
        each=lambda view: view.mirrors().values(),
        write=Tables.put_mirror,
        delete=Tables.delete_mirror,
    ),
    Row(
        kind=Kind.VOLUME,
        put=PutVolume,
        find=lambda view, object_id: view.volumes().get(object_id),
        each=lambda view: view.volumes().values(),
        write=Tables.put_volume,
        delete=Tables.delete_volume,
    ),
    Row(
        kind=Kind.HANDOVER,
        put=PutHandover,
        find=lambda view, object_id: view.handovers().get(object_id),
        each=lambda view: view.handovers().values(),
        write=Tables.put_handover,
        delete=Tables.delete_handover,
    ),
    Row(
        kind=Kind.SLOT_VOLUMES,
        put=PutSlotVolumes,
        find=lambda view, object_id: view.slot_volumes().get(object_id),
        each=lambda view: view.slot_volumes().values(),
        write=Tables.put_slot_volumes,
        delete=Tables.delete_slot_volumes,
    ),
    Row(
        kind=Kind.BINDING,
        put=PutBinding,
        find=lambda view, object_id: view.bindings().get(object_id),
        each=lambda view: view.bindings().values(),
        write=Tables.put_binding,
        delete=Tables.delete_binding,
    ),
)

ROW_OF: dict[Kind, Row[Any]] = {row.kind: row for row in ROWS}
ROW_OF_PUT: dict[type[Put], Row[Any]] = {row.put: row for row in ROWS}
