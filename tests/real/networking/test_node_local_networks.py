"""Networks that each node makes by itself: containers with addresses in the hosts' own network."""

import re
import subprocess

import pytest

from tests.real.swarm import BRIEFLY, SLEEP, DockerError, RealSwarm

pytestmark = [pytest.mark.real, pytest.mark.shares_swarm]

_MACVLAN = ("network", "create", "-d", "macvlan", "--scope", "swarm")
_PARENT = ("-o", "parent=eth0")


def address(swarm: RealSwarm, number: int, container: str) -> str:
    form = "{{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}"
    return swarm.docker(number, "inspect", "-f", form, container).strip()


def answers(swarm: RealSwarm, number: int, container: str, host: str) -> bool:
    """Whether a container reaches another."""
    try:
        swarm.docker(number, "exec", container, "ping", "-c1", "-W1", host)
    except DockerError:
        return False
    return True


def are_gone(swarm: RealSwarm) -> bool:
    """No engine has a network of ours any more but those of the swarm's own."""
    return not any(
        swarm.engine_docker(number, "network", "ls", "-q", "--filter", "label=swarmd.node-local")
        for number in swarm.numbers
    )


def test_one_command_gives_tasks_of_all_hosts_addresses_in_the_hosts_network(
    swarm: RealSwarm,
) -> None:
    """In Docker each node needs a configuration with a part of the addresses of its own."""
    subnet = ("--subnet", "10.66.0.0/24", "--ip-range", "10.66.0.64/28", "--gateway", "10.66.0.1")
    swarm.docker(1, *_MACVLAN, *subnet, *_PARENT, "lan")
    spread = ("--mode", "global", "--network", "lan")
    swarm.docker(1, "service", "create", "--detach", "--name", "web", *spread, *SLEEP)
    tasks = swarm.settled("web", 3)
    places = {address(swarm, task.place, task.container_id): task for task in tasks}
    assert len(places) == 3
    assert all(re.fullmatch(r"10\.66\.0\.(6[4-9]|7\d)", one) for one in places)
    first = tasks[0]
    for there in places:
        swarm.eventually(
            f"{there} answers",
            lambda there=there: answers(swarm, first.place, first.container_id, there),  # type: ignore[misc]  # bound now
        )
    swarm.docker(1, "service", "rm", "web")
    swarm.eventually("the engines' networks are gone", lambda: are_gone(swarm))
    swarm.docker(1, "network", "rm", "lan")


def test_each_node_s_own_configuration_is_used_where_there_is_one(swarm: RealSwarm) -> None:
    config = ("network", "create", "--config-only", "--subnet", "10.67.0.0/24", *_PARENT)
    for number in (1, 2):
        swarm.docker(number, *config, "--ip-range", f"10.67.0.{number * 32}/27", "part")
    swarm.docker(1, *_MACVLAN, "--attachable", "--config-from", "part", "lan")
    on_worker = ("--constraint", "node.role==worker", "--network", "lan")
    swarm.docker(1, "service", "create", "-d", "--name", "web", *on_worker, *SLEEP)
    swarm.eventually(
        "service ps names what the node lacks",
        lambda: "no configuration part" in swarm.docker(1, "service", "ps", "--no-trunc", "web"),
    )
    swarm.docker(3, *config, "--ip-range", "10.67.0.96/27", "part")
    (task,) = swarm.settled("web", 1)
    there = address(swarm, task.place, task.container_id)
    assert (task.place, there) == (3, "10.67.0.97")
    name = ("--name", "shell", "--network", "lan")
    swarm.docker(2, "run", "-d", *name, *SLEEP)
    assert address(swarm, 2, "shell") == "10.67.0.65"
    swarm.eventually("the shell reaches the task", lambda: answers(swarm, 2, "shell", there))
    shown = swarm.docker(2, "inspect", "-f", "{{json .NetworkSettings.Networks}}", "shell")
    assert '"lan":' in shown
    swarm.docker(2, "network", "disconnect", "lan", "shell")
    swarm.docker(2, "network", "connect", "lan", "shell")
    swarm.docker(2, "rm", "-f", "shell")
    swarm.docker(1, "service", "rm", "web")
    swarm.eventually("the engines' networks are gone", lambda: are_gone(swarm))
    swarm.docker(1, "network", "rm", "lan")
    for number in swarm.numbers:
        swarm.docker(number, "network", "rm", "part")


def test_a_service_may_use_the_engine_s_own_networks(swarm) -> None:
    starts = {"bridge": "172.17.", "host": ""}
    for network in starts:
        options = ("--detach", "--name", f"in-{network}", "--network", network)
        swarm.docker(1, "service", "create", *options, *SLEEP)
    for network, start in starts.items():
        (task,) = swarm.settled(f"in-{network}", 1)
        shown = swarm.docker(
            task.place, "exec", task.container_id, "ip", "-4", "addr", "show", "eth0"
        )
        assert f"inet {start or swarm.ip(task.place) + '/'}" in shown


def test_a_list_of_networks_is_filtered_by_scope(swarm) -> None:
    def names(scope: str) -> set[str]:
        options = ("--filter", f"scope={scope}", "--format", "{{.Name}}")
        return set(swarm.docker(1, "network", "ls", *options).split())

    assert "ingress" in names("swarm")
    assert {"bridge", "host", "none"} <= names("local")
    assert names("swarm").isdisjoint(names("local"))


def test_a_kernel_without_ipvlan_says_so_in_service_ps_and_one_with_it_runs_the_task(swarm):
    probe = "ip link add a0 type veth peer name b0 && ip link add link a0 name c0 type ipvlan"
    has_module = not subprocess.run(["unshare", "--net", "sh", "-c", probe], check=False).returncode
    options = ("-d", "ipvlan", "--scope", "swarm", "--subnet", "10.68.0.0/24", *_PARENT)
    swarm.docker(1, "network", "create", *options, "lan")
    swarm.docker(1, "service", "create", "--detach", "--name", "web", "--network", "lan", *SLEEP)
    shown = ("service", "ps", "--no-trunc", "--format", "{{.CurrentState}} {{.Error}}", "web")
    words = "Running" if has_module else "load its module `ipvlan`"
    swarm.eventually(words, lambda: words in swarm.docker(1, *shown))
    swarm.docker(1, "service", "create", BRIEFLY, "--name", "other", *SLEEP)
    swarm.docker(1, "service", "rm", "web", "other")
    swarm.eventually("the engines' networks are gone", lambda: are_gone(swarm))
    swarm.docker(1, "network", "rm", "lan")
