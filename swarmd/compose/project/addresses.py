"""Refuses fixed addresses, which no task can have, and finds the keys that still rely on one."""

import ipaddress
from collections.abc import Collection, Iterator
from dataclasses import replace
from typing import Final, NamedTuple

from swarmd.compose import model
from swarmd.compose.load import Loaded
from swarmd.compose.notes import Severity

_ADDRESS_KEYS: Final = ("ipv4_address", "ipv6_address")
#: What to do instead, for each key that takes only addresses.
_REMEDIES = {
    "dns": "remove it there, and the tasks ask their node's name servers",
    "extra_hosts": "remove that entry, and add its name to the `aliases` of the service that it "
    "means. For the host, write host-gateway",
}
#: The subnet of such a network is a real one, whose other machines keep their addresses.
_LAN_DRIVERS = ("macvlan", "ipvlan")


class _Use(NamedTuple):
    service: str
    key: str
    address: str


def _list_uses(loaded: Loaded) -> Iterator[_Use]:
    for name, service in loaded.model["services"].items():
        for address in service.get("dns", ()):
            yield _Use(name, "dns", address)
        for entry in service.get("extra_hosts", ()):
            yield _Use(name, "extra_hosts", entry.partition(":")[2])


def check_fixed_addresses(loaded: Loaded, names: Collection[str]) -> None:
    """Raise one ComposeError for all fixed addresses of these services, which nobody could reach."""
    found = [
        (loaded.place("services", name, "networks", network, key), address)
        for name in sorted(names)
        for network, options in (loaded.model["services"][name].get("networks") or {}).items()
        for key in _ADDRESS_KEYS
        if (address := (options or {}).get(key))
    ]
    if not found:
        return
    (first, address), *others = found
    text = (
        "a task cannot have a fixed address: remove this key, and use the name "
        f"{first.service} or a published port wherever {address} is used"
    )
    if others:
        listed = ", ".join(
            f"{other} of {at.service} ({at.document.name}:{at.document.line(at.path)})"
            for at, other in others
        )
        text += f". Do the same for {listed}"
    addresses = {address for _, address in found}
    for key, remedy in _REMEDIES.items():
        uses = [use for use in _list_uses(loaded) if use.key == key and use.address in addresses]
        if uses:
            used = ", ".join(sorted({use.address for use in uses}))
            users = ", ".join(sorted({use.service for use in uses}))
            text += f". A name cannot replace {used} in `{key}` of {users}: {remedy}"
    raise first.refusal(text)


def note_dead_addresses(loaded: Loaded) -> Loaded:
    """Add a note on each address of the project's own subnets in `dns` or `extra_hosts`.

    Raises ComposeError for a service's name in such a place.
    """
    notes = list(loaded.notes)
    for service, key, address in _list_uses(loaded):
        at = loaded.place("services", service, key)
        if key == "dns" and address in loaded.model["services"]:
            raise at.refusal(f"{address} is no address, and has no fixed one: {_REMEDIES[key]}")
        for name, network in loaded.model["networks"].items():
            if _has_address(network, address):
                why = f"{address} is in network {name}, where no task has a fixed address"
                notes.append(at.remark(Severity.DOUBTFUL, f"{why}: {_REMEDIES[key]}"))
    return replace(loaded, notes=tuple(notes))


def _has_address(network: model.Network, address: str) -> bool:
    if network.get("external") or network.get("driver") in _LAN_DRIVERS:
        return False
    pools = network.get("ipam", {}).get("config", ())
    return any(_is_in_subnet(address, pool.get("subnet", "")) for pool in pools)


def _is_in_subnet(address: str, subnet: str) -> bool:
    try:
        return ipaddress.ip_address(address) in ipaddress.ip_network(subnet, strict=False)
    except ValueError:
        return False
