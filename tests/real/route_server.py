"""A web server for the tests of routes: it tells what it was asked, and echoes on WebSockets.

After the stop signal it accepts no connection, finishes its requests, and answers the next message
of each WebSocket with the close frame "going away".

It closes without an answer for a path that begins with /drop or its host name, resets the connection
for /reset, and stays silent for /hang.  Its answers list those paths.
With $DROP it answers nothing.
"""

import base64
import hashlib
import json
import os
import signal
import socket
import struct
import sys
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

_WEBSOCKET = "258EAFA5-E914-47DA-95CA-C5AB0DC85B11"
_GOING_AWAY = b"\x88\x02\x03\xe9"
stop = threading.Event()
talking = set[threading.Thread]()
dropped: list[str] = []


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    wbufsize = -1

    def do_GET(self) -> None:
        if key := self.headers["Sec-WebSocket-Key"]:
            self._echo(key)
            return
        self.rfile.read(int(self.headers["Content-Length"] or 0))
        if (
            self.path.startswith(("/drop", "/reset", "/hang", f"/{socket.gethostname()}"))
            or "DROP" in os.environ
        ):
            self._drop()
            return
        headers = {name.lower(): value for name, value in self.headers.items()}
        told = {"name": sys.argv[1], "task": socket.gethostname(), "path": self.path, **headers}
        told["version"] = os.environ.get("VERSION", "")
        told["dropped"] = " ".join(dropped)
        body = json.dumps(told).encode()
        time.sleep(float(self.headers["Delay"] or os.environ.get("DELAY", "0")))
        self.send_response(int(os.environ.get("STATUS", "200")))
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def do_POST(self) -> None:
        self.do_GET()

    def handle_expect_100(self) -> bool:
        super().handle_expect_100()
        self.wfile.flush()
        return True

    def _drop(self) -> None:
        dropped.append(self.path)
        self.close_connection = True
        if self.path.startswith("/hang"):
            stop.wait()
        elif self.path.startswith("/reset"):
            self.connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
            os.close(self.connection.detach())

    def _echo(self, key: str) -> None:
        accept = hashlib.sha1((key + _WEBSOCKET).encode(), usedforsecurity=False).digest()
        self.send_response(101)
        self.send_header("Upgrade", "websocket")
        self.send_header("Connection", "Upgrade")
        self.send_header("Sec-WebSocket-Accept", base64.b64encode(accept).decode())
        self.end_headers()
        self.wfile.flush()
        talking.add(threading.current_thread())
        while head := self.rfile.read(6):  # short frames only
            data = bytes(b ^ head[2 + i % 4] for i, b in enumerate(self.rfile.read(head[1] & 127)))
            if stop.is_set():
                self.connection.sendall(_GOING_AWAY)
                break
            self.connection.sendall(bytes((head[0], len(data))) + data)
        self.close_connection = True

    def log_message(self, *_: object) -> None:
        pass


if __name__ == "__main__":
    server = ThreadingHTTPServer(("", int(os.environ.get("PORT", "8000"))), Handler)
    signal.signal(signal.SIGTERM, lambda *_: stop.set())
    threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
    Path("/ready").touch()
    stop.wait()
    server.shutdown()
    server.socket.close()
    time.sleep(0.1)
    for thread in list(talking):
        thread.join()
