"""Translates Kubernetes Ingress objects to routes.

Each Ingress has its own annotations, but all routes of a service share their options. If an access
restriction would be lost, the service's routes are closed: they require passwords from a secret
that does not exist.

The input is read through `Field` objects.  Their methods `.kept()`, `.to()` and `.left_out()`
convert nothing: they record in the import's report what became of the field (see `fields`).  A
*step* is an instruction to the user, printed at the top of the stack file.  `inert` makes text from
the input safe to paste into a shell.
"""

import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field

from swarmd.importing.fields import Field
from swarmd.importing.ingress_options import Options, certificate, options_of
from swarmd.importing.manifests import Neighbours, Pod, Pods, identity
from swarmd.importing.stack import Stack, inert
from swarmd.lib.sites import BEGINS, ENDS, beginning_with, is_host, is_path, stem
from swarmd.model.routing import routes

#: The value of the auth label on closed routes. No secret has this name.
_CLOSING_AUTH = "closed-by-import"
#: All paths of a service must agree on these labels. A wrong value would let other clients in, or
#: send them to another page.
_STRICT_LABELS = (routes.AUTH, routes.ALLOW, routes.STRIP_PATH, routes.PROTOCOL)
#: The rewrites that strip a prefix. The key is the end of the Ingress path and its
#: `rewrite-target`. The value is the end of the route's pattern.
_STRIPPING_REWRITES = {("(/|$)(.*)", "/$2"): "", ("/(.*)", "/$1"): "", ("/?(.*)", "/$1"): BEGINS}


class _NoRouteError(Exception):
    """A path gets no route.  The text says why."""


@dataclass
class _WorkloadRoutes:
    """The routes of one workload."""

    pod: Pod
    #: The container port for each host and path.
    ports: dict[str, int] = field(default_factory=dict)
    #: The values of the route labels. An empty value stands for the default.
    labels: dict[str, str] = field(default_factory=dict)
    closed_because: str = ""


class Ingresses:
    """The routes of all namespaces, because they share the hosts."""

    def __init__(self, stack: Stack) -> None:
        self._stack = stack
        self._routes_by_service: dict[str, _WorkloadRoutes] = {}
        #: The hosts with a restricted path that got no route, each with the reason. Their other
        #: routes would receive that path's requests without the restriction.
        self._unsafe_hosts: dict[str, str] = {}

    def add(self, ingress: Field, neighbours: Neighbours, pods: Pods) -> None:
        """Translate one Ingress."""
        name = inert(identity(ingress).name)
        spec = ingress["spec"]
        manual_step = f"Replace the Ingress {name} where it is left out: add routes by hand."
        options = options_of(self._stack, ingress, neighbours)
        for default in filter(None, (spec["defaultBackend"], spec["backend"])):
            default.left_out("a route needs a host")
            self._stack.steps.append(manual_step)
        for host, entry in _list_paths(spec):
            try:
                workload = self._add_route(
                    host, entry, options, _find_backend(entry, neighbours, pods)
                )
            except _NoRouteError as error:
                entry.left_out(str(error))
                self._stack.steps.append(manual_step)
                if options.is_guarded:
                    self._unsafe_hosts[host.text().lower()] = (
                        f"a guarded path of {name} is left out"
                    )
                continue
            tls = [entry for entry in spec["tls"].each() if _covers_host(entry, host.text())]
            redirects = bool(tls) if options.redirects is None else options.redirects
            self._set_shared_label(workload, routes.HTTP, "" if redirects else "serve")
            for item in tls:
                self._add_certificate(workload, item, neighbours)

    def _add_route(
        self, host: Field, entry: Field, options: Options, target: tuple[Pod, int]
    ) -> _WorkloadRoutes:
        pod, port = target
        if options.is_canary:
            raise _NoRouteError(
                "a canary is a version of one service: use `service update --canary`"
            )
        if not is_host(host.text().lower()):
            raise _NoRouteError("a route needs a domain name as its host")
        path, strips = _translate_path(entry, options)
        address = host.text().lower() + path
        if any(address in other.ports for other in self._routes_by_service.values()):
            raise _NoRouteError("an earlier rule has the same host and path")
        workload = self._routes_by_service.setdefault(pod.main.name, _WorkloadRoutes(pod))
        workload.ports[address] = port
        workload.closed_because = workload.closed_because or options.closed_because
        for label, value in options.labels.items():
            self._set_shared_label(workload, label, value)
        if stem(path):
            self._set_shared_label(workload, routes.STRIP_PATH, "yes" if strips else "")
        for source in (host, entry):
            source.to(f"the label {routes.ROUTE} of {pod.main.name}")
        return workload

    def _set_shared_label(self, workload: _WorkloadRoutes, label: str, value: str) -> None:
        """Set a label that all paths of a workload share, and handle a conflict between them."""
        if workload.labels.setdefault(label, value) == value:
            return
        if label in _STRICT_LABELS:
            workload.closed_because = workload.closed_because or f"its paths differ in {label}"
            return
        if label == routes.HTTP:
            workload.labels[label] = ""
        self._stack.steps.append(
            f"Check {label} of {workload.pod.main.name}: its paths had different values."
        )

    def _add_certificate(
        self, workload: _WorkloadRoutes, tls: Field, neighbours: Neighbours
    ) -> None:
        tls["hosts"].to("routes, which all answer HTTPS")
        if name := certificate(self._stack, tls["secretName"], neighbours):
            self._set_shared_label(workload, routes.CERTIFICATE, name)

    def finish(self) -> None:
        """Write the labels."""
        for name, workload in self._routes_by_service.items():
            labels = workload.pod.main.at("deploy.labels")
            labels[routes.ROUTE] = ", ".join(
                f"{address}:{port}" for address, port in workload.ports.items()
            )
            labels |= {label: value for label, value in workload.labels.items() if value}
            hosts = [address.partition("/")[0] for address in workload.ports]
            unsafe_reasons = (
                why
                for restricted_host, why in self._unsafe_hosts.items()
                if any(routes.host_matches(host, restricted_host) for host in hosts)
            )
            if why := workload.closed_because or next(unsafe_reasons, ""):
                labels[routes.AUTH] = _CLOSING_AUTH
                self._stack.steps.append(
                    f"The routes of {name} are closed, because {why}. Guard them as before, and "
                    f"then replace or remove its label {routes.AUTH}."
                )


