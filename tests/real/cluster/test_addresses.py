"""Machines get other addresses, or are reached by one that is not their own."""

import time

import pytest

from tests.real.swarm import WEB, RealSwarm
from tools.lab.waits import Promised

pytestmark = pytest.mark.real

PUBLIC = "203.0.113.5"
STORAGE = (
    "link add san0 type veth peer name san1",
    "address add 198.51.100.7/24 dev san0",
    "link set san0 up",
)
EVERYWHERE = (
    *("service", "create", "--detach", "--name", "web", "--mode", "global"),
    *("--hostname", "{{.Node.Hostname}}", "--publish", "8080:80", "busybox", "sh", "-c", WEB),
)


def _move(swarm: RealSwarm, number: int, address: str) -> None:
    """As a DHCP server does that gives out another lease."""
    host = swarm.host(number)
    for change in (("del", swarm.ip(number)), ("add", address)):
        swarm.lab.run(host, ["ip", "address", change[0], f"{change[1]}/24", "dev", "eth0"])
    _route_by_gateway(swarm, number)


def _route_by_gateway(swarm: RealSwarm, number: int) -> None:
    """A host loses its default route with its address."""
    gateway = swarm.ip(number).rpartition(".")[0] + ".1"
    swarm.lab.run(swarm.host(number), ["ip", "route", "replace", "default", "via", gateway])


def _shown(swarm: RealSwarm, by: int) -> dict[str, tuple[str, str]]:
    """Each node's address, and that of its manager half, as a manager shows them."""
    form = "{{.Description.Hostname}} {{.Status.Addr}} {{if .ManagerStatus}}{{.ManagerStatus.Addr}}{{end}}"
    ids = swarm.docker(by, "node", "ls", "-q").split()
    rows = swarm.docker(by, "node", "inspect", "--format", form, *ids).splitlines()
    return {name: (node, manager) for name, node, manager in (row.split(" ") for row in rows)}


def _virtual_ips(swarm: RealSwarm) -> list[str]:
    """Of the service, in its networks."""
    form = "{{range .Endpoint.VirtualIPs}}{{.Addr}} {{end}}"
    found = swarm.docker(1, "service", "inspect", "--format", form, "web").split()
    return [address.partition("/")[0] for address in found]


def _is_whole(swarm: RealSwarm) -> bool:
    """Whether whoever asks at any node is answered by the tasks of all."""
    names = {swarm.host(number) for number in swarm.numbers}
    return all(
        {swarm.asked(number, "127.0.0.1", 8080) for _ in range(6)} == names
        for number in swarm.numbers
    )


def test_a_node_waits_for_its_link_to_be_up_again(formed: RealSwarm) -> None:
    """Without a carrier systemd takes the address off it; the machine has another link."""
    hosts = formed
    before = {
        hosts.host(n): (hosts.ip(n), f"{hosts.ip(n)}:2377" if n < 3 else "") for n in (1, 2, 3)
    }
    hosts.eventually("all are shown", lambda: _shown(hosts, 1) == before)
    host = hosts.host(3)
    other = (
        "link add other type bridge",
        "address add 198.51.100.3/24 dev other",
        "link set other up",
    )
    for line in (*other, "route add default dev other metric 9999"):
        hosts.lab.run(host, ["ip", *line.split()])
    time.sleep(2)
    address = [f"{hosts.ip(3)}/24", "dev", "eth0"]
    hosts.lab.run(host, ["ip", "address", "del", *address])
    time.sleep(5)
    hosts.lab.run(host, ["ip", "address", "add", *address])
    hosts.eventually("it is back", lambda: set(hosts.node_states(1).values()) == {"Ready"})
    assert _shown(hosts, 1) == before
    assert "the host's address changed" not in hosts.daemons[3].log_path.read_text()
    hosts.lab.run(host, ["ip", "link", "del", "other"])
    _route_by_gateway(hosts, 3)


def test_nodes_that_get_another_address_are_found_there_in_every_role(formed: RealSwarm) -> None:
    hosts = formed
    hosts.docker(1, *EVERYWHERE)
    before = hosts.settled("web", 3)
    subnet = hosts.ip(1).rpartition(".")[0]
    # Two managers, of which one moves, and then the other: whoever dials first.
    for number, last in ((3, 73), (2, 72), (1, 71)):
        by = 1 if number != 1 else 2
        new = f"{subnet}.{last}"
        _move(hosts, number, new)
        manager = f"{new}:2377" if number < 3 else ""
        wanted = (hosts.host(number), (new, manager))
        hosts.eventually("it is shown there", lambda b=by, w=wanted: w in _shown(hosts, b).items())
    hosts.eventually("all are well", lambda: set(hosts.node_states(2).values()) == {"Ready"})
    assert hosts.settled("web", 3, by=2) == before, "no task has noticed"
    hosts.eventually("each node leads to all tasks", lambda: _is_whole(hosts))


