"""Creates node-local networks, and keeps them while a container may need them.

A *node-local* network is defined once for the swarm, but has a driver such as macvlan or ipvlan, so
each node creates its own copy in its engine.
"""

import asyncio
import logging
import re
from collections import Counter
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager

import msgspec

from swarmd.errors import EngineError, PreconditionError
from swarmd.lib.bell import Bell
from swarmd.model.ids import NetworkID
from swarmd.model.networking.dataplane import PlaneNetwork
from swarmd.model.networking.devices import NETWORK_LABEL, NODE_LOCAL_LABEL
from swarmd.ports import Engine, EngineNetwork, Seconds
from swarmd.wire.node_local import Configuration, NodeLocal, local_request

log = logging.getLogger(__name__)

#: The retry interval after a failed removal of unused networks.
AGAIN_S: Seconds = 2.0
#: A label filter that matches no container, because no label has an empty name.
_NO_LABEL = ""
#: The engine reports a parent interface that does not exist as a misspelt VLAN.
_NO_PARENT = re.compile(r"invalid subinterface vlan name (\S+),")


class LocalNetworks:
    """Manages the node-local networks of one engine."""

    def __init__(self, engine: Engine) -> None:
        self._engine = engine
        #: the engine's node-local networks, as of the last refresh
        self.networks: tuple[PlaneNetwork, ...] = ()
        #: serialises the creation and removal of networks
        self._lock = asyncio.Lock()
        #: the engine's name of a network → how many containers are being created in it
        self._held: Counter[str] = Counter()
        self._wakeup = Bell()

    def resync(self) -> None:
        """Schedule a check, because the engine's networks may have changed."""
        self._wakeup.ring()

    def container_gone(self) -> None:
        """Schedule a check, because a removed container may have left a network unused."""
        # Most nodes never have a node-local network.
        if self.networks:
            self.resync()

    async def run(self) -> None:
        """Remove unused networks, at once and then whenever a check is scheduled, until cancelled."""
        pause_s: Seconds | None = 0.0
        while True:
            await self._wakeup.wait(pause_s)
            has_succeeded = await self.tidy()
            pause_s = None if has_succeeded else AGAIN_S

    @asynccontextmanager
    async def standing(self, networks: Sequence[NodeLocal]) -> AsyncIterator[None]:
        """Create the networks and keep them for the duration of the block.  Raises as `make`."""
        self.hold(networks)
        try:
            await self.make(networks)
            yield
        finally:
            self.release(networks)

    def hold(self, networks: Sequence[NodeLocal]) -> None:
        """Protect the networks from removal until `release`, while a container is created."""
        self._held.update(network.name for network in networks)

    def release(self, networks: Sequence[NodeLocal]) -> None:
        """Undo `hold`.  From now on a network stays only while a container uses it."""
        self._held.subtract(network.name for network in networks)

    async def make(self, networks: Sequence[NodeLocal]) -> None:
        """Create the networks that do not exist yet.

        Raises PreconditionError if the engine refuses one, EngineError if it cannot be reached.
        """
        if networks:
            async with self._lock:
                existing = {network.name for network in await self._refresh()}
                missing = [network for network in networks if network.name not in existing]
                for network in missing:
                    await self._create(network)
                if missing:
                    await self._refresh()

    async def _create(self, network: NodeLocal) -> None:
        configuration = await self._load_configuration(network)
        try:
            await self._engine.create_network(local_request(network, configuration))
        except EngineError as error:
            if error.is_unreachable:
                raise
            raise PreconditionError(
                f"this node cannot create network {network.spec.name}: {_explain_error(error)}"
            ) from error

    async def _load_configuration(self, network: NodeLocal) -> Configuration | None:
        name = network.spec.config_from
        if not name:
            return None
        document = await self._engine.inspect_network(name)
        config = None if document is None else msgspec.json.decode(document, type=Configuration)
        if config is None or not config.config_only:
            raise PreconditionError(
                f"this node has no configuration {name} for network {network.spec.name}: run "
                f"`docker network create --config-only … {name}` on it"
            )
        return config

    async def tidy(self) -> bool:
        """Remove the networks without any container, even a stopped one; return False on failure."""
        try:
            async with self._lock:
                unused = [
                    network for network in await self._refresh() if not await self._is_used(network)
                ]
                for network in unused:
                    await self._engine.remove_network(network.id)
                if unused:
                    await self._refresh()
        except EngineError as error:
            log.info("could not remove unused networks", extra={"reason": str(error)})
            return False
        return True

    async def _is_used(self, network: EngineNetwork) -> bool:
        if self._held[network.name] > 0:
            return True
        return bool(await self._engine.list_members([network.name], _NO_LABEL))

    async def _refresh(self) -> Sequence[EngineNetwork]:
        """List the engine's node-local networks, and update `networks`."""
        networks = await self._engine.list_networks(NODE_LOCAL_LABEL)
        self.networks = tuple(map(_to_plane_network, networks))
        return networks


def _explain_error(error: EngineError) -> str:
    if match := _NO_PARENT.search(error.message):
        return (
            f"it has no interface {match[1]}. Choose another parent, or give each node its own "
            "with --config-from"
        )
    return error.message


def _to_plane_network(network: EngineNetwork) -> PlaneNetwork:
    return PlaneNetwork(
        id=NetworkID(network.labels.get(NETWORK_LABEL, "")),
        name=network.labels[NODE_LOCAL_LABEL],
        vni=0,
        subnets=(),
        endpoints=(),
        driver=network.driver,
    )
