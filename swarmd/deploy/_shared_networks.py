"""Extends the bridges that a project shares with others, before Compose's containers stop."""

from functools import partial

from swarmd.client.http import Client, path
from swarmd.client.polling import poll
from swarmd.compose.project.shared_networks import SharedNetworks
from swarmd.errors import PreconditionError
from swarmd.lib.printable import one_line

_JOIN_TIMEOUT_S = 60.0


def create_extensions(client: Client, shared: SharedNetworks) -> None:
    """Create the overlays that are missing.  They belong to no stack, and outlast this one."""
    for name, _, body in shared.extensions.values():
        if body and all(network["Name"] != name for network in client.list("/networks")):
            client.post("/networks/create", body)


def extend_bridges(client: Client, shared: SharedNetworks) -> None:
    """Create the overlays, and wait until the project's running containers are in them.

    That shows that they work on this host, which then also knows the addresses to forward.
    """
    assert shared.origin is not None
    create_extensions(client, shared)
    containers = shared.origin.installation.containers
    for name, bridge, _ in shared.extensions.values():
        wanted = {c.name for c in containers if c.is_running and bridge.name in c.endpoints}
        answers = poll(partial(_list_members, client, name), timeout_s=_JOIN_TIMEOUT_S)
        if wanted and not any(wanted & members for members in answers):
            raise PreconditionError(
                one_line(
                    f"{min(wanted)} has not joined the overlay {name}, so nothing was stopped: see "
                    "`swarmd status` for the cause. If that container keeps restarting, stop it"
                )
            )


def _list_members(client: Client, network: str) -> set[str]:
    services = client.get(path("networks", network), {"verbose": "true"}).get("Services") or {}
    return {member["Name"] for member in services.get("", {}).get("Tasks", ())}
