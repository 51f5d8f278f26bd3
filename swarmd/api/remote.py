"""Serves the remote API, a TLS listener that each manager opens if the swarm's settings ask so.

While the listener is open, a loop polls the cluster's state four times a second. The loop binds or
closes the port, and renews the certificates. It also ends each connection whose token was revoked,
has expired or has been given other rights.
"""

import asyncio
import logging
import platform
import re
import ssl
from collections.abc import Callable, Collection
from datetime import UTC, datetime
from typing import Protocol

from swarmd.api.access.gate import Gate, Records
from swarmd.api.access.listener_settings import Wanted, operators_certificate, wanted
from swarmd.api.dispatch import RequestRouter
from swarmd.api.listen import BACKLOG
from swarmd.api.message import Request
from swarmd.defaults import API_PROBLEM
from swarmd.engine.version import NEWEST_API
from swarmd.errors import NotManagerError, SwarmError
from swarmd.lib.api_tokens import SERVER_NAME
from swarmd.model.cluster import Cluster
from swarmd.model.spec import SECOND
from swarmd.model.user import Caller
from swarmd.net.connection_limits import Quota, QuotaEntry
from swarmd.net.contexts import api_context
from swarmd.net.tls import TLSProtocol
from swarmd.ports import Credentials, Crypto, Seconds
from swarmd.store.view import View
from swarmd.wire.swarm import Standing
lazy from swarmd.ca import api_certificates

log = logging.getLogger(__name__)

#: The polling interval while the listener is open.
LOOK_S: Seconds = 0.25
#: Connections are closed after this long without a leader, because this manager could miss a
#: revocation.  A pending request gets its error before then.
LEADERLESS_S: Seconds = 12.0
#: The time that a new connection has to send a request with a valid token.
LOGIN_S: Seconds = 30.0
#: The maximum number of unauthenticated connections, which this module calls strangers.
STRANGERS = 512
#: The maximum number of unauthenticated connections from one address.
STRANGERS_OF_ADDRESS = 128
#: The maximum number of connections that use one token.
OF_TOKEN = 256
_HOST_NAME = re.compile(r"[A-Za-z0-9][A-Za-z0-9._-]*")


class Manager(Records, Protocol):
    """What the listener needs from the daemon."""

    def standing(self) -> Standing:
        """This node's swarm status."""
        ...


