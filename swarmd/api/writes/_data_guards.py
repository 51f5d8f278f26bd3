"""Refuses specs that would write to another stack's data, or start a database twice.  Pure.

A slot is one replica of a service, and its home is the node that has the slot's volumes. A kept
volume is a named, writable volume on a node's own disk.
"""

from collections.abc import Sequence

from swarmd.api.access.ownership import stack_of
from swarmd.errors import PreconditionError
from swarmd.model.scheduling.autoscale import policy_of
from swarmd.model.settings import is_sticky
from swarmd.model.spec import ServiceSpec
from swarmd.model.storage.databases import find_database_volumes
from swarmd.model.storage.volume_record import VolumeRecord
from swarmd.model.storage.volumes import SHARED_HOME
from swarmd.stacks.protection import list_last_specs
from swarmd.store.entry import Change, PutSpec
from swarmd.store.view import View
from swarmd.store.volume_records import has_open_loss, list_kept_mounts, list_kept_names


def check_data_guards(view: View, changes: Sequence[Change]) -> None:
    """Raise PreconditionError if a write shares another stack's volume or duplicates a database.

    A service that already shares the volume, or already has that many servers, is not refused.
    """
    for stored in [change.record for change in changes if isinstance(change, PutSpec)]:
        container = stored.spec.task_template.container_spec
        if container and container.mounts:
            service = view.service(stored.service_id)
            _check_owner(view, stored.spec)
            _check_servers(view.spec(service) if service else None, stored.spec)


def _check_owner(view: View, spec: ServiceSpec) -> None:
    """Refuse a spec that declares another stack's volume as its own instead of as external."""
    if not any(mount.stack for mount in list_kept_mounts(spec)):
        return
    for name, stack in list_kept_names(view, spec, 1, None).items():
        owners = {
            record.stack
            for record in view.volumes_named(name)
            if _is_at_home(view, record) and (is_sticky(spec.labels) or _has_labels(view, record))
        } - {""}
        if stack and owners and stack not in owners and not _is_mounted(view, stack, name):
            raise PreconditionError(
                f"volume {name} has the data of another stack, so {spec.name} may not write to it: "
                "give it another `name`, or none. Only to share that data, mark it `external: true`"
            )


def _is_at_home(view: View, record: VolumeRecord) -> bool:
    """Return whether this copy of a volume is on a slot's home, or on a home that was lost.

    A volume that a node has merely reported belongs to no stack.
    """
    node = view.node(record.node_id)
    is_home = node is not None and not node.homes.keys().isdisjoint(record.homes)
    return is_home or has_open_loss(view, record)


def _has_labels(view: View, record: VolumeRecord) -> bool:
    """Return whether labels keep the volume.  Stacks without them share a name, as in Docker."""
    specs = list_last_specs(view, record.stack)
    return not specs or any(
        is_sticky(spec.labels) and record.name in list_kept_names(view, spec, 1, None)
        for spec in specs
    )


def _is_mounted(view: View, stack: str, name: str) -> bool:
    """Return whether a service of the stack already mounts the volume as the stack's own."""
    specs = map(view.spec, view.services_in(stack))
    return any(list_kept_names(view, spec, 1, None).get(name) == stack_of(spec) for spec in specs)


def _count_servers(spec: ServiceSpec) -> int:
    """Return how many servers the spec may run on one database's files."""
    if not (
        is_sticky(spec.labels) and spec.labels.get(SHARED_HOME) and find_database_volumes(spec)
    ):
        return 0
    policy = policy_of(spec)
    return max(spec.replicas, policy.maximum if policy else 0)


def _check_servers(old: ServiceSpec | None, spec: ServiceSpec) -> None:
    count = _count_servers(spec)
    old_count = _count_servers(old) if old else 0
    if count > max(old_count, 1):
        raise PreconditionError(
            f"{spec.name} is a database, and {count} servers on volume "
            f"{find_database_volumes(spec)[0]} would damage it: keep one replica"
        )
