"""Finds the images of a taken-over project again after `down`.

An image in no registry is copied between nodes by its id, without its tag.  Once its service is
removed, only the stack's revisions know which id the tag stood for.
"""

import functools
import itertools
from collections.abc import Callable
from typing import cast

from swarmd import compose
from swarmd.client.http import ApiError, Client, path
from swarmd.compose import api
from swarmd.compose.convert import IMAGE_LABEL
from swarmd.compose.project.data import Swarm
from swarmd.compose.relations import name_in
from swarmd.deploy import answers
from swarmd.model.project import TAKEN_FROM_LABEL


def fetch_former_specs(
    client: Client,
    stack: str,
    loaded: compose.Loaded,
    swarm: Swarm,
    is_published: Callable[[str], object],
) -> dict[str, api.ServiceSpec]:
    """Fetch the last specs of removed services whose taken-over image is in no registry."""
    services = loaded.model["services"]
    tags = {name_in(stack, name): service.get("image", "") for name, service in services.items()}
    missing = tags.keys() - swarm.services.keys()
    if not (missing and swarm.has_safeguards()):
        return {}
    return {
        name: spec
        for name, spec in fetch_last_specs(client, stack, missing).items()
        if TAKEN_FROM_LABEL in spec["Labels"] and spec["Labels"].get(IMAGE_LABEL) == tags[name]
        if spec["TaskTemplate"]["ContainerSpec"]["Image"].startswith("sha256:")
        if not is_published(tags[name])
    }


def fetch_last_specs(client: Client, stack: str, names: set[str]) -> dict[str, api.ServiceSpec]:
    """Fetch the last spec of each of these services from the stack's revisions."""
    target = path("swarmd", "stacks", stack, "revisions")
    try:
        revisions = cast("list[answers.Revision]", client.list(target))
    except ApiError as error:
        if not error.is_not_found:
            raise
        return {}

    @functools.cache
    def fetch_objects(number: int) -> list[answers.Member]:
        return cast("answers.Revision", client.get(f"{target}/{number}", {"specs": "1"}))["Objects"]

    before_removal = {
        changed["Name"]: before["Number"]
        for before, revision in itertools.pairwise(revisions)
        for changed in revision["Changed"]
        if changed["Kind"] == "service" and changed["Name"] in names and not changed["ID"]
    }
    return {
        name: member["Spec"]
        for name, number in before_removal.items()
        for member in fetch_objects(number)
        if member["Name"] == name and "Spec" in member
    }
