"""Builds the temporary service of `swarmd run` from a deployed service instead of local files.

This is needed for a project that the swarm deploys from a git branch, and for an app that was
installed from a template: their Compose files are not on this machine.
"""

import json
from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Any

from swarmd import compose
from swarmd.cli.commands.daily.one_off import derive_spec
from swarmd.cli.commands.daily.overrides import add_overrides, is_local_mount
from swarmd.cli.commands.daily.target import Target
from swarmd.client.files import payload_data
from swarmd.client.http import Client, Json, path
from swarmd.errors import InvalidArgumentError, PreconditionError
from swarmd.model.storage.volumes import Spec

#: Flags that need the project's files.
_FILE_FLAGS = ("build", "pull", "remove_orphans")


def derive_from_deployed(
    target: Target, name: str, args: Sequence[str], flags: Mapping[str, Any], source: str
) -> Json:
    """Return the one-off service's spec, derived from the deployed service.

    `source` says where the project comes from, for error messages.  Raises SwarmError.
    """
    reason = f"{target.project.name} {source}, so `run` takes the deployed service"
    if flag := next(filter(flags.get, _FILE_FLAGS), ""):
        raise InvalidArgumentError(f"{reason}: leave out --{flag.replace('_', '-')}")
    if any(is_local_mount(target.project, mount) for mount in flags["volume"]):
        raise InvalidArgumentError(f"{reason}, and sends no files: pass them on standard input")
    if (service := target.find(args[0])) is None:
        raise PreconditionError(
            f"{reason}, and {args[0]} is not deployed: deploy it, with 0 replicas if it is a tool"
        )
    spec = service["Spec"]
    container = spec["TaskTemplate"]["ContainerSpec"]
    container["Image"] = fetch_running_image(target.client, spec["Name"])
    if flags["publish"] or flags["volume"]:
        spec_from_flags = _convert_flags(target, args[0], flags)
        mounts = spec_from_flags["TaskTemplate"]["ContainerSpec"].get("Mounts", ())
        by_target = {mount["Target"]: mount for mount in (*container.get("Mounts", ()), *mounts)}
        container["Mounts"] = list(by_target.values())
        if flags["publish"]:
            spec["EndpointSpec"] = spec_from_flags["EndpointSpec"]
    container.setdefault("Labels", {})
    return derive_spec(spec, name, args, flags)


def fetch_running_image(client: Client, service: str) -> str:
    """Return a service's image, with its digest if that is known, since the tag may have moved."""
    current = client.get(path("swarmd", "services", service, "versions"))["Current"]
    image = current["Image"]
    digest = current["Digest"]
    return str(image if "@" in image or not digest else f"{image}@{digest}")


def _convert_flags(target: Target, service: str, flags: Mapping[str, Any]) -> Spec:
    """Return the spec of a service that has only the ports and mounts of the flags."""
    texts = {"run": json.dumps({"services": {service: {"image": "unused"}}})}
    project = add_overrides(replace(target.project, texts=texts), service, flags, ())
    specs = compose.specs(project.load()[0], project.name, read_data=payload_data)
    (spec,) = specs.services.values()
    return spec
