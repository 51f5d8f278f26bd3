"""The leader's loop that judges the new version of a service by its HTTP responses.

After a service with HTTP routes is updated, this loop passes the recent responses of its tasks
(from `Windows`) to `routes.release_watch`, which decides whether the new version works.  The
verdict (an `AnswerCheck`) is stored only when it has changed.
"""

import logging
from collections.abc import Sequence
from dataclasses import dataclass

from swarmd.api.writes.verdict import record_check
from swarmd.dispatcher.control.step import update_config
from swarmd.errors import SwarmError
from swarmd.lib.bell import Bell
from swarmd.lib.turns import in_turns
from swarmd.model.ids import RequestID, ServiceID, Version
from swarmd.model.service import AnswerCheck, Service
from swarmd.ports import Seconds, Timestamp
from swarmd.routes.release_watch import ReleaseWatch
from swarmd.routes.releases import begin_check, is_watched, list_old_readings, read_release
from swarmd.routes.windows import Windows
from swarmd.store.apply import Touched
from swarmd.store.entry import Change, Kind
from swarmd.store.sequencer import Write
from swarmd.store.store import Store
from swarmd.store.view import View

log = logging.getLogger(__name__)

_INTERVAL_S: Seconds = 1.0


@dataclass(slots=True)
class _Watched:
    """The watch of one version of a service."""

    version: Version
    watch: ReleaseWatch
    read_at: Timestamp


class ReleaseVerdicts:
    """Judges updates during one leadership term.

    It sleeps without a timer while no service's version awaits a verdict.
    """

    def __init__(self, store: Store, windows: Windows) -> None:
        self._store = store
        self._windows = windows
        self._wakeup = Bell()
        #: the watched services, each with None while it has no traffic
        self._services: dict[ServiceID, _Watched | None] = {}

    async def run(self) -> None:
        """Run until cancelled."""
        unwatch = self._store.watch(self._on_change)
        try:
            async for service_id in in_turns(list(self._store.glance().services())):
                self._note(service_id)
            while True:
                for service_id in list(self._services):
                    await self._judge(service_id)
                await self._wakeup.wait(_INTERVAL_S if self._services else None)
        finally:
            unwatch()

    def _on_change(self, touched: Sequence[Touched] | None) -> None:
        if touched is None:  # any record may have changed
            service_ids = list(self._store.glance().services())
        else:
            service_ids = [
                ServiceID(change.id) for change in touched if change.kind is Kind.SERVICE
            ]
        for service_id in service_ids:
            self._note(service_id)

    def _note(self, service_id: ServiceID) -> None:
        view = self._store.glance()
        if (service := view.service(service_id)) and is_watched(view, service):
            self._services.setdefault(service_id)
            self._wakeup.ring()

    async def _judge(self, service_id: ServiceID) -> None:
        view = self._store.view()
        read_at = self._windows.read_at
        service = view.service(service_id)
        if service is None or not is_watched(view, service):
            del self._services[service_id]
            return
        watched = self._find_watch(view, service)
        self._services[service_id] = watched
        if watched is None:
            return
        if watched.read_at and watched.read_at != read_at:
            watched.watch.add(read_release(view, service, self._windows, watched.read_at))
        watched.read_at = read_at
        await self._record(service, view.current(service).answers, watched.watch.check)

    def _find_watch(self, view: View, service: Service) -> _Watched | None:
        """Return the service's watch, or None while it has no traffic.

        The watch is a new one if a user has changed or resumed the service, or the last write has
        failed.
        """
        existing = self._services[service.id]
        stored_check = view.current(service).answers
        is_same_version = existing is not None and existing.version == service.spec_version
        if (
            existing
            and is_same_version
            and stored_check
            and stored_check.state is existing.watch.check.state
        ):
            return existing
        if (check := stored_check or begin_check(view, service, self._windows)) is None:
            return None
        monitor = update_config(view.spec(service), is_rollback=False).monitor or 0
        watch = ReleaseWatch(check, monitor, list_old_readings(view, service, self._windows))
        return _Watched(service.spec_version, watch, self._windows.read_at)

    async def _record(self, seen: Service, before: AnswerCheck | None, check: AnswerCheck) -> None:
        def decide(view: View, now: Timestamp) -> Sequence[Change]:
            service = view.service(seen.id)
            if service is None or service.spec_version != seen.spec_version:
                return ()
            is_unchanged = is_watched(view, service) and view.current(service).answers == before
            return record_check(view, service, check, now) if is_unchanged else ()

        if decide(self._store.view(), self._store.now()):
            try:
                await self._store.write(
                    Write(request_id=RequestID(""), principal="answer check", decide=decide)
                )
            except SwarmError as error:
                extra = {"service": seen.id, "reason": str(error)}
                log.warning("could not store the verdict on a release", extra=extra)
