"""The leader's loop that polls the proxies' counters, and tells the proxies which tasks to eject.

One such poll is a *reading*.  An *ejected* task gets no requests for a while, because it fails
while the other tasks of its service succeed.
"""

import asyncio
from collections.abc import Mapping, Sequence
from contextlib import suppress

from msgspec.structs import replace

from swarmd.dispatcher.control.versions import canary_shares
from swarmd.dispatcher.feed.build import is_serving
from swarmd.errors import SwarmError
from swarmd.lib.bell import Broadcast
from swarmd.model.ids import NodeID
from swarmd.peers import methods
from swarmd.ports import Seconds
from swarmd.ports.proxy import RouteKey
from swarmd.routes.ejection import Ejections
from swarmd.routes.feed import RouteFeed
from swarmd.routes.outages import Outages, is_suspect
from swarmd.routes.samples import ProxyCalls
from swarmd.routes.windows import RECENT, Report, Summary, Windows
from swarmd.store.store import Store
from swarmd.store.view import View
from swarmd.wire.packed import pack

READ_INTERVAL_S: Seconds = 3.0
#: The most idle nodes that one reading asks.  Nodes that have had no request lately take turns, so
#: that polling an idle swarm costs the same at any size.
_IDLE_NODES_PER_READING = 24


class TrafficMonitor:
    """Polls the proxies during one leadership term, starting when the swarm has a route."""

    def __init__(self, store: Store, feed: RouteFeed, calls: ProxyCalls | None) -> None:
        self._store = store
        self._feed = feed
        self._calls = calls
        self.windows = Windows()
        self.outages = Outages(self.windows)
        self.ejections = Ejections(self.windows)
        #: notified after each reading
        self.updated = Broadcast()
        #: when each node last reported requests
        self._active_at: dict[NodeID, int] = {}
        #: the idle nodes that are still to be asked in later readings
        self._queue: list[NodeID] = []

    @property
    def is_needed(self) -> bool:
        """Whether the proxies have a route."""
        return bool(self._feed.served)

    async def run(self) -> None:
        """Run until cancelled."""
        clock = asyncio.get_running_loop().time
        while self._calls:
            if self.is_needed:
                # Refresh the table here, because no node asks for it once the last route has gone.
                with suppress(SwarmError):
                    await self._feed.refresh()
            began = clock()
            ejected = self.ejections.list_ejected()
            view = self._store.view()
            node_ids = self._choose_nodes()
            self._judge(
                await self._calls.ask(view, node_ids, methods.TRAFFIC, pack(ejected), Report)
            )
            self.updated.notify()
            newly_ejected = set(self.ejections.list_ejected()) - set(ejected)
            if not newly_ejected:  # otherwise the next reading tells the nodes at once
                await asyncio.sleep(began + READ_INTERVAL_S - clock())

    def _choose_nodes(self) -> set[NodeID]:
        if not self.is_needed:
            return set()
        since = self._store.now() - RECENT
        self._active_at = {key: time for key, time in self._active_at.items() if time > since}
        queue = self._queue or sorted(self._feed.node_ids - self._active_at.keys())
        self._queue = queue[_IDLE_NODES_PER_READING:]
        return {*self._active_at, *queue[:_IDLE_NODES_PER_READING]} & self._feed.node_ids

    def _judge(self, reports: Mapping[NodeID, Report]) -> None:
        view = self._store.view()
        now = self._store.now()
        self._active_at |= {node_id: now for node_id, report in reports.items() if report}
        summaries = [
            (key, _drop_unknown_tasks(view, key[0], summary))
            for report in reports.values()
            for key, summary in dict(report).items()
            if key in self._feed.served
        ]
        self.windows.add(summaries, now)
        self._update_outages(summaries)
        self._update_ejections(view, summaries)

    def _update_outages(self, summaries: Sequence[tuple[RouteKey, Summary]]) -> None:
        """Judge the routes that have an outage, and those that look suspect in this reading."""
        suspects = [key for key, summary in summaries if is_suspect(summary.total)]
        routes = filter(None, map(self._feed.served.get, (*self.outages.current, *suspects)))
        # Skip closed routes, which are reported already, and previews, which answer 503 while no
        # canary runs.
        self.outages.update(
            {
                route.key: route.timeout_s
                for route in routes
                if not (route.is_closed or route.is_preview)
            }
        )

    def _update_ejections(self, view: View, summaries: Sequence[tuple[RouteKey, Summary]]) -> None:
        """Judge the services that have an ejection, and those that have a suspect task now."""
        timeouts = dict.fromkeys(self.ejections.current, 0)
        sticky_ids = set()
        for key, summary in summaries:
            service_id, _ = key
            route = self._feed.served[key]
            if any(map(is_suspect, summary.tasks.values())):
                timeouts[service_id] = route.timeout_s
            if route.cookie:
                sticky_ids.add(service_id)
        for service_id, timeout_s in timeouts.items():
            self.ejections.update(
                service_id,
                _group_tasks(view, service_id),
                timeout_s,
                is_sticky=service_id in sticky_ids,
            )


def _drop_unknown_tasks(view: View, service_id: str, summary: Summary) -> Summary:
    """Keep only the tasks that the store knows.

    Ids that a node has invented would fill the leader's memory, and push the real ones out.
    """
    stored_tasks = view.tasks_of(service_id)
    return replace(
        summary, tasks={key: tally for key, tally in summary.tasks.items() if key in stored_tasks}
    )


def _group_tasks(view: View, service_id: str) -> dict[str, int]:
    """Return the tasks that may be ejected, each with the number of its group of peers.

    Canaries are left out, and during an update each version is a group of its own.  A new version
    must keep getting requests even if it fails, or there would be no evidence to judge it by.
    """
    if (service := view.service(service_id)) is None:
        return {}
    canaries = canary_shares(view, service)
    status = service.update_status
    is_updating = status is not None and status.state.is_under_way
    return {
        task.id: task.spec_version if is_updating else 0
        for task in view.tasks_of(service_id).values()
        if is_serving(view, task) and task.spec_version not in canaries
    }
