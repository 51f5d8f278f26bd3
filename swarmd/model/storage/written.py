"""Decides which mounts hold data only once a task has written to them.

A spec does not tell whether a folder of the host or an image's `VOLUME` holds data: many are only
read.  So the task's node watches them, and reports those in which a file has changed.
"""

import posixpath
import re
from collections.abc import Collection, Iterable, Sequence

from msgspec.structs import replace

from swarmd.errors import PreconditionError
from swarmd.model.containers.container_options import options_of
from swarmd.model.deployment.project import is_compose
from swarmd.model.settings import CANARY, STICKY, is_one_off
from swarmd.model.spec import ModeKind, Mount, ServiceSpec, UpdateOrder
from swarmd.model.storage.databases import is_cache
from swarmd.model.storage.moved_volumes import FormerVolume, decide_fates
from swarmd.model.storage.undeclared import UNDECLARED_DATA, has_undeclared_data
from swarmd.model.storage.volumes import clean_paths
from swarmd.model.storage.writers import is_within
from swarmd.model.task import WrittenMount

#: The name that the engine gives an anonymous volume.
ANONYMOUS = re.compile("[0-9a-f]{64}")
#: An image's `VOLUME` in one of these holds nothing that must outlast its container.
_SCRATCH_TREES = ("/tmp", "/var/tmp", "/run", "/var/run", "/var/cache", "/var/log")  # noqa: S108
_MAX_MOUNTS = 64
_MAX_TARGET_CHARS = 1024


def may_be_bound(spec: ServiceSpec) -> bool:
    """Whether the leader may bind the service to its data.

    `swarmd up` does that by labels, except for a service whose tasks overlap in an update: a label
    would end that even if the service never writes.
    """
    return (
        spec.mode.kind is ModeKind.REPLICATED
        and spec.labels.get(STICKY) != "no"
        and not is_one_off(spec.labels)
        and (not is_compose(spec) or _asks_for_overlap(spec))
    )


def _asks_for_overlap(spec: ServiceSpec) -> bool:
    orders = [config.order for config in (spec.update_config, spec.rollback_config) if config]
    return UpdateOrder.START_FIRST in orders or bool(spec.labels.get(CANARY))


def find_mount(spec: ServiceSpec, target: str) -> Mount | None:
    """Return the spec's mount at a normalised path."""
    return next(
        (mount for mount in spec.mounts if posixpath.normpath(mount.target) == target), None
    )


def is_anonymous(spec: ServiceSpec, target: str) -> bool:
    """Whether the spec names nothing to mount at this path, so that a volume there is anonymous."""
    mount = find_mount(spec, target)
    return mount is None or (mount.type == "volume" and not mount.source)


def keeps_anonymous_volume(spec: ServiceSpec, target: str) -> bool:
    """Whether what a task writes to an anonymous volume at this path counts as its data."""
    if options_of(spec).volumes_from or not is_anonymous(spec, target):
        return False
    if find_mount(spec, target):  # the user has asked for this volume
        return True
    return not (is_cache(spec) or any(is_within(target, tree) for tree in _SCRATCH_TREES))


def with_image_volumes(spec: ServiceSpec, kept: Sequence[WrittenMount]) -> ServiceSpec:
    """Return the spec with the anonymous volumes of earlier tasks, mounted by their names."""
    container = spec.task_template.container_spec
    names = {mount.target: mount.volume for mount in kept if is_anonymous(spec, mount.target)}
    if container is None or not names:
        return spec
    mounts = [mount for mount in spec.mounts if posixpath.normpath(mount.target) not in names]
    for target, name in names.items():
        anonymous = find_mount(spec, target) or Mount(type="volume", target=target)
        mounts.append(replace(anonymous, source=name))
    container = replace(container, mounts=tuple(mounts))
    return replace(spec, task_template=replace(spec.task_template, container_spec=container))


def with_undeclared_volume(spec: ServiceSpec) -> ServiceSpec:
    """Return the spec with an anonymous volume for data that a known image keeps without a `VOLUME`."""
    container = spec.task_template.container_spec
    if (
        container is None
        or find_mount(spec, UNDECLARED_DATA)
        or not has_undeclared_data(container.image, container.command, container.args)
        or not (may_be_bound(spec) and keeps_anonymous_volume(spec, UNDECLARED_DATA))
    ):
        return spec
    mounts = (*container.mounts, Mount(type="volume", target=UNDECLARED_DATA))
    container = replace(container, mounts=mounts)
    return replace(spec, task_template=replace(spec.task_template, container_spec=container))


def has_place(spec: ServiceSpec, declared: Collection[str], mount: WrittenMount) -> bool:
    """Whether the spec, or an image with these `VOLUME` paths, expects a volume at the mount's path.

    Another node has reported the mount, and must not be able to put files outside the task's volumes.
    """
    return mount.target in declared or find_mount(spec, mount.target) is not None


def select_inherited(
    spec: ServiceSpec,
    declared: Collection[str],
    inherited: Sequence[WrittenMount],
    deleted: Collection[WrittenMount],
) -> tuple[WrittenMount, ...]:
    """Return the inherited volumes that a task mounts, with an image that has these `VOLUME` paths.

    `deleted` are those without a place that no longer exist.  Raises PreconditionError if the image
    keeps its data at another path than before.
    """
    inherited_paths = {mount.target for mount in inherited}
    mounts = [mount for mount in inherited if mount not in deleted]
    fates = decide_fates(
        [FormerVolume(mount.volume, mount.target, mount.other_targets) for mount in mounts],
        expected_paths={mount.target for mount in mounts if has_place(spec, declared, mount)},
        declared_paths=declared,
        empty_paths=[
            path
            for path in declared
            if path not in inherited_paths and not find_mount(spec, path)
            if keeps_anonymous_volume(spec, path)
        ],
    )
    if fates.refusal:
        raise PreconditionError(fates.refusal)
    return tuple(mount for mount in mounts if mount.target in fates.kept_paths)


def select_valid(reported: Iterable[WrittenMount]) -> tuple[WrittenMount, ...]:
    """Return those of a node's findings that are safe to store, and to mount in later tasks."""
    valid = [
        replace(mount, other_targets=tuple(filter(_is_path, mount.other_targets))[:_MAX_MOUNTS])
        for mount in reported
        if _is_path(mount.target)
        if not mount.volume or ANONYMOUS.fullmatch(mount.volume)
    ]
    return tuple(valid[:_MAX_MOUNTS])


def _is_path(target: str) -> bool:
    is_short_text = len(target) <= _MAX_TARGET_CHARS and target.isprintable()
    return is_short_text and clean_paths([target]) == (target,)
