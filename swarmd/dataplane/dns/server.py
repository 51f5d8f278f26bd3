"""Runs the node's DNS resolver, on the node's own address in each of its networks.

The first answer to a task is held for up to a second, until the rules for services' virtual IPs
(VIPs) are written in the task's container.  That way a name that resolves has a working VIP behind
it.  The resolver answers every query, because a container whose server does not answer waits four
seconds before it asks the next one.

The names come from the *plane* (`DataPlane`), the network configuration that the leader sends to
this node.  An *asker* is a local task in its role as a DNS client.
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

#: The TTL is short because a name may resolve to another task at any time.
TTL_S = 1
#: The longest time for which a task's first answer is held.
HOLD_S: Seconds = 1.0
#: The limit on answers held at once.  Further answers are sent without waiting.
_MAX_HELD = 256
#: The limit on queries being forwarded at once.  Further queries are refused.
_MAX_FORWARDED = 256
#: The pause before binding is tried again at an address that another program uses.
_BIND_RETRY_INTERVAL_S = 30.0


class _Question(msgspec.Struct, frozen=True):
    """A query, with the details of its arrival that the answer depends on."""

    packet: bytes
    query: Query
    #: the client's address
    source: str
    is_tcp: bool

    def reply(self, found: Found) -> bytes:
        """Encode the response to this query."""
        longest = LONGEST_TCP_BYTES if self.is_tcp else self.query.longest
        return write(self.query, found.rcode, found.answer, ttl_s=TTL_S, longest=longest)


class Known(Record, frozen=True, kw_only=True):
    """The state that a resolver's answers depend on, which is saved for its successor."""

    plane: DataPlane
    servers: tuple[str, ...] = ()
    #: The tasks that have their own name servers.  See `Resolver.leave_to_users`.
    left: tuple[TaskID, ...] = ()


def own_addresses(plane: DataPlane) -> tuple[str, ...]:
    """Return the addresses at which the resolver listens, one for each bridge and family."""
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
        #: Waits until a task's VIP table is written.
        self._wait_until_written = written
        self._listen = listen
        self._forward = forward
        #: Returns the host's name servers, which are asked for names outside the swarm.
        self._servers = servers
        #: The tasks whose queries are not forwarded to the host's name servers.
        self._tasks_with_own_servers: frozenset[TaskID] = frozenset()
        self._port = port
        self._plane: DataPlane | None = None
        self._zone = NO_ZONE
        self._zones = Zones()
        #: The node's own addresses, one per network and family.
        self._addresses: tuple[str, ...] = ()
        #: The addresses that could not be bound, each with the reason.
        self._unbound: dict[str, str] = {}
        self._wakeup = Bell()
        self._group: asyncio.TaskGroup | None = None
        #: The tasks that have had their first answer.
        self._answered_tasks: set[TaskID] = set()
        self._held_count = 0
        #: The number of queries that are being forwarded.
        self._forwarded_count = 0
        #: How far the addresses in an answer are rotated.  It rises with each A query.
        self._rotation = 0

    def follow(self, plane: DataPlane) -> None:
        """Set the newest data plane, which must exclude backends known to be dead."""
        if plane == self._plane:
            return
        self._plane = plane
        self._zone = self._zones.of(plane)
        self._answered_tasks &= {asker.task_id for asker in self._zone.askers.values()}
        self._addresses = own_addresses(plane)
        self._wakeup.ring()

    @property
    def known(self) -> Known | None:
        """The state that a successor needs, or None if this node has no container that could ask."""
        if self._plane is None or not self._zone.askers:
            return None
        left = tuple(sorted(self._tasks_with_own_servers))
        return Known(plane=self._plane, servers=tuple(self._servers()), left=left)

    def resume(self, known: Known) -> None:
        """Answer as a predecessor did, until there is a newer data plane."""
        self.follow(known.plane)
        self.leave_to_users(known.left)
        self._answered_tasks = {asker.task_id for asker in self._zone.askers.values()}

    def leave_to_users(self, task_ids: Iterable[TaskID]) -> None:
        """Set the tasks with their own name servers, which the engine asks after a REFUSED."""
        self._tasks_with_own_servers = frozenset(task_ids)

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
                    is_all_bound = await self._bind(bound)
                    await self._wakeup.wait(None if is_all_bound else _BIND_RETRY_INTERVAL_S)
        finally:
            self._group = None
            for listening in bound.values():
                listening.close()

    async def _bind(self, bound: dict[str, Listening]) -> bool:
        """Listen on exactly the node's current addresses.  Return False if one cannot be bound."""
        for address in [old for old in bound if old not in self._addresses]:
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
        question = _Question(packet, query, source, is_tcp)
        asker = self._zone.askers.get(source)
        is_first = asker is not None and asker.task_id not in self._answered_tasks
        if asker and is_first and self._group and self._held_count < _MAX_HELD:
            self._held_count += 1
            self._group.create_task(self._hold(asker.task_id, question, send))
        else:
            self._send(question, send)

    async def _hold(self, task_id: TaskID, question: _Question, send: Send) -> None:
        """Answer a task's first query once its VIP rules are written, or after `HOLD_S`."""
        try:
            async with asyncio.timeout(HOLD_S):
                await self._wait_until_written(task_id)
        except TimeoutError:
            log.debug(
                "answered a container before its virtual addresses were ready",
                extra={"task": task_id},
            )
        finally:
            self._held_count -= 1
        self._answered_tasks.add(task_id)
        self._send(question, send)

    def _send(self, question: _Question, send: Send) -> None:
        """Answer a query, or forward it to the host's name servers if its name is external."""
        found = self._look_up(question)
        reply = question.reply(found)
        asker = self._zone.askers.get(question.source)
        is_external = found.rcode == REFUSED and asker is not None and asker.is_outward
        servers = self._servers() if is_external else ()
        has_own_servers = asker is not None and asker.task_id in self._tasks_with_own_servers
        has_room = self._group is not None and self._forwarded_count < _MAX_FORWARDED
        if not servers or has_own_servers or not has_room:
            send(reply)
            return
        assert self._group is not None
        self._forwarded_count += 1
        self._group.create_task(self._forward_and_send(question, servers, reply, send))

    async def _forward_and_send(
        self, question: _Question, servers: Sequence[str], refusal: bytes, send: Send
    ) -> None:
        try:
            answer = await self._forward(question.packet, servers, question.is_tcp)
        finally:
            self._forwarded_count -= 1
        send(refusal if answer is None else answer)

    def _look_up(self, question: _Question) -> Found:
        query = question.query
        if query.rcode != NOERROR:
            return Found(query.rcode)
        if query.kind == PTR:
            return reverse(self._zone, question.source, query.name)
        if query.kind == SRV:
            return resolve_srv(self._zone, question.source, query.name)
        found = resolve(self._zone, question.source, query.name)
        # Clients send an A and an AAAA query in turn.  If both counted, each family would see only
        # every second rotation.
        if query.kind == A:
            self._rotation += 1
        rotated_addresses = turned(found.answer.addresses, self._rotation)
        return Found(found.rcode, Answer(rotated_addresses))
