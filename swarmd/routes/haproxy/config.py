"""Generates HAProxy's configuration files for a table of routes.

Two map files lead from a request's host and path to its route, so the number of routes does not
slow a request.  Each route is a backend.  A backend has spare `server` entries, called *slots*,
which a command can point to a task's address without a reload.
"""

import re
from collections.abc import Collection, Iterable, Iterator
from hashlib import blake2b

from msgspec.structs import replace

from swarmd.errors import ProgramError
from swarmd.lib.sites import BEGINS, path_key, stem
from swarmd.model.routing.route_options import MAX_ADDED_HEADER_BYTES, Headers
from swarmd.ports.acme import CHALLENGE_PATH
from swarmd.ports.proxy import ProxyRoute, ProxyTable, RouteKey, Servers, Target, Tasks
from swarmd.routes.haproxy import (
    clients,
    forward_auth,
    health,
    limits,
    passwords,
    request_log,
    shares,
    unanswered,
)
from swarmd.routes.haproxy.build import Lua, describe_unsupported
from swarmd.routes.haproxy.shares import Kind

CONFIG = "haproxy.cfg"
WORKER_SOCKET = "worker.sock"
FRONTEND = "routes"
#: How long a request waits for a service that is scaled to zero to start a task.
WAKE_S = 60
#: The server options for each `slot_suffix`: HTTP/1, HTTP/2 without TLS, and TLS.  WebSockets use
#: HTTP/1 (`ws h1`), because few servers accept them over HTTP/2.  A task's certificate is not
#: verified, because no certificate names a task's address.
_PROTOCOL_OPTIONS = {
    "": "",
    "h": " proto h2 ws h1",
    "s": " ssl verify none sni var(txn.host) alpn h2,http/1.1 ws h1",
}
#: A buffer reserves this much for the headers that the proxy adds, and as much again for its index
#: of all headers.
_SPARE_BYTES = MAX_ADDED_HEADER_BYTES + 1024
_HTTPS_PORT = 443
_MIN_SLOTS = 8
#: Matches a path segment `.` or `..`, in any form in which an application may read it.
_DOT_SEGMENT = r"'[/\\]\.{1,2}([/\\;]|$)'"

#: The command that tells a new process that its servers are up to date.
BEGIN_COMMAND = "swarmd begin"
#: Makes the first requests wait for `BEGIN_COMMAND`, because tasks may have stopped while the
#: process loaded its files.  The requests proceed after five seconds anyway, in case swarmd has
#: ended.
_BEGIN_LUA = """\
core.register_cli({"swarmd", "begin"}, "swarmd begin", function(applet)
    applet:set_var("proc.has_begun", 1)
end)

core.register_action("await_begin", {"http-req"}, function(txn)
    for _ = 1, 500 do
        if txn:get_var("proc.has_begun") then
            break
        end
        core.msleep(10)
    end
    txn:set_var("proc.has_begun", 1)
end)
"""

_RETRY_AFTER_S = 15
#: What a visitor sees while no task can answer.  It is one line of the configuration.
_AWAY_PAGE = (
    '<!doctype html><html lang="en"><meta charset="utf-8">'
    '<meta name="viewport" content="width=device-width,initial-scale=1">'
    '<meta name="color-scheme" content="light dark"><title>503 Service Unavailable</title>'
    '<body style="font:1.1rem/1.5 system-ui,sans-serif;max-width:30rem;margin:20vh auto;'
    'padding:0 1.5rem"><h1>Back soon</h1>'
    "<p>This site is temporarily unavailable. Please try again in a moment.</p></body></html>"
)

