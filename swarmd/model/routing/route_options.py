"""Parses the options of routes that both swarmd's labels and Traefik's can state.

Each function takes the label's name for its message, and raises InvalidArgumentError.
"""

import re
from collections.abc import Iterable
from typing import NamedTuple

from swarmd.errors import InvalidArgumentError

#: The headers in which Authelia, oauth2-proxy, authentik and traefik-forward-auth describe a user.
IDENTITY_HEADERS = (
    *(f"remote-{name}" for name in ("user", "groups", "name", "email")),
    *(f"x-auth-request-{name}" for name in ("user", "groups", "email", "preferred-username")),
    *(f"x-authentik-{name}" for name in ("username", "groups", "name", "email", "uid")),
    "x-authentik-entitlements",
    "x-forwarded-user",
)
#: The content types that the proxy compresses.  Others are compressed already, or are streams.
COMPRESSED_TYPES = (
    *(f"text/{name}" for name in ("html", "css", "plain", "javascript", "xml", "csv")),
    *(f"application/{name}" for name in ("json", "javascript", "xml", "wasm", "rss+xml")),
    "image/svg+xml",
)
#: The total size of the headers that a route may add to an answer.
MAX_ADDED_HEADER_BYTES = 4096
MAX_HEADERS = 50
_MAX_PORT = 65535
_MAX_REQUESTS = 100_000
_HEADER_NAME = re.compile(r"[A-Za-z][A-Za-z0-9_-]{0,63}")
_FRAMING_HEADER = re.compile(
    r"connection|content-length|host|keep-alive|te|trailer|transfer-encoding|upgrade"
)
_AUTH_ADDRESS = re.compile(
    r"([A-Za-z0-9][A-Za-z0-9_-]{0,127}):([1-9][0-9]{0,4})(/[A-Za-z0-9._~@+=/?&:%,-]{0,500})?"
)
_PERIODS_US = {"s": 10**6, "m": 60 * 10**6, "h": 3600 * 10**6}
_MIN_INTERVAL_US = 10
_MAX_REFILL_US = 24 * _PERIODS_US["h"]

#: (name in lower case, value); an empty value removes the header.
Headers = tuple[tuple[str, str], ...]


class AuthAddress(NamedTuple):
    """The service, port and path to which forward auth sends its requests."""

    service: str
    port: int
    #: includes the query
    path: str


def parse_auth_address(label: str, text: str) -> AuthAddress:
    """Parse `SERVICE:PORT[/PATH]`."""
    match = _AUTH_ADDRESS.fullmatch(text)
    if not match or int(match[2]) > _MAX_PORT:
        raise InvalidArgumentError(
            f"label {label}: name a service of the swarm, its port and a path, as in auth:9091/verify"
        )
    return AuthAddress(match[1], int(match[2]), match[3] or "/")


def parse_header_names(label: str, text: str) -> tuple[str, ...]:
    """Parse a comma-separated list of header names, and return them in lower case."""
    names = text.replace(",", " ").split()
    if len(names) > MAX_HEADERS:
        raise InvalidArgumentError(f"label {label}: name at most {MAX_HEADERS} headers")
    return tuple(dict.fromkeys(_parse_header_name(label, name) for name in names))


def _parse_header_name(label: str, name: str) -> str:
    if not _HEADER_NAME.fullmatch(name):
        raise InvalidArgumentError(f"label {label}: write a header's name in letters, digits and -")
    if _FRAMING_HEADER.fullmatch(name.lower()):
        raise InvalidArgumentError(f"label {label}: only the proxy may set {name}: leave it out")
    return name.lower()


def parse_headers(label: str, text: str) -> Headers:
    """Parse lines of `NAME: VALUE`."""
    lines = [line.strip().partition(":") for line in text.split("\n") if line.strip()]
    if not all(colon for _, colon, _ in lines):
        raise InvalidArgumentError(f'label {label}: write lines such as "X-Frame-Options: DENY"')
    return check_headers(label, ((name, value.strip()) for name, _, value in lines))


def check_headers(label: str, pairs: Iterable[tuple[str, str]]) -> Headers:
    """Check and normalise the headers that a route sets in its answers or its requests."""
    headers = tuple((_parse_header_name(label, name), value) for name, value in pairs)
    size = sum(len(name) + len(value) for name, value in headers)
    if len(headers) > MAX_HEADERS or size > MAX_ADDED_HEADER_BYTES:
        raise InvalidArgumentError(
            f"label {label}: set at most {MAX_HEADERS} headers, of {MAX_ADDED_HEADER_BYTES} bytes in all"
        )
    if len(dict(headers)) < len(headers):
        raise InvalidArgumentError(f"label {label}: a header is named twice: join its values")
    if not all(value.isascii() and value.isprintable() for _, value in headers):
        raise InvalidArgumentError(f"label {label}: write a header's value in printable ASCII")
    return headers


def parse_rate(label: str, text: str) -> tuple[int, int]:
    """Parse `20/s` or `20/s,burst=100`, and return it as `check_rate` does."""
    match = re.fullmatch(r"([1-9][0-9]{0,8})/([smh])(?:, ?burst=([1-9][0-9]{0,8}))?", text)
    if not match:
        raise InvalidArgumentError(
            f"label {label}: write a rate such as 20/s, 100/m, 500/h or 20/s,burst=100"
        )
    requests, unit, burst = match.groups()
    return check_rate(label, int(requests), _PERIODS_US[unit], int(burst or requests))


def check_rate(label: str, requests: int, period_us: int, burst: int) -> tuple[int, int]:
    """Check a rate limit, and return (microseconds between two requests, burst)."""
    interval_us = period_us // requests
    if interval_us < _MIN_INTERVAL_US or burst > _MAX_REQUESTS:
        raise InvalidArgumentError(
            f"label {label}: allow at most {_MAX_REQUESTS} requests in a second, or in a burst"
        )
    if burst * interval_us > _MAX_REFILL_US:
        raise InvalidArgumentError(f"label {label}: the burst exceeds a day's requests: lower it")
    return interval_us, burst
