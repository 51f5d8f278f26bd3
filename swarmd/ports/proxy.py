"""The HTTP proxy of a node: a process of its own, which goes on serving while swarmd is stopped."""

from collections.abc import Collection, Mapping, Sequence
from typing import Protocol

import msgspec

from swarmd.defaults import MAX_HEADER_BYTES
from swarmd.lib.redact import redacted
from swarmd.ports.traffic import Traffic

#: The IPv4 address of each ready task → None, or of a canary the percentage for all canaries.
Tasks = Mapping[str, int | None]
#: By service id.
Servers = Mapping[str, Tasks]
#: Where each class of answer times ends.  One more class has all that took longer.
ANSWER_TIMES_MS = tuple(25 << number for number in range(12))


class Target(msgspec.Struct, frozen=True):
    """How a route reaches a task."""

    port: int
    is_h2c: bool = False
    is_tls: bool = False


class Targets(msgspec.Struct, frozen=True):
    """How a route reaches each of its tasks."""

    default: Target
    #: by the address of a task
    exceptions: Mapping[str, Target] = {}

    def get(self, address: str) -> Target:
        """That of one task."""
        return self.exceptions.get(address, self.default)


class RateLimit(msgspec.Struct, frozen=True):
    """A client may send `burst` requests at once, and then one in each interval."""

    interval_us: int
    burst: int


class ForwardAuth(msgspec.Struct, frozen=True):
    """The service that decides whether a request may pass."""

    #: as the user has named it
    service: str
    port: int
    path: str
    #: those of its answer that the task gets, in lower case
    headers: tuple[str, ...] = ()
    #: the key of that service's route with `is_auth_server`
    route: tuple[str, str] = ("", "")
    #: as in `ProxyRoute`, but set before the question
    request_headers: tuple[tuple[str, str], ...] = ()

    @property
    def host(self) -> str:
        """The header `Host` of the questions."""
        return f"{self.service}:{self.port}"


