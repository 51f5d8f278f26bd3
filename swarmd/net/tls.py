"""TLS as an asyncio protocol on memory buffers, with half-close and little memory per connection.

asyncio's own TLS keeps a buffer of 256 KiB per connection and cannot half-close: when a client ends
its side (`docker exec` does when stdin ends) the loop drops the connection and the answer with it.
This protocol stands between a raw transport and any asyncio.Protocol, at either end:

    loop.create_server(lambda: TLSProtocol(context, factory, server_side=True), host, port)

Data goes through OpenSSL in slices of one record (16 KiB), so its buffers stay that small.  A
peer's close_notify ends its side of the connection, and the application's `eof_received` decides
whether to keep writing.  If TCP ends without a close_notify, the stream was truncated (RFC 8446,
§6.1), and the application gets ConnectionResetError.  In TLS 1.3, a client whose certificate is
refused learns that at its first read and not in the handshake (RFC 8446, §4.4.2.4), which its error
explains.
"""

import asyncio
import logging
import ssl
from collections.abc import Callable, Iterable
from typing import cast

from swarmd.ports import Seconds

log = logging.getLogger(__name__)

#: One TLS record.
SLICE_BYTES = 16 * 1024
HANDSHAKE_TIMEOUT_S: Seconds = 10.0
#: How long after `close` the peer may take to read what is queued.
SHUTDOWN_TIMEOUT_S: Seconds = 10.0


