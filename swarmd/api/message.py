"""A request and its answer, as handlers see them: no sockets, no framework.

The server makes a `Request` out of HTTP and writes the `Response` back; the simulator makes them
itself.  A handler is a coroutine from one to the other and raises SwarmError for every refusal.
"""

from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Mapping
from typing import TypeAlias

import msgspec

from swarmd.defaults import USER_HEADER
from swarmd.engine.version import ApiVersion
from swarmd.errors import BadRequestError
from swarmd.model.user import ROOT, Caller, Rights

_USER_CHARS = 128
#: What Go's httputils.BoolValue takes for false.
_FALSE = frozenset({"", "0", "no", "false", "none"})


class Request(msgspec.Struct, frozen=True, kw_only=True):
    """One request to a path that swarmd answers itself."""

    method: str
    #: path and query as sent, percent-encoded, without the version: "/networks/web?scope=swarm"
    target: str
    #: what the route's `{names}` stand for, decoded
    params: Mapping[str, str] = {}
    #: the client's; the newest offered if it names none
    version: ApiVersion
    #: the first value of each key, decoded
    query: Mapping[str, str] = {}
    #: names in lower case
    headers: Mapping[str, str] = {}
    body: bytes = b""
    #: who asks, as far as the socket knows: "ops(uid=1000)", or empty
    principal: str = ""
    #: where from: "unix" or the address of the peer
    origin: str = ""
    #: None: the owner of the socket
    caller: Caller | None = None

    def __repr__(self) -> str:
        """Without its body, which may be a secret."""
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
        """A header, or empty."""
        return self.headers.get(name.lower(), "")

    def with_user(self) -> "Request":
        """The request with the user of USER_HEADER in its principal.  Raises BadRequestError.

        The name is only the client's claim, so the client's own principal stays beside it.
        A caller speaks for nobody else.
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
    body: bytes | AsyncGenerator[bytes, None] = b""


Handler: TypeAlias = Callable[[Request], Awaitable[Response]]
