"""Serves `/metrics` for Prometheus on `--metrics-addr`."""

import asyncio
import contextlib
from collections.abc import AsyncIterator, Iterator
from urllib.parse import urlsplit

from aiohttp import web
from prometheus_client import (
    CONTENT_TYPE_PLAIN_0_0_4,
    CollectorRegistry,
    Metric,
    ProcessCollector,
    generate_latest,
)

from swarmd.api.extensions import metrics
from swarmd.daemon.daemon import Daemon
from swarmd.errors import StateError, SwarmError
from swarmd.health.find import Found
from swarmd.health.notify.incidents import Watch
from swarmd.lib.http_log import server_logger
from swarmd.linux.clock import SystemClock
from swarmd.ports import Seconds

#: The port has no authentication.  Reusing a response for this long keeps its clients from stalling
#: a leader.
_CACHE_LIFETIME_S: Seconds = 1.0
#: Each connection takes a file descriptor and memory.  Beyond this, a new one evicts the oldest.
_MAX_CONNECTIONS = 32


class _Exporter:
    """Answers scrapes.  It is also the collector that the Prometheus registry calls."""

    def __init__(self, daemon: Daemon) -> None:
        self._daemon = daemon
        self._clock = SystemClock()
        self._registry = CollectorRegistry()
        self._registry.register(self)
        ProcessCollector(registry=self._registry)
        self._body = b""
        self._cached_until = 0.0
        self._problems: Found | None = None
        #: Tracks how long each problem has lasted since the scrape that first saw it.  It is None
        #: unless this node is the leader.
        self._watch: Watch | None = None

    def collect(self) -> Iterator[Metric]:
        node = self._daemon.node
        crypto = self._daemon.crypto
        expires_at = crypto.facts(node.identity.certificate).not_after if node else 0
        standing = self._daemon.standing()
        yield from metrics.of_daemon(standing, expires_at)
        yield from metrics.of_crashes(self._daemon.crashes.counts, standing)
        if node is None:
            return
        if sample := node.sampler.recorder.sample:
            yield from metrics.of_sample(sample, node.planes.service_names)
        if manager := node.manager:
            raft = manager.raft
            yield from metrics.of_manager(raft.status(), hears_leader=raft.hears_leader)
            if manager.is_leader():
                yield from metrics.of_cluster(manager.store.view())
                yield from metrics.of_backups(manager.store.view(), manager.store.now())
                yield from metrics.of_routes(manager.store.view(), crypto, manager.store.now())
            if self._watch is not None:
                yield from metrics.of_lasting_problems(manager.store.view(), self._watch.lasting)
        if self._problems is not None:
            yield from metrics.of_problems(self._problems)

    async def find_problems(self) -> None:
        try:
            self._problems = await self._daemon.problems()
            now = self._daemon.now()
        except SwarmError:  # This node is not the leader.
            self._problems = self._watch = None
        else:
            self._watch = self._watch or Watch(now)
            self._watch.look(self._problems, now)

    async def answer(self, _request: web.Request) -> web.Response:
        if self._clock.monotonic() >= self._cached_until:
            await self.find_problems()
            self._body = generate_latest(self._registry)
            self._cached_until = self._clock.monotonic() + _CACHE_LIFETIME_S
        return web.Response(body=self._body, headers={"Content-Type": CONTENT_TYPE_PLAIN_0_0_4})


def host_and_port(address: str) -> tuple[str | None, int]:
    """Parse `--metrics-addr`; `:9324` means all addresses, as for dockerd.  Raises StateError."""
    with contextlib.suppress(ValueError):
        url = urlsplit(f"//{address}")
        if url.port and url.netloc == address:
            return url.hostname, url.port
    raise StateError(f"--metrics-addr {address}: give an address and a port, as in 127.0.0.1:9324")


@contextlib.asynccontextmanager
async def exporting(daemon: Daemon, address: str) -> AsyncIterator[None]:
    """Serve the metrics within the context.  Raises StateError."""
    host, port = host_and_port(address)
    application = web.Application()
    application.router.add_get("/metrics", _Exporter(daemon).answer)
    runner = web.AppRunner(
        application,
        access_log=None,
        logger=server_logger(),
        auto_decompress=False,
        shutdown_timeout=1,
    )
    await runner.setup()

    def accept() -> web.RequestHandler:
        assert runner.server is not None
        newest_to_keep = _MAX_CONNECTIONS - 1  # This leaves room for the new connection.
        for oldest in runner.server.connections[:-newest_to_keep]:
            if oldest.transport:
                oldest.transport.abort()
        return runner.server()

    try:
        try:
            listener = await asyncio.get_running_loop().create_server(accept, host, port)
        except OSError as error:
            raise StateError(
                f"--metrics-addr {address}: {error.strerror}. Use a free port on an address of this host"
            ) from error
        with contextlib.closing(listener):
            yield
    finally:
        await runner.cleanup()
