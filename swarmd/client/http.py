"""A blocking client of Docker's API: HTTP/1.1 over a unix, TCP or TLS socket, one call each.

`http.client` would work, but would cost a fifth of a command's start-up, mostly for parsing mail
headers.  The daemon's responses are simple: a status line, headers, and a body that is chunked, has
a length, or ends with the connection.
"""

import builtins
import contextlib
import itertools
import json
import os
import socket
from collections.abc import Iterator, Mapping, Sequence
from io import BufferedReader
from typing import Any, NamedTuple, Protocol
lazy from urllib.parse import unquote

from swarmd.defaults import (
    API_HOST,
    AS_HEADER,
    ERROR_CODE_HEADER,
    FOLLOWER_SOCKET,
    LEVEL_HEADER,
    MISSING_GRANTS_HEADER,
)
from swarmd.errors import (
    ErrorCode,
    InvalidArgumentError,
    NotFoundError,
    PreconditionError,
    SwarmError,
    UnavailableError,
)
from swarmd.lib.advice import Advice, decode_advice
from swarmd.model.labels import TRAFFIC_LABELS
from swarmd.model.settings import API_LABELS, PUBLISH_ON
from swarmd.old_errors import resolve_code
lazy from swarmd.client import duplex, https
lazy from swarmd.client.duplex import Duplex
lazy from swarmd.client.ssh import Tunnel, forwarded
lazy from swarmd.model.features import OLDEST_LEVEL, WAY_UP

#: A JSON object of the API.
Json = dict[str, Any]

#: The labels that Docker's engine would store and ignore, each with its error text.
_OWN_LABELS = {
    PUBLISH_ON.encode(): "cannot limit a port to an address, and would publish it on all",
    API_LABELS: "has no remote API and no socket for tasks",
    **dict.fromkeys(TRAFFIC_LABELS, "has no routes, probes and canaries"),
}
#: The calls that an upgrade from before 0.6.0 needs, besides the reads of Docker's API.
_WAY_UP_PATHS = ("/swarmd/versions", "/swarmd/backup", "/swarmd/node/vacate", "/swarm/unlock")
#: For each host that has passed `Client.check_version`, whether it is Docker's engine.
_is_docker_by_host: dict[str, bool] = {}
_FROM_DAEMON = "Error response from daemon: "
_CONNECT_TIMEOUT_S = 10.0
_UNQUOTED = frozenset(b"abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789-_.~")
_UPLOAD_CHUNK_BYTES = 1 << 20
_FILE_TYPE = "application/octet-stream"


class ApiError(SwarmError):
    """The daemon's answer was an error.

    Attributes:
        status: the HTTP status.
        message: what the daemon said.
        code: what the daemon sent, or what Docker's message implies.
        missing_grants: the grants that would allow the request.
    """

    def __init__(
        self,
        status: int,
        message: str,
        code: str = "",
        missing_grants: Sequence[str] = (),
        advice: Advice | None = None,
    ) -> None:
        super().__init__(_FROM_DAEMON + message)
        if advice:
            self.with_advice(advice._replace(cause=_FROM_DAEMON + advice.cause))
        self.status = status
        self.message = message
        self.code = resolve_code(code, message) or ErrorCode.UNKNOWN
        self.missing_grants = tuple(missing_grants)

    @property
    def is_not_found(self) -> bool:
        """True if the named object does not exist."""
        return self.status == 404