def test_a_manager_behind_a_public_address_is_a_full_node(hosts: RealSwarm) -> None:
    """A cloud's: the others reach it by that, and it does not reach itself by it."""
    hosts.reset()
    hosts.start()
    nat = "iptables -t nat -I {} -j {}NAT --to {}"
    private = hosts.ip(1)
    hosts.lab.run(hosts.host(1), nat.format(f"PREROUTING -d {PUBLIC}", "D", private).split())
    hosts.lab.run(hosts.host(1), nat.format("POSTROUTING -o eth0", "S", PUBLIC).split())
    for number in (2, 3):
        hosts.lab.run(hosts.host(number), ["ip", "route", "add", PUBLIC, "via", private])
    hosts.docker(1, "swarm", "init", "--advertise-addr", PUBLIC)
    hosts.docker(1, *EVERYWHERE)
    hosts.settled("web", 1)
    for number, role in ((2, "manager"), (3, "worker")):
        token = hosts.token(role)
        # Of two networks the one that leads to the managers is meant.
        for change in STORAGE:
            hosts.lab.run(hosts.host(number), ["ip", *change.split()])
        hosts.docker(number, "swarm", "join", "--token", token, f"{PUBLIC}:2377")
        hosts.lab.run(hosts.host(number), ["ip", "link", "del", "san0"])
    hosts.settled("web", 3)
    assert _shown(hosts, 1)[hosts.host(3)] == (hosts.ip(3), "")
    assert _shown(hosts, 2)[hosts.host(1)] == (PUBLIC, f"{PUBLIC}:2377")
    hosts.eventually("each node leads to all tasks", lambda: _is_whole(hosts))


def test_a_worker_that_nobody_can_dial_gets_requests_only_where_nobody_else_serves(
    hosts: RealSwarm,
) -> None:
    """Behind NAT, or a firewall that lets nothing in but answers: it dials out, and frames do not come back."""
    hosts.reset()
    hosts.start()
    hosts.docker(1, "swarm", "init", "--advertise-addr", hosts.ip(1))
    hosts.join(2, hosts.token("worker"))
    shut = ["INPUT", "-i", "eth0", "-m", "conntrack", "--ctstate", "NEW", "-j", "DROP"]
    hosts.lab.run(hosts.host(3), ["iptables", "-I", *shut])
    hosts.join(3, hosts.token("worker"))
    hosts.docker(1, "network", "create", "-d", "overlay", "shop")
    hosts.docker(1, *EVERYWHERE[:3], "--network", "shop", *EVERYWHERE[3:])
    tasks = {task.place: task.container_id for task in hosts.settled("web", 3)}
    (address,) = [ip for ip in _virtual_ips(hosts) if not ip.startswith("10.0.")]
    names = {number: hosts.host(number) for number in hosts.numbers}

    def inside(number: int) -> str:
        """What a task is told by the virtual address."""
        ask = ("timeout", "5", "wget", "-qO-", f"http://{address}:80/")
        return hosts.engine_docker(number, "exec", tasks[number], *ask).strip()

    def answers(number: int) -> set[str]:
        return {hosts.asked(number, "127.0.0.1", 8080) for _ in range(8)} | {
            inside(number) for _ in range(8)
        }

    for number in (1, 2):
        hosts.eventually("it is spared", lambda n=number: answers(n) == {names[1], names[2]})
    hosts.eventually("it serves its own clients", lambda: answers(3) == {names[3]})
    time.sleep(20)
    assert answers(1) == answers(2) == {names[1], names[2]}
    assert set(hosts.node_states(1).values()) == {"Ready"}
    said = f"no packet of the overlay networks comes back from {hosts.ip(3)}: "
    assert said in hosts.docker(1, "info", "--format", "{{json .Warnings}}")
    assert {task.place: task.container_id for task in hosts.settled("web", 3)} == tasks

    hosts.lab.run(hosts.host(3), ["iptables", "-D", *shut])
    hosts.eventually("each node leads to all tasks", lambda: _is_whole(hosts), Promised(15))
    assert said not in hosts.docker(1, "info", "--format", "{{json .Warnings}}")
