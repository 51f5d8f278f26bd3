"""Decides what a rollback keeps: a service's home, its named volumes, and its stack's protection.

A service's *home* is the node that has its data, and a *sticky* service stays on that node.
Services can share the home of one of them, its *owner*.  A stack's *protection* consists of the
labels for backups and mirrors that `swarmd protect` sets.

These settings describe the data, which a rollback of the spec leaves where it is.  So every
rollback, of a service or of a stack, manual or automatic, passes the former specs through
`keep_data_settings`.  `stacks.kept_protection` applies the same rules to the specs that clients
send.

A rollback also opens nothing that is closed; see `model.routing.kept_access`.
"""

import posixpath
from collections.abc import Iterator, Mapping, Sequence

from msgspec.structs import replace

from swarmd.dispatcher.control.versions import next_version
from swarmd.model.deployment.project import ADOPTED_LABEL, is_compose, read_adopted_paths
from swarmd.model.names import NAMESPACE_LABEL
from swarmd.model.routing.kept_access import describe_kept_access, restore_access
from swarmd.model.service import Service, StoredSpec
from swarmd.model.settings import BACKUP, CANARY, STICKY, is_one_off, is_sticky, move_after
from swarmd.model.spec import ModeKind, Mount, ServiceSpec, UpdateConfig, UpdateOrder
from swarmd.model.storage.folders import is_store
from swarmd.model.storage.homes import may_overlap, volumes_of
from swarmd.model.storage.protection import (
    Protection,
    has_own_settings,
    is_protected,
    protect_specs,
)
from swarmd.model.storage.volumes import (
    FAILOVER_MAX_LOSS,
    KEPT_HOME,
    MIRROR,
    PROTECTED,
    REPLICA_SUFFIX,
    SHARED_HOME,
    UNNAMED,
)
from swarmd.model.storage.writers import is_system_path
from swarmd.store.view import View


def keep_data_settings(
    former: Mapping[str, ServiceSpec],
    replaced: Sequence[ServiceSpec],
    protection: Protection | None,
) -> dict[str, ServiceSpec]:
    """Return the specs that a rollback gives a stack's services, by their names.

    `former` has the specs to go back to.  `replaced` has the specs that used the data last, newest
    first.  If `protection` is None, the former specs keep the protection that they have.
    """
    specs = dict(former)
    for spec in replaced:
        if spec.name in specs and not is_compose(spec):
            specs[spec.name] = keep_named_volumes(spec, specs[spec.name])
    # This maps each protected service that the rollback removes to the one that takes its home.
    heirs: dict[str, str] = {}
    for name, spec in specs.items():
        if home_spec := _find_spec_with_data(spec, former, replaced):
            specs[name] = _at_home_of(home_spec, spec)
            if home_spec.name not in former and is_protected(home_spec.labels):
                heirs.setdefault(home_spec.name, name)
    # The owner's labels ask for the home's backups and mirror.  So if the rollback removes the
    # owner, its heir becomes the owner.
    for name, spec in specs.items():
        if heir := heirs.get(spec.labels.get(SHARED_HOME, "")):
            specs[name] = add_labels(spec, {SHARED_HOME: heir})
    # The owner must keep its home even if it mounts nothing itself, because its labels ask for the
    # home's backups and mirror.
    owners = {spec.labels.get(SHARED_HOME) for spec in specs.values()}
    for spec in replaced:
        is_owner = spec.name in owners and spec.labels.get(SHARED_HOME) == spec.name
        if is_owner and spec.name in specs and _lacks_home(specs[spec.name]):
            specs[spec.name] = _at_home_of(spec, specs[spec.name])
    return specs if protection is None else protect_specs(specs, protection)


def restore_version(view: View, service: Service, to: StoredSpec) -> StoredSpec:
    """Return the version that one service gets when it goes back to `to`.

    If any setting is kept, the result is a new version, because the nodes already have `to`, and a
    version's spec must not change.
    """
    current = view.spec(service)
    spec = restore_access(current, to.spec)
    if _describe_data_settings(current) != _describe_data_settings(spec):
        spec = _restore_data_settings(view, service, spec)
    if spec == to.spec:
        return to
    return replace(to, version=next_version(view, service), spec=spec)


