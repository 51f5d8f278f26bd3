"""Builds the HAProxy rules that find a request's client address, and pass it on to the task."""

from collections.abc import Iterator

from swarmd.model.routing.routes import HTTP_PORT, HTTPS_PORT
from swarmd.ports.proxy import ProxyTable

#: The networks of `--trusted-proxies`, as the operator has named them.
NAMED_FILE = "named-proxies"
#: Those of the named networks from which no task sends.  Commands replace them without a reload.
TRUSTED_FILE = "trusted"
#: How many addresses of X-Forwarded-For are examined.  Each needs a rule, as HAProxy has no loops.
_MAX_HOPS = 8
#: The IPv6 addresses that embed a private, shared, loopback or link-local IPv4 address, as 6to4 or as
#: IPv4-compatible addresses.  No network routes them, but HAProxy matches them with IPv4 patterns.
_EMBEDDED_PRIVATE = (
    "2002:a00::/24 2002:6440::/26 2002:7f00::/24 2002:a9fe::/32 2002:ac10::/28 2002:c0a8::/32 "
    "::a00:0/104 ::6440:0/106 ::7f00:0/104 ::a9fe:0/112 ::ac10:0/108 ::c0a8:0/112"
)


def build_connection_rules(table: ProxyTable, folder: str) -> Iterator[str]:
    """Yield the rules for a new connection.  After a PROXY header, `src` is the address in it."""
    yield f"tcp-request connection reject if {{ src {_EMBEDDED_PRIVATE} }}"
    if table.expects_proxy_protocol:
        yield f"tcp-request connection expect-proxy layer4 if {{ src -f {folder}/{TRUSTED_FILE} }}"
    if not table.trusted:
        # Formatting an address costs 3% of a small request, so a connection does it once.
        yield "tcp-request session set-var(sess.source) src,concat()"


def build_rules(table: ProxyTable, folder: str) -> Iterator[str]:
    """Yield the rules that set `txn.client` and `txn.scheme`, and replace the forwarded headers."""
    yield "http-request set-var(txn.client) src"
    yield "http-request set-var(txn.scheme) ssl_fc,iif(https,http)"
    if table.trusted:
        yield from _build_proxy_rules(f"{folder}/{TRUSTED_FILE}", f"{folder}/{NAMED_FILE}")
    # CGI and WSGI take `_` for `-`.
    for name in ("x-forwarded", "x_forwarded", "x-real-ip", "x-real_ip", "x_real"):
        yield f"http-request del-header {name} -m beg"
    yield "http-request del-header Forwarded"
    # A proxy in the task would drop the headers that the Connection header names.
    names_our_headers = "{ req.hdr(connection) -m beg -i X-Forwarded- X-Real-IP }"
    yield f"http-request deny deny_status 400 if {names_our_headers}"
    if table.trusted:
        yield "http-request add-header X-Real-IP %[var(txn.client)]"
        # A copy costs less than formatting the address again.
        yield "http-request add-header X-Forwarded-For %[req.fhdr(x-real-ip,1)]"
    else:
        yield "http-request add-header X-Real-IP %[var(sess.source)]"
        yield "http-request add-header X-Forwarded-For %[var(sess.source)]"
    yield "http-request add-header X-Forwarded-Proto %[var(txn.scheme)]"
    # Not even a trusted proxy's host and port count, because most pass on what their client sent.
    yield "http-request add-header X-Forwarded-Host %[req.fhdr(host,1)]"
    is_secure = "str(http),strcmp(txn.scheme)" if table.trusted else "ssl_fc"
    yield f"http-request add-header X-Forwarded-Port %[{is_secure},iif({HTTPS_PORT},{HTTP_PORT})]"
    port = "req.fhdr(host,1),word(2,:)"
    yield f"http-request set-header X-Forwarded-Port %[{port}] if {{ {port} -m int 1:65535 }}"


def build_allow_rules(file: str) -> Iterator[str]:
    """Yield the rules of a route that admits only the networks in `file`."""
    yield f"http-request deny unless {{ var(txn.client) -m ip -f {file} }}"
    claimed = "var(txn.claimed_client)"
    yield f"http-request deny if {{ {claimed} -m found }} !{{ {claimed} -m ip -f {file} }}"


def _build_proxy_rules(trusted_file: str, named_file: str) -> Iterator[str]:
    """Yield the rules that find the client behind trusted proxies.

    The client is the last address in X-Forwarded-For that is not a trusted proxy's.  The client may
    have forged the addresses before its own.
    """
    for claimed in ("src", "req.hdr_ip(X-Forwarded-For)"):
        yield f"http-request deny if {{ {claimed} {_EMBEDDED_PRIVATE} }}"
    yield f"acl is_proxy src -f {trusted_file}"
    condition = "is_proxy"
    for hop in range(1, _MAX_HOPS + 1):
        address = f"req.hdr_ip(X-Forwarded-For,-{hop})"
        yield f"http-request set-var(txn.client) {address} if {condition}"
        condition += f" {{ {address} -f {trusted_file} }}"
    # A proxy that runs on a node sends from the same addresses as tasks, so it is in the named
    # networks but not in the trusted ones.  Two of its headers are still read.  The client that it
    # claims must pass an allow-list too, or everybody behind it would be admitted by its address.
    # And the scheme counts, or its clients would be redirected to HTTPS for ever.  A task gains
    # nothing by forging either header.
    yield f"acl is_named src -f {named_file}"
    yield "http-request set-var(txn.claimed_client) req.hdr_ip(X-Forwarded-For,-1) if is_named !is_proxy"
    for scheme in ("http", "https"):
        says = f"{{ req.hdr(X-Forwarded-Proto,-1) -m str -i {scheme} }}"
        yield f"http-request set-var(txn.scheme) str({scheme}) if is_named {says}"
