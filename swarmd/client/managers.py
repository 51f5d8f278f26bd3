"""Sends a command's requests to a working manager of a swarm that this user's files remember.

The module `remembered` stores the swarm's managers in `~/.config/swarmd`.  A read that gets no
answer is repeated on another manager.  A write that may have arrived is never repeated, because the
write could then be applied twice.
"""

import contextlib
import hashlib
import select
import socket
import threading
import time
from collections.abc import Callable

from swarmd.client import manager_choice as choice
from swarmd.client import remembered, ssh
from swarmd.client.http import (
    ApiError,
    Client,
    Json,
    Request,
    Response,
    SwarmHost,
    UncheckedClient,
    path,
)
from swarmd.client.manager_choice import Record, Usability, Verdict
from swarmd.client.polling import Deadline, is_outage
from swarmd.errors import ErrorCode, PreconditionError, StateError, SwarmError, UnavailableError

#: The timeout for ssh to connect, and for a daemon to answer, while other hosts are left to try.
_SHORT_TIMEOUT_S = 3
#: The same timeout for the only host, or over a slow link.
_LONG_TIMEOUT_S = 20
#: After this long without an answer, the manager is pinged to see whether it is alive.
_LIVENESS_INTERVAL_S = 2.0
_READS_BY_POST = ("/swarmd/plan", "/swarmd/whatif")
_SILENT = Verdict(Usability.NONE, "does not answer")
_CHECK_OUTCOME_ADVICE = "It may have been carried out: check that before you run the command again"


def open_swarm(
    say: Callable[[str], None], *, is_pinned: bool = False, record_name: str = "swarm"
) -> SwarmHost:
    """Return the recorded swarm as a client's host, without connecting.  Raises StateError.

    `say` is called with a note if another manager stands in.  With `is_pinned`, only the recorded
    host is used.
    """
    try:
        record = choice.parse_record(remembered.read(record_name), remembered.read("logins"))
    except (KeyError, TypeError, ValueError) as error:
        raise StateError(f"{remembered.file(record_name)} is damaged: delete it") from error
    host = SwarmHost(record.host)
    host.managers = _Managers(record, record_name, say, is_pinned=is_pinned)
    return host


class _TunnelClient(UncheckedClient):
    """A client of one host, for requests that the client of the whole swarm has checked.

    With `is_alive`, it waits for an answer only while that is true.
    """

    def __init__(
        self,
        tunnel: ssh.Tunnel,
        patience_s: float | None,
        is_alive: Callable[[], bool] | None = None,
    ) -> None:
        super().__init__(tunnel.host, patience_s)
        self._tunnel = tunnel
        self._is_alive = is_alive

    def _locate(self) -> str:
        return f"unix://{self._tunnel.path}"

    def _await_response(self, connection: socket.socket) -> None:
        """Wait for the response while the manager shows that it is alive.

        A host that has lost power closes no connection, and ssh needs a minute to notice.
        """
        if self._is_alive is None or (self._patience_s or _LONG_TIMEOUT_S) <= _LIVENESS_INTERVAL_S:
            return
        deadline = Deadline(self._patience_s or float("inf"))
        while not select.select([connection], [], [], _LIVENESS_INTERVAL_S)[0]:
            if deadline.has_passed or not self._is_alive():
                raise TimeoutError("timed out")