def _restore_data_settings(view: View, service: Service, former: ServiceSpec) -> ServiceSpec:
    current = view.spec(service)
    stack = current.labels.get(NAMESPACE_LABEL)
    members = map(view.spec, view.services_in(stack) if stack else ())
    specs = {spec.name: spec for spec in members if not is_one_off(spec.labels)}
    protection = {name: spec.labels for name, spec in specs.items() if spec.labels.get(PROTECTED)}
    specs[service.name] = _stay_in_home(view, current, former)
    if stack and service.name in protection and NAMESPACE_LABEL not in former.labels:
        specs[service.name] = add_labels(specs[service.name], {NAMESPACE_LABEL: stack})
    return keep_data_settings(specs, [current], protection)[service.name]


def keep_project_home(current: ServiceSpec, spec: ServiceSpec) -> ServiceSpec:
    """Return the spec that a service of `swarmd up` gets when a stack file takes it back.

    That change replaces the service's tasks, and without their home they might start on empty
    volumes.  A home that the file lacks gets the label `KEPT_HOME`, so that later deployments keep
    it too.
    """
    if is_compose(spec) or not is_compose(current):
        return spec
    kept = keep_data_settings({spec.name: spec}, [current], None)[spec.name]
    if is_sticky(kept.labels) and not is_sticky(spec.labels):
        return add_labels(kept, {KEPT_HOME: "yes"})
    return kept


def keep_named_volumes(current: ServiceSpec, spec: ServiceSpec) -> ServiceSpec:
    """Return `spec` with the volumes that swarmd has named for `current`.

    A path at which `spec` mounts something else is left alone.
    """
    if is_compose(spec):
        return spec
    taken_paths = {
        _get_path(mount) for mount in spec.mounts if mount.source or mount.type != "volume"
    }
    prefix = f"{current.labels.get(NAMESPACE_LABEL, current.name)}_{UNNAMED}"
    named_mounts = [mount for mount in current.mounts if mount.source.startswith(prefix)]
    if not is_compose(current):
        adopted_paths = read_adopted_paths(current.labels)
        named_mounts = [mount for mount in named_mounts if _get_path(mount) in adopted_paths]
    return add_named_volumes(
        spec, [mount for mount in named_mounts if _get_path(mount) not in taken_paths]
    )


def add_named_volumes(spec: ServiceSpec, named: Sequence[Mount]) -> ServiceSpec:
    """Return the spec with these mounts in place of its anonymous volumes.

    Their paths are recorded in the label `ADOPTED_LABEL`.
    """
    container = spec.task_template.container_spec
    if not named or container is None:
        return spec
    paths = set(map(_get_path, named))
    others = (mount for mount in container.mounts if _get_path(mount) not in paths)
    container = replace(container, mounts=(*others, *named))
    spec = replace(spec, task_template=replace(spec.task_template, container_spec=container))
    adopted_paths = ":".join(sorted(paths | read_adopted_paths(spec.labels)))
    return add_labels(spec, {ADOPTED_LABEL: adopted_paths})


def _get_path(mount: Mount) -> str:
    return posixpath.normpath(mount.target)


def add_labels(spec: ServiceSpec, labels: Mapping[str, str]) -> ServiceSpec:
    """Return the spec with these labels added."""
    return replace(spec, labels={**spec.labels, **labels})


def describe_kept_in_rollback(former: ServiceSpec, restored: ServiceSpec) -> Iterator[str]:
    """Yield how a rollback departs from the former spec, and how to undo that if it is unwanted."""
    yield from describe_kept_access(former, restored)
    name = restored.name
    stack = restored.labels.get(NAMESPACE_LABEL, name)
    if is_protected(restored.labels):
        if not is_protected(former.labels):
            yield describe_kept_protection(restored)
        return
    if is_protected(former.labels):
        yield f"{name} does not get its protection back. For that, run `swarmd protect {stack}`"
    if is_sticky(restored.labels) and not is_sticky(former.labels):
        yield describe_kept_home(restored)


def describe_kept_protection(spec: ServiceSpec) -> str:
    """Return the notice that a service stays protected, although the requested spec was not."""
    stack = spec.labels.get(NAMESPACE_LABEL)
    return f"{spec.name} stays protected. To end that, run `swarmd protect --off {stack}`"


