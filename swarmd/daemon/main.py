"""Runs `swarmd daemon`: it builds the real ports, serves the API's sockets and handles signals.

*Ports* are the objects through which the daemon does all I/O (see `swarmd.ports`), not TCP ports.
"""

import asyncio
import contextlib
import gc
import importlib
import logging
import os
import platform
import resource
import signal
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path

import msgspec
import uvloop

import swarmd
from swarmd.agent.description import NodeFacts
from swarmd.api.access.containers import CallerContainers
from swarmd.api.access.gate import Gate
from swarmd.api.audit import Trace
from swarmd.api.connections import check_aiohttp
from swarmd.api.docker.networks import ForwardedNetworks
from swarmd.api.extensions.node_logs import NodeLogs
from swarmd.api.extensions.vacate import vacating
from swarmd.api.proxy.containers import MergedContainers
from swarmd.api.proxy.events import MergedEvents
from swarmd.api.proxy.info import SwarmInfo
from swarmd.api.proxy.network_connect import Attaching
from swarmd.api.proxy.network_names import KnownNetworks
from swarmd.api.proxy.networks import MergedNetworks
from swarmd.api.proxy.remote_containers import RemoteContainers
from swarmd.api.proxy.secret_guard import SecretGuard
from swarmd.api.proxy.system import Merged
from swarmd.api.proxy.upstream import Upstream
from swarmd.api.remote import RemoteApi
from swarmd.api.server import Guards, Server
from swarmd.api.socket_activation import FRONT, Inherited, find_held_socket, take, turn_away
from swarmd.ca.crypto import X509Crypto
from swarmd.config import AgentConfig, DaemonConfig
from swarmd.daemon import footprint, systemd
from swarmd.daemon.daemon import Daemon
from swarmd.daemon.deferred import (
    DeferredFollower,
    DeferredHandlers,
    load_manager_code,
    make_network_forwarder,
)
from swarmd.daemon.import_guard import ImportGuard
from swarmd.daemon.logs import keeping, set_up
from swarmd.daemon.task_api import api_folder, serve_tasks
from swarmd.dataplane.dns.probe import is_answered
from swarmd.dataplane.dns.sockets import listen
from swarmd.dataplane.dns.standby import Standby
from swarmd.dataplane.nameservers import nameservers
from swarmd.engine.client import DockerEngine
from swarmd.engine.registries import EngineRegistries
from swarmd.errors import InvalidArgumentError, StateError, SwarmError
from swarmd.health.doctor.limits import limits
from swarmd.health.notify.sending import AppriseNotifier
from swarmd.ingress.ipv6_relay.on_demand import OnDemandRelay
from swarmd.keepalived.check import check_config
from swarmd.keepalived.process import Keepalived
from swarmd.lib.tasks import leaves, supervise
from swarmd.linux.background import end_leftovers
from swarmd.linux.clock import SystemClock, SystemRandom
from swarmd.linux.core_dumps import dump_no_core
from swarmd.linux.disk import FileDisk
from swarmd.linux.log_files import HostLogFiles
from swarmd.linux.memory_files import MountedFiles, proxy_root_for, root_for, vrrp_root_for
from swarmd.linux.meters import LinuxMeters
from swarmd.linux.networking.kernel import LinuxKernel
from swarmd.linux.storage.pool import BtrfsPool
from swarmd.linux.storage.pool_setup import HostPoolMaker
from swarmd.linux.task_probes import NamespaceProbes
from swarmd.model.networking.devices import TO_TUNNEL
from swarmd.model.spec import GenericResource, generic_resource
from swarmd.net.https import HTTPSigners
from swarmd.net.prometheus import HTTPPrometheus
from swarmd.net.streams import TLSNetwork
from swarmd.node.settings import NodeSettings
from swarmd.peers.api_tunnel import ApiTunnels
from swarmd.ports.bundle import Ports
from swarmd.raft import pinned
from swarmd.routes.acme import AcmeClient
from swarmd.routes.haproxy.process import HAProxy
from swarmd.volumes.restic import Restic
from swarmd.volumes.volume_files import HostVolumeFiles
lazy from swarmd.daemon.metrics_server import exporting

log = logging.getLogger(__name__)

#: The wait for the engine's API version at the start.  A request waits only briefly for that
#: version, and then guesses one, which an older engine refuses.
_ENGINE_VERSION_TIMEOUT_S = 15.0


