"""Containers on other hosts, from a manager, by the unmodified docker command."""

import subprocess
from pathlib import Path

import pytest

from tests.real.swarm import BRIEFLY, SLEEP, WEB, DockerError, RealSwarm
from tools.lab.waits import stretch

pytestmark = [pytest.mark.real, pytest.mark.shares_swarm]


def test_a_manager_s_docker_reaches_into_tasks_of_all_hosts(
    swarm: RealSwarm, tmp_path: Path
) -> None:
    program = ("busybox", "sh", "-c", f"echo up on $HOSTNAME; {WEB}")
    swarm.docker(1, "service", "create", BRIEFLY, "--name", "web", "--replicas", "3", *program)
    sent = tmp_path / "sent"
    back = tmp_path / "back"
    sent.write_bytes(bytes(range(256)) * 40_000)
    tasks = swarm.settled("web", 3)
    for task in tasks:
        # A task's id goes on meaning the task.
        slot = swarm.docker(1, "inspect", "-f", "{{.Slot}}", task.task_id).strip()
        name = f"web.{slot}"
        short = task.container_id[:12]
        for manager in (1, 2):
            for reference in (name, short, f"{name}.{task.task_id}"):
                assert swarm.docker(manager, "exec", reference, "hostname").strip() == short
        assert swarm.docker(1, "logs", name) == f"up on {short}\n"
        assert "httpd" in swarm.docker(1, "top", name)
        shown = swarm.docker(1, "inspect", "-f", "{{.Id}}", name)
        assert shown.strip() == task.container_id
        swarm.docker(1, "cp", str(sent), f"{name}:/sent")
        swarm.docker(1, "cp", f"{name}:/sent", str(back))
        assert back.read_bytes() == sent.read_bytes()
    names = [f"web.{slot}" for slot in (1, 2, 3)]
    usage = swarm.docker(1, "stats", "--no-stream", "--format", "{{.Name}}", *names)
    assert sorted(line.rsplit(".", 1)[0] for line in usage.split()) == names
    with pytest.raises(DockerError, match=r"No such container: web\.4"):
        swarm.docker(1, "exec", "web.4", "hostname")


def test_input_and_exit_status_of_a_command_cross_the_hosts(swarm: RealSwarm) -> None:
    """The command's input ends, and its output is read on."""
    swarm.docker(1, "service", "create", BRIEFLY, "--name", "idle", "--mode", "global", *SLEEP)
    counts = "n=$(wc -c); sleep 0.5; echo $n; exit 7"
    for task in swarm.settled("idle", 3):
        argv = swarm.docker_command(1, "exec", "-i", task.container_id, "sh", "-c", counts)
        ran = subprocess.run(
            argv, input=b"x" * 300_000, capture_output=True, check=False, timeout=stretch(60)
        )
        assert (ran.returncode, ran.stdout) == (7, b"300000\n")


def test_a_manager_s_docker_reaches_plain_containers(swarm: RealSwarm, tmp_path: Path) -> None:
    def inspected() -> str:
        try:
            return swarm.docker(1, "container", "inspect", "-f", "{{.Id}}", "solo").strip()
        except DockerError as error:
            return str(error)

    solo = ("--name", "solo", "--network", "none", "busybox", "sh", "-c", "echo up; sleep 1000")
    assert "No such container" in inspected()
    try:
        far = swarm.docker(3, "run", "-d", *solo).strip()
        swarm.eventually("the manager knows it", lambda: inspected() == far)
        assert swarm.docker(1, "exec", "solo", "hostname").strip() == far[:12]
        assert swarm.docker(1, "logs", "solo") == "up\n"
        assert "sleep" in swarm.docker(1, "top", far[:12])
        assert "solo" in swarm.docker(1, "stats", "--no-stream", far)
        swarm.docker(1, "cp", "solo:/etc/hostname", str(tmp_path))
        assert (tmp_path / "hostname").read_text().strip() == far[:12]
        swarm.docker(2, "create", *solo)
        swarm.eventually("the name is ambiguous", lambda: "is ambiguous" in inspected())
        assert f"{far[:12]} on {swarm.host(3)}" in inspected()
        assert swarm.docker(1, "create", *solo).strip() == inspected()
    finally:
        for host in (1, 2, 3):
            swarm.docker(host, "rm", "-f", "solo")
    swarm.eventually("the manager forgets it", lambda: "No such container" in inspected())
