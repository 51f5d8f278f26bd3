"""Whether another node's resolver is there, asked of sockets on the loopback."""

import asyncio
import socket
from collections.abc import Iterator

import pytest

from swarmd.dataplane.dns.probe import is_answered

SERVER = "127.0.53.3"


@pytest.fixture
def there() -> Iterator[socket.socket]:
    """Takes questions, and answers none by itself."""
    with socket.socket(type=socket.SOCK_DGRAM) as server:
        server.bind((SERVER, 0))
        server.setblocking(False)
        yield server


async def test_any_answer_will_do_and_a_question_may_be_lost(there: socket.socket) -> None:
    loop = asyncio.get_running_loop()
    port = there.getsockname()[1]
    asking = loop.create_task(is_answered(SERVER, port=port))
    await loop.sock_recvfrom(there, 512)
    question, asker = await loop.sock_recvfrom(there, 512)
    await loop.sock_sendto(there, question, asker)
    assert await asking


async def test_one_whose_daemon_is_stopped_is_reached_all_the_same(there: socket.socket) -> None:
    port = there.getsockname()[1]
    there.close()
    assert await is_answered(SERVER, port=port)


@pytest.mark.slow
async def test_one_that_never_answers_is_not_reached(there: socket.socket) -> None:
    assert not await is_answered(SERVER, port=there.getsockname()[1])
