"""Reads the node's overlay networks from the engine and the kernel, and applies a plan to them.

The plan comes from the module `plan`.  This module decides only how to handle the engine's
refusals.  The engine keeps a network while containers are attached, and refuses a subnet that it
already uses.  A refusal of one network does not affect the other networks.
"""

import logging
import re
from collections.abc import Iterable, Sequence
from itertools import chain

import msgspec

from swarmd.dataplane.overlay.host_ranges import Host
from swarmd.dataplane.overlay.observed import Observed, snapshot
from swarmd.dataplane.overlay.plan import NetworkWork, Removal, Work, plan
from swarmd.dataplane.overlay.routing import write_rules
from swarmd.dataplane.overlay.unlisted import conflict, unlisted_words
from swarmd.dataplane.overlay.veths import attach_lines
from swarmd.errors import EngineError
from swarmd.model.ids import NetworkID
from swarmd.model.labels import TASK_ID_LABEL
from swarmd.model.networking.dataplane import DataPlane
from swarmd.model.networking.devices import NETWORK_LABEL, NODE_LOCAL_LABEL
from swarmd.ports import Engine, EngineNetwork, Kernel

log = logging.getLogger(__name__)

#: The engine's own status for a subnet that is in use.
_FORBIDDEN = 403
_LEAVE_ROUNDS = 3
#: What iptables tells an engine whose chains a firewall has removed.
_NO_CHAIN = re.compile(r"DOCKER.*(No chain/target/match by that name|does not exist)")
_CHAINS_MISSING_ADVICE = (
    "the engine's iptables chains are missing: run `systemctl restart docker` on this node"
)
#: Maps the text in an error of `ip` to the advice for the user.
_LINK_REFUSALS = {
    "Unknown device type": "this node's kernel has no VXLAN: install and load its module `vxlan`",
    "specified VNI already exists": (
        "another interface on this node has the network's VXLAN id, perhaps inside a network "
        "namespace: create the network again, and let swarmd choose its id. If Docker's swarm mode "
        "has left that interface, it also goes with the node's next reboot"
    ),
    "Address already in use": (
        "another program on this node has the swarm's VXLAN port: stop it, or init the swarm with "
        "another --data-path-port"
    ),
}


class Outcome(msgspec.Struct, frozen=True):
    """The result of applying a plan."""

    #: The networks that are set up.
    standing: frozenset[NetworkID]
    #: The networks that could not be set up, with the reasons.  A network in neither collection
    #: waits for another one to be removed.
    refused: dict[NetworkID, EngineError]
    #: False if something that should have been removed is still there.
    is_tidy: bool


async def observe(engine: Engine, kernel: Kernel) -> Observed:
    """Read the node's networks from the engine and the kernel.  Raises EngineError or OSError."""
    return await observe_kernel(kernel, await engine.list_networks(NETWORK_LABEL))


async def observe_kernel(kernel: Kernel, networks: Sequence[EngineNetwork] = ()) -> Observed:
    """Read the kernel's part, given the networks that the engine has listed.  Raises OSError."""
    return snapshot(
        [network for network in networks if NODE_LOCAL_LABEL not in network.labels],
        await kernel.list_links(),
        await kernel.list_neighbours(),
        await kernel.list_forwarding(),
    )


async def look_at_host(kernel: Kernel, name_servers: Sequence[str]) -> Host:
    """Read the host's links and routes, without calling the engine.  Raises OSError."""
    # Routes come from all tables, because VPNs have their own, which precede the main one.
    links = await kernel.list_links()
    routes = await kernel.list_routes()
    return Host(links=links, routes=routes, name_servers=name_servers)


async def carry_out(engine: Engine, kernel: Kernel, work: Work) -> Outcome:
    """Apply a plan.

    Raises OSError if the kernel refuses, EngineError if the engine is unreachable.
    """
    remaining = await _remove_unwanted(engine, kernel, work)
    awaits_removal = any(removal.is_replaced for removal in remaining)
    refused: dict[NetworkID, EngineError] = {}
    ready_networks = []
    for network in work.networks:
        try:
            await _ensure_network(engine, network)
            # Set the bridge's sysctls before its address changes.
            for name, value in network.sysctls:
                await kernel.sysctl(name, value)
            await _set_up_links(kernel, network)
        except EngineError as error:
            if error.is_unreachable:
                raise
            if network.refusal or not awaits_removal:
                refused[network.id] = error
            else:
                # A network that is being removed may still hold this bridge's name or subnet,
                # because a stack that is removed and deployed again gets the same ones.
                log.debug(
                    "postponed creating a network until unused ones are removed",
                    extra={"network": network.id, "reason": str(error)},
                )
        else:
            ready_networks.append(network)
    # Where IPv6 is off by default, a port accepts no IPv6 neighbours until its sysctls are set.
    for name, value in chain.from_iterable(network.sysctls for network in ready_networks):
        await kernel.sysctl(name, value)
    await kernel.ip(_flatten(network.neighbours for network in ready_networks))
    if any(network.cut_off for network in ready_networks):
        await _attach_again(kernel, ready_networks)
    await kernel.bridge(_flatten(network.forwarding for network in ready_networks))
    return Outcome(frozenset(network.id for network in ready_networks), refused, not remaining)


