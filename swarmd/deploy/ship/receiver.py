"""A minimal registry, to which an engine pushes layers for this process.

It listens on the loopback, which all local users share.  So it reads a body only for a repository
with a random name, keeps only layers with the expected digests, and serves no content.
"""

import contextlib
import hashlib
import secrets
import socketserver
import tempfile
import threading
from collections.abc import Callable, Iterator, Mapping, Sequence
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler
from io import BufferedReader
from typing import IO
from urllib.parse import parse_qs

import msgspec

from swarmd.deploy.ship.archives import decompress
from swarmd.engine.archive import digest_of
from swarmd.lib.large_files import choose_large_temp_dir

_CHUNK_BYTES = 1 << 20
_TLS_HANDSHAKE = b"\x16"
_SHUTDOWN_CHECK_INTERVAL_S = 0.005


class _Descriptor(msgspec.Struct, frozen=True, rename="camel"):
    media_type: str
    digest: str


class _Manifest(msgspec.Struct, frozen=True):
    layers: tuple[_Descriptor, ...] = ()


class Receiver(socketserver.ThreadingTCPServer):
    """Receives all but the lowest `known` of an image's `layers`, which are digests of plain tars.

    An engine asks for a layer by the digest of its compressed form, and only the manifest tells
    which layer that is.  So the receiver claims to have every blob until it has seen the manifest.
    """

    daemon_threads = True
    allow_reuse_address = True  # or the port looks taken for a minute after a kill
    request_queue_size = 256  # the containerd store asks for all layers at once

    def __init__(self, layers: Sequence[str], known: int) -> None:
        super().__init__(("127.0.0.1", 0), _Handler)
        self._layer_count = len(layers)
        self._known_count = known
        self._missing_layers = frozenset(layers[known:])
        #: The digests of the blobs that need not be sent.  It is None until the manifest arrives.
        self._skippable_blobs: set[str] | None = None
        self.secret = secrets.token_hex(16)
        self.repository = f"127.0.0.1:{self.server_address[1]}/{self.secret}"
        #: The uncompressed layers that have arrived, by digest.
        self.files: dict[str, IO[bytes]] = {}
        #: Whether any request has named the secret repository.
        self.is_reached = False
        #: The error with which such a request failed, if any.
        self.error = ""
        #: called in another thread when the last wanted layer has arrived
        self.on_complete: Callable[[], None] = lambda: None

    @property
    def is_complete(self) -> bool:
        """Whether all wanted layers have arrived."""
        return len(self.files) == len(self._missing_layers)

    @property
    def has_manifest(self) -> bool:
        """Whether the manifest has arrived, so that another push would send the missing layers."""
        return self._skippable_blobs is not None

    @contextlib.contextmanager
    def serve(self) -> Iterator[None]:
        """Answer requests in other threads, and close the port at the end."""
        threading.Thread(
            target=self.serve_forever, args=(_SHUTDOWN_CHECK_INTERVAL_S,), daemon=True
        ).start()
        try:
            yield
        finally:
            self.shutdown()
            self.server_close()

    def close_files(self) -> None:
        """Delete the layers that have arrived."""
        for file in list(self.files.values()):
            file.close()

    def handle_error(self, request: object, client_address: object) -> None:
        """Print nothing: a cancelled push breaks its connections, and `error` has the rest."""

    def has_blob(self, digest: str) -> bool:
        """Whether the engine may skip this blob."""
        return self._skippable_blobs is None or digest in self._skippable_blobs

    def commit_blob(self, digest: str) -> None:
        """Record an upload's end, which the classic store verifies with `has_blob`."""
        if self._skippable_blobs is not None:
            self._skippable_blobs.add(digest)

    def add_blob(self, blob: IO[bytes]) -> None:
        """Keep the blob's content if it is a wanted layer."""
        with contextlib.ExitStack() as cleanup, decompress(blob) as source:
            file = cleanup.enter_context(tempfile.TemporaryFile(dir=choose_large_temp_dir()))
            hasher = hashlib.sha256()
            while not self.is_complete and (chunk := source.read(_CHUNK_BYTES)):
                hasher.update(chunk)
                file.write(chunk)
            digest = f"sha256:{hasher.hexdigest()}"
            if digest in self._missing_layers and self.files.setdefault(digest, file) is file:
                cleanup.pop_all()
                if self.is_complete:
                    self.on_complete()

    def add_manifest(self, data: bytes) -> bool:
        """Learn from a manifest which blobs are needed, and return whether the push may continue.

        Only the manifest of an attestation is accepted.  That of the image is refused, because the
        engine would record a completed push among the image's names.  The classic store still
        records this repository as a source of each layer that the receiver claims to have.
        """
        layers = msgspec.json.decode(data, type=_Manifest).layers
        if not all(".tar" in layer.media_type for layer in layers):
            return True
        if len(layers) == self._layer_count:
            digests = [layer.digest for layer in layers]
            self._skippable_blobs = set(digests[: self._known_count]) - set(
                digests[self._known_count :]
            )
        return False


