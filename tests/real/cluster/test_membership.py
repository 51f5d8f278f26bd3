"""Nodes come, change their role and go, by the unmodified docker CLI."""

import pytest

from tests.real.api.helpers.swarmd_command import ran
from tests.real.held import held_port
from tests.real.swarm import SLEEP, DockerError, RealSwarm

pytestmark = pytest.mark.real


@pytest.fixture(scope="module")
def swarm(hosts: RealSwarm) -> RealSwarm:
    """A manager and two workers, which the tests change one after another."""
    hosts.reset()
    hosts.form(managers=1)
    return hosts


def test_a_node_leaves_without_a_trace_and_is_removed(swarm: RealSwarm) -> None:
    swarm.docker(1, "network", "create", "-d", "overlay", "net")
    way = ("--network", "net", "--publish", "8080:80")
    create = ("service", "create", "--detach", "--name", "sleeper", "--replicas", "3")
    swarm.docker(1, *create, *way, *SLEEP)
    assert {task.place for task in swarm.settled("sleeper", 3)} == {1, 2, 3}
    with pytest.raises(DockerError, match="is not down and can't be removed"):
        swarm.docker(1, "node", "rm", swarm.host(3))
    assert swarm.docker(3, "swarm", "leave").strip() == "Node left the swarm."

    def has_moved() -> bool:
        running = swarm.running("sleeper")
        return len(running) == 3 and all(task.place != 3 for task in running)

    swarm.eventually("its task runs elsewhere", has_moved)
    swarm.eventually("it is down", lambda: swarm.node_states(1)[swarm.host(3)] == "Down")
    swarm.docker(1, "node", "rm", swarm.host(3))
    assert set(swarm.node_states(1)) == {swarm.host(1), swarm.host(2)}
    assert not swarm.containers("sleeper", [3])
    assert swarm.docker(3, "info", "--format", "{{.Swarm.LocalNodeState}}").strip() == "inactive"
    networks = swarm.docker(3, "network", "ls", "--format", "{{.Name}}").split()
    assert networks == ["bridge", "host", "none"]
    assert [name.split("@")[0] for name in _links(swarm)] == ["docker0", "eth0", "lo"]
    assert "swarmd" not in swarm.lab.run(swarm.host(3), ["nft", "list", "tables"])

    swarm.join(3, swarm.token("worker"))
    swarm.eventually("it is back", lambda: len(swarm.node_states(1)) == 3)
    swarm.docker(1, "service", "scale", "--detach", "sleeper=6")
    assert 3 in {task.place for task in swarm.settled("sleeper", 6)}
    swarm.empty()


def test_a_name_that_two_nodes_have_changes_and_removes_neither(swarm: RealSwarm) -> None:
    name = swarm.host(3)
    former = swarm.docker(1, "node", "inspect", "--format", "{{.ID}}", name).strip()
    swarm.docker(3, "swarm", "leave")
    swarm.eventually("it is down", lambda: swarm.node_states(1)[name] == "Down")
    swarm.join(3, swarm.token("manager"))
    listing = ("node", "ls", "--format", "{{.Hostname}} {{.Status}} {{.ManagerStatus}}")
    living = f"{name} Ready Reachable"
    swarm.eventually("it is back", lambda: living in swarm.docker(1, *listing))

    for command in (("demote",), ("update", "--availability", "drain"), ("rm", "--force")):
        with pytest.raises(DockerError, match=f"{former} is a worker that is down"):
            swarm.docker(1, "node", *command, name)
    assert living in swarm.docker(1, *listing)
    swarm.docker(1, "node", "rm", former)
    swarm.docker(1, "node", "demote", name)
    swarm.eventually(
        "it is a worker", lambda: _managers(swarm, 1) == {1} and not _is_manager(swarm, 3)
    )


