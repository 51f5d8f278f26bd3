"""An attachment's options reach the engine, and each replica has the same interfaces."""

import json
from itertools import permutations

import pytest
from msgspec.structs import replace

from swarmd.model.network import NetworkSpec
from swarmd.model.spec import ContainerSpec, NetworkAttachmentConfig
from swarmd.wire.container import container_request
from swarmd.wire.container_interfaces import IFNAME, SYSCTLS
from swarmd.wire.task_networks import TaskEndpoint, TaskNetworks
from tests.unit.wire.helpers.container import PLACE, TASK, spec

FORWARD = {SYSCTLS: "net.ipv4.conf.IFNAME.forwarding=1"}
PREFIX = {"com.docker.network.container_iface_prefix": "lan"}


def attached(target, options=None):
    return NetworkAttachmentConfig(target=target, driver_opts=options or {})


def local(driver, options=None):
    made = NetworkSpec(name="lan", labels={}, driver=driver)
    return replace(attached("lan", options), node_local=made)


def create(configs, overlays, api_version=(1, 51)):
    wanted = spec(ContainerSpec(image="busybox"), networks=tuple(configs))
    networks = TaskNetworks(endpoints=tuple(TaskEndpoint(network=f"swarmd-{n}") for n in overlays))
    return container_request(TASK, wanted, replace(PLACE, api_version=api_version), networks)


def read_options(request):
    endpoints = json.loads(request.body)["NetworkingConfig"]["EndpointsConfig"]
    for network, body in request.connects("c1"):
        endpoints[network] = json.loads(body)["EndpointConfig"]
    return {
        network.removeprefix("swarmd-"): endpoint.get("DriverOpts", {})
        for network, endpoint in endpoints.items()
    }


@pytest.mark.parametrize(
    ("configs", "names"),
    [
        ([attached("b"), attached("a")], {"b": "eth0", "a": "eth1", "in": "eth2"}),
        (
            [attached("b", {IFNAME: "back"}), attached("a")],
            {"b": "back", "a": "eth0", "in": "eth1"},
        ),
        (
            [attached("b"), attached("a", {IFNAME: "eth0"})],
            {"b": "eth1", "a": "eth0", "in": "eth2"},
        ),
        ([attached("a"), local("macvlan")], {"a": "eth0", "lan": "eth1", "in": "eth2"}),
        ([attached("a"), attached("bridge")], {"a": "eth0", "bridge": "eth1", "in": "eth2"}),
        ([attached("a"), local("weave")], {"a": "eth1", "lan": None, "in": "eth2"}),
        ([local("bridge"), attached("a")], {"lan": "eth0", "a": "eth1", "in": "eth2"}),
    ],
)
def test_interfaces_follow_the_order_of_the_spec_whatever_the_nodes_order(configs, names):
    for overlays in permutations(names.keys() - {"lan", "bridge"}):
        options = read_options(create(configs, overlays))
        assert {network: given.get(IFNAME) for network, given in options.items()} == names


def test_a_bridge_keeps_its_own_prefix():
    config = local("bridge")
    config = replace(config, node_local=replace(config.node_local, options=PREFIX))
    assert read_options(create([config], ["in"]))["lan"] == {}


def test_a_segment_has_the_options_of_its_network():
    assert read_options(create([attached("a", FORWARD)], ["a.1"])) == {"a.1": FORWARD}


def test_an_overlay_ignores_unknown_options_and_other_drivers_get_them():
    unknown = {"com.docker.network.portmap": "x"}
    request = create([attached("a", unknown), local("weave", unknown)], ["a"], (1, 43))
    assert read_options(request) == {"a": {}, "lan": unknown}


@pytest.mark.parametrize(
    ("api_version", "ignored"), [((1, 48), []), ((1, 47), [IFNAME]), ((1, 43), [IFNAME, SYSCTLS])]
)
def test_an_engine_that_is_too_old_for_an_option_causes_a_warning(api_version, ignored):
    options = {IFNAME: "back", **FORWARD}
    request = create([attached("a", options)], ["in", "a"], api_version)
    assert read_options(request)["a"] == options
    assert len(request.warnings) == len(ignored)
    for option, warning in zip(ignored, request.warnings, strict=True):
        assert option in warning
        assert "upgrade" in warning
