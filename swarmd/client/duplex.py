"""A connection on which one thread sends while another receives, and which can be half-closed.

`ssl.SSLSocket` supports neither two threads nor closing only one direction, so TLS runs over memory
buffers here.
"""

import contextlib
import io
import socket
import ssl
import threading
from typing import Any

from swarmd.client.https import Server
from swarmd.lib.api_tokens import SERVER_NAME

CHUNK_BYTES = 1 << 16
_CONNECT_TIMEOUT_S = 10.0


class Duplex(io.RawIOBase):
    """A duplex stream over a plain socket.  Its methods raise OSError."""

    def __init__(self, connection: socket.socket) -> None:
        self.connection = connection

    def readable(self) -> bool:
        """Return True, as the stream can always be read."""
        return True

    def readinto(self, buffer: Any) -> int:
        """Wait for some bytes, and return their number, or 0 at the end of the stream."""
        return self.connection.recv_into(buffer)

    def send(self, data: bytes) -> None:
        """Send all of the data."""
        self.connection.sendall(data)

    def send_eof(self) -> None:
        """End the sending direction."""
        self.connection.shutdown(socket.SHUT_WR)

    def abort(self) -> None:
        """End both directions, which wakes the threads that wait for them."""
        with contextlib.suppress(OSError):
            self.connection.shutdown(socket.SHUT_RDWR)


class TlsDuplex(Duplex):
    """A duplex stream over TLS to a verified remote API."""

    def __init__(self, server: Server) -> None:
        super().__init__(socket.create_connection(server.address, _CONNECT_TIMEOUT_S))
        self.connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self._incoming = ssl.MemoryBIO()
        self._outgoing = ssl.MemoryBIO()
        name = SERVER_NAME if server.root else server.address[0]
        self._tls = server.context.wrap_bio(self._incoming, self._outgoing, server_hostname=name)
        self._lock = threading.Lock()
        self._received = bytearray()
        self._has_ended = False
        try:
            self._shake_hands()
        except OSError:
            self.connection.close()
            raise
        self.connection.settimeout(None)

    def _shake_hands(self) -> None:
        while True:
            with contextlib.suppress(ssl.SSLWantReadError):
                self._tls.do_handshake()
                return  # The handshake's last message stays buffered, and is sent with the request.
            super().send(self._outgoing.read())
            self._incoming.write(self._receive())

    def _receive(self) -> bytes:
        if data := self.connection.recv(CHUNK_BYTES):
            return data
        raise ConnectionResetError("the connection to the manager broke off")

    def readinto(self, buffer: Any) -> int:
        """Wait for some bytes, and return their number, or 0 at the end of the stream."""
        while not (self._received or self._has_ended):
            data = self._receive()
            # All is decrypted at once, because `unwrap` fails if it finds unread data.  Usually
            # SSLWantReadError leaves this block, so `_has_ended` is set only after the peer's
            # close_notify.
            with self._lock, contextlib.suppress(ssl.SSLWantReadError):
                self._incoming.write(data)
                with contextlib.suppress(ssl.SSLZeroReturnError):
                    while plain := self._tls.read(CHUNK_BYTES):
                        self._received += plain
                self._has_ended = True
        size = min(len(buffer), len(self._received))
        buffer[:size] = self._received[:size]
        del self._received[:size]
        return size

    def send(self, data: bytes) -> None:
        """Send all of the data."""
        with self._lock:
            self._tls.write(data)
            encrypted = self._outgoing.read()
        super().send(encrypted)

    def send_eof(self) -> None:
        """End the sending direction with a close_notify."""
        with self._lock:
            with contextlib.suppress(ssl.SSLWantReadError):
                self._tls.unwrap()
            encrypted = self._outgoing.read()
        super().send(encrypted)