def describe_kept_home(restored: ServiceSpec) -> str:
    """Return the notice that a service keeps a home which its former spec did not have."""
    return f"{restored.name} stays sticky, so that it keeps running on the node with its data"


def _describe_data_settings(spec: ServiceSpec) -> tuple[object, ...]:
    """Return the settings that must differ between two specs for a rollback to keep anything.

    A change of an interval or a schedule alone is rolled back as usual.
    """
    values = (spec.labels.get(label) for label in (STICKY, SHARED_HOME, PROTECTED, ADOPTED_LABEL))
    has_copies = (bool(spec.labels.get(label)) for label in (BACKUP, MIRROR, FAILOVER_MAX_LOSS))
    return (*values, *has_copies)


def _stay_in_home(view: View, current: ServiceSpec, former: ServiceSpec) -> ServiceSpec:
    """Return the former spec with the shared home that it must use.

    A service that is rolled back alone neither leaves a protected home, nor joins a home whose
    owner is gone.
    """
    owner = current.labels.get(SHARED_HOME)
    former_owner = former.labels.get(SHARED_HOME)
    if not (owner and former_owner) or (owner != former.name and has_own_settings(former.labels)):
        return former
    if current.labels.get(PROTECTED) or view.service_named(former_owner) is None:
        return replace(former, labels={**former.labels, SHARED_HOME: owner})
    return former


def _lacks_home(spec: ServiceSpec) -> bool:
    return spec.mode.kind is ModeKind.REPLICATED and not is_sticky(spec.labels)


def _find_spec_with_data(
    spec: ServiceSpec, former: Mapping[str, ServiceSpec], replaced: Sequence[ServiceSpec]
) -> ServiceSpec | None:
    """Return the replaced spec whose home holds the data that the former `spec` uses.

    Such a spec has the same name, or else a name that the rollback removes, as after a rename.
    Return None if there is none, or if `spec` has a home of its own to return to.
    """
    if spec.mode.kind is not ModeKind.REPLICATED or spec.labels.get(SHARED_HOME):
        return None
    data = list_local_data(spec)
    candidates = (
        other for other in replaced if other.name == spec.name or other.name not in former
    )
    home_spec = next((other for other in candidates if data & list_local_data(other)), None)
    if home_spec is None or not is_sticky(home_spec.labels):
        return None
    if is_sticky(spec.labels):
        # The spec has a home of its own.  It stays in a shared one only if a protection set that up.
        return home_spec if is_protected(home_spec.labels) and not move_after(spec.labels) else None
    has_opted_out = spec.labels.get(STICKY) == "no" and not home_spec.labels.get(PROTECTED)
    return None if has_opted_out else home_spec


def list_local_data(spec: ServiceSpec) -> set[str]:
    """Return the mounted volumes and directories whose content differs from node to node."""
    volumes = (volume.name for volume in volumes_of(spec) if volume.is_local and volume.name)
    paths = (mount.source for mount in spec.mounts if mount.type == "bind")
    return {
        *(name.removesuffix(REPLICA_SUFFIX) for name in volumes if not is_store(name)),
        *(path for path in paths if not is_system_path(path)),
    }


def _at_home_of(home_spec: ServiceSpec, spec: ServiceSpec) -> ServiceSpec:
    """Return `spec` with the home of `home_spec`."""
    if KEPT_HOME in home_spec.labels:
        spec = add_labels(spec, {KEPT_HOME: home_spec.labels[KEPT_HOME]})
    return put_at_home(spec, home_spec.labels.get(SHARED_HOME, ""))


def put_at_home(spec: ServiceSpec, owner: str) -> ServiceSpec:
    """Return the spec with a home, and without settings that start a second task on its data.

    Without an `owner`, each replica has a home of its own.
    """
    labels = {label: text for label, text in spec.labels.items() if label != CANARY}
    labels[STICKY] = "yes"
    if owner:
        labels[SHARED_HOME] = owner
    spec = replace(spec, labels=labels)
    if may_overlap(spec):
        return spec
    return replace(
        spec,
        update_config=_stop_first(spec.update_config),
        rollback_config=_stop_first(spec.rollback_config),
    )


def _stop_first(config: UpdateConfig | None) -> UpdateConfig | None:
    if config is None or config.order is not UpdateOrder.START_FIRST:
        return config
    return replace(config, order=UpdateOrder.STOP_FIRST)