_GLOBAL_SECTIONS = """\
# Written by swarmd, which ignores changes.
global
    uid 65534
    gid 65534
    chroot {folder}/empty
    stats socket {folder}/{socket} mode 600 level admin expose-fd listeners
    {load_lua}
    noreuseport
    maxconn 20000
    no strict-limits
    hard-stop-after 1h
    ssl-default-bind-options ssl-min-ver TLSv1.2
    tune.ssl.default-dh-param 2048
    tune.bufsize {buffer_bytes}
    tune.maxrewrite {spare_bytes}
    tune.http.maxhdr 1000
    # Each thread's cache of free memory.  In the default, a few large buffers push out all else.
    .if version_atleast(2.8)
    tune.memory.hot-size 4194304
    .endif
    # An upload by HTTP/2 moves one window in a round trip, and the default is 64 KiB.
    tune.h2.initial-window-size 524288

defaults
    mode http
    balance roundrobin
    option idle-close-on-response
    option redispatch 1
    retries 3
    # Close idle connections before the task does: a POST that crosses its close would get 502.
    default-server pool-purge-delay 250ms{source}
    timeout connect 2s
    timeout http-request 20s
    timeout http-keep-alive 10m
    timeout client {client_s}s
    timeout client-fin 30s
    timeout tunnel 1h
    http-error status 503 content-type text/html string '{away_page}' \
hdr Retry-After {retry_s} hdr Cache-Control no-store
"""

_ROUTE_LOOKUP = """\
    http-request set-var(txn.host) req.hdr(host),field(1,:),lower,rtrim(.)
    http-request set-var(txn.site) var(txn.host),map_str({folder}/hosts.map)
    http-request set-var(txn.site) var(txn.host),field(2,.,0),map_str({folder}/wildcards.map) \
unless {{ var(txn.site) -m found }}
    # An application could read another host in "a.test, b.test" or "a.test:1@b.test".
    http-request deny deny_status 400 if {{ var(txn.site) -m found }} \
!{{ req.fhdr(host,1) -m reg '^[A-Za-z0-9_-][A-Za-z0-9_.-]*(:[0-9]*)?$' }}
    # After this upgrade, the client's requests would pass unseen.
    http-request del-header Upgrade if {{ req.fhdr(upgrade) -m sub -i h2 }}
    # Applications decode a path, so /%61dmin and //admin must meet the rules of /admin.
    http-request set-var(txn.path) path unless {{ path -m sub % // }}
    http-request set-var(txn.path) path,url_dec,regsub(/+,/,g),regsub([?],_,g) \
if !{{ var(txn.path) -m found }} !{{ path -m sub %00 }}
    http-request deny deny_status 400 if !{{ var(txn.path) -m found }} || \
{{ var(txn.path) -m sub /. '\\' }} {{ var(txn.path) -m reg {dots} }}
    http-request set-var(txn.route) var(txn.site),concat(,txn.path,/?),{route}
    # Some drop ";parameters" or take a backslash for a slash.  Both readings must have one route.
    acl is_vague var(txn.path) -m sub ; '\\'
    http-request set-var(txn.loose) path,regsub(;[^/]*,,g),url_dec,regsub(;[^/]*,,g),\
regsub('\\x5c',/,g),regsub(/+,/,g),regsub([?],_,g) if is_vague
    http-request deny deny_status 400 if is_vague {{ var(txn.site) -m found }} \
!{{ var(txn.site),concat(,txn.loose,/?),{route},strcmp(txn.route) eq 0 }}
    {choice}
    default_backend unknown

backend unknown
    http-request return status 404 content-type text/plain string "404 No route\\n"
"""


def backend_name(route: ProxyRoute) -> str:
    """Return `SERVICE.HASH`, which stays the same as long as the route keeps its host and path."""
    return name_backend(route.key)


def name_backend(key: RouteKey) -> str:
    """Return the `backend_name` of the route with this key."""
    service_id, address = key
    return f"{service_id}.{blake2b(address.encode(), digest_size=6).hexdigest()}"


def service_of(backend: str) -> str:
    """Return the id of the service in a `backend_name`."""
    return backend.partition(".")[0]


