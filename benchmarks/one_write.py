"""What one change of a service costs a real manager, by how many services there are.

    python -m benchmarks.one_write [--writes 300] [--services 10000]

One client makes the changes one after the other.  Prints milliseconds for each: how long the client
waits (median), and the daemon's CPU time.  Every service is in a stack of ten; the first publishes a
port.
"""

import statistics
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from functools import partial

import msgspec

from benchmarks.api_rate import Connection
from benchmarks.peers import Member, arguments, form, hosts, processor_s, sleeper, swarmd_on
from swarmd.model.names import NAMESPACE_LABEL

_CLIENTS = 16


def fill(member: Member, numbers: range) -> None:
    api = Connection(member.process.socket_path)
    for number in numbers:
        spec = {**sleeper(f"s{number}", 0), "Labels": {NAMESPACE_LABEL: f"stack{number // 10}"}}
        if number == 0:
            spec["EndpointSpec"] = {"Ports": [{"TargetPort": 80, "PublishedPort": 8080}]}
        api.ask("POST /services/create", msgspec.json.encode(spec))


def update(name: str, api: Connection, number: int) -> None:
    found = msgspec.json.decode(api.ask(f"GET /services/{name}"))
    found["Spec"]["Labels"]["number"] = str(number)
    request = f"POST /services/{found['ID']}/update?version={found['Version']['Index']}"
    api.ask(request, msgspec.json.encode(found["Spec"]))


def create_and_remove(api: Connection, _number: int) -> None:
    api.ask("POST /services/create", msgspec.json.encode(sleeper("new", 0)))
    api.ask("DELETE /services/new")


CHANGES: dict[str, Callable[[Connection, int], None]] = {
    "update": partial(update, "s1"),
    "update, published": partial(update, "s0"),
    "create and remove": create_and_remove,
}


def measure(member: Member, change: str, writes: int) -> str:
    api = Connection(member.process.socket_path)
    cpu_s = processor_s(member)
    waits = []
    for number in range(writes):
        began = time.perf_counter()
        CHANGES[change](api, number)
        waits.append(time.perf_counter() - began)
    cpu_s = (processor_s(member) - cpu_s) / writes
    return f"{statistics.median(waits) * 1e3:6.1f} ms {cpu_s * 1e3:6.1f} CPU ms"


def main() -> None:
    """Run and print."""
    options = arguments(__doc__, writes=300, services=10_000)
    sizes = sorted({max(2, options.services // divisor) for divisor in (100, 10, 1)})
    with hosts(1) as lab, ThreadPoolExecutor(_CLIENTS) as pool:
        member = swarmd_on(lab, 1)
        form([member], managers=1)
        for have, size in zip((0, *sizes), sizes, strict=False):
            shares = [range(have + one, size, _CLIENTS) for one in range(_CLIENTS)]
            list(pool.map(partial(fill, member), shares))
            for change in CHANGES:
                print(f"{size:6} services  {change:18} {measure(member, change, options.writes)}")


if __name__ == "__main__":
    main()
