"""What the README shows, on three hosts with current engines, by the unmodified docker CLI."""

import contextlib
import http.client
import socket
import subprocess
import sys
from pathlib import Path

import pytest

from swarmd.dispatcher.logs import MAX_READERS
from tests.real.swarm import BRIEFLY, COMMAND_S, LONGEST_S, SLEEP, WEB, DockerError, RealSwarm

pytestmark = [pytest.mark.real, pytest.mark.shares_swarm]

EXAMPLES = Path(__file__).parents[3] / "compose-examples"
#: example → the name of its stack
STACKS = {
    "web": "web",
    "web-backend": "shop",
    "global": "agents",
    "site": "site",
    "placement": "places",
}
#: What `stack services` must show of the examples, on three nodes.
REPLICAS = {
    "web_web": "3/3",
    "shop_web": "2/2",
    "shop_backend": "3/3",
    "agents_agent": "3/3",
    "site_web": "2/2",
    "places_front": "4/4",
    "places_control": "1/1",
    "places_single": "3/3 (max 1 per node)",
    "places_nowhere": "0/1",
}


def test_both_managers_show_the_same_nodes(swarm: RealSwarm) -> None:
    form = "{{.ID}} {{.Hostname}} {{.Status}} {{.Availability}} {{.ManagerStatus}}"
    swarm.eventually("the second votes", lambda: "Reachable" in swarm.docker(1, "node", "ls"))
    first = swarm.docker(1, "node", "ls", "--format", form).splitlines()
    assert sorted(line.split(maxsplit=1)[1].strip() for line in first) == [
        f"{swarm.host(1)} Ready Active Leader",
        f"{swarm.host(2)} Ready Active Reachable",
        f"{swarm.host(3)} Ready Active",
    ]
    assert swarm.docker(2, "node", "ls", "--format", form).splitlines() == first


def test_a_worker_says_that_it_is_no_manager(swarm: RealSwarm) -> None:
    with pytest.raises(DockerError, match="This node is not a swarm manager"):
        swarm.docker(3, "service", "ls")


def test_a_node_that_is_in_a_swarm_does_not_join_again(swarm: RealSwarm) -> None:
    with pytest.raises(DockerError, match="This node is already part of a swarm"):
        swarm.join(3, swarm.token("worker"))


def test_a_service_is_created_scaled_updated_and_removed(swarm: RealSwarm) -> None:
    """Each command returns only when the service has converged, as its progress display says."""
    swarm.docker(1, "service", "create", BRIEFLY, "--name", "sleeper", "--replicas", "3", *SLEEP)
    before = swarm.settled("sleeper", 3)
    assert {task.place for task in before} == {1, 2, 3}
    swarm.docker(2, "service", "scale", "sleeper=5")
    scaled = swarm.settled("sleeper", 5)
    assert set(before) < set(scaled), "those that ran go on"
    swarm.docker(1, "service", "update", "--env-add", "COLOUR=blue", "sleeper")
    updated = swarm.settled("sleeper", 5)
    assert not {task.task_id for task in scaled} & {task.task_id for task in updated}
    shown = swarm.docker(2, "service", "ps", "--format", "{{.CurrentState}}", "sleeper")
    assert sum(line.startswith("Running") for line in shown.splitlines()) == 5
    swarm.docker(2, "service", "rm", "sleeper")
    swarm.eventually("its containers are gone", lambda: not swarm.containers("sleeper"))


def test_the_logs_of_a_service_come_from_every_node(swarm: RealSwarm) -> None:
    talk = (
        "busybox",
        "sh",
        "-c",
        "echo here is $(hostname); trap 'exit 0' TERM; sleep 99999 & wait",
    )
    swarm.docker(1, "service", "create", "--detach", "--name", "talker", "--mode", "global", *talk)
    swarm.settled("talker", 3)
    hosts = [swarm.host(number) for number in swarm.numbers]
    swarm.eventually("a line of each node", lambda: _lines_by_node(swarm, 1) == hosts)
    assert _lines_by_node(swarm, 2) == hosts


