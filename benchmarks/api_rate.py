"""Reads and writes per second: swarmd on one and three managers, and the engine's own swarm mode.

    python -m benchmarks.api_rate [--seconds 1] [--rounds 5] [--sync 0]
        [--managers 3] [--clients 16]

Each client is a process with one connection; clients are dealt out over the managers, of which two
of three pass writes on to the leader.  `inspect` reads one service, `list` reads 20, `update` is
what `docker service update` does: read the service, write it back under the version that was read,
with another label.  The services have no replicas: nothing but the API, the log and the disks works.
Clients, managers and engines share this machine's cores.
Both swarms run throughout and take turns at going first, because the machine's speed drifts.  Figures
are medians of the rounds, and so is the ratio.  `CPU µs` is the time of all managers for one call.
A single client asks the leader.  swarmd's has a majority confirm each read; the engine's does not.
`--sync` adds so many milliseconds to each sync of either daemon, as a slow disk does.
"""

import itertools
import multiprocessing
import socket
import sys
import tempfile
import time
from collections.abc import Callable
from multiprocessing.synchronize import Barrier
from pathlib import Path
from statistics import median
from typing import NamedTuple

import msgspec

from benchmarks.peers import (
    Member,
    RefusedError,
    arguments,
    dockerd,
    engine_on,
    form,
    hosts,
    leader_of,
    processor_s,
    sleeper,
    swarmd_on,
)
from benchmarks.slow_disk import with_slow_syncs

SERVICES = 20
CALLS = ("inspect", "list", "update")


class Round(NamedTuple):
    """What clients got done in one round."""

    #: successes per second
    rate: float
    done: int
    refused: int
    #: of all managers together, for each success
    cpu_us: float = 0.0


class Connection:
    """A lean HTTP client: with `http.client` the clients took a fifth of all CPU time.

    Like Go's client, it sends a request's head and body in one write.
    """

    def __init__(self, to: Path | socket.socket, headers: str = "") -> None:
        self._socket = socket.socket(socket.AF_UNIX)
        self._headers = headers
        if isinstance(to, Path):
            self._socket.connect(str(to))
        else:
            self._socket = to
        self._reader = self._socket.makefile("rb")

    def ask(self, request: str, body: bytes = b"") -> bytes:
        """The body of the response to `METHOD target`.  Raises RefusedError."""
        head = f"{request} HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/json\r\n"
        self._socket.sendall(
            f"{head}{self._headers}Content-Length: {len(body)}\r\n\r\n".encode() + body
        )
        status = int(self._reader.readline().split()[1])
        length = None
        while line := self._reader.readline().strip():
            name, _, value = line.partition(b":")
            if name.lower() == b"content-length":
                length = int(value)
        answer = b"".join(iter(self._chunk, b"")) if length is None else self._reader.read(length)
        if status >= 300:
            raise RefusedError(f"{request}: {status} {answer!r}")
        return answer

    def _chunk(self) -> bytes:
        return self._reader.read(int(self._reader.readline(), 16) + 2)[:-2]


def inspect(api: Connection, name: str, _number: int) -> None:
    api.ask(f"GET /services/{name}")


def list_all(api: Connection, _name: str, _number: int) -> None:
    api.ask("GET /services")


def update(api: Connection, name: str, number: int) -> None:
    found = msgspec.json.decode(api.ask(f"GET /services/{name}"))
    labels = {**found["Spec"]["Labels"], "number": str(number)}
    spec = msgspec.json.encode({**found["Spec"], "Labels": labels})
    api.ask(f"POST /services/{found['ID']}/update?version={found['Version']['Index']}", spec)


DO: dict[str, Callable[[Connection, str, int], None]] = {
    "inspect": inspect,
    "list": list_all,
    "update": update,
}


def client(path: Path, name: str, call: str, seconds: float, together: Barrier) -> Round:
    """What one client, in its own process, gets done in so many seconds and its last call."""
    api = Connection(path)
    do = DO[call]
    do(api, name, -1)
    done = refused = 0
    together.wait()
    began = time.perf_counter()
    while (taken := time.perf_counter() - began) < seconds:
        try:
            do(api, name, done + refused)
            done += 1
        except RefusedError:
            refused += 1
    return Round(done / taken, done, refused)


def _client(number: int, path: Path, call: str, seconds: float) -> Round:
    return client(path, f"s{number}", call, seconds, _BARRIERS[0])


#: inherited by the clients' processes, as a barrier must be
_BARRIERS: list[Barrier] = []


def measure(members: list[Member], call: str, clients: int, seconds: float) -> Round:
    """One round of all clients together.  The first of them asks the leader."""
    leader = leader_of(members, members[0].api())
    members = sorted(members, key=lambda member: member is not leader)
    context = multiprocessing.get_context("fork")
    _BARRIERS[:] = [context.Barrier(clients)]
    work = [
        (number, members[number % len(members)].process.socket_path, call, seconds)
        for number in range(clients)
    ]
    with context.Pool(clients) as pool:
        before = sum(map(processor_s, members))
        # One piece each: a client waits for the others before it begins.
        rates, done, refused, _ = zip(*pool.starmap(_client, work, chunksize=1), strict=True)
        cpu_s = sum(map(processor_s, members)) - before
    return Round(sum(rates), sum(done), sum(refused), cpu_s / (sum(done) + clients) * 1e6)


def prepared(members: list[Member]) -> list[Member]:
    """Make them a swarm of managers, with the services."""
    form(members, managers=len(members))
    api = members[0].api()
    for number in range(SERVICES):
        api.ask("POST", "/services/create", sleeper(f"s{number}", 0))
    return members


def compare(
    ours: list[Member], theirs: list[Member], seconds: float, rounds: int, max_clients: int
) -> None:
    """Print a row for each call and number of clients."""
    for call, clients in itertools.product(CALLS, sorted({1, max_clients})):
        our: list[Round] = []
        their: list[Round] = []
        turns = [(ours, our), (theirs, their)]
        for _ in range(rounds):
            for swarm, results in turns:
                results.append(measure(swarm, call, clients, seconds))
            turns.reverse()
        ratios = [one.rate / other.rate for one, other in zip(our, their, strict=True)]
        print(
            f"{len(ours):8} {call:8}{clients:7}{_medians(our, 9)}{_medians(their, 13)}"
            f"{sum(one.refused for one in our + their):8}"
            f" {median(ratios):.2f} ({min(ratios):.2f} to {max(ratios):.2f})",
            flush=True,
        )


def _medians(rounds: list[Round], width: int) -> str:
    rate = median(one.rate for one in rounds)
    cpu_us = median(one.cpu_us for one in rounds)
    return f"{rate:{width}.0f}{cpu_us:7.0f}"


def main() -> None:
    """Run and print."""
    options = arguments(__doc__, seconds=1.0, rounds=5, sync=0, managers=3, clients=16)
    print("managers call    clients swarmd/s CPU µs swarm mode/s CPU µs refused ratio")
    with tempfile.TemporaryDirectory() as folder:
        ours = engine = None
        if ms := options.sync:
            ours = with_slow_syncs(Path(folder, "swarmd"), ms, sys.executable, "-m", "swarmd")
            engine = with_slow_syncs(Path(folder, "dockerd"), ms, dockerd())
        for count in sorted({1, options.managers}):
            with hosts(2 * count, engine) as lab:
                numbers = range(1, count + 1)
                compare(
                    prepared([swarmd_on(lab, n, ours) for n in numbers]),
                    prepared([engine_on(lab, count + n) for n in numbers]),
                    options.seconds,
                    options.rounds,
                    options.clients,
                )


if __name__ == "__main__":
    main()
