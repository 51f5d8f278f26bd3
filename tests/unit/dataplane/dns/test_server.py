"""The resolver on loopback addresses: what a container's engine asks it, by UDP and TCP."""

import asyncio
import socket
import struct
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from typing import cast

import dns.asyncquery
import dns.message
import dns.rcode
import dns.rrset
import msgspec
import pytest

from swarmd.dataplane.dns.forward import forward
from swarmd.dataplane.dns.server import Resolver
from swarmd.model.ids import NetworkID, ServiceID, TaskID
from swarmd.model.networking.dataplane import (
    Backend,
    DataPlane,
    Endpoint,
    PlaneService,
    ServiceNetwork,
)
from swarmd.ports.resolver import Listening
from tests.beside import beside
from tests.unit.dataplane.dns.helpers.server import (
    NETWORK,
    NODE,
    SERVER,
    TASK,
    ask,
    at_once,
    free_port,
    loopback_plane,
    running,
)


def addresses(message: dns.message.Message) -> list[str]:
    return [record.to_text() for answer in message.answer for record in answer]


async def test_a_service_is_found_by_udp_and_by_tcp() -> None:
    port = free_port()
    async with running(at_once, port) as resolver:
        resolver.follow(loopback_plane())
        assert addresses(await ask(port, "web", tcp=True)) == ["10.0.0.200"]
        assert addresses(await ask(port, "web")) == ["10.0.0.200"]


async def test_a_client_that_asks_for_both_families_still_gets_every_order() -> None:
    """A program's getaddrinfo sends A and AAAA together; with two tasks each would always meet the same one."""
    port = free_port()
    plane = loopback_plane()
    backends = tuple(
        Backend(addresses=(address,), node_id=NODE, task_id=TaskID(address))
        for address in ("10.0.0.1", "10.0.0.2")
    )
    part = ServiceNetwork(network_id=NETWORK, backends=backends)
    service = PlaneService(id=ServiceID("s"), name="web", networks=(part,))
    async with running(at_once, port) as resolver:
        resolver.follow(msgspec.structs.replace(plane, services=(service,)))
        await ask(port, "web", tcp=True)
        first = set()
        for _ in range(2):
            first.add(addresses(await ask(port, "web"))[0])
            await ask(port, "web", kind="AAAA")
        assert first == {"10.0.0.1", "10.0.0.2"}


async def test_an_unknown_name_and_an_unknown_asker_are_refused_at_once() -> None:
    port = free_port()
    async with running(at_once, port) as resolver:
        resolver.follow(loopback_plane())
        assert (await ask(port, "example.org", tcp=True)).rcode() == dns.rcode.REFUSED
        stranger = await ask(port, "web", source="127.0.53.66")
        assert stranger.rcode() == dns.rcode.REFUSED


@pytest.mark.parametrize("tcp", [True, False])
async def test_a_foreign_name_is_asked_of_the_hosts_servers(
    tcp: bool,
) -> None:
    """systemd-resolved listens on the host's 127.0.0.53 alone."""
    port = free_port()
    handed = []

    async def answers(packet: bytes, servers: Sequence[str], is_tcp: bool) -> bytes:
        handed.append((tuple(servers), is_tcp))
        return _answer(packet, "192.0.2.80")

    async with running(at_once, port, answers, ["127.0.0.53"]) as resolver:
        resolver.follow(loopback_plane())
        assert addresses(await ask(port, "web", tcp=True)) == ["10.0.0.200"]
        assert addresses(await ask(port, "example.org", tcp=tcp)) == ["192.0.2.80"]
        stranger = await ask(port, "example.org", source="127.0.53.66")
        assert stranger.rcode() == dns.rcode.REFUSED
        assert handed == [(("127.0.0.53",), tcp)]


async def test_a_server_of_the_host_that_is_down_is_said_at_once() -> None:
    port = free_port()

    async def is_down(_: bytes, __: Sequence[str], ___: bool) -> None:
        return None

    async with running(at_once, port, is_down, ["127.0.0.53"]) as resolver:
        resolver.follow(loopback_plane())
        assert (await ask(port, "example.org", tcp=True)).rcode() == dns.rcode.REFUSED


@pytest.mark.parametrize("tcp", [True, False])
async def test_a_question_is_handed_on_as_it_came_to_the_first_server_that_answers(
    tcp: bool,
) -> None:
    query = dns.message.make_query("example.org", "A").to_wire()
    async with asyncio.timeout(20), _server(tcp=tcp) as port:
        assert await forward(query, ["127.0.53.2"], tcp, port=port) is None
        reply = await forward(query, ["127.0.53.2", SERVER], tcp, port=port)
    assert reply is not None
    assert addresses(dns.message.from_wire(reply)) == ["192.0.2.80"]


async def test_a_server_that_cannot_say_leaves_it_to_the_next() -> None:
    """One of a VPN refuses what is outside, and one that has lost its own server fails."""
    query = dns.message.make_query("example.org", "A").to_wire()
    async with asyncio.timeout(20), _server(tcp=True, rcode=dns.rcode.SERVFAIL) as port:
        reply = await forward(query, [SERVER, "127.0.53.2"], True, port=port)
    assert reply is not None
    assert dns.message.from_wire(reply).rcode() == dns.rcode.SERVFAIL


