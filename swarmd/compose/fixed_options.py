"""Finds changes that cannot be applied to a network or volume once it exists.  Pure."""

import ipaddress
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import TYPE_CHECKING, Final, Literal, NamedTuple

from swarmd.compose import api
from swarmd.compose.convert import StackSpecs
from swarmd.compose.errors import ComposeError
from swarmd.lib.advice import NextStep
from swarmd.model.names import NAMESPACE_LABEL, VXLAN_IDS

if TYPE_CHECKING:  # `stack deploy` needs none of it
    from swarmd.compose.project.data import Swarm

_BOOLEAN_KEYS: Mapping[Literal["Internal", "Attachable"], str] = {
    "Internal": "internal",
    "Attachable": "attachable",
}
_ENCRYPTED = "encrypted"
#: The options that a swarm may add to an overlay.
_CHOSEN_OPTIONS = {_ENCRYPTED, VXLAN_IDS}
_POOL_KEYS: Final = ("Subnet", "IPRange", "Gateway")


class _Driver(NamedTuple):
    """A volume's driver and options, which an engine never changes after it creates the volume."""

    name: str
    options: Mapping[str, str]


def find_changed_networks(
    specs: StackSpecs, existing: Sequence[api.Network]
) -> Iterator[ComposeError]:
    """Yield an error for each existing network of the stack whose options differ from the files."""
    for network in existing:
        name = network["Name"]
        labels = network.get("Labels") or {}
        is_own = name in specs.networks and labels.get(NAMESPACE_LABEL) == specs.stack
        if is_own and (keys := ", ".join(_compare_network(specs.networks[name], network))):
            yield (
                specs.declared[f"network {name}"]
                .error(f"network {name} exists, and cannot get its new {keys}")
                .with_steps(
                    NextStep("give it another `name`, to which its services then move"),
                    NextStep(
                        "remove the stack before you deploy again",
                        ("swarmd", "stack", "rm", specs.stack),
                        "all volumes stay, but the backups and guards that the files lack end",
                    ),
                )
            )


def _compare_network(wanted: api.Network, found: api.Network) -> Iterator[str]:
    """Yield the keys of the file that differ.  What the swarm has chosen by itself does not count."""
    if wanted["Driver"] != found["Driver"]:
        yield "driver"
    for field, key in _BOOLEAN_KEYS.items():
        if bool(wanted.get(field)) != bool(found.get(field)):
            yield key
    if wanted.get("EnableIPv6") and not found.get("EnableIPv6"):
        yield "enable_ipv6"
    options = wanted.get("Options") or {}
    present = found.get("Options") or {}
    removed = present.keys() - _CHOSEN_OPTIONS if found["Driver"] == "overlay" else ()
    for key in sorted({*options, *removed}):
        if options.get(key) != present.get(key) and not (key == _ENCRYPTED and key in present):
            yield f"driver_opts.{key}"
    if not all(_has_pool(_list_pools(found), pool) for pool in _list_pools(wanted)):
        yield "ipam"


def _list_pools(network: api.Network) -> list[api.Pool]:
    return (network.get("IPAM") or {}).get("Config") or []


def _has_pool(pools: Iterable[api.Pool], wanted: api.Pool) -> bool:
    keys = [key for key in _POOL_KEYS if key in wanted]
    return any(
        all(_is_same_address(wanted[key], pool.get(key, "")) for key in keys) for pool in pools
    )


def _is_same_address(written: str, stored: str) -> bool:
    try:
        return ipaddress.ip_network(written, strict=False) == ipaddress.ip_network(
            stored, strict=False
        )
    except ValueError:
        return False


def _list_drivers(spec: api.ServiceSpec) -> Iterator[tuple[str, _Driver]]:
    """Yield the volumes that a service would create, by name.  Templates are left out."""
    for mount in spec["TaskTemplate"]["ContainerSpec"].get("Mounts") or ():
        options = mount.get("VolumeOptions", {})
        config = options.get("DriverConfig", {})
        name = mount.get("Source", "")
        driver = _Driver(_normalize_driver(config.get("Name", "")), config.get("Options") or {})
        if name and options.get("Labels") and "{{" not in f"{name}{driver}":
            yield name, driver


def _normalize_driver(driver: str) -> str:
    """Return a driver's name without the tag that an engine adds to the name of a plugin."""
    return driver.removesuffix(":latest") or "local"


def find_changed_volumes(
    specs: StackSpecs, deployed: Iterable[api.ServiceSpec], existing: Iterable[api.Volume] = ()
) -> Iterator[tuple[str, ComposeError]]:
    """Yield each volume whose driver or options differ from those that a deployed service has.

    `existing` are volumes of `GET /swarmd/volumes`, which has only the names of options.
    """
    services = specs.services
    users = {name: key for key, spec in services.items() for name, _ in _list_drivers(spec)}
    wanted = {name: driver for spec in services.values() for name, driver in _list_drivers(spec)}
    former = (pair for spec in deployed for pair in _list_drivers(spec))
    changed = {name for name, driver in former if wanted.get(name, driver) != driver}
    copies: dict[str, list[api.Volume]] = {}
    for volume in existing:
        copies.setdefault(volume["Name"], []).append(volume)
    for name in wanted.keys() & copies.keys():
        if not any(_may_have_driver(volume, wanted[name]) for volume in copies[name]):
            changed.add(name)
    for name in sorted(changed):
        problem = (
            f"volume {name} exists with another driver or other driver_opts, which an engine never "
            "changes: give the volume another name, and copy its files there if it has any. To go "
            "on as it is, write its former options, or mark it `external: true`"
        )
        yield name, specs.locate_mounts(users[name]).refusal(problem)


def _may_have_driver(volume: api.Volume, driver: _Driver) -> bool:
    """Return whether an existing volume may have this driver and these options.

    An engine knows the options of a plugin's volume only if it created the volume itself.
    """
    names = volume.get("OptionNames", ())
    is_unknown = "OptionNames" not in volume or (not names and driver.name != "local")
    has_options = is_unknown or sorted(names) == sorted(driver.options)
    return has_options and _normalize_driver(volume["Driver"]) == driver.name


def check_volume_options(specs: StackSpecs, swarm: "Swarm") -> None:
    """Raises ComposeError if a node has one of a project's volumes with other options."""
    if not any(any(_list_drivers(spec)) for spec in specs.services.values()):
        return
    existing = [volume for volume in swarm.volumes()["Volumes"] if volume["State"] != "old copy"]
    for name, error in find_changed_volumes(specs, swarm.services.values(), existing):
        if any(volume["Name"] == name for volume in existing):
            raise error
