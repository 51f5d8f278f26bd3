"""What breaks: the leader's daemon is killed, a node loses its power.  Three managers.

    python -m benchmarks.failover [--rounds 5] [--peer 1] [--load 30]

`leader kill to next write`: kill -9 of the leader's daemon until another manager has accepted a new
service; asked again and again, and a manager that answers with an error is asked again at once.
`longest wait of a writer`: of one that creates a service after the other at another manager, while the
leader's daemon is stopped as a service manager does it, and while leadership is handed over.
`power-off to replacement`: a follower's, then the leader's, host ends without a word, until as many
tasks as before run on the other hosts, as a manager shows it; `inf` is not within two minutes.
`--peer 1` does the same to the engine's own swarm mode, in as many rounds, which takes twenty minutes.

`--load` counts false deaths instead: busy processes raise the load average to that number for under
two minutes, while tasks are stopped and started and each daemon in turn is frozen for three seconds.
Status 1 if a node was marked down.
"""

import contextlib
import itertools
import math
import os
import signal
import statistics
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial

from benchmarks.peers import (
    POLL_S,
    Api,
    Member,
    arguments,
    cut_power,
    engine_on,
    form,
    hosts,
    hosts_of_nodes,
    leader_of,
    marked_down,
    reachable,
    ready,
    running_hosts,
    sleeper,
    swarmd_on,
    until,
)
from tools.lab.lab import Lab

REPLICAS = 6
#: A question without an answer is asked again after this.
_ASKED_S = 2.0
_LONGEST_S = 120.0
_LOADED_S = 110.0
#: In that time the load average reaches five sixths of the number of busy processes.
_BUSY_PER_LOAD = 1.2
_FROZEN_S = 3.0
_NAMES = itertools.count()


def next_write(member: Member) -> float:
    """Seconds until this member has accepted a new service."""

    def write() -> bool:
        member.api(_ASKED_S).ask("POST", "/services/create", sleeper(f"new{next(_NAMES)}", 0))
        return True

    return until(write, _LONGEST_S)


def settle(members: list[Member]) -> Member:
    """The leader, once all are ready and reachable and the service runs whole."""
    api = members[0].api(_ASKED_S)
    until(lambda: reachable(api) == ready(api) == len(members), _LONGEST_S)
    until(partial(_runs, api, REPLICAS), _LONGEST_S)
    return leader_of(members, api)


def kill_leader(members: list[Member]) -> float:
    """Kill its daemon; it is started again afterwards."""
    leader = settle(members)
    witness = next(member for member in members if member is not leader)
    leader.process.end(signal.SIGKILL)
    took = next_write(witness)
    leader.start()
    return took


def stop_leader(members: list[Member]) -> float:
    """End its daemon as systemd does; it is started again afterwards."""
    leader = settle(members)
    witness = next(member for member in members if member is not leader)
    waited = longest_wait(witness, lambda: leader.process.end(signal.SIGTERM))
    leader.start()
    return waited


def hand_over(members: list[Member]) -> float:
    """Let another manager lead; swarmd alone can."""
    leader = settle(members)
    witness = next(member for member in members if member is not leader)
    api = leader.api()
    return longest_wait(witness, lambda: api.ask("POST", "/swarmd/transfer-leadership"))


def longest_wait(member: Member, deed: Callable[[], object]) -> float:
    """Seconds that this member took for one write at the most, from the deed until a second after it."""
    with ThreadPoolExecutor(1) as pool:
        waits = [next_write(member)]
        doing = pool.submit(deed)
        while not doing.done():
            waits.append(next_write(member))
        ended = time.perf_counter()
        while time.perf_counter() < ended + 1.0:
            waits.append(next_write(member))
        doing.result()
    return max(waits)


def power_off(lab: Lab, members: list[Member], *, leads: bool) -> float:
    """Seconds until the tasks of the leader's, or of another, host run elsewhere; it comes back."""
    leader = settle(members)
    others = [member for member in members if member is not leader]
    victim, witness = (leader, others[0]) if leads else (others[1], others[0])
    _spread(witness)
    api = witness.api(_ASKED_S)
    names = hosts_of_nodes(api)

    def is_replaced() -> bool:
        places = [names[node] for node in running_hosts(api, "sleeper")]
        return len(places) == REPLICAS and victim.host not in places

    assert not is_replaced(), "the victim had no task"
    began = time.perf_counter()
    cut_power(lab, victim.host)
    took = math.inf
    with contextlib.suppress(TimeoutError):
        until(is_replaced, _LONGEST_S, 2 * POLL_S)
        took = time.perf_counter() - began
    lab.poweron(victim.host)
    victim.start()
    return took


