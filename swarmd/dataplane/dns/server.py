"""The node's resolver, on the node's own address in each of its networks.

The first answer to a task is held until its VIP table is written, at most a second: then a name that
resolves has a working VIP behind it.  It is never silent: a container whose server does not answer
waits four seconds before it asks the next.
"""

import asyncio
import logging
from collections.abc import Awaitable, Callable, Iterable, Sequence

import msgspec

from swarmd.dataplane.dns.forward import Forward, forward
from swarmd.dataplane.dns.packets import (
    LONGEST_TCP_BYTES,
    NOERROR,
    PTR,
    REFUSED,
    SRV,
    A,
    Answer,
    Query,
    read,
    write,
)
from swarmd.dataplane.dns.sockets import listen
from swarmd.dataplane.dns.zone import NO_ZONE, Found, Zones, resolve, resolve_srv, reverse, turned
from swarmd.lib.bell import Bell
from swarmd.model.base import Record
from swarmd.model.ids import TaskID
from swarmd.model.networking.dataplane import DataPlane
from swarmd.model.networking.devices import RESOLVER_PORT
from swarmd.model.networking.segments import gateways
from swarmd.ports import Seconds
from swarmd.ports.resolver import Listen, Listening, Send

log = logging.getLogger(__name__)

#: A name may stand for another task within this time.
TTL_S = 1
#: Longest that a first answer is held.
HOLD_S: Seconds = 1.0
#: Answers held at once; more are given without waiting.
_MOST_HELD = 256
#: Questions handed on at once; more are refused.
_MOST_FORWARDED = 256
#: Pause before an address that another program uses is tried again.
_AGAIN_S = 30.0


class _Question(msgspec.Struct, frozen=True):
    """A question, and what its answer must know."""

    packet: bytes
    query: Query
    #: the client's address
    source: str
    is_tcp: bool

    def reply(self, found: Found) -> bytes:
        """The message that answers it."""
        longest = LONGEST_TCP_BYTES if self.is_tcp else self.query.longest
        return write(self.query, found.rcode, found.answer, ttl_s=TTL_S, longest=longest)


class Known(Record, frozen=True, kw_only=True):
    """All that a resolver's answers depend on."""

    plane: DataPlane
    servers: tuple[str, ...] = ()
    #: see `Resolver.leave_to_users`
    left: tuple[TaskID, ...] = ()


def own_addresses(plane: DataPlane) -> tuple[str, ...]:
    """Where the node's resolver listens: one address for each bridge and family."""
    bridges = (
        gateway for network in plane.networks for gateway in gateways(network, plane.node_id)
    )
    return tuple(address for addresses in bridges for address in addresses)


