"""Decides which of a project's networks are bridges that it shares with others on a host.

For each such bridge, there is an overlay network that extends it to the other nodes.  The project's
services join that overlay, as if the files named it as an external network.

An `Origin` is the project as Docker Compose runs it on one node.  There is one only during a
*take-over*, which moves the project from Compose into the swarm.
"""

import copy
import hashlib
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import NamedTuple

from swarmd.compose import api
from swarmd.compose.convert import StackSpecs
from swarmd.compose.data_notes import pins
from swarmd.compose.dialects.relations import name_in
from swarmd.compose.load import Loaded
from swarmd.compose.networks import used_networks
from swarmd.compose.project.data import Swarm
from swarmd.compose.project.take_over import Origin
from swarmd.compose.project.tasks import is_discovered, mounts_socket
from swarmd.lib.printable import one_line
from swarmd.model.names import dns_name_problem
from swarmd.model.networking.extensions import EXTENDS_LABEL, HostBridge, read_extended


class Extension(NamedTuple):
    """An overlay, and the bridge that it extends."""

    name: str
    bridge: HostBridge
    #: The request that creates the overlay, or None if it exists.
    body: api.Network | None = None


@dataclass(frozen=True, slots=True)
class SharedNetworks:
    """The plan for a project's shared networks."""

    stack: str
    #: the project, with the overlays in place of the bridges
    loaded: Loaded
    swarm: Swarm
    #: by the network's key in the files
    extensions: Mapping[str, Extension]
    origin: Origin | None = None

    def assume_created(self, specs: StackSpecs) -> StackSpecs:
        """Return the specs without the demand that the new overlays exist already."""
        new = {extension.name for extension in self.extensions.values() if extension.body}
        external = {name: at for name, at in specs.external_networks.items() if name not in new}
        return replace(specs, external_networks=external)

    def _list_services_tied_to_bridges(self) -> Iterator[tuple[str, HostBridge]]:
        """Yield the services that must stay on a bridge's node, each with that bridge.

        These are the proxies that discover containers through the engine's socket, and the
        services that such a proxy discovers.
        """
        services = self.loaded.model["services"]
        for key, extension in self.extensions.items():
            for name, service in services.items():
                # A proxy may read the socket through another service, in a private network.
                is_member = key in (service.get("networks") or ("default",))
                is_tied = mounts_socket(service) or (is_member and is_discovered(service))
                if is_tied and extension.bridge.node_id in self.swarm.nodes:
                    yield name, extension.bridge

    def choose_node(self) -> str | None:
        """Return the default of `--node` for a new project that is a proxy, or must stay with one."""
        deploys = [service.get("deploy", {}) for service in self.loaded.model["services"].values()]
        if self.swarm.services or any(deploy.get("placement") for deploy in deploys):
            return None
        return next((bridge.node_id for _, bridge in self._list_services_tied_to_bridges()), None)

    def describe(self) -> Iterator[str]:
        """Yield the plan as lines for the user."""
        for name, bridge, _ in self.extensions.values():
            host = self.swarm.names({bridge.node_id} & self.swarm.nodes.keys()) or "a removed node"
            yield one_line(f"network {bridge.name} of {host} is shared, through the overlay {name}")
        if self.origin and self.extensions:
            yield (
                "a proxy that resolves names only when it starts, as nginx does, needs one reload "
                "afterwards: another container may get an address that it remembers"
            )
            yield (
                "under Compose, such a proxy may fail to start while an upstream runs on another "
                f"node than {self.origin.host}: take it over before you move one"
            )

    def list_warnings(self, specs: StackSpecs) -> Iterator[str]:
        """Yield a warning for each service that may move away from its proxy or its upstreams."""
        for name, bridge in self._list_services_tied_to_bridges():
            spec = specs.services.get(name_in(self.stack, name))
            if spec is None or "Global" in spec["Mode"] or len(self.swarm.nodes) == 1:
                continue
            host = self.swarm.names({bridge.node_id})
            host_pins = {("node.id", bridge.node_id), ("node.hostname", host.lower())}
            if host_pins.isdisjoint(pins(spec)):
                yield one_line(
                    f"{name} may leave {host}, and a proxy that reads the engine's socket works "
                    f"only there in network {bridge.name}: if you use one, add --node {host}"
                )


