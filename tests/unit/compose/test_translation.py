"""Keys that Docker's stack command ignores or refuses, from the file to the engine's request."""

import json
from typing import Any

import msgspec
import pytest

from swarmd.compose import specs, within_grants
from swarmd.compose.check import checked
from swarmd.errors import InvalidArgumentError
from swarmd.model.containers.grants import parse_grant
from swarmd.model.ids import ClusterID, NodeID, ServiceID, TaskID, Version
from swarmd.model.node import NodeDescription
from swarmd.model.spec import ServiceSpec
from swarmd.model.task import Task
from swarmd.model.validation.validate import check_service, normalised
from swarmd.wire.container import ContainerHost, container_request
from swarmd.wire.task_networks import TaskNetworks
from tests.unit.compose.files import at, container, loaded, read_data, refusal, service, spec, stack

V2 = 'version: "2"'


def host_config(body: str, *grants: str) -> Any:
    """What a node with these grants asks its engine for."""
    found = normalised(msgspec.convert(spec(body), ServiceSpec))
    check_service(found)
    task = Task(id=TaskID("t"), service_id=ServiceID("s"), spec_version=Version(1), slot=1)
    host = ContainerHost(
        cluster_id=ClusterID("c"),
        node_id=NodeID("n"),
        description=NodeDescription(grants=tuple(map(parse_grant, grants))),
        api_version=(1, 51),
    )
    return json.loads(container_request(task, found, host, TaskNetworks()).body)["HostConfig"]


def services(**bodies: str) -> str:
    return "services:\n" + "".join(f"  {n}: {{image: x, {body}}}\n" for n, body in bodies.items())


def gpu(count: int, *ids: str, driver: str = "") -> list[object]:
    return [{"Driver": driver, "Count": count, "DeviceIDs": [*ids], "Capabilities": [["gpu"]]}]


def device(source: str, target: str, permissions: str) -> list[object]:
    return [{"PathOnHost": source, "PathInContainer": target, "CgroupPermissions": permissions}]


@pytest.mark.parametrize(
    ("body", "grant", "field", "value"),
    [
        ("privileged: true", "privileged", "Privileged", True),
        ("devices: [/dev/dri/]", "device=/dev/dri/", "Devices", device("/dev/dri", "/dev/dri", "rwm")),
        ("devices: ['/dev/a/b:/c:r']", "device=/dev/a", "Devices", device("/dev/a/b", "/c", "r")),
        ("devices: [{source: /dev/tty1, target: /t}]", "device=/dev/tty*", "Devices", device("/dev/tty1", "/t", "rwm")),
        ("devices: [a.com/gpu=0]", "devices", "DeviceRequests", [{"Driver": "cdi", "DeviceIDs": ["a.com/gpu=0"]}]),
        ("gpus: all", "gpus", "DeviceRequests", gpu(-1)),
        ("gpus: [{driver: nvidia, count: 2}]", "gpus", "DeviceRequests", gpu(2, driver="nvidia")),
        ("deploy: {resources: {reservations: {devices: [{device_ids: ['0', '3']}]}}}", "gpus", "DeviceRequests", gpu(0, "0", "3")),
    ],
)  # fmt: skip
def test_the_agent_gives_host_access_only_with_a_grant(
    body: str, grant: str, field: str, value: object
) -> None:
    assert host_config(body, grant)[field] == value
    with pytest.raises(InvalidArgumentError, match="start its swarmd with --allow "):
        host_config(body, "device=/dev/dr")


@pytest.mark.parametrize(
    ("body", "problem"),
    [
        ("labels: {swarmd.devices: /dev/dri/../sda}", "write /dev/NAME"),
        ("labels: {swarmd.privileged: maybe}", "write yes or no"),
        ("labels: {swarmd.network-of: vpn}", "move its networks there"),
        ("deploy: {labels: {swarmd.gpus: all}}", "is a container label"),
        ("deploy: {labels: {swarmd.depends-on: 'db:up'}}", "SERVICE:healthy"),
    ],
)
def test_the_manager_refuses_a_bad_label(body: str, problem: str) -> None:
    with pytest.raises(InvalidArgumentError, match=problem):
        host_config(body, "devices")


@pytest.mark.parametrize("text", ["all", "/dev/kvm", "device=", "device=/etc", "device=/dev/*/x"])
def test_a_bad_grant_is_refused(text: str) -> None:
    with pytest.raises(InvalidArgumentError, match="must be privileged"):
        parse_grant(text)


def test_what_no_node_allows_is_left_out_with_a_note() -> None:
    found = within_grants(loaded(service("privileged: true\ngpus: all")), lambda: [[], ["gpus"]])
    assert (
        specs(found, "shop", read_data=read_data).services == stack(service("gpus: all")).services
    )
    [note] = found.notes
    assert str(note).startswith("one.yml:4: service web: privileged (unsupported): no node allows")


