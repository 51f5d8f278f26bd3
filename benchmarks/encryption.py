"""Requests per second and throughput between two nodes that encrypt, beside a bare tunnel.

    python -m benchmarks.encryption [--rounds 6] [--seconds 2]

It has the hosts, servers and loads of `benchmarks.traffic`, in a swarm with `--encrypt-data`.  The
bare tunnel is of the same kind as swarmd's, and connects the two hosts that have the plain VXLAN.
Encryption runs in other threads, so the paths take turns and are compared by the clock.
"""

import contextlib
import tempfile
from pathlib import Path

from benchmarks import traffic
from benchmarks.peers import arguments, dockerd, hosts
from benchmarks.traffic import Route
from tests.real.routed import swarmd
from tests.real.swarm import RealSwarm

_BARE = "bare tunnel"
_CREATE_LINK = """
ip link add bare type wireguard || wireguard-go bare
wg genkey | wg set bare private-key /dev/stdin listen-port 51820
ip addr add 198.51.100.{number}/24 dev bare; ip link set bare mtu 1420 up
wg show bare public-key
"""


def connect_by_hand(swarm: RealSwarm) -> Route:
    """Build the bare tunnel from host 3 to host 4."""
    keys = {
        number: swarm.lab.run(swarm.host(number), ["sh", "-ec", _CREATE_LINK.format(number=number)])
        for number in (3, 4)
    }
    for number, other in ((3, 4), (4, 3)):
        peer = ("peer", keys[other].split()[-1], "endpoint", f"{swarm.ip(other)}:51820")
        allowed = ("allowed-ips", f"198.51.100.{other}")
        swarm.lab.run(swarm.host(number), ["wg", "set", "bare", *peer, *allowed])
    client, server = (traffic.namespace(swarm, number, "/proc/1/ns/net") for number in (3, 4))
    return Route(client, server, "198.51.100.4:80", 80)


def main() -> None:
    """Run and print."""
    options = arguments(__doc__, rounds=6, seconds=2)
    with hosts(4) as lab, tempfile.TemporaryDirectory() as folder, contextlib.ExitStack() as stack:
        swarm = RealSwarm(lab, Path(dockerd()).with_name("docker"), Path(folder), nodes=2)
        swarm.start()
        swarmd(swarm, "swarm", "init", "--advertise-addr", swarm.ip(1), "--encrypt-data")
        swarm.join(2, swarm.token("worker"))
        built = traffic.routes(swarm)
        ways = {_BARE: connect_by_hand(swarm)}
        ways |= {name: built[name] for name in ("plain VXLAN", "overlay", "published port")}
        servers = {name: stack.enter_context(traffic.nginx(route)) for name, route in ways.items()}

        def measure(name: str, load: str) -> float:
            return traffic.rates({name: ways[name]}, servers, load, options.seconds)[name].by_clock

        for load in traffic.LOADS:
            print(load)
            rounds = [{name: measure(name, load) for name in ways} for _ in range(options.rounds)]
            for name in ways:
                traffic.report(name, "" if name == _BARE else _BARE, rounds)


if __name__ == "__main__":
    main()
