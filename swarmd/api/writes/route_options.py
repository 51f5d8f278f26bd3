"""Refuses options of HTTP routes that could have no effect, or that a node is too old for."""

from collections.abc import Mapping

from swarmd.api.writes.levels import check_level, check_nodes
from swarmd.errors import InvalidArgumentError
from swarmd.model import settings
from swarmd.model.features import ROUTE_OPTIONS_LEVEL
from swarmd.model.routing import routes
from swarmd.store.view import View

#: Maps a label to the label without which it has no effect.
_NEEDS = {
    routes.FORWARD_AUTH_HEADERS: routes.FORWARD_AUTH,
    routes.PROXY_PROTOCOL: routes.TRUSTED_PROXIES,
}
#: All nodes must know these labels. An older node would refuse the route's requests, or not
#: understand its balancer.
_FOR_ALL_NODES = (
    routes.FORWARD_AUTH,
    routes.RATE,
    routes.REDIRECT_FROM,
    routes.RESPONSE_HEADER,
    routes.PROXY_PROTOCOL,
    routes.MAX_HEADER_SIZE,
)


def check_route_options(view: View, old: Mapping[str, str], new: Mapping[str, str]) -> None:
    """Raise SwarmError if the new labels of a service or the swarm set an unusable option."""
    for label, needed in _NEEDS.items():
        if settings.value(new, label) and not new.get(needed):
            raise InvalidArgumentError(f"label {label} needs {needed}: add it, or omit both")
    for option in sorted(_list_options(new) - _list_options(old)):
        check_level(view, ROUTE_OPTIONS_LEVEL, f"the label {option}")
        check_nodes(view, ROUTE_OPTIONS_LEVEL, f"the label {option}")


def _list_options(labels: Mapping[str, str]) -> set[str]:
    options = {label for label in _FOR_ALL_NODES if labels.get(label) not in (None, "", "no")}
    if labels.get(routes.PROTOCOL) == "https":
        options.add(f"{routes.PROTOCOL}=https")
    return options
