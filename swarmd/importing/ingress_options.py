"""Translates the annotations and secrets of a Kubernetes Ingress to the options of routes.

If a field that restricts access cannot be translated, the routes are *closed*: they admit no client
until the user replaces or removes the label that closes them (see `ingress`).  `Neighbours` are the
input's objects in one namespace.

A field's `.kept()`, `.to()` and `.left_out()` convert nothing.  They only write the field's line in
the import's report (see `fields`).
"""

import re
from dataclasses import dataclass, field

from swarmd.errors import InvalidArgumentError
from swarmd.importing.fields import Field
from swarmd.importing.manifests import Neighbours, data_of, identity
from swarmd.importing.stack import Stack, hashed, inert
from swarmd.model.routing import routes
from swarmd.routes.secrets import users_in

_NGINX = "nginx.ingress.kubernetes.io/"
_NAME_LENGTH = 40
_PROTOCOLS = {"HTTP": "", "GRPC": "h2c", "HTTPS": "https", "GRPCS": "https"}
#: The annotations, of any controller, that may keep clients out or answer in the backend's place.
_RESTRICTING_ANNOTATION = re.compile(
    r"auth|(allow|white|deny|black|block)-?list|source-range|cidr|snippet|middleware|plugin|oidc"
    r"|security|waf|access|polic|verify|tls\.options|backend-config|passthrough|-redirect$",
    re.IGNORECASE,
)
_PRIVATE_CONTROLLER = re.compile("internal|private|intranet|vpn|tailscale", re.IGNORECASE)


@dataclass
class Options:
    """The options that an Ingress sets for all of its paths."""

    #: The values of the route labels. An empty value stands for the default.
    labels: dict[str, str] = field(default_factory=dict)
    #: Whether HTTP is redirected to HTTPS. None means: only for the hosts that have TLS.
    redirects: bool | None = None
    #: The value of the annotation `rewrite-target`.
    rewrite: str = ""
    #: Whether the paths of the Ingress are regular expressions.
    has_patterns: bool = False
    is_canary: bool = False
    #: Why the routes deny all clients. It is empty if they are not closed.
    closed_because: str = ""

    @property
    def is_guarded(self) -> bool:
        """Whether the Ingress keeps some clients out, or might do so."""
        return bool(self.closed_because or self.labels[routes.AUTH] or self.labels[routes.ALLOW])

    def close(self, source: Field, why: str) -> None:
        """Report that a field which restricts access is left out, and deny all clients instead."""
        source.left_out(f"{why}: the routes are closed")
        if not self.closed_because:
            shell_safe_path = inert(source.path)
            self.closed_because = f"{shell_safe_path} is left out"

    def put(self, source: Field, label: str, value: str) -> None:
        """Translate a field to a label, if a manager would accept the value."""
        self.labels[label] = ""
        try:
            routes.option({label: value}, label)
        except InvalidArgumentError:  # not shown, because its message quotes the input
            if label == routes.ALLOW:
                self.close(source, "it is no list of networks")
            else:
                source.left_out(f"the label {label} cannot have this value")
        else:
            self.labels[label] = value
            source.to(f"the label {label}")


