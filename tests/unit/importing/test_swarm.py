"""What the import of a swarm takes from its state, beyond the specs."""

import pytest
import yaml

from swarmd.errors import InvalidArgumentError
from swarmd.importing.output import stack_file
from swarmd.importing.stack import Stack
from swarmd.importing.swarm import LISTS, Lists, import_swarm

PORT = {"TargetPort": 80, "Protocol": "tcp", "PublishMode": "ingress"}
TASK = {
    "ContainerSpec": {"Image": "a", "Mounts": [{"Type": "volume", "Source": "v", "Target": "/v"}]},
    "Placement": {"Constraints": ["node.id!=n2"]},
}
SWARM: Lists = {
    **{kind: [] for kind in LISTS},
    "services": [
        {
            "ID": "s",
            "Spec": {"Name": "db", "TaskTemplate": TASK, "EndpointSpec": {"Ports": [PORT]}},
            "Endpoint": {"Ports": [{**PORT, "PublishedPort": 30007}]},
        }
    ],
    "nodes": [
        {"ID": "n1", "Description": {"Hostname": "one"}, "Spec": {"Labels": {"rack": "a b"}}},
        {"ID": "n2", "Description": {"Hostname": "two"}, "Spec": {}},
    ],
    "tasks": [{"ServiceID": "s", "NodeID": "n1", "DesiredState": "running"}],
}


def test_a_service_keeps_its_host_its_volume_and_its_assigned_port() -> None:
    stack = Stack("files")
    import_swarm(stack, SWARM, "")
    result = yaml.safe_load(stack_file(stack))
    service = result["services"]["db"]
    constraints = service["deploy"]["placement"]["constraints"]
    assert constraints == ["node.hostname != two", "node.hostname == one"]
    assert service["ports"][0]["published"] == 30007
    assert result["volumes"] == {"v": {"name": "v"}}
    assert stack.steps == ["swarmd node update --label-add 'rack=a b' one"]


def test_an_unknown_stack_is_refused() -> None:
    with pytest.raises(InvalidArgumentError, match="no stack shop"):
        import_swarm(Stack("files"), SWARM, "shop")