class _Stop(asyncio.Event):
    """Set when the daemon should stop: by a signal, or for a restart after an upgrade."""

    def __init__(self) -> None:
        super().__init__()
        self.is_restart = False
        #: Whether a restart would leave this manager locked, until somebody enters the unlock key.
        self.would_lock: Callable[[], bool] = lambda: False
        #: Whether a hang must be noticed quickly.  See `systemd.feed_watchdog`.
        self.is_urgent: Callable[[], bool] = lambda: False
        self._has_warned = False

    def request_restart(self, reason: SwarmError) -> None:
        """Stop, unless somebody would have to unlock this manager afterwards."""
        if self.is_set():
            return
        if not self.would_lock():
            log.error(
                "stopping, so that systemd starts the new version", extra={"reason": str(reason)}
            )
            self.is_restart = True
            self.set()
        elif not self._has_warned:
            self._has_warned = True
            log.error(
                "this manager needs a restart, and then `swarmd swarm unlock`",
                extra={"reason": str(reason)},
            )


def main(config: DaemonConfig, guard: ImportGuard | None = None) -> int:
    """Run until SIGTERM or SIGINT and return the exit status.  Fatal errors are logged."""
    set_up(config.log_level, config.log_format)
    _allow_many_files()
    dump_no_core()
    inherited: tuple[Inherited, ...] = ()
    try:
        inherited = take(os.environ, os.getpid())
        engine = _choose_engine_socket(config.engine, inherited)
        config = msgspec.structs.replace(config, engine=engine)
        is_restart = uvloop.run(run(config, inherited, guard))
        end_leftovers()
        if is_restart:
            return 1  # systemd starts the daemon again only after a failure.
    except (SwarmError, OSError, ExceptionGroup) as error:
        for leaf in leaves(error):
            if not isinstance(leaf, SwarmError | OSError):
                raise
            where = {"state_dir": config.state_dir, "engine": config.engine}
            log.error(str(leaf), extra=where)  # noqa: TRY400  a sentence for the operator, no trace
            # The front socket is Docker's own path, which swarmd has taken over.  Its clients are
            # left waiting, because they are passed on to the engine while swarmd does not run.
            to_turn_away = [listener for listener in inherited if listener.name != FRONT]
            turn_away(to_turn_away, f"swarmd does not run: {leaf}")
        return 1
    return 0


def _choose_engine_socket(engine: str, inherited: Sequence[Inherited]) -> str:
    """Return the engine's socket.

    If swarmd has taken over Docker's socket, use the path in `$SWARMD_ENGINE`, which always leads to
    the engine.  But if `engine` names a different socket, use `engine`.
    """
    direct = os.environ.get("SWARMD_ENGINE", "")
    if direct and any(listener.name == FRONT for listener in inherited):
        given_path = Path(engine.removeprefix("unix://"))
        direct_path = Path(direct.removeprefix("unix://"))
        # Docker's path is missing for a moment while it is being replaced.
        if direct_path.exists() and (not given_path.exists() or given_path.samefile(direct_path)):
            return direct
    return engine


def _allow_many_files() -> None:
    """Raise the limit on open files, because each client and published port takes a socket."""
    _, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))


async def run(
    config: DaemonConfig, held: Sequence[Inherited] = (), guard: ImportGuard | None = None
) -> bool:
    """Run the daemon until a signal.  Return True if it stopped for a restart after an upgrade.

    Besides the sockets of `config`, the daemon serves `held`: the sockets that systemd passed in.
    """
    check_aiohttp()
    if not pinned.has_known_files():
        # This import refuses a wrong pysyncobj now, rather than when the node is promoted.
        importlib.import_module("swarmd.raft.syncobj")
    stop = _Stop()
    loop = asyncio.get_running_loop()

    def on_import_refused(error: SwarmError) -> None:
        if not loop.is_closed():
            loop.call_soon_threadsafe(stop.request_restart, error)

    if guard is not None:
        guard.on_refusal = on_import_refused
    async with asyncio.TaskGroup() as group:
        watchdog_task = group.create_task(
            systemd.feed_watchdog(lambda: stop.is_urgent() and not stop.is_set())
        )
        heap_trim_task = group.create_task(footprint.trim_heap_when_idle())
        # Open the disk first, because its lock keeps a second daemon from writing the log file.
        disk = FileDisk(Path(config.state_dir))
        with contextlib.closing(disk), keeping(config.state_dir):
            await _run(config, held, disk, stop)
        watchdog_task.cancel()
        heap_trim_task.cancel()
    return stop.is_restart


