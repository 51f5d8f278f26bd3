"""An update that fails goes back, also when its leader dies on the way."""

import signal

import pytest

from tests.real.swarm import SLEEP, RealSwarm

pytestmark = pytest.mark.real


def test_a_rollback_goes_on_under_another_leader(hosts: RealSwarm) -> None:
    hosts.reset()
    hosts.form(managers=3)
    policy = "--update-failure-action rollback --update-parallelism 2 --update-monitor 2s"
    slowly = "--rollback-parallelism 1 --rollback-delay 3s --rollback-monitor 8s"
    # Two on each host: the leader's are lost with it, and two others are updated at most.
    service = f"--detach --name web --replicas 6 {policy} {slowly}"
    hosts.docker(1, "service", "create", *service.split(), *SLEEP)
    before = set(hosts.settled("web", 6))
    leader = hosts.leader(1)
    other = next(number for number in hosts.numbers if number != leader)
    hosts.docker(leader, "service", "update", "--detach", "--args", "false", "web")
    hosts.eventually("it goes back", lambda: _state(hosts, other) == "rollback_started")
    hosts.daemons[leader].end(signal.SIGKILL)
    hosts.eventually("it went back", lambda: _state(hosts, other) == "rollback_completed")
    hosts.start(leader)
    after = set(hosts.settled("web", 6, by=other))
    assert before & after, "slots that the update had not reached are as they were"
    assert "rolled back" not in hosts.docker(other, "service", "inspect", "web", "--pretty")


def _state(hosts: RealSwarm, number: int) -> str:
    form = "{{if .UpdateStatus}}{{.UpdateStatus.State}}{{end}}"
    return hosts.docker(number, "service", "inspect", "web", "--format", form).strip()