def backend_names(route: ProxyRoute, lua: Lua = Lua.FILTERS) -> tuple[str, ...]:
    """Return the backends that serve a route's clients.  `unanswered` says why there are two."""
    name = backend_name(route)
    return (name, name + unanswered.UNSAFE_SUFFIX) if lua is Lua.FILTERS else (name,)


def list_counted_backends(route: ProxyRoute) -> tuple[str, ...]:
    """Return the backends whose requests count for the route's service.

    Auth requests count for the auth service, so they wake it and scale it.
    """
    auth = (backend_name(route) + forward_auth.AUTH_SUFFIX,) if route.is_auth_server else ()
    return (*backend_names(route), *auth)


def slot_suffix(target: Target) -> str:
    """Return the suffix of the slots that speak the target's protocol.

    Each protocol has its own slots, because no command changes a slot's protocol.
    """
    if target.is_tls:
        return "s"
    return "h" if target.is_h2c else ""


def suffix_of(slot: str) -> str:
    """Return the `slot_suffix` in a slot's name, such as "h" for "t12h"."""
    return slot[1:].lstrip("0123456789")


def files(  # noqa: PLR0913 - three are named facts of the host
    table: ProxyTable,
    servers: Servers,
    ports: Collection[int],
    folder: str,
    *,
    has_ipv6: bool,
    lua: Lua = Lua.FILTERS,
    source_address: str = "",
) -> dict[str, str]:
    """Return the content of each file that must be in `folder`, by name.  Raises ProgramError."""
    if reason := describe_unsupported(table.routes, lua):
        raise ProgramError(reason)
    lines = _build_shared_sections(table, ports, folder, lua, source_address, has_ipv6=has_ipv6)
    for route in table.routes:
        for name in backend_names(route, lua):
            lines += _build_backend(name, route, servers.get(route.service_id, {}), folder, lua)
        if route.is_auth_server:
            lines += _build_auth_backend(route, servers.get(route.service_id, {}))
    hosts = dict.fromkeys((*(route.host for route in table.routes), *table.reserved))
    # HAProxy uses the first prefix in the map that matches, so the longest paths must come first.
    routes = sorted(table.routes, key=lambda route: -len(path_key(route.path)))
    lines_by_file = {
        CONFIG: lines,
        "swarmd.lua": [
            _BEGIN_LUA,
            passwords.LUA,
            request_log.LUA,
            unanswered.LUA,
            forward_auth.LUA,
            *((unanswered.FILTER_LUA, limits.FILTER_LUA) if lua is Lua.FILTERS else ()),
        ],
        **passwords.build_maps(table.routes),
        "hosts.map": [f"{host} {host}" for host in hosts if host[0] != "*"],
        "wildcards.map": [f"{host[2:]} {host}" for host in hosts if host[0] == "*"],
        "routes.map": [
            f"{route.host}{path_key(route.path)} {backend_name(route)}" for route in routes
        ],
        limits.TIMEOUTS_MAP: [
            f"{backend_name(route)} {1000 * limits.find_client_timeout([route])}"
            for route in routes
        ],
        clients.NAMED_FILE: list(table.trusted),
        clients.TRUSTED_FILE: list(table.trusted),
        "default.pem": [table.default_certificate.pem] if table.default_certificate else [],
        "challenged": list(table.challenged),
        "certificates": list(_build_certificate_list(table, folder)),
        **{
            f"{number}.pem": [certificate.pem]
            for number, certificate in enumerate(table.certificates)
        },
        **{
            f"{backend_name(route)}.allowed": list(route.allowed)
            for route in routes
            if route.allowed
        },
        health.STATE_MAP: [health.build_entry()],
        shares.TIMES_MAP: shares.time_classes(),
    }
    for route in routes:
        if shares.kind_of(route) is Kind.SPLIT:
            entries = _build_map_entries(route, servers.get(route.service_id, {}))
            for name in backend_names(route, lua):
                lines_by_file[f"{name}.map"] = [" ".join(entry) for entry in entries.items()]
    return {name: "".join(f"{line}\n" for line in text) for name, text in lines_by_file.items()}


