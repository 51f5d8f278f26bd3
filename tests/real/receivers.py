"""A webhook and a mail server that keep what they get.  They listen in the caller's network namespace."""

import contextlib
import email
import email.policy
import json
import socket
import ssl
import threading
import time
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import NamedTuple

from aiosmtpd.controller import Controller


class Letter(NamedTuple):
    """One message."""

    title: str
    body: str
    #: the target of the request, or the recipient
    to: str
    #: by `time.perf_counter`
    at: float


class Inbox:
    """What has arrived at `address`."""

    def __init__(self) -> None:
        self.address = ""
        self.letters: list[Letter] = []

    def take(self, title: str, body: str, to: str) -> None:
        self.letters.append(Letter(title, body, to, time.perf_counter()))

    def titles(self) -> list[str]:
        """Without the default prefix."""
        return [one.title.removeprefix("swarmd: ") for one in self.letters]


@contextlib.contextmanager
def webhook(host: str = "127.0.0.1", tls: ssl.SSLContext | None = None) -> Iterator[Inbox]:
    """It answers a path that is a number with that status."""
    inbox = Inbox()

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            sent = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
            inbox.take(sent.get("title", ""), sent.get("message") or sent["text"], self.path)
            self.send_response(int(self.path[1:]) if self.path[1:].isdigit() else 200)
            self.send_header("Location", "/")
            self.end_headers()

        def log_message(self, *_: object) -> None:
            pass

    with ThreadingHTTPServer((host, 0), Handler) as server:
        if tls:
            server.socket = tls.wrap_socket(server.socket, server_side=True)
        inbox.address = f"{'https' if tls else 'http'}://{host}:{server.server_port}"
        threading.Thread(target=server.serve_forever, args=(0.05,)).start()
        try:
            yield inbox
        finally:
            server.shutdown()


@contextlib.contextmanager
def mail_server(host: str = "127.0.0.1") -> Iterator[Inbox]:
    """It refuses mail to `nobody@`."""
    inbox = Inbox()

    class Handler:
        async def handle_RCPT(self, _server, _session, envelope, address, _options):  # noqa: N802
            if address.startswith("nobody@"):
                return "550 no such user"
            envelope.rcpt_tos.append(address)
            return "250 OK"

        async def handle_DATA(self, _server, _session, envelope):  # noqa: N802
            mail = email.message_from_bytes(envelope.content, policy=email.policy.default)
            inbox.take(mail["Subject"], mail.get_body().get_content(), envelope.rcpt_tos[0])
            return "250 OK"

    with socket.create_server((host, 0)) as probe:
        port = probe.getsockname()[1]
    server = Controller(Handler(), host, port, server_hostname="mail.test", ready_timeout=60)
    inbox.address = f"mailto://{host}:{port}?from=swarmd@shop.test&to=ops@shop.test"
    server.start()
    try:
        yield inbox
    finally:
        server.stop()
