"""Runs the probes of this node's containers, and hands their verdicts to the worker.

The probes are a service's readiness and liveness probes, and the wait for its ports.  A *verdict*
is the conclusion from several results of a probe (see `probes`).  The *worker* decides the next
step for each task.
"""

import asyncio
import contextlib
import logging
from collections.abc import Callable, Iterable
from functools import partial

from swarmd.agent.local import Local
from swarmd.agent.port_wait import record_port
from swarmd.agent.presence import LocalContainer
from swarmd.agent.probes import (
    EAGER_PAUSE,
    Liveness,
    Readiness,
    choose_port_interval,
    on_the_beat,
    with_liveness,
    with_readiness,
)
from swarmd.model.containers.container_options import Probe, options_of
from swarmd.model.deployment.rollout import PORT_WAIT
from swarmd.model.ids import ServiceID, TaskID
from swarmd.model.settings import value
from swarmd.model.spec import SECOND
from swarmd.model.task import TaskState
from swarmd.ports import Timestamp
from swarmd.ports.task_probes import ProbeRequest, TaskProbes

log = logging.getLogger(__name__)

#: The longest interval between probes of a port that did not open in time.
_CLOSED_PORT_INTERVAL = 5 * SECOND
#: How long a task that answers on one port waits for its other ports.  Many services publish a port
#: that they never open, so the wait is short, and the service's next tasks on this node skip such a
#: port.
_OTHER_PORTS_WAIT_S = 10.0
_MAX_REMEMBERED_SERVICES = 1000

Change = Callable[[TaskID, Callable[[Local], Local]], None]


class Prober:
    """Runs one loop for each probe of each running container."""

    def __init__(
        self,
        probes: TaskProbes,
        now: Callable[[], Timestamp],
        change: Change,
        group: asyncio.TaskGroup,
    ) -> None:
        self._probes = probes
        self._now = now
        self._update_task = change
        self._group = group
        #: the probe loops of each container, by (task id, pid, address)
        self._loops: dict[tuple[TaskID, int, str], list[asyncio.Task[None]]] = {}
        #: the ports that each service's last task never opened, oldest service first
        self._unused_ports: dict[ServiceID, set[int]] = {}

    def follow(self, containers: Iterable[LocalContainer]) -> None:
        """Probe those of the containers that run and are wanted, and no others.

        After a pause, a container's probes count afresh.
        """
        to_probe = {
            (container.task.id, container.pid, container.address): container
            for container in containers
            if container.pid and container.task.is_wanted and not container.is_paused
        }
        for key in [key for key in self._loops if key not in to_probe]:
            for loop in self._loops.pop(key):
                loop.cancel()
        for key, container in to_probe.items():
            if key not in self._loops:
                self._loops[key] = self._start_probes(container)

    def _start_probes(self, container: LocalContainer) -> list[asyncio.Task[None]]:
        options = options_of(container.spec)
        loops = []
        if probe := options.ready:
            results = Readiness(probe, self._now(), has_run=container.state is TaskState.RUNNING)
            loops.append(self._probe_forever(container, probe, results))
        if probe := options.live:
            loops.append(self._probe_forever(container, probe, Liveness(probe, self._now())))
        if container.awaited_ports:
            loops.append(self._await_port(container))
        return [self._group.create_task(loop) for loop in loops]

    async def _await_port(self, container: LocalContainer) -> None:
        """Probe the container's ports, and record when they answer or the wait times out.

        Each call of `poll` returns when one more port has answered.  There are three stages: the
        wait for the first port, a short wait for the others, and slow probing of the rest.
        """
        started_at = self._now()
        closed = set(container.awaited_ports)
        poll = partial(self._poll_ports, container, closed, started_at)
        try:
            async with asyncio.timeout(value(container.spec.labels, PORT_WAIT) / SECOND):
                await poll(EAGER_PAUSE)
        except TimeoutError:
            self._update_task(container.task.id, partial(record_port, is_open=False))
            await poll(_CLOSED_PORT_INTERVAL)
        unused = self._unused_ports.get(container.task.service_id, set())
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(_OTHER_PORTS_WAIT_S):
                while closed - unused:
                    await poll(EAGER_PAUSE)
        self._remember_unused(container.task.service_id, closed)
        self._update_task(container.task.id, partial(record_port, is_open=True))
        # `_unused_ports` holds the same set object as `closed`.  So a port that opens now is no
        # longer counted as unused, and the service's next task waits for it.
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(value(container.spec.labels, PORT_WAIT) / SECOND):
                while closed:
                    await poll(_CLOSED_PORT_INTERVAL)

    def _remember_unused(self, service_id: ServiceID, closed: set[int]) -> None:
        self._unused_ports.pop(service_id, None)
        if closed:
            self._unused_ports[service_id] = closed
        if len(self._unused_ports) > _MAX_REMEMBERED_SERVICES:
            del self._unused_ports[next(iter(self._unused_ports))]

    async def _poll_ports(
        self, container: LocalContainer, closed: set[int], started_at: Timestamp, max_interval: int
    ) -> None:
        """Probe the `closed` ports until one answers, and remove that port from `closed`."""
        while True:
            interval = choose_port_interval(self._now() - started_at, max_interval)
            for port in sorted(closed):
                probe = Probe(port=port, interval=interval, timeout=SECOND)
                with contextlib.suppress(OSError):  # such as a process that has just ended
                    failure = await self._probes.ask(_build_request(container, probe))
                    if not failure:
                        closed.remove(port)
                        return
            await asyncio.sleep(on_the_beat(interval, self._now()) / SECOND)

    async def _probe_forever(
        self, container: LocalContainer, probe: Probe, results: Readiness | Liveness
    ) -> None:
        request = _build_request(container, probe)
        task_id = container.task.id
        record_verdict = with_readiness if isinstance(results, Readiness) else with_liveness
        is_logged = False
        while True:
            try:
                failure = await self._probes.ask(request)
            except OSError as error:
                # The error says nothing about the task.  A process that has just ended is normal.
                if not (is_logged or isinstance(error, ProcessLookupError)):
                    extra = {"task": task_id, "reason": str(error)}
                    log.warning("could not probe a task, trying again", extra=extra)
                    is_logged = True
            else:
                if (verdict := results.count(failure, self._now())) is not None:
                    self._update_task(task_id, partial(record_verdict, verdict=verdict))
            now = self._now()
            await asyncio.sleep(on_the_beat(results.pause(now), now) / SECOND)


def _build_request(container: LocalContainer, probe: Probe) -> ProbeRequest:
    return ProbeRequest(
        container_id=container.container_id,
        pid=container.pid,
        address=container.address,
        port=probe.port,
        scheme=probe.scheme,
        path=probe.path,
        headers=probe.headers,
        timeout_s=probe.timeout / SECOND,
    )