def _build_shared_sections(
    table: ProxyTable,
    ports: Collection[int],
    folder: str,
    lua: Lua,
    source_address: str,
    *,
    has_ipv6: bool,
) -> list[str]:
    # With `lua-load` the threads share one state, whose lock was faulty in releases before 2024.
    load_lua = "" if lua is Lua.NONE else f"lua-load-per-thread {folder}/swarmd.lua"
    choice = (*limits.build_timeout_rules(table.routes, folder), *_choose_backend(lua))
    cookie_bytes = forward_auth.count_cookie_bytes(table.routes)
    return [
        _GLOBAL_SECTIONS.format(
            folder=folder,
            socket=WORKER_SOCKET,
            client_s=limits.find_client_timeout(table.routes),
            load_lua=load_lua,
            away_page=_AWAY_PAGE,
            retry_s=_RETRY_AFTER_S,
            source=source_address and f" source {source_address}",
            buffer_bytes=table.max_header_bytes + 2 * _SPARE_BYTES + cookie_bytes,
            spare_bytes=_SPARE_BYTES + cookie_bytes,
        ),
        request_log.SECTIONS,
        f"frontend {FRONTEND}",
        *_indented(clients.build_connection_rules(table, folder)),
        *_indented(request_log.FRONTEND_RULES),
        *_indented(_build_binds(table, ports, folder, has_ipv6=has_ipv6)),
        *_indented(_build_challenge_rules(table, folder)),
        *_indented(clients.build_rules(table, folder)),
        _ROUTE_LOOKUP.format(
            folder=folder,
            dots=_DOT_SEGMENT,
            route=f"map_beg({folder}/routes.map,unknown)",
            choice="\n    ".join(choice),
        ),
        health.build_backend(folder),
        *passwords.build_sections(table.routes),
        *limits.build_sections(table.routes),
        *forward_auth.build_sections(table.routes, f"{folder}/empty"),
    ]


def _indented(lines: Iterable[str]) -> Iterator[str]:
    return (f"    {line}" for line in lines)


def _build_binds(
    table: ProxyTable, ports: Collection[int], folder: str, *, has_ipv6: bool
) -> Iterator[str]:
    # Without a default certificate and `strict-sni`, HAProxy would present some host's certificate
    # to clients that name an unknown host.
    strict = "" if table.default_certificate else " strict-sni"
    for port in ports:
        tls = ""
        if port == _HTTPS_PORT:
            tls = f" ssl crt-list {folder}/certificates{strict} alpn h2,http/1.1"
        yield f"bind 0.0.0.0:{port}{tls}"
        if has_ipv6:
            yield f"bind :::{port} v6only{tls}"


def _build_certificate_list(table: ProxyTable, folder: str) -> Iterator[str]:
    """Yield the crt-list.

    A certificate serves only its route's host, whatever other names it has.
    """
    if table.default_certificate:
        yield f"{folder}/default.pem !*"
    hosts_with_own = [
        certificate.host
        for certificate in table.certificates
        if certificate.is_own and not certificate.host.startswith("*")
    ]
    for number, certificate in enumerate(table.certificates):
        exclusions = ""
        if certificate.host.startswith("*"):
            # Exclude the hosts that have their own certificate, because HAProxy would prefer a
            # wildcard's ECDSA key to the host's RSA key.
            domain = certificate.host[2:]
            covered = (host for host in hosts_with_own if host.partition(".")[2] == domain)
            exclusions = "".join(f" !{host}" for host in covered)
        yield f"{folder}/{number}.pem {certificate.host}{exclusions}"


