"""The Vrrp port of a simulated host, and the election among the routers."""

import asyncio
from collections.abc import Callable, Collection, Mapping

from msgspec.structs import replace

from swarmd.errors import ProgramError
from swarmd.ports.vrrp import ADVERT_INTERVAL_S, FITNESS_LIFETIME_S, Fitness, VrrpConfig
from swarmd.sim.fakes.net import Fabric
from swarmd.sim.host import Host

_MISSED_ADVERTS = 3


class Router:
    """A host's keepalived. It outlives the daemon, but not a power failure."""

    def __init__(self, host: Host) -> None:
        self.host = host
        self.config: VrrpConfig | None = None
        self.is_running = False
        self.fitness = Fitness.FAILING
        self.renewed_at = 0.0
        self.missed_adverts = 0
        #: the peer to which it was last told to relay connections
        self.relays_to = ""
        self.is_retaining = False
        #: Whether an update has replaced its program.
        self.is_outdated = False
        #: A fault: keepalived is not installed.
        self.is_missing = False
        #: A fault: a firewall drops its adverts.
        self.is_blocked = False
        #: A fault: the operator's program fails.
        self.program_fails = False
        #: How long the hoster takes to obey or refuse that program.
        self.program_s = 0.0
        #: A fault: the error with which it refuses every configuration.
        self.refusal = ""

    @property
    def is_holder(self) -> bool:
        """Whether the host has the address."""
        config = self.config
        links = self.host.kernel.links
        return config is not None and config.address in links[config.interface].addresses

    async def check_config(self, _config: VrrpConfig) -> None:
        """See `CheckVrrpConfig`."""
        if self.refusal:
            raise ProgramError(self.refusal)

    def set_holder(self, *, is_holder: bool) -> None:
        """Add or remove the address."""
        if self.config:
            link = self.host.kernel.links[self.config.interface]
            own = f"{self.config.address}/32"
            subnets = [subnet for subnet in link.subnets if subnet != own]
            if is_holder:
                subnets.append(own)
            self.host.kernel.links[link.name] = replace(link, subnets=tuple(subnets))

    def end(self) -> None:
        """Make the process exit, and remove its configuration."""
        self.set_holder(is_holder=False)
        self.config = None
        self.is_running = False
        self.is_retaining = False


class Segment:
    """The network that the routers share. It belongs to the world."""

    def __init__(self, fabric: Fabric) -> None:
        self._fabric = fabric
        #: The routers, by the names of their hosts.
        self.routers: dict[str, Router] = {}
        #: the MAC addresses of other machines, by their IP addresses
        self.strangers: dict[str, str] = {}
        #: the host whose program has last succeeded
        self.routed_to = ""
        self._is_electing = False

    def list_holders(self) -> list[str]:
        """The names of the hosts that have the address."""
        return [name for name, router in self.routers.items() if router.is_holder]

    def keep_electing(self) -> None:
        """Hold an election in each interval, for as long as a router runs."""
        if not self._is_electing:
            self._is_electing = True
            self._fabric.loop.call_later(ADVERT_INTERVAL_S, self._elect)

    def _elect(self) -> None:
        self._is_electing = False
        running = [router for router in self.routers.values() if router.is_running]
        for router in sorted(running, key=self._priority, reverse=True):
            if any(self._yields_to(router, other) for other in running if other.is_holder):
                router.missed_adverts = 0
            elif self._is_renewed(router):
                router.missed_adverts += 1
            router.set_holder(is_holder=router.missed_adverts > _MISSED_ADVERTS)
            self.keep_electing()

    def _is_renewed(self, router: Router) -> bool:
        return self._fabric.loop.now - router.renewed_at < FITNESS_LIFETIME_S

    def _priority(self, router: Router) -> tuple[Fitness, bool, str]:
        fitness = router.fitness if self._is_renewed(router) else Fitness.FAILING
        return fitness, router.is_holder, router.host.name

    def _yields_to(self, router: Router, holder: Router) -> bool:
        own = router.config
        other = holder.config
        return (
            bool(own and other and own.source in other.peers and other.source in own.peers)
            and not (router.is_blocked or holder.is_blocked)
            and self._fabric.passes(holder.host.name, router.host.name)
            and self._priority(holder) > self._priority(router)
        )


class SimVrrp:
    """See `Vrrp`."""

    def __init__(self, segment: Segment, name: str, is_alive: Callable[[], bool]) -> None:
        self._segment = segment
        self._router = segment.routers[name]
        self._is_alive = is_alive

    def may_run(self) -> bool:
        """See `Vrrp`."""
        return self._router.config is not None

    def check_installed(self) -> None:
        """See `Vrrp`."""
        if self._router.is_missing:
            raise ProgramError("keepalived is not installed: install the package keepalived")

    async def read_config(self) -> VrrpConfig | None:
        """See `Vrrp`."""
        return self._router.config

    async def is_running(self) -> bool:
        """See `Vrrp`."""
        return self._router.is_running

    async def start(self, config: VrrpConfig) -> None:
        """See `Vrrp`."""
        if self._is_alive():
            router = self._router
            router.config = config
            router.is_running = True
            router.is_outdated = False
            router.fitness = Fitness.FAILING
            router.missed_adverts = 0
            self._segment.keep_electing()

    async def is_outdated(self) -> bool:
        """See `Vrrp`."""
        return self._router.is_outdated

    async def restart(self, config: VrrpConfig) -> None:
        """See `Vrrp`."""
        if self._is_alive():
            self._router.set_holder(is_holder=False)
        await self.start(config)
        self._router.missed_adverts = -_MISSED_ADVERTS  # the peers were told, and take over first

    async def reload(self, config: VrrpConfig) -> None:
        """See `Vrrp`."""
        if self._is_alive():
            self._router.config = config

    async def set_fitness(self, fitness: Fitness | None) -> None:
        """See `Vrrp`."""
        if self._is_alive():
            self._router.renewed_at = asyncio.get_running_loop().time()
            self._router.fitness = self._router.fitness if fitness is None else fitness

    async def stop(self) -> None:
        """See `Vrrp`."""
        if self._is_alive():
            self._router.end()

    async def probe(self, _interface: str, addresses: Collection[str]) -> Mapping[str, set[str]]:
        """See `Vrrp`.  A host's name stands for its MAC address."""
        await asyncio.sleep(ADVERT_INTERVAL_S)
        owners = list(self._segment.strangers.items())
        for name, router in self._segment.routers.items():
            if router is not self._router and router.host.has_power:
                owners += [(own, name) for own in router.host.kernel.links["eth0"].addresses]
        return {address: {mac for own, mac in owners if own == address} for address in addresses}

    async def relay_connections(self, _config: VrrpConfig, old_holder: str) -> None:
        """See `Vrrp`."""
        if self._is_alive():
            self._router.relays_to = old_holder

    async def retain_address(self, _config: VrrpConfig) -> None:
        """See `Vrrp`."""
        if self._is_alive():
            self._router.is_retaining = True

    async def end_retention(self, _config: VrrpConfig) -> None:
        """See `Vrrp`."""
        if self._is_alive():
            self._router.is_retaining = False

    async def reset_connections(self, _address: str) -> None:
        """See `Vrrp`.  Simulated clients have no connections."""

    async def run_program(self, path: str, _address: str) -> None:
        """See `Vrrp`."""
        await asyncio.sleep(self._router.program_s)
        if self._router.program_fails:
            raise ProgramError(f"{path} ended with 1")
        if self._is_alive():
            self._segment.routed_to = self._router.host.name
