"""What probes cost a node, and how soon a task that has become ready gets requests.

    python -m benchmarks.probes [--containers 100] [--trials 5] [--idle 30]

The daemon's CPU time is measured with the same tasks, first without probes and then with HTTP probes
of readiness and liveness at their default intervals.
"""

import subprocess
import sys
import time
from contextlib import closing
from functools import partial
from http.client import HTTPConnection

from benchmarks.peers import (
    Api,
    Member,
    arguments,
    form,
    hosts,
    processor_s,
    running_count,
    sleeper,
    swarmd_on,
    until,
)
from swarmd.model.containers.container_options import LIVE, READY

PORT = 8080
_START_S = 600
_PROBES = {READY: "http://:80/", LIVE: "http://:80/"}


def server(
    name: str, replicas: int, labels: dict[str, str], delay_s: float = 0
) -> dict[str, object]:
    """A service whose page is the time at which it began to listen."""
    spec = sleeper(name, replicas)
    template = spec["TaskTemplate"]
    assert isinstance(template, dict)
    script = f"sleep {delay_s}; cut -d' ' -f1 /proc/uptime >/index.html; exec httpd -f -h /"
    template["ContainerSpec"] |= {"Command": ["sh", "-c", script], "Labels": labels}
    return spec


def _share(node: Member, api: Api, replicas: int, labels: dict[str, str], idle_s: float) -> float:
    api.ask("POST", "/services/create", server("many", replicas, labels))
    until(lambda: running_count(api, "many") == replicas, _START_S, poll_s=1)
    time.sleep(idle_s / 3)
    before = processor_s(node)
    time.sleep(idle_s)
    share = (processor_s(node) - before) / idle_s
    assert running_count(api, "many") == replicas
    api.ask("DELETE", "/services/many")
    until(partial(_is_empty, api), _START_S, poll_s=1)
    return share


def _is_empty(api: Api) -> bool:
    return not api.rows("/containers/json?all=1")


def first_request() -> None:
    """Runs inside the host: prints how long after its start the server got a request."""

    def is_answered() -> bool:
        with closing(HTTPConnection("127.0.0.1", PORT, timeout=0.1)) as connection:
            connection.request("GET", "/")
            began = float(connection.getresponse().read())
        print(f"{time.clock_gettime(time.CLOCK_BOOTTIME) - began:.2f} s")
        return True

    until(is_answered, poll_s=0.02)


def main() -> None:
    """Run and print."""
    if sys.argv[1:] == ["inside"]:
        first_request()
        return
    options = arguments(__doc__, containers=100, trials=5, idle=30.0)
    with hosts(1) as lab:
        node = swarmd_on(lab, 1)
        form([node], managers=1)
        api = node.api()
        inside = [sys.executable, "-m", "benchmarks.probes", "inside"]
        print("from listening to the first request at a published port:", flush=True)
        for trial in range(options.trials):
            ports = {"EndpointSpec": {"Ports": [{"TargetPort": 80, "PublishedPort": PORT}]}}
            api.ask("POST", "/services/create", server("one", 1, _PROBES, 3 + trial / 10) | ports)
            subprocess.run(lab.command(node.host, inside), check=True)
            api.ask("DELETE", "/services/one")
            until(partial(_is_empty, api))
        plain, probed = (
            _share(node, api, options.containers, one, options.idle) for one in ({}, _PROBES)
        )
        print(f"the daemon without probes: {plain:.2%} of a core; with them: {probed:.2%}")


if __name__ == "__main__":
    main()
