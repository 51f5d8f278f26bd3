"""The interface to a node's HTTP proxy.

The proxy is a separate process, so it goes on serving while swarmd is stopped.
"""

from collections.abc import Collection, Mapping, Sequence
from typing import Protocol

import msgspec

from swarmd.defaults import MAX_HEADER_BYTES
from swarmd.lib.redact import redacted
from swarmd.ports.traffic import Traffic

#: Maps the IPv4 address of each ready task to None or, for a canary, to the percentage of requests
#: that all canaries get together.
Tasks = Mapping[str, int | None]
#: The tasks by service id.
Servers = Mapping[str, Tasks]
#: The upper bounds of the buckets in a histogram of response times: 25, 50, 100 ms and so on.  One
#: more bucket has all responses that took longer.
ANSWER_TIMES_MS = tuple(25 * 2**number for number in range(12))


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
        """Return the target of one task."""
        return self.exceptions.get(address, self.default)


class RateLimit(msgspec.Struct, frozen=True):
    """A client may send `burst` requests at once, and then one in each interval."""

    interval_us: int
    burst: int


class ForwardAuth(msgspec.Struct, frozen=True):
    """The service that decides whether a request may pass."""

    #: The service's name, as the user wrote it.
    service: str
    port: int
    path: str
    #: The headers of the auth service's answer that are passed to the task, in lower case.
    headers: tuple[str, ...] = ()
    #: the key of that service's route with `is_auth_server`
    route: tuple[str, str] = ("", "")
    #: As in `ProxyRoute`, but set before the auth request.
    request_headers: tuple[tuple[str, str], ...] = ()

    @property
    def host(self) -> str:
        """The `Host` header of the auth requests."""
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
    #: Plain HTTP is redirected to HTTPS.
    redirects: bool = False
    is_h2c: bool = False
    #: without a task, a request waits for one
    waits: bool = False
    cookie: str = ""
    #: The name and password hash of each user.  Without users, no password is asked.
    users: tuple[tuple[str, str], ...] = ()
    #: The networks of the clients that are admitted.  Without any, all are.
    allowed: tuple[str, ...] = ()
    timeout_s: int = 60
    #: 0 = no limit
    max_body_bytes: int = 0
    #: How many server slots (see `Sample`) to reserve if the service may have canaries, so that
    #: adding them needs no restart of the proxy.
    canary_room: int = 0
    #: the header by which a request asks for a canary, or for none
    canary_header: str = ""
    #: The route leads only to canaries.
    is_preview: bool = False
    #: The service's stack.  It is set only if the route has `users`: the routes of one stack share a
    #: budget of time for checking passwords.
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
    #: The route's tasks also get the auth requests of a `ForwardAuth`.
    is_auth_server: bool = False
    #: the `ForwardAuth.headers` of all routes of its service; None if none has forward auth
    identity_headers: tuple[str, ...] | None = None

    @property
    def target(self) -> Target:
        """The target of the service's current version."""
        return Target(self.port, self.is_h2c, self.is_tls)

    def find_targets(self, versions: Mapping[str, int]) -> Targets:
        """Return how to reach each task.

        `versions` has the version of each task, by its address.
        """
        if not self.other_targets:
            return Targets(self.target, {})
        target_by_version = dict(self.other_targets)
        exceptions = {
            address: target_by_version[version]
            for address, version in versions.items()
            if version in target_by_version
        }
        return Targets(self.target, exceptions)

    @property
    def key(self) -> RouteKey:
        """The key under which the route's requests are counted."""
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
    #: The certificate came from a user, so its key may be of any type.
    is_own: bool = False

    def __repr__(self) -> str:
        return redacted(self, "pem")


class ProxyTable(msgspec.Struct, frozen=True, kw_only=True):
    """All that a proxy serves, except for the addresses of the tasks."""

    routes: tuple[ProxyRoute, ...] = ()
    certificates: tuple[SiteCertificate, ...] = ()
    #: the hosts whose routes did not fit into the proxy.  They get 404, even if a wildcard matches
    reserved: tuple[str, ...] = ()
    #: networks whose forwarded headers are believed
    trusted: tuple[str, ...] = ()
    #: Connections from the trusted networks begin with the PROXY protocol.
    expects_proxy_protocol: bool = False
    #: for a client that names no server, or an unknown one
    default_certificate: SiteCertificate | None = None
    #: The limit for the headers of one request or answer.
    max_header_bytes: int = MAX_HEADER_BYTES
    #: The hosts whose ACME challenges the proxy answers.
    challenged: tuple[str, ...] = ()
    #: The thumbprint of the ACME account's key.
    thumbprint: str = ""


