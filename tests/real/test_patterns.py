"""Each stack in compose-examples/patterns does what its comment says."""

import re

import pytest

from tests.real.swarm import RealSwarm
from tests.real.test_swarmd_command import EXAMPLES, swarmd

pytestmark = pytest.mark.real


@pytest.fixture(scope="module")
def formed(hosts: RealSwarm) -> RealSwarm:
    hosts.reset()
    hosts.form(managers=1)
    return hosts


def test_the_patterns_run_side_by_side(swarm: RealSwarm) -> None:
    for file in sorted((EXAMPLES / "patterns").glob("*.yml")):
        swarmd(swarm, "stack", "deploy", "--resolve-image", "never", "-c", str(file), file.stem)
    swarmd(swarm, "service", "run", "-d", "nightly-job_report")

    def logged(service: str, pattern: str, count: int = 1) -> list[str]:
        def look() -> list[str] | None:
            found = re.findall(pattern, swarm.docker(1, "service", "logs", "--raw", service))
            return found if len(found) >= count else None

        return swarm.awaited(f"{service} logs {pattern}", look)

    def shell(command: str) -> str:
        return swarm.docker(1, "exec", "replicated-db_db.1", "sh", "-c", command)

    def serves(url: str, text: str) -> None:
        swarm.eventually(url, lambda: text in shell(f"timeout 10 wget -qO- {url} || true"))

    candidates = {task.task_id: task for task in swarm.settled("leader-election_candidate", 2)}
    logged("leader-election_candidate", "follows")
    leader = candidates[logged("leader-election_candidate", r"(\w+) leads")[-1]]
    swarm.engine_docker(leader.place, "kill", leader.container_id)
    logged("sidecar_shipper", "order accepted")
    logged("ambassador_app", "hello from the backend")
    logged("nightly-job_report", "report for")
    assert sorted(logged("work-queue_worker", r"item (\d)", 6)) == list("123456")
    swarm.settled("replicated-db_db", 3)
    shell("echo colour=blue >> /data/log")
    serves("db-3/log", "colour=blue")
    serves(f"{swarm.ip(2)}:8091/cgi-bin/metrics", "app_users 42")
    serves(f"{swarm.ip(2)}:8092", "awake")
    logged("leader-election_candidate", rf"\b(?!{leader.task_id})\w+ leads")
