"""Decides which services keep their new version when another service cannot be rolled back.

A service is *bound* to a kept service if its former version could damage their data.  It is always
kept too.  A service is *needed* if a kept service may only work with its new version.  It is kept
too, unless that would keep a version that has failed.  This module does no I/O.
"""

from collections.abc import Collection

from swarmd.dispatcher.control.migrations import list_started_versions, shares_format
from swarmd.dispatcher.swarm_logins import repository_of
from swarmd.model.names import BUILT
from swarmd.model.payload import payload_ids
from swarmd.model.scheduling.dependencies import awaited_names
from swarmd.model.service import StoredSpec
from swarmd.model.settings import is_one_off
from swarmd.model.storage.folders import find_versions
from swarmd.model.storage.migration import find_written_data, is_same_image
from swarmd.model.storage.volumes import SHARED_HOME
from swarmd.model.task import TaskState
from swarmd.ports import Timestamp
from swarmd.stacks.progress import State, judged
from swarmd.store.view import View


class PartialRollback:
    """Compares a stack with `after`, the state that a complete rollback would produce.

    Attributes:
        changed: the names of the services that this rollback would change, create or remove.
    """

    def __init__(self, view: View, after: View, stack: str, now: Timestamp) -> None:
        self._new_specs = _find_specs(view, stack)
        self._old_specs = _find_specs(after, stack)
        self.changed = {
            name
            for name in (*self._new_specs, *self._old_specs)
            if self._new_specs.get(name) != self._old_specs.get(name)
        }
        self._progress = {
            progress.name: progress for progress in judged(view, view.services_in(stack), now)
        }
        self._started_jobs = {name for name in self.changed if self._has_run_new_job(view, name)}

    def select_kept(self, at_risk: Collection[str]) -> set[str]:
        """Return the names in `at_risk`, and those of the services that must stay with them."""
        kept = self._add_bound_services({*at_risk, *self._started_jobs})
        failed = {name for name, progress in self._progress.items() if progress.has_failed} - kept
        while True:
            needed = (name for name in sorted(self.changed - kept) if self._is_needed(name, kept))
            # Keep one more service, with those bound to it, unless that would keep a failed one.
            candidates = (self._add_bound_services({name}) | kept for name in needed)
            extended = next(filter(failed.isdisjoint, candidates), None)
            if not extended:
                return kept
            kept = extended

    def _has_run_new_job(self, view: View, name: str) -> bool:
        service = view.service_named(name)
        old = self._old_specs.get(name)
        if service is None:
            return False
        tasks = view.tasks_of(service.id).values()
        completed = {task.spec_version for task in tasks if task.state is TaskState.COMPLETE}
        return any(
            started.spec.runs_to_completion or started.version in completed
            for started in list_started_versions(view, service)
            if not (old and is_same_image(started, old))
        )

    def _add_bound_services(self, names: set[str]) -> set[str]:
        """Return these names, plus the names of all services bound to them, even indirectly."""
        staying = list(names)
        for kept_name in staying:  # the list grows during the loop
            if kept_name in self._new_specs:
                others = self.changed.difference(staying)
                staying.extend(name for name in others if self._is_bound(name, kept_name))
        return set(staying)

    def _is_bound(self, name: str, kept: str) -> bool:
        """Whether it is unsafe to roll `name` back while `kept` keeps its new version."""
        former_version = self._old_specs.get(name)
        kept_version = self._new_specs[kept]
        kept_dependencies = set(awaited_names(kept_version.spec))
        if former_version is None:
            return name.lower() in kept_dependencies
        if _disagree_on_data(former_version, kept_version):
            return True
        if not (self._changes_image(name) and self._changes_image(kept)):
            return False
        return (
            # A job may have changed a database's schema, and the users of that are unknown.
            kept in self._started_jobs
            or shares_format(kept_version, former_version)
            or not self._list_programs(name).isdisjoint(self._list_programs(kept))
            # Both depend on the same service, such as a database.
            or not kept_dependencies.isdisjoint(awaited_names(former_version.spec))
        )

    def _is_needed(self, name: str, kept: Collection[str]) -> bool:
        """Whether the service's change may go with that of a kept one, as a new password would."""
        if name not in self._new_specs or name not in self._old_specs:
            return name in self._new_specs
        spec = self._new_specs[name].spec
        progress = self._progress[name]
        others = [self._new_specs[other].spec for other in kept if other in self._new_specs]
        if any(name.lower() in awaited_names(other) for other in others):
            return True
        return (progress.state is State.DONE or progress.has_started) and any(
            other.name.lower() in awaited_names(spec)
            or not set(payload_ids(spec)).isdisjoint(payload_ids(other))
            for other in others
        )

    def _changes_image(self, name: str) -> bool:
        old = self._old_specs.get(name)
        new = self._new_specs.get(name)
        return not (old and new and is_same_image(old, new))

    def _list_programs(self, name: str) -> set[str]:
        """Return the repositories of the service's old and new images.

        All builds of a project count as one program, because they may have the same sources.
        """
        images = (
            specs[name].spec.image for specs in (self._old_specs, self._new_specs) if name in specs
        )
        return {BUILT if image.startswith(BUILT) else repository_of(image) for image in images}


def _find_specs(view: View, stack: str) -> dict[str, StoredSpec]:
    current = map(view.current, view.services_in(stack))
    return {stored.spec.name: stored for stored in current if not is_one_off(stored.spec.labels)}


def _disagree_on_data(first: StoredSpec, second: StoredSpec) -> bool:
    """Whether the specs want different versions of one folder, or different homes for one volume.

    A volume's *home* is the node on which the services that use it must run.
    """
    ours = _find_folder_versions(first)
    theirs = _find_folder_versions(second)
    if any(ours[name] != theirs[name] for name in ours.keys() & theirs.keys()):
        return True
    homes = {stored.spec.labels.get(SHARED_HOME) for stored in (first, second)}
    return len(homes) > 1 and bool(
        find_written_data(first.spec, second.spec) or find_written_data(second.spec, first.spec)
    )


def _find_folder_versions(stored: StoredSpec) -> dict[str, str]:
    container = stored.spec.task_template.container_spec
    mounts = container.mounts if container else ()
    return find_versions([(mount.source, mount.target) for mount in mounts])
