"""Clients that ask each node until their input ends, and never retry.  Prints what came of it.

Arguments: the CA's file, a host for requests, a host for WebSockets, and the nodes' addresses.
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

CA, HOST, SOCKET_HOST, *NODES = sys.argv[1:]
done, answered, lost = threading.Event(), Counter[str](), list[str]()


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


def websocket(node: str) -> None:
    with connect(node, SOCKET_HOST) as one:
        one.sendall(
            f"GET /api HTTP/1.1\r\nHost: {SOCKET_HOST}\r\nUpgrade: websocket\r\n"
            "Connection: Upgrade\r\nSec-WebSocket-Version: 13\r\n"
            "Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n\r\n".encode()
        )
        assert one.recv(999).startswith(b"HTTP/1.1 101")
        while not done.wait(0.1):
            one.sendall(b"\x81\x82\0\0\0\0hi")
            assert one.recv(99) == b"\x81\x02hi"
            answered["WebSocket"] += 1


def run(client: Callable[[str], None], node: str) -> None:
    try:
        client(node)
    except (AssertionError, OSError, ValueError, http.client.HTTPException) as error:
        lost.append(f"{time.time():.2f} {client.__name__} {node}: {error!r}")


if __name__ == "__main__":
    kinds = (http1, http2, websocket)
    threads = [threading.Thread(target=run, args=(kind, node)) for kind in kinds for node in NODES]
    for thread in threads:
        thread.start()
    while len(answered) < len(kinds) and not lost:
        time.sleep(0.05)
    print("asking", flush=True)
    sys.stdin.read()
    done.set()
    for thread in threads:
        thread.join()
    print(json.dumps({"answered": answered, "lost": lost}))