class RemoteConnection(TLSProtocol):
    """A client's connection.  It counts as a stranger's until a request has a valid token."""

    def __init__(self, context: ssl.SSLContext, api: RemoteApi) -> None:
        super().__init__(
            context, lambda: api.http(self), server_side=True, failed=self._note_failure
        )
        self._api = api
        self._quota_entry = QuotaEntry(self.abort)
        self.host = ""
        #: The time of the latest request with a valid token, or else the time of connecting.
        self.since = asyncio.get_running_loop().time()
        #: The caller of the latest request.
        self.caller: Caller | None = None

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Begin the handshake.  At the limit, an older unauthenticated connection is closed."""
        self.host = str((transport.get_extra_info("peername") or ("",))[0])
        self._quota_entry.take(self._api.strangers, self.host)
        self._api.connections[self] = None
        super().connection_made(transport)

    def connection_lost(self, exc: Exception | None) -> None:
        """Stop counting the connection."""
        self._quota_entry.leave()
        self._api.connections.pop(self, None)
        super().connection_lost(exc)

    def _note_failure(self, error: ConnectionError) -> None:
        if isinstance(error.__cause__, ssl.SSLCertVerificationError):
            self._api.gate.failed(self.host, str(error))

    def belongs_to(self, caller: Caller) -> bool:
        """Record the caller of a request.  Return False if its token has too many connections."""
        is_counted = self.caller is not None and self.caller.digest == caller.digest
        self.caller = caller
        self.since = asyncio.get_running_loop().time()
        return is_counted or self._quota_entry.take(self._api.of_tokens, caller.digest)


class RemoteApi:
    """The listener of one daemon.  `http` makes the protocol that speaks HTTP on a connection."""

    def __init__(
        self,
        manager: Manager,
        gate: Gate,
        http: Callable[[RemoteConnection], asyncio.Protocol],
        crypto: Crypto,
        addresses: Callable[[], Collection[str]],
    ) -> None:
        self._manager = manager
        self._crypto = crypto
        self._addresses = addresses
        self.gate = gate
        self.http = http
        self.strangers = Quota("strangers", STRANGERS_OF_ADDRESS, STRANGERS, takes_all=True)
        self.of_tokens = Quota("connections of one token", OF_TOKEN)
        self.connections: dict[RemoteConnection, None] = {}
        self._server: asyncio.Server | None = None
        self._address: tuple[str, int] | None = None
        #: The TLS context for new connections.
        self._context: ssl.SSLContext | None = None
        #: Everything that the context was built from.  It is rebuilt when this changes.
        self._context_inputs: object = None
        self._context_created_at = datetime.fromtimestamp(0, UTC)
        #: Why the listener does not match the settings, or empty if it does.
        self._problem = ""

    def warnings(self) -> list[str]:
        """Return the warnings that `docker info` shows."""
        return [f"WARNING: {API_PROBLEM}: {self._problem}"] if self._problem else []

    async def run(self, front: RequestRouter) -> None:
        """Run until cancelled."""
        try:
            async with asyncio.TaskGroup() as group:
                group.create_task(self._record_token_uses(front))
                had_leader_at = asyncio.get_running_loop().time()
                while True:
                    await self._follow_settings()
                    now = asyncio.get_running_loop().time()
                    if not (self.connections and self._manager.standing().is_leaderless):
                        had_leader_at = now
                    self._end_connections(now, had_leader_at)
                    await asyncio.sleep(LOOK_S if self._server else 1.0)
        finally:
            self._close()

    async def _follow_settings(self) -> None:
        problem = ""
        try:
            view = self._manager.view()
            await self._serve(view, view.cluster)
        except NotManagerError:
            self._close()
        except (SwarmError, OSError) as error:
            problem = str(error)
        if problem and problem != self._problem:
            log.error(API_PROBLEM, extra={"error": problem})
        self._problem = problem

    async def _serve(self, view: View, cluster: Cluster | None) -> None:
        """Open, move or close the listener according to the settings.

        If a new certificate is unusable, this raises and the previous certificate stays in use.
        """
        settings = wanted(view, cluster) if cluster else None
        if settings is None or settings.address != self._address:
            self._close()
        if settings is None or cluster is None:
            return
        self._renew_context(cluster, settings)
        if self._server is None:
            host, port = settings.address
            self._server = await asyncio.get_running_loop().create_server(
                self._create_connection, host or None, port, backlog=BACKLOG
            )
            self._address = settings.address
            log.info("serving the remote API", extra={"address": f"{host}:{port}"})

    def _create_connection(self) -> RemoteConnection:
        assert self._context is not None
        return RemoteConnection(self._context, self)

    def _renew_context(self, cluster: Cluster, settings: Wanted) -> None:
        client_certificates = "".join(
            f"{token.certificate}\n" for token in cluster.tokens if token.certificate
        )
        now = datetime.fromtimestamp(self._manager.now() / SECOND, UTC)
        advertised = self._manager.standing().node_address
        inputs = (
            settings,
            cluster.signing_root,
            cluster.chain,
            client_certificates,
            advertised,
            now.date(),
        )
        # If the clock has stepped back, the certificate is not valid yet and must be replaced.
        if inputs == self._context_inputs and now >= self._context_created_at:
            return
        self._context_created_at = now
        operator_credentials = None
        if settings.secret is not None:
            chain, key = operators_certificate(self._crypto, settings.secret)
            operator_credentials = Credentials(
                certificate=chain, key=key, trusted=client_certificates
            )
        credentials_by_name = {}
        _, signing_key = cluster.signing_root
        if signing_key:
            local_names = filter(_HOST_NAME.fullmatch, ("localhost", platform.node()))
            names = (*settings.names, *local_names, advertised, *sorted(self._addresses()))
            certificate, key = api_certificates.server_certificate(
                cluster.signing_root, filter(None, names), now
            )
            credentials_by_name[SERVER_NAME] = Credentials(
                certificate=certificate + cluster.chain, key=key, trusted=client_certificates
            )
        self._context = api_context(
            operator_credentials or credentials_by_name[SERVER_NAME], credentials_by_name
        )
        self._context_inputs = inputs

    def _end_connections(self, now: Seconds, had_leader_at: Seconds) -> None:
        for connection in tuple(self.connections):
            caller = connection.caller
            if caller is None:
                must_close = now - connection.since > LOGIN_S
            else:
                is_cut_off = now - max(had_leader_at, connection.since) > LEADERLESS_S
                must_close = is_cut_off or not self.gate.is_current(caller)
            if must_close:
                connection.abort()

    def _close(self) -> None:
        if self._server is not None:
            self._server.close()
            log.info("the remote API is closed")
        self._server = None
        self._address = None
        for connection in tuple(self.connections):
            connection.abort()

    async def _record_token_uses(self, front: RequestRouter) -> None:
        """Store when each token was last used.

        A failed write is not retried here: the token's next request queues it again.
        """
        while True:
            await asyncio.sleep(1.0)
            unrecorded_token_names = tuple(self.gate.unnoted)
            for name in unrecorded_token_names:
                request = Request(
                    method="POST",
                    target=f"/swarmd/tokens/{name}/used",
                    params={"id": name},
                    version=NEWEST_API,
                    principal="swarmd",
                )
                await front.answer("token_used", request)
                self.gate.unnoted.discard(name)