class Response:
    """A status and a body that is read once, by `read` or piece by piece by `chunks`."""

    def __init__(self, reader: BufferedReader, connection: socket.socket) -> None:
        self._reader = reader
        self._connection = connection
        self.status = int(self._read_line().split(" ", 2)[1])
        self.headers: dict[str, str] = {}
        while line := self._read_line():
            name, _, value = line.partition(":")
            self.headers[name.lower()] = value.strip()

    def read(self) -> bytes:
        """The whole body."""
        return b"".join(self.chunks())

    def chunks(self) -> Iterator[bytes]:
        """Yield the body as it arrives.  The connection is closed when the iteration ends."""
        try:
            if self.headers.get("transfer-encoding") == "chunked":
                yield from self._read_chunked()
            elif "content-length" in self.headers:
                yield self._read_exactly(int(self.headers["content-length"]))
            elif self.status not in (204, 304):
                while data := self._reader.read1(65536):
                    yield data
        finally:
            self.close()

    def close(self) -> None:
        """Close the connection, even if the body has not ended."""
        self._reader.close()
        self._connection.close()

    def abort(self) -> None:
        """End the connection from another thread, which wakes the one that reads."""
        with contextlib.suppress(OSError):  # it is closed already
            self._connection.shutdown(socket.SHUT_RDWR)

    def _read_chunked(self) -> Iterator[bytes]:
        while size := int(self._read_line().partition(";")[0], 16):
            yield self._read_exactly(size)
            self._read_line()
        while self._read_line():
            pass  # trailers

    def _read_exactly(self, size: int) -> bytes:
        data = self._reader.read(size)
        if len(data) < size:
            raise UnavailableError("error during connect: unexpected EOF")
        return data

    def _read_line(self) -> str:
        line = self._reader.readline()
        if not line.endswith(b"\n"):
            raise UnavailableError("error during connect: unexpected EOF")
        return line.rstrip(b"\r\n").decode("latin-1")


class Request(NamedTuple):
    """The arguments of `Client.call`."""

    method: str
    path: str
    query: Mapping[str, str] | None = None
    headers: Mapping[str, str] | None = None
    body: object = None


class Managers(Protocol):
    """The managers of a swarm, of which one is in use at a time (`client.managers`)."""

    def choose(self) -> Tunnel:
        """Return the tunnel to a working manager.  Raises SwarmError."""
        ...

    def send(self, request: Request, patience_s: float | None) -> Response:
        """Send a request to a working manager, as `Client.call` does."""
        ...


class SwarmHost(str):
    """A manager's address that also carries the swarm's other `managers`, to fall back on.

    A client whose host is a plain string talks to that host only.
    """

    __slots__ = ("managers",)
    managers: Managers


