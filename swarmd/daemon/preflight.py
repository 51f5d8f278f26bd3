"""Checks that the Docker Engine answers and the network ports are free, before anything changes.

A failed check changes nothing, so systemd can restart the daemon until the checks pass.  If the
engine goes away later, the agent waits for the engine to return.
"""

import asyncio
import errno
import logging
from collections.abc import Callable

from swarmd.errors import BadRequestError, EngineError, StateError, UnavailableError
from swarmd.peers.addresses import (
    Addresses,
    cards,
    gossip_address,
    interfaces,
    on_the_way,
    resolve,
    resolve_data_path,
)
from swarmd.ports import (
    Address,
    Connection,
    Credentials,
    Engine,
    EngineInfo,
    Network,
    Seconds,
)
from swarmd.ports.bundle import Ports
from swarmd.wire.errors import LEAVE_SWARM_MODE
from swarmd.wire.swarm import InitRequest, JoinRequest

log = logging.getLogger(__name__)

#: How long to wait for the engine.  A dockerd that starts together with swarmd answers within this
#: time on an idle machine.  On a busier machine swarmd exits, and systemd starts it again.
ENGINE_S: Seconds = 6.0
#: The pause between two attempts to reach the engine.
AGAIN_S: Seconds = 0.5

SWARM_MODE = (
    f"the engine beside swarmd is itself in swarm mode. {LEAVE_SWARM_MODE}. Or give swarmd another "
    "engine"
)


async def reach(engine: Engine) -> EngineInfo:
    """Wait for the engine and return its info.  Raises StateError on a timeout."""
    reason = f"the engine did not answer within {ENGINE_S:g} s"
    try:
        async with asyncio.timeout(ENGINE_S):
            while True:
                try:
                    return await engine.info()
                except EngineError as error:
                    if str(error) != reason:
                        log.warning(
                            "could not reach the engine, trying again",
                            extra={"reason": error, "tried_for_s": ENGINE_S},
                        )
                    reason = str(error)
                await asyncio.sleep(AGAIN_S)
    except TimeoutError:
        raise StateError(
            f"{reason}: start or repair the engine, or name another one with --engine"
        ) from None


def is_in_swarm_mode(info: EngineInfo) -> bool:
    """Whether the engine has a swarm of its own, or has begun to join one."""
    return info.swarm_state not in ("inactive", "")


async def check_ports(
    network: Network, listen: Address, credentials: Callable[[], Credentials]
) -> None:
    """Check that the node's two ports can be bound.  Raises StateError naming the busy one."""
    gossip = gossip_address(listen)
    try:
        (await network.listen(listen, credentials, _hang_up)).close()
    except OSError as error:
        raise StateError(_describe_bind_error("TCP", listen, error)) from error
    try:
        (await network.open_datagrams(gossip, lambda _data, _origin: None)).close()
    except OSError as error:
        raise StateError(_describe_bind_error("UDP", gossip, error)) from error


async def _hang_up(connection: Connection) -> None:
    connection.close()


def _describe_bind_error(protocol: str, address: Address, error: OSError) -> str:
    if error.errno == errno.EADDRNOTAVAIL:
        return (
            f"cannot listen on {address}: this machine does not have the address; for a new node "
            "choose one that `ip address` shows, and for an existing node give the machine that "
            "address back"
        )
    return (
        f"cannot listen on {protocol} {address} for the swarm's other nodes: {error}; stop the "
        "program that uses the port"
    )


async def prepare(
    asked: InitRequest | JoinRequest, ports: Ports, default_advertise: str
) -> Addresses:
    """Check the engine and the ports for a new node, and return the node's addresses.

    An existing node waits for its engine instead.  Raises UnavailableError or BadRequestError.
    """
    try:
        info = await ports.engine.info()
    except EngineError as error:
        raise UnavailableError(f"the node needs its engine: {error}") from error
    if is_in_swarm_mode(info):
        raise BadRequestError(SWARM_MODE)
    links = await ports.kernel.list_links()
    all_interfaces = interfaces(links)
    preferred = cards(links)
    if isinstance(asked, JoinRequest):
        preferred = on_the_way(asked.remote_addrs, ports.network) or preferred
    listen, advertise = resolve(
        asked.listen_addr, asked.advertise_addr, default_advertise, all_interfaces, preferred
    )
    data_path = resolve_data_path(asked.data_path_addr, all_interfaces)
    try:
        await check_ports(ports.network, listen, Credentials)
    except StateError as error:
        raise UnavailableError(str(error)) from error
    return Addresses(listen=listen, advertise=advertise, data_path=data_path)