class Serving(msgspec.Struct, frozen=True):
    """What a proxy was started with."""

    #: Identifies the proxy's table, and the version of swarmd that has configured it.
    digest: str
    ports: tuple[int, ...]
    #: Whether the proxy has refused a part of the table, and runs without it.  A restarted swarmd
    #: does not know which part and why, so it tries the whole table again.
    has_refusals: bool = False
    #: The source of its connections to tasks, which keeps them in the ingress network.  Empty for
    #: any.
    source_address: str = ""


class Counts(msgspec.Struct, frozen=True, gc=False):
    """The counters of one route on one node.  They only grow while swarmd runs."""

    requests: int = 0
    #: answers with a status of 500 and above, and the dropped requests up to the last `pop_traffic`
    errors: int = 0
    #: further attempts to reach a task; a request that waits makes one each second
    retries: int = 0

    def plus(self, other: Counts, factor: int = 1) -> Counts:
        """Return the sum or, with `factor` -1, the difference."""
        return Counts(
            requests=self.requests + factor * other.requests,
            errors=self.errors + factor * other.errors,
            retries=self.retries + factor * other.retries,
        )


class Sample(msgspec.Struct, frozen=True, kw_only=True):
    """The counters of one server slot.

    A server slot is a place for one task's address in a backend of the proxy, and has nothing to do
    with a service's slots.  The counters only grow, and may include tasks that had the slot before.
    """

    service_id: str
    #: A name that is unique on the slot's node.
    slot: str
    #: The address of the task that has the slot now.
    address: str
    #: attempts that have ended
    requests: int
    #: the attempts that got a status of 500 and above or no answer, even if a retry then succeeded
    errors: int
    #: the number of answers in each bucket of `ANSWER_TIMES_MS`
    times: tuple[int, ...]
    #: answers with a status of 4xx
    client_errors: int = 0


class Proxy(Protocol):
    """This node's proxy.  All coroutines raise OSError or ProgramError."""

    def may_run(self) -> bool:
        """Whether a proxy was started since the host's boot, and not stopped."""
        ...

    async def serving(self) -> Serving | None:
        """Return what the proxy serves, even if an earlier swarmd started it, or None if none runs.

        Once a package update has replaced the proxy's program or a library, `Serving.digest` is
        empty.  That matches no table's digest, so the proxy is restarted.
        """
        ...

    async def kill_if_hung(self) -> bool:
        """Kill the processes that neither answer nor work, and say if there were any.

        Call it once a second, also while other calls wait, because a process counts as hung only
        after several checks.
        """
        ...

    def is_stalled(self) -> bool:
        """Whether `kill_if_hung` suspects the process that takes new connections."""
        ...

    def has_health_checks(self) -> bool:
        """Whether anybody has asked for the health path, as of the last `serving`."""
        ...

    def set_draining(self, *, is_draining: bool) -> None:
        """Set whether the health path fails, from the next `set_servers` or `start` on."""
        ...

    async def start(self, table: ProxyTable, serving: Serving, servers: Servers) -> None:
        """Replace the served table without losing a request.  On failure the old table stays.

        A call of `set_servers` meanwhile does not wait for this one, and applies to the new table too.
        """
        ...

    async def refusal(self, table: ProxyTable) -> str:
        """Return why the proxy would not start with this table, or "" if it would."""
        ...

    async def identify_program(self) -> str:
        """Return a text that changes when the installed program is replaced."""
        ...

    async def list_warnings(self) -> Sequence[str]:
        """Return what the installed program cannot do for the routes, with the remedy."""
        ...

    def set_targets(self, targets: Mapping[RouteKey, Targets]) -> None:
        """Set how routes reach their tasks, from the next `set_servers` or `start` on.

        The targets also apply to the clients of an earlier table.
        """
        ...

    def set_trusted(self, networks: tuple[str, ...]) -> None:
        """Set the part of the table's `trusted` that counts on this node.

        It takes effect as `set_targets` does.
        """
        ...

    async def set_servers(self, servers: Servers) -> bool:
        """Send new requests to these tasks only.

        Return False if some have no slot until a `start`.
        """
        ...

    async def list_busy_addresses(self) -> set[str]:
        """Return the addresses of the tasks with open requests.

        WebSockets, and requests over 11 minutes old, do not count.
        """
        ...

    async def counts(self, routes: Collection[ProxyRoute]) -> Mapping[RouteKey, Counts]:
        """Return the counters of these routes."""
        ...

    async def samples(self, services: Collection[str]) -> Sequence[Sample]:
        """Return the counters for the tasks of these services, if they may have canaries."""
        ...

    async def pop_traffic(
        self, routes: Collection[ProxyRoute]
    ) -> Sequence[tuple[RouteKey, Traffic]]:
        """Return the traffic of these routes since the last call.

        Calls must not overlap.  A key may appear several times.
        """
        ...

    async def stop(self) -> None:
        """Release the ports, and end after the last request."""
        ...
