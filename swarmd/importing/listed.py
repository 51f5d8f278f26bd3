"""Checks the fields of a swarm's objects that an import reads without a `Field`."""

import posixpath
from collections.abc import Mapping
from typing import Any

from swarmd.importing.fields import Field

#: For each list of the API, the string fields that all of its objects have.
_REQUIRED = {
    "services": ("ID", "Spec.Name"),
    "networks": ("Id", "Name"),
    "configs": ("Spec.Name",),
    "secrets": ("Spec.Name",),
    "nodes": ("ID",),
    "tasks": ("DesiredState",),
}
_OPTIONAL = ("NodeID", "Description.Hostname")


def check_lists(lists: Mapping[str, object]) -> None:
    """Raise InvalidArgumentError if a field in `_REQUIRED` is missing, or any has a wrong type."""
    for kind, required in _REQUIRED.items():
        for item in Field(lists[kind], "the engine's response", kind).each():
            present_optional = [path for path in _OPTIONAL if item[path]]
            for path in (*required, *present_optional):
                if not isinstance(item[path].value, str):
                    raise item[path].error("must be a string")
            for mapping in (item["Labels"], item["Spec.Labels"], *item["Endpoint.Ports"].each()):
                mapping.entries()  # this raises unless it is a mapping


def used_networks(services: object) -> set[str]:
    """Return the ids or names of the services' networks. Raises InvalidArgumentError."""
    return {
        attachment["Target"].required()
        for service in Field(services, "the engine's response", "services").each()
        for attachment in service["Spec.TaskTemplate.Networks"].each()
        or service["Spec.Networks"].each()
    }


def find_anonymous_volumes(
    spec: Mapping[str, Any], task: Mapping[str, Any], container: Mapping[str, Any]
) -> dict[str, str]:
    """Return the names of a container's writable anonymous volumes, by their mount paths.

    A volume is anonymous if neither the task's spec nor the service's gives its mount a source.
    """
    templates = (spec["TaskTemplate"], task.get("Spec") or {})
    containers = (template.get("ContainerSpec") or {} for template in templates)
    mounts = (mount for given in containers for mount in given.get("Mounts") or ())
    named = {posixpath.normpath(mount["Target"]) for mount in mounts if mount.get("Source")}
    return {
        path: mount["Name"]
        for mount in container.get("Mounts") or ()
        if mount.get("Type") == "volume" and mount.get("RW")
        if (path := posixpath.normpath(mount["Destination"])) not in named
    }
