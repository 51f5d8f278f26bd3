"""Parses grants, and decides whether a caller's grants cover what a spec needs.

A grant permits a caller with limited rights one thing that reaches beyond its own stacks. It is
written `KIND` or `KIND=VALUE`, such as `privileged` or `port=8000-8099`. What a spec needs is
written in the same way, so that a refusal can name the grant to ask for. This module does no I/O.
"""

import posixpath
import re
from collections.abc import Iterable

from swarmd.errors import BadRequestError
from swarmd.lib.sites import is_host
from swarmd.model.containers.capabilities import capabilities

BUILD = "build"
MANAGERS = "managers"
#: The grants that take no value.
_PLAIN = (BUILD, "discover", "gpus", MANAGERS, "network-options", "privileged", "unconfined")
#: The grants that take a name.  A final `*` in the name stands for any text.
_NAMED = (
    *("alias", "capability", "config", "device", "label", "log-driver", "network", "secret"),
    *("image", "service", "sysctl", "ulimit", "volume", "volume-driver"),
)
_NAME = re.compile(r"[^\s*,]{1,255}\*?|\*")
_PORTS = re.compile(r"([1-9][0-9]{0,4})(?:-([1-9][0-9]{0,4}))?")
_LAST_PORT = 65535
_READ_ONLY = ":ro"


def parse_grant(text: str) -> str:
    """A grant in normal form.  Raises BadRequestError."""
    kind, is_pair, value = text.partition("=")
    if not text.isprintable():
        raise BadRequestError("a grant has only printable characters")
    if kind in _PLAIN and not is_pair:
        return kind
    if kind == "port":
        first, last = _parse_port_range(value)
        if not 0 < first <= last <= _LAST_PORT:
            raise BadRequestError(f"grant {text}: write port=8080 or port=8000-8099")
        return text
    if kind == "bind":
        path = value.removesuffix(_READ_ONLY)
        if not path.startswith("/") or "*" in path or "{{" in path:
            raise BadRequestError(
                f"grant {text}: write bind=/PATH or bind=/PATH:ro, with the exact path"
            )
        return bind(path, is_read_only=path != value)
    if kind == "host":
        if value != "*" and not is_host(value.lower()):
            raise BadRequestError(
                f"grant {text}: write host=shop.example.com or host=*.example.com"
            )
        return text.lower()
    if kind in _NAMED and _NAME.fullmatch(value):
        return (
            f"{kind}={capabilities([value])[0]}" if kind == "capability" and value != "*" else text
        )
    raise BadRequestError(
        f"unknown grant {text}: write one of {', '.join(_PLAIN)}, or KIND=VALUE with one of bind, "
        f"host, port, {', '.join(_NAMED)}"
    )


def bind(path: str, *, is_read_only: bool) -> str:
    """Return the grant for a bind mount.

    A path with `..` is not normalized, because the part before it may be a symbolic link.
    """
    clean = path if ".." in path.split("/") else posixpath.normpath(path)
    return f"bind={clean}{_READ_ONLY}" if is_read_only else f"bind={clean}"


def covers(grants: Iterable[str], needed: str) -> bool:
    """Whether one of the grants allows what `needed` stands for."""
    return any(_covers(grant, needed) for grant in grants)


def _covers(grant: str, needed: str) -> bool:
    (kind, _, granted) = grant.partition("=")
    (needed_kind, _, value) = needed.partition("=")
    if kind != needed_kind:
        return False
    if kind == "port":
        first, last = _parse_port_range(granted)
        return first <= int(value) <= last
    if kind == "bind":
        # Paths below the granted one are not covered: a task could create a link to anywhere there,
        # and mount that link.
        return value in (granted, granted + _READ_ONLY)
    if kind == "host":  # `*.example.com` covers names at any depth, and wildcards
        return value.endswith(granted[1:]) if granted.startswith("*") else value == granted
    return value.startswith(granted[:-1]) if granted.endswith("*") else value == granted


def _parse_port_range(text: str) -> tuple[int, int]:
    """Return the first and the last port of `80` or `80-89`, or (0, 0) for any other text."""
    match = _PORTS.fullmatch(text)
    return (int(match[1]), int(match[2] or match[1])) if match else (0, 0)