class Client:
    """Calls to one daemon.  Paths are unversioned: the daemon answers in its newest version.

    With `patience_s`, a call fails if the daemon sends nothing for that many seconds.
    """

    #: sent with every request
    own_headers: Mapping[str, str] = {}

    def __init__(self, host: str, patience_s: float | None = None) -> None:
        self.host = host
        self._patience_s = patience_s

    def get(self, path: str, query: Mapping[str, str] | None = None) -> Json:
        """The JSON object at `path`.

        Raises:
            ApiError: the daemon refused.
            UnavailableError: no daemon answers.
        """
        api_object: Json = json.loads(self.call("GET", path, query).read())
        return api_object

    def list(self, path: str, query: Mapping[str, str] | None = None) -> builtins.list[Json]:
        """The JSON objects at `path`."""
        api_objects: list[Json] | None = json.loads(self.call("GET", path, query).read())
        return api_objects or []

    def find(self, path: str, query: Mapping[str, str] | None = None) -> Json | None:
        """The JSON object at `path`, or None if there is none."""
        try:
            return self.get(path, query)
        except ApiError as error:
            if error.is_not_found:
                return None
            raise

    def fetch_swarm_info(self) -> Json:
        """The field `Swarm` of `/info`, for which swarmd does not ask its engine."""
        section: Json = self.get("/info", {"only": "swarm"})["Swarm"]
        return section

    def list_networks(self) -> builtins.list[Json]:
        """The swarm's networks, and the engine's unless it is down or hangs."""
        return self.list("/networks", {"local": "optional"})

    def is_swarmd(self) -> bool:
        """Whether the server is swarmd and not a plain engine."""
        return any(
            part["Name"] == "swarmd" for part in self.get("/version").get("Components") or ()
        )

    def check_version(self) -> None:
        """Raise PreconditionError if the daemon is a swarmd before 0.6.0.

        Only the answer to a ping has the daemon's level, so this costs a process one request.
        """
        if self.host in _is_docker_by_host:
            return
        try:
            response = self.call("GET", "/_ping")
            response.read()
            level = int(response.headers.get(LEVEL_HEADER, 0))
            is_docker = not (level or self.is_swarmd())  # swarmd before 0.3 sends no level either
        except ApiError as error:
            if error.status >= 500:
                raise
            return  # the request itself gets the refusal, such as that of a wrong token
        if level < OLDEST_LEVEL and not is_docker:
            raise PreconditionError(
                f"the daemon at {self.host} is older than 0.6.0, which this command needs. {WAY_UP}"
            ).with_code(ErrorCode.TOO_OLD)
        _is_docker_by_host[self.host] = is_docker

    def _check_request(self, method: str, path: str, body: object) -> None:
        """Raise PreconditionError if the daemon may misread the request, or lack a part of its answer."""
        is_plain_read = method in ("GET", "HEAD") and not path.startswith("/swarmd/")
        if is_plain_read or path in _WAY_UP_PATHS:
            return
        self.check_version()
        if _is_docker_by_host.get(self.host) and isinstance(body, dict):
            data = _encoded(body)
            for label, complaint in _OWN_LABELS.items():
                if label in data:
                    raise PreconditionError(
                        f"the daemon at {self.host} is Docker's, which {complaint}: name "
                        "swarmd's with --host"
                    )

    def is_limited(self) -> bool:
        """Whether this client has less than root's rights, and so cannot ask the engine."""
        has_token = self.host.startswith(("https://", f"unix://{FOLLOWER_SOCKET}"))
        has_caller = has_token or AS_HEADER in self.own_headers
        return has_caller and self.get("/swarmd/caller")["Role"] != "administer"

    def post(
        self,
        path: str,
        body: object = None,
        query: Mapping[str, str] | None = None,
        headers: Mapping[str, str] | None = None,
    ) -> object:
        """Post JSON and return the decoded response; None if it is empty."""
        data = self.call("POST", path, query, headers, body).read()
        return json.loads(data) if data.strip() else None

    def delete(self, path: str, query: Mapping[str, str] | None = None) -> None:
        """Delete the object at `path`."""
        self.call("DELETE", path, query).read()

    def call(
        self,
        method: str,
        path: str,
        query: Mapping[str, str] | None = None,
        headers: Mapping[str, str] | None = None,
        body: object = None,
    ) -> Response:
        """Send one request; the response is not read yet, except an error's.

        The body is JSON, bytes, an open file of any size, or an iterator of a tar archive.

        Raises:
            ApiError: any status from 400.
            PreconditionError: the daemon is too old.
            UnavailableError: no daemon answers.
        """
        self._check_request(method, path, body)
        request = Request(method, path, query, {**(headers or {}), **self.own_headers}, body)
        if isinstance(self.host, SwarmHost):
            return self.host.managers.send(request, self._patience_s)
        return self._exchange(request)

    def _exchange(self, request: Request) -> Response:
        method, path, query, headers, body = request
        data = _encoded(body)
        if self.host.startswith("https://"):
            connection = https.connected(self.host, self._patience_s)
            headers = {**(headers or {}), "Authorization": f"Bearer {https.token(self.host)}"}
        else:
            connection = self._connect()
        try:
            if isinstance(body, BufferedReader):
                size = os.fstat(body.fileno()).st_size
                connection.sendall(_encode_head(method, path, query, headers, size, _FILE_TYPE))
                _send_file(connection, body, size)
            elif isinstance(body, Iterator):
                connection.sendall(
                    _encode_head(method, path, query, headers, None, "application/x-tar")
                )
                _send_chunked(connection, body)
            else:
                connection.sendall(_encode_head(method, path, query, headers, len(data)) + data)
            self._await_response(connection)
            reader = connection.makefile("rb")
            response = Response(reader, connection)
        except OSError as error:
            connection.close()
            raise UnavailableError(f"error during connect: {error}") from error
        except UnavailableError as error:
            reader.close()
            connection.close()
            if self.host.startswith("tcp://") and self.host.endswith(":2376"):
                raise UnavailableError(
                    f"{error}: for a token, write the host with https://"
                ) from error
            raise
        if response.status >= 400:
            raise _read_error(response)
        return response

    @contextlib.contextmanager
    def upgrade(
        self, path: str, query: Mapping[str, str] | None = None, body: object = None
    ) -> Iterator[tuple[Duplex, Iterator[bytes]]]:
        """Post a request that turns into a raw stream; yield the connection, and what it receives.

        Raises as `call` does, and OSError.
        """
        self._check_request("POST", path, body)
        data = _encoded(body)
        headers = {"Upgrade": "tcp", **self.own_headers}
        if self.host.startswith("https://"):
            headers["Authorization"] = f"Bearer {https.token(self.host)}"
            stream: Duplex = duplex.TlsDuplex(https.server_at(self.host))
        else:
            stream = duplex.Duplex(_open_socket(self.host, self._locate(), None))
        reader: BufferedReader = BufferedReader(stream)
        with stream.connection, reader:
            stream.send(_encode_head("POST", path, query, headers, len(data)) + data)
            response = Response(reader, stream.connection)
            if response.status >= 400:
                raise _read_error(response)
            try:
                yield stream, iter(lambda: reader.read1(duplex.CHUNK_BYTES), b"")
            finally:
                stream.abort()

    def _connect(self) -> socket.socket:
        return _open_socket(self.host, self._locate(), self._patience_s)

    def _locate(self) -> str:
        """Return the address to connect to.  For ssh://, that is the local end of a tunnel."""
        return local_host(self.host)

    def _await_response(self, connection: socket.socket) -> None:
        """Do nothing.  This hook is called between sending a request and reading its response.

        A subclass may wait here, and raise OSError to time out earlier than the socket.
        """


