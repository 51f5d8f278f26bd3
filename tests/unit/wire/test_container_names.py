"""What a container is told of names, so that its engine asks the node's resolver for all of them."""

from typing import Any

import msgspec
import pytest

from swarmd.model.spec import ContainerSpec, DNSConfig
from swarmd.wire.container import container_request
from swarmd.wire.task_networks import TaskEndpoint, TaskNetworks
from tests.unit.wire.helpers.container import PLACE, TASK, spec

BACK = TaskEndpoint(network="swarmd-back", addresses=("10.0.1.5",))


def created(
    wished: tuple[str, ...], networks: TaskNetworks, api_version: tuple[int, int] = (1, 51)
) -> Any:
    container = ContainerSpec(image="busybox", dns_config=DNSConfig(options=wished))
    place = msgspec.structs.replace(PLACE, api_version=api_version)
    body = container_request(TASK, spec(container), place, networks).body
    return msgspec.json.decode(body)


@pytest.mark.parametrize(
    ("wished", "host", "options"),
    [
        ((), (), None),
        # The engine takes them from the host by itself.
        ((), ("edns0", "timeout:1"), None),
        ((), ("ndots:5", "timeout:1"), ["timeout:1"]),
        ((), ("ndots:5",), ["attempts:2"]),
        (("rotate",), ("ndots:5",), ["rotate"]),
        (("ndots:2", "rotate"), (), ["rotate"]),
        (("ndots:2",), ("rotate",), ["attempts:2"]),
    ],
)
def test_names_without_a_dot_are_asked_for_whatever_ndots_says(
    wished: tuple[str, ...], host: tuple[str, ...], options: list[str] | None
) -> None:
    networks = TaskNetworks(endpoints=(BACK,), resolver="10.0.1.2", dns_options=host)
    assert created(wished, networks)["HostConfig"].get("DnsOptions") == options


def test_without_cluster_networks_a_users_options_are_his() -> None:
    assert created(("ndots:2",), TaskNetworks())["HostConfig"]["DnsOptions"] == ["ndots:2"]


@pytest.mark.parametrize(
    ("api_version", "links"),
    [((1, 51), ["-:shop_web", "-:web"]), ((1, 43), None)],
)
def test_a_service_is_not_taken_for_a_container_with_its_name_as_hostname(
    api_version: tuple[int, int], links: list[str] | None
) -> None:
    """Only engines that are asked by API 1.44 and later know hostnames as names."""
    names = ("shop_web", "web", "no:link")
    networks = TaskNetworks(endpoints=(BACK,), resolver="10.0.1.2", names=names)
    endpoints = created((), networks, api_version)["NetworkingConfig"]["EndpointsConfig"]
    assert endpoints["swarmd-back"].get("Links") == links
