"""Evaluates the usual forms of `redirectregex`, which change only a URL's scheme or host.

They are evaluated here, once for each host, so no user's expression reaches the proxy.
"""

import re
from collections.abc import Mapping
from typing import NamedTuple

from swarmd.errors import InvalidArgumentError
from swarmd.lib.sites import is_host
from swarmd.model.traefik.routers import is_true

#: The accepted expressions.  They mean the same in Go and in Python, name no path, and cannot take
#: long to match.
_USUAL_REGEX = re.compile(
    r"\^?(http(s\??)?|\(https\?\)):(\\?/){2}(\((\?:)?www\\?\.\)\??)?"
    r"([a-z0-9-]|\\?\.){0,253}(\(\[\^/\][*+]\))?(\\?/\??)?(\(/?\.[*+]\)\$?)?"
)
_GROUP = re.compile(r"\$(?:\{([0-9])\}|([0-9])\b)")
_SAMPLE_PATHS = ("/", "/path/?query")
_MAX_REPLACEMENT_CHARS = 300
#: A usual expression has at most four groups: the scheme, `www.`, the host and the path.
_MAX_GROUPS = 4
_UNUSUAL_ERROR = (
    "its redirectregex may change only the host, or http to https: write it as "
    r"^https?://www\.(.+) and https://${1}, or let the application redirect"
)


class Redirect(NamedTuple):
    """One `redirectregex` middleware."""

    regex: str
    replacement: str
    is_permanent: bool

    def follow(self, scheme: str, host: str) -> tuple[str, str]:
        """Return the scheme and host to which a request for `scheme://host` is redirected.

        Raises InvalidArgumentError.
        """
        # Apply the expression to sample URLs.  It is accepted only if it leaves their paths alone.
        origin = f"{scheme}://{host}"
        urls = [re.sub(self.regex, self._expand, origin + path) for path in _SAMPLE_PATHS]
        target = urls[0].removesuffix("/")
        new_scheme, _, new_host = target.partition("://")
        keeps_path = urls == [target + path for path in _SAMPLE_PATHS]
        is_valid = new_scheme in (scheme, "https") and is_host(new_host) and "*" not in new_host
        if not (keeps_path and is_valid):
            raise InvalidArgumentError(_UNUSUAL_ERROR)
        return new_scheme, new_host

    def _expand(self, match: re.Match[str]) -> str:
        """Return the replacement, with Go's `$1` and `${1}` filled in from the match."""
        groups = (match[0], *match.groups(""))

        def look_up(reference: re.Match[str]) -> str:
            number = int(reference[1] or reference[2])
            return groups[number] if number < len(groups) else ""

        return _GROUP.sub(look_up, self.replacement)


def read_redirect(options: Mapping[str, str]) -> Redirect:
    """Read a `redirectregex` middleware.  Raises InvalidArgumentError for an unusual one."""
    regex = options.get("redirectregex.regex", "")
    replacement = options.get("redirectregex.replacement", "")
    permanent = options.get("redirectregex.permanent", "")
    is_short = len(replacement) <= _MAX_REPLACEMENT_CHARS and replacement.count("$") <= _MAX_GROUPS
    if not (is_short and _USUAL_REGEX.fullmatch(regex)):
        raise InvalidArgumentError(_UNUSUAL_ERROR)
    return Redirect(regex, replacement, is_true(permanent))
