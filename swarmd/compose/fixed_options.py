"""Finds changes that cannot be applied to a network or volume once it exists.  Pure."""

import ipaddress
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Final, Literal, NamedTuple

from swarmd.compose import api
from swarmd.compose.convert import StackSpecs
from swarmd.compose.errors import ComposeError
from swarmd.lib.advice import NextStep
from swarmd.model.names import NAMESPACE_LABEL, VXLAN_IDS
lazy from swarmd.compose.project.data import Swarm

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
        belongs_to_stack = name in specs.networks and labels.get(NAMESPACE_LABEL) == specs.stack
        if belongs_to_stack and (
            changed_keys := ", ".join(_compare_network(specs.networks[name], network))
        ):
            yield (
                specs.declared[f"network {name}"]
                .error(f"network {name} exists, and cannot get its new {changed_keys}")
                .with_steps(
                    NextStep("give it another `name`, to which its services then move"),
                    NextStep(
                        "remove the stack before you deploy again",
                        ("swarmd", "stack", "rm", specs.stack),
                        "all volumes stay, but the backups and guards that the files lack end",
                    ),
                )
            )


def _compare_network(wanted: api.Network, existing: api.Network) -> Iterator[str]:
    """Yield the keys of the file that differ.  What the swarm has chosen by itself does not count."""
    if wanted["Driver"] != existing["Driver"]:
        yield "driver"
    for field, key in _BOOLEAN_KEYS.items():
        if bool(wanted.get(field)) != bool(existing.get(field)):
            yield key
    if wanted.get("EnableIPv6") and not existing.get("EnableIPv6"):
        yield "enable_ipv6"
    wanted_options = wanted.get("Options") or {}
    existing_options = existing.get("Options") or {}
    compared_keys = set(wanted_options)
    if existing["Driver"] == "overlay":
        # An option that was removed from the file is a change too.
        compared_keys |= existing_options.keys() - _CHOSEN_OPTIONS
    for key in sorted(compared_keys):
        is_already_encrypted = key == _ENCRYPTED and key in existing_options
        if wanted_options.get(key) != existing_options.get(key) and not is_already_encrypted:
            yield f"driver_opts.{key}"
    if not all(_has_pool(_list_pools(existing), pool) for pool in _list_pools(wanted)):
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
        is_external = not options.get("Labels")
        has_template = "{{" in f"{name}{driver}"
        if name and not is_external and not has_template:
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
    service_by_volume = {
        name: key for key, spec in services.items() for name, _ in _list_drivers(spec)
    }
    wanted_drivers = {
        name: driver for spec in services.values() for name, driver in _list_drivers(spec)
    }
    deployed_drivers = (pair for spec in deployed for pair in _list_drivers(spec))
    changed = {
        name for name, driver in deployed_drivers if wanted_drivers.get(name, driver) != driver
    }
    copies: dict[str, list[api.Volume]] = {}
    for volume in existing:
        copies.setdefault(volume["Name"], []).append(volume)
    for name in wanted_drivers.keys() & copies.keys():
        if not any(_may_have_driver(volume, wanted_drivers[name]) for volume in copies[name]):
            changed.add(name)
    for name in sorted(changed):
        problem = (
            f"volume {name} exists with another driver or other driver_opts, which an engine never "
            "changes: give the volume another name, and copy its files there if it has any. To go "
            "on as it is, write its former options, or mark it `external: true`"
        )
        yield name, specs.locate_mounts(service_by_volume[name]).refusal(problem)


def _may_have_driver(volume: api.Volume, driver: _Driver) -> bool:
    """Return whether an existing volume may have this driver and these options.

    An engine knows the options of a plugin's volume only if it created the volume itself.
    """
    names = volume.get("OptionNames", ())
    are_options_unknown = "OptionNames" not in volume or (not names and driver.name != "local")
    may_have_options = are_options_unknown or sorted(names) == sorted(driver.options)
    return may_have_options and _normalize_driver(volume["Driver"]) == driver.name


def check_volume_options(specs: StackSpecs, swarm: Swarm) -> None:
    """Raises ComposeError if a node has one of a project's volumes with other options."""
    if not any(any(_list_drivers(spec)) for spec in specs.services.values()):
        return
    existing = [volume for volume in swarm.volumes()["Volumes"] if volume["State"] != "old copy"]
    for name, error in find_changed_volumes(specs, swarm.services.values(), existing):
        if any(volume["Name"] == name for volume in existing):
            raise error