def _build_challenge_rules(table: ProxyTable, folder: str) -> Iterator[str]:
    """Yield the rule that answers HTTP-01 challenges.

    It answers any token.  That is safe, because the answer contains our account's thumbprint, and
    so proves nothing for another account.
    """
    if table.challenged:
        yield (
            "http-request return status 200 content-type text/plain "
            f"lf-string %[path,field(4,/)].{table.thumbprint} if {{ path_beg {CHALLENGE_PATH} }} "
            f"{{ path -m reg '^{CHALLENGE_PATH}[A-Za-z0-9_-]+$' }} "
            f"{{ req.hdr(host),field(1,:),lower,rtrim(.) -m str -f {folder}/challenged }}"
        )


def _choose_backend(lua: Lua) -> Iterator[str]:
    if lua is not Lua.NONE:
        yield "http-request lua.await_begin unless { var(proc.has_begun) -m found }"
    yield health.FRONTEND_RULE
    if lua is Lua.FILTERS:
        yield f"use_backend %[var(txn.route)]{unanswered.UNSAFE_SUFFIX} unless {unanswered.IS_SAFE}"
    yield "use_backend %[var(txn.route)]"


def _build_backend(
    name: str, route: ProxyRoute, tasks: Tasks, folder: str, lua: Lua
) -> Iterator[str]:
    yield f"backend {name}  # {route.host}{route.path}"
    if route.is_closed:
        yield from _indented(request_log.BACKEND_RULES)
    elif route.redirect_to:
        scheme = "https" if route.redirects else "%[var(txn.scheme)]"
        code = 307 if route.is_redirect_temporary else 308
        yield f"    http-request redirect location {scheme}://{route.redirect_to}%[pathq] code {code}"
        yield from _indented(_build_response_rules(route))
    else:
        has_filters = name.endswith(unanswered.UNSAFE_SUFFIX)
        has_only_safe = lua is Lua.FILTERS and not has_filters
        yield f"    timeout server {route.timeout_s}s"
        yield from _indented(_build_request_rules(route, folder, lua, has_filters=has_filters))
        yield from _indented(_build_response_rules(route))
        if has_filters:
            yield from _indented(unanswered.build_filter_rules(route))
        elif lua is not Lua.NONE:
            yield from _indented(unanswered.build_rules(route, has_only_safe=has_only_safe))
        yield from _indented(request_log.BACKEND_RULES)
        if not has_only_safe:
            yield from _indented(request_log.UPLOAD_RULES)
        if route.is_h2c or route.is_tls:
            yield from _indented(request_log.H2C_RULES)
        yield from _indented(shares.rules(route, name, folder))
        yield from _indented(_build_servers(route, tasks))


def _build_auth_backend(route: ProxyRoute, tasks: Tasks) -> Iterator[str]:
    yield f"backend {backend_name(route)}{forward_auth.AUTH_SUFFIX}"
    yield from _indented(forward_auth.build_server_rules(route))
    yield from _indented(_build_servers(replace(route, cookie="", canary_room=0), tasks))


def _build_response_rules(route: ProxyRoute) -> Iterator[str]:
    for name, value in route.response_headers:
        # RFC 6797 forbids sending Strict-Transport-Security without TLS.
        condition = (
            " if { var(txn.scheme) -m str https }" if name == "strict-transport-security" else ""
        )
        action = f"set-header {name} {_quote(value)}{condition}" if value else f"del-header {name}"
        yield f"http-after-response {action}"
    if route.compressed_types:
        yield "filter compression"
        yield "compression algo gzip"
        yield f"compression type {' '.join(route.compressed_types)}"


def _quote(text: str) -> str:
    """Quote printable text as one word, for a place where HAProxy would expand `%`."""
    return "'" + text.replace("%", "%%").replace("'", r"'\''") + "'"