class UncheckedClient(Client):
    """Sends each request without `check_version`, and so without asking which daemon answers."""

    def _check_request(self, method: str, path: str, body: object) -> None:
        pass


def path(*parts: str) -> str:
    """A URL path with each part percent-encoded: `path("services", name)`."""
    return "/" + "/".join(map(quoted, parts))


def ask_for_values(is_wanted: bool) -> dict[str, str]:
    """Return the query with which a plan or the history shows the values of variables."""
    return {"values": "1"} if is_wanted else {}


def filters(values: Mapping[str, list[str]]) -> dict[str, str]:
    """The `filters` query parameter of a list request."""
    return {"filters": json.dumps(values)} if values else {}


def quoted(text: str) -> str:
    """Percent-encoded, for a path's part or a query's value."""
    return "".join(chr(byte) if byte in _UNQUOTED else f"%{byte:02X}" for byte in text.encode())


def required(kind: str, reference: str, found: Json | None) -> Json:
    """Return `found`, or raise an error like Docker's "service web not found".

    Raises:
        NotFoundError: it is None.
    """
    if found is None:
        raise NotFoundError(kind, reference)
    return found


def _encoded(body: object) -> bytes:
    """Encode a body as JSON.  Bytes stay as they are, and an iterator is sent separately."""
    if isinstance(body, bytes):
        return body
    return b"" if body is None or isinstance(body, Iterator) else json.dumps(body).encode()


def _send_file(connection: socket.socket, file: BufferedReader, size: int) -> None:
    """Send a file in chunks, so that its position shows the progress."""
    with contextlib.suppress(OSError):  # the response says why the daemon read no more
        for offset in range(0, size, _UPLOAD_CHUNK_BYTES):
            connection.sendfile(file, offset, _UPLOAD_CHUNK_BYTES)


def _send_chunked(connection: socket.socket, chunks: Iterator[bytes]) -> None:
    """Send a chunked body.  If the iterator raises, the body is cut off and the daemon drops it."""
    with contextlib.ExitStack() as on_error:
        on_error.callback(connection.close)
        for chunk in itertools.chain(filter(None, chunks), [b""]):
            try:
                connection.sendall(b"%x\r\n%b\r\n" % (len(chunk), chunk))
            except OSError:
                break  # the response says why the daemon read no more
        on_error.pop_all()


