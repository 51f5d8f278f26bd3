"""Published services of different projects, and what the tasks of one reach of the other."""

from collections.abc import Collection, Iterator, Sequence
from contextlib import contextmanager
from functools import partial
from ipaddress import IPv4Address

from tests.real.swarm import RealSwarm

#: The server's port that is published on all addresses.  Its target is 80.
OPEN_PORT = 8070
#: The server's port that is published on 127.0.0.1 and ::1.  Its target is 81.
CLOSED_PORT = 8071
#: Answers on the ports 80 and 81 with the address of its client.
SERVE = (
    "mkdir -p /www/cgi-bin; cd /www/cgi-bin; "
    "printf '#!/bin/sh\\necho; echo $REMOTE_ADDR\\n' >index.cgi; chmod +x index.cgi; "
    "httpd -h /www -p 0.0.0.0:81; exec httpd -f -h /www -p 0.0.0.0:80"
)
#: Asks all its arguments at once, and prints those that answer.
_ASK = 'for to; do (timeout 3 wget -qO /dev/null "$to" 2>/dev/null && echo "$to") & done; wait'


@contextmanager
def without_default_routes(swarm: RealSwarm) -> Iterator[None]:
    """The hosts have no IPv4 default route meanwhile, as those with only a public IPv6 address."""
    hosts = [partial(swarm.lab.run, swarm.host(number)) for number in swarm.numbers]
    routes = [host(["ip", "route", "show", "default"]).split() for host in hosts]
    for host in hosts:
        host(["ip", "route", "del", "default"])
    try:
        yield
    finally:
        for host, route in zip(hosts, routes, strict=True):
            host(["ip", "route", "add", *route])


class Neighbours:
    """A server on one host, and a caller on each of some hosts, who share a network with it."""

    def __init__(self, swarm: RealSwarm, *, callers: Collection[int], server: int) -> None:
        self._swarm = swarm
        swarm.docker(1, "network", "create", "-d", "overlay", "common")
        label = f"--label=swarmd.publish-on=127.0.0.1:{CLOSED_PORT},[::1]:{CLOSED_PORT}"
        self._create("server", server, label, f"-p={OPEN_PORT}:80", f"-p={CLOSED_PORT}:81")
        for number in callers:
            self._create(f"caller{number}", number, f"-p={CLOSED_PORT + number}:80")
        self._callers = {
            number: swarm.settled(f"caller{number}", 1)[0].container_id for number in callers
        }
        (task,) = swarm.settled("server", 1)
        self._server_address = self._read_ingress(server, task.container_id, "IPAddress")
        #: the callers' hosts' own addresses in the ingress network
        self._gateways = {
            number: self._read_ingress(number, container, "Gateway")
            for number, container in self._callers.items()
        }
        ingress = swarm.docker(1, "network", "inspect", "-f", "{{.ID}}", "ingress").strip()
        form = "{{range .Endpoint.VirtualIPs}}{{.NetworkID}} {{.Addr}}\n{{end}}"
        lines = swarm.docker(1, "service", "inspect", "-f", form, "server").strip().splitlines()
        self._virtual_address = dict(map(str.split, lines))[ingress].partition("/")[0]

    def check_open_ways(self, number: int) -> None:
        """A host reaches the closed port.  Its caller reaches the open one, and the shared network."""
        swarm = self._swarm
        swarm.eventually(
            "loopback answers", partial(swarm.answers, number, "127.0.0.1", CLOSED_PORT)
        )
        nodes = (*map(swarm.ip, swarm.numbers), self._gateways[number])
        targets = ["server:81", "tasks.server:81", *(f"{node}:{OPEN_PORT}" for node in nodes)]
        swarm.eventually(
            f"caller {number} reaches {targets}",
            lambda: self._list_answering(number, targets) == sorted(targets),
        )

    def list_leaks(self, number: int) -> list[str]:
        """Return the ways past the published ports on which a host's caller reaches the server."""
        nodes = (*map(self._swarm.ip, self._swarm.numbers), *self._gateways.values())
        server = (self._server_address, self._virtual_address)
        targets = [
            *(f"{node}:{CLOSED_PORT}" for node in nodes),
            *(f"{address}:{port}" for address in server for port in (80, 81, CLOSED_PORT)),
        ]
        return self._list_answering(number, targets)

    def read_visitor(self, number: int) -> IPv4Address:
        """Return the address at which the server sees an outside client of a host's IPv6 address."""
        swarm = self._swarm
        ask = partial(swarm.asked, swarm.numbers[-1] + 1, f"[{swarm.ipv6(number)}]", OPEN_PORT)
        return IPv4Address(swarm.awaited(f"host {number} answers by IPv6", lambda: ask() or None))

    def _create(self, name: str, number: int, *flags: str) -> None:
        command = ("service", "create", "-d", "--no-resolve-image", "--init", "--name", name)
        place = f"--constraint=node.hostname=={self._swarm.host(number)}"
        program = ("busybox", "sh", "-c", SERVE)
        self._swarm.docker(1, *command, place, "--network=common", *flags, *program)

    def _read_ingress(self, number: int, container: str, field: str) -> str:
        form = f"{{{{.NetworkSettings.Networks.ingress.{field}}}}}"
        return self._swarm.docker(number, "inspect", "-f", form, container).strip()

    def _list_answering(self, number: int, targets: Sequence[str]) -> list[str]:
        ask = ("exec", self._callers[number], "sh", "-c", _ASK, "sh", *targets)
        return sorted(self._swarm.engine_docker(number, *ask).split())
