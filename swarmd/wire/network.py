"""Networks of the cluster in Docker's JSON: as users inspect them, and as tasks carry them.

The two forms differ: `GET /networks/{id}` has the engine's shape ("Id", "IPAM"), a task's
`NetworksAttachments` the cluster's ("ID", "IPAMOptions").
Source: moby api/types/network, api/types/swarm/network.go, daemon/cluster/convert/network.go.
"""

import ipaddress
from collections.abc import Iterable, Mapping, Sequence
from typing import Any

import msgspec

from swarmd.errors import BadRequestError, NotPermittedError, UnsupportedError
from swarmd.model.base import Labels
from swarmd.model.names import NAMESPACE_LABEL, VXLAN_IDS
from swarmd.model.network import IPAMConfig, Network, NetworkSpec
from swarmd.ports import Timestamp
from swarmd.wire.codec import decode
from swarmd.wire.ipam import Subnet, ipam_configs
from swarmd.wire.times import rfc3339

ENABLE_IPV4_SINCE = (1, 48)
_IPV6_OPTION = "com.docker.network.enable_ipv6"
#: Earlier clients send `EnableIPv6: false` if the user said nothing.
_OPTIONAL_IPV6_SINCE = (1, 46)
#: As Go's strconv.ParseBool, in any case.
_BOOLEANS = {"1": True, "t": True, "true": True, "0": False, "f": False, "false": False}


def prefixed(address: str, network: Network) -> str:
    """Add the prefix length of the subnet that holds the address: `10.0.1.3` → `10.0.1.3/24`."""
    if len(network.subnets) == 1:
        return f"{address}/{network.subnets[0].subnet.partition('/')[2]}"
    ip = ipaddress.ip_address(address)
    for config in network.subnets:
        subnet = ipaddress.ip_network(config.subnet, strict=False)
        if ip in subnet:
            return f"{address}/{subnet.prefixlen}"
    return f"{address}/{ip.max_prefixlen}"


# ---- reading


class _Ipam(msgspec.Struct, frozen=True):
    driver: str | None = msgspec.field(name="Driver", default=None)
    options: dict[str, str] | None = msgspec.field(name="Options", default=None)
    config: tuple[Subnet, ...] | None = msgspec.field(name="Config", default=None)


class _From(msgspec.Struct, frozen=True):
    network: str = msgspec.field(name="Network", default="")


class _Create(msgspec.Struct, frozen=True):
    """`POST /networks/create`."""

    name: str = msgspec.field(name="Name", default="")
    driver: str = msgspec.field(name="Driver", default="")
    enable_ipv4: bool | None = msgspec.field(name="EnableIPv4", default=None)
    enable_ipv6: bool | None = msgspec.field(name="EnableIPv6", default=None)
    ipam: _Ipam | None = msgspec.field(name="IPAM", default=None)
    internal: bool = msgspec.field(name="Internal", default=False)
    attachable: bool = msgspec.field(name="Attachable", default=False)
    ingress: bool = msgspec.field(name="Ingress", default=False)
    config_only: bool = msgspec.field(name="ConfigOnly", default=False)
    config_from: _From | None = msgspec.field(name="ConfigFrom", default=None)
    options: dict[str, str] | None = msgspec.field(name="Options", default=None)
    labels: dict[str, str] | None = msgspec.field(name="Labels", default=None)


def decode_create(body: bytes, version: tuple[int, int] = _OPTIONAL_IPV6_SINCE) -> NetworkSpec:
    """Decode the body of `POST /networks/create`.

    Raises msgspec.DecodeError, BadRequestError, UnsupportedError.
    """
    request = decode(body, _Create)
    _refuse_unsupported(request)
    ipam = request.ipam or _Ipam()
    config_from = (request.config_from or _From()).network
    if config_from and (request.options or ipam.config or request.labels or request.enable_ipv6):
        what = "network driver options" if request.options else "user specified configurations"
        raise NotPermittedError(
            f"{what} are not supported if the network depends on a configuration network"
        )
    return NetworkSpec(
        name=request.name,
        labels=request.labels or {},
        driver=request.driver or "overlay",
        options=request.options or {},
        internal=request.internal,
        attachable=request.attachable,
        ingress=request.ingress,
        enable_ipv6=_has_ipv6(request, version),
        ipam_configs=ipam_configs(ipam.config or ()),
        ipam_options=ipam.options or {},
        config_from=config_from,
    )