def local_host(host: str) -> str:
    """The address by which this process reaches the daemon.  Raises SwarmError."""
    if host.startswith("https://"):
        raise InvalidArgumentError(
            "this command does not work with a token: run it on a manager, or use ssh://USER@HOST"
        )
    if not host.startswith("ssh://"):
        return host
    if isinstance(host, SwarmHost):
        return f"unix://{host.managers.choose().path}"
    return f"unix://{forwarded(host)}"


def resolve_host(host: str) -> str:
    """The address of the daemon that answers for `host` now.  Raises SwarmError."""
    return host.managers.choose().host if isinstance(host, SwarmHost) else host


def _open_socket(host: str, local: str, patience_s: float | None) -> socket.socket:
    scheme, _, address = local.partition("://")
    try:
        if scheme == "unix":
            return _open_unix_socket(address, patience_s)
        if scheme == "tcp":
            name, _, port = address.rpartition(":")
            wait_s = patience_s or _CONNECT_TIMEOUT_S
            connection = socket.create_connection((name.strip("[]"), int(port)), wait_s)
            connection.settimeout(patience_s)
            return connection
    except PermissionError as error:
        raise UnavailableError(
            f"permission denied while trying to connect to the swarmd daemon socket at {host}: run "
            "this as root, or as a member of its group"
        ) from error
    except (OSError, ValueError) as error:
        hint = (
            " For a swarm on other hosts, use -H or `swarmd node add`." if host == API_HOST else ""
        )
        raise UnavailableError(
            f"Cannot connect to the swarmd daemon at {host}. Is the swarmd daemon running?{hint}"
        ) from error
    raise InvalidArgumentError(
        f"unable to parse docker host `{host}`: use unix://, tcp://, ssh:// or https://"
    )


def _open_unix_socket(address: str, patience_s: float | None) -> socket.socket:
    connection = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
    connection.settimeout(patience_s)
    try:
        connection.connect(address)
    except OSError:
        connection.close()
        raise
    return connection


def _encode_head(
    method: str,
    target: str,
    query: Mapping[str, str] | None,
    headers: Mapping[str, str] | None,
    size: int | None,
    content_type: str = "application/json",
) -> bytes:
    if query:
        target += "?" + "&".join(f"{name}={quoted(value)}" for name, value in query.items())
    connection = "Upgrade" if "Upgrade" in (headers or {}) else "close"
    lines = [f"{method} {target} HTTP/1.1", "Host: swarmd", f"Connection: {connection}"]
    lines += [f"{name}: {value}" for name, value in (headers or {}).items()]
    if size is None:
        lines += [f"Content-Type: {content_type}", "Transfer-Encoding: chunked"]
    elif size or method == "POST":
        lines += [f"Content-Type: {content_type}", f"Content-Length: {size}"]
    return "\r\n".join([*lines, "", ""]).encode("latin-1")


def _read_error(response: Response) -> ApiError:
    code = response.headers.get(ERROR_CODE_HEADER, "")
    grants = unquote(response.headers.get(MISSING_GRANTS_HEADER, "")).splitlines()
    message, advice = _read_refusal(response)
    return ApiError(response.status, message, code, grants, advice)


def _read_refusal(response: Response) -> tuple[str, Advice | None]:
    data = response.read()
    try:
        body = json.loads(data)
        message = _name_own_commands(str(body["message"]).strip())
    except ValueError, KeyError, TypeError:
        return data.decode(errors="replace").strip() or f"status {response.status}", None
    advice = decode_advice(body)
    return message, advice._replace(cause=_name_own_commands(advice.cause)) if advice else None


def _name_own_commands(text: str) -> str:
    """Docker's texts advise Docker's commands, which would ask the engine."""
    return text.replace('"docker swarm ', '"swarmd swarm ')
