"""The hosts and paths of web sites, limited to characters that mean nothing to a proxy.

A path is a pattern.  `/api` matches that path and all paths below it.  `/api*` matches every path
that begins with `/api`, such as `/apis`.  `/api$` matches only `/api`.  The empty pattern matches
every path.
"""

import re

#: The suffix of a pattern that matches every path with this beginning.
BEGINS = "*"
#: The suffix of a pattern that matches exactly one path.
ENDS = "$"
_MAX_HOST_CHARS = 253
_MAX_PATH_CHARS = 255
_LABEL = r"[a-z0-9](?:[a-z0-9-]{0,61}[a-z0-9])?"
_HOST = re.compile(rf"(?:\*\.)?(?:{_LABEL}\.)*(?![0-9]+$){_LABEL}")
_SEGMENT = r"/(?!\.\.?(?:[/*$]|$))[A-Za-z0-9._~@+=-]+"
_PATH = re.compile(rf"(?:{_SEGMENT})*(?:{_SEGMENT}[*$]?|/\$)?")


def is_host(text: str) -> bool:
    """Whether the text is a domain name in lower case.  It may begin with `*.`."""
    return len(text) <= _MAX_HOST_CHARS and _HOST.fullmatch(text) is not None


def wildcard_for(host: str) -> str:
    """Return the wildcard that matches a host.  For a wildcard, that is the wildcard itself."""
    return f"*.{host.partition('.')[2]}"


def is_path(text: str) -> bool:
    """Whether the text is a valid path pattern."""
    return len(text) <= _MAX_PATH_CHARS and _PATH.fullmatch(text) is not None


def beginning_with(prefix: str) -> str:
    """Return the pattern for a plain prefix.  The pattern for `/api/` also matches `/api`."""
    return prefix.removesuffix("/") if prefix.endswith("/") else prefix + BEGINS


def stem(path: str) -> str:
    """Return a pattern's plain path, which is `/api` for `/api`, `/api*` and `/api$`."""
    return path.rstrip(BEGINS + ENDS).removesuffix("/")


def path_key(path: str) -> str:
    """Return the prefix by which a pattern is matched.

    To match a request, append the two literal characters `/?` to its path, and test whether the
    result starts with the key.  `/api` has the key `/api/`, `/api*` has `/api`, and `/api$` has
    `/api/?`.
    """
    if path.endswith(BEGINS):
        return path[:-1]
    return f"{path[:-1]}/?" if path.endswith(ENDS) else f"{path}/"


def covers(general: str, special: str) -> bool:
    """Whether the first pattern matches all that the second does."""
    return path_key(special).startswith(path_key(general))