def test_a_follower_gets_each_line_once_through_a_restart_and_a_change_of_leader(
    swarm: RealSwarm, tmp_path: Path
) -> None:
    """The pieces of a long line share one time, by which alone the engine can begin."""
    count = "i=0; while :; do printf '%-20000d\\n' $i; i=$((i+1)); sleep 0.3; done"
    place = ("--constraint", f"node.hostname=={swarm.host(3)}")
    create = ("service", "create", "--detach", "--init", "--name", "counter", *place)
    swarm.docker(1, *create, "busybox", "sh", "-c", count)
    swarm.settled("counter", 1)
    files = {(1, "all"): tmp_path / "whole", (2, "0"): tmp_path / "news"}

    def read(file: Path) -> list[int]:
        return [int(word) for word in file.read_text().split()]

    def expect_more() -> None:
        counts = {file: len(read(file)) for file in files.values()}
        swarm.eventually(
            "more lines", lambda: all(len(read(file)) > counts[file] + 3 for file in counts)
        )

    with contextlib.ExitStack() as followers:
        for (manager, tail), file in files.items():
            argv = swarm.docker_command(manager, "service", "logs", "-f", "--raw", "-n", tail)
            output = followers.enter_context(file.open("w"))
            follower = subprocess.Popen([*argv, "counter"], stdout=output, stderr=output)
            followers.enter_context(follower)
            followers.callback(follower.kill)
        expect_more()
        swarm.daemons[3].end()
        swarm.start(3)
        expect_more()
        for number in (2, 1):
            transfer = ("swarm", "transfer-leadership", swarm.host(number))
            argv = [sys.executable, "-m", "swarmd", "-H", swarm.daemons[1].url, *transfer]
            subprocess.run(argv, timeout=COMMAND_S, check=True)
            expect_more()
    whole, news = map(read, files.values())
    assert whole == list(range(len(whole)))
    assert news == list(range(news[0], news[0] + len(news)))


def test_readers_that_do_not_read_leave_the_leader_time_to_answer(swarm: RealSwarm) -> None:
    """The leader runs the task too.  Their first lines cost it over eight CPU seconds.

    A ping takes several turns, and more on a busy machine.  Unit tests bound a single turn.
    """
    talk = "yes GET /api/v1/orders/12345 200 | head -n 20000; echo end; sleep 99999"
    place = ("--constraint", f"node.hostname=={swarm.host(1)}")
    create = ("service", "create", "--detach", "--init", "--name", "loud", *place)
    swarm.docker(1, *create, "busybox", "sh", "-c", talk)
    last_line = ("service", "logs", "--raw", "--tail", "1", "loud")
    swarm.eventually("it has written all", lambda: "end" in swarm.docker(1, *last_line))
    leader = swarm.daemons[1]
    statistics = Path(f"/proc/{leader.pid()}/schedstat")

    def read_cpu_s() -> float:
        return int(statistics.read_text().split()[0]) / 1e9

    with contextlib.ExitStack() as connections:

        def connect() -> socket.socket:
            client = connections.enter_context(socket.socket(socket.AF_UNIX))
            client.connect(str(leader.socket_path))
            return client

        # It connects first, because the loop accepts one connection in each turn.
        pinger = http.client.HTTPConnection("swarmd")
        pinger.sock = connect()
        request = b"GET /services/loud/logs?stdout=1&follow=1 HTTP/1.1\r\nHost: swarmd\r\n\r\n"
        for _ in range(MAX_READERS):
            connect().sendall(request)
        waits_s: list[float] = []
        while sum(waits_s) < 8:
            before_s = read_cpu_s()
            pinger.request("GET", "/_ping")
            pinger.getresponse().read()
            waits_s.append(read_cpu_s() - before_s)
    assert max(waits_s) < 2
    assert swarm.leader(1) == 1


