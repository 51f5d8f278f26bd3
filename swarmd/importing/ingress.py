"""Translates Kubernetes Ingress objects to routes.

An Ingress has its own annotations, but all routes of a service share their options.  Where a guard
would get lost, the service's routes are closed: they ask for a secret that does not exist.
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

_CLOSED = "closed-by-import"
#: Another value of these would let other clients in, or send them to another page.
_STRICT = (routes.AUTH, routes.ALLOW, routes.STRIP_PATH, routes.PROTOCOL)
#: The end of a path, and the `rewrite-target` with which it strips the rest → its pattern's end
_STRIPPING = {("(/|$)(.*)", "/$2"): "", ("/(.*)", "/$1"): "", ("/?(.*)", "/$1"): BEGINS}


class _LostError(Exception):
    """A path gets no route.  The text says why."""


@dataclass
class _Served:
    """The routes of one workload."""

    pod: Pod
    #: by host and path
    ports: dict[str, int] = field(default_factory=dict)
    #: label → value; empty = the default
    labels: dict[str, str] = field(default_factory=dict)
    closed_because: str = ""


class Ingresses:
    """The routes of all namespaces, because they share the hosts."""

    def __init__(self, stack: Stack) -> None:
        self._stack = stack
        self._served: dict[str, _Served] = {}
        #: hosts with a guarded path that has no route, and why; their other routes would get it
        self._unsafe: dict[str, str] = {}

    def add(self, ingress: Field, neighbours: Neighbours, pods: Pods) -> None:
        """Translate one Ingress."""
        name = inert(identity(ingress)[1])
        spec = ingress["spec"]
        lost = f"Replace the Ingress {name} where it is left out: add routes by hand."
        options = options_of(self._stack, ingress, neighbours)
        for default in filter(None, (spec["defaultBackend"], spec["backend"])):
            default.left_out("a route needs a host")
            self._stack.steps.append(lost)
        for host, entry in _paths(spec):
            try:
                served = self._route(host, entry, options, _backend(entry, neighbours, pods))
            except _LostError as error:
                entry.left_out(str(error))
                self._stack.steps.append(lost)
                if options.is_guarded:
                    self._unsafe[host.text().lower()] = f"a guarded path of {name} is left out"
                continue
            tls = [entry for entry in spec["tls"].each() if _is_for(entry, host.text())]
            redirects = bool(tls) if options.redirects is None else options.redirects
            self._share(served, routes.HTTP, "" if redirects else "serve")
            for item in tls:
                self._secure(served, item, neighbours)

    def _route(
        self, host: Field, entry: Field, options: Options, target: tuple[Pod, int]
    ) -> _Served:
        pod, port = target
        if options.is_canary:
            raise _LostError("a canary is a version of one service: use `service update --canary`")
        if not is_host(host.text().lower()):
            raise _LostError("a route needs a domain name as its host")
        path, strips = _path(entry, options)
        address = host.text().lower() + path
        if any(address in other.ports for other in self._served.values()):
            raise _LostError("an earlier rule has the same host and path")
        served = self._served.setdefault(pod.main.name, _Served(pod))
        served.ports[address] = port
        served.closed_because = served.closed_because or options.closed_because
        for label, value in options.labels.items():
            self._share(served, label, value)
        if stem(path):
            self._share(served, routes.STRIP_PATH, "yes" if strips else "")
        for source in (host, entry):
            source.to(f"the label {routes.ROUTE} of {pod.main.name}")
        return served

    def _share(self, served: _Served, label: str, value: str) -> None:
        if served.labels.setdefault(label, value) == value:
            return
        if label in _STRICT:
            served.closed_because = served.closed_because or f"its paths differ in {label}"
            return
        if label == routes.HTTP:
            served.labels[label] = ""
        self._stack.steps.append(
            f"Check {label} of {served.pod.main.name}: its paths had different values."
        )

    def _secure(self, served: _Served, tls: Field, neighbours: Neighbours) -> None:
        tls["hosts"].to("routes, which all answer HTTPS")
        if name := certificate(self._stack, tls["secretName"], neighbours):
            self._share(served, routes.CERTIFICATE, name)

    def finish(self) -> None:
        """Write the labels."""
        for name, served in self._served.items():
            labels = served.pod.main.at("deploy.labels")
            labels[routes.ROUTE] = ", ".join(f"{at}:{port}" for at, port in served.ports.items())
            labels |= {label: value for label, value in served.labels.items() if value}
            hosts = [address.partition("/")[0] for address in served.ports]
            unsafe = (
                why
                for guarded, why in self._unsafe.items()
                if any(routes.host_matches(host, guarded) for host in hosts)
            )
            if why := served.closed_because or next(unsafe, ""):
                labels[routes.AUTH] = _CLOSED
                self._stack.steps.append(
                    f"The routes of {name} are closed, because {why}. Guard them as before, and "
                    f"then replace or remove its label {routes.AUTH}."
                )


def _paths(spec: Field) -> Iterator[tuple[Field, Field]]:
    for rule in spec["rules"].each():
        yield from ((rule["host"], entry) for entry in rule["http.paths"].each())


def _is_for(tls: Field, host: str) -> bool:
    names = tls["hosts"].texts()
    return not names or any(routes.host_matches(name.lower(), host.lower()) for name in names)


def _path(entry: Field, options: Options) -> tuple[str, bool]:
    """Its pattern, and whether the tasks get the request without it."""
    text = entry["path"].text() or "/"
    kind = entry["pathType"].text()
    path = {"Exact": text + ENDS, "Prefix": text.removesuffix("/")}.get(kind, beginning_with(text))
    strips = False
    for (end, target), pattern in _STRIPPING.items():
        if options.rewrite == target and text.endswith(end):
            text = text.removesuffix(end).removesuffix("/")
            strips = True
            path = text and text + pattern
            break
    # ingress-nginx would send every path to `/`.  For the root, files mean no change by that.
    if options.rewrite and not strips and (text, options.rewrite) != ("/", "/"):
        raise _LostError("a route can only strip its path, as `/api(/|$)(.*)` with `/$2` does")
    if not is_path(path) or re.search(r"[*$+]" if options.has_patterns else r"[*$]", text):
        raise _LostError("a route's path is no pattern, and has only letters, digits and ._~@+=-")
    return path, strips


def _backend(entry: Field, neighbours: Neighbours, pods: Pods) -> tuple[Pod, int]:
    """The workload behind a path's Service, and the port of its container."""
    backend = entry["backend"]
    name = backend["service.name"] or backend["serviceName"]
    wanted = (
        backend["service.port.number"] or backend["service.port.name"] or backend["servicePort"]
    )
    service = neighbours.named.get(("Service", name.text()))
    if service is None:
        raise _LostError("its backend is no Service in the input")
    selector = service["spec.selector"]
    chosen: Sequence[Pod] = [p for p in pods.candidates(selector) if p.has_labels(selector.pairs())]
    if len(chosen) != 1 or chosen[0].main.is_on_host_network:
        raise _LostError("its Service must select one workload, outside the host's network")
    for port in service["spec.ports"].each():
        is_meant = wanted.text() in (port["port"].text(), port["name"].text())
        is_tcp = port["protocol"].text("TCP") == "TCP"
        if is_meant and is_tcp and (target := chosen[0].port(port["targetPort"] or port["port"])):
            return chosen[0], target
    raise _LostError("its Service or its container lacks that port")
