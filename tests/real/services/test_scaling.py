"""Autoscaling, rebalancing and runs of jobs on three hosts."""

import pytest

from tests.real.services.helpers.scaling import CREATE, swarmd
from tests.real.swarm import WEB, DockerError, RealSwarm

pytestmark = [pytest.mark.real, pytest.mark.shares_swarm]


def target(swarm: RealSwarm, name: str) -> int:
    field = "{{.Spec.Mode.Replicated.Replicas}}"
    return int(swarm.docker(1, "service", "inspect", "--format", field, name))


def test_load_adds_tasks_and_a_connection_wakes_an_idle_service(swarm: RealSwarm) -> None:
    busy = ("--limit-cpu", "0.03", "--autoscale", "cpu=30%", "--max", "2")
    swarmd(swarm, *CREATE, "busy", *busy, "busybox", "sh", "-c", "while :; do :; done")
    idle = ("--autoscale", "cpu=0.5", "--min", "0", "--max", "3", "--scale-down-window", "1s")
    health = ("--health-cmd", "wget -qO- 127.0.0.1", "--health-interval", "1s")
    swarmd(swarm, *CREATE, "web", *idle, *health, "-p", "8080:80", "busybox", "sh", "-c", WEB)
    swarm.settled("busy", 2)
    swarm.eventually("web is idle", lambda: target(swarm, "web") == 0)
    swarm.settled("web", 0)
    assert (target(swarm, "busy"), target(swarm, "web")) == (2, 0)
    assert "2/2 (auto 1-2)" in swarmd(swarm, "service", "ls")
    assert "Autoscaled to 2 because a task used" in swarmd(swarm, "service", "explain", "busy")

    swarm.docker(1, "service", "update", "--label-add", "swarmd.scale-down-window=5m", "-d", "web")
    # One attempt, from outside and through the worker.
    assert swarm.lab.run(swarm.host(4), ["curl", "-sf", "-m", "70", f"{swarm.ip(3)}:8080"])
    assert "a connection arrived" in swarmd(swarm, "history", "web")


def test_a_proxy_wakes_a_service_by_name_and_its_open_connection_counts(swarm: RealSwarm) -> None:
    swarm.docker(1, "network", "create", "-d", "overlay", "behind")
    asleep = ("--replicas=0", "--autoscale=connections=50", "--min=0", "--max=1")
    health = ("--health-cmd", "netstat -ltn | grep -w 80", "--health-interval", "500ms")
    echo = ("busybox", "nc", "-ll", "-p", "80", "-e", "cat")
    swarmd(swarm, *CREATE, "app", "--network=behind", *asleep, *health, *echo)
    once = ("--restart-condition=none", f"--constraint=node.hostname=={swarm.host(3)}")
    talk = "while echo hello; do sleep 1; done | nc app 80"
    swarm.docker(1, *CREATE, "proxy", "--network=behind", *once, "busybox", "sh", "-c", talk)
    swarm.eventually("app answers", lambda: "hello" in swarm.docker(1, "service", "logs", "proxy"))

    def is_in_use() -> bool:
        nodes = swarm.daemons[1].get("/swarmd/usage?services=1")["Nodes"].values()
        return any(load["Packets"] for node in nodes for load in node["Services"].values())

    swarm.eventually("its packets are counted", is_in_use)


def test_udp_and_ipv6_clients_wake_services_that_never_ran(swarm: RealSwarm) -> None:
    swarm.add_ipv6()
    asleep = ("--replicas", "0", "--autoscale", "memory=50M", "--min", "0", "--max", "1")
    swarmd(swarm, *CREATE, "udp", *asleep, "-p", "8082:80/udp", "busybox", "sleep", "600")
    swarmd(swarm, *CREATE, "six", *asleep, "-p", "8081:80", "busybox", "sh", "-c", WEB)

    def is_woken() -> bool:
        swarm.lab.run(swarm.host(4), ["bash", "-c", f"echo >/dev/udp/{swarm.ip(2)}/8082"])
        return target(swarm, "udp") == 1

    swarm.eventually("a datagram wakes it", is_woken)
    swarm.eventually("IPv6 is answered", lambda: swarm.answers(4, f"[{swarm.ipv6(3)}]", 8081))