def test_the_compose_examples_work_as_their_comments_say(swarm: RealSwarm) -> None:
    for example, stack in STACKS.items():
        file = str(EXAMPLES / f"{example}.yml")
        swarm.docker(1, "stack", "deploy", "--detach=true", "-c", file, stack)

    def shown() -> dict[str, str]:
        argv = ("stack", "services", "--format", "{{.Name}} {{.Replicas}}")
        lines = "".join(swarm.docker(2, *argv, stack) for stack in STACKS.values()).splitlines()
        return dict(line.split(" ", 1) for line in lines)

    swarm.eventually(f"{REPLICAS}", lambda: shown() == REPLICAS, 2 * LONGEST_S)
    _check_every_replica_answers_on_every_host(swarm)
    _check_web_finds_every_backend_by_name(swarm)


def _check_every_replica_answers_on_every_host(swarm: RealSwarm) -> None:
    replicas = {f"hello from {task.container_id[:12]}" for task in swarm.settled("web_web", 3)}
    for number in swarm.numbers:
        for address in (swarm.ip(number), "127.0.0.1"):
            _await_answers(swarm, number, address, 8080, replicas)


def _check_web_finds_every_backend_by_name(swarm: RealSwarm) -> None:
    webs = [task.container_id[:12] for task in swarm.settled("shop_web", 2)]
    backends = [task.container_id[:12] for task in swarm.settled("shop_backend", 3)]
    wanted = {f"web {web} asked backend {backend}" for web in webs for backend in backends}
    _await_answers(swarm, 3, "127.0.0.1", 8081, wanted)


def test_a_port_of_mode_host_is_answered_where_a_task_runs_and_nowhere_else(
    swarm: RealSwarm,
) -> None:
    """A load balancer of one's own stands in front of the nodes."""
    publish = ("--publish", "mode=host,published=8090,target=80")
    create = ("service", "create", "--detach", "--name", "edge", "--replicas", "2", *publish)
    swarm.docker(1, *create, "busybox", "sh", "-c", WEB)
    tasks = {task.place: task.container_id[:12] for task in swarm.settled("edge", 2)}
    assert len(tasks) == 2, "two tasks cannot have one host's port"
    for number in swarm.numbers:
        for address in (swarm.ip(number), "127.0.0.1"):
            _await_answers(swarm, number, address, 8090, {tasks.get(number, "")})
    shown = swarm.docker(1, "service", "ps", "--format", "{{.Ports}}", "edge").split()
    assert shown == ["*:8090->80/tcp"] * 2

    # No host is free, so each new task needs the port of the one that it replaces.
    swarm.docker(1, "service", "scale", "--detach", "edge=3")
    swarm.settled("edge", 3)
    swarm.docker(1, "service", "update", "--detach", "--force", "edge")
    swarm.eventually("all are new", lambda: not set(tasks.values()) & _short(swarm, "edge"))
    assert {task.place for task in swarm.settled("edge", 3)} == {1, 2, 3}


def _await_answers(
    swarm: RealSwarm, number: int, address: str, port: int, wanted: set[str]
) -> None:
    """Returns when every wanted answer came; others may not come once the first of them has."""
    answers: set[str] = set()

    def are_all_in() -> bool:
        answers.add(swarm.asked(number, address, port))
        return wanted <= answers

    swarm.eventually(f"every answer from {address}:{port} on host {number}", are_all_in)
    assert answers <= wanted | {""}


def _short(swarm: RealSwarm, service: str) -> set[str]:
    """Names of the containers of a service that run."""
    return {container_id[:12] for container_id in swarm.containers(service)}


def _lines_by_node(swarm: RealSwarm, manager: int) -> list[str]:
    """The nodes that a line of `talker` came from: `talker.0.<task>@<node>  | here is <host>`."""
    lines = swarm.docker(manager, "service", "logs", "talker").splitlines()
    assert all("here is" in line for line in lines)
    return sorted(line.split("@")[1].split()[0] for line in lines)
