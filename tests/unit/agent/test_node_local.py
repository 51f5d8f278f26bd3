"""Networks that a node makes by itself stand while a container may need them, and no longer."""

import json

import msgspec
import pytest

from swarmd.agent.node_local import LocalNetworks
from swarmd.errors import EngineError, PreconditionError
from swarmd.model.ids import NetworkID
from swarmd.model.network import IPAMConfig, NetworkSpec
from swarmd.model.spec import NetworkAttachmentConfig, ServiceSpec
from swarmd.wire.node_local import Configuration, NodeLocal, local_request
from tests.beside import beside
from tests.unit.agent.fake_engine import FakeEngine, Machine
from tests.unit.agent.scene import WEB, task
from tests.unit.agent.whole import World
from tests.unit.agent.world import Manager
from tests.virtual import in_virtual_time, until

LAN = NetworkSpec(name="lan", labels={}, driver="macvlan", config_from="part")
NETWORK = NodeLocal(id=NetworkID("n1"), spec=LAN)
PART = {
    "ConfigOnly": True,
    "Options": {"parent": "eth0"},
    "IPAM": {"Driver": "default", "Config": [{"Subnet": "10.66.1.0/24"}]},
}


def on_lan() -> ServiceSpec:
    config = NetworkAttachmentConfig(target="n1", node_local=LAN)
    template = msgspec.structs.replace(WEB.task_template, networks=(config,))
    return msgspec.structs.replace(WEB, task_template=template)


@in_virtual_time
async def test_a_network_is_removed_with_its_last_container() -> None:
    world = World(Manager(on_lan()))
    world.machine.configurations["part"] = json.dumps(PART).encode()
    async with world.running(), beside(world.local_networks.run()):
        await until(lambda: world.sessions)
        world.manager.want(task(1), task(2))
        await until(lambda: world.shows(1, "running") and world.shows(2, "running"))
        assert set(world.machine.networks) == {"swarmd-n1"}
        assert world.machine.members["c1"] == {"swarmd-n1"}
        world.manager.drop("t1")
        await until(lambda: "c1" in world.machine.removed)
        assert set(world.machine.networks) == {"swarmd-n1"}
        world.manager.drop("t2")
        await until(lambda: not world.machine.networks)


@in_virtual_time
async def test_a_network_is_kept_while_its_container_is_being_created() -> None:
    engine = FakeEngine(Machine())
    engine.machine.configurations["part"] = json.dumps(PART).encode()
    local = LocalNetworks(engine)
    async with local.standing([NETWORK]):
        assert await local.tidy()
        assert [network.name for network in local.networks] == ["lan"]
    assert await local.tidy()
    assert (local.networks, engine.machine.networks) == ((), {})


@in_virtual_time
async def test_a_missing_prerequisite_is_reported_and_holds_no_network() -> None:
    engine = FakeEngine(Machine())
    local = LocalNetworks(engine)
    for _ in range(2):
        with pytest.raises(PreconditionError, match="no configuration part for network lan"):
            async with local.standing([NETWORK]):
                pytest.fail("there is no such network")
    engine.machine.configurations["part"] = json.dumps(PART).encode()
    engine.faults["create_network"] = [EngineError(403, "invalid parent")]
    with pytest.raises(PreconditionError, match="cannot create network lan: invalid parent"):
        await local.make([NETWORK])


def test_a_configuration_is_copied_and_a_subnet_of_all_nodes_is_given() -> None:
    part = msgspec.convert(PART, Configuration)
    labels = {"swarmd.network": "n1", "swarmd.node-local": "lan"}
    assert json.loads(local_request(NETWORK, part)) == {
        "Name": "swarmd-n1",
        "Driver": "macvlan",
        "CheckDuplicate": True,
        "Labels": labels,
        "Options": {"parent": "eth0"},
        "IPAM": PART["IPAM"],
    }
    subnet = IPAMConfig(subnet="10.66.0.0/24", ip_range="10.66.0.64/28")
    options = {"parent": "eth1"}
    shared = NetworkSpec(
        name="lan", labels={}, driver="macvlan", options=options, ipam_configs=(subnet,)
    )
    asked = json.loads(local_request(NodeLocal(id=NetworkID("n1"), spec=shared)))
    assert asked["IPAM"] == {"Config": [{"Subnet": "10.66.0.0/24", "IPRange": "10.66.0.64/28"}]}
    assert (asked["Options"], asked["Labels"]) == (options, labels)


def test_ipvlan_is_requested_with_all_that_docker_takes_from_a_configuration() -> None:
    """The fields are those of moby's `applyConfigurationTo` and `networkCreateRequest`."""
    subnet = {"Subnet": "fd66::/64", "Gateway": "fd66::1", "AuxiliaryAddresses": {"a": "fd66::2"}}
    copied = {
        "EnableIPv4": False,
        "EnableIPv6": True,
        "IPAM": {"Driver": "site", "Options": {"pool": "a"}, "Config": [subnet]},
        "Options": {"parent": "eth1.10", "ipvlan_mode": "l3", "ipvlan_flag": "private"},
    }
    part = msgspec.convert({**copied, "ConfigOnly": True, "Labels": {"rack": "7"}}, Configuration)
    spec = NetworkSpec(name="lan", labels={}, driver="ipvlan", config_from="part", internal=True)
    assert json.loads(local_request(NodeLocal(id=NetworkID("n1"), spec=spec), part)) == {
        **copied,
        "Name": "swarmd-n1",
        "Driver": "ipvlan",
        "Internal": True,
        "CheckDuplicate": True,
        "Labels": {"rack": "7", "swarmd.network": "n1", "swarmd.node-local": "lan"},
    }
