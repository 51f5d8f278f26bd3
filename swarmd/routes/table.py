"""The swarm's routes as they follow from the committed state.  A fault concerns only its own route.

A route whose password or rule cannot be read is closed: it answers 503.  A host whose own
certificate cannot be used gets one from the swarm's CA.
"""

import contextlib
from collections.abc import Iterator, Mapping

import msgspec

from swarmd.errors import InvalidArgumentError
from swarmd.model import routes, settings
from swarmd.model.autoscale import policy_of
from swarmd.model.ids import NodeID
from swarmd.model.names import NAMESPACE_LABEL
from swarmd.model.routes import host_matches, option, routes_of
from swarmd.model.service import Service
from swarmd.model.spec import ServiceSpec
from swarmd.ports import Crypto
from swarmd.ports.crypto import SiteFacts
from swarmd.ports.proxy import ProxyRoute
from swarmd.routes.secrets import secret_text, users_in
from swarmd.store.view import View


class OwnCertificate(msgspec.Struct, frozen=True):
    """A certificate that a user has put into secrets."""

    secrets: str
    facts: SiteFacts


class Entry(msgspec.Struct, frozen=True, kw_only=True):
    """One route of one service."""

    service: str
    stack: str
    route: ProxyRoute
    #: False if an older service has its host or address
    is_served: bool = True
    problem: str = ""


class Routes(msgspec.Struct, frozen=True):
    """All routes, and the users' certificates by host."""

    entries: tuple[Entry, ...]
    certificates: Mapping[str, OwnCertificate]


def all_routes(view: View, crypto: Crypto) -> Routes:
    """The routes of all services, those of the oldest service first."""
    entries: list[Entry] = []
    certificates: dict[str, OwnCertificate] = {}
    stacks: dict[str, str] = {}
    owners: dict[str, str] = {}
    routed = (service for service in view.services().values() if routes_of(view.spec(service)))
    for service in sorted(routed, key=lambda one: (one.meta.created_at, one.id)):
        for entry, certificate in _of_service(view, crypto, service):
            host, address = entry.route.host, entry.route.key[1]
            # Writes refuse both, but a restore of a stack or an old label can bring them.
            if (
                stacks.setdefault(host, entry.stack) != entry.stack
                or owners.setdefault(address, service.name) != service.name
            ):
                problem = "another service had this host first: remove one of the routes"
                entries.append(msgspec.structs.replace(entry, is_served=False, problem=problem))
                continue
            entries.append(entry)
            if certificate is not None:
                certificates[host] = certificates.get(host, certificate)
    return Routes(tuple(entries), certificates)


def _of_service(
    view: View, crypto: Crypto, service: Service
) -> Iterator[tuple[Entry, OwnCertificate | None]]:
    spec = view.spec(service)
    stack, problem, certificate = spec.labels.get(NAMESPACE_LABEL, ""), "", None
    try:
        certificate = _certificate(view, crypto, spec, stack)
    except InvalidArgumentError as error:
        problem = f"its certificate is not used: {error}"
    try:
        common = _options(view, crypto, service, stack)
    except InvalidArgumentError as error:
        common = ProxyRoute(service_id=service.id, host="", port=0, is_closed=True)
        problem = f"it is closed: {error}"
    for host, path, port in routes_of(spec):
        route = msgspec.structs.replace(common, host=host, path=path, port=port)
        entry = Entry(service=service.name, stack=stack, route=route, problem=problem)
        if certificate and not any(host_matches(name, host) for name in certificate.facts.names):
            other = f"the certificate in {certificate.secrets} is not for {host}: add that name"
            yield msgspec.structs.replace(entry, problem=problem or other), None
        else:
            yield entry, certificate


def _certificate(
    view: View, crypto: Crypto, spec: ServiceSpec, stack: str
) -> OwnCertificate | None:
    if not (names := option(spec.labels, routes.CERTIFICATE)):
        return None
    text = "\n".join(secret_text(view, crypto, stack, name) for name in names)
    return OwnCertificate(",".join(names), crypto.site_facts(text))


def _options(view: View, crypto: Crypto, service: Service, stack: str) -> ProxyRoute:
    """What the service's routes have in common.  Raises InvalidArgumentError."""
    spec = view.spec(service)
    labels, policy, auth = spec.labels, policy_of(spec), option(spec.labels, routes.AUTH)
    return ProxyRoute(
        service_id=service.id,
        host="",
        port=0,
        strips_path=bool(option(labels, routes.STRIP_PATH)),
        redirects=option(labels, routes.HTTP) == "redirect",
        is_h2c=option(labels, routes.PROTOCOL) == "h2c",
        waits=policy is not None and policy.wakes,
        cookie=option(labels, routes.COOKIE) or "",
        users=users_in(secret_text(view, crypto, stack, auth), auth) if auth else (),
        allowed=option(labels, routes.ALLOW) or (),
        timeout_s=option(labels, routes.TIMEOUT),
        max_body_bytes=option(labels, routes.MAX_BODY) or 0,
    )


def trusted_proxies(view: View) -> tuple[str, ...]:
    """The networks whose forwarded headers are believed."""
    with contextlib.suppress(InvalidArgumentError):
        return (
            option(view.cluster.spec.labels if view.cluster else {}, routes.TRUSTED_PROXIES) or ()
        )
    return ()


def proxy_nodes(view: View) -> frozenset[NodeID]:
    """The nodes that answer routes, and so get their keys."""
    said = {i: settings.value(node.spec.labels, routes.PROXY) for i, node in view.nodes().items()}
    wanted = True if any(said.values()) else None
    return frozenset(node_id for node_id, value in said.items() if value is wanted)