class ProxyRoute(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """One route with all that the proxy needs for it.  Its texts have been validated."""

    service_id: str
    host: str
    path: str = ""
    port: int
    #: every request gets 503
    is_closed: bool = False
    strips_path: bool = False
    redirects: bool = False
    is_h2c: bool = False
    #: without a task, a request waits for one
    waits: bool = False
    cookie: str = ""
    #: (name, hash of the password); none = no password is asked
    users: tuple[tuple[str, str], ...] = ()
    #: networks of clients; none = all
    allowed: tuple[str, ...] = ()
    timeout_s: int = 60
    #: 0 = no limit
    max_body_bytes: int = 0
    #: if the service may have canaries: for how many tasks to keep room, so that they need no start
    canary_room: int = 0
    #: the header by which a request asks for a canary, or for none
    canary_header: str = ""
    #: it leads to canaries only
    is_preview: bool = False
    #: set with `users`: the routes of a stack share the time for checking passwords
    stack: str = ""
    #: (version, target) for the service's versions that have another port or protocol
    other_targets: tuple[tuple[int, Target], ...] = ()
    is_tls: bool = False
    #: a host that all requests are redirected to
    redirect_to: str = ""
    is_redirect_temporary: bool = False
    #: (name in lower case, value); an empty value removes the header
    response_headers: tuple[tuple[str, str], ...] = ()
    request_headers: tuple[tuple[str, str], ...] = ()
    compressed_types: tuple[str, ...] = ()
    uses_least_connections: bool = False
    rate: RateLimit | None = None
    forward_auth: ForwardAuth | None = None
    #: its tasks also get the questions of a `ForwardAuth`
    is_auth_server: bool = False
    #: the `ForwardAuth.headers` of all routes of its service; None if none has forward auth
    identity_headers: tuple[str, ...] | None = None

    @property
    def target(self) -> Target:
        """That of the service's current version."""
        return Target(self.port, self.is_h2c, self.is_tls)

    @property
    def needs_new_proxy(self) -> bool:
        """Whether a node of 0.3, which ignores unknown fields, would serve it wrongly."""
        guards = self.forward_auth or self.rate or self.response_headers or self.request_headers
        return bool(guards or self.is_tls or self.redirect_to) and not self.is_closed

    def find_targets(self, versions: Mapping[str, int]) -> Targets:
        """`versions` has the version of each task, by its address."""
        others = dict(self.other_targets)
        tasks = versions.items() if others else ()
        exceptions = {address: others[version] for address, version in tasks if version in others}
        return Targets(self.target, exceptions)

    @property
    def key(self) -> "RouteKey":
        """What its requests are counted under."""
        return self.service_id, self.host + self.path

    def __repr__(self) -> str:
        return f"ProxyRoute({self.host}{self.path}:{self.port})"


#: (service id, host and path)
RouteKey = tuple[str, str]


class SiteCertificate(msgspec.Struct, frozen=True, kw_only=True):
    """What the proxy shows to clients of one host."""

    host: str
    #: the chain, then the key
    pem: str
    #: it came from a user, so its key may be of any type
    is_own: bool = False

    def __repr__(self) -> str:
        return redacted(self, "pem")


class ProxyTable(msgspec.Struct, frozen=True, kw_only=True):
    """All that a proxy serves, but for the tasks."""

    routes: tuple[ProxyRoute, ...] = ()
    certificates: tuple[SiteCertificate, ...] = ()
    #: hosts whose routes found no room: they get 404, also if a wildcard matches them
    reserved: tuple[str, ...] = ()
    #: networks whose forwarded headers are believed
    trusted: tuple[str, ...] = ()
    #: their connections begin with the PROXY protocol
    expects_proxy_protocol: bool = False
    #: for a client that names no server, or an unknown one
    default_certificate: SiteCertificate | None = None
    #: of one request or answer
    max_header_bytes: int = MAX_HEADER_BYTES
    #: the hosts whose ACME challenges the proxy answers, and the thumbprint of the account's key
    challenged: tuple[str, ...] = ()
    thumbprint: str = ""


class Serving(msgspec.Struct, frozen=True):
    """What a proxy was started with."""

    #: of its table, and of the swarmd that has configured it
    digest: str
    ports: tuple[int, ...]
    #: it lacks a part of the table, so a swarmd that does not know why tries the whole again
    has_refusals: bool = False
    #: of its connections to tasks, which keeps them in the ingress network; empty = any
    source_address: str = ""


class Counts(msgspec.Struct, frozen=True, gc=False):
    """Of one route on one node.  They only grow while swarmd runs."""

    requests: int = 0
    #: answers with a status of 500 and above, and the dropped requests up to the last `pop_traffic`
    errors: int = 0
    #: further attempts to reach a task; a request that waits makes one each second
    retries: int = 0

    def plus(self, other: "Counts", factor: int = 1) -> "Counts":
        """The sum, or with `factor` -1 the difference."""
        pairs = zip(*map(msgspec.structs.astuple, (self, other)), strict=True)
        return Counts(*(mine + factor * theirs for mine, theirs in pairs))


class Sample(msgspec.Struct, frozen=True, kw_only=True):
    """The counters of a place for a task.  They grow, and may include tasks that had it before."""

    service_id: str
    #: names it among those of its node
    slot: str
    #: of the task that has it now
    address: str
    #: attempts that have ended
    requests: int
    #: those with a status of 500 and above, or without an answer, even if another task gave one
    errors: int
    #: answers by the classes of `ANSWER_TIMES_MS`
    times: tuple[int, ...]
    #: answers with a status of 4xx; 0 from a node of 0.3
    client_errors: int = 0


class Proxy(Protocol):
    """This node's proxy.  All coroutines raise OSError or ProgramError."""

    def may_run(self) -> bool:
        """Whether one was started since the host's boot, and not stopped."""
        ...

    async def serving(self) -> Serving | None:
        """What it serves, also if an earlier swarmd started it; None if it does not run.

        Once an update has replaced its program or a library, the digest is empty, and so unwanted.
        """
        ...

    async def kill_if_hung(self) -> bool:
        """Kill the processes that neither answer nor work, and say if there were any.

        Call it once a second, also while other calls wait: the verdict takes several checks.
        """
        ...

    def is_stalled(self) -> bool:
        """Whether `kill_if_hung` suspects the process that takes new connections."""
        ...

    def has_health_checks(self) -> bool:
        """Whether anybody has asked for the health path, as of the last `serving`."""
        ...

    def set_draining(self, *, is_draining: bool) -> None:
        """Whether the health path fails, from the next `set_servers` or `start` on."""
        ...

    async def start(self, table: ProxyTable, serving: Serving, servers: Servers) -> None:
        """Serve this table instead of the last, and lose no request.  On failure the last stays.

        A call of `set_servers` meanwhile does not wait for it, and holds for the new table too.
        """
        ...

    async def refusal(self, table: ProxyTable) -> str:
        """Why it would not start with this table; empty if it would."""
        ...

    async def identify_program(self) -> str:
        """A text that changes when the installed program is replaced."""
        ...

    async def list_warnings(self) -> Sequence[str]:
        """What the installed program cannot do for the routes, with the remedy."""
        ...

    def set_targets(self, targets: Mapping[RouteKey, Targets]) -> None:
        """They hold from the next `set_servers` or `start` on, also for an earlier table's clients."""
        ...

    def set_trusted(self, networks: tuple[str, ...]) -> None:
        """The part of the table's `trusted` that counts on this node.  It holds as `set_targets` does."""
        ...

    async def set_servers(self, servers: Servers) -> bool:
        """Send new requests to these tasks only.  False if some have no room before a `start`."""
        ...

    async def list_busy_addresses(self) -> set[str]:
        """The tasks with open requests.  WebSockets, and requests over 11 minutes old, do not count."""
        ...

    async def counts(self, routes: Collection[ProxyRoute]) -> Mapping[RouteKey, Counts]:
        """The counters of these routes."""
        ...

    async def samples(self, services: Collection[str]) -> Sequence[Sample]:
        """The counters for the tasks of these services, if they may have canaries."""
        ...

    async def pop_traffic(
        self, routes: Collection[ProxyRoute]
    ) -> Sequence[tuple[RouteKey, Traffic]]:
        """What these routes have done since the last call, which must have ended.  A key may repeat."""
        ...

    async def stop(self) -> None:
        """Release the ports, and end after the last request."""
        ...
