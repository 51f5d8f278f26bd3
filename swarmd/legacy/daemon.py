"""A daemon's ports and the hooks between its parts, from the arguments of version 0.2.0."""

import tempfile
from collections.abc import Awaitable, Callable, Collection, Mapping
from pathlib import Path
from typing import Any

from swarmd.ca.crypto import X509Crypto
from swarmd.engine.client import DockerEngine
from swarmd.engine.registries import EngineRegistries
from swarmd.errors import PreconditionError
from swarmd.health.notify.sending import AppriseNotifier
from swarmd.images.copies import Copies
from swarmd.images.fetch import Images
from swarmd.images.pre_pull import PrePulls
from swarmd.images.prune import Pruner
from swarmd.images.sources import PullOn
from swarmd.ingress.virtual_ips.counters import ContainerCounts
from swarmd.legacy.sim import make_simulated_ports
from swarmd.linux.disk import FileDisk
from swarmd.linux.log_files import HostLogFiles
from swarmd.linux.memory_files import proxy_root_for
from swarmd.linux.task_probes import NamespaceProbes
from swarmd.manager.announce_leader import Announce
from swarmd.manager.hooks import ApiHooks, RoleWatcherHooks
from swarmd.manager.manager import Manager
from swarmd.manager.role_watcher import RoleWatcher
from swarmd.model.ids import ServiceID
from swarmd.net.serve import Handler
from swarmd.node.node import Node
from swarmd.peers.identity import REJOIN_STEPS, Identity
from swarmd.peers.methods import NEEDED_IMAGES
from swarmd.peers.pool import ConnectionPool
from swarmd.ports import Disk, Engine, Kernel, Peer
from swarmd.ports.bundle import Ports
from swarmd.routes.acme import AcmeClient
from swarmd.routes.haproxy.process import HAProxy
from swarmd.routes.samples import Readings
from swarmd.sim.fakes.engine import SimEngine
from swarmd.store.store import Store
from swarmd.store.view import View
from swarmd.usage.collector import Sampler
from swarmd.volumes.restic import Restic
from swarmd.volumes.volume_files import HostVolumeFiles
from swarmd.wire.errors import explain_expiry

MANAGER_HAS_EXPIRED = str(explain_expiry("NODE", is_manager=True))
REJOIN = f"this manager must not act on what is left of the swarm's log: {REJOIN_STEPS}"


def make_ports(*, engine: Engine, disk: Disk, kernel: Kernel, **ports: Any) -> Ports:
    """Add the ports that came later: simulated ones for a simulated engine, else real ones."""
    if isinstance(engine, SimEngine):
        later = make_simulated_ports(engine)
    else:
        later = _make_real_ports(engine, disk, kernel)
    return Ports(engine=engine, disk=disk, kernel=kernel, **later | ports)


def _make_real_ports(engine: Engine, disk: Disk, kernel: Kernel) -> dict[str, Any]:
    """A program's own disk names no folder, so kept logs then go to a temporary one."""
    folder = disk._root if isinstance(disk, FileDisk) else Path(tempfile.mkdtemp(prefix="swarmd-"))
    socket_path = engine._socket_path if isinstance(engine, DockerEngine) else ""
    return {
        "acme": AcmeClient(),
        "archive": Restic(engine=socket_path),
        "log_files": HostLogFiles(folder),
        "notifier": AppriseNotifier(),
        "proxy": HAProxy(kernel, proxy_root_for(str(folder))),
        "registries": EngineRegistries(socket_path, ()),
        "task_probes": NamespaceProbes(),
        "volume_files": HostVolumeFiles(),
    }


def make_api_hooks(*, on_store: Callable[[Store], None], forward: Handler) -> ApiHooks:
    """Make hooks that refuse the discovery by tasks, which 0.2.0 lacked."""

    async def discover(_peer: Peer, _payload: bytes) -> bytes:
        raise PreconditionError("`ApiHooks` was made without `discover`")

    return ApiHooks(on_store=on_store, forward=forward, discover=discover)


class _ManagingHooks(RoleWatcherHooks, frozen=True, kw_only=True):
    on_store: Callable[[Store], None]


def make_managing_hooks(*, summon: Announce, **hooks: Any) -> RoleWatcherHooks:
    """Make the hooks of a node that has neither a proxy nor built images."""

    async def read_samples(_view: View, _services: Collection[str]) -> Readings:
        return {}

    async def keep_built(_store: Store) -> None:
        pass

    return _ManagingHooks(announce=summon, samples=read_samples, keep_built=keep_built, **hooks)


async def follow_role(self: RoleWatcher) -> None:
    """Follow the node's role, and tell the hooks of each manager's start and end."""

    def on_manager(current: Manager | None) -> None:
        vars(self)["_get_manager"] = lambda: current
        if current is not None and isinstance(self._hooks, _ManagingHooks):
            self._hooks.on_store(current.store)
        self._hooks.on_change()

    await self.run(on_manager)


def _get_role_watcher(node: Node) -> RoleWatcher:
    vars(node._role_watcher)["_get_manager"] = lambda: node.manager
    return node._role_watcher


managing = property(_get_role_watcher)
manager = property(lambda watcher: getattr(watcher, "_get_manager", lambda: None)())


def init_images(  # noqa: PLR0913, PLR0917 - a released signature
    self: Images,
    engine: Engine,
    identity: Callable[[], Identity],
    managers: ConnectionPool,
    peers: ConnectionPool,
    pruner: Pruner,
    copies: Copies,
) -> None:
    """Use the caller's pruner and copies.  The pruner knows how to ask for the needed images."""

    async def ask_leader(method: str, payload: bytes) -> bytes:
        if method != NEEDED_IMAGES:
            raise PreconditionError("`Images` was made without `ask_leader`")
        return await pruner._ask(payload)

    Images.__init__(self, copies._ports, identity, managers, peers, ask_leader)
    for method, handler in self.handlers.items():
        if getattr(handler, "__self__", None) is self.copies:
            self.handlers[method] = getattr(copies, handler.__name__)
    copies.arrivals = self.copies.arrivals
    self._engine = engine
    self._pruner = pruner
    self.copies = copies
    pruner.manage(self.built)


def init_sampler(
    self: Sampler,
    ports: Ports,
    connections: Callable[[], Awaitable[Mapping[ServiceID, int]]],
    counts: ContainerCounts,
) -> None:
    """Make a sampler for a node without a proxy, which counts no requests."""

    async def count_requests() -> Mapping[ServiceID, int]:
        return {}

    Sampler.__init__(self, ports, connections, counts, count_requests)


def init_pre_pulls(self: PrePulls, store: Store, pull_on: PullOn) -> None:
    """Use the real cryptography for the swarm's logins."""
    PrePulls.__init__(self, store, pull_on, X509Crypto())