def test_a_later_file_takes_a_privilege_back() -> None:
    found = stack(service("privileged: true"), service("privileged: false"))
    assert found.services == stack(service("")).services


def test_dependencies_of_both_forms_are_merged_and_deployed_first() -> None:
    found = stack(
        services(app="depends_on: [db]", db="", init=""),
        services(app="depends_on: {init: {condition: service_completed_successfully}}"),
    ).services
    assert list(found) == ["shop_db", "shop_init", "shop_app"]
    assert (
        at(found, "shop_app", "Labels", "swarmd.depends-on")
        == "shop_db:started,shop_init:completed"
    )
    assert at(found, "shop_init", "TaskTemplate", "RestartPolicy") == {"Condition": "on-failure"}
    one_shots = [name for name in found if "swarmd.one-shot" in at(found, name, "Labels")]
    assert one_shots == ["shop_init"]


def test_a_migration_that_asks_for_no_restart_gets_one_attempt() -> None:
    waits = "depends_on: {init: {condition: service_completed_successfully}}"
    found = stack(services(app=waits, init='restart: "no"')).services
    assert at(found, "shop_init", "TaskTemplate", "RestartPolicy") == {"Condition": "none"}


def test_a_cycle_is_refused_unless_docker_deploys_it() -> None:
    error = refusal(
        services(a="depends_on: {b: {condition: service_healthy}}", b="volumes_from: [a]")
    )
    assert str(error).startswith("one.yml:2: service a: dependency cycle: a → b → a.")
    listed = services(a="depends_on: [b]", b="depends_on: [a]")
    assert stack(listed).services == stack(services(a="", b="")).services
    assert ["dependency cycle" in note.text for note in loaded(listed).notes] == [True, True]


@pytest.mark.parametrize(
    "key",
    ["depends_on: b", "depends_on: {b: {condition: up}}", "depends_on: {b: {required: false}}",
     "devices: [7]", "gpus: [x]", "network_mode: 'service:c'", "network_mode: 'service:b'"],
)  # fmt: skip
def test_a_key_that_cannot_be_translated_does_not_stop_the_deployment(key: str) -> None:
    text = services(a=f"ports: [80], {key}", b="")
    assert stack(text).services == stack(services(a="ports: [80]", b="")).services
    assert [note.key for note in loaded(text).notes] == [key.partition(":")[0]]


def test_a_service_in_another_s_network_keeps_its_names() -> None:
    text = services(a="network_mode: 'service:b', dns: 1.1.1.1", b="", c="links: ['a:old']") + V2
    found = stack(text).services
    check_service(normalised(msgspec.convert(found["shop_a"], ServiceSpec)))
    assert at(found, "shop_b", "TaskTemplate", "Networks", 0, "Aliases") == ["a", "old", "b"]
    report = checked(loaded(text))[0]
    assert (report.taken, report.moved) == (
        ("image",),
        {"network_mode": "labels.swarmd.network-of"},
    )
    assert [note.key for note in report.notes] == ["dns"]


def test_volumes_come_only_from_services_of_the_stack() -> None:
    assert "write SERVICE or" in refusal(service("volumes_from: ['container:x']")).problem


def test_classic_constraints_become_placement_except_in_version_3() -> None:
    body = "environment: [A=1, 'constraint:node!=a', 'constraint:node!=b.*', 'constraint:disk==ssd', 'affinity:image==x']"
    assert spec(body, "TaskTemplate", "Placement", "Constraints", more=V2) == [
        "engine.labels.disk==ssd",
        "node.hostname!=a",
        "node.hostname !~ b[.].*",
    ]
    assert container(body, "Env", more=V2) == ["A=1"]
    assert [note.key for note in loaded(service(body)).notes] == ["environment.affinity:image==x"]
    assert spec(body, "TaskTemplate", "Placement", more='version: "3"') == {}


def test_limits_of_version_2_reach_the_engine() -> None:
    found = host_config(
        "cpu_quota: 25000\ncpu_shares: 73\ncpuset: 0\nmem_limit: 1g\nmemswap_limit: -1"
    )
    fields = ("NanoCpus", "CpuShares", "CpusetCpus", "MemorySwap")
    assert [found[field] for field in fields] == [250_000_000, 73, "0", -1]


def test_single_host_keys_are_translated_in_version_2() -> None:
    body = "network_mode: host\ntmpfs: '/run:mode=755'\nshm_size: 1k"
    assert spec(body, "TaskTemplate", "Networks", more=V2) == [{"Target": "host"}]
    assert container(body, "Mounts", more=V2) == [
        {"Type": "tmpfs", "Target": "/run", "TmpfsOptions": {"Mode": 0o755}},
        {"Type": "tmpfs", "Target": "/dev/shm", "TmpfsOptions": {"SizeBytes": 1024}},
    ]