class TLSProtocol(asyncio.Protocol):
    """One connection.  `factory` makes the application's protocol once the handshake is done.

    If the handshake fails, `failed` is called with the reason instead.
    """

    def __init__(
        self,
        context: ssl.SSLContext,
        factory: Callable[[], asyncio.BaseProtocol],
        *,
        server_side: bool,
        failed: Callable[[ConnectionError], None] | None = None,
    ) -> None:
        self._incoming = ssl.MemoryBIO()
        self._outgoing = ssl.MemoryBIO()
        #: OpenSSL's state of the connection.
        self.tls = context.wrap_bio(self._incoming, self._outgoing, server_side=server_side)
        self._factory = factory
        self._failed = failed
        self._is_server = server_side
        self._raw: asyncio.Transport | None = None
        #: The application's protocol, or None until the handshake is done.
        self.application: asyncio.Protocol | None = None
        self._timer: asyncio.TimerHandle | None = None
        #: Why the connection was lost, unless the application has closed it.
        self._reason: ConnectionError | None = None
        self._has_received = False
        self._is_reading = True
        #: Whether `_pump` is running, during which OpenSSL must not be asked to shut down.
        self._is_pumping = False
        #: Whether the peer has ended its side.
        self._has_peer_ended = False
        #: Whether our side was asked to end.
        self._is_ending = False
        #: Whether our side has ended.
        self._has_shut_down = False
        #: Whether the transport must be closed once our side has ended.
        self._is_closing = False
        #: Whether the raw transport is gone.
        self._is_lost = False

    # The raw transport calls the following methods.

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Begin the handshake."""
        # uvloop's transports do not subclass asyncio's.
        self._raw = cast("asyncio.Transport", transport)
        loop = asyncio.get_running_loop()
        self._timer = loop.call_later(HANDSHAKE_TIMEOUT_S, self._give_up_handshake)
        self._pump()

    def data_received(self, data: bytes) -> None:
        """Process encrypted bytes from the peer."""
        self._has_received = True
        view = memoryview(data)
        for offset in range(0, len(view), SLICE_BYTES):
            self._incoming.write(view[offset : offset + SLICE_BYTES])
            self._pump()

    def eof_received(self) -> bool:
        """Handle the peer's FIN: a half-close after a close_notify, a truncated stream without one."""
        if not self._has_peer_ended and self._reason is None:
            self._reason = ConnectionResetError("the stream was cut: it ended without close_notify")
        return self._has_peer_ended and not self._is_closing

    def connection_lost(self, exc: Exception | None) -> None:
        """Notify the application, or call `failed` if the handshake was not finished."""
        self._is_lost = True
        self._is_ending = True
        if self._timer is not None:
            self._timer.cancel()
        reason = self._reason or exc
        if self.application is not None:
            self.application.connection_lost(reason)
        else:
            self._report_failure(reason or ConnectionResetError("closed during the TLS handshake"))

    def pause_writing(self) -> None:
        """Pause the application's writing: the send buffer is full."""
        if self.application is not None:
            self.application.pause_writing()

    def resume_writing(self) -> None:
        """Resume the application's writing: the send buffer has room."""
        if self.application is not None:
            self.application.resume_writing()

    # The application's transport calls the following methods.

    @property
    def raw(self) -> asyncio.Transport:
        """The transport of the encrypted bytes."""
        assert self._raw is not None, "not connected yet"
        return self._raw

    @property
    def is_closing(self) -> bool:
        """Whether the connection no longer accepts writes."""
        return self._is_ending or self.raw.is_closing()

    def write(self, data: bytes | bytearray | memoryview) -> None:
        """Encrypt and send.  Like asyncio's transports, ignore the data once our side has ended."""
        if self._is_ending:
            return
        view = memoryview(data)
        for offset in range(0, len(view), SLICE_BYTES):
            self.tls.write(view[offset : offset + SLICE_BYTES])
            self._flush()

    def write_eof(self) -> None:
        """Close the sending direction; the peer can still send."""
        self._is_ending = True
        # Shutting down makes OpenSSL look for the peer's close_notify, and any other data that it
        # finds is a fatal error.  So the received data is read first, even if the application has
        # paused.
        is_still_reading = self._is_pumping or self._has_unread
        if is_still_reading and not self._is_closing:
            return  # `_pump` calls this again.
        if not self._has_shut_down:
            self._has_shut_down = True
            self._shut_down()

    def close(self) -> None:
        """End both sides once what is queued was read, or after SHUTDOWN_TIMEOUT_S."""
        self._is_closing = True
        self._is_ending = True
        if not self._is_pumping:
            self.write_eof()
            self._close_raw()

    def abort(self) -> None:
        """End both sides now, even before the handshake is done."""
        if self._raw is not None and not self._is_lost:
            self._raw.abort()

    def pause_reading(self) -> None:
        """Decrypt nothing more for now."""
        self._is_reading = False
        self.raw.pause_reading()

    def resume_reading(self) -> None:
        """Resume decrypting, starting with the buffered bytes."""
        if not self._is_reading and not self.raw.is_closing():
            self._is_reading = True
            asyncio.get_running_loop().call_soon(self._read_backlog)

    @property
    def is_reading(self) -> bool:
        """Whether reading is not paused and the peer may still send."""
        return self._is_reading and not self._has_peer_ended

    # The following methods move data between the raw transport and the application.

    def _read_backlog(self) -> None:
        """Decrypt the buffered bytes first, or the socket's FIN would overtake their close_notify."""
        self._pump()
        if self._is_reading and not self.raw.is_closing():
            self.raw.resume_reading()

    def _pump(self) -> None:
        """Advance the handshake, and decrypt as much incoming data as possible."""
        if self._is_pumping or self.raw.is_closing():
            return
        self._is_pumping = True
        try:
            if self.application is not None or self._shake_hands():
                self._read()
        except ssl.SSLError as error:
            self._fail(error)
        finally:
            self._is_pumping = False
            self._flush()
        if self._is_closing:
            self.close()
        elif self._is_ending:
            self.write_eof()

    def _shake_hands(self) -> bool:
        """Advance the handshake.  If that completes it, start the application and return True."""
        try:
            self.tls.do_handshake()
        except ssl.SSLWantReadError:
            return False
        self._flush()
        assert self._timer is not None
        self._timer.cancel()
        application = self._factory()
        assert isinstance(application, asyncio.Protocol)
        self.application = application
        application.connection_made(TLSTransport(self))
        return True

    def _read(self) -> None:
        while self._is_reading and not self._has_peer_ended and not self._is_closing:
            try:
                data = self.tls.read(SLICE_BYTES)
            except ssl.SSLWantReadError:
                return
            except ssl.SSLZeroReturnError:
                data = b""
            assert self.application is not None
            if data:
                self.application.data_received(data)
            else:
                self._has_peer_ended = True
                if not self.application.eof_received():
                    self._is_closing = True
            if not self._has_unread:
                return  # Another read would only raise, which costs as much as decrypting.

    @property
    def _has_unread(self) -> bool:
        return bool(self._incoming.pending or self.tls.pending())

    def _flush(self) -> None:
        if self._outgoing.pending:
            self.raw.write(self._outgoing.read())

    def _shut_down(self) -> None:
        try:
            self.tls.unwrap()
        except ssl.SSLWantReadError:
            pass  # Our close_notify is written.  The peer's may or may not follow.
        except ssl.SSLError as error:
            log.debug("TLS connection ended without a proper close", extra={"reason": str(error)})
        self._flush()

    def _close_raw(self) -> None:
        if self.raw.is_closing():
            return
        if self._timer is not None:
            self._timer.cancel()
        loop = asyncio.get_running_loop()
        self._timer = loop.call_later(SHUTDOWN_TIMEOUT_S, self.raw.abort)
        self.raw.close()

    def _fail(self, error: ssl.SSLError) -> None:
        """Handle a fatal error of OpenSSL: send its alert, and nothing more."""
        if self._reason is None:
            self._reason = ConnectionAbortedError(self._describe_error(error))
            self._reason.__cause__ = error.with_traceback(None)
        self._flush()
        self._is_ending = True
        self._is_closing = True
        self._has_shut_down = True

    def _describe_error(self, error: ssl.SSLError) -> str:
        reason = (error.reason or str(error)).lower().replace("_", " ")
        if isinstance(error, ssl.SSLCertVerificationError):
            return f"the peer's certificate is not accepted: {error.verify_message}"
        if not self._is_server and self.application is not None and "alert" in reason:
            return (
                f"the server refused this client's certificate ({reason}); "
                "TLS 1.3 says so only at the client's first read"
            )
        return f"TLS failed: {reason}"

    def _give_up_handshake(self) -> None:
        self._reason = ConnectionAbortedError(f"no TLS handshake within {HANDSHAKE_TIMEOUT_S:g} s")
        self.raw.abort()

    def _report_failure(self, reason: Exception) -> None:
        if not isinstance(reason, ConnectionError):
            reason = ConnectionAbortedError(str(reason))
        if self._failed is not None:
            self._failed(reason)
        elif self._has_received:  # Without data, somebody has only checked that the port is open.
            peer = self.raw.get_extra_info("peername")
            log.info("TLS handshake failed", extra={"peer": peer, "reason": str(reason)})


