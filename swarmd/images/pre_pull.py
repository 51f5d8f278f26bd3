"""The leader's loop that has nodes pull an update's image before the first old task stops.

The code that updates services starts the wait for these pulls, and enforces its timeout. A new
leader repeats the pulls.
"""

import asyncio
import logging
from collections.abc import Callable, Sequence

from swarmd.agent.assigned import SpecKey
from swarmd.agent.pulls import make_pre_pull
from swarmd.dispatcher.control.work_queue import WorkQueue
from swarmd.dispatcher.images import credentials, is_pre_pulling, nodes_of, pre_pull_ended
from swarmd.dispatcher.swarm_logins import header, login_of
from swarmd.errors import SwarmError, UnavailableError
from swarmd.explain.forecast import Forecast
from swarmd.images.sources import PullOn
from swarmd.lib.bell import Bell
from swarmd.lib.tasks import convert_bugs
from swarmd.model.ids import NodeID, RequestID
from swarmd.model.service import Service
from swarmd.ports import Crypto, Timestamp
from swarmd.store.apply import Touched
from swarmd.store.entry import Change, Kind
from swarmd.store.sequencer import Write
from swarmd.store.store import Store
from swarmd.store.view import View

log = logging.getLogger(__name__)

#: The most nodes that pull one service's image at the same time.
_MAX_CONCURRENT_PULLS = 16
_ERROR_CHARS = 400
_RETRY_INTERVAL_S = 1.0


async def planned_nodes(
    view: View, service: Service, now: Timestamp, work: WorkQueue | None = None
) -> set[NodeID]:
    """The nodes on which the update is expected to start tasks."""
    forecast = Forecast(view, now, work=work)
    forecast.change(*pre_pull_ended(view, service))
    for _ in forecast.run():
        await asyncio.sleep(0)
    return nodes_of(forecast.view(), view.specs_of(service.id)[service.spec_version])


class PrePulls:
    """Runs the pre-pulls of one leadership term."""

    def __init__(
        self,
        store: Store,
        pull_on: PullOn,
        crypto: Crypto,
        fork_work: Callable[[View], WorkQueue | None],
    ) -> None:
        self._fork_work = fork_work
        self._store = store
        self._pull_on = pull_on
        self._crypto = crypto
        self._running: dict[SpecKey, asyncio.Task[None]] = {}
        self._planned: dict[SpecKey, set[NodeID]] = {}
        self._bell = Bell()

    def planned(self, key: SpecKey) -> list[NodeID]:
        """The nodes in the running pre-pull of a spec."""
        return sorted(self._planned.get(key, ()))

    async def run(self) -> None:
        """Run until cancelled.  Raises SwarmError if a result cannot be written."""
        unwatch = self._store.watch(self._on_change)
        try:
            async with asyncio.TaskGroup() as group:
                while True:
                    self._reconcile(group)
                    await self._bell.wait()
        finally:
            unwatch()

    def _on_change(self, touched: Sequence[Touched] | None) -> None:
        view = self._store.glance()
        changed_services = (
            view.service(change.service_id)
            for change in touched or ()
            if change.kind is Kind.SERVICE
        )
        if touched is None or any(
            self._running or (service and is_pre_pulling(service)) for service in changed_services
        ):
            self._bell.ring()

    def _reconcile(self, group: asyncio.TaskGroup) -> None:
        view = self._store.view()
        current = {
            (service.id, service.spec_version): service for service in view.services().values()
        }
        # A pull is not cancelled when the update stops waiting for it, because the new tasks still
        # need its layers.
        for key, task in list(self._running.items()):
            if task.done() or key not in current:
                self._running.pop(key).cancel()
                self._planned.pop(key, None)
        for key, service in current.items():
            if is_pre_pulling(service) and key not in self._running:
                self._running[key] = group.create_task(self._pre_pull(view, service))

    async def _pre_pull(self, view: View, service: Service) -> None:
        spec = view.spec(service)
        auth = header(self._crypto, login_of(view, spec.image), credentials(view, service))
        pull = make_pre_pull(view.current(service), spec.image, auth)
        planned = await planned_nodes(view, service, self._store.now(), self._fork_work(view))
        self._planned[pull.version] = planned
        nodes = (node for node in view.nodes().values() if node.id in planned)
        errors: list[str] = []

        async def work() -> None:
            # The workers share the generator, so each node is taken by one of them.
            for node in nodes:
                try:
                    if error := await convert_bugs(
                        self._pull_on(node, pull), SwarmError, SwarmError
                    ):
                        errors.append(f"{node.hostname}: {error}"[:_ERROR_CHARS])
                except SwarmError as failure:
                    extra = {"service": service.name, "node": node.id, "reason": str(failure)}
                    log.warning("skipping a node in a pre-pull", extra=extra)

        def decide(newest: View, _now: Timestamp) -> Sequence[Change]:
            return pre_pull_ended(newest, service, min(errors, default=""))

        async with asyncio.TaskGroup() as group:
            for _ in range(_MAX_CONCURRENT_PULLS):
                group.create_task(work())
        await self._record(Write(request_id=RequestID(""), principal="pre-pull", decide=decide))

    async def _record(self, write: Write) -> None:
        """Store a result.  If the leadership is lost meanwhile, this loop is cancelled."""
        while True:
            try:
                await self._store.write(write)
            except UnavailableError as error:
                extra = {"reason": str(error)}
                log.info("could not store the end of a pre-pull, trying again", extra=extra)
                await asyncio.sleep(_RETRY_INTERVAL_S)
            else:
                return
