"""Speeds up the rolling updates of many tasks in a forecast (the simulation in `forecast`).

Replacing tasks one by one scans all nodes for each task.  If those scans would take too long, the
forecast replaces more tasks at once, and drops delays that would outlast the forecast.  Every task
still gets a suitable node, but possibly not the node that the real update chooses.  This module
does no I/O.
"""

import math
from collections.abc import Sequence

import msgspec

from swarmd.defaults import UPDATE_MONITOR
from swarmd.dispatcher.control.slots import Cleanliness
from swarmd.dispatcher.control.step import update_config
from swarmd.model.service import Service, StoredSpec, UpdateState
from swarmd.model.spec import UpdateConfig
from swarmd.ports import Timestamp
from swarmd.store.entry import PutSpec
from swarmd.store.view import View

#: The budget of node checks for a forecast, which takes about half a second.
_MAX_NODE_CHECKS = 50_000


class _Update(msgspec.Struct, frozen=True, kw_only=True):
    """An update that has tasks left to replace."""

    stored: StoredSpec
    config: UpdateConfig
    #: tasks to replace
    count: int

    @property
    def at_once(self) -> int:
        """How many tasks are replaced at once."""
        return self.config.parallelism or self.count

    @property
    def steps(self) -> int:
        """The number of batches, which run one after the other."""
        return math.ceil(self.count / self.at_once)

    @property
    def duration(self) -> int:
        """The update's duration in nanoseconds, if programs start at once."""
        return self.steps * (self.config.delay + UPDATE_MONITOR)


def fast_forwarded(view: View, horizon: Timestamp) -> tuple[Sequence[PutSpec], bool]:
    """Return specs changed to update faster, and whether the forecast's placement stays exact."""
    updates = [
        pending_update
        for service in view.services().values()
        if (pending_update := _find_pending_update(view, service))
    ]
    node_checks = sum(update.steps for update in updates) * len(view.nodes())
    speedup = math.ceil(node_checks / _MAX_NODE_CHECKS)
    shortened = [
        _shorten(update, speedup, has_delay=update.duration < horizon)
        for update in updates
        if speedup > 1 or update.duration >= horizon
    ]
    specs = {service.id: view.current(service) for service in view.services().values()}
    changed = {put.record.service_id: put.record for put in shortened}
    # A forecast has no traffic, so a check of the new tasks' answers would never end.  Drop it.
    changes = [
        PutSpec(record=msgspec.structs.replace(stored, answers=None))
        for stored in (specs | changed).values()
        if stored.answers or stored.service_id in changed
    ]
    is_exact = speedup <= 1
    return changes, is_exact


def _find_pending_update(view: View, service: Service) -> _Update | None:
    status = service.update_status
    if status is not None and status.state.is_paused:
        return None
    tasks = view.tasks_of(service.id).values()
    older = [task for task in tasks if task.spec_version != service.spec_version and task.is_wanted]
    if not older:
        return None
    cleanliness = Cleanliness(view, service)
    count = sum(not cleanliness.is_clean(task) for task in older)
    stored = view.stored_spec(service.id, service.spec_version)
    if not count or stored is None:
        return None
    is_rollback = status is not None and status.state is UpdateState.ROLLBACK_STARTED
    config = update_config(stored.spec, is_rollback=is_rollback)
    return _Update(stored=stored, config=config, count=count)


def _shorten(update: _Update, speedup: int, *, has_delay: bool) -> PutSpec:
    """Return the spec with a faster update.

    If the real update would keep a task running throughout, this one does too.
    """
    max_parallelism = max(update.at_once, update.count - 1)
    config = msgspec.structs.replace(
        update.config,
        parallelism=min(update.at_once * speedup, max_parallelism),
        delay=update.config.delay if has_delay else 0,
    )
    spec = msgspec.structs.replace(update.stored.spec, update_config=config, rollback_config=config)
    return PutSpec(record=msgspec.structs.replace(update.stored, spec=spec))
