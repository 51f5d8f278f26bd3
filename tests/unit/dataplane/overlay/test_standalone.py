"""The standalone containers of a node: what its engine says, told to the managers and to the node's loops."""

import pytest

from swarmd.dataplane.overlay.standalone import (
    attachable,
    local_tasks,
    mac_rules,
    told,
    with_own_servers,
)
from swarmd.model.ids import NetworkID, NodeID, TaskID
from swarmd.model.networking.dataplane import DataPlane, Endpoint, PlaneNetwork
from swarmd.ports import Container, ContainerEnd

HERE = NodeID("node1")
NET = NetworkID("net")
#: What follows from the address.
MAC = "02:42:0a:09:00:05"


def network(name: str = "net", *, is_attachable: bool = True) -> PlaneNetwork:
    own = Endpoint(addresses=("10.9.0.3",), node_id=HERE)
    plain = Endpoint(addresses=("10.9.0.5",), node_id=HERE, task_id=TaskID("p1"))
    return PlaneNetwork(
        id=NetworkID(name),
        name=name,
        vni=4097,
        subnets=("10.9.0.0/24",),
        endpoints=(own, plain),
        is_attachable=is_attachable,
    )


PLANE = DataPlane(node_id=HERE, networks=(network(), network("closed", is_attachable=False)))


def container(*, pid: int = 7, mac: str = MAC, **parts: object) -> Container:
    ends = {
        "swarmd-net": ContainerEnd(address="10.9.0.5", mac=mac, aliases=("store",)),
        "bridge": ContainerEnd(address="172.17.0.2"),
    }
    made: dict[str, object] = {"id": "c" * 64, "name": "db", "labels": {}, "hostname": "c" * 12}
    return Container(**{**made, "status": "running", "pid": pid, "ends": ends, **parts})  # type: ignore[arg-type]  # as a dict


def test_managers_are_told_names_and_addresses_in_the_swarm_s_networks() -> None:
    assert attachable(PLANE) == (NET,)
    [one] = told(PLANE, [container()])
    assert (one.container_id, one.is_running) == ("c" * 64, True)
    assert one.names == ("db", "c" * 12)
    assert [(a.network_id, a.addresses) for a in one.attachments] == [(NET, ("10.9.0.5",))]
    assert one.aliases == {NET: ("store",)}


def test_a_stopped_container_is_told_and_has_no_namespace_to_write_into() -> None:
    stopped = container(pid=0)
    [one] = told(PLANE, [stopped])
    assert not one.is_running
    assert local_tasks(PLANE, [stopped]) == ()


def test_the_node_s_loops_know_a_container_by_the_managers_id() -> None:
    [task] = local_tasks(PLANE, [container(name_servers=("10.9.0.3", "192.0.2.53"))])
    assert (task.task_id, task.pid, task.addresses) == ("p1", 7, {NET: ("10.9.0.5",)})
    assert task.resolver == ""


def test_one_of_which_no_manager_has_heard_is_not_followed_yet() -> None:
    strange = container(ends={"swarmd-net": ContainerEnd(address="10.9.0.8")})
    assert local_tasks(PLANE, [strange]) == ()


@pytest.mark.parametrize("servers", [(), ("9.9.9.9",)])
def test_the_questions_of_one_that_was_connected_later_are_led_to_our_resolver(
    servers: tuple[str, ...],
) -> None:
    """Its engine asks others."""
    [task] = local_tasks(PLANE, [container(name_servers=servers)])
    assert task.resolver == "10.9.0.3"


def test_name_servers_of_the_user_s_are_known_by_a_label() -> None:
    marked = container(labels={"swarmd.own-dns": ""})
    tasks = local_tasks(PLANE, [marked])
    assert with_own_servers(tasks, [marked]) == {"p1"}
    assert with_own_servers(tasks, [container()]) == frozenset()


def test_frames_are_led_to_a_container_with_another_mac_address() -> None:
    """Other nodes know the one that follows from the address, and no other."""
    assert mac_rules(PLANE, [container()]).is_empty
    rules = mac_rules(PLANE, [container(mac="ea:00:00:00:00:01")])
    assert rules.sets["own"].elements == {f"{MAC} : ea:00:00:00:00:01"}