def test_nodes_are_promoted_and_demoted_and_the_last_manager_leaves_only_by_force(
    swarm: RealSwarm,
) -> None:
    create = ("service", "create", "--detach", "--name", "kept", "--replicas", "3")
    swarm.docker(1, *create, *SLEEP)
    before = swarm.settled("kept", 3)
    swarm.docker(1, "node", "promote", swarm.host(2), swarm.host(3))
    swarm.eventually("both are managers", lambda: _managers(swarm, 3) == {1, 2, 3})
    swarm.docker(2, "service", "create", "--detach", "--name", "mine", "--replicas", "0", "busybox")

    swarm.docker(2, "node", "demote", swarm.host(1))
    swarm.eventually("another leads", lambda: _managers(swarm, 2) == {2, 3})
    swarm.eventually("it knows", lambda: not _is_manager(swarm, 1))
    with pytest.raises(DockerError, match="This node is not a swarm manager"):
        swarm.docker(1, "node", "ls")
    assert "mine" in swarm.docker(3, "service", "ls", "--format", "{{.Name}}").split()
    swarm.docker(2, "node", "demote", swarm.host(3))
    swarm.eventually("one is left", lambda: _managers(swarm, 2) == {2})
    with pytest.raises(DockerError, match="last manager of the swarm"):
        swarm.docker(2, "node", "demote", swarm.host(2))
    assert swarm.settled("kept", 3, by=2) == before, "no task has noticed"

    with pytest.raises(DockerError, match="You are attempting to leave the swarm on a node that"):
        swarm.docker(2, "swarm", "leave")
    swarm.docker(2, "swarm", "leave", "--force")
    assert swarm.docker(2, "info", "--format", "{{.Swarm.LocalNodeState}}").strip() == "inactive"
    swarm.docker(2, "swarm", "init", "--advertise-addr", swarm.ip(2))
    assert set(swarm.node_states(2)) == {swarm.host(2)}


def test_init_and_join_take_other_ports_and_name_the_program_that_has_one(
    hosts: RealSwarm,
) -> None:
    """Such a host is a node all the same: its tasks may need no network."""
    hosts.reset()
    hosts.start()
    first = f"{hosts.ip(1)}:4000"
    said = "has port 4800/udp, which swarmd needs: stop that program"
    with held_port(hosts.lab, hosts.host(1), "udp", 4800):
        here = ("--listen-addr", first, "--data-path-port", "4800")
        made = ran(hosts, "swarm", "init", *here)
    assert made.returncode == 0
    assert said in made.stderr
    join = ("swarm", "join", "--token", hosts.token("worker"), first)
    with held_port(hosts.lab, hosts.host(2), "udp", 4800):
        joined = ran(hosts, *join, by=2)
    assert joined.returncode == 0
    assert said in joined.stderr
    assert ran(hosts, *join, "--listen-addr", f"{hosts.ip(3)}:4001", by=3).stderr == ""
    everywhere = ("--mode", "global", "--hostname", "{{.Node.Hostname}}")
    hosts.docker(1, "service", "create", "--detach", "--name", "sleeper", *everywhere, *SLEEP)
    for task in hosts.settled("sleeper", 3):
        name = hosts.docker(1, "exec", task.container_id, "hostname")
        assert name.strip() == hosts.host(task.place), "each node is reached at a port of its own"


def _is_manager(swarm: RealSwarm, number: int) -> bool:
    return swarm.docker(number, "info", "--format", "{{.Swarm.ControlAvailable}}").strip() == "true"


def _managers(swarm: RealSwarm, by: int) -> set[int]:
    """Managers that answer, as one of them shows it."""
    form = "{{.Hostname}} {{.ManagerStatus}}"
    lines = [line.split() for line in swarm.docker(by, "node", "ls", "--format", form).splitlines()]
    names = [line[0] for line in lines if line[1:] in (["Leader"], ["Reachable"])]
    return {int(name.removeprefix(swarm.lab.prefix)) for name in names}


def _links(swarm: RealSwarm) -> list[str]:
    """Network interfaces of host 3."""
    lines = swarm.lab.run(swarm.host(3), ["ip", "-br", "link"]).splitlines()
    return sorted(line.split()[0] for line in lines)
