"""The leader's loop that reads metrics and stores the autoscaler's decisions.

While no service is autoscaled, the loop sleeps, and requests no metrics from the nodes.
"""

import asyncio
import logging
from collections.abc import Callable, Sequence

from swarmd.autoscale.demand import Demand, measured, queried
from swarmd.autoscale.scaler import Scaler, current_scaling, rescaled, woken
from swarmd.dispatcher.scheduler.quota import room_for
from swarmd.errors import UnavailableError
from swarmd.lib.bell import Bell
from swarmd.model.ids import RequestID, ServiceID
from swarmd.model.scheduling.autoscale import Policy, policy_of
from swarmd.model.service import Scaling, Service
from swarmd.ports import Prometheus, Seconds, Timestamp
from swarmd.store.apply import Touched
from swarmd.store.entry import Change, Kind
from swarmd.store.sequencer import Write
from swarmd.store.store import Store
from swarmd.store.view import View
from swarmd.usage.collector import CollectUsage

log = logging.getLogger(__name__)

#: Shorter than the nodes' sampling period, so that every sample is seen.
PERIOD_S: Seconds = 4.0
PRINCIPAL = "autoscaler"


class Autoscaler:
    """Scales services during one leadership term."""

    def __init__(self, store: Store, usage: CollectUsage, prometheus: Prometheus) -> None:
        self._store = store
        self._usage = usage
        self._prometheus = prometheus
        self._scalers: dict[ServiceID, Scaler] = {}
        self._bell = Bell()

    async def run(self) -> None:
        """Scale until cancelled.  Raises SwarmError if a decision cannot be written."""
        unwatch = self._store.watch(self._on_change)
        try:
            self._on_change(None)
            running_decisions: dict[ServiceID, asyncio.Task[None]] = {}
            async with asyncio.TaskGroup() as group:
                while True:
                    while not self._scalers:
                        await self._bell.wait()
                    # All services start together, so that they share one collection of usage.  A
                    # service that is still busy skips its turn.
                    running_decisions = {
                        key: task for key, task in running_decisions.items() if not task.done()
                    }
                    for service_id, scaler in self._scalers.items():
                        if service_id not in running_decisions:
                            running_decisions[service_id] = group.create_task(
                                self._scale(service_id, scaler)
                            )
                    await asyncio.sleep(PERIOD_S)
        finally:
            unwatch()

    async def wake(self, service_id: str) -> None:
        """Scale a service from zero to one replica, because a node has seen a connection to it."""
        await self._write(lambda view: woken(view, service_id))

    def _on_change(self, touched: Sequence[Touched] | None) -> None:
        view = self._store.glance()
        if touched is None:
            changed = [*self._scalers, *view.services()]
        else:
            changed = [change.service_id for change in touched if change.kind is Kind.SERVICE]
        for service_id in changed:
            service = view.service(service_id)
            if service is None or service.is_stopped or policy_of(view.spec(service)) is None:
                self._scalers.pop(service_id, None)
            elif service_id not in self._scalers:
                self._scalers[service_id] = Scaler()
                self._bell.ring()

    async def _scale(self, service_id: ServiceID, scaler: Scaler) -> None:
        view = self._store.view()
        service = view.service(service_id)
        if service is None or (policy := policy_of(view.spec(service))) is None:
            return
        demands = await self._read_demands(view, service, policy)
        current = current_scaling(view, service)
        room = room_for(view, service)
        decided = scaler.decide(policy, current, demands, self._store.now(), room)
        if decided != service.scaling:
            await self._write(lambda newest: rescaled(newest, service, decided))
            _log_decision(service.name, current, decided)

    async def _read_demands(self, view: View, service: Service, policy: Policy) -> list[Demand]:
        demands: list[Demand] = []
        async with asyncio.TaskGroup() as group:
            query = group.create_task(self._query(policy)) if policy.query else None
            if policy.targets or policy.wakes:
                demands += measured(view, service, policy, await self._usage(view))
        return [*demands, query.result()] if query else demands

    async def _query(self, policy: Policy) -> Demand:
        try:
            return queried(await self._prometheus.query(policy.prometheus_url, policy.query))
        except UnavailableError as error:
            return Demand(problem=str(error))

    async def _write(self, changes: Callable[[View], Sequence[Change]]) -> None:
        def decide(view: View, _now: Timestamp) -> Sequence[Change]:
            return changes(view)

        await self._store.write(Write(request_id=RequestID(""), principal=PRINCIPAL, decide=decide))


def _log_decision(name: str, before: Scaling, after: Scaling) -> None:
    if after.replicas != before.replicas:
        extra = {"service": name, "replicas": after.replicas, "reason": after.why}
        log.info("scaling a service", extra=extra)
    if after.problem not in ("", before.problem):
        extra = {"service": name, "reason": after.problem}
        log.warning("a metric is missing, so the service is not scaled down", extra=extra)