def test_a_node_that_was_paused_gets_its_share(swarm: RealSwarm) -> None:
    swarm.docker(1, "node", "update", "--availability", "pause", swarm.host(3))
    swarm.docker(1, *CREATE, "web", "--replicas", "3", "busybox", "sleep", "600")
    swarm.docker(1, *CREATE, "db", "--replicas", "0", "--mount", "target=/data", "busybox")
    for host in (1, 2):
        plain = swarm.docker(host, "create", "busybox", "sleep", "600").strip()
        swarm.docker(host, "commit", "--change", "VOLUME /data", plain, "localhost/with-volume")
        swarm.docker(host, "rm", plain)
    swarm.docker(1, *CREATE, "cache", "--replicas", "2", "localhost/with-volume")
    swarm.settled("cache", 2)
    before = swarm.settled("web", 3)
    swarm.docker(1, "node", "update", "--availability", "active", swarm.host(3))
    plan = swarmd(swarm, "rebalance", "--dry-run")
    assert f"{swarm.host(3)} 0 → 1" in plan
    assert "db is skipped: it may hold data in /data" in plan
    assert "cache is skipped: it may hold data in a VOLUME of its image" in plan
    assert swarm.running("web") == before
    assert swarmd(swarm, "rebalance").startswith(plan)
    swarm.eventually("a task has moved", lambda: bool(swarm.containers("web", [3])))
    assert len(set(swarm.settled("web", 3)) & set(before)) == 2
    assert swarmd(swarm, "rebalance", "web") == "There is nothing to move.\n"


def test_runs_overlap_with_their_own_arguments_exit_codes_and_logs(swarm: RealSwarm) -> None:
    job = ("--mode", "replicated-job", "--restart-condition", "none")
    schedule = ("--schedule", "0 0 29 2 *", "--concurrency", "allow")
    swarmd(swarm, *CREATE, "job", *job, *schedule, "busybox", "sleep", "600")
    swarmd(swarm, "service", "run", "-d", "job")
    swarm.eventually("the first run is active", lambda: bool(swarm.containers("job")))
    swarmd(swarm, "service", "run", "job", "--", "echo", "second")
    swarmd(swarm, "service", "run", "-d", "job", "--", "sh", "-c", "exit 3")
    swarm.eventually("it fails", lambda: "Failed" in swarm.docker(1, "service", "ps", "job"))
    _, *rows = swarmd(swarm, "service", "runs", "job").splitlines()
    assert [" ".join(row.partition(" ago")[2].split()) for row in rows] == [
        "Failed 3 sh -c 'exit 3'",
        "Complete 0 echo second",
        "Running sleep 600",
    ]
    assert swarmd(swarm, "service", "logs", "--raw", rows[1].split()[1]) == "second\n"


def test_the_engine_enforces_a_default_limit_and_a_full_quota_refuses_growth(
    swarm: RealSwarm,
) -> None:
    defaults = ("--default-cpus", "0.25", "--default-memory", "16M")
    swarmd(swarm, "stack", "limit", "small", "--cpus", "0.25", "--memory", "1G", *defaults)
    where = (
        "--label=com.docker.stack.namespace=small",
        f"--constraint=node.hostname=={swarm.host(1)}",
    )
    swarm.docker(1, *CREATE, "web", *where, "busybox", "sleep", "600")
    swarm.settled("web", 1)
    (container,) = swarm.docker(1, "ps", "-q", "--filter", "name=web.1").split()
    fields = "{{.HostConfig.NanoCpus}} {{.HostConfig.Memory}}"
    assert swarm.docker(1, "inspect", "-f", fields, container).split() == ["250000000", "16777216"]
    with pytest.raises(DockerError, match=r"would need 0\.5 CPUs, and its quota is 0\.25 CPUs"):
        swarm.docker(1, "service", "scale", "-d", "web=2")
    swarmd(swarm, "stack", "limit", "small", "--rm")
