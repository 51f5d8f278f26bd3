"""What a worker loads, and what happens when it needs more."""

import shutil
import sys

import pytest

from tests import import_trace
from tests.house.tree import PRODUCT
from tests.import_trace import format_chain, read_trace
from tests.real.swarm import DockerError, RealSwarm
from tools.lab.shell import LabError

pytestmark = pytest.mark.real

#: What only managers, other processes or optional features need.
UNWANTED = (
    "swarmd.api.handlers",
    "swarmd.api.access.writes",
    "swarmd.api.writes.policies",
    "swarmd.api.writes.service",
    "swarmd.compose",
    "swarmd.dispatcher.control.passes",
    "swarmd.dispatcher.scheduler.filters",
    "swarmd.dispatcher.server",
    "swarmd.explain",
    "swarmd.health.find",
    "swarmd.manager.leader_loops",
    "swarmd.raft.core",
    "swarmd.routes.table",
    "swarmd.volumes.phases",
    *("acme", "apprise", "dns", "docker", "lexicon", "prometheus_client", "requests", "yaml"),
    *("pysyncobj", "tarfile"),
)
#: A manager loads these only when a stack follows a branch.
BRANCH_MODULES = {
    "swarmd.api.extensions.branches",
    "swarmd.daemon.follower",
    "swarmd.manager.branch_following",
}


@pytest.fixture
def pair(lab, engine_bin, tmp_path):
    """A manager, and a worker that runs a copy of the package and traces its imports."""
    shutil.copytree(PRODUCT, tmp_path / "swarmd")
    tracer = shutil.copy(import_trace.__file__, tmp_path)
    swarm = RealSwarm(lab, engine_bin / "docker", tmp_path, nodes=2)
    swarm.reset()
    program = swarm.daemons[2].binary = tmp_path / "traced"
    program.write_text(f'#!/bin/sh\nexec {sys.executable} {tracer} {tmp_path}/trace "$@"\n')
    program.chmod(0o755)
    swarm.form(managers=1)
    yield swarm
    swarm.power_off()


def await_manager(swarm):
    swarm.eventually("the second node is a manager", lambda: len(swarm.node_states(2)) == 2)


@pytest.mark.smoke
def test_a_worker_loads_the_managers_code_only_when_it_is_promoted(pair, tmp_path):
    for target in ("/info", "/networks", "/containers/json"):
        pair.daemons[2].get(target)
    for target in ("/services", "/swarm/unlockkey", "/swarmd/problems", "/swarmd/volumes"):
        with pytest.raises(LabError, match="not a swarm manager"):
            pair.daemons[2].get(target)
    for flags in ((), ("--force-new-cluster",)):
        with pytest.raises(DockerError, match=r"already part of a swarm|not a swarm manager"):
            pair.docker(2, "swarm", "init", *flags)
    assert pair.daemons[2].get("/swarmd/doctor")["Nodes"] == [pair.host(2)]
    idle = read_trace(tmp_path / "trace")
    chains = [format_chain(idle, name) for name in UNWANTED if name in idle]
    assert not chains, "an idle worker has loaded:\n" + "\n".join(chains)

    pair.docker(1, "node", "promote", pair.host(2))
    await_manager(pair)
    promoted = read_trace(tmp_path / "trace")
    assert "swarmd.raft.core" in promoted
    assert not BRANCH_MODULES & promoted.keys()
    stalling = [
        format_chain(promoted, name)
        for name, (_, thread) in promoted.items()
        if name.startswith("swarmd.") and name not in idle and thread == "MainThread"
    ]
    assert not stalling, "add these to daemon/manager_code.py:\n" + "\n".join(stalling)


def test_a_worker_promoted_after_an_upgrade_stops_and_starts_as_the_new_version(pair, tmp_path):
    worker = pair.daemons[2]
    mark = tmp_path / "new-code-ran"
    with (tmp_path / "swarmd/manager/manager.py").open("a") as file:
        file.write(f"open({str(mark)!r}, 'w').close()\n")
    pair.docker(1, "node", "promote", pair.host(2))
    pair.eventually("the worker has stopped", lambda: worker.pid() is None)
    log = worker.log_path.read_text()
    assert "manager.py has changed since swarmd started" in log
    assert "Traceback" not in log
    assert not mark.exists()

    pair.start(2)
    await_manager(pair)
    assert mark.exists()


def test_an_autolocked_manager_refuses_new_code_and_keeps_running(pair, tmp_path):
    manager = pair.daemons[2]
    pair.docker(1, "node", "promote", pair.host(2))
    await_manager(pair)
    pair.docker(1, "swarm", "update", "--autolock")
    pair.eventually(
        "its keys are sealed", lambda: "are_sealed=true" in manager.log_path.read_text().lower()
    )
    pair.docker(1, "node", "demote", pair.host(1))
    (tmp_path / "swarmd/api/extensions/branches.py").write_text("")

    def is_refused():
        with pytest.raises(LabError) as raised:
            manager.get("/swarmd/stacks/shop/branch")
        return "restart swarmd" in str(raised.value)

    pair.eventually("it leads, and refuses the replaced handler", is_refused)
    pair.docker(2, "node", "update", "--label-add", "alive=1", pair.host(2))
    assert manager.log_path.read_text().count("this manager needs a restart") == 1
