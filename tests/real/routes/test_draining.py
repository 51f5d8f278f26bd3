"""The installed HAProxy's health path and open requests, in an empty network namespace."""

import asyncio
import contextlib

import pytest

from swarmd.linux.networking.kernel import LinuxKernel
from swarmd.ports.proxy import ProxyRoute, ProxyTable, Serving
from swarmd.routes.haproxy import health, process
from tests.real.linux.helpers.volume_files import own_network  # noqa: F401 - a fixture
from tests.real.routes.helpers.draining import proxy as proxy
from tests.real.routes.helpers.hung_proxy import TABLE, root  # noqa: F401 - a fixture

pytestmark = pytest.mark.real

TASK = "127.0.0.7"
UPGRADE = "Connection: upgrade\r\nUpgrade: echo\r\n"


async def check(headers="", method="GET"):
    reader, writer = await asyncio.open_connection("127.0.0.1", 80)
    with contextlib.closing(writer):
        writer.write(f"{method} {health.PATH} HTTP/1.0\r\n{headers}\r\n".encode())
        return int((await reader.readline()).split()[1])


def test_the_health_path_answers_any_host_and_keeps_its_state(proxy, root):  # noqa: F811
    guarded = ProxyRoute(
        service_id="a", host="a.test", port=1, redirects=True, allowed=("192.0.2.0/24",)
    )
    table = ProxyTable(routes=(guarded,))

    async def story():
        await proxy.start(table, Serving("1", (80,)), {})
        await proxy.serving()
        assert not proxy.has_health_checks()
        for headers in ("", "Host: 192.0.2.1:80\r\n", "Host: a.test\r\n"):
            assert [await check(headers, method) for method in ("GET", "HEAD")] == [200, 200]
        await proxy.serving()
        assert proxy.has_health_checks()

        proxy.set_draining(is_draining=True)
        await proxy.set_servers({})
        assert await check() == 503
        await proxy.start(table, Serving("2", (80,)), {})
        assert await check() == 503

        with contextlib.closing(process.HAProxy(LinuxKernel(), root)) as restarted:
            await restarted.serving()
            await restarted.set_servers({})
            assert await check() == 503
            restarted.set_draining(is_draining=False)
            await restarted.set_servers({})
            assert await check() == 200

    asyncio.run(story())


OK = "HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\n"
#: The request's method and headers, what the task has sent so far, and the rest of its answer.
EXCHANGES = {
    "no answer yet": ("GET", "", "", f"{OK}ok"),
    "a POST": ("POST", "Content-Length: 0\r\n", "", f"{OK}ok"),
    "half an answer": ("GET", "", f"{OK}o", "k"),
    "a kept connection": ("GET", "", f"{OK}ok", ""),
    "a WebSocket": ("GET", UPGRADE, f"HTTP/1.1 101 Switching\r\n{UPGRADE}\r\n", ""),
}


@pytest.mark.parametrize("name", EXCHANGES)
def test_a_withdrawn_task_is_busy_until_it_has_answered(proxy, name):
    method, headers, sent, rest = EXCHANGES[name]

    async def story():
        accepted = asyncio.Queue()
        server = await asyncio.start_server(lambda *ends: accepted.put_nowait(ends), TASK, 8000)
        await proxy.start(TABLE, Serving("1", (80,)), {"a": {TASK: None}})
        answers, client = await asyncio.open_connection("127.0.0.1", 80)
        client.write(f"{method} / HTTP/1.1\r\nHost: a.test\r\n{headers}\r\n".encode())
        requests, task = await accepted.get()
        with contextlib.closing(server), contextlib.closing(client), contextlib.closing(task):
            await requests.readuntil(b"\r\n\r\n")
            task.write(sent.encode())
            await proxy.start(TABLE, Serving("2", (80,)), {"a": {"127.0.0.8": None}})
            assert await proxy.list_busy_addresses() == ({TASK} if rest else set())
            if rest:
                task.write(rest.encode())
                await answers.readuntil(b"\r\n\r\nok")
                while await proxy.list_busy_addresses():  # noqa: ASYNC110
                    await asyncio.sleep(0.05)

    asyncio.run(story())
