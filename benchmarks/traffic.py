"""Requests per second and throughput on each path to a task, as ratios to a path with less of swarmd.

    python -m benchmarks.traffic [--rounds 15] [--brnf 1]

Needs Debian's `wrk` and `nginx-light`.  Each path has an nginx in the network namespace of the same task
on the second host, and a wrk on the first.  All paths run at the same time on one core, so other load on
the machine slows them equally.  Rates are per second of their CPU time, which includes the kernel's work
on their packets (unless it has CONFIG_IRQ_TIME_ACCOUNTING).  Encryption runs in other threads, so that
path and the overlay take turns and are compared by the clock.

A ratio is the median of the rounds' ratios, with its 95% confidence interval.  The control row compares
a path with itself.

The plain VXLAN connects two more hosts, which have an engine but no swarmd.  Its ends have a NAT rule
like the one that the engine writes into containers for DNS, so they track connections too.

`--brnf 0` keeps bridged frames out of the hosts' firewalls, as on hosts without `br_netfilter`.
"""

import contextlib
import os
import re
import resource
import shutil
import statistics
import subprocess
import sys
import tempfile
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import NamedTuple

from benchmarks.peers import arguments, dockerd, hosts, median_ratio, until
from tests.real.swarm import SLEEP, RealSwarm
from tests.real.task_routes import route_to_tasks

_LARGE_BITS = 8 << 20
#: The fewest that give a confidence interval.
_CLOCK_ROUNDS = 6
_LONG_RUN_S = 10
#: What is measured → the page, more options of wrk, and what one request counts.
LOADS = {
    "kept, requests/s": ("small", ("-c8",), 1.0),
    "new, requests/s": ("small", ("-c8", "-H", "Connection: close"), 1.0),
    "Mbit/s": ("large", ("-c1",), _LARGE_BITS / 1e6),
}
_NGINX = """
daemon off; master_process off; user root; pid pid; error_log /dev/null; events {}
http { access_log off; keepalive_requests 1000000; server { listen %d; root .; } }
"""
#: Closed connections of one run would slow down the next.
_FORGET = ("net.ipv4.tcp_max_tw_buckets=0", "net.netfilter.nf_conntrack_tcp_timeout_time_wait=0")
_BY_HAND = """
ip link add hand type bridge
ip link add handx mtu 1450 type vxlan id 7 remote {other} dstport 4790
ip netns add hand
ip link add handv mtu 1450 type veth peer name eth0 mtu 1450 netns hand
ip link set handx master hand up; ip link set handv master hand up; ip link set hand up
ip -n hand addr add 192.0.2.{number}/24 dev eth0; ip -n hand link set eth0 up
iptables -A FORWARD -i hand -o hand -j ACCEPT
nsenter --net=/run/netns/hand iptables -t nat -A OUTPUT -d 127.0.0.11 -j DNAT --to 127.0.0.12
"""


class Route(NamedTuple):
    """From where the client connects to what."""

    #: files of network namespaces
    client: str
    server: str
    #: with the port that the client connects to
    address: str
    server_port: int
    #: the route that it is compared with
    base: str = ""


class Rate(NamedTuple):
    """The result of one run, per second."""

    by_cpu: float
    by_clock: float


def namespace(swarm: RealSwarm, number: int, path: str) -> str:
    """Prepare a network namespace of a host for the runs, and return its file on this machine."""
    found = f"/proc/{swarm.lab.init_pid(swarm.host(number))}/root{path}"
    subprocess.run(inside(found, "sysctl", "-qw", *_FORGET), check=True)
    return found


def inside(network: str, *argv: str) -> list[str]:
    """The command that runs `argv` in a network namespace, on the benchmark's core."""
    return [
        "taskset",
        "-c",
        str(max(os.sched_getaffinity(0))),
        "nsenter",
        f"--net={network}",
        *argv,
    ]


def routes(swarm: RealSwarm) -> dict[str, Route]:
    """Builds the networks."""
    swarm.docker(1, "network", "create", "-d", "overlay", "plain")
    swarm.docker(1, "network", "create", "-d", "overlay", "--opt", "encrypted", "secret")
    tasks = []
    plain = []
    containers = {}
    machines = [namespace(swarm, number, "/proc/1/ns/net") for number in (1, 2, 3, 4)]
    for number, name, options in ((1, "client", ()), (2, "web", ("-p", "8080-8081:80-81"))):
        place = f"--constraint=node.hostname=={swarm.host(number)}"
        argv = ("--name", name, "--network=plain", "--network=secret", place, *options)
        swarm.docker(1, "service", "create", *argv, *SLEEP)
        containers[name] = swarm.settled(name, 1)[0].container_id
        pid = swarm.docker(number, "inspect", "-f", "{{.State.Pid}}", containers[name]).strip()
        tasks.append(namespace(swarm, number, f"/proc/{pid}/ns/net"))
        by_hand = _BY_HAND.format(number=number, other=swarm.ip(5 - number))
        swarm.lab.run(swarm.host(number + 2), ["sh", "-ec", by_hand])
        plain.append(namespace(swarm, number + 2, "/run/netns/hand"))

    def own(network: str) -> str:
        form = f"{{{{.NetworkSettings.Networks.{network}.IPAddress}}}}"
        return swarm.docker(2, "inspect", "-f", form, containers["web"]).strip()

    network_id = swarm.docker(1, "network", "inspect", "-f", "{{.ID}}", "plain").strip()
    form = "{{range .Endpoint.VirtualIPs}}{{.NetworkID}} {{.Addr}}\n{{end}}"
    listed = swarm.docker(1, "service", "inspect", "-f", form, "web").strip()
    vip = dict(map(str.split, listed.splitlines()))[network_id].partition("/")[0]
    client, web = tasks
    route_to_tasks(swarm.lab, swarm.host(1), own("ingress"))
    return {
        "plain VXLAN": Route(plain[0], plain[1], "192.0.2.2:80", 80),
        "overlay": Route(client, web, f"{own('plain')}:82", 82, "plain VXLAN"),
        "control": Route(client, web, f"{own('plain')}:83", 83, "overlay"),
        "virtual address": Route(client, web, f"{vip}:84", 84, "overlay"),
        "encrypted": Route(client, web, f"{own('secret')}:85", 85, "overlay"),
        "host to task": Route(machines[0], web, f"{own('ingress')}:81", 81),
        "published port": Route(machines[0], web, f"{swarm.ip(1)}:8080", 80, "host to task"),
    }


