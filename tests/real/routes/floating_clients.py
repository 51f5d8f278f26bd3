"""Clients that know one address, and never retry.  When their input ends, prints what came of it.

Arguments: the CA's file, and the address.
"""

import contextlib
import http.client
import itertools
import json
import select
import socket
import ssl
import subprocess
import sys
import threading
import time

CA, ADDRESS = sys.argv[1:]
TLS = ssl.create_default_context(cafile=CA)
#: A lost SYN is repeated only after a second.  The kernel answers it, however busy the host is.
CONNECT_TIMEOUT_S = 0.9
done = threading.Event()
lost = []
connected_at = []
progress = threading.Condition()
attempts = {}


def repeat(name, request):
    while not done.wait(0.05):
        try:
            request()
        except (AssertionError, OSError, http.client.HTTPException) as error:
            lost.append(f"{name}: {error!r}")
        with progress:
            attempts[name] += 1
            progress.notify()


def await_attempts():
    with progress:
        before = dict(attempts)
        progress.wait_for(lambda: all(attempts[name] > before[name] for name in before))


def connect(port):
    with contextlib.ExitStack() as cleanup:
        plain = cleanup.enter_context(socket.socket())
        plain.setblocking(False)
        plain.connect_ex((ADDRESS, port))
        # Python's own time-out would also count the time for which this thread does not run.
        assert select.select([], [plain], [], CONNECT_TIMEOUT_S)[1], "no answer to the SYN"
        plain.settimeout(10)
        cleanup.pop_all()
    return TLS.wrap_socket(plain, server_hostname="shop.test") if port == 443 else plain


def make_poster(*, port=443, delay_s=0.2, is_kept=False):
    client = http.client.HTTPConnection("shop.test")

    def post():
        with contextlib.ExitStack() as cleanup:
            cleanup.callback(client.close)
            client.sock = client.sock or connect(port)
            client.request("POST", "/", b"order" * 2000, {"Delay": str(delay_s)})
            response = client.getresponse()
            assert (response.status, bool(response.read())) == (200, True), response.status
            if is_kept:
                cleanup.pop_all()

    return post


def post_by_http2():
    argv = ["curl", "-q", "-sS", "--noproxy", "*", "-m10", "--cacert", CA, "-d", "order"]
    argv += ["--resolve", f"shop.test:443:{ADDRESS}", "-HDelay: 0.2", "-o", "/dev/null"]
    argv += ["-w", "%{http_version} %{http_code}\n", "https://shop.test/[1-10]"]
    ended = subprocess.run(argv, capture_output=True, text=True, check=False)
    assert ended.stdout == "2 200\n" * 10, ended.stdout + ended.stderr


def knock():
    """Each attempt is short, so the pauses show how long nobody had the address."""
    while not done.wait(0.02):
        with socket.socket() as attempt:
            attempt.settimeout(0.05)
            if attempt.connect_ex((ADDRESS, 443)) == 0:
                connected_at.append(time.perf_counter())
    connected_at.append(time.perf_counter())


if __name__ == "__main__":
    clients = {
        "new": make_poster(),
        "kept": make_poster(is_kept=True),
        "slow": make_poster(delay_s=3),
        "published": make_poster(port=8080, delay_s=1),
        "HTTP/2": post_by_http2,
    }
    attempts.update(dict.fromkeys(clients, 0))
    threads = [threading.Thread(target=repeat, args=client) for client in clients.items()]
    threads.append(threading.Thread(target=knock))
    for thread in threads:
        thread.start()
    await_attempts()
    print("asking", flush=True)  # noqa: T201
    sys.stdin.read()
    await_attempts()
    done.set()
    for thread in threads:
        thread.join()
    pause_s = max(later - earlier for earlier, later in itertools.pairwise(connected_at))
    print(json.dumps({"lost": lost, "pause_s": pause_s}))  # noqa: T201
