"""The headers with which a deployment sends a registry's login along with a service.  Pure."""

from collections.abc import Callable

from swarmd.compose import api
from swarmd.model.deployment.rollout import PULL_POLICY, PullPolicy

#: Takes an image, and returns the headers with the login for its registry.
Logins = Callable[[str], dict[str, str]]
#: The headers with an empty login: `{}` in Base64.
NO_LOGIN = {"X-Registry-Auth": "e30="}


def select_login(logins: Logins | None, spec: api.ServiceSpec) -> dict[str, str]:
    """Return the headers with the login to store with a project's service, unless it never pulls."""
    if logins is None or spec["Labels"].get(PULL_POLICY) == PullPolicy.NEVER:
        return {}
    return logins(spec["TaskTemplate"]["ContainerSpec"]["Image"])