def plan_shared_networks(
    stack: str,
    loaded: Loaded,
    swarm: Swarm,
    networks: Sequence[api.Network],
    origin: Origin | None,
    find_last_specs: Callable[[], Iterable[api.ServiceSpec]],
) -> SharedNetworks:
    """Find or plan the overlay for each bridge that the project shares.  Raises ComposeError.

    Only a take-over, which has an `origin`, creates a new one.
    """
    extensions = {}
    for key in used_networks(loaded.model):
        declared = loaded.model["networks"].get(key, {})
        name = declared.get("name") or name_in(stack, key)
        overlays = [network for network in networks if _extends_bridge(network, name)]
        if origin and name in origin.installation.bridges:
            bridge = HostBridge(origin.node_id, name)
            # An external bridge needs an overlay, unless a plain swarm network has its name.
            is_needed = declared.get("external") and all(map(_read_bridge, overlays))
            overlays = [network for network in overlays if _read_bridge(network) == bridge]
            if not overlays and (is_needed or origin.installation.networks.get(name)):
                extensions[key] = _plan_extension(origin, bridge, {n["Name"] for n in networks})
        elif len(overlays) > 1:
            used_targets = _list_targets(swarm.services.values() or find_last_specs())
            used_overlays = [
                network for network in overlays if used_targets & {network["Id"], network["Name"]}
            ]
            same_name = [network for network in overlays if network["Name"] == name]
            overlays = used_overlays or same_name or overlays
        if len(overlays) > 1:
            choices = " or ".join(sorted(network["Name"] for network in overlays))
            raise loaded.place("networks", key).refusal(
                f"several hosts share a network {name}: make it external, with the name {choices}"
            )
        if overlays and (extended := _read_bridge(overlays[0])):
            loses_isolation = declared.get("internal") and not overlays[0].get("Internal")
            if loses_isolation or "encrypted" in declared.get("driver_opts", {}):
                raise loaded.place("networks", key).refusal(
                    f"{name} is a shared network without this protection: give yours another name"
                )
            extensions[key] = Extension(overlays[0]["Name"], extended)
    if extensions:
        loaded = replace(loaded, model=copy.deepcopy(loaded.model))
    for key, extension in extensions.items():
        loaded.model["networks"][key] = {"name": extension.name, "external": True}
    return SharedNetworks(stack, loaded, swarm, extensions, origin)


def _read_bridge(network: api.Network) -> HostBridge | None:
    return read_extended(network.get("Labels") or {})


def _extends_bridge(network: api.Network, name: str) -> bool:
    bridge = _read_bridge(network)
    return network["Scope"] == "swarm" and name in (network["Name"], bridge and bridge.name)


def _list_targets(specs: Iterable[api.ServiceSpec]) -> set[str]:
    return {n["Target"] for spec in specs for n in spec["TaskTemplate"].get("Networks", ())}


def _plan_extension(
    origin: Origin, bridge: HostBridge, existing_names: Collection[str]
) -> Extension:
    name = f"{bridge.name}-on-{origin.host.partition('.')[0]}".replace(".", "-")
    if name in existing_names or dns_name_problem(name):
        name = f"shared-{hashlib.sha256(bridge.label.encode()).hexdigest()[:12]}"
    body: api.Network = {
        "Name": name,
        "Driver": "overlay",
        "Attachable": True,
        "Internal": origin.installation.bridges[bridge.name],
        "Labels": {EXTENDS_LABEL: bridge.label},
    }
    return Extension(name, bridge, body)