class TLSTransport(asyncio.Transport):
    """The asyncio transport that the application uses; it delegates to `TLSProtocol`."""

    def __init__(self, protocol: TLSProtocol) -> None:
        super().__init__()
        self._protocol = protocol

    def get_extra_info(self, name: str, default: object = None) -> object:
        """Return ssl_object, peercert, cipher or sslcontext; other names are passed to the socket."""
        tls = self._protocol.tls
        match name:
            case "ssl_object":
                return tls
            case "sslcontext":
                return tls.context
            case "peercert":
                return tls.getpeercert()
            case "cipher":
                return tls.cipher()
            case _:
                return self._protocol.raw.get_extra_info(name, default)

    def set_protocol(self, protocol: asyncio.BaseProtocol) -> None:
        """Hand the connection to another application (an upgraded HTTP request)."""
        assert isinstance(protocol, asyncio.Protocol)
        self._protocol.application = protocol

    def get_protocol(self) -> asyncio.BaseProtocol:
        """Return the application's protocol."""
        assert self._protocol.application is not None
        return self._protocol.application

    def is_closing(self) -> bool:
        """Whether the transport is closing or closed."""
        return self._protocol.is_closing

    def write(self, data: bytes | bytearray | memoryview) -> None:
        """Encrypt and queue."""
        self._protocol.write(data)

    def writelines(self, list_of_data: Iterable[bytes | bytearray | memoryview]) -> None:
        """Encrypt and queue all, as one write."""
        self._protocol.write(b"".join(list_of_data))

    def can_write_eof(self) -> bool:
        """Always true: this transport supports half-close."""
        return True

    def write_eof(self) -> None:
        """End this side; reading goes on."""
        self._protocol.write_eof()

    def close(self) -> None:
        """End both sides, after what is queued."""
        self._protocol.close()

    def abort(self) -> None:
        """End both sides now."""
        self._protocol.abort()

    def is_reading(self) -> bool:
        """Whether data may arrive."""
        return self._protocol.is_reading

    def pause_reading(self) -> None:
        """Stop calling data_received until resume_reading is called."""
        self._protocol.pause_reading()

    def resume_reading(self) -> None:
        """Undo pause_reading."""
        self._protocol.resume_reading()

    def set_write_buffer_limits(self, high: int | None = None, low: int | None = None) -> None:
        """Set the watermarks for pause_writing and resume_writing, in encrypted bytes."""
        self._protocol.raw.set_write_buffer_limits(high, low)

    def get_write_buffer_limits(self) -> tuple[int, int]:
        """Return the write buffer's low and high watermarks."""
        return self._protocol.raw.get_write_buffer_limits()

    def get_write_buffer_size(self) -> int:
        """Return the number of encrypted bytes that the kernel has not taken yet."""
        return self._protocol.raw.get_write_buffer_size()