class _Managers:
    """The `Managers` of one command.  Its threads share them."""

    def __init__(
        self, record: Record, record_name: str, say: Callable[[str], None], *, is_pinned: bool
    ) -> None:
        self._record = record
        self._saved_record = record
        self._record_name = record_name
        self._notify = say
        self._is_pinned = is_pinned
        self._lock = threading.RLock()
        #: The tunnels stay open after a change of manager, since a stream may still use one.
        self._tunnels: dict[str, ssh.Tunnel] = {}
        self._current_host = ""
        #: Whether the current manager may be used without probing it again.
        self._is_trusted = False
        #: After this deadline, a write probes the manager even if it is trusted.
        self._fresh_until = Deadline(0)
        #: the manager that got each write with an unknown outcome
        self._receiver_by_unconfirmed_write: dict[bytes, str] = {}
        #: Whether the pinned host is in no swarm, which this command is about to change.
        self._is_in_no_swarm = False

    def choose(self, *, is_checked: bool = True) -> ssh.Tunnel:
        """See `Managers`.

        With `is_checked`, the manager is probed again unless it has answered a moment ago.  A read
        skips that probe, because it can be repeated on another manager.
        """
        with self._lock:
            is_stale = is_checked and self._fresh_until.has_passed
            if is_stale or not (self._is_trusted and self._tunnels[self._current_host].is_open):
                self._is_trusted = False
                self._search()
            return self._tunnels[self._current_host]

    def send(self, request: Request, patience_s: float | None) -> Response:
        """See `Managers`."""
        if request.method not in ("GET", "HEAD") and request.path not in _READS_BY_POST:
            return self._write(request, patience_s)
        failed_tunnels: list[ssh.Tunnel] = []
        tunnel = self.choose(is_checked=False)
        while True:
            try:
                return self._read(tunnel, request, patience_s)
            except SwarmError as error:
                failed_tunnels.append(tunnel)
                if not is_outage(error):
                    raise
                tunnel = self.choose(is_checked=False)
                if tunnel in failed_tunnels:
                    raise

    def _read(self, tunnel: ssh.Tunnel, request: Request, patience_s: float | None) -> Response:
        # Giving up on a silent manager early helps only if there is another one to ask.
        has_fallback = len(self._list_candidates()) > 1
        is_alive = (lambda: self._is_alive(tunnel)) if has_fallback else None
        return self._call(_TunnelClient(tunnel, patience_s, is_alive), request)

    def _write(self, request: Request, patience_s: float | None) -> Response:
        tunnel = self.choose()
        if self._receiver_by_unconfirmed_write:
            receiver = self._receiver_by_unconfirmed_write.get(_fingerprint(request), tunnel.host)
            if receiver != tunnel.host:
                raise PreconditionError(
                    f"{receiver} did not confirm a change. {_CHECK_OUTCOME_ADVICE}"
                )
        try:
            response = self._call(_TunnelClient(tunnel, patience_s), request)
        except ApiError as error:
            if error.code is ErrorCode.OUTCOME_UNKNOWN:
                self._receiver_by_unconfirmed_write[_fingerprint(request)] = tunnel.host
            raise
        except UnavailableError as error:
            self._receiver_by_unconfirmed_write[_fingerprint(request)] = tunnel.host
            raise UnavailableError(
                f"the connection to {tunnel.host} broke before it confirmed a change. {_CHECK_OUTCOME_ADVICE}"
            ) from error
        if self._is_in_no_swarm:
            self._record_new_swarm(tunnel)
        return response

    def _call(self, client: _TunnelClient, request: Request) -> Response:
        try:
            response = client.call(*request)
        except SwarmError as error:
            if is_outage(error):
                self._is_trusted = False
            raise
        self._fresh_until = Deadline(_LIVENESS_INTERVAL_S)
        return response

    def _is_alive(self, tunnel: ssh.Tunnel) -> bool:
        try:
            _TunnelClient(tunnel, self._choose_timeout_s()).call("GET", "/_ping").read()
        except ApiError:
            return True
        except SwarmError, OSError:
            with self._lock:
                failed_at = {**self._record.failed_at, tunnel.host: _now()}
                self._record = self._record._replace(failed_at=failed_at)
            return False
        return True

    def _record_new_swarm(self, tunnel: ssh.Tunnel) -> None:
        """Follow the first host into the swarm that this command has made it form, join or restore."""
        with contextlib.suppress(SwarmError, OSError):  # the write has succeeded
            swarm = _TunnelClient(tunnel, _LONG_TIMEOUT_S).fetch_swarm_info()
            if swarm.get("NodeID"):
                self._record = choice.learn(Record(self._record.host, self._record.logins), swarm)
                self._is_in_no_swarm = False
                self._save()

    # ---- the search

    def _list_candidates(self) -> list[str]:
        """Return the hosts to try, in order.  The current manager stays first while it works."""
        if self._is_pinned:
            return [self._record.host]
        now = _now()
        hosts = choice.list_candidates(self._record, now)
        if self._current_host and not choice.is_avoided(self._record, self._current_host, now):
            return list(dict.fromkeys((self._current_host, *hosts)))
        return hosts

    def _choose_timeout_s(self) -> int:
        is_patient = self._record.is_slow or len(self._list_candidates()) == 1
        return _LONG_TIMEOUT_S if is_patient else _SHORT_TIMEOUT_S

    def _search(self) -> None:
        """Find a usable manager, and switch to it.  Raises UnavailableError.

        The hosts are tried one at a time, since ssh may prompt the user.
        """
        verdicts: dict[str, Verdict] = {}
        timed_out = []
        # The candidates are listed anew each time, because a worker's answer may name more managers.
        while host := self._find_unprobed(verdicts):
            timeout_s = self._choose_timeout_s()
            deadline = Deadline(timeout_s)
            verdicts[host] = self._probe(host, timeout_s)
            if verdicts[host].usability is Usability.MANAGER:
                break
            if timeout_s < _LONG_TIMEOUT_S and deadline.has_passed:
                timed_out.append(host)
        if timed_out and not self._pick(verdicts):
            # This machine's own link may be slow, so give one host the long timeout.
            verdicts[timed_out[0]] = self._probe(timed_out[0], _LONG_TIMEOUT_S)
        if not (host := self._pick(verdicts)):
            is_logged_in = any(tunnel.is_open for tunnel in self._tunnels.values())
            failure = UnavailableError if is_logged_in else ssh.LoginError
            raise failure(self._describe_failure(verdicts))
        self._switch(host, verdicts)

    def _find_unprobed(self, verdicts: dict[str, Verdict]) -> str:
        """Return the first candidate that has no verdict yet, or an empty string."""
        return next((host for host in self._list_candidates() if host not in verdicts), "")

    def _pick(self, verdicts: dict[str, Verdict]) -> str:
        """Return the most usable host, or an empty string if none is usable."""
        usable = [Usability.MANAGER, Usability.LEADERLESS, Usability.LAST_RESORT]
        if self._is_pinned:
            usable.append(Usability.WORKER)
        hosts = (
            host
            for kind in usable
            for host, verdict in verdicts.items()
            if verdict.usability is kind
        )
        return next(hosts, "")

    def _switch(self, host: str, verdicts: dict[str, Verdict]) -> None:
        """Use this host from now on, tell the user of a fallback, and record who has failed."""
        record = self._record
        now = _now()
        is_stand_in = host != (self._current_host or record.host)
        is_last_resort = len(verdicts) > 1 and verdicts[host].usability is not Usability.MANAGER
        if is_stand_in or (is_last_resort and not self._current_host):
            has_failed = self._current_host and choice.is_avoided(record, self._current_host, now)
            troubles = {self._current_host: _SILENT} | verdicts if has_failed else verdicts
            self._notify(choice.describe_choice(record, host, troubles))
        failed_at = {**record.failed_at, **dict.fromkeys(verdicts, now)}
        failed_at = {
            failed_host: at
            for failed_host, at in failed_at.items()
            if now - at < choice.AVOIDED_S and failed_host != host
        }
        self._record = record._replace(failed_at=failed_at)
        self._current_host = host
        self._is_trusted = True
        self._fresh_until = Deadline(_LIVENESS_INTERVAL_S)
        self._save()

    def _probe(self, host: str, limit_s: int) -> Verdict:
        try:
            client = _TunnelClient(self._log_in(host, limit_s), limit_s)
        except UnavailableError as error:
            advice = str(error).removeprefix(f"cannot connect to {host}: ")
            return _SILENT._replace(remedy=advice)
        try:
            swarm = client.fetch_swarm_info()
            verdict = choice.judge(self._record, host, swarm, knows_first=False)
            if verdict.usability is Usability.NONE and self._knows_first(client, swarm):
                verdict = choice.judge(self._record, host, swarm, knows_first=True)
        except ApiError as error:
            usability = Usability.LAST_RESORT if host == self._record.host else Usability.NONE
            return Verdict(usability, "has a swarmd that does not work", error.message)
        except UnavailableError, OSError:
            return _SILENT._replace(remedy="see `systemctl status swarmd` there")
        self._is_in_no_swarm = self._is_pinned and swarm.get("LocalNodeState") == "inactive"
        if swarm.get("NodeID") and verdict.usability is not Usability.NONE:
            self._record = choice.learn(self._record, swarm)
        return verdict

    def _log_in(self, host: str, limit_s: int) -> ssh.Tunnel:
        if host not in self._tunnels or not self._tunnels[host].is_open:
            short_deadline = Deadline(_SHORT_TIMEOUT_S)
            self._tunnels[host] = ssh.open_tunnel(host, limit_s)
            self._record = self._record._replace(is_slow=short_deadline.has_passed)
        return self._tunnels[host]

    def _knows_first(self, client: Client, swarm: Json) -> bool:
        """Whether the host's swarm has the recorded first host as a node.

        A record without `cluster_id` identifies its swarm only by that host, which may be a worker now.
        """
        record = self._record
        if record.cluster_id or not (record.first_id and swarm.get("ControlAvailable")):
            return False
        return client.find(path("nodes", record.first_id)) is not None

    def _describe_failure(self, verdicts: dict[str, Verdict]) -> str:
        lines = choice.describe_failure(verdicts)
        if self._is_pinned:
            return (
                f"this command acts on one host, so no other manager was tried:\n{lines}\n"
                "To choose the host, add -H ssh://USER@HOST."
            )
        return (
            f"cannot reach a manager of the swarm:\n{lines}\n"
            "To use another manager, add -H ssh://USER@HOST. To forget this swarm, delete "
            f"{remembered.file(self._record_name)}."
        )

    def _save(self) -> None:
        """Save the record, unless its file was deleted or names another swarm by now.

        Errors are ignored, because a command works without the file.
        """
        if self._record == self._saved_record:
            return
        with contextlib.suppress(OSError, StateError):
            stored = remembered.read(self._record_name)
            is_same_swarm = stored.get("ClusterID", "") in ("", self._saved_record.cluster_id)
            if is_same_swarm and stored.get("Host") == self._record.host:
                remembered.keep(self._record_name, choice.format_record(self._record))
                self._saved_record = self._record


def _fingerprint(request: Request) -> bytes:
    body = request.body if isinstance(request.body, bytes | dict | list) else None
    text = repr((request.method, request.path, request.query, body))
    return hashlib.sha256(text.encode()).digest()


def _now() -> float:
    return time.time()  # noqa: TID251 - a later command compares it