class _Handler(BaseHTTPRequestHandler):
    """One connection, with one request of the OCI distribution protocol."""

    server: Receiver
    rfile: BufferedReader
    protocol_version = "HTTP/1.1"
    timeout = 60

    def handle(self) -> None:
        # An engine tries TLS first, and falls back if the answer looks like HTTP.
        if self.rfile.peek(1).startswith(_TLS_HANDSHAKE):
            self.wfile.write(b"HTTP/1.1 400 Bad Request\r\n\r\n")
        else:
            self.handle_one_request()

    def log_message(self, *_args: object, **_kwargs: object) -> None:
        """Print nothing."""

    def _authorize(self) -> None:
        prefix = f"/v2/{self.server.secret}/"
        if not secrets.compare_digest(self.path[: len(prefix)].encode(), prefix.encode()):
            self._respond(HTTPStatus.OK if self.path == "/v2/" else HTTPStatus.NOT_FOUND)
            return
        self.server.is_reached = True
        try:
            self._route(prefix)
        except Exception as error:
            if not isinstance(error, ConnectionError):  # the engine reports that itself
                self.server.error = str(error) or repr(error)
            raise

    do_GET = do_HEAD = do_POST = do_PATCH = do_PUT = _authorize  # noqa: N815 - the base class's names

    def _route(self, prefix: str) -> None:
        target, _, query = self.path.removeprefix(prefix).partition("?")
        upload = {"Location": f"{prefix}blobs/uploads/1", "Docker-Upload-UUID": "1"}
        match self.command, target.split("/"):
            case "HEAD", ["blobs", digest] if self.server.has_blob(digest):
                self._respond(HTTPStatus.OK, {"Docker-Content-Digest": digest})
            case "POST", ["blobs", "uploads", _]:
                self._respond(HTTPStatus.ACCEPTED, upload)
            case "PATCH", ["blobs", "uploads", _]:
                size = self._receive_blob()
                self._respond(HTTPStatus.ACCEPTED, {**upload, "Range": f"0-{size - 1}"})
            case "PUT", ["blobs", "uploads", _]:
                self._receive_blob()
                digest = parse_qs(query)["digest"][0]
                self.server.commit_blob(digest)
                self._respond(HTTPStatus.CREATED, {"Docker-Content-Digest": digest})
            case "PUT", ["manifests", _]:
                data = b"".join(self._read_body())
                if self.server.add_manifest(data):
                    self._respond(HTTPStatus.CREATED, {"Docker-Content-Digest": digest_of(data)})
                else:
                    self._respond(HTTPStatus.FORBIDDEN)
            case _:
                self._respond(HTTPStatus.NOT_FOUND)

    def _receive_blob(self) -> int:
        """Receive a blob, and return its size.  An engine sends a whole blob in one request."""
        with tempfile.TemporaryFile(dir=choose_large_temp_dir()) as blob:
            blob.writelines(self._read_body())
            if size := blob.tell():
                self.server.add_blob(blob)
        return size

    def _read_body(self) -> Iterator[bytes]:
        if self.headers.get("Transfer-Encoding") != "chunked":
            yield from self._read_exactly(int(self.headers.get("Content-Length", 0)))
            return
        while size := int(self.rfile.readline(), 16):
            yield from self._read_exactly(size)
            self.rfile.readline()
        self.rfile.readline()

    def _read_exactly(self, size: int) -> Iterator[bytes]:
        while size > 0:
            # Abort once all missing layers are here, so that the engine stops compressing others.
            if self.server.is_complete or not (chunk := self.rfile.read(min(size, _CHUNK_BYTES))):
                raise ConnectionAbortedError
            size -= len(chunk)
            yield chunk

    def _respond(self, status: HTTPStatus, headers: Mapping[str, str] | None = None) -> None:
        self.send_response_only(status)
        for name, value in {
            "Connection": "close",
            "Content-Length": "0",
            **(headers or {}),
        }.items():
            self.send_header(name, value)
        self.end_headers()
