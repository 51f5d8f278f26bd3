"""Jobs on real hosts, by the unmodified docker CLI."""

import pytest

from tests.real.swarm import RealSwarm

pytestmark = [pytest.mark.real, pytest.mark.shares_swarm]

WORK = ("busybox", "sh", "-c", "sleep 4")
CREATE = ("service", "create", "--mode", "replicated-job", "--restart-delay", "0s")


def test_the_docker_cli_shows_a_job_s_progress_until_it_is_done(swarm: RealSwarm) -> None:
    """Also of a second run, and of more completions."""
    shown = swarm.docker(1, *CREATE, "--replicas", "3", "--name", "migrate", "busybox", "true")
    assert "job complete" in shown
    shown = swarm.docker(1, "service", "update", "--force", "migrate")
    assert "job complete" in shown
    shown = swarm.docker(1, "service", "scale", "migrate=4")
    assert "job complete" in shown
    assert _shown(swarm) == "replicated job 0/3 (4/4 completed)"
    shown = swarm.docker(1, "service", "create", "--mode", "global-job", "busybox", "true")
    assert "job complete" in shown


def test_five_completions_two_at_a_time_though_a_host_dies_in_the_middle(swarm: RealSwarm) -> None:
    """The work of the lost task is done elsewhere; what was done is not done again."""
    argv = (*CREATE, "--replicas", "5", "--max-concurrent", "2", "--name", "migrate")
    away_from_first = ("--constraint", f"node.hostname!={swarm.host(1)}")
    swarm.docker(1, *argv, "--detach", *away_from_first, *WORK)
    swarm.eventually("two are done", lambda: _completed(swarm) >= 2)
    swarm.eventually("one works on the third host", lambda: bool(swarm.containers("migrate", [3])))
    swarm.lab.poweroff(swarm.host(3))
    most = 0

    def is_done() -> bool:
        nonlocal most
        most = max(most, len(swarm.containers("migrate", [1, 2])))
        return _completed(swarm) == 5

    swarm.eventually("all are done", is_done)
    assert most <= 2
    swarm.lab.poweron(swarm.host(3))
    swarm.start(3)
    ready = "Ready"
    swarm.eventually("it is back", lambda: swarm.node_states(1)[swarm.host(3)] == ready)
    assert _shown(swarm) == "replicated job 0/2 (5/5 completed)"
    done = swarm.docker(1, "service", "ps", "migrate", "--format", "{{.CurrentState}} {{.Name}}")
    completed = [line for line in done.splitlines() if line.startswith("Complete")]
    assert len(completed) == 5


def test_work_that_an_engine_s_restart_cut_off_is_done_again(swarm: RealSwarm) -> None:
    """Its program ends with 0 when it is told to stop, as those do that tidy up first."""
    polite = ("busybox", "sh", "-c", "trap 'exit 0' TERM; sleep 8 & wait")
    there = ("--constraint", f"node.hostname=={swarm.host(3)}")
    swarm.docker(1, *CREATE, "--detach", "--name", "migrate", *there, *polite)
    swarm.eventually("it works", lambda: bool(swarm.containers("migrate", [3])))
    swarm.lab.stop_engine(swarm.host(3))
    swarm.lab.start_engine(swarm.host(3))
    swarm.eventually("it is done", lambda: _completed(swarm) == 1)
    argv = ("service", "ps", "migrate", "--no-trunc", "--format", "{{.CurrentState}} {{.Error}}")
    done, cut_off = swarm.docker(1, *argv).splitlines()
    assert done.startswith("Complete")
    assert cut_off.startswith("Failed")
    assert "the engine shut down and stopped the task" in cut_off


def _shown(swarm: RealSwarm) -> str:
    argv = ("service", "ls", "--filter", "name=migrate", "--format", "{{.Mode}} {{.Replicas}}")
    return swarm.docker(1, *argv).strip()


def _completed(swarm: RealSwarm) -> int:
    (service,) = swarm.get(1, "/services?status=true")
    status = service["ServiceStatus"]
    assert isinstance(status, dict)
    return int(status["CompletedTasks"])


def test_a_scheduled_job_runs_when_it_is_due(swarm: RealSwarm) -> None:
    """At the full minute, whenever it was made."""
    label = ("--label", "swarmd.schedule=* * * * *")
    argv = ("service", "create", "--detach", "--name", "tick", "--mode", "replicated-job", *label)
    swarm.docker(1, *argv, "busybox", "true")
    tasks = swarm.awaited("the job runs", lambda: swarm.get(1, "/tasks") or None, longest_s=90)
    assert int(str(tasks[0]["CreatedAt"])[17:19]) < 30
    swarm.eventually("it is done", lambda: _completed(swarm) == 1)
