"""Reads the objects of a swarm through Docker's API.

Commands use these objects when they import a swarm, take one over from Docker, or hand one back to
Docker.
"""

from swarmd.client.http import Client, Json, path
from swarmd.importing.listed import check_lists, used_networks
from swarmd.importing.swarm import LISTS


def read_objects(manager: Client) -> dict[str, list[Json]]:
    """Return each of `LISTS`.  Raises ApiError, UnavailableError or InvalidArgumentError."""
    lists = {kind: manager.list(path(kind)) for kind in LISTS}
    check_lists(lists)
    # Services refer to `host` and `bridge` by ids that the list of networks lacks.
    known = {network[key] for network in lists["networks"] for key in ("Id", "Name")}
    for network_id in sorted(used_networks(lists["services"]) - known):
        lists["networks"].append(manager.get(path("networks", network_id)) | {"Id": network_id})
    return lists
