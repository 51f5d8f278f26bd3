"""Finds the route through which the proxy reaches the service that a forward auth names."""

import re
from collections.abc import Mapping, Sequence

from swarmd.errors import InvalidArgumentError
from swarmd.model import settings
from swarmd.model.names import NAMESPACE_LABEL
from swarmd.model.routing import routes
from swarmd.model.routing.auth_callbacks import admits_stack
from swarmd.model.scheduling.autoscale import policy_of
from swarmd.model.service import Service
from swarmd.model.spec import ServiceSpec
from swarmd.ports.proxy import ForwardAuth, ProxyRoute, RouteKey
from swarmd.store.view import View


def find_auth_route(
    view: View, guarded: Service, auth: ForwardAuth, served: Mapping[str, Sequence[ProxyRoute]]
) -> RouteKey:
    """Return the key of the route that leads to the auth service of a route of `guarded`.

    `served` holds the routes by service id.  Raises InvalidArgumentError.
    """
    service = _find_service(view, view.spec(guarded).labels.get(NAMESPACE_LABEL, ""), auth.service)
    _check_port(view.spec(service), auth.port)
    if _is_off(view, service) and not _is_off(view, guarded):
        raise InvalidArgumentError(_describe_off(view, service))
    for route in served.get(service.id, ()):
        is_usable = not (route.is_closed or route.is_preview or route.redirect_to)
        if is_usable and route.port == auth.port:
            return route.key
    raise InvalidArgumentError(
        f"the route of its auth service {service.name} is closed or not served: mend that first"
    )


def describe_auth_problem(view: View, spec: ServiceSpec) -> str:
    """Return why the service's forward auth would close its routes now, or "" if it would not."""
    if not (address := settings.value(spec.labels, routes.FORWARD_AUTH)):
        return ""
    try:
        service = _find_service(view, spec.labels.get(NAMESPACE_LABEL, ""), address.service)
        _check_port(spec if service.name == spec.name else view.spec(service), address.port)
    except InvalidArgumentError as error:
        return str(error)
    return ""


def _is_off(view: View, service: Service) -> bool:
    """Return whether the service is meant to have no task, and no request would start one."""
    policy = policy_of(view.spec(service))
    is_at_zero = view.scaled_spec(service).slots == 0
    return service.is_stopped or (is_at_zero and not (policy and policy.wakes))


def _describe_off(view: View, service: Service) -> str:
    if service.is_stopped:
        return f"its auth service {service.name} is stopped: start it"
    command = f"scale {service.name}=1"
    if policy_of(view.spec(service)):
        command = f"update --min 1 {service.name}"
    return f"its auth service {service.name} has 0 replicas: run `swarmd service {command}`"


def _check_port(spec: ServiceSpec, port: int) -> None:
    """Raise InvalidArgumentError unless the auth service has a route to this port.

    Only a route brings tasks into the proxy's network, and opens their port there.
    """
    ports = {route.port for route in routes.routes_of(spec)}
    if port in ports:
        return
    # No CA is asked for a certificate below .localhost.  A host can belong to only one stack, so
    # the suggested host contains the service's name.
    host = f"{re.sub('[^a-z0-9]+', '.', spec.name.lower())}.localhost"
    if ports:
        # Suggest no allow-list here, because it would also lock the service's login page.
        remedy = f"name its port {min(ports)} instead, or add a route to those that it has"
    elif NAMESPACE_LABEL in spec.labels:
        labels = f"`{routes.ROUTE}: {host}:{port}` and `{routes.ALLOW}: 127.0.0.1`"
        remedy = f"add {labels} to the deploy.labels of {spec.name}"
    else:
        flags = f"--route {host}:{port} --route-allow 127.0.0.1"
        remedy = f"run `swarmd service update {flags} {spec.name}`"
    note = "" if ports else ". That replaces its tasks, and admits no client from outside"
    raise InvalidArgumentError(
        f"its auth service {spec.name} has no open route to port {port}, so the proxy "
        f"cannot reach it: {remedy}{note}"
    )


def _find_service(view: View, stack: str, name: str) -> Service:
    """Return the auth service that `name` means in `stack`.

    Raises InvalidArgumentError.  An auth request bypasses the rules of the auth service's routes,
    so a service of another stack must consent with a label.
    """
    in_stack = view.service_named(f"{stack}_{name}") if stack else None
    if in_stack and view.spec(in_stack).labels.get(NAMESPACE_LABEL) == stack:
        return in_stack
    if service := view.service_named(name):
        spec = view.spec(service)
        if spec.labels.get(NAMESPACE_LABEL, "") == stack or admits_stack(spec, stack):
            return service
    # A missing and a forbidden service get the same message, because the reader may not be allowed
    # to see the services of other stacks.
    raise InvalidArgumentError(
        f"its auth service {name} does not exist in its stack: create it, or write the full name "
        f"of one that has the label {routes.FORWARD_AUTH_FOR}={stack or '*'}"
    )
