"""A TLS front that makes pebble behave like Boulder, the server of Let's Encrypt.

    python -m tests.real.routes.boulder ADDRESS PORT PEBBLE_PORT CERTIFICATE KEY

A challenge stays `pending` during its validation, and a second POST to it gets 409.  The first read
of an order, authorization or certificate gets 404, as from a replica that lags.
"""

import contextlib
import http.client
import json
import os
import ssl
import sys
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import urlsplit

VALIDATION_S = 5
Response = tuple[int, list[tuple[str, str]], bytes]
#: by the path of a challenge: its JSON, and the path of its authorization
challenges: dict[str, tuple[object, str]] = {}
posted_paths: set[str] = set()


def ask_pebble(method: str, path: str, body: bytes = b"") -> Response:
    context = ssl.create_default_context(cafile=certificate)
    connection = http.client.HTTPSConnection(address, int(pebble_port), context=context)
    headers = {"User-Agent": "boulder", "Content-Type": "application/jose+json"}
    with contextlib.closing(connection):
        connection.request(method, path, body, {"Host": f"{address}:{port}", **headers})
        response = connection.getresponse()
        return response.status, response.getheaders(), response.read()


def build_response(status: int, content: object, *headers: tuple[str, str]) -> Response:
    nonce = dict(ask_pebble("HEAD", "/nonce-plz")[1])["Replay-Nonce"]
    return status, [("Replay-Nonce", nonce), *headers], json.dumps(content).encode()


def respond(method: str, path: str, body: bytes) -> Response:
    is_first = path not in posted_paths
    posted_paths.add(path)
    if path in challenges:
        if not is_first:
            return build_response(409, {"type": "urn:ietf:params:acme:error:conflict"})
        threading.Timer(VALIDATION_S, ask_pebble, (method, path, body)).start()
        challenge, authorization = challenges[path]
        link = f'<https://{address}:{port}{authorization}>;rel="up"'
        return build_response(200, challenge, ("Link", link))
    if is_first and path.startswith(("/my-order/", "/authZ/", "/certZ/")):
        return build_response(404, {"type": "urn:ietf:params:acme:error:malformed"})
    status, headers, data = ask_pebble(method, path, body)
    if path.startswith("/authZ/") and status == 200:
        for challenge in json.loads(data)["challenges"]:
            challenges[urlsplit(challenge["url"]).path] = challenge, path
    return status, headers, data


class Handler(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        body = self.rfile.read(int(self.headers["Content-Length"] or 0))
        status, headers, data = respond(self.command, self.path, body)
        # The test reads this line.  `print` may write it in parts, between those of other threads.
        os.write(sys.stdout.fileno(), f"{status} {self.path}\n".encode())
        self.send_response_only(status)
        for name, value in headers:
            if name.lower() not in ("content-length", "transfer-encoding", "connection"):
                self.send_header(name, value)
        self.send_header("Content-Length", str(len(data)))
        self.end_headers()
        self.wfile.write(data)

    def do_GET(self) -> None:
        self.do_POST()

    def do_HEAD(self) -> None:
        self.do_POST()


if __name__ == "__main__":
    address, port, pebble_port, certificate, key = sys.argv[1:]
    server = ThreadingHTTPServer((address, int(port)), Handler)
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(certificate, key)
    server.socket = tls.wrap_socket(server.socket, server_side=True)
    print("Listening on", port, flush=True)  # noqa: T201
    server.serve_forever()