def _spread(member: Member) -> None:
    """Nothing moves to a node because it is back: place the tasks anew."""
    api = member.api()
    for replicas in (0, REPLICAS):
        found = api.record("GET", "/services/sleeper")
        version = found["Version"]
        assert isinstance(version, dict)
        target = f"/services/{found['ID']}/update?version={version['Index']}"
        api.ask("POST", target, sleeper("sleeper", replicas))
        until(partial(_runs, api, replicas))


def _runs(api: Api, replicas: int) -> bool:
    return len(running_hosts(api, "sleeper")) == replicas


@contextlib.contextmanager
def busy(count: int) -> Iterator[None]:
    """So many processes compute, for _LOADED_S at most; a session each, or they would share one turn."""
    argv = ["timeout", str(_LOADED_S), "sh", "-c", "while :; do :; done"]
    with contextlib.ExitStack() as stack:
        for _ in range(count):
            process = stack.enter_context(subprocess.Popen(argv, start_new_session=True))
            stack.callback(process.terminate)
        yield


def freeze(member: Member) -> None:
    """Its daemon gets no processor at all for a while, as on a host that swaps."""
    pid = member.process.pid()
    assert pid is not None
    os.kill(pid, signal.SIGSTOP)
    try:
        time.sleep(_FROZEN_S)
    finally:
        os.kill(pid, signal.SIGCONT)


def false_deaths(load: int) -> int:
    """How often one of three managers and two workers is marked down, though none dies."""
    with hosts(5) as lab:
        members = [swarmd_on(lab, number) for number in range(1, 6)]
        form(members, managers=3)
        members[0].api().ask("POST", "/services/create", sleeper("sleeper", REPLICAS))
        turns = itertools.cycle(reversed(members))
        highest = 0.0
        ends_at = time.perf_counter() + _LOADED_S
        with busy(round(load * _BUSY_PER_LOAD)):
            while time.perf_counter() < ends_at:
                _spread(members[0])
                freeze(next(turns))
                highest = max(highest, os.getloadavg()[0])
        count = len(marked_down(lab))
    print(f"{count} false deaths in {_LOADED_S:.0f} s, at a load of up to {highest:.0f}")
    return count


def row(what: str, taken: list[float]) -> None:
    print(
        f"{what:62} {statistics.median(taken):7.2f} {min(taken):7.2f} {max(taken):7.2f} "
        f"{len(taken):7} {os.getloadavg()[0]:7.0f}",
        flush=True,
    )


def measure(what: str, lab: Lab, members: list[Member], rounds: int) -> None:
    """The rows of one kind of swarm."""
    form(members, managers=len(members))
    members[0].api().ask("POST", "/services/create", sleeper("sleeper", REPLICAS))
    row(f"{what}: leader kill to next write", [kill_leader(members) for _ in range(rounds)])
    waits = [stop_leader(members) for _ in range(rounds)]
    row(f"{what}: leader stopped, longest wait of a writer", waits)
    if what == "swarmd":
        waits = [hand_over(members) for _ in range(rounds)]
        row(f"{what}: leadership handed over, longest wait of a writer", waits)
    for leads, name in ((False, "a follower's"), (True, "the leader's")):
        times = [power_off(lab, members, leads=leads) for _ in range(rounds)]
        row(f"{what}: {name} power-off to replacements", times)


def main() -> int:
    """Run and print."""
    options = arguments(__doc__, rounds=5, peer=0, load=0)
    if options.load:
        return 1 if false_deaths(options.load) else 0
    print(f"{'seconds':62} {'median':>7} {'min':>7} {'max':>7} {'rounds':>7} {'load':>7}")
    kinds = [("swarmd", swarmd_on), ("the engine's swarm mode", engine_on)]
    for what, member_on in kinds if options.peer else kinds[:1]:
        with hosts(3) as lab:
            measure(what, lab, [member_on(lab, number) for number in (1, 2, 3)], options.rounds)
    return 0


if __name__ == "__main__":
    sys.exit(main())
