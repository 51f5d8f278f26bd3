"""Workers behind a masquerading router take part in encrypted networks."""

import signal
import subprocess
import time
from collections.abc import Iterator
from functools import partial

import pytest

from swarmd.dataplane.withdrawals import TOLD_S
from tests.real.swarm import WEB, RealSwarm
from tools.lab.shell import ip_batch

pytestmark = pytest.mark.real

_ROUTER = 4


@pytest.fixture
def swarm(hosts: RealSwarm) -> Iterator[RealSwarm]:
    """Hosts 2 and 3 in separate private networks, behind a router that picks random ports."""
    hosts.reset()
    router = hosts.host(_ROUTER)
    for number in (2, 3):
        host = hosts.host(number)
        net = f"192.168.{number}"
        link = f"lan{number}"
        cable = f"link add {link} up type veth peer name lan netns {host}"
        ip_batch([cable, f"addr add {net}.1/24 dev {link}"], router)
        private = [
            "link set lan up",
            f"addr add {net}.2/24 dev lan",
            f"route add default via {net}.1",
        ]
        ip_batch(["link set eth0 down", "addr flush dev eth0", *private], host)
    for command in (
        "sysctl net.ipv4.ip_forward=1",
        "iptables -t nat -A POSTROUTING -o eth0 -j MASQUERADE --random",
        "iptables -A FORWARD ! -o eth0 -m conntrack --ctstate NEW -j DROP",
        "iptables -A INPUT -p udp -j DROP",
    ):
        hosts.lab.run(router, command.split())
    yield hosts
    hosts.lab.poweroff(router)
    hosts.lab.poweron(router)


def test_workers_behind_nat_serve_in_encrypted_networks(swarm: RealSwarm) -> None:
    swarm.start()
    swarm.docker(1, "swarm", "init", "--advertise-addr", swarm.ip(1))
    for number in (2, 3):
        own = ("--data-path-addr", "192.168.3.2") if number == 3 else ()
        swarm.docker(number, "swarm", "join", *own, "--token", swarm.token("worker"), swarm.ip(1))
    subprocess.run(swarm.docker_command(1, "network", "rm", "ingress"), input=b"y\n", check=True)
    for network in ("--ingress --opt encrypted ingress", "--opt encrypted far", "clear"):
        swarm.docker(1, "network", "create", "-d", "overlay", *network.split())
    everywhere = ("--mode", "global", "--hostname", "{{.Node.Hostname}}", "--network", "far")
    create = ("service", "create", "-d", "--no-resolve-image", "--name", "web", "-p", "8080:80")
    swarm.docker(1, *create, *everywhere, "--network", "clear", "busybox", "sh", "-c", WEB)
    tasks = {task.place: task.container_id for task in swarm.settled("web", 3)}

    def reaches(number: int, *others: int) -> bool:
        ask = "for i in 1 2 3 4 5 6; do timeout 2 wget -qO- web.far || exit; done"
        said = swarm.engine_docker(number, "exec", tasks[number], "sh", "-c", ask)
        return set(said.split()) == set(map(swarm.host, (number, *others)))

    def warns(number: int, words: str) -> bool:
        return words in swarm.docker(number, "info", "--format", "{{json .Warnings}}")

    swarm.eventually("VXLAN alone fails", partial(warns, 1, "with --opt encrypted"))
    swarm.eventually("the manager reaches both workers", partial(reaches, 1, 2, 3))
    swarm.eventually("a worker reports the other", partial(warns, 2, "both are behind NAT"))
    swarm.eventually("a worker uses the tasks that it reaches", partial(reaches, 2, 1))
    assert {swarm.asked(_ROUTER, swarm.ip(1), 8080) for _ in range(6)} == set(
        map(swarm.host, tasks)
    )
    assert set(swarm.node_states(1).values()) == {"Ready"}

    swarm.daemons[1].end(signal.SIGKILL)
    swarm.start(1)
    swarm.eventually("the paths outlast a restart", partial(reaches, 1, 2, 3))

    # To host 2, host 3 comes from the public address of another router.
    forwarded_port = (
        f"PREROUTING -t nat -d {swarm.ip(_ROUTER)} -p udp --dport 51820 -j DNAT --to 192.168.2.2",
        "FORWARD -m conntrack --ctstate DNAT -j ACCEPT",
        "POSTROUTING -t nat -s 192.168.3.2 -o lan2 -j SNAT --to 192.168.9.9 --random",
    )
    iptables(swarm, "-I", *forwarded_port)
    swarm.eventually("a forwarded port connects the workers", partial(reaches, 2, 1, 3))
    swarm.eventually("in both directions", partial(reaches, 3, 1, 2))

    swarm.docker(2, "swarm", "leave")
    iptables(swarm, "-D", *forwarded_port)
    iptables(swarm, "-I", "FORWARD -i lan+ -o lan+ -j ACCEPT")
    swarm.lab.run(swarm.host(_ROUTER), ["conntrack", "-D", "--dst-nat"])
    swarm.docker(1, "node", "rm", "--force", swarm.host(2))
    own = ("--data-path-addr", "192.168.2.2")
    swarm.docker(2, "swarm", "join", *own, "--token", swarm.token("worker"), swarm.ip(1))
    tasks = {task.place: task.container_id for task in swarm.settled("web", 3)}
    swarm.eventually("private addresses connect them behind one router", partial(reaches, 2, 1, 3))
    swarm.eventually("in both directions", partial(reaches, 3, 1, 2))

    began = time.perf_counter()
    swarm.docker(1, "service", "update", "-d", "--constraint-add", "node.hostname==none", "web")
    swarm.eventually("the tasks stop", lambda: not swarm.containers("web"))
    assert time.perf_counter() - began < TOLD_S, "all nodes confirm before the timeout"


def iptables(swarm: RealSwarm, action: str, *rules: str) -> None:
    for rule in rules:
        swarm.lab.run(swarm.host(_ROUTER), ["iptables", action, *rule.split()])
