"""What the installed HAProxy can do, and what the routes lack if it cannot do everything."""

import re
from collections.abc import Iterable
from enum import Enum, auto

from swarmd.errors import ProgramError
from swarmd.ports.proxy import ProxyRoute

_MIN_VERSION = (2, 4)
_MIN_FILTERS_VERSION = (2, 5)


class Lua(Enum):
    """How much of Lua a build has."""

    NONE = auto()
    ACTIONS = auto()
    #: A build with filters has actions too.
    FILTERS = auto()


WARNINGS = {
    Lua.NONE: (
        "HAProxy was built without Lua, so a client may repeat a POST that its task has dropped, "
        "and a burst of new logins gets 429: install HAProxy 2.6 or later with Lua"
    ),
    Lua.ACTIONS: (
        "with HAProxy 2.4, a client may repeat a POST that its task drops during the upload or "
        "after an interim answer: install HAProxy 2.6 or later"
    ),
}


def describe_unsupported(routes: Iterable[ProxyRoute], lua: Lua) -> str:
    """Return why the build cannot serve one of these routes, or "" if it can serve all."""
    if lua is Lua.NONE:
        for route in routes:
            # A request can track three counters.  Without Lua, the password check needs the one
            # that the rate limit uses.
            if route.forward_auth or (route.rate and route.users):
                option = "forward auth" if route.forward_auth else "a rate limit beside passwords"
                return f"{option} needs Lua: install HAProxy 2.6 or later with Lua"
    return ""


def choose_flags(text: str) -> list[str]:
    """Return the flags that suit the build with this output of `haproxy -vv`."""
    # Before 2.8 a thread's cache of free memory cannot grow, and a few of our large buffers fill it.
    # The shared cache saves a tenth of a request's instructions.  Before 2.6, -dM means something else.
    return ["-dMglobal"] if re.match(r"HAProxy version 2\.[67]\b", text) else []


def parse_build(text: str) -> Lua:
    """Parse the output of `haproxy -vv`.  Raises ProgramError if the version is too old."""
    match = re.search(r"version (\d+)\.(\d+)", text)
    version = (int(match[1]), int(match[2])) if match else _MIN_VERSION
    if match and version < _MIN_VERSION:
        raise ProgramError(f"HAProxy has {match[0]}: install 2.4 or later")
    if "+LUA" not in text.split():
        return Lua.NONE
    return Lua.FILTERS if version >= _MIN_FILTERS_VERSION else Lua.ACTIONS
