"""What a token costs a request, on a kept connection to one manager.

    python -m benchmarks.token_rate [--seconds 1] [--rounds 7]

One client inspects a service, lists 20 or updates one.  It takes turns between three connections:

    root    the unix socket
    rights  the same, with the rights of a user who is limited to the services' stack
    token   TCP and TLS, with a token that has those rights

Ratios are the medians of the rounds' ratios to root, of the time for one call.
"""

import os
import socket
import ssl
import time
from concurrent.futures import ThreadPoolExecutor
from statistics import median

from benchmarks.api_rate import CALLS, DO, SERVICES, Connection
from benchmarks.peers import Member, arguments, form, hosts, median_ratio, sleeper, swarmd_on, until
from swarmd.lib.api_tokens import SECRET_BYTES, SERVER_NAME, digest_of, token_text
from swarmd.model.names import NAMESPACE_LABEL
from swarmd.model.settings import API_LISTEN
from tools.lab.linux import CLONE_NEWNET, setns

PORT = 2376


def prepared(member: Member) -> tuple[str, str]:
    """Create the services and a token, and turn the remote API on.  Returns the token and the root."""
    form([member], managers=1)
    api = member.api()
    secret = os.urandom(SECRET_BYTES)
    for number in range(SERVICES):
        spec = {**sleeper(f"shop_{number}", 0), "Labels": {NAMESPACE_LABEL: "shop"}}
        api.ask("POST", "/services/create", spec)
    rights = {"Role": "deploy", "Stacks": ["shop"], "Grants": ["managers"]}
    body = {"Name": "ci", "Digest": digest_of(token_text("", secret)), "Lifetime": 10**13, **rights}
    root = str(api.record("POST", "/swarmd/tokens/create", body)["Root"])
    api.ask("POST", "/swarmd/users/create?no-password=1", {"Name": "alice", **rights})
    version = api.record("GET", "/swarmd/index")["Index"]
    settings = {"Name": "default", "Labels": {API_LISTEN: f":{PORT}"}}
    api.ask("POST", f"/swarm/update?version={version}", settings)
    return token_text(root, secret), root


def connected(member: Member, root: str) -> socket.socket:
    """A TLS connection from inside the host."""

    def listens() -> bool:
        with socket.socket() as probe:
            return not probe.connect_ex(("127.0.0.1", PORT))

    inside = (f"/run/netns/{member.host}", CLONE_NEWNET)
    with ThreadPoolExecutor(1, initializer=setns, initargs=inside) as thread:
        thread.submit(until, listens).result()
        plain = thread.submit(socket.create_connection, ("127.0.0.1", PORT)).result()
    return ssl.create_default_context(cadata=root).wrap_socket(plain, server_hostname=SERVER_NAME)


def microseconds(api: Connection, call: str, seconds: float) -> float:
    """Of one call."""
    done = 0
    began = time.perf_counter()
    while (taken := time.perf_counter() - began) < seconds:
        DO[call](api, "shop_0", done)
        done += 1
    return taken / done * 1e6


def main() -> None:
    """Run and print."""
    options = arguments(__doc__, seconds=1.0, rounds=7)
    with hosts(1) as lab:
        member = swarmd_on(lab, 1)
        token, root = prepared(member)
        path = member.process.socket_path
        connections = (
            Connection(path),
            Connection(path, "X-Swarmd-As: alice\r\n"),
            Connection(connected(member, root), f"Authorization: Bearer {token}\r\n"),
        )
        print("call     root µs  rights, token")
        for call in CALLS:
            runs = [
                microseconds(api, call, options.seconds) for api in connections * options.rounds
            ]
            ratios = ", ".join(median_ratio(runs[at::3], runs[::3]) for at in (1, 2))
            print(f"{call:8}{median(runs[::3]):8.0f}  {ratios}")


if __name__ == "__main__":
    main()