async def _run(
    config: DaemonConfig, inherited: Sequence[Inherited], disk: FileDisk, stop: _Stop
) -> None:
    engine_path = _socket_path(config.engine)
    settings = NodeSettings(
        facts=NodeFacts(
            swarmd_version=swarmd.__version__,
            hostname=platform.node(),
            generic_resources=generic_resources(config.node_generic_resources),
            tunnel_port=config.encrypted_port,
            grants=config.grants,
            held_socket=find_held_socket(inherited),
            is_front=any(listener.name == FRONT for listener in inherited),
        ),
        state_dir=config.state_dir,
        api_socket=_find_api_socket([*config.hosts, *(listener.host for listener in inherited)]),
        upstreams=nameservers(),
        agent=AgentConfig(api_folder=str(api_folder(config.state_dir))),
        kept_logs=config.kept_logs,
    )
    log_files = HostLogFiles(Path(config.state_dir))
    memory_files = MountedFiles(root_for(config.state_dir))
    loop = asyncio.get_running_loop()
    for number in (signal.SIGTERM, signal.SIGINT):
        loop.add_signal_handler(number, stop.set)
    upstream = Upstream(engine_path)
    kernel = LinuxKernel()
    proxy = HAProxy(kernel, proxy_root_for(config.state_dir))
    vrrp = Keepalived(kernel, vrrp_root_for(config.state_dir))
    relay = OnDemandRelay(kernel)
    await upstream.open()
    try:
        async with DockerEngine(engine_path) as engine:
            ports = Ports(
                clock=SystemClock(),
                random=SystemRandom(),
                crypto=X509Crypto(),
                disk=disk,
                memory_files=memory_files,
                log_files=log_files,
                network=TLSNetwork(),
                engine=engine,
                kernel=kernel,
                meters=LinuxMeters(),
                volume_files=HostVolumeFiles(),
                pool=BtrfsPool(),
                pool_maker=HostPoolMaker(),
                archive=Restic(cache_dir=_cache_dir(config), engine=engine_path),
                signers=HTTPSigners(),
                registries=EngineRegistries(engine_path, config.grants),
                task_probes=NamespaceProbes(),
                prometheus=HTTPPrometheus(),
                notifier=AppriseNotifier(),
                proxy=proxy,
                vrrp=vrrp,
                check_vrrp_config=partial(check_config, kernel),
                follower=(follower := DeferredFollower()),
                acme=AcmeClient(),
                resolver_sockets=listen,
                probe=is_answered,
                tunnel_probe=partial(is_answered, mark=TO_TUNNEL),
                standby=Standby(kernel, Path(f"{root_for(config.state_dir)}-names")),
                load_manager_code=load_manager_code,
                idle_relay=relay,
            )
            daemon = Daemon(
                ports, settings, default_advertise_address=config.swarm_default_advertise_addr
            )
            upstream.health = daemon
            stop.would_lock = daemon.would_restart_lock
            stop.is_urgent = daemon.needs_quick_restart
            if await _start_unless_stopped(daemon, stop):
                await upstream.refresh(_ENGINE_VERSION_TIMEOUT_S)
                async with relay.running():
                    await _serve(config, daemon, upstream, stop, inherited, follower=follower)
    finally:
        await upstream.close()
        memory_files.close()
        proxy.close()
        vrrp.close()
        log_files.close()


async def _start_unless_stopped(daemon: Daemon, stop: asyncio.Event) -> bool:
    """Start the daemon.  Return False if a signal came first.  Raises what `start` raises."""
    async with asyncio.TaskGroup() as group:
        starting = group.create_task(daemon.start())

        async def stopped() -> None:
            await stop.wait()
            starting.cancel()

        stopping = group.create_task(stopped())
        await asyncio.wait([starting])
        stopping.cancel()
    return not starting.cancelled()


