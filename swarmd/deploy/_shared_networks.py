"""Creates overlay networks that extend the bridge networks which a project shares with others.

This happens at the start of a take-over, before the project's containers of Docker Compose stop.
"""

from functools import partial

from swarmd.client.http import Client, path
from swarmd.client.polling import poll
from swarmd.deploy.planner._steps import AwaitOverlay, CreateOverlay
from swarmd.errors import PreconditionError
from swarmd.lib.printable import one_line

_JOIN_TIMEOUT_S = 60.0


def create_overlay(client: Client, step: CreateOverlay) -> None:
    """Create the overlay, unless another project has done so since the plan."""
    if all(network["Name"] != step.name for network in client.list("/networks")):
        client.post("/networks/create", step.request)


def await_overlay(client: Client, step: AwaitOverlay) -> None:
    """Wait until one of the project's running containers has joined the overlay.

    This proves that the overlay works on the host, which by then also knows which addresses to
    forward.
    """
    polled_members = poll(partial(_list_members, client, step.name), timeout_s=_JOIN_TIMEOUT_S)
    if not any(step.containers & members for members in polled_members):
        raise PreconditionError(
            one_line(
                f"{min(step.containers)} has not joined the overlay {step.name}, so nothing was stopped: see "
                "`swarmd status` for the cause. If that container keeps restarting, stop it"
            )
        )


def _list_members(client: Client, network: str) -> set[str]:
    services = client.get(path("networks", network), {"verbose": "true"}).get("Services") or {}
    return {member["Name"] for member in services.get("", {}).get("Tasks", ())}
