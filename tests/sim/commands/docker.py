"""The requests of the `docker` command, which knows nothing of swarmd.

It sends each service alone, in no fixed order, and with only the labels of its file.
"""

import json
from collections.abc import Callable, Iterable
from pathlib import Path

from swarmd.client.http import Client, filters
from swarmd.errors import SwarmError
from tests.unit.cli.conftest import Ran

_NAMESPACE = "com.docker.stack.namespace"
_HOST = "unix:///simulated"


def _convert_mount(stack: str, text: str, declared: dict) -> dict:
    source, _, rest = text.partition(":")
    target, _, mode = rest.partition(":")
    if not target:
        return {"Type": "volume", "Target": source}
    mount = {"Type": "bind", "Source": source, "Target": target, "ReadOnly": mode == "ro"}
    if source.startswith("/"):
        return mount
    volume = declared[source]
    if volume.get("external"):
        return mount | {"Type": "volume", "Source": volume.get("name", source)}
    name = volume.get("name", f"{stack}_{source}")
    return mount | {
        "Type": "volume",
        "Source": name,
        "VolumeOptions": {"Labels": {_NAMESPACE: stack}},
    }


def _convert_port(text: str) -> dict:
    """The command drops the address."""
    *_, published, target = text.split(":")
    return {"PublishedPort": int(published), "TargetPort": int(target)}


def _convert(stack: str, name: str, project: dict) -> dict:
    service = project["services"][name]
    deploy = service.get("deploy", {})
    container = {
        "Image": service["image"],
        "Labels": {_NAMESPACE: stack},
        "Env": [f"{key}={text}" for key, text in service.get("environment", {}).items()],
        "Mounts": [
            _convert_mount(stack, text, project.get("volumes", {}))
            for text in service.get("volumes", ())
        ],
    }
    mode = {"Replicated": {"Replicas": deploy.get("replicas", 1)}}
    spec = {
        "Name": f"{stack}_{name}",
        "Labels": deploy.get("labels", {})
        | {_NAMESPACE: stack, "com.docker.stack.image": service["image"]},
        "TaskTemplate": {
            "ContainerSpec": container,
            "Placement": {"Constraints": deploy.get("placement", {}).get("constraints", [])},
        },
        "Mode": {"Global": {}} if deploy.get("mode") == "global" else mode,
    }
    if order := deploy.get("update_config", {}).get("order"):
        spec["UpdateConfig"] = {"Parallelism": 1, "Order": order}
    if ports := service.get("ports"):
        spec["EndpointSpec"] = {"Ports": list(map(_convert_port, ports))}
    return spec


def _list_services(client: Client, stack: str) -> dict[str, dict]:
    listed = client.list("/services", filters({"label": [f"{_NAMESPACE}={stack}"]}))
    return {service["Spec"]["Name"]: service for service in listed}


def send(spec: dict) -> list[str]:
    """Create a service or replace its spec, and return the warnings.  Raises SwarmError."""
    client = Client(_HOST)
    if (old := client.find(f"/services/{spec['Name']}")) is None:
        return client.post("/services/create", spec)["Warnings"] or []
    spec["TaskTemplate"]["ForceUpdate"] = old["Spec"]["TaskTemplate"].get("ForceUpdate", 0)
    query = {"version": str(old["Version"]["Index"])}
    return client.post(f"/services/{old['ID']}/update", spec, query)["Warnings"] or []


def read_specs(stack: str, order: Callable[[Iterable[str]], list[str]] = sorted) -> list[dict]:
    """The services of `compose.yaml`."""
    project = json.loads(Path("compose.yaml").read_text())
    return [_convert(stack, name, project) for name in order(project["services"])]


def deploy(
    stack: str, order: Callable[[Iterable[str]], list[str]] = sorted, *, prunes: bool = True
) -> Ran:
    """`docker stack deploy -c compose.yaml`, usually with `--prune`."""
    client = Client(_HOST)
    specs = read_specs(stack, order)
    warnings = []
    try:
        for name, service in _list_services(client, stack).items():
            if prunes and all(spec["Name"] != name for spec in specs):
                client.delete(f"/services/{service['ID']}")
        for spec in specs:
            warnings += send(spec)
    except SwarmError as error:
        return Ran(1, "", "\n".join([*warnings, str(error)]))
    return Ran(0, "", "\n".join(warnings))


def create_job(name: str, image: str, source: str) -> str:
    """`docker service create --mode replicated-job`, with a read-only mount.  Returns its id."""
    kind = "bind" if source.startswith("/") else "volume"
    mount = {"Type": kind, "Source": source, "Target": "/input", "ReadOnly": True}
    spec = {
        "Name": name,
        "TaskTemplate": {"ContainerSpec": {"Image": image, "Mounts": [mount]}},
        "Mode": {"ReplicatedJob": {"MaxConcurrent": 1, "TotalCompletions": 1}},
    }
    return Client(_HOST).post("/services/create", spec)["ID"]


def remove_service(service_id: str) -> None:
    Client(_HOST).delete(f"/services/{service_id}")


def remove(stack: str) -> None:
    """`docker stack rm`."""
    for service in _list_services(Client(_HOST), stack).values():
        remove_service(service["ID"])


def reverse(names: Iterable[str]) -> list[str]:
    return sorted(names, reverse=True)
