"""The web console: its bytes, its first paint, and its and a manager's memory with 20 pages open.

    python -m benchmarks.console [--nodes 1000] [--hosts 3] [--services 10] [--pages 20] [--idle 10]

The console and Chromium are real.  First the swarm is simulated behind the API's real handlers.
The manager's figures are from a swarm of three real hosts, which needs root.
"""

import asyncio
import contextlib
import tempfile
import time
from argparse import Namespace
from collections.abc import Callable
from pathlib import Path
from statistics import median
from urllib.parse import urljoin

import psutil
from playwright.sync_api import Page

from benchmarks.memory import mebibytes
from benchmarks.peers import (
    Member,
    arguments,
    form,
    hosts,
    processor_s,
    running_count,
    sleeper,
    swarmd_on,
    until,
)
from swarmd.console import assets
from swarmd.store.entry import PutNode
from tests.browser import chromium, console
from tests.unit.api.fake_cluster import service, worker
from tests.unit.console.parts import Daemon

_DRAWN = """async () => {
    while (!document.querySelector(".tile, .node")) await new Promise(requestAnimationFrame);
    await new Promise(requestAnimationFrame);
    const drawn = performance.now();
    const paint = () => performance.getEntriesByName("first-contentful-paint")[0];
    while (!paint()) await new Promise(requestAnimationFrame);
    return [paint().startTime, drawn];
}"""
_ONE_MORE_PAGE = """async () => {
    const {openSocket} = await import("/api.js");
    await new Promise(resolve => openSocket("/state", resolve));
}"""


async def populate(daemon: Daemon, nodes: int, options: Namespace) -> None:
    """Each node runs one task of each service."""
    await daemon.cluster.commit(*(PutNode(record=worker(f"n{n}")) for n in range(2, nodes + 1)))
    for number in range(options.services):
        await daemon.api.create(service(f"app{number}", nodes))
        await daemon.cluster.settle()


def _change_ms(page: Page, add_service: Callable[[str], None], options: Namespace) -> float:
    """CPU time of the page's main thread for one new service."""
    session = page.context.new_cdp_session(page)
    session.send("Performance.enable", {"timeDomain": "threadTicks"})

    def busy_s() -> float:
        metrics = session.send("Performance.getMetrics")["metrics"]
        return next(one["value"] for one in metrics if one["name"] == "TaskDuration")

    taken = []
    for number in range(1, 4):
        before = busy_s()
        add_service(f"new{number}")
        facts = "document.querySelector('.facts').textContent"
        while f"{options.services + number} services" not in page.evaluate(facts):
            page.wait_for_timeout(500)
        page.wait_for_timeout(500)
        taken.append(busy_s() - before)
    return median(taken) * 1000


def _measure(host: str, add_service: Callable[[str], None], options: Namespace) -> None:
    with console(host) as served, chromium() as browser:
        process = psutil.Process(served.pid)
        page = browser.new_page()
        page.goto(served.url)
        paint_ms, drawn_ms = page.evaluate(_DRAWN)
        print(f"  first paint {paint_ms:.0f} ms, all nodes drawn {drawn_ms:.0f} ms")
        print(f"  a change takes the page {_change_ms(page, add_service, options):.0f} ms of CPU")
        one = process.memory_info().rss
        for _ in range(options.pages - 1):
            page.evaluate(_ONE_MORE_PAGE)
        process.cpu_percent()
        page.wait_for_timeout(options.idle * 1000)
        print(
            f"  console: {one >> 20} MiB with 1 page, "
            f"{process.memory_info().rss >> 20} MiB with {options.pages}"
        )
        print(f"  console: {process.cpu_percent():.1f} % of a core while nothing changes")


async def _run(nodes: int, options: Namespace) -> None:
    loop = asyncio.get_running_loop()
    async with contextlib.AsyncExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        daemon = await stack.enter_async_context(Daemon(folder).serving())
        await populate(daemon, nodes, options)

        async def add(name: str) -> None:
            await daemon.api.create(service(name))
            await daemon.cluster.settle()

        await asyncio.to_thread(
            _measure,
            daemon.host,
            lambda name: asyncio.run_coroutine_threadsafe(add(name), loop).result(),
            options,
        )


def _watch(what: str, manager: Member, options: Namespace) -> None:
    before = processor_s(manager)
    time.sleep(3 * options.idle)
    share = (processor_s(manager) - before) / (3 * options.idle)
    print(f"  manager {what}: {mebibytes(manager)[0]:.1f} MiB, {share:.1%} of a core")


def _real_manager(options: Namespace) -> None:
    """Each page is a tab that shows the overview, and so also asks for the nodes' usage."""
    with hosts(options.hosts) as lab:
        members = [swarmd_on(lab, number) for number in range(1, options.hosts + 1)]
        form(members, managers=1)
        manager = members[0]
        names = [f"app{number}" for number in range(options.services)]
        api = manager.api()
        for name in names:
            api.ask("POST", "/services/create", sleeper(name, len(members)))
        until(lambda: all(running_count(api, name) == len(members) for name in names), poll_s=1)
        _watch("without a console", manager, options)
        with console(f"unix://{manager.process.socket_path}") as served, chromium() as browser:
            tabs = browser.new_context()
            # The link logs in once, and the other tabs share its session.
            for url in (served.url, *[urljoin(served.url, "/")] * (options.pages - 1)):
                page = tabs.new_page()
                page.goto(url)
                page.wait_for_selector(".tile, .node")
            assert not any(page.evaluate("document.hidden") for page in tabs.pages)
            _watch(f"with {options.pages} pages", manager, options)
            print(f"  console: {psutil.Process(served.pid).memory_info().rss >> 20} MiB")


def main() -> None:
    """Run and print."""
    options = arguments(__doc__, nodes=1000, hosts=3, services=10, pages=20, idle=10.0)
    sizes = {path: len(asset.compressed) / 1000 for path, asset in assets.load().items()}
    terminal = sum(size for path, size in sizes.items() if "xterm" in path or "addon" in path)
    print(f"all files: {sum(sizes.values()):.0f} KB compressed, {terminal:.0f} KB for the terminal")
    for nodes in sorted({3, options.nodes}):
        print(f"{nodes} nodes, {nodes * options.services} tasks")
        asyncio.run(_run(nodes, options))
    print(f"{options.hosts} real nodes, {options.hosts * options.services} tasks")
    _real_manager(options)


if __name__ == "__main__":
    main()
