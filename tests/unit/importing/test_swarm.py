"""What the import of a swarm takes from its state, beyond the specs."""

import subprocess
from pathlib import Path
from typing import Any

import pytest
import yaml

from swarmd.errors import InvalidArgumentError
from swarmd.importing.output import stack_file
from swarmd.importing.stack import Stack
from swarmd.importing.swarm import LISTS, Lists, import_swarm
from tests.unit.importing.helpers.swarm import SWARM, TASK


def test_a_service_keeps_its_host_its_volume_and_its_assigned_port() -> None:
    stack = Stack("files")
    import_swarm(stack, SWARM, "")
    result = yaml.safe_load(stack_file(stack))
    service = result["services"]["db"]
    constraints = service["deploy"]["placement"]["constraints"]
    assert constraints == ["node.hostname != two", "node.hostname == one"]
    assert service["ports"][0]["published"] == 30007
    assert result["volumes"] == {"v": {"name": "v"}}
    assert stack.steps == ["sh files/node-labels.sh  # again whenever a host has joined"]


def test_the_hosts_that_have_joined_get_their_labels(tmp_path: Path) -> None:
    def node(host: str, state: str, **labels: str) -> dict[str, Any]:
        known = {"Description": {"Hostname": host}, "Status": {"State": state}}
        return {"ID": host + state, "Spec": {"Labels": labels}, **known}

    nodes = [
        node("away", "ready", a="1"),
        node("here", "ready", rack="a b", odd="$HOME'\n"),
        node("here", "down", rack="old"),
    ]
    stack = Stack("files")
    import_swarm(stack, {**SWARM, "nodes": nodes}, "")
    fake = 'swarmd() { [ "$4" != away ] && printf "%s|" "$@"; }\n'
    script = fake.encode() + stack.files["node-labels.sh"]
    ran = subprocess.run(["/bin/sh"], input=script, cwd=tmp_path, capture_output=True, check=False)
    assert ran.stdout == b"node|update|--label-add=rack=a b|--label-add=odd=$HOME'\n|here|"
    assert ran.returncode == 1


def test_a_printed_stack_has_the_labels_among_its_steps() -> None:
    stack = Stack("files", has_folder=False)
    import_swarm(stack, SWARM, "")
    assert stack.steps == ["swarmd node update '--label-add=rack=a b' one"]
    assert not stack.files


def test_an_unknown_stack_is_refused() -> None:
    with pytest.raises(InvalidArgumentError, match="no stack shop"):
        import_swarm(Stack("files"), SWARM, "shop")


def steps_for_foreign_objects(labels: dict[str, str]) -> list[str]:
    def service(stack: str, task: Any) -> dict[str, Any]:
        own = {"com.docker.stack.namespace": stack}
        return {"ID": stack, "Spec": {"Name": f"{stack}_s", "Labels": own, "TaskTemplate": task}}

    container = {"Image": "a", "Configs": [{"ConfigName": "page", "File": {"Name": "p"}}]}
    task = {"ContainerSpec": container, "Networks": [{"Target": "n"}]}
    network = {"Id": "n", "Name": "back", "Driver": "overlay", "Labels": labels}
    lists: Lists = {
        **{kind: [] for kind in LISTS},
        "services": [service("a", TASK), service("b", task)],
        "networks": [{**network, "Internal": True, "Options": {"encrypted": ""}}],
        "configs": [{"Spec": {"Name": "page", "Data": "YQ==", "Labels": labels}}],
    }
    stack = Stack("files", directory="out")
    import_swarm(stack, lists, "b")
    return list(dict.fromkeys(stack.steps))


def test_steps_create_shared_objects_as_they_were() -> None:
    assert steps_for_foreign_objects({}) == [
        "swarmd network create -d overlay --internal --opt=encrypted= back",
        "swarmd config create page out/files/config-page",
    ]


def test_another_stack_creates_its_own_objects() -> None:
    steps = steps_for_foreign_objects({"com.docker.stack.namespace": "a"})
    assert steps == ["Import and deploy the stack a first."]


@pytest.mark.parametrize(("more", "kept"), [([], []), (["A=1=", "B="], ["A=1=", 'B={{""}}'])])
def test_a_variable_without_a_value_does_not_read_the_shell(
    more: list[str], kept: list[str]
) -> None:
    task = {"ContainerSpec": {"Image": "a", "Env": ["TOKEN", *more]}}
    services = [{"ID": "s", "Spec": {"Name": "db", "TaskTemplate": task}}]
    stack = Stack("files")
    import_swarm(stack, {**SWARM, "services": services}, "")
    text = stack_file(stack)
    assert yaml.safe_load(text)["services"]["db"].get("environment", []) == kept
    assert "because it has no value" in text


def test_a_port_keeps_its_addresses_with_its_assigned_number() -> None:
    (service,) = SWARM["services"]
    spec = {**service["Spec"], "Labels": {"swarmd.publish-on": "127.0.0.1::80,[::1]::80"}}
    stack = Stack("files")
    import_swarm(stack, {**SWARM, "services": [{**service, "Spec": spec}]}, "")
    text = stack_file(stack)
    ports = yaml.safe_load(text)["services"]["db"]["ports"]
    found = [(port["host_ip"], port["published"]) for port in ports]
    assert found == [("127.0.0.1", 30007), ("::1", 30007)]
    assert "publish-on" not in text
