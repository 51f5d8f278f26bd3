"""What becomes of calls when another manager leads."""

import asyncio
from collections.abc import Callable

import pytest

from swarmd.errors import OutcomeUnknownError
from swarmd.peers import methods
from swarmd.peers.pool import ConnectionPool
from swarmd.ports import Address, Connection, Credentials, Peer
from tests.beside import beside
from tests.unit.net.pipe import Pipe, pipe

THERE = "10.0.0.1:2377"


class _Deaf:
    """A network whose hosts take everything and answer nothing."""

    def __init__(self) -> None:
        self.ends: asyncio.Queue[Pipe] = asyncio.Queue()

    async def connect(self, _address: Address, _credentials: Credentials) -> Connection:
        near, far = pipe(client=Peer(), server=Peer(node_id="m", role="manager"))
        self.ends.put_nowait(far)
        return near


async def test_calls_at_a_host_that_leads_no_more_fail_at_once() -> None:
    """It lost its power: only the kernel's patience would end them, after eight seconds."""
    network = _Deaf()
    links = ConnectionPool(network, Credentials, lambda _peer, _address, _node: None)  # type: ignore[arg-type]  # connects, and no more
    async with asyncio.TaskGroup() as group, beside(links.run()):
        asking = group.create_task(_outcome(links))
        end = await network.ends.get()
        assert await end.receive() == methods.RPC
        await end.receive()
        links.drop(THERE)
        outcome = await asking
        assert f"no answer to {methods.JOIN}" in outcome
        assert "closed at this end" in outcome
        links.drop(THERE)


async def _outcome(links: ConnectionPool) -> str:
    with pytest.raises(OutcomeUnknownError) as raised:
        await links.call(THERE, methods.JOIN, b"", timeout_s=60, is_write=True)
    return str(raised.value)


@pytest.mark.parametrize("retire", [ConnectionPool.forget, lambda links: links.renew(THERE)])
@pytest.mark.parametrize("drop", [ConnectionPool.drop_all, lambda links: links.drop(THERE)])
async def test_a_call_from_before_a_new_certificate_fails_at_once_too(
    retire: Callable[[ConnectionPool], None], drop: Callable[[ConnectionPool], None]
) -> None:
    """A session outlives renewals.  It must still end when the swarm is restored elsewhere."""
    network = _Deaf()
    links = ConnectionPool(network, Credentials, lambda _peer, _address, _node: None)  # type: ignore[arg-type]  # connects, and no more
    async with asyncio.TaskGroup() as group, beside(links.run()):
        asking = group.create_task(_outcome(links))
        link = await links.to(THERE)
        end = await network.ends.get()
        await end.receive()
        await end.receive()
        retire(links)
        links.drop("10.0.0.2:2377")
        assert link.is_open
        drop(links)
        assert not link.is_open
        await asking


async def test_a_new_certificate_leaves_no_idle_connection_behind() -> None:
    """A manager takes only a few connections from each node."""
    links = ConnectionPool(_Deaf(), Credentials, lambda _peer, _address, _node: None)  # type: ignore[arg-type]  # connects, and no more
    async with beside(links.run()):
        link = await links.to(THERE)
        links.forget()
        assert not link.is_open


async def test_a_certificate_that_is_renewed_during_a_handshake_is_not_used_on() -> None:
    """A promoted node would go on calling as a worker."""
    certificates = ["worker"]
    shown = []

    class Renewing(_Deaf):
        async def connect(self, address: Address, credentials: Credentials) -> Connection:
            shown.append(credentials.certificate)
            certificates.append("manager")
            return await super().connect(address, credentials)

    links = ConnectionPool(
        Renewing(), lambda: Credentials(certificate=certificates[-1]), lambda *_: None
    )  # type: ignore[arg-type]  # connects, and no more
    async with beside(links.run()):
        await links.to(THERE)
    assert shown == ["worker", "manager"]