async def _serve(
    config: DaemonConfig,
    daemon: Daemon,
    upstream: Upstream,
    stop: asyncio.Event,
    inherited: Sequence[Inherited],
    *,
    follower: DeferredFollower,
) -> None:
    info = SwarmInfo(daemon)
    merged = Merged(
        upstream,
        info,
        release=swarmd.__version__,
        limits=limits,
        get_kept=lambda: daemon.node.stamps if daemon.node else None,
    )
    known_networks = KnownNetworks(daemon.networks_here)
    attaching = Attaching(upstream, daemon.standalone_containers)
    tunnels = ApiTunnels(daemon.visit, Path(f"{root_for(config.state_dir)}-nodes"))
    node_logs = NodeLogs(config, daemon, tunnels.socket_of)
    networks = ForwardedNetworks(make_network_forwarder(daemon), daemon.networks_here)
    deferred = DeferredHandlers(
        daemon,
        merged.handlers(),
        MergedContainers(upstream, known_networks, daemon.view).handlers(),
        MergedNetworks(upstream, networks, attaching.settle).handlers(),
        attaching.handlers(),
        MergedEvents(upstream, daemon.events, known_networks, SystemClock().wall).handlers(),
        node_logs.handlers(),
        vacating(daemon.vacate, daemon.vacating.is_pending),
    )
    router = deferred.make_router()
    remote_containers = RemoteContainers(upstream, daemon, tunnels.socket_of)
    secret_guard = SecretGuard(upstream, str(root_for(config.state_dir)), daemon.may_have_secrets)
    trace = Trace(router, daemon.own_id, SystemClock().monotonic)
    gate = Gate(daemon, router, deferred.forwarded)
    containers = CallerContainers(daemon, remote_containers, router, trace, daemon.crypto)
    guards = Guards(trace, None if config.allow_secret_copies else secret_guard, gate, containers)
    server = Server(
        config.hosts,
        router,
        upstream,
        remote_containers,
        guards,
        held=inherited,
        before_image_prune=partial(_restore_image_holders, daemon),
    )
    follower.make_protocol = server.protocols.for_token
    remote = RemoteApi(daemon, gate, server.protocols, daemon.crypto, TLSNetwork().addresses)
    info.more_warnings = remote.warnings
    async with contextlib.AsyncExitStack() as stack, asyncio.TaskGroup() as group:
        stack.callback(tunnels.close)
        stack.callback(node_logs.close)
        stack.push_async_callback(remote_containers.close)
        if config.metrics_addr:
            await stack.enter_async_context(exporting(daemon, config.metrics_addr))
        # The node touches its files and the machine only when all sockets are bound.
        async with server:
            task_socket = group.create_task(serve_tasks(daemon, router, upstream, config.state_dir))
            running = group.create_task(daemon.run())
            remote_api_task = group.create_task(
                supervise(
                    "remote API", lambda: remote.run(router), SystemRandom().uniform, daemon.crashes
                )
            )
            calm_collector()
            systemd.tell("READY=1")  # A unit with `Type=notify` waits for this.
            log.info("serving", extra={"hosts": ",".join(config.hosts), "engine": config.engine})
            await stop.wait()
            log.info("stopping")
            await daemon.prepare_stop()
            remote_api_task.cancel()
        task_socket.cancel()
        running.cancel()


async def _restore_image_holders(daemon: Daemon) -> None:
    if daemon.node:
        await daemon.node.images.held.restore_holders()


def _cache_dir(config: DaemonConfig) -> str:
    return str(Path(config.state_dir, "cache").absolute())


def _find_api_socket(hosts: Sequence[str]) -> str:
    """Return the path of a unix socket on which the API is served, or "" if there is none."""
    paths = (host.removeprefix("unix://") for host in hosts if host.startswith("unix://"))
    return next(paths, "")


def calm_collector() -> None:
    """Tune the garbage collector so that it does not stall the event loop.

    Objects from start-up live as long as the process, and the collector does not track the swarm's
    records, so neither needs scanning.  Young objects are collected in small batches.  Full
    collections take a tenth of a second at 100,000 tasks, so they are made rare.
    """
    gc.freeze()
    gc.set_threshold(5_000, 10, 1_000)


def _socket_path(engine: str) -> str:
    if not engine.startswith("unix://"):
        raise StateError(f"--engine {engine}: give the engine's socket as unix:///path")
    return engine.removeprefix("unix://")


def generic_resources(flags: tuple[str, ...]) -> tuple[GenericResource, ...]:
    """Parse the flags, where `gpu=2` is a count, and `gpu=a` and `gpu=b` name single units.

    Raises InvalidArgumentError.
    """
    resources = []
    for flag in flags:
        kind, is_pair, value = flag.partition("=")
        if not (kind and is_pair and value):
            raise InvalidArgumentError(f"--node-generic-resource {flag}: give it as NAME=VALUE")
        resources.append(generic_resource(kind, int(value) if value.isdecimal() else value))
    return tuple(resources)
