"""All managers are killed and start on a long log: when they answer again, and whom they take for dead.

    python -m benchmarks.restart [--managers 3] [--services 6000] [--writes 1500] [--label 0] [--rounds 3]
        [--idle 25]

`services` are made by sixteen clients at once, then `writes` more one by one, each with a label of so
many bytes; none has a task.  Beside them a service of six tasks runs, and none of these may be
replaced.  Works on as many hosts of the lab as there are managers.
"""

import concurrent.futures
import signal
import time
from urllib.parse import quote

from benchmarks.peers import (
    Api,
    Member,
    arguments,
    form,
    hosts,
    processor_s,
    reachable,
    running_count,
    sleeper,
    swarmd_on,
    until,
)

REPLICAS = 6
CLIENTS = 16
#: Longer than it takes until the leader has given up a node that is silent.
_AFTER_S = 25.0
_LONGEST_S = 120.0


def fill(member: Member, prefix: str, count: int, clients: int, label_bytes: int) -> float:
    """Milliseconds for each of so many new services without tasks."""

    def make(first: int) -> None:
        api = member.api()
        for number in range(first, count, clients):
            spec = sleeper(f"{prefix}{number}", 0) | {"Labels": {"size": "x" * label_bytes}}
            api.ask("POST", "/services/create", spec)

    began = time.perf_counter()
    with concurrent.futures.ThreadPoolExecutor(clients) as pool:
        list(pool.map(make, range(clients)))
    return (time.perf_counter() - began) / max(count, 1) * 1e3


def restart(members: list[Member]) -> tuple[float, float]:
    """Seconds from the start of all daemons until a manager answers from what the swarm agreed on.

    And those of a processor that this manager has taken by then.
    """
    for member in members:
        member.process.end(signal.SIGKILL)
    began = time.perf_counter()
    for member in members:
        member.start()
    until(lambda: bool(members[0].api().rows("/nodes")), _LONGEST_S)
    return time.perf_counter() - began, processor_s(members[0])


def tasks(api: Api) -> set[str]:
    """Every task of the service that runs, ended ones too: none may be added."""
    wanted = quote('{"service":["kept"]}')
    return {str(task["ID"]) for task in api.rows(f"/tasks?filters={wanted}")}


def main() -> None:
    """Run and print."""
    options = arguments(
        __doc__, managers=3, services=6000, writes=1500, label=0, rounds=3, idle=_AFTER_S
    )
    with hosts(options.managers) as lab:
        members = [swarmd_on(lab, number) for number in range(1, options.managers + 1)]
        form(members, managers=len(members))
        api = members[0].api()
        until(lambda: reachable(api) == len(members))
        api.ask("POST", "/services/create", sleeper("kept", REPLICAS))
        until(lambda: running_count(api, "kept") == REPLICAS)
        before = tasks(api)
        many = fill(members[0], "many", options.services, CLIENTS, 0)
        single = fill(members[0], "single", options.writes, 1, options.label)
        print(f"a new service: {many:.1f} ms with {CLIENTS} clients, {single:.1f} ms with one")
        for number in range(1, options.rounds + 1):
            took, processor = restart(members)
            time.sleep(options.idle)
            replaced = len(tasks(members[0].api()) - before)
            print(
                f"restart {number}: reads after {took:.1f} s, {processor:.1f} s of a processor, "
                f"{replaced} tasks replaced",
                flush=True,
            )


if __name__ == "__main__":
    main()
