"""Hosts with a version before 0.6.0 are upgraded all at once, and refuse every other way."""

import compileall
from functools import partial

import pytest

from swarmd.store.entry import FEATURE_LEVEL
from tests.real.swarm import SLEEP, WEB, DockerError
from tests.real.upgrading import install, upgrade_at_once
from tests.real.versions import LEVEL_10, SOURCE, unpacked, upgraded_at_once

pytestmark = pytest.mark.real

CREATE = ("service", "create", "--detach", "--name")
BOTH_WAYS = r"0\.6\.0 first.*all hosts at once"


@pytest.fixture
def swarm(hosts, request, tmp_path):
    """Three hosts with the version that the test names, in no swarm."""
    hosts.reset()
    code = unpacked(request.param / SOURCE, tmp_path / "release")
    assert compileall.compile_dir(code, quiet=1)
    for daemon in hosts.daemons.values():
        daemon.source = code
    yield hosts
    for daemon in hosts.daemons.values():
        daemon.source = None


def serve(swarm):
    """Start a service on all hosts, and return a check that it has run on."""
    swarm.docker(1, *CREATE, "kept", "--replicas=3", "-p=8080:80", "busybox", "sh", "-c", WEB)
    before = (swarm.settled("kept", 3), swarm.containers("kept"))

    def check():
        assert (swarm.settled("kept", 3), swarm.containers("kept")) == before
        for number in swarm.numbers:
            swarm.eventually("the port answers", partial(swarm.answers, 4, swarm.ip(number), 8080))

    return check


@pytest.mark.parametrize("swarm", upgraded_at_once(), indirect=True, ids=lambda folder: folder.name)
def test_one_host_alone_takes_no_part_and_all_at_once_restart_no_task(swarm):
    swarm.form(managers=2)
    swarm.eventually("two vote", lambda: "Reachable" in swarm.docker(1, "node", "ls"))
    check_service = serve(swarm)

    second = swarm.daemons[2]
    install(swarm, 2)
    second.start()
    swarm.eventually("it says why", lambda: "takes no part" in second.log_end())
    swarm.eventually("it has ended", lambda: second.pid() is None)
    assert "all hosts at once" in second.log_end()

    upgrade_at_once(swarm)
    versions = swarm.daemons[1].get("/swarmd/versions")
    assert versions["FeatureLevel"] == FEATURE_LEVEL
    swarm.docker(1, *CREATE, "new", "--mode=global", *SLEEP)
    swarm.settled("new", 3)
    check_service()


@pytest.mark.parametrize("swarm", [LEVEL_10], indirect=True, ids=lambda folder: folder.name)
def test_no_host_joins_across_the_gap_and_the_only_manager_can_go_back(swarm):
    old = swarm.daemons[1].source
    install(swarm, 3)
    swarm.start()
    swarm.docker(1, "swarm", "init", "--advertise-addr", swarm.ip(1))
    with pytest.raises(DockerError, match=BOTH_WAYS):
        swarm.join(3, swarm.token("worker"))
    swarm.docker(3, "swarm", "init", "--advertise-addr", swarm.ip(3))
    token = swarm.docker(3, "swarm", "join-token", "-q", "worker").strip()
    with pytest.raises(DockerError, match=BOTH_WAYS):
        swarm.docker(2, "swarm", "join", "--token", token, f"{swarm.ip(3)}:2377")
    assert len(swarm.node_states(1)) == len(swarm.node_states(3)) == 1
    swarm.docker(3, "swarm", "leave", "--force")
    install(swarm, 3, old)
    swarm.start(3)
    for number in (2, 3):
        swarm.join(number, swarm.token("worker"))
    check_service = serve(swarm)

    install(swarm, 1)
    swarm.start(1)
    swarm.eventually("the manager says why", lambda: swarm.host(3) in read_error(swarm))
    swarm.eventually("a worker too", lambda: "all hosts at once" in swarm.daemons[2].log_end())
    install(swarm, 1, old)
    swarm.start(1)
    swarm.awaited(
        "a service is made", partial(swarm.docker, 1, *CREATE, "new", "--mode=global", *SLEEP)
    )
    swarm.settled("new", 3)
    check_service()


def read_error(swarm):
    return swarm.daemons[1].get("/info")["Swarm"]["Error"]
