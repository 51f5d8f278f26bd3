"""Refuses options of HTTP routes that could have no effect."""

from collections.abc import Mapping

from swarmd.errors import InvalidArgumentError
from swarmd.model import settings
from swarmd.model.routing import routes

#: Maps a label to the label without which it has no effect.
_NEEDS = {
    routes.FORWARD_AUTH_HEADERS: routes.FORWARD_AUTH,
    routes.PROXY_PROTOCOL: routes.TRUSTED_PROXIES,
}


def check_route_options(labels: Mapping[str, str]) -> None:
    """Raise SwarmError if the labels of a service or the swarm set an unusable option."""
    for label, needed in _NEEDS.items():
        if settings.value(labels, label) and not labels.get(needed):
            raise InvalidArgumentError(f"label {label} needs {needed}: add it, or omit both")
