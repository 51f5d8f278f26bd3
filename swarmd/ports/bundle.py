"""Defines `Ports`, the set of ports that a daemon is built from.

A *port* here is an interface to the outside, such as the clock, the disk or the Docker Engine.
Production passes the real implementations, and the simulator passes its own.
"""

import asyncio
from collections.abc import Awaitable, Callable

import msgspec

from swarmd.lib.tasks import Crashes, supervise
from swarmd.ports import (
    Clock,
    Crypto,
    Disk,
    Engine,
    Kernel,
    MemoryFiles,
    Meters,
    Network,
    Prometheus,
    Random,
    Signers,
)
from swarmd.ports.acme import Acme
from swarmd.ports.echo import Echo
from swarmd.ports.follower import Follower
from swarmd.ports.kernel import IdleRelay
from swarmd.ports.log_files import LogFiles
from swarmd.ports.notifier import Notifier
from swarmd.ports.pool import Pool, PoolMaker
from swarmd.ports.proxy import Proxy
from swarmd.ports.registries import Registries
from swarmd.ports.resolver import Listen, Probe, StandbyResolver
from swarmd.ports.task_probes import TaskProbes
from swarmd.ports.volumes import Archive, VolumeFiles
from swarmd.ports.vrrp import CheckVrrpConfig, Vrrp


async def _import_on_use() -> None:
    """Load nothing in advance, because an import stalls nothing in virtual time."""


class Ports(msgspec.Struct, frozen=True, kw_only=True):
    """A daemon's interfaces to the outside world, real or simulated."""

    clock: Clock
    random: Random
    crypto: Crypto
    disk: Disk
    memory_files: MemoryFiles
    log_files: LogFiles
    network: Network
    engine: Engine
    kernel: Kernel
    meters: Meters
    volume_files: VolumeFiles
    archive: Archive
    prometheus: Prometheus
    notifier: Notifier
    signers: Signers
    registries: Registries
    task_probes: TaskProbes
    proxy: Proxy
    acme: Acme
    #: binds the resolver's sockets
    resolver_sockets: Listen
    #: whether anything comes back from a node's address in a cluster network
    probe: Probe
    #: like `probe`, but through the tunnel, whichever way other packets to that node take
    tunnel_probe: Probe
    #: answers containers' DNS queries while the daemon is stopped; None if the daemon has no process
    #: of its own, as in the simulator
    standby: StandbyResolver | None = None
    crashes: Crashes = msgspec.field(default_factory=Crashes)
    #: None means this host's own sockets
    echo: Echo | None = None
    #: None means that this daemon holds no floating address
    vrrp: Vrrp | None = None
    #: None means that this daemon mirrors nothing
    pool: Pool | None = None
    #: None means that this daemon follows no git branch
    follower: Follower | None = None
    #: imports what only managers need, off the event loop; raises UnavailableError, OSError
    load_manager_code: Callable[[], Awaitable[None]] = _import_on_use
    #: None means that `vrrp` accepts every configuration
    check_vrrp_config: CheckVrrpConfig | None = None
    #: None means that the relay for IPv6 clients always runs
    idle_relay: IdleRelay | None = None
    #: None means that this daemon makes no pool
    pool_maker: PoolMaker | None = None

    async def supervise(self, name: str, run: Callable[[], Awaitable[None]]) -> None:
        """Run a loop, and start it again whenever it crashes (`lib.tasks`)."""
        await supervise(name, run, self.random.uniform, self.crashes)

    def crashing(self) -> tuple[str, ...]:
        """Return a sentence for each loop that keeps crashing."""
        return self.crashes.repeated(asyncio.get_running_loop().time())
