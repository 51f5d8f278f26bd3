"""The hosts and paths of web sites, limited to characters that mean nothing to a proxy.

A path is a pattern.  `/api` stands for itself and all below it, `/api*` for all that begins so, and
`/api$` for itself alone.  The empty one stands for every path.
"""

import re

BEGINS = "*"
ENDS = "$"
_HOST_CHARS = 253
_PATH_CHARS = 255
_PART = r"[a-z0-9](?:[a-z0-9-]{0,61}[a-z0-9])?"
_HOST = re.compile(rf"(?:\*\.)?(?:{_PART}\.)*(?![0-9]+$){_PART}")
_SEGMENT = r"/(?!\.\.?(?:[/*$]|$))[A-Za-z0-9._~@+=-]+"
_PATH = re.compile(rf"(?:{_SEGMENT})*(?:{_SEGMENT}[*$]?|/\$)?")


def is_host(text: str) -> bool:
    """Whether the text is a domain name in lower case.  It may begin with `*.`."""
    return len(text) <= _HOST_CHARS and _HOST.fullmatch(text) is not None


def wildcard_for(host: str) -> str:
    """Return the wildcard that matches a host.  For a wildcard, that is the wildcard itself."""
    return f"*.{host.partition('.')[2]}"


def is_path(text: str) -> bool:
    """Whether the text is a valid path pattern."""
    return len(text) <= _PATH_CHARS and _PATH.fullmatch(text) is not None


def beginning_with(prefix: str) -> str:
    """Return the pattern for a plain prefix.  The pattern for `/api/` also matches `/api`."""
    return prefix.removesuffix("/") if prefix.endswith("/") else prefix + BEGINS


def stem(path: str) -> str:
    """Return a pattern's plain path, which is `/api` for `/api`, `/api*` and `/api$`."""
    return path.rstrip(BEGINS + ENDS).removesuffix("/")


def path_key(path: str) -> str:
    """Return a pattern's key.  The pattern matches a request if `PATH/?` begins with that key."""
    if path.endswith(BEGINS):
        return path[:-1]
    return f"{path[:-1]}/?" if path.endswith(ENDS) else f"{path}/"


def covers(general: str, special: str) -> bool:
    """Whether the first pattern matches all that the second does."""
    return path_key(special).startswith(path_key(general))
