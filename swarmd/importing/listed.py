"""Checks the fields of a swarm's objects that an import reads without a `Field`."""

from collections.abc import Mapping

from swarmd.importing.fields import Field

#: API list → the strings that each of its objects has.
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
    """Raise InvalidArgumentError if such a field is missing or has the wrong type."""
    for kind, required in _REQUIRED.items():
        for one in Field(lists[kind], "the engine's response", kind).each():
            for path in (*required, *filter(one.__getitem__, _OPTIONAL)):
                if not isinstance(one[path].value, str):
                    raise one[path].error("must be a string")
            for mapping in (one["Labels"], one["Spec.Labels"], *one["Endpoint.Ports"].each()):
                mapping.entries()


def used_networks(services: object) -> set[str]:
    """The ids or names of the services' networks.  Raises InvalidArgumentError."""
    return {
        attachment["Target"].required()
        for one in Field(services, "the engine's response", "services").each()
        for attachment in one["Spec.TaskTemplate.Networks"].each() or one["Spec.Networks"].each()
    }
