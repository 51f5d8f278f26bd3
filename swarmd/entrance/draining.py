"""Sends clients to other nodes while this one is drained, or its host is about to stop.

Clients arrive through a load balancer, which polls the node's *health path* (a URL), or at the
*floating address*, an IP address that moves between nodes.  `Entrance` controls both.
"""

import asyncio
import contextlib
import logging
from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Iterable
from functools import partial

from swarmd.entrance._reach import Reach, ReadPlanes
from swarmd.entrance.floating import CallHost, CallNode, FloatingLoop
from swarmd.model.assignment import SessionMessage
from swarmd.model.containers.grants import find_floating_program
from swarmd.model.faults import Fault
from swarmd.model.ids import NodeID
from swarmd.model.node import Availability
from swarmd.peers import methods
from swarmd.ports import Peer, Seconds
from swarmd.ports.bundle import Ports
from swarmd.routes.loop import ProxyLoop

log = logging.getLogger(__name__)

#: A load balancer gets this long to notice that the health path fails.
_BALANCER_NOTICE_S = 10.0
#: Its connections then get this long to end.
_CONNECTIONS_CLOSE_S = 2.0
#: The longest wait for clients to leave.  The agent waits as long for its tasks, at the same time.
_VACATE_TIMEOUT_S: Seconds = 15.0
#: If the host has not stopped after this long, it was a false alarm, and clients may come back.
_MAX_VACANCY_S: Seconds = 60.0


class Entrance:
    """One node's health path and floating address."""

    def __init__(  # noqa: PLR0913 - one for each part that it uses
        self,
        ports: Ports,
        proxy: ProxyLoop,
        call_node: CallNode,
        node_id: NodeID,
        grants: Collection[str],
        read_planes: ReadPlanes | None = None,
        *,
        call_host: CallHost | None = None,
    ) -> None:
        self._ports = ports
        self._proxy = proxy
        program = find_floating_program(grants)
        self._floating = ports.vrrp and FloatingLoop(
            ports.vrrp, ports.kernel, proxy, call_node, node_id=node_id, program=program
        )
        #: The handlers of other nodes' calls, by method.
        self.handlers: dict[str, Callable[[Peer | None, bytes], Awaitable[bytes]]] = {}
        if floating := self._floating:
            floating.check_config = ports.check_vrrp_config
            floating.reach = Reach(ports.probe, read_planes) if read_planes else None
            floating.call_host = call_host
            self.handlers[methods.CHECK_FLOATING] = floating.answer_check
            self.handlers[methods.RELAY_FLOATING] = floating.answer_relay
            self.handlers[methods.FLOATING_STANDING] = floating.answer_standing
            proxy.holds_address = lambda: floating.gets_clients
            proxy.may_hand_over = lambda: floating.may_hand_over
        #: the arguments of `start`, until the loop runs
        self._pending_start: tuple[asyncio.TaskGroup, Callable[[], bool]] | None = None
        self._is_drained = False
        #: runs while the host is expected to stop, and ends the draining if it does not
        self._vacancy_timer: asyncio.TimerHandle | None = None
        self._draining_since: Seconds = 0.0

    def start(self, group: asyncio.TaskGroup, is_removed: Callable[[], bool]) -> None:
        """Run the loop of the floating address in this group, as soon as the loop is needed."""
        self._pending_start = group, is_removed
        self._start_if_needed()

    def _start_if_needed(self) -> None:
        if self._pending_start and self._floating and self._floating.is_needed:
            group, is_removed = self._pending_start
            self._pending_start = None
            run = partial(self._floating.run, is_removed)
            group.create_task(self._ports.supervise("floating address", run))

    def on_session(self, message: SessionMessage) -> None:
        """Apply the node's availability and the floating address's plan from the leader."""
        self._is_drained = message.availability is Availability.DRAIN
        self._update_draining()
        if self._floating:
            self._floating.follow(message.floating)
            self._start_if_needed()

    def list_faults(self) -> Iterable[Fault]:
        """Return the faults of the floating address, for the leader."""
        return self._floating.list_faults() if self._floating else ()

    @contextlib.asynccontextmanager
    async def vacating(self, *, is_engine_only: bool) -> AsyncIterator[None]:
        """Send clients elsewhere from the block's start, and wait at its end until they have gone."""
        if is_engine_only:  # the proxy goes on serving from other nodes' tasks
            yield
            return
        loop = asyncio.get_running_loop()
        deadline = loop.time() + _VACATE_TIMEOUT_S
        if self._vacancy_timer:
            self._vacancy_timer.cancel()
        self._vacancy_timer = loop.call_later(_MAX_VACANCY_S, self._end_vacancy)
        self._update_draining()
        yield
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout_at(deadline):
                if self._floating:
                    await self._floating.settle()
                if self._ports.proxy.has_health_checks():
                    await asyncio.sleep(self._draining_since + _BALANCER_NOTICE_S - loop.time())
                    self._proxy.close_kept_connections()
                    await asyncio.sleep(_CONNECTIONS_CLOSE_S)

    async def remove(self) -> None:
        """Release the floating address, because the node has left."""
        try:
            if self._ports.vrrp:
                await self._ports.vrrp.stop()
        except OSError as error:
            log.warning("could not release the floating address", extra={"reason": error})

    def _end_vacancy(self) -> None:
        self._vacancy_timer = None
        self._update_draining()

    def _update_draining(self) -> None:
        if not self._proxy.is_draining:
            self._draining_since = asyncio.get_running_loop().time()
        self._proxy.set_draining(is_draining=self._is_drained or self._vacancy_timer is not None)