def _build_request_rules(
    route: ProxyRoute, folder: str, lua: Lua, *, has_filters: bool
) -> Iterator[str]:
    name = backend_name(route)
    if route.allowed:
        yield from clients.build_allow_rules(f"{folder}/{name}.allowed")
    if route.redirects:
        location = "https://%[var(txn.host)]%[pathq]"
        yield f"http-request redirect location {location} code 308 if {{ var(txn.scheme) -m str http }}"
    if route.rate:
        yield from limits.build_rate_rules(route, route.rate)
    if route.users:
        yield from passwords.build_rules(route, folder, has_lua=lua is not Lua.NONE)
    if route.identity_headers is not None:
        yield from forward_auth.build_identity_rules(route.identity_headers)
    if auth := route.forward_auth:
        yield from _build_header_rules(auth.request_headers)
        yield from forward_auth.build_rules(auth, name_backend(auth.route))
    if route.max_body_bytes:
        yield from limits.build_body_rules(route, has_filters=has_filters)
    if route.strips_path and (prefix := stem(route.path)):
        yield f"http-request replace-path '^{re.escape(prefix)}/?(.*)' '/\\1'"
        if route.path.endswith(BEGINS):  # `/api../x` has become `/../x`
            yield f"http-request deny deny_status 400 if {{ path,url_dec -m reg {_DOT_SEGMENT} }}"
        yield f"http-request add-header X-Forwarded-Prefix {prefix}"
    yield from _build_header_rules(route.request_headers)


def _build_header_rules(headers: Headers) -> Iterator[str]:
    for name, value in headers:
        action = f"set-header {name} {_quote(value)}" if value else f"del-header {name}"
        yield f"http-request {action}"


def _assign_slots(route: ProxyRoute, tasks: Tasks) -> dict[str, tuple[str, int] | None]:
    """Map each slot's name to its address and weight, or to None if the slot is free.

    `Slots.follow` gives the tasks of other versions their ports and protocols, before `BEGIN_COMMAND`.
    """
    kind = shares.kind_of(route)
    weighted_addresses = shares.weights_of(kind, tasks).items()
    slot_count = max(_MIN_SLOTS, route.canary_room, 2 * len(weighted_addresses))
    free_slots = [None] * (slot_count - len(weighted_addresses))
    targets = (route.target, *(target for _, target in route.other_targets))
    current_suffix = slot_suffix(route.target)
    slots: dict[str, tuple[str, int] | None] = {}
    for suffix in dict.fromkeys(map(slot_suffix, targets)):  # one set of slots for each protocol
        for number, slot in enumerate([*weighted_addresses, *free_slots]):
            slots[f"{kind}{number}{suffix}"] = slot if suffix == current_suffix else None
    return slots


def _build_map_entries(route: ProxyRoute, tasks: Tasks) -> dict[str, str]:
    """Return the map of a route that splits its requests between old tasks and canaries.

    The map has a placeholder for every key that may be needed later, because `set map` cannot add
    keys.
    """
    slots = _assign_slots(route, tasks)
    used = {slot[0]: name for name, slot in slots.items() if slot}
    placeholders = {str(number): "-" for number in range(len(slots))}
    return placeholders | shares.map_entries(tasks, used)


def _build_servers(route: ProxyRoute, tasks: Tasks) -> Iterator[str]:
    if route.uses_least_connections:
        yield "balance leastconn"
    if route.cookie:
        # The cookie's value is derived from the task's address, so it is valid on every node.
        yield f"cookie {route.cookie} insert indirect nocache httponly dynamic"
        yield f"dynamic-cookie-key {route.service_id}"
    for name, slot in _assign_slots(route, tasks).items():
        address, state = (slot[0], f"weight {slot[1]}") if slot else ("127.0.0.1", "disabled")
        yield f"server {name} {address}:{route.port} {state}{_PROTOCOL_OPTIONS[suffix_of(name)]}"
    if route.waits:
        # The service may be scaled to zero.  Nothing listens at the address of the backup server
        # `asleep`, so HAProxy retries each second, and uses a task as soon as there is one.
        yield f"retries {WAKE_S}"
        yield f"server asleep 127.0.0.1:1 backup{_PROTOCOL_OPTIONS[slot_suffix(route.target)]}"
