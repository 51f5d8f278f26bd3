"""Twenty hosts, each with an engine and a swarmd: they join, serve, lose hosts and a leader, and heal.

    python -m benchmarks.twenty_hosts [--hosts 20] [--tasks 10]

Three are managers.  A web server with ten tasks for each host runs behind a published port.  A quarter
of the hosts lose their power at once, then the leader does.  A step ends when all tasks run on living
hosts and a client outside the swarm has had an answer through each of them.  The client then sends as
many requests through every host as there are tasks.

Status 1 if a step does not end, one of those requests fails, or a living node was marked down.
Kernel limits that all namespaces share are raised for the run if they are too low.
"""

import contextlib
import http.client
import os
import signal
import sys
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

from benchmarks.peers import (
    IMAGE,
    Member,
    arguments,
    cut_power,
    form,
    hosts,
    hosts_of_nodes,
    leader_of,
    marked_down,
    ready,
    running_hosts,
    sleeper,
    swarmd_on,
    until,
)
from tools.lab.lab import Lab
from tools.lab.linux import CLONE_NEWNET, setns

MANAGERS = 3
PORT = 8080
_FEWEST_HOSTS = 4
_REQUEST_S = 5.0
_LONGEST_S = 300.0
_POLL_S = 0.25
#: What one host needs of the limits that are not counted per namespace.
_SHARED_LIMITS = {
    "net/ipv4/neigh/default/gc_thresh2": 2048,
    "net/ipv4/neigh/default/gc_thresh3": 4096,
    "net/netfilter/nf_conntrack_max": 8192,
    "fs/inotify/max_user_instances": 48,
}


@contextlib.contextmanager
def room_for(count: int) -> Iterator[None]:
    """Raise the shared limits to what so many hosts need; they are as before afterwards."""
    with contextlib.ExitStack() as undo:
        for name, each in _SHARED_LIMITS.items():
            path = Path("/proc/sys", name)
            if path.exists() and int(before := path.read_text()) < count * each:
                path.write_text(str(count * each))
                undo.callback(path.write_text, before)
        yield


def web(replicas: int) -> dict[str, object]:
    """A service's spec: web servers behind the published port."""
    container = {"Image": IMAGE, "Command": ["httpd", "-f", "-h", "/etc"], "StopSignal": "SIGKILL"}
    return {
        **sleeper("web", replicas),
        "TaskTemplate": {"ContainerSpec": container},
        "EndpointSpec": {"Ports": [{"Protocol": "tcp", "TargetPort": 80, "PublishedPort": PORT}]},
    }


def is_answered(member: Member) -> bool:
    """Whether a request through this host, on a new connection, reaches a task."""
    connection = http.client.HTTPConnection(member.address, PORT, timeout=_REQUEST_S)
    try:
        connection.request("GET", "/hostname")
        return connection.getresponse().status == 200
    except OSError, http.client.HTTPException:
        return False
    finally:
        connection.close()


class Story:
    """The swarm, what happens to it, and what went wrong."""

    def __init__(
        self, lab: Lab, members: list[Member], client: ThreadPoolExecutor, tasks_per_host: int
    ) -> None:
        self._lab = lab
        self._client = client
        self._living = members
        self._tasks = tasks_per_host * len(members)
        #: hostname by node id
        self._names: dict[str, str] = {}
        self.faults = 0

    def play(self) -> None:
        """All steps.  Raises TimeoutError if one does not end."""
        with step(f"{len(self._living)} nodes join"):
            form(self._living, managers=MANAGERS)
        api = self._living[0].api()
        self._names = hosts_of_nodes(api)
        create = partial(api.ask, "POST", "/services/create", web(self._tasks))
        self._serve_after(f"{self._tasks} tasks are created", create)
        workers = self._living[-(len(self._living) // 4) :]
        self._serve_after(f"{len(workers)} workers lose power", partial(self._lose, workers))
        leader = leader_of(self._living, api)
        self._serve_after("the leader loses power", partial(self._lose, [leader]))

    def _lose(self, victims: list[Member]) -> None:
        self._living = [member for member in self._living if member not in victims]
        cut_power(self._lab, *(victim.host for victim in victims))

    def _serve_after(self, what: str, deed: Callable[[], object]) -> None:
        down_before = len(marked_down(self._lab))
        with step(f"{what}, until all tasks run and answer"):
            deed()
            until(self._runs, _LONGEST_S, _POLL_S)
            until(lambda: all(self._client.map(is_answered, self._living)), _LONGEST_S, _POLL_S)
        answers = self._client.map(is_answered, self._living * self._tasks, timeout=_LONGEST_S)
        failed = sum(not answer for answer in answers)
        living = {member.host for member in self._living}
        wrong = sum(self._names[node] in living for node in marked_down(self._lab)[down_before:])
        print(
            f"    {failed} of {len(living) * self._tasks} requests failed afterwards; "
            f"{wrong} living nodes were marked down",
            flush=True,
        )
        self.faults += failed + wrong

    def _runs(self) -> bool:
        with contextlib.closing(self._living[0].api(_REQUEST_S)) as api:
            places = [self._names[node] for node in running_hosts(api, "web")]
            living = {member.host for member in self._living}
            is_whole = len(places) == self._tasks and living.issuperset(places)
            return is_whole and ready(api) == len(living)


@contextlib.contextmanager
def step(what: str) -> Iterator[None]:
    """Print how long it took, and how busy the machine is."""
    began = time.perf_counter()
    yield
    print(
        f"{what:62} {time.perf_counter() - began:6.1f} s, load {os.getloadavg()[0]:.0f}", flush=True
    )


def main() -> int:
    """Run and print."""
    options = arguments(__doc__, hosts=20, tasks=10)
    count = options.hosts
    if count < _FEWEST_HOSTS:
        raise SystemExit(f"--hosts must be at least {_FEWEST_HOSTS}: three managers and a worker")
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # so that it cleans up then too
    with contextlib.ExitStack() as stack:
        with step(f"{count} hosts start an engine and a swarmd"):
            lab = stack.enter_context(hosts(count))
            if count > _FEWEST_HOSTS:  # the kernel's defaults suffice for the smallest run
                stack.enter_context(room_for(count))
            with ThreadPoolExecutor(4) as pool:
                members = list(pool.map(partial(swarmd_on, lab), range(1, count + 1)))
        (outside,) = lab.create(count + 1)
        netns = f"/run/netns/{outside.host}"
        client = ThreadPoolExecutor(8, initializer=setns, initargs=(netns, CLONE_NEWNET))
        stack.callback(client.shutdown, cancel_futures=True)
        story = Story(lab, members, client, options.tasks)
        try:
            story.play()
        except TimeoutError:
            print(f"the step did not end within {_LONGEST_S:.0f} s", file=sys.stderr)
            return 1
        return 1 if story.faults else 0


if __name__ == "__main__":
    sys.exit(main())