def _list_paths(spec: Field) -> Iterator[tuple[Field, Field]]:
    for rule in spec["rules"].each():
        yield from ((rule["host"], entry) for entry in rule["http.paths"].each())


def _covers_host(tls: Field, host: str) -> bool:
    names = tls["hosts"].texts()
    return not names or any(routes.host_matches(name.lower(), host.lower()) for name in names)


def _translate_path(entry: Field, options: Options) -> tuple[str, bool]:
    """Return the route's path pattern, and whether the proxy strips it from requests."""
    text = entry["path"].text() or "/"
    kind = entry["pathType"].text()
    paths_by_kind = {"Exact": text + ENDS, "Prefix": text.removesuffix("/")}
    path = paths_by_kind.get(kind, beginning_with(text))
    strips = False
    for (end, target), pattern in _STRIPPING_REWRITES.items():
        if options.rewrite == target and text.endswith(end):
            text = text.removesuffix(end).removesuffix("/")
            strips = True
            path = text + pattern if text else ""
            break
    # ingress-nginx would rewrite every path to the target. The exception is a rewrite of `/` to
    # `/`, by which manifests mean that nothing changes.
    if options.rewrite and not strips and (text, options.rewrite) != ("/", "/"):
        raise _NoRouteError("a route can only strip its path, as `/api(/|$)(.*)` with `/$2` does")
    pattern_characters = r"[*$+]" if options.has_patterns else r"[*$]"
    if not is_path(path) or re.search(pattern_characters, text):
        raise _NoRouteError(
            "a route's path is no pattern, and has only letters, digits and ._~@+=-"
        )
    return path, strips


def _find_backend(entry: Field, neighbours: Neighbours, pods: Pods) -> tuple[Pod, int]:
    """Return the workload behind a path's Service, and the port of its container."""
    backend = entry["backend"]
    name = backend["service.name"] or backend["serviceName"]
    port_reference = (
        backend["service.port.number"] or backend["service.port.name"] or backend["servicePort"]
    )
    service = neighbours.named.get(("Service", name.text()))
    if service is None:
        raise _NoRouteError("its backend is no Service in the input")
    selector = service["spec.selector"]
    selected_pods: Sequence[Pod] = [
        pod for pod in pods.candidates(selector) if pod.has_labels(selector.pairs())
    ]
    if len(selected_pods) != 1 or selected_pods[0].main.is_on_host_network:
        raise _NoRouteError("its Service must select one workload, outside the host's network")
    for port in service["spec.ports"].each():
        is_wanted_port = port_reference.text() in (port["port"].text(), port["name"].text())
        is_tcp = port["protocol"].text("TCP") == "TCP"
        if (
            is_wanted_port
            and is_tcp
            and (target := selected_pods[0].port(port["targetPort"] or port["port"]))
        ):
            return selected_pods[0], target
    raise _NoRouteError("its Service or its container lacks that port")