async def test_tasks_with_servers_of_their_own_are_left_to_these() -> None:
    port = free_port()

    async def answers(packet: bytes, _: Sequence[str], __: bool) -> bytes:
        return _answer(packet, "192.0.2.80")

    async with running(at_once, port, answers, ["192.0.2.53"]) as resolver:
        resolver.follow(loopback_plane())
        resolver.leave_to_users([TASK])
        assert (await ask(port, "example.org", tcp=True)).rcode() == dns.rcode.REFUSED
        assert addresses(await ask(port, "web", tcp=True)) == ["10.0.0.200"]


async def test_an_address_has_a_name() -> None:
    port = free_port()
    async with running(at_once, port) as resolver:
        resolver.follow(loopback_plane())
        found = await ask(port, "200.0.0.10.in-addr.arpa", kind="PTR", tcp=True)
        assert addresses(found) == ["web.net."]


async def test_the_first_answer_waits_for_the_vip_table() -> None:
    """A program that resolves a name in its first millisecond must be able to connect."""
    port = free_port()
    table = asyncio.Event()

    async def written(_: TaskID) -> None:
        await table.wait()

    async with running(written, port) as resolver, asyncio.TaskGroup() as group:
        resolver.follow(loopback_plane())
        # A stranger's question is not held; its answer shows that the sockets are bound.
        await ask(port, "web", tcp=True, source="127.0.53.66")
        first = group.create_task(ask(port, "web"))
        await ask(port, "web", source="127.0.53.66")
        assert not first.done()
        table.set()
        assert addresses(await first) == ["10.0.0.200"]


@pytest.mark.slow
async def test_a_table_that_is_never_written_holds_only_the_first_answer() -> None:
    port = free_port()
    held = []

    async def never(task_id: TaskID) -> None:
        held.append(task_id)
        await asyncio.Event().wait()

    async with running(never, port) as resolver:
        resolver.follow(loopback_plane())
        assert addresses(await ask(port, "web", tcp=True)) == ["10.0.0.200"]
        assert addresses(await ask(port, "web")) == ["10.0.0.200"]
        assert held == [TASK]


async def test_an_address_need_not_exist_to_be_bound() -> None:
    """The overlay's bridge is made at the same time, and made again when somebody removes it."""
    port = free_port()
    async with running(at_once, port) as resolver:
        plane = loopback_plane()
        network = plane.networks[0]
        absent = Endpoint(addresses=("203.0.113.53",), node_id=NODE)
        endpoints = (absent, *network.endpoints[1:])
        other = msgspec.structs.replace(
            network, id=NetworkID("absent"), endpoints=endpoints, vni=4098
        )
        resolver.follow(msgspec.structs.replace(plane, networks=(other, network)))
        assert addresses(await ask(port, "web", tcp=True)) == ["10.0.0.200"]


async def test_a_network_that_this_node_left_is_not_answered_for() -> None:
    port = free_port()
    async with running(at_once, port) as resolver:
        resolver.follow(loopback_plane())
        await ask(port, "web", tcp=True)
        resolver.follow(DataPlane(node_id=NODE))
        for _ in range(10):  # steps of the loop, each of which ends at once
            await asyncio.sleep(0)
        assert _is_free(port)


async def test_a_program_in_the_resolvers_place_is_said() -> None:
    tried = asyncio.Event()

    async def taken(_: str, __: int, ___: object) -> Listening:
        tried.set()
        raise OSError(98, "Address already in use")

    resolver = Resolver(at_once, listen=taken)
    resolver.follow(loopback_plane())
    async with asyncio.timeout(5), beside(resolver.run()):
        await tried.wait()
        await asyncio.sleep(0)
        (said,) = resolver.warnings
    assert f"not resolved at {SERVER} on this node: " in said
    assert "already in use" in said


def _is_free(port: int) -> bool:
    with socket.socket(type=socket.SOCK_DGRAM) as probe:
        try:
            probe.bind((SERVER, port))
        except OSError:
            return False
    return True


def _answer(packet: bytes, address: str, rcode: int = dns.rcode.NOERROR) -> bytes:
    """What a server elsewhere would say."""
    query = dns.message.from_wire(packet)
    reply = dns.message.make_response(query)
    if rcode:
        reply.set_rcode(dns.rcode.Rcode(rcode))
        return reply.to_wire()
    name = query.question[0].name
    reply.answer.append(dns.rrset.from_text(name, 60, "IN", "A", address))
    return reply.to_wire()


@asynccontextmanager
async def _server(*, tcp: bool, rcode: int = dns.rcode.NOERROR) -> AsyncIterator[int]:
    """A server that knows one address; its port."""

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        (length,) = struct.unpack("!H", await reader.readexactly(2))
        reply = _answer(await reader.readexactly(length), "192.0.2.80", rcode)
        writer.write(struct.pack("!H", len(reply)) + reply)
        writer.close()

    class Datagrams(asyncio.DatagramProtocol):
        def connection_made(self, transport: asyncio.BaseTransport) -> None:
            self.transport = cast(asyncio.DatagramTransport, transport)

        def datagram_received(self, data: bytes, addr: tuple[str, int]) -> None:
            self.transport.sendto(b"noise", addr)
            self.transport.sendto(_answer(data, "192.0.2.80"), addr)

    if tcp:
        async with await asyncio.start_server(serve, SERVER, 0) as server:
            yield int(server.sockets[0].getsockname()[1])
        return
    loop = asyncio.get_running_loop()
    transport, _ = await loop.create_datagram_endpoint(Datagrams, local_addr=(SERVER, 0))
    try:
        yield int(transport.get_extra_info("sockname")[1])
    finally:
        transport.close()