def options_of(stack: Stack, ingress: Field, neighbours: Neighbours) -> Options:
    """Read the annotations of an Ingress, and declare the secret that holds its passwords."""
    annotations = ingress["metadata.annotations"].entries()
    options = Options()

    def annotation(name: str) -> Field:
        return annotations.get(_NGINX + name, Field(None, ingress.origin))

    allowed_ranges = annotation("allowlist-source-range") or annotation("whitelist-source-range")
    options.put(allowed_ranges, routes.ALLOW, allowed_ranges.text())
    size = annotation("proxy-body-size")
    timeout = annotation("proxy-read-timeout")
    options.put(size, routes.MAX_BODY, "" if size.text() == "0" else size.text())
    duration = timeout.text().removesuffix("s") + "s" if timeout.text() else ""
    options.put(timeout, routes.TIMEOUT, duration)
    options.labels |= dict.fromkeys((routes.COOKIE, routes.PROTOCOL, routes.AUTH), "")
    if annotation("affinity").text() == "cookie":
        cookie = annotation("session-cookie-name").to(f"the label {routes.COOKIE}")
        options.put(cookie or annotation("affinity"), routes.COOKIE, cookie.text("INGRESSCOOKIE"))
        annotation("affinity").to(f"the label {routes.COOKIE}")
    protocol = annotation("backend-protocol")
    protocol_name = protocol.text("HTTP").upper()
    if protocol_name in _PROTOCOLS:
        options.put(protocol, routes.PROTOCOL, _PROTOCOLS[protocol_name])
    else:
        options.close(protocol, "the proxy speaks only HTTP, HTTPS and h2c to tasks")
    if annotation("auth-type").text() == "basic":
        for name in ("auth-type", "auth-secret", "auth-secret-type"):
            annotation(name).to(f"the label {routes.AUTH}")
        annotation("auth-realm").left_out("the realm is the host")
        is_map = annotation("auth-secret-type").text() == "auth-map"
        _translate_passwords(
            stack,
            options,
            annotation("auth-secret") or annotation("auth-type"),
            neighbours,
            is_map=is_map,
        )
    http_label = f"the label {routes.HTTP}, or its default"
    ssl_redirect = annotation("ssl-redirect")
    ssl_redirect.to(http_label)
    if ssl_redirect.text() == "false":
        options.redirects = False
    force_ssl_redirect = annotation("force-ssl-redirect")
    force_ssl_redirect.to(http_label)
    if force_ssl_redirect.text() == "true":
        options.redirects = True
    # Routes can express a rewrite only if it removes the path's prefix.  That is what "where it
    # strips" means in the report.
    rewrite_target = annotation("rewrite-target")
    rewrite_target.to(f"{routes.STRIP_PATH}, where it strips")
    options.rewrite = rewrite_target.text()
    options.has_patterns = annotation("use-regex").text() == "true" or bool(options.rewrite)
    options.is_canary = annotation("canary").text() == "true"
    _deny_all_for_unknown_restrictions(options, ingress)
    return options


def _deny_all_for_unknown_restrictions(options: Options, ingress: Field) -> None:
    """Deny all clients if the Ingress may restrict access in a way that was not translated."""
    annotations = ingress["metadata.annotations"].entries()
    controller_choices = (
        annotation
        for key, annotation in annotations.items()
        if re.search("(class|scheme|entrypoints)$", key)
    )
    for source in (ingress["spec.ingressClassName"], *controller_choices):
        if _PRIVATE_CONTROLLER.search(source.text()):
            options.close(source, "that controller may be private, and routes are public")
        else:
            source.to("the swarm's proxy")
    for key, source in annotations.items():
        if not source.is_marked and _RESTRICTING_ANNOTATION.search(key):
            options.close(source, "routes have no such rule")
        elif not source.is_marked:
            source.left_out("routes have no such option")


def _translate_passwords(
    stack: Stack, options: Options, source: Field, neighbours: Neighbours, *, is_map: bool
) -> None:
    namespace, _, name = source.text().rpartition("/")
    secret = neighbours.named.get(("Secret", name))
    if secret is None or namespace not in ("", neighbours.namespace or "default"):
        options.close(source, "its Secret is not in the input, in the same namespace")
        return
    entries = {key: entry for key, entry in data_of(secret).items() if is_map or key == "auth"}
    # An `auth-map` has an entry for each user.  Otherwise the entry `auth` is an htpasswd file.
    data = b"\n".join(
        f"{key}:".encode() + content if is_map else content for key, (_, content) in entries.items()
    )
    try:
        users_in(data.decode(errors="replace"), "its Secret")
    except InvalidArgumentError as error:
        options.close(source, str(error))
        return
    options.labels[routes.AUTH] = _declare_secret(stack, secret, "users", data, neighbours)
    for entry, _data in entries.values():
        entry.to(f"the secret {options.labels[routes.AUTH]}")


def certificate(stack: Stack, source: Field, neighbours: Neighbours) -> str:
    """Add the TLS Secret that a `secretName` names to the stack, and return its name there.

    Return "" if the input lacks the Secret, its certificate or its key.
    """
    secret = neighbours.named.get(("Secret", source.text()))
    entries = data_of(secret) if secret else {}
    present = [entries[key] for key in ("tls.crt", "tls.key") if key in entries]
    parts = [(entry, data) for entry, data in present if data]
    has_certificate_and_key = len(parts) > 1
    if secret is None or not has_certificate_and_key:
        source.left_out("the input lacks its certificate or key: the swarm provides a certificate")
        return ""
    name = _declare_secret(stack, secret, "tls", b"\n".join(data for _, data in parts), neighbours)
    source.to(f"the label {routes.CERTIFICATE}")
    for entry in (secret["type"], *(entry for entry, _ in parts)):
        entry.to(f"the secret {name}")
    return name


def _declare_secret(
    stack: Stack, secret: Field, kind: str, data: bytes, neighbours: Neighbours
) -> str:
    name = identity(secret).name
    key = hashed(name, (neighbours.namespace, name, kind), _NAME_LENGTH)
    stack.payload("secrets", key, data)
    return key
