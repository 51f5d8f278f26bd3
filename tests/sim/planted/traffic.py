"""Bugs in addresses, published ports and names."""

from collections.abc import Iterator, Mapping, Sequence

import msgspec
import pytest

from swarmd.agent.local import Local
from swarmd.dataplane.dns import server
from swarmd.dataplane.dns.packets import NOERROR, REFUSED, Answer
from swarmd.dataplane.dns.zone import Found, Zone
from swarmd.dispatcher.control import addresses, allocate
from swarmd.ingress import balance, rules
from swarmd.model.network import Network
from tests.sim.planted import stories
from tests.sim.planted.bug import Seed, breaks
from tests.sim.planted.placing import CALM


@breaks("an address has one owner", Seed(0, CALM), "is held by")
def an_address_given_twice(patch: pytest.MonkeyPatch) -> None:
    given = addresses.free_addresses

    def careless(network: Network, _taken: Mapping[str, str]) -> Iterator[str]:
        return given(msgspec.structs.replace(network, last_address=""), {})

    patch.setattr(allocate, "free_addresses", careless)


@breaks(
    "a published port leads to all of the tasks",
    stories.two_services_in_two_networks,
    r"published ports lead to \{\d+: \[Backend\([^)]*\)\]",
)
def a_port_that_leads_to_one_task(patch: pytest.MonkeyPatch) -> None:
    whole = balance.to_ports

    def part(chain: str, protocol: str, targets: Sequence[str], port: int, _slots, **more):
        return whole(chain, protocol, list(targets)[:1], port, **more)

    patch.setattr(rules, "to_ports", part)


@breaks(
    "a port answers only on its addresses",
    stories.two_services_in_two_networks,
    "ports are limited to",
)
def a_loopback_port_that_is_open(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(rules, "_address_filter", lambda _port: ())


@breaks(
    "a name resolves only within its network", stories.two_services_in_two_networks, "resolves to"
)
def names_told_to_everybody(patch: pytest.MonkeyPatch) -> None:
    """A resolver that does not look from which network it is asked."""

    def everywhere(zone: Zone, _source: str, name: str) -> Found:
        for names in zone.networks.values():
            if (addresses := names.addresses(name)) is not None:
                return Found(NOERROR, Answer(addresses))
        return Found(REFUSED)

    patch.setattr(server, "resolve", everywhere)


@breaks(
    "a task runs only once it is ready",
    stories.a_service_that_is_ready_late,
    "has never been ready",
)
def readiness_not_awaited(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(Local, "awaits_readiness", False)