def _has_ipv6(request: _Create, version: tuple[int, int]) -> bool:
    """Whether IPv6 is enabled.

    The field decides, or else the option, as in moby's daemon/network.go.

    `docker stack deploy` lacks `enable_ipv6`, so in a stack an IPv6 subnet enables it too.
    """
    is_stack = NAMESPACE_LABEL in (request.labels or {})
    subnets = (request.ipam or _Ipam()).config or ()
    if request.enable_ipv6 or (is_stack and any(":" in config.subnet for config in subnets)):
        return True
    # An older `docker stack deploy` sends false even if the user has said nothing.
    may_be_unset = is_stack and version < _OPTIONAL_IPV6_SINCE
    if request.enable_ipv6 is False and not may_be_unset:
        return False
    option = (request.options or {}).get(_IPV6_OPTION, "false").lower()
    if option not in _BOOLEANS:
        raise BadRequestError(f'driver-opt "{_IPV6_OPTION}" is not a valid bool')
    return _BOOLEANS[option]


def _refuse_unsupported(request: _Create) -> None:
    """Raise an error for settings that the cluster's networks do not support yet."""
    ipam = request.ipam or _Ipam()
    has_config = bool((request.config_from or _From()).network)
    unsupported = {
        f"the IPAM driver {ipam.driver}": ipam.driver not in (None, "", "default"),
        "options out of a configuration": has_config and request.driver in ("", "overlay"),
    }
    if request.enable_ipv4 is False:
        raise BadRequestError("IPv4 cannot be disabled in a Swarm scoped network")
    for what, is_requested in unsupported.items():
        if is_requested:
            raise UnsupportedError(f"{what} in networks of the swarm: not supported yet")


# ---- writing


def _options(network: Network) -> Labels | None:
    """Return the user's options, and the VXLAN ids once they are allocated.

    A node's own options are reported by its engine.
    """
    if network.spec.is_node_local:
        return network.spec.options or None
    allocated = {VXLAN_IDS: ",".join(map(str, network.vnis))} if network.vni else {}
    return {**allocated, **network.spec.options}


_NO_MEMBERS: Mapping[str, Any] = frozendict()


def encode(
    network: Network, version: tuple[int, int], members: Mapping[str, Any] = _NO_MEMBERS
) -> bytes:
    """Encode a network as `GET /networks/{id}` shows it on a node without containers in it.

    `members` are `Peers` and `Services`, if they were asked for.
    """
    spec = network.spec
    document: dict[str, Any] = {
        "Name": spec.name,
        "Id": network.id,
        "Created": rfc3339(network.meta.created_at),
        "Scope": "swarm",
        "Driver": spec.driver,
        "EnableIPv4": True,
        "EnableIPv6": spec.enable_ipv6,
        "IPAM": {
            "Driver": "" if spec.is_node_local else "default",
            "Options": spec.ipam_options or None,
            "Config": [*map(_encode_engine_subnet, _subnets(network))],
        },
        "Internal": spec.internal,
        "Attachable": spec.attachable,
        "Ingress": spec.ingress,
        "ConfigFrom": {"Network": spec.config_from},
        "ConfigOnly": False,
        "Containers": None,
        "Options": _options(network),
        "Labels": spec.labels or None,
        **members,
    }
    return _encode_for_version(document, version)


def encode_predefined(name: str, created_at: Timestamp, version: tuple[int, int]) -> bytes:
    """Encode a predefined engine network as Docker shows it at swarm scope.

    Docker gives it an id.  Here its name is the id, since specs and engines refer to it by name.
    """
    document: dict[str, Any] = {
        "Name": name,
        "Id": name,
        "Created": rfc3339(created_at),
        "Scope": "swarm",
        "Driver": name,
        "EnableIPv4": True,
        "EnableIPv6": False,
        "IPAM": {"Driver": "", "Options": None, "Config": []},
        "Internal": False,
        "Attachable": False,
        "Ingress": False,
        "ConfigFrom": {"Network": ""},
        "ConfigOnly": False,
        "Containers": None,
        "Options": None,
        "Labels": {"com.docker.swarm.predefined": "true"},
    }
    return _encode_for_version(document, version)


