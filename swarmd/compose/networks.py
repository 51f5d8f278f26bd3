"""Decides which networks a stack creates, what they are called, and how services attach to them.

Network `front` of stack `shop` is called `shop_front`, unless it has a `name`.  In a network,
services answer to their short names.  Only networks that a service uses are created.  Services that
name no network share `default`, which need not be declared.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import cast

from swarmd.compose import api, model
from swarmd.compose.containers import given
from swarmd.compose.dialects.relations import name_in
from swarmd.compose.load import Loaded
from swarmd.compose.reading.document import Json, Place
from swarmd.model.names import NAMESPACE_LABEL, PREDEFINED_NETWORKS, dns_name_problem

#: Drivers for which a stack gets an overlay network: files for one host say `bridge`.
OVERLAY_DRIVERS = ("", "overlay", "bridge")

_BRIDGE_OPTION_PREFIX = "com.docker.network.bridge."
_DEFAULT_NETWORK = "default"


@dataclass(frozen=True, slots=True)
class StackNetwork:
    """A network that services of the stack use."""

    full_name: str
    is_external: bool
    #: The body of the request that creates it.  It is unused for an external network.
    body: api.Network
    #: where it is declared
    at: Place


def stack_networks(loaded: Loaded, stack: str) -> Sequence[StackNetwork]:
    """Return the stack's networks, sorted by their names in the files.  Raises ComposeError."""
    return [_stack_network(loaded, stack, name) for name in used_networks(loaded.model)]


def _stack_network(loaded: Loaded, stack: str, name: str) -> StackNetwork:
    network = loaded.model["networks"].get(name, {})
    full_name = _network_name(name, network, stack)
    is_external = bool(network.get("external"))
    at = loaded.place("networks", name)
    if not is_external and (problem := dns_name_problem(full_name)):
        raise at.refusal(f'"{full_name}": {problem}')
    return StackNetwork(full_name, is_external, _network_create(full_name, network, stack), at)


def creation_of(name: str) -> str:
    """Return the command that creates a network which the services of any stack can use."""
    return f"swarmd network create -d overlay {name}"


def used_networks(compose: model.Model) -> Sequence[str]:
    """Return the sorted names of the networks that at least one service is attached to."""
    return sorted(
        {name for service in compose["services"].values() for name in _networks_of(service)}
    )


def attachments(loaded: Loaded, stack: str, service_name: str) -> list[Json]:
    """Return the service's network attachments, sorted by target.  Raises ComposeError."""
    compose = loaded.model
    if sole_network := compose["services"][service_name].get("sole_network"):
        return [{"Target": sole_network}]
    declared = compose["networks"]
    by_target: dict[str, Json] = {}
    for name, written_options in _networks_of(compose["services"][service_name]).items():
        if name not in declared and name != _DEFAULT_NETWORK:
            raise loaded.place("services", service_name, "networks", name).error(
                f'service {service_name}: undefined network "{name}"'
            )
        target = _network_name(name, declared.get(name, {}), stack)
        options = written_options or {}
        aliases = [*options.get("aliases", [])]
        if target not in PREDEFINED_NETWORKS:
            aliases.append(service_name)
        by_target[target] = given(
            {"Target": target, "Aliases": aliases, "DriverOpts": options.get("driver_opts")}
        )
    return [by_target[target] for target in sorted(by_target)]


def _networks_of(service: model.Service) -> Mapping[str, model.ServiceNetwork | None]:
    if "network_of" in service or "sole_network" in service:
        return {}
    return service.get("networks") or {_DEFAULT_NETWORK: None}


def _network_name(name: str, network: model.Network, stack: str) -> str:
    return network.get("name") or name_in(stack, name)


def _network_create(full_name: str, network: model.Network, stack: str) -> api.Network:
    ipam = network.get("ipam", {})
    driver = network.get("driver", "")
    options: dict[str, Json] = {
        key: value
        for key, value in network.get("driver_opts", {}).items()
        if driver != "bridge" or not key.startswith(_BRIDGE_OPTION_PREFIX)
    }
    pools: list[Json] = [
        given(
            {
                "Subnet": pool.get("subnet"),
                "IPRange": pool.get("ip_range"),
                "Gateway": pool.get("gateway"),
                "AuxiliaryAddresses": pool.get("aux_addresses"),
            }
        )
        for pool in ipam.get("config", [])
    ]
    addresses: dict[str, Json] = {
        "Driver": ipam.get("driver"),
        "Config": pools,
        "Options": ipam.get("options"),
    }
    spec: dict[str, Json] = {
        "Name": full_name,
        "Driver": "overlay" if driver in OVERLAY_DRIVERS else driver,
        "Scope": None if driver in OVERLAY_DRIVERS else "swarm",
        "Options": options,
        "EnableIPv6": network.get("enable_ipv6"),
        "Internal": network.get("internal"),
        "Attachable": network.get("attachable"),
        "IPAM": given(addresses),
        "Labels": {**network.get("labels", {}), NAMESPACE_LABEL: stack},
    }
    return cast("api.Network", given(spec))