@contextlib.contextmanager
def nginx(route: Route) -> Iterator[int]:
    """Serve the pages of a route; yields the server's pid."""
    with tempfile.TemporaryDirectory() as folder:
        Path(folder, "conf").write_text(_NGINX % route.server_port)
        for name, text in (("small", "hi"), ("large", "x" * (_LARGE_BITS // 8))):
            Path(folder, name).write_text(text)
        argv = inside(route.server, "nginx", "-e", "stderr", "-p", folder, "-c", "conf")
        with subprocess.Popen(argv) as server:
            try:
                until(Path(folder, "pid").exists)
                yield server.pid
            finally:
                server.kill()


def server_cpu_s(pid: int) -> float:
    """The CPU time of a process's main thread."""
    return int(Path(f"/proc/{pid}/schedstat").read_text().split()[0]) / 1e9


def clients_cpu_s() -> float:
    """The CPU time of all children that were waited for."""
    ended = resource.getrusage(resource.RUSAGE_CHILDREN)
    return ended.ru_utime + ended.ru_stime


def rates(
    ways: Mapping[str, Route], servers: Mapping[str, int], load: str, seconds: int = 1
) -> dict[str, Rate]:
    """Run wrk on all these routes at once, and again for longer if one got no answer in time."""
    page, options, unit = LOADS[load]
    began = {name: server_cpu_s(servers[name]) for name in ways}
    clients = {}
    found = {}
    for name, route in ways.items():
        argv = inside(
            route.client, "wrk", "-t1", f"-d{seconds}", *options, f"http://{route.address}/{page}"
        )
        clients[name] = subprocess.Popen(argv, stdout=subprocess.PIPE, text=True)
    for name, client in clients.items():
        before_s = began[name] + clients_cpu_s()
        said, _ = client.communicate()
        cpu_s = server_cpu_s(servers[name]) + clients_cpu_s() - before_s
        counts = re.search(r"(\d+) requests in.*Requests/sec: +([\d.]+)", said, re.DOTALL)
        assert counts, said
        assert "Non-2xx" not in said, said
        found[name] = Rate(int(counts[1]) * unit / cpu_s, float(counts[2]) * unit)
    if seconds < _LONG_RUN_S and not all(rate.by_cpu for rate in found.values()):
        return rates(ways, servers, load, _LONG_RUN_S)
    return found


def report(name: str, base: str, rounds: Sequence[Mapping[str, float]]) -> None:
    """Print a route's row."""
    line = f"  {name:16} {statistics.median(one[name] for one in rounds):8.0f}"
    if base:
        own, other = ([one[key] for one in rounds] for key in (name, base))
        line += f"  {median_ratio(own, other)} x {base}"
    print(line, flush=True)


def compare(ways: Mapping[str, Route], servers: Mapping[str, int], load: str, rounds: int) -> None:
    """Print the table for one kind of load."""
    print(load)
    clear = {name: route for name, route in ways.items() if name != "encrypted"}
    by_cpu = [
        {name: rate.by_cpu for name, rate in rates(clear, servers, load).items()}
        for _ in range(rounds)
    ]
    for name, route in clear.items():
        report(name, route.base, by_cpu)
    pair = "encrypted", ways["encrypted"].base
    by_clock = [
        {name: rates({name: ways[name]}, servers, load)[name].by_clock for name in pair}
        for _ in range(min(rounds, _CLOCK_ROUNDS))
    ]
    report(*pair, by_clock)


def main() -> None:
    """Run and print."""
    options = arguments(__doc__, rounds=15, brnf=1)
    if not (shutil.which("wrk") and shutil.which("nginx")):
        sys.exit("wrk or nginx is missing: apt install wrk nginx-light")
    with hosts(4) as lab, tempfile.TemporaryDirectory() as folder, contextlib.ExitStack() as stack:
        swarm = RealSwarm(lab, Path(dockerd()).with_name("docker"), Path(folder), nodes=2)
        swarm.form(managers=1)
        ways = routes(swarm)
        for host in lab.names():
            lab.run(host, ["sysctl", "-ew", f"net.bridge.bridge-nf-call-iptables={options.brnf}"])
        servers = {name: stack.enter_context(nginx(route)) for name, route in ways.items()}
        for load in LOADS:
            compare(ways, servers, load, options.rounds)


if __name__ == "__main__":
    main()