def _encode_for_version(document: dict[str, Any], version: tuple[int, int]) -> bytes:
    if version < ENABLE_IPV4_SINCE:
        del document["EnableIPv4"]
    return msgspec.json.encode(document)


def _subnets(network: Network) -> Sequence[IPAMConfig]:
    return network.subnets or network.spec.ipam_configs


def _encode_subnets(
    subnets: Iterable[IPAMConfig], range_key: str = "IPRange"
) -> list[dict[str, str]]:
    """Encode subnets.  `range_key` is Docker's key for the range that addresses come from."""
    documents = [
        {"Subnet": subnet.subnet, range_key: subnet.ip_range, "Gateway": subnet.gateway}
        for subnet in subnets
    ]
    return [{name: part for name, part in fields.items() if part} for fields in documents]


def _encode_engine_subnet(subnet: IPAMConfig) -> dict[str, Any]:
    """Encode a subnet as engines show it, with its reserved addresses."""
    (shown,) = _encode_subnets([subnet])
    return {**shown, "AuxiliaryAddresses": subnet.auxiliary} if subnet.auxiliary else dict(shown)


def _encode_task_subnets(subnets: Iterable[IPAMConfig]) -> list[dict[str, str]]:
    """Encode subnets as a task shows them, where the range has another key."""
    return _encode_subnets(subnets, "Range")


def attached(network: Network) -> msgspec.Raw:
    """Encode the network as it appears in a task's `NetworksAttachments`."""
    meta = network.meta
    document = {
        "ID": network.id,
        "Version": {"Index": meta.version},
        "CreatedAt": rfc3339(meta.created_at),
        "UpdatedAt": rfc3339(meta.updated_at),
        "Spec": _encode_attached_spec(network.spec),
        **_encode_state(network),
    }
    return msgspec.Raw(msgspec.json.encode(document))


def _encode_attached_spec(spec: NetworkSpec) -> Mapping[str, object]:
    """Encode the spec of a task's network.  Docker leaves out most fields that are not set."""
    document: dict[str, object] = {
        "Name": spec.name,
        "Labels": spec.labels,
        "DriverConfiguration": _driver(spec),
    }
    if spec.internal:
        document["Internal"] = True
    if spec.attachable:
        document["Attachable"] = True
    if spec.ingress:
        document["Ingress"] = True
    ipam: dict[str, object] = {"Driver": {} if spec.ingress else _ipam_driver(spec)}
    if spec.ipam_configs:
        ipam["Configs"] = _encode_task_subnets(spec.ipam_configs)
    document["IPAMOptions"] = ipam
    if spec.config_from:
        document["ConfigFrom"] = {"Network": spec.config_from}
    document["Scope"] = "swarm"
    return document


def _encode_state(network: Network) -> Mapping[str, object]:
    """Encode what the swarm has allocated.

    A node-local network gets all of that from its nodes.
    """
    if network.spec.is_node_local:
        return {"DriverState": {"Name": network.spec.driver}, "IPAMOptions": {"Driver": {}}}
    return {
        "DriverState": {"Name": network.spec.driver, "Options": _options(network)},
        "IPAMOptions": {
            "Driver": _ipam_driver(network.spec),
            "Configs": _encode_task_subnets(_subnets(network)),
        },
    }


def _ipam_driver(spec: NetworkSpec) -> Mapping[str, object]:
    return {"Name": "default", **({"Options": spec.ipam_options} if spec.ipam_options else {})}


def _driver(spec: NetworkSpec) -> Mapping[str, object]:
    if spec.ingress:
        return {}
    return {"Name": spec.driver, **({"Options": spec.options} if spec.options else {})}
