"""The node's loop around the installed HAProxy, in an empty network namespace."""

import asyncio
import contextlib
import os
import signal
import time
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from swarmd.linux.networking.kernel import LinuxKernel
from swarmd.model.networking.dataplane import DataPlane, PlaneService, ServiceNetwork
from swarmd.ports.proxy import Serving
from swarmd.routes.haproxy import config, process, watchdog
from swarmd.routes.loop import ProxyLoop
from swarmd.routes.messages import Published
from tests.real.linux.helpers.volume_files import own_network  # noqa: F401 - a fixture
from tests.real.routes.helpers.hung_proxy import TABLE
from tests.real.routes.helpers.hung_proxy import root as root
from tools.lab.waits import stretch

pytestmark = pytest.mark.real

NETWORK = ServiceNetwork(network_id="n", routed_ports=(8000,))
PLANE = DataPlane(services=(PlaneService(id="a", name="a", networks=(NETWORK,)),))


async def is_answered() -> bool:
    with contextlib.suppress(OSError):
        async with asyncio.timeout(0.5):
            reader, writer = await asyncio.open_connection("127.0.0.1", 80)
            with contextlib.closing(writer):
                writer.write(b"GET / HTTP/1.0\r\nHost: unknown.test\r\n\r\n")
                return b"404" in await reader.readline()
    return False


def find_processes(root: Path) -> dict[int, int]:
    return watchdog.find_processes(f"{root}/1/{config.CONFIG}")


@contextlib.asynccontextmanager
async def run_loop(root: Path) -> AsyncIterator[process.HAProxy]:
    """Like a run of swarmd, it leaves the proxy running."""
    kernel = LinuxKernel()
    with contextlib.closing(process.HAProxy(kernel, root)) as proxy:
        loop = ProxyLoop(proxy, kernel, None)
        loop.follow(PLANE)
        loop._published = Published(digest="1", table=TABLE)
        async with asyncio.timeout(stretch(60)), asyncio.TaskGroup() as group:
            task = group.create_task(loop.run())
            while not (loop._serving and await is_answered()):  # noqa: ASYNC110
                await asyncio.sleep(0.1)
            yield proxy
            task.cancel()


@pytest.mark.parametrize("stopped", ["worker", "master"])
def test_it_is_replaced_within_ten_seconds(root: Path, stopped: str) -> None:
    async def story() -> None:
        async with run_loop(root):
            old = find_processes(root)
            (pid,) = (pid for pid in old if (old[pid] in old) == (stopped == "worker"))
            os.kill(pid, signal.SIGSTOP)
            if stopped == "master":  # that matters only once its worker has gone
                os.kill(*(old.keys() - {pid}), signal.SIGKILL)
            began = time.perf_counter()
            while old.keys() & find_processes(root) or not await is_answered():  # noqa: ASYNC110
                await asyncio.sleep(0.25)
            assert time.perf_counter() - began < 10

    asyncio.run(story())


@pytest.mark.parametrize("call", ["serving", "stop"])
def test_a_master_that_hangs_before_it_listens_is_not_left_behind(root: Path, call: str) -> None:
    async def story() -> None:
        with contextlib.closing(process.HAProxy(LinuxKernel(), root)) as proxy:
            await proxy.start(TABLE, Serving("old", (80,)), {})
            async with asyncio.timeout(stretch(30)):
                while len(old := find_processes(root)) != 2:  # noqa: ASYNC110
                    await asyncio.sleep(0.1)
                (master,) = (pid for pid in old if old[pid] not in old)
                os.kill(master, signal.SIGSTOP)
                os.kill(*(old.keys() - {master}), signal.SIGKILL)
                while not watchdog.read_activity(f"{root}/1/{config.CONFIG}").is_stopped:  # noqa: ASYNC110
                    await asyncio.sleep(0.1)
                (root / "1" / process.MASTER_SOCKET).unlink(missing_ok=True)
                assert await proxy._find_newest().about() is None
                await getattr(proxy, call)()
                while find_processes(root):  # noqa: ASYNC110
                    await asyncio.sleep(0.1)

    asyncio.run(story())


def test_a_new_swarmd_replaces_one_that_never_answered_it(root: Path) -> None:
    async def story() -> None:
        async with run_loop(root):
            old = find_processes(root)
        for pid in old:
            os.kill(pid, signal.SIGSTOP)
        async with run_loop(root):
            assert len(find_processes(root).keys() - old) == 2

    asyncio.run(story())


def test_one_that_serves_clients_and_has_no_time_for_commands_stays(
    root: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def story() -> None:
        async with run_loop(root):
            old = find_processes(root)
            monkeypatch.setattr(process.Generation, "ask", lambda *_: asyncio.Future())
            for _ in range(40):
                await is_answered()
                await asyncio.sleep(0.2)
            assert (len(old), find_processes(root)) == (2, old)

    asyncio.run(story())


def test_a_worker_stays_and_takes_commands_while_its_master_is_silent(root: Path) -> None:
    async def story() -> None:
        async with run_loop(root) as proxy:
            old = find_processes(root)
            (master,) = (pid for pid in old if old[pid] not in old)
            os.kill(master, signal.SIGSTOP)
            assert not any([await proxy.kill_if_hung() for _ in range(6)])
            reader, writer = await asyncio.open_connection("127.0.0.1", 80)
            with contextlib.closing(writer):
                writer.write(b"GET / HTTP/1.0\r\nHost: a.test\r\n\r\n")
                assert b"503" in await reader.read()
            readings = await proxy.pop_traffic(TABLE.routes)
            assert sum(traffic.total.errors for _, traffic in readings) == 1
            assert await proxy.set_servers({"a": {"127.0.0.7": None}})
            assert "127.0.0.7" in await proxy._find_newest().ask(["show servers state"])
            assert find_processes(root) == old

    asyncio.run(story())


@pytest.mark.parametrize("is_ending", [False, True])
def test_an_old_worker_answers_until_its_last_client_leaves(root: Path, is_ending: bool) -> None:
    async def story() -> None:
        with contextlib.closing(process.HAProxy(LinuxKernel(), root)) as proxy:
            await proxy.start(TABLE, Serving("old", (80,)), {})
            old = proxy._find_newest()
            wanted = Serving("new", (80,))
            _, writer = await asyncio.open_connection("127.0.0.1", 80)
            with contextlib.closing(writer):
                writer.write(b"GET /")
                await proxy.start(TABLE, wanted, {})
                if is_ending:
                    old.end(signal.SIGUSR1)
                    await asyncio.sleep(0.3)
                assert await proxy.serving() == wanted
                assert ((await old.about())["CurrConns"], old.is_ending) == ("1", is_ending)
            async with asyncio.timeout(stretch(30)):
                while "1" in proxy._known or find_processes(root):
                    assert await proxy.serving() == wanted
                    await asyncio.sleep(0.1)
            assert await is_answered()

    asyncio.run(story())
