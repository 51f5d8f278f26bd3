"""Clients that ask each node until their input ends, and never retry.  Prints what came of it.

Arguments: the CA's file, the route's host, and the nodes' addresses.
"""

import http.client
import json
import socket
import ssl
import subprocess
import sys
import threading
import time
from collections import Counter
from collections.abc import Callable

CA, HOST, *NODES = sys.argv[1:]
GOING_AWAY = b"\x88\x02\x03\xe9"
done = threading.Event()
answered = Counter[str]()
lost = list[str]()


def connect(node: str, host: str) -> ssl.SSLSocket:
    plain = socket.create_connection((node, 443), timeout=10)
    return ssl.create_default_context(cafile=CA).wrap_socket(plain, server_hostname=host)


def http1(node: str) -> None:
    client = http.client.HTTPConnection(HOST)
    while not done.wait(0.02):
        client.sock = client.sock or connect(node, HOST)
        client.request("POST", "/", b"order")
        response = client.getresponse()
        assert (response.status, json.load(response)["name"]) == (200, "web")
        answered["HTTP/1.1"] += 1


def http2(node: str) -> None:
    argv = ["curl", "-q", "-sS", "--noproxy", "*", "-m10", "--cacert", CA, "-d", "order"]
    argv += ["--resolve", f"{HOST}:443:{node}", "--rate", "30/s", "-o", "/dev/null"]
    argv += ["-w", "%{http_version} %{http_code}\n", f"https://{HOST}/[1-30]"]
    while not done.is_set():
        ended = subprocess.run(argv, capture_output=True, text=True, check=False)
        assert ended.stdout == "2 200\n" * 30, ended.stdout + ended.stderr
        answered["HTTP/2"] += 30


def echoes(node: str, path: str) -> bool:
    """Send messages on a WebSocket.  Whether its task has closed it, in order."""
    with connect(node, HOST) as one, one.makefile("rb") as read:
        one.sendall(
            f"GET {path} HTTP/1.1\r\nHost: {HOST}\r\nUpgrade: websocket\r\n"
            "Connection: Upgrade\r\nSec-WebSocket-Version: 13\r\n"
            "Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n\r\n".encode()
        )
        assert read.readline().startswith(b"HTTP/1.1 101")
        while read.readline().strip():
            pass
        while not done.wait(0.1):
            one.sendall(b"\x81\x82\0\0\0\0hi")
            frame = read.read(4)
            if frame == GOING_AWAY:
                return True
            assert frame == b"\x81\x02hi"
            answered["WebSocket"] += 1
    return False


def lasting_websocket(node: str) -> None:
    assert not echoes(node, "/api")


def moving_websocket(node: str) -> None:
    while echoes(node, "/"):
        answered["reconnection"] += 1


def run(client: Callable[[str], None], node: str) -> None:
    try:
        client(node)
    except (AssertionError, OSError, ValueError, http.client.HTTPException) as error:
        lost.append(f"{time.time():.2f} {client.__name__} {node}: {error!r}")


if __name__ == "__main__":
    kinds = (http1, http2, lasting_websocket, moving_websocket)
    threads = [threading.Thread(target=run, args=(kind, node)) for kind in kinds for node in NODES]
    for thread in threads:
        thread.start()
    while not {"HTTP/1.1", "HTTP/2", "WebSocket"} <= answered.keys() and not lost:
        time.sleep(0.05)
    print("asking", flush=True)
    sys.stdin.read()
    done.set()
    for thread in threads:
        thread.join()
    print(json.dumps({"answered": answered, "lost": lost}))
