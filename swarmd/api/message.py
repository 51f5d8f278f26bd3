"""Defines a request and its response as handlers see them, without sockets or a web framework.

The server builds a `Request` from HTTP and writes the `Response` back. The simulator builds
requests directly. A handler is a coroutine that takes a request and returns a response, and raises
SwarmError for every refusal.
"""

from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Mapping

import msgspec

from swarmd.defaults import USER_HEADER
from swarmd.engine.version import ApiVersion
from swarmd.errors import BadRequestError
from swarmd.model.user import ROOT, Caller, Rights

_USER_CHARS = 128
#: The values that Go's httputils.BoolValue reads as false.
_FALSE = frozenset({"", "0", "no", "false", "none"})


class Request(msgspec.Struct, frozen=True, kw_only=True):
    """One request to a path that swarmd answers itself."""

    method: str
    #: The percent-encoded path and query without the API version, such as
    #: "/networks/web?scope=swarm"
    target: str
    #: The decoded values of the route's `{names}`.
    params: Mapping[str, str] = {}
    #: The client's API version, or the default if it names none.
    version: ApiVersion
    #: The decoded first value of each key in the query.
    query: Mapping[str, str] = {}
    #: The names are in lower case.
    headers: Mapping[str, str] = {}
    body: bytes = b""
    #: The client's user as far as the socket reveals it, such as "ops(uid=1000)", or empty.
    principal: str = ""
    #: "unix", or the client's IP address.
    origin: str = ""
    #: The authenticated caller, or None for the owner of the socket.
    caller: Caller | None = None

    def __repr__(self) -> str:
        """Leave out the body, which may be a secret."""
        return f"Request({self.method} {self.target}, {len(self.body)} bytes)"

    @property
    def path(self) -> str:
        """The target without its query."""
        return self.target.partition("?")[0]

    @property
    def rights(self) -> Rights:
        """What the client may do."""
        return ROOT if self.caller is None else self.caller.rights

    def flag(self, name: str) -> bool:
        """A boolean of the query, read as Go does: anything but "", 0, no, false, none is true."""
        return self.query.get(name, "").strip().lower() not in _FALSE

    def header(self, name: str) -> str:
        """Return the header's value, or an empty string if it is absent."""
        return self.headers.get(name.lower(), "")

    def with_user(self) -> Request:
        """The request with the user of USER_HEADER in its principal.  Raises BadRequestError.

        The name is only the client's claim, so the client's own principal stays beside it.
        The header is ignored if the request has an authenticated caller.
        """
        user = self.headers.get(USER_HEADER)
        if not user or self.caller is not None:
            return self
        if len(user) > _USER_CHARS or not user.isprintable():
            raise BadRequestError(
                f"invalid X-Swarmd-User: use at most {_USER_CHARS} printable characters"
            )
        return msgspec.structs.replace(self, principal=f"{user} via {self.principal}")


class Upload(Request, frozen=True, kw_only=True):
    """A request whose body may be too large for memory.  It is never forwarded."""

    chunks: AsyncIterator[bytes]


class Response(msgspec.Struct, frozen=True, kw_only=True):
    """A response.  A generator body is streamed, and closed when the client disconnects."""

    status: int = 200
    headers: Mapping[str, str] = {}
    body: bytes | AsyncGenerator[bytes] = b""


type Handler = Callable[[Request], Awaitable[Response]]
