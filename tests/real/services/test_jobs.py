"""Jobs on real hosts, by the unmodified docker CLI."""

import pytest

from tests.real.swarm import RealSwarm

pytestmark = [pytest.mark.real, pytest.mark.shares_swarm]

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
