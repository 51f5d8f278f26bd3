"""Parses requests that put a standalone container in a cluster network; rewrites them for the engine.

The request passes through unchanged, except for the network's name (replaced by the local
bridge's), the address and the DNS settings.  In the names here, *wishes* are a parsed request, and
an *end* is the JSON with the settings of one endpoint.
"""

import ipaddress
from collections.abc import Mapping, Sequence
from typing import Any

import msgspec

from swarmd.errors import InvalidArgumentError
from swarmd.wire.codec import parse
from swarmd.wire.container_networks import (
    ALL_NETWORKS_AT_CREATE,
    dns_options,
    name_servers,
    unanswered,
)
from swarmd.wire.task_networks import TaskEndpoint, TaskNetworks

Document = dict[str, Any]

#: The label of a container for which the user has chosen the DNS servers.
OWN_SERVERS_LABEL = "swarmd.own-dns"
#: The keys that this module reads.  Go accepts them in any case.
_KNOWN_KEYS = (
    *("HostConfig", "NetworkMode", "Dns", "DnsOptions", "Labels"),
    *("NetworkingConfig", "EndpointsConfig", "EndpointConfig", "Container"),
    *("IPAMConfig", "IPv4Address", "IPv6Address", "MacAddress", "Links", "NetworkID"),
)
_KEYS_BY_LOWER_CASE = {name.lower(): name for name in _KNOWN_KEYS}


class CreateWishes(msgspec.Struct, frozen=True):
    """A container create request, with its network settings."""

    #: The whole request.
    document: Document
    #: The request's `HostConfig.NetworkMode`.
    mode: str
    #: The endpoint settings, by the name that the user gave for the network.
    ends: Mapping[str, Document]

    @property
    def networks(self) -> list[str]:
        """The networks that the request names, without duplicates."""
        return [name for name in dict.fromkeys([self.mode, *self.ends]) if name]


class ConnectWishes(msgspec.Struct, frozen=True):
    """The container and endpoint settings of a network connect or disconnect request."""

    container: str
    #: The endpoint settings.
    end: Document


def create_wishes(body: bytes) -> CreateWishes:
    """Parse a create request.  Malformed JSON names no networks; the engine will reject it."""
    document = _parse_document(body)
    mode = _to_document(document.get("HostConfig")).get("NetworkMode")
    endpoint_configs = _to_document(document.get("NetworkingConfig")).get("EndpointsConfig")
    return CreateWishes(
        document,
        mode if isinstance(mode, str) else "",
        {name: _to_document(settings) for name, settings in endpoint_configs.items()}
        if isinstance(endpoint_configs, dict)
        else {},
    )


def connect_wishes(body: bytes) -> ConnectWishes:
    """Parse a connect or disconnect request, as leniently as `create_wishes`."""
    document = _parse_document(body)
    container = document.get("Container")
    settings = _to_document(document.get("EndpointConfig"))
    return ConnectWishes(container if isinstance(container, str) else "", settings)


def wished_address(end: Document) -> str:
    """Return the address that the user chose in an endpoint's settings, or ""."""
    ipam = _to_document(end.get("IPAMConfig"))
    return str(ipam.get("IPv4Address") or ipam.get("IPv6Address") or "")


def has_settings(end: Document) -> bool:
    """Whether the user set anything of an endpoint.

    Go's clients send all fields, even empty ones.
    """
    return any(has_settings(part) if isinstance(part, dict) else part for part in end.values())


def create_body(
    wishes: CreateWishes,
    endpoints: Mapping[str, TaskEndpoint],
    networks: TaskNetworks,
    api_version: tuple[int, int],
) -> bytes:
    """Return the create request, rewritten for the engine.

    `endpoints` are those in cluster networks, keyed by the name that the user gave.
    """
    document = dict(wishes.document)
    host_config = _to_document(document.get("HostConfig"))
    endpoint_configs = {
        name: settings for name, settings in wishes.ends.items() if name not in endpoints
    }
    for name, endpoint in endpoints.items():
        settings = _rewrite_endpoint(wishes.ends.get(name, {}), endpoint)
        if api_version >= ALL_NETWORKS_AT_CREATE:
            # The engine refuses a main network whose MAC address is not the container-wide one.
            container_mac = document.get("MacAddress") if name == wishes.mode else ""
            settings["MacAddress"] = settings.get("MacAddress") or container_mac or endpoint.mac
            links = [*(settings.get("Links") or ()), *unanswered(networks.names)]
            settings["Links"] = links or None
        endpoint_configs[endpoint.network] = settings
    if wishes.mode in endpoints:
        bridge = endpoints[wishes.mode].network
        host_config["NetworkMode"] = bridge
        listed = [endpoints[name].network if name in endpoints else name for name in wishes.ends]
        if listed and bridge not in listed:
            # As in Docker, the network mode alone joins a network only if no network is listed.
            del endpoint_configs[bridge]
    if host_config.get("Dns"):
        document["Labels"] = {**(document.get("Labels") or {}), OWN_SERVERS_LABEL: ""}
    host_config["Dns"] = name_servers(tuple(host_config.get("Dns") or ()), networks)
    host_config["DnsOptions"] = dns_options(tuple(host_config.get("DnsOptions") or ()), networks)
    return msgspec.json.encode(
        {
            **document,
            "HostConfig": host_config,
            "NetworkingConfig": {"EndpointsConfig": endpoint_configs},
        }
    )


def connect_body(container_id: str, endpoint: TaskEndpoint, end: Document) -> bytes:
    """Return the connect request for the engine, with the user's endpoint settings."""
    return msgspec.json.encode(
        {"Container": container_id, "EndpointConfig": _rewrite_endpoint(end, endpoint)}
    )


def moved(aliases: Sequence[str]) -> Document:
    """Return the settings that a replacement endpoint inherits, which are only the aliases."""
    return {"Aliases": list(aliases)}


def _rewrite_endpoint(settings: Document, endpoint: TaskEndpoint) -> Document:
    # A client that copies a container sends the cluster network's id, which the engine does not know.
    settings = {name: value for name, value in settings.items() if name != "NetworkID"}
    if not endpoint.addresses:
        return settings
    ipam = _to_document(settings.get("IPAMConfig"))
    requested_ipv6 = ipam.get("IPv6Address")
    ipv4, *ipv6 = endpoint.addresses
    if requested_ipv6 and ipv6 and not _is_same_address(str(requested_ipv6), ipv6[0]):
        raise InvalidArgumentError(
            f"the IPv6 address of {ipv4} is {ipv6[0]}, not {requested_ipv6}: "
            "give only one of --ip and --ip6"
        )
    address_keys = ("IPv4Address", "IPv6Address")
    other_ipam = {name: value for name, value in ipam.items() if name not in address_keys}
    addresses = dict(zip(address_keys, endpoint.addresses, strict=False))
    return {**settings, "IPAMConfig": other_ipam | addresses}


def _is_same_address(text: str, address: str) -> bool:
    try:
        return str(ipaddress.ip_address(text)) == address
    except ValueError:
        return False


def _parse_document(body: bytes) -> Document:
    try:
        return _to_document(parse(body))
    except msgspec.DecodeError:
        return {}


def _to_document(value: Any) -> Document:
    """Return a JSON object with its keys spelled as Docker writes them, or {} for any other value."""
    if not isinstance(value, dict):
        return {}
    return {
        _KEYS_BY_LOWER_CASE.get(str(key).lower(), str(key)): part for key, part in value.items()
    }
