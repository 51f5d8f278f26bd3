"""What a user asks of a container's networks, and what the engine is asked instead."""

import json
from typing import Any

import pytest

from swarmd.wire.standalone import (
    connect_body,
    connect_wishes,
    create_body,
    create_wishes,
    wished_address,
)
from swarmd.wire.task_networks import TaskEndpoint, TaskNetworks

BACK = TaskEndpoint(network="swarmd-n1", addresses=("10.0.1.5",), mac="02:42:0a:00:01:05")
NETWORKS = TaskNetworks(
    endpoints=(BACK,), resolver="10.0.1.3", upstreams=("192.0.2.53",), names=("web",)
)
NEW = (1, 51)
OLD = (1, 41)


def created(body: dict[str, Any], version: tuple[int, int] = NEW) -> dict[str, Any]:
    """The engine's create for one that names the network `back`."""
    wishes = create_wishes(json.dumps(body).encode())
    made: dict[str, Any] = json.loads(create_body(wishes, {"back": BACK}, NETWORKS, version))
    return made


def test_the_engine_is_asked_for_the_bridge_with_the_address_and_our_resolver() -> None:
    end = {"Aliases": ["db"], "IPAMConfig": None, "GwPriority": 3}
    body = {
        "Image": "busybox",
        "New": [1.5, None],
        "HostConfig": {"NetworkMode": "back", "Memory": 2**53 + 1},
        "NetworkingConfig": {"EndpointsConfig": {"back": end, "mine": {"Aliases": ["x"]}}},
    }
    assert created(body) == {
        "Image": "busybox",
        "New": [1.5, None],
        "HostConfig": {
            "NetworkMode": "swarmd-n1",
            "Memory": 2**53 + 1,
            "Dns": ["10.0.1.3", "192.0.2.53"],
            "DnsOptions": [],
        },
        "NetworkingConfig": {
            "EndpointsConfig": {
                "mine": {"Aliases": ["x"]},
                "swarmd-n1": {
                    "Aliases": ["db"],
                    "GwPriority": 3,
                    "IPAMConfig": {"IPv4Address": "10.0.1.5"},
                    "MacAddress": "02:42:0a:00:01:05",
                    "Links": ["-:web"],
                },
            }
        },
    }


def test_an_older_engine_derives_the_mac_address_itself() -> None:
    body = created({"hostconfig": {"networkmode": "back"}}, OLD)
    [end] = body["NetworkingConfig"]["EndpointsConfig"].values()
    assert end == {"IPAMConfig": {"IPv4Address": "10.0.1.5"}}
    assert body["HostConfig"]["NetworkMode"] == "swarmd-n1"


def test_the_user_s_name_servers_are_asked_after_ours_and_are_remembered() -> None:
    body = created(
        {"Labels": {"a": "b"}, "HostConfig": {"NetworkMode": "back", "Dns": ["9.9.9.9"]}}
    )
    assert body["HostConfig"]["Dns"] == ["10.0.1.3", "9.9.9.9"]
    assert body["Labels"] == {"a": "b", "swarmd.own-dns": ""}


@pytest.mark.parametrize(
    "body", [b"", b"x", b"[]", b'{"HostConfig":7}', b'{"NetworkingConfig":{"EndpointsConfig":[]}}']
)
def test_nothing_is_wished_by_what_cannot_be_read(body: bytes) -> None:
    assert create_wishes(body).networks == []
    assert connect_wishes(body).container == ""


def test_a_connect_keeps_the_wishes_and_gets_the_address() -> None:
    wishes = connect_wishes(
        b'{"Container":"c","EndpointConfig":{"IPAMConfig":{"IPv4Address":"10.0.1.9"},"Aliases":["db"]}}'
    )
    assert (wishes.container, wished_address(wishes.end)) == ("c", "10.0.1.9")
    assert json.loads(connect_body("c1", BACK, wishes.end)) == {
        "Container": "c1",
        "EndpointConfig": {"IPAMConfig": {"IPv4Address": "10.0.1.5"}, "Aliases": ["db"]},
    }


def test_a_copied_endpoint_does_not_name_the_cluster_network_to_the_engine() -> None:
    end = {"NetworkID": "n1", "Aliases": ["db"]}
    body = created({"NetworkingConfig": {"EndpointsConfig": {"back": end}}})
    assert "NetworkID" not in body["NetworkingConfig"]["EndpointsConfig"]["swarmd-n1"]
    for endpoint in (BACK, TaskEndpoint(network="swarmd-n1")):
        assert b"NetworkID" not in connect_body("c1", endpoint, end)


@pytest.mark.parametrize("version", [OLD, NEW])
def test_the_listed_networks_count_if_the_mode_is_not_among_them(version: tuple[int, int]) -> None:
    wish = {
        "HostConfig": {"NetworkMode": "back"},
        "NetworkingConfig": {"EndpointsConfig": {"mine": {}}},
    }
    assert list(created(wish, version)["NetworkingConfig"]["EndpointsConfig"]) == ["mine"]


def test_a_container_wide_mac_address_is_that_of_the_main_network() -> None:
    body = created({"MacAddress": "02:00:00:00:00:07", "HostConfig": {"NetworkMode": "back"}})
    [end] = body["NetworkingConfig"]["EndpointsConfig"].values()
    assert end["MacAddress"] == body["MacAddress"] == "02:00:00:00:00:07"


def test_link_local_addresses_reach_the_engine() -> None:
    body = json.loads(connect_body("c1", BACK, {"IPAMConfig": {"LinkLocalIPs": ["169.254.1.1"]}}))
    ipam = body["EndpointConfig"]["IPAMConfig"]
    assert ipam == {"IPv4Address": "10.0.1.5", "LinkLocalIPs": ["169.254.1.1"]}
