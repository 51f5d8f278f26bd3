"""`host-gateway` stands for the same addresses as in a file that the engine writes."""

import json

import pytest

from swarmd.engine._host_gateway import list_configured, list_gateways
from swarmd.engine.log_settings import EngineSettings


@pytest.mark.parametrize(
    ("command", "config", "addresses"),
    [
        ("dockerd", "", ()),
        ("dockerd", '{"dns": ["1.1.1.1"]}', ()),
        ("dockerd", '{"host-gateway-ip": "10.9.0.1"}', ("10.9.0.1",)),
        ("dockerd", '{"host-gateway-ips": ["10.9.0.1", "fd09::1"]}', ("10.9.0.1", "fd09::1")),
        ("dockerd --host-gateway-ip=10.9.0.1 --host-gateway-ip ::9", "", ("10.9.0.1", "::9")),
    ],
)
def test_the_operator_may_have_chosen_them(command, config, addresses):
    assert list_configured(EngineSettings(command.replace(" ", "\0") + "\0", config)) == addresses


def test_otherwise_they_are_the_gateways_of_the_default_bridge():
    pools = [{"Subnet": "172.17.0.0/16", "Gateway": "172.17.0.9"}, {"Subnet": "fd17::/64"}]
    bridge = json.dumps({"IPAM": {"Config": pools}}).encode()
    assert list_gateways(bridge) == ("172.17.0.9", "fd17::1")
