"""Builds the warnings about a service's backups and mirrors, for whoever creates or updates it.

A mirror is a copy of a replica's volumes that is kept up to date on a second node, in that node's
pool (a btrfs file system). Services with a shared home keep their volumes on one node, and the
labels of one of them, the owner, decide the backups for all.
"""

from collections.abc import Iterator

from swarmd.dispatcher.scheduler.stateful import has_one_writer
from swarmd.model.names import NAMESPACE_LABEL
from swarmd.model.node import PoolState
from swarmd.model.service import Service
from swarmd.model.settings import BACKUP, CANARY, failover_max_loss
from swarmd.model.spec import ServiceSpec, UpdateOrder
from swarmd.model.storage.coverage import describe_unmirrored_mounts, describe_unsaved_mounts
from swarmd.model.storage.homes import describe_failover_cost, describe_lost_protection
from swarmd.model.storage.volumes import (
    MIRROR,
    PROTECTED,
    SHARED_HOME,
    TWO_WRITERS,
    describe_stop_first,
)
from swarmd.stacks.kept_protection import drop_passed_settings
from swarmd.store.view import View
from swarmd.volumes.repository import NO_REPOSITORY, location_of


def _describe_mirror(view: View, old: ServiceSpec | None, new: ServiceSpec) -> Iterator[str]:
    if not new.labels.get(MIRROR):
        return
    yield from describe_unmirrored_mounts(new)
    if sum(node.pool is PoolState.READY for node in view.nodes().values()) < 2:
        yield (
            f"{new.name} is not mirrored until two nodes have a pool: run "
            "`swarmd volume pool create --size SIZE` on each"
        )
    if old and not old.labels.get(MIRROR):
        yield f"{new.name} stops once, briefly, unless its volumes are in a pool already"


def describe_copies(view: View, old: ServiceSpec | None, new: ServiceSpec) -> Iterator[str]:
    """Warnings about backups, mirrors and fail-overs."""
    if old:
        yield from describe_lost_protection(drop_passed_settings(view, old, new), new)
    if new.labels.get(BACKUP) and not location_of(view):
        yield NO_REPOSITORY
    else:
        yield from _list_sharers_gaps(view, new)
    yield from _describe_mirror(view, old, new)
    enables_failover = failover_max_loss(new.labels) and not (old and failover_max_loss(old.labels))
    if enables_failover and PROTECTED not in new.labels:  # `swarmd protect` warns by itself
        yield describe_failover_cost(new.name)


def _list_sharers_gaps(view: View, spec: ServiceSpec) -> list[str]:
    """Warn of the mounts that the backups of a shared home leave out.

    The home's owner and a service that shares it can be deployed in either order, so `spec` may be
    either of them.
    """
    if not (owner := spec.labels.get(SHARED_HOME)):
        return []
    # Consider only the services of the same stack, because the caller may see no other.
    stored = map(view.spec, filter(None, (view.service_named(owner), *view.sharers(owner))))
    stack = spec.labels.get(NAMESPACE_LABEL)
    specs = {
        other.name: other for other in (*stored, spec) if other.labels.get(NAMESPACE_LABEL) == stack
    }
    if owner not in specs or not specs.pop(owner).labels.get(BACKUP):
        return []
    return [
        warning
        for sharer in specs.values()
        if sharer.labels.get(SHARED_HOME) == owner and spec.name in (owner, sharer.name)
        for warning in describe_unsaved_mounts(sharer, is_owner=False)
    ]


def describe_stopping_first(view: View, service: Service, spec: ServiceSpec) -> list[str]:
    """Say that an update stops first for data that the spec does not show: `two_writers` cannot."""
    binding = view.binding_of(service)
    config = spec.update_config
    if binding and spec.labels.get(CANARY) and has_one_writer(view, service):
        return [
            (
                "an update replaces the task without a canary, because both would write to its "
                f"data. If that is safe, add the label {TWO_WRITERS}=yes"
            )
        ]
    if binding is None or config is None or config.order is not UpdateOrder.START_FIRST:
        return []
    paths = [*binding.folders, *(mount.target for mount in binding.image_volumes)]
    if paths and TWO_WRITERS not in spec.labels and has_one_writer(view, service):
        return [describe_stop_first(", ".join(paths))]
    return []
