"""Checks that a caller's role may use a route, and hides what that role may not see.

The table in `api.routes` names the role that each route needs.
"""

from swarmd.api.access.redaction import redacted
from swarmd.api.message import Request, Response
from swarmd.api.routes import BY_NAME, Scope
from swarmd.errors import NotPermittedError
from swarmd.model.user import UserRole

#: The answers of these routes describe the host, and containers that are not the swarm's.  So they
#: are redacted even for a caller who may see specs.
_HOST_ROUTES = frozenset({"info", "events", "container_list", "container_inspect"})


def check_role(name: str, request: Request) -> None:
    """Raise NotPermittedError unless the caller may use the route.

    `name` is empty for a route that the table does not list.
    """
    caller = request.caller
    if caller is None or caller.rights.is_root:
        return
    route = BY_NAME.get(name)
    rights = caller.rights
    needed = route.role if route else UserRole.ADMINISTER
    if not rights.role.includes(needed):
        raise NotPermittedError(
            f"{request.method} {request.path} needs the role {needed.value}, and {caller.name} has "
            f"the role {rights.role.value}"
        )
    if route and route.scope is Scope.SWARM and rights.stacks:
        raise NotPermittedError(
            f"{request.method} {request.path} concerns the whole swarm, and {caller.name} is "
            f"limited to {', '.join(rights.stacks)}"
        )


async def shown(name: str, request: Request, response: Response) -> Response:
    """The response without what the caller's role may not see."""
    rights = request.rights
    if rights.is_root or (rights.sees_specs and name not in _HOST_ROUTES):
        return response
    return await redacted(name, response, with_labels=rights.role is not UserRole.READ)
