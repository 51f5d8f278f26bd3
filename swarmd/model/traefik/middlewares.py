"""What a router's middlewares ask for.  A service may use those of any service in its stack."""

import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import NamedTuple

from swarmd.errors import InvalidArgumentError
from swarmd.lib.sites import covers, stem
from swarmd.model.traefik.routers import Section, listed, local_name, unknown_label

_MOST_STEPS = 50
#: As in `routers`.  Compression and retries change no answer.
_KNOWN = re.compile(
    r"redirectscheme\.(scheme=https|permanent=.*|port=443)|basicauth\.(users|realm)=.*"
    r"|stripprefix\.(prefixes=.*|forceslash=.*)|ip(allow|white)list\.sourcerange=.*"
    r"|buffering\.(maxrequestbodybytes=[0-9]{1,18}|mem\w+=.*|retryexpression=.*)"
    r"|chain\.middlewares=.*|(compress|retry)(\.\w+)?=.*",
    re.DOTALL,
)
#: Name → options; None if the services of a stack define it differently.
Defined = Mapping[str, Mapping[str, str] | None]


class Rules(NamedTuple):
    """The sum of a router's middlewares."""

    redirects: bool = False
    #: an htpasswd file; None = no password is asked
    users: str | None = None
    #: networks, with commas; None = all
    allowed: str | None = None
    #: prefixes, of which the first that matches is removed
    stripped: str | None = None
    max_body_bytes: int = 0

    def strips(self, path: str) -> bool:
        """Whether the route with this path loses it.  Raises InvalidArgumentError."""
        for prefix in listed(self.stripped or ""):
            if prefix.removesuffix("/") == stem(path):
                return True
            if covers(path, f"{prefix}*") or covers(f"{prefix}*", path):
                raise InvalidArgumentError(
                    f"only a route's whole path can be stripped: make {prefix:.80} its PathPrefix"
                )
        return False


def merged(sections: Iterable[Section]) -> Defined:
    """The middlewares of several services."""
    found: dict[str, Mapping[str, str] | None] = {}
    for section in sections:
        for name, options in section.items():
            if found.setdefault(name, options) != options:
                found[name] = None
    return found


def rules_of(names: Sequence[str], defined: Defined) -> Rules:
    """Raises InvalidArgumentError if one of them cannot be honoured."""
    rules = Rules()
    for options in _steps(names, defined):
        kinds = {key.partition(".")[0] for key in options}
        if "redirectscheme" in kinds:
            rules = rules._replace(redirects=True)
        if "basicauth" in kinds:
            users = "\n".join(listed(options.get("basicauth.users", "")))
            rules = rules._replace(users=_only(rules.users, users, "basicauth"))
        for kind in sorted(kinds & {"ipallowlist", "ipwhitelist"}):
            networks = options[f"{kind}.sourcerange"]
            rules = rules._replace(allowed=_only(rules.allowed, networks, kind))
        if prefixes := options.get("stripprefix.prefixes"):
            rules = rules._replace(stripped=_only(rules.stripped, prefixes, "stripprefix"))
        if size := int(options.get("buffering.maxrequestbodybytes", 0)):
            rules = rules._replace(max_body_bytes=min(size, rules.max_body_bytes or size))
    return rules


def _only(earlier: str | None, value: str, kind: str) -> str:
    if earlier is not None:
        raise InvalidArgumentError(f"it has two middlewares of the kind {kind}: join them")
    return value


def _steps(names: Sequence[str], defined: Defined) -> Iterator[Mapping[str, str]]:
    """The options of each middleware, and of those in its chain."""
    waiting = list(names)
    for _ in range(_MOST_STEPS):
        if not waiting:
            return
        name = local_name(waiting.pop())
        if name not in defined:
            raise InvalidArgumentError(
                f"no service of its stack has the middleware {name:.80}: define it in their labels"
            )
        if (options := defined[name]) is None:
            raise InvalidArgumentError(
                f"services of its stack define the middleware {name:.80} differently: rename one"
            )
        if problem := unknown_label(f"http.middlewares.{name}.", options, _KNOWN):
            raise InvalidArgumentError(problem)
        waiting += listed(options.get("chain.middlewares", ""))
        yield options
    raise InvalidArgumentError("its chain of middlewares is too long, or a circle: shorten it")
