"""The helpers of `test_swarm` that other tests use too."""

from swarmd.importing.swarm import LISTS, Lists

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
    "tasks": [{"ID": "t", "ServiceID": "s", "NodeID": "n1", "DesiredState": "running"}],
    "containers": [{"Labels": {"com.docker.swarm.task.id": "t"}}],
}