class Resolver:
    """The DNS server for the containers of one node."""

    def __init__(
        self,
        written: Callable[[TaskID], Awaitable[None]],
        *,
        listen: Listen = listen,
        forward: Forward = forward,
        port: int = RESOLVER_PORT,
        servers: Callable[[], Sequence[str]] = tuple,
    ) -> None:
        #: returns when a task's VIP table is written
        self._written = written
        self._listen = listen
        self._forward = forward
        #: the host's, asked for names that are none of ours
        self._servers = servers
        #: tasks for which they are not asked
        self._left: frozenset[TaskID] = frozenset()
        self._port = port
        self._plane: DataPlane | None = None
        self._zone = NO_ZONE
        self._zones = Zones()
        #: the node's own, one per network and family
        self._addresses: tuple[str, ...] = ()
        #: those at which it does not listen, and why
        self._unbound: dict[str, str] = {}
        self._bell = Bell()
        self._group: asyncio.TaskGroup | None = None
        #: tasks that had their first answer
        self._greeted: set[TaskID] = set()
        self._held = 0
        #: questions handed on at once
        self._forwarded = 0
        #: rises with each answer that a client chooses from
        self._turn = 0

    def follow(self, plane: DataPlane) -> None:
        """Set the newest data plane, which must exclude backends known to be dead."""
        if plane == self._plane:
            return
        self._plane = plane
        self._zone = self._zones.of(plane)
        self._greeted &= {asker.task_id for asker in self._zone.askers.values()}
        self._addresses = own_addresses(plane)
        self._bell.ring()

    @property
    def known(self) -> Known | None:
        """What a successor needs; None if no container could ask."""
        if self._plane is None or not self._zone.askers:
            return None
        left = tuple(sorted(self._left))
        return Known(plane=self._plane, servers=tuple(self._servers()), left=left)

    def resume(self, known: Known) -> None:
        """Answer as a predecessor did, until there is a newer data plane."""
        self.follow(known.plane)
        self.leave_to_users(known.left)
        self._greeted = {asker.task_id for asker in self._zone.askers.values()}

    def leave_to_users(self, task_ids: Iterable[TaskID]) -> None:
        """Set the tasks with their own name servers, which the engine asks after a REFUSED."""
        self._left = frozenset(task_ids)

    @property
    def warnings(self) -> tuple[str, ...]:
        """Warnings about addresses on which the resolver cannot listen."""
        return tuple(
            f"WARNING: service names are not resolved at {address} on this node: {reason}"
            for address, reason in self._unbound.items()
        )

    async def run(self) -> None:
        """Serve queries on the node's addresses until cancelled."""
        bound: dict[str, Listening] = {}
        try:
            async with asyncio.TaskGroup() as group:
                self._group = group
                while True:
                    is_whole = await self._bind(bound)
                    await self._bell.wait(None if is_whole else _AGAIN_S)
        finally:
            self._group = None
            for listening in bound.values():
                listening.close()

    async def _bind(self, bound: dict[str, Listening]) -> bool:
        """Listen on every address of ours and on no other; False if one could not be bound."""
        for address in [a for a in bound if a not in self._addresses]:
            bound.pop(address).close()
        unbound = {}
        for address in self._addresses:
            if address in bound:
                continue
            try:
                bound[address] = await self._listen(address, self._port, self._answer)
            except OSError as error:
                unbound[address] = str(error)
                if address not in self._unbound:
                    extra = {"address": address, "reason": str(error)}
                    log.warning("could not listen for containers' DNS queries", extra=extra)
        self._unbound = unbound
        return not unbound

    def _answer(self, packet: bytes, source: str, send: Send, *, is_tcp: bool) -> None:
        query = read(packet)
        if query is None:
            return
        asker = self._zone.askers.get(source)
        is_first = asker is not None and asker.task_id not in self._greeted
        if asker is None or not is_first or self._group is None or self._held >= _MOST_HELD:
            self._send(_Question(packet, query, source, is_tcp), send)
            return
        self._held += 1
        question = _Question(packet, query, source, is_tcp)
        self._group.create_task(self._hold(asker.task_id, question, send))

    async def _hold(self, task_id: TaskID, question: _Question, send: Send) -> None:
        try:
            async with asyncio.timeout(HOLD_S):
                await self._written(task_id)
        except TimeoutError:
            log.debug(
                "answered a container before its virtual addresses were ready",
                extra={"task": task_id},
            )
        finally:
            self._held -= 1
        self._greeted.add(task_id)
        self._send(question, send)

    def _send(self, question: _Question, send: Send) -> None:
        found = self._found(question)
        reply = question.reply(found)
        asker = self._zone.askers.get(question.source)
        is_foreign = found.rcode == REFUSED and asker is not None and asker.is_outward
        servers = self._servers() if is_foreign else ()
        is_left = asker is not None and asker.task_id in self._left
        has_room = self._group is not None and self._forwarded < _MOST_FORWARDED
        if not servers or is_left or not has_room:
            send(reply)
            return
        assert self._group is not None
        self._forwarded += 1
        self._group.create_task(self._hand_on(question, servers, reply, send))

    async def _hand_on(
        self, question: _Question, servers: Sequence[str], refusal: bytes, send: Send
    ) -> None:
        try:
            answer = await self._forward(question.packet, servers, question.is_tcp)
        finally:
            self._forwarded -= 1
        send(refusal if answer is None else answer)

    def _found(self, question: _Question) -> Found:
        query = question.query
        if query.rcode != NOERROR:
            return Found(query.rcode)
        if query.kind == PTR:
            return reverse(self._zone, question.source, query.name)
        if query.kind == SRV:
            return resolve_srv(self._zone, question.source, query.name)
        found = resolve(self._zone, question.source, query.name)
        # Clients ask for both families in turn: counting both, each would see every second order.
        self._turn += query.kind == A
        return Found(found.rcode, Answer(turned(found.answer.addresses, self._turn)))
