"""The leader's loop that judges canary updates by the proxies' statistics.

In a *canary* update, a few tasks run the new version first.  While the canary is *on trial*, this
loop collects the proxies' request statistics (the *figures*).  `api.writes.verdict` then decides
from them whether the update goes on.
"""

import asyncio
import logging
from collections.abc import Mapping, Sequence
from typing import NamedTuple

from swarmd.api.writes.verdict import is_on_trial, weigh
from swarmd.errors import SwarmError
from swarmd.lib.bell import Bell
from swarmd.model.ids import RequestID, ServiceID
from swarmd.model.service import Figures, Service
from swarmd.ports import Seconds, Timestamp
from swarmd.routes.releases import may_ask_for_login
from swarmd.routes.samples import Growth, ReadSamples
from swarmd.routes.windows import Windows
from swarmd.store.apply import Touched
from swarmd.store.entry import Change, Kind
from swarmd.store.sequencer import Write
from swarmd.store.store import Store
from swarmd.store.view import View

log = logging.getLogger(__name__)

#: The interval between two readings of the statistics.
PERIOD_S: Seconds = 3.0


class _Trial(NamedTuple):
    """Identifies one trial.  Both starting and resuming an update begin a new one."""

    service_id: ServiceID
    started_at: Timestamp
    resumed_at: Timestamp


class CanaryVerdicts:
    """Judges canaries during one leadership term.  It has no timer while none is on trial."""

    def __init__(self, store: Store, read: ReadSamples, windows: Windows | None = None) -> None:
        self._store = store
        self._read = read
        self._wakeup = Bell()
        #: the routes' recent traffic; unlike the figures, it tells a 401 from other 4xx responses
        self._windows = windows
        #: the services that may be on trial, as an ordered set
        self._services: dict[ServiceID, None] = {}
        #: for each trial, what its counters have gained from one reading to the next
        self._growths: dict[_Trial, Growth] = {}

    async def run(self) -> None:
        """Run until cancelled."""
        unwatch = self._store.watch(self._on_change)
        try:
            self._on_change(None)
            while True:
                while not self._services:
                    await self._wakeup.wait()
                await self._read_and_weigh()
                await asyncio.sleep(PERIOD_S)
        finally:
            unwatch()

    def _on_change(self, touched: Sequence[Touched] | None) -> None:
        view = self._store.glance()
        if touched is None:  # any record may have changed
            service_ids = list(view.services())
        else:
            service_ids = [
                ServiceID(change.id) for change in touched if change.kind is Kind.SERVICE
            ]
        for service_id in service_ids:
            if (service := view.service(service_id)) and is_on_trial(view, service):
                self._services[service_id] = None
                self._wakeup.ring()

    async def _read_and_weigh(self) -> None:
        view = self._store.view()
        on_trial = [
            service
            for service in map(view.service, self._services)
            if service and is_on_trial(view, service)
        ]
        self._services = dict.fromkeys(service.id for service in on_trial)
        self._growths = {
            trial: self._growths.get(trial) or Growth(trial.service_id)
            for trial in map(_trial_of, on_trial)
        }
        readings = await self._read(view, tuple(self._services)) if on_trial else {}
        for trial, growth in self._growths.items():
            await self._weigh(trial, growth.since_last(readings))

    async def _weigh(self, trial: _Trial, new_figures: Mapping[str, Figures]) -> None:
        def decide(view: View, now: Timestamp) -> Sequence[Change]:
            service = view.service(trial.service_id)
            if service is None or _trial_of(service) != trial:
                return ()
            is_login = self._windows is not None and may_ask_for_login(view, service, self._windows)
            return weigh(view, service, new_figures, now, may_be_login=is_login)

        if decide(self._store.view(), self._store.now()):
            try:
                await self._store.write(
                    Write(request_id=RequestID(""), principal="canary verdict", decide=decide)
                )
            except SwarmError as error:
                extra = {"service": trial.service_id, "reason": str(error)}
                log.warning("could not store the figures of a canary", extra=extra)


def _trial_of(service: Service) -> _Trial:
    status = service.update_status
    if status is None:
        return _Trial(service.id, 0, 0)
    return _Trial(service.id, status.started_at, status.resumed_at)
