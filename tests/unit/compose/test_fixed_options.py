"""What the swarm or an engine has added to a network or a volume is no change of the files."""

import json

import pytest

from swarmd import compose
from swarmd.compose.fixed_options import find_changed_networks, find_changed_volumes
from swarmd.model.names import NAMESPACE_LABEL
from swarmd.model.network import ENCRYPTED, VXLAN_IDS

NFS = {"driver_opts": {"type": "nfs", "o": "addr=10.0.0.9", "device": ":/data"}}
PLUGIN = {"driver": "rexray", "driver_opts": {"size": "8"}}


def convert(network: dict, volume: dict) -> compose.StackSpecs:
    file = {
        "services": {"db": {"image": "db", "volumes": ["data:/data"]}},
        "networks": {"default": network},
        "volumes": {"data": volume},
    }
    loaded = compose.load([("compose.yaml", json.dumps(file))], {}, folder="/shop")
    return compose.specs(loaded, "shop", read_data=lambda *_: b"")


@pytest.mark.parametrize(
    ("written", "found", "is_changed"),
    [
        ({}, {"Options": {VXLAN_IDS: "4097", ENCRYPTED: ""}}, False),
        ({"driver_opts": {ENCRYPTED: "true"}}, {"Options": {ENCRYPTED: ""}}, False),
        ({"driver_opts": {ENCRYPTED: ""}}, {}, True),
        ({}, {"Options": {"com.docker.network.driver.mtu": "1400"}}, True),
        ({}, {"Internal": True}, True),
        ({"driver": "bridge"}, {"IPAM": {"Config": [{"Subnet": "10.0.1.0/24"}]}}, False),
        (
            {"ipam": {"config": [{"subnet": "2001:DB8:0::/64"}]}},
            {"IPAM": {"Config": [{"Subnet": "2001:db8::/64", "Gateway": "2001:db8::1"}]}},
            False,
        ),
    ],
)
def test_networks(written: dict, found: dict, is_changed: bool) -> None:
    network = {"Name": "shop_default", "Driver": "overlay", "Labels": {NAMESPACE_LABEL: "shop"}}
    assert any(find_changed_networks(convert(written, {}), [network | found])) == is_changed


@pytest.mark.parametrize(
    ("written", "copies", "is_changed"),
    [
        (NFS, [("local", ["device", "o", "type"])], False),
        (NFS, [("local", [])], True),
        (NFS, [("local", []), ("local", ["device", "o", "type"])], False),
        (PLUGIN, [("rexray:latest", [])], False),
        (PLUGIN, [("local", [])], True),
        ({}, [("local", ["device", "o", "type"])], True),
    ],
)
def test_volumes(written: dict, copies: list, is_changed: bool) -> None:
    existing = [{"Name": "shop_data", "Driver": d, "OptionNames": names} for d, names in copies]
    assert any(find_changed_volumes(convert({}, written), (), existing)) == is_changed


def test_only_a_deployed_service_tells_the_values_of_a_volumes_options() -> None:
    moved = {"driver_opts": NFS["driver_opts"] | {"o": "addr=10.0.0.10"}}
    deployed = convert({}, NFS).services.values()
    assert not any(find_changed_volumes(convert({}, NFS), deployed))
    assert any(find_changed_volumes(convert({}, moved), deployed))
