"""Checks that the labels for redirects and canaries fit a service's routes."""

from swarmd.errors import InvalidArgumentError
from swarmd.model.routing.routes import (
    CANARY_HEADER,
    CANARY_PREVIEW,
    CANARY_VERDICT,
    REDIRECT_FROM,
    ROUTE,
    claimed_routes,
    option,
    routes_of,
)
from swarmd.model.spec import ServiceSpec


def check_redirects(spec: ServiceSpec) -> None:
    """Raise InvalidArgumentError if a redirect would lead nowhere, or hide a route."""
    if not (sources := option(spec.labels, REDIRECT_FROM)):
        return
    if not any(route.redirect_to for route in routes_of(spec)):
        raise InvalidArgumentError(
            f"label {REDIRECT_FROM} needs a host to lead to: add one without * to {ROUTE}, or omit it"
        )
    if any(route.host in sources and not route.redirect_to for route in routes_of(spec)):
        raise InvalidArgumentError(
            f"label {REDIRECT_FROM}: the service has a route for that host: remove one of the two"
        )


def check_canary_options(spec: ServiceSpec, share_label: str) -> None:
    """Raise InvalidArgumentError if an option for canaries could have no effect."""
    labels = spec.labels
    for label in filter(labels.get, (CANARY_HEADER, CANARY_PREVIEW, CANARY_VERDICT)):
        if not labels.get(share_label):
            raise InvalidArgumentError(f"label {label} needs {share_label}: add it, or omit both")
        # A preview needs `ROUTE`.  The other options also work with routes from Traefik's labels.
        has_route = labels.get(ROUTE) if label == CANARY_PREVIEW else claimed_routes(spec)
        if not has_route:
            raise InvalidArgumentError(f"label {label} needs a route: add {ROUTE}, or omit it")
    addresses = [route.address for route in routes_of(spec)]
    if len(set(addresses)) < len(addresses):
        raise InvalidArgumentError(
            f"label {CANARY_PREVIEW}: the service has a route for that host: choose another"
        )
    if labels.get(CANARY_VERDICT) and labels.get(share_label) == "100%":
        raise InvalidArgumentError(
            f"label {CANARY_VERDICT}: at 100% the old tasks get no requests to compare with. "
            "Choose a lower share, or promote the canary"
        )
