"""The helpers of `test_charts` that other tests use too."""

import json
from typing import Any

import yaml

from swarmd.importing.output import stack_file
from swarmd.importing.sources import import_files
from swarmd.importing.stack import Stack


def manifest(kind: str, name: str = "a", **rest: object) -> dict[str, Any]:
    return {"kind": kind, "metadata": {"name": name}, **rest}


def app(name: str = "a", container: Any = None, **spec: object) -> dict[str, Any]:
    spec["containers"] = [{"name": "c", "image": "busybox", **(container or {})}]
    template = {"metadata": {"labels": {"app": name}}, "spec": spec}
    return manifest("Deployment", name, spec={"replicas": 3, "template": template})


def service(name: str, port: int, target: int, **spec: object) -> dict[str, Any]:
    ports = [{"port": port, "targetPort": target}]
    return manifest("Service", name, spec={"selector": {"app": "a"}, "ports": ports, **spec})


def imported(*documents: object) -> tuple[Any, Stack]:
    stack = Stack("files")
    import_files(stack, [("in", d if isinstance(d, str) else json.dumps(d)) for d in documents])
    return yaml.safe_load(stack_file(stack))["services"], stack
