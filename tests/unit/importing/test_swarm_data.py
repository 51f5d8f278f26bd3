"""The import of a swarm keeps a service with its data, or says what stays behind."""

from typing import Any

import pytest
import yaml

from swarmd.errors import InvalidArgumentError
from swarmd.importing.output import stack_file
from swarmd.importing.stack import Stack
from swarmd.importing.swarm import LISTS, import_swarm
from swarmd.model.labels import TASK_ID_LABEL
from swarmd.model.names import NAMESPACE_LABEL

TAKE_OVER = "swarmd node add --take-over USER@HOST..."
NAMED = {"Type": "volume", "Source": "v", "Target": "/v"}
SOURCELESS = {"Type": "volume", "Target": "/data/"}
ANONYMOUS = {"Type": "volume", "Name": "f00d", "Destination": "/data", "RW": True}


def task(host: str, state: str = "running") -> dict[str, Any]:
    desired = "running" if state == "running" else "shutdown"
    placed = {"ID": f"{host}-{state}", "ServiceID": "db", "NodeID": host}
    return {**placed, "DesiredState": desired, "Status": {"State": state}}


def container(task_id: str, *mounts: object) -> dict[str, Any]:
    return {"Labels": {TASK_ID_LABEL: task_id}, "Mounts": list(mounts)}


def service(name: str, *mounts: object, **more: object) -> dict[str, Any]:
    template = {"ContainerSpec": {"Image": "a", "Mounts": list(mounts)}}
    return {"ID": name, "Spec": {"Name": name, "TaskTemplate": template, **more}}


def imported(only: str = "", **lists: list[Any]) -> tuple[dict[str, Any], list[str]]:
    nodes = [{"ID": host, "Description": {"Hostname": host}} for host in ("h1", "h2", "h3")]
    stack = Stack("files")
    import_swarm(stack, {kind: [] for kind in LISTS} | {"nodes": nodes} | lists, only)
    assert not set("`'\"$;") & set("".join(stack.steps))  # they are pasted into a shell
    return yaml.safe_load(stack_file(stack)), list(dict.fromkeys(stack.steps))


def constraints(file: dict[str, Any]) -> list[str]:
    return file["services"]["db"].get("deploy", {}).get("placement", {}).get("constraints", [])


@pytest.mark.parametrize("mounts", [[], [SOURCELESS], [SOURCELESS | {"Source": ""}]])
def test_the_anonymous_volume_of_the_present_task_is_mounted(mounts: list[object]) -> None:
    file, (step,) = imported(
        services=[service("db", *mounts)],
        tasks=[task("h1", "failed"), task("h1")],
        containers=[
            container("h1-running", ANONYMOUS),
            container("h1-failed", ANONYMOUS | {"Name": "earlier"}),
        ],
    )
    (mount,) = file["services"]["db"]["volumes"]
    assert (mount["source"], mount["target"].rstrip("/")) == ("db-data", "/data")
    assert file["volumes"] == {"db-data": {"name": "f00d"}}
    assert constraints(file) == ["node.hostname == h1"]
    assert "Do not remove db from the old swarm" in step


def test_an_anonymous_volume_keeps_its_driver_and_needs_no_host() -> None:
    mount = SOURCELESS | {"VolumeOptions": {"DriverConfig": {"Name": "nas"}}}
    file, _ = imported(
        services=[service("db", mount)],
        tasks=[task("h1")],
        containers=[container("h1-running", ANONYMOUS)],
    )
    assert file["volumes"] == {"db-data": {"name": "f00d", "driver": "nas"}}
    assert not constraints(file)


@pytest.mark.parametrize(
    ("mode", "mounts", "hosts", "said"),
    [
        ({"Replicated": {"Replicas": 2}}, [], "h1 h2", "db will start empty at /data"),
        ({"Replicated": {"Replicas": 2}}, [], "h1", "db will start empty at /data"),
        ({"Global": {}}, [], "h1", "db will start empty at /data"),
        ({}, [SOURCELESS], "h2", "at /data: its anonymous volumes on h2 stay behind"),
        ({}, [], "h2", "This engine shows no container of db"),
    ],
)
def test_anonymous_volumes_that_stay_behind_get_a_warning(
    mode: object, mounts: list[object], hosts: str, said: str
) -> None:
    file, steps = imported(
        services=[service("db", *mounts, Mode=mode)],
        tasks=[task(host) for host in hosts.split()],
        containers=[container("h1-running", ANONYMOUS)],
    )
    assert "volumes" not in file
    assert not constraints(file)
    assert said in steps[0]
    assert steps[0].endswith(TAKE_OVER)


@pytest.mark.parametrize(
    ("mounts", "shown", "hosts"),
    [
        ([], [], "h1 h2"),
        ([SOURCELESS], [], ""),
        ([SOURCELESS | {"ReadOnly": True}], [ANONYMOUS | {"RW": False}], "h1"),
        ([NAMED], [ANONYMOUS | {"Name": "v", "Destination": "/v"}], "h1"),
        ([{"Type": "tmpfs", "Target": "/data"}], [{"Type": "tmpfs", "Destination": "/data"}], "h1"),
    ],
)
def test_a_service_without_anonymous_data_gets_no_warning(
    mounts: list[object], shown: list[object], hosts: str
) -> None:
    file, steps = imported(
        services=[service("db", *mounts)],
        tasks=[task(host) for host in hosts.split()],
        containers=[container("h1-running", *shown)],
    )
    assert "f00d" not in str(file)
    assert not steps


def test_a_malformed_container_is_named() -> None:
    with pytest.raises(InvalidArgumentError, match=r"containers\[0\].Mounts\[0\].Destination"):
        imported(services=[service("db")], containers=[container("t", {"Type": "volume"})])


@pytest.mark.parametrize(
    ("tasks", "host", "said"),
    [
        ("h1:running h1:failed h2:rejected", "h1", []),
        ("h1:running h2:shutdown h3:failed", "h1", ["also run on h2, h3, so its volumes on h1"]),
        ("h1:running h2:running h3:shutdown", "", ["volumes (h1, h2)", "also run on h3"]),
        ("h2:complete", "h2", []),
        ("h2:failed h3:failed", "", ["volumes (h2, h3)"]),
        ("", "", ["db has no task"]),
    ],
)
def test_each_host_that_may_have_a_volume_is_named(tasks: str, host: str, said: list[str]) -> None:
    file, steps = imported(
        services=[service("db", NAMED)],
        tasks=[task(*entry.split(":")) for entry in tasks.split()],
        containers=[container("h1-running")],
    )
    assert constraints(file) == ([f"node.hostname == {host}"] if host else [])
    assert all(words in step for words, step in zip(said, steps, strict=True))


SERVICES = [
    service("plain"),
    service("other"),
    service("shop"),
    service("shop_web", Labels={NAMESPACE_LABEL: "shop"}),
]


@pytest.mark.parametrize(("only", "names"), [("plain", ["plain"]), ("shop", ["web"])])
def test_a_name_means_a_stack_or_else_a_service_outside_stacks(only: str, names: list[str]) -> None:
    file, steps = imported(only, services=SERVICES)
    assert list(file["services"]) == names
    assert any("gets the prefix" in step for step in steps) == (only == "plain")


def test_a_service_of_a_stack_is_not_imported_alone() -> None:
    with pytest.raises(InvalidArgumentError, match="import that with --stack shop"):
        imported("shop_web", services=SERVICES)
