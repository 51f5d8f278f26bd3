"""Builds the temporary service into which a restore loads a database dump.  Pure.

A *dump* is the output of a backup command such as `pg_dump`, and only a running database can load
it.  So a restore starts a temporary copy of the service, the *scratch service*, on the new volumes.

The copy has the service's image, variables, secrets and health check.  It
has no network, device or hook.  Of the service's other mounts, it keeps only the read-only ones and
those without a source.
"""

from collections.abc import Iterator

import msgspec

from swarmd.dispatcher.control.versions import untried
from swarmd.lib.printable import quote_word
from swarmd.model.containers.container_options import (
    DEVICES,
    PARTNER_LABELS,
    POST_START,
    PRE_STOP,
    PRIVILEGED,
)
from swarmd.model.ids import ServiceID, Version, id_from
from swarmd.model.node import Availability, Node
from swarmd.model.service import Service
from swarmd.model.settings import SHARE_IMAGE, TOLERATE
from swarmd.model.spec import (
    ContainerSpec,
    Mount,
    NetworkAttachmentConfig,
    Placement,
    Replicated,
    RestartCondition,
    RestartPolicy,
    ServiceMode,
    ServiceSpec,
    VolumeOptions,
)
from swarmd.model.storage.folders import is_store
from swarmd.model.storage.operation import OPERATION_LABEL, Operation
from swarmd.store.entry import Change, PutService, PutSpec
from swarmd.store.find import refer_to_node
from swarmd.store.view import View
from swarmd.volumes.lookups import name_of
from swarmd.volumes.slots import expanded

_DROPPED_LABELS = (*PARTNER_LABELS, DEVICES, PRIVILEGED, POST_START, PRE_STOP)
_VERSION = Version(1)
replace = msgspec.structs.replace


def scratch_id(operation: Operation) -> ServiceID:
    """Return the id of the operation's scratch service."""
    return ServiceID(id_from("scratch", operation.run))


def obstacle(node: Node, view: View | None = None) -> str:
    """Return why no scratch service can start on the node, or "" if one can."""
    if node.spec.availability is Availability.ACTIVE:
        return ""
    reference = refer_to_node(view, node) if view else node.id
    return (
        f"a dump is loaded by a task, and {name_of(node)} takes none: run "
        f"`swarmd node update --availability active {quote_word(reference)}`"
    )


def created(view: View, operation: Operation, service: Service) -> list[Change]:
    """Return the changes that create the operation's scratch service."""
    return create_copy(view, service, scratch_id(operation), build_spec(view, operation, service))


def build_spec(view: View, operation: Operation, service: Service) -> ServiceSpec:
    """Build a copy of the service's spec for one task on the operation's node and new volumes."""
    current = view.current(service)
    template = current.spec.task_template
    container = template.container_spec or ContainerSpec()
    labels = {key: text for key, text in container.labels.items() if key not in _DROPPED_LABELS}
    template = replace(
        template,
        container_spec=replace(
            container, labels=labels, mounts=tuple(_build_mounts(view, operation, service))
        ),
        resources=template.resources and replace(template.resources, reservations=None),
        restart_policy=RestartPolicy(condition=RestartCondition.NONE, max_attempts=0),
        placement=Placement(constraints=(f"node.id == {operation.node_id}",)),
        networks=(NetworkAttachmentConfig(target="none"),),
    )
    sharing_labels = {key: text for key, text in current.spec.labels.items() if key == SHARE_IMAGE}
    return ServiceSpec(
        name=operation.scratch_name,
        labels={OPERATION_LABEL: operation.run, TOLERATE: "*", **sharing_labels},
        task_template=template,
        mode=ServiceMode(replicated=Replicated(replicas=1)),
    )


def create_copy(
    view: View, service: Service, service_id: ServiceID, spec: ServiceSpec
) -> list[Change]:
    """Return the changes that create a service with the exact image and registry login of another."""
    current = view.current(service)
    stored = untried(service_id, _VERSION, spec)
    record = Service(
        id=service_id,
        name=spec.name,
        spec_version=_VERSION,
        registry_auth=service.registry_auth,
        registry=service.registry,
        declined=service.declined,
    )
    stored = replace(
        stored,
        digest=current.digest,
        local_images=current.local_images,
        shared_image=current.shared_image,
    )
    return [PutSpec(record=stored), PutService(record=record)]


def _build_mounts(view: View, operation: Operation, service: Service) -> Iterator[Mount]:
    spec = view.bound_spec(service)
    node = view.nodes()[operation.node_id]
    # Leave out stores, the volumes with the uploaded versions of a project's folder.  A store has
    # the files of other services too, and none of its versions is merged into a new volume.
    for mount in (mount for mount in spec.mounts if not is_store(mount.source)):
        source = expanded(mount.source, spec, service, operation.slot, node)
        if mount.type == "volume" and any(volume.name == source for volume in operation.volumes):
            # After a cancellation the engine may create the volume again, and the label gets it removed.
            options = mount.volume_options or VolumeOptions()
            options = replace(options, labels={OPERATION_LABEL: operation.run})
            yield replace(mount, source=operation.incoming(source), volume_options=options)
        elif not source or (mount.read_only and not source.endswith(".sock")):
            yield replace(mount, source=source)