async def leave(engine: Engine, kernel: Kernel) -> None:
    """Remove every overlay from this node, recognizing them by swarmd's label or name.

    Standalone containers keep running without them.  Raises EngineError if other containers are
    still attached or the engine does not answer, and OSError if the kernel refuses.
    """
    # The engine does not delete a bridge that swarmd has rebuilt.  Such a bridge is deleted only in
    # the round after its network, so one round may not be enough.
    for _ in range(_LEAVE_ROUNDS):
        observed = await observe(engine, kernel)
        await write_rules(kernel, DataPlane(), observed)
        if (await carry_out(engine, kernel, plan(DataPlane(), observed))).is_tidy:
            return
        for network in observed.networks:
            await _disconnect_standalone(engine, network.name)
    raise EngineError(_FORBIDDEN, "containers are still attached to networks of the swarm")


async def _remove_unwanted(engine: Engine, kernel: Kernel, work: Work) -> list[Removal]:
    """Apply a plan's removals, and return those that are not complete yet."""
    lines = list(work.orphans)
    remaining = []
    for removal in work.removals:
        if removal.is_replaced or removal.is_extension:
            await _disconnect_standalone(engine, removal.name)
        is_removed = await _remove(engine, removal.engine_id)
        if is_removed:
            lines.extend(removal.links)
        if not is_removed or removal.leaves_bridge:
            remaining.append(removal)
    await kernel.ip(lines)
    return remaining


async def _disconnect_standalone(engine: Engine, name: str) -> None:
    """Disconnect a network's standalone containers.  Unlike tasks, nothing else would remove them."""
    for container_id in await engine.list_members([name], TASK_ID_LABEL):
        extra = {"container": container_id, "network": name}
        try:
            await engine.disconnect_network(name, container_id)
        except EngineError as error:
            if error.is_unreachable:
                raise
            log.warning("could not disconnect a container", extra={**extra, "reason": str(error)})
        else:
            log.warning("disconnected a container from a network that is gone", extra=extra)


async def _remove(engine: Engine, engine_id: str) -> bool:
    """Remove a network.  Return False if the engine refuses."""
    try:
        await engine.remove_network(engine_id)
    except EngineError as error:
        if error.is_unreachable:
            raise
        log.debug("could not remove a network", extra={"network": engine_id, "reason": str(error)})
        return False
    log.info("network removed", extra={"network": engine_id})
    return True


async def _ensure_network(engine: Engine, network: NetworkWork) -> None:
    if network.refusal:
        raise EngineError(_FORBIDDEN, network.refusal)
    for engine_id in network.removed:
        await engine.remove_network(engine_id)
    if network.body:
        await _create(engine, network.body)
        log.info("network created", extra={"network": network.id})


async def _set_up_links(kernel: Kernel, network: NetworkWork) -> None:
    """Set up a network's links.

    A permanent failure raises EngineError, which refuses only this network.  Other failures raise
    OSError, and are retried.
    """
    try:
        await kernel.ip(network.links)
    except OSError as error:
        for pattern, refusal in _LINK_REFUSALS.items():
            if pattern in str(error):
                raise EngineError(_FORBIDDEN, refusal) from error
        raise


async def _create(engine: Engine, body: bytes) -> None:
    try:
        await engine.create_network(body)
    except EngineError as error:
        if _NO_CHAIN.search(str(error)):
            raise EngineError(error.status, f"{_CHAINS_MISSING_ADVICE} ({error})") from error
        conflicting = conflict(str(error))
        if conflicting is None:
            raise
        is_listed = await engine.inspect_network(conflicting.engine_id) is not None
        message = conflicting.words if is_listed else unlisted_words(conflicting.engine_id)
        raise EngineError(error.status, message) from error


async def _attach_again(kernel: Kernel, networks: Sequence[NetworkWork]) -> None:
    """Reattach the veths of containers whose bridge was deleted."""
    links = await kernel.list_links()
    lines: list[str] = []
    for network in networks:
        for task in network.cut_off:
            try:
                container_links = await kernel.list_links(pid=task.pid)
            except OSError as error:
                extra = {"task": task.task_id, "reason": str(error)}
                log.debug("could not list a container's interfaces", extra=extra)
                continue
            lines += attach_lines(network.id, network.bridge, task, container_links, links)
    if lines:
        log.warning("containers attached again", extra={"lines": len(lines)})
        await kernel.ip(lines)


def _flatten(lines: Iterable[tuple[str, ...]]) -> list[str]:
    return list(chain.from_iterable(lines))
