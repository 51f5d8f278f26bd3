"""The take-over of a Docker swarm and its hand-back are killed at each step, or fail."""

import pytest

from tests.real.swarm_mode import HAND_BACK, run_docker_swarm

pytestmark = pytest.mark.real

PLAN = "These move"
#: Each step, and whether a hand-back follows its interruption.  Otherwise the take-over runs again.
MOVE_STEPS = {
    "Reading the secrets": True,
    "Pausing Docker's nodes": False,
    "Stopping Docker's tasks": True,
    "Setting Docker's swarm aside": False,
    "Forming the swarm": False,
    "Adding the networks": True,
    "Starting the tasks": False,
}
RETURN_STEPS = (
    "Stopping swarmd's tasks",
    "Taking swarmd off the hosts",
    "Starting Docker's swarm",
    "Starting each task on the host with its data",
)
BROKEN_UNIT = "/etc/systemd/system/swarmd.service.d/broken.conf"


def check_whole(swarm, slots, *, is_swarmd):
    swarm.await_rows()
    assert swarm.is_swarmd() == is_swarmd
    assert swarm.list_lost_rows() == {}
    assert swarm.read_slots() == slots
    assert swarm.list_runs() == ["job", "migrate"]
    assert "secret-reader" not in swarm.docker("service", "ls")
    assert swarm.docker("node", "ls", "--format={{.Availability}}").split() == ["Active"] * 3


@pytest.mark.timeout(2400)
def test_a_killed_or_failed_command_loses_nothing(tmp_path):
    with run_docker_swarm(tmp_path, "trixie", managers=1) as swarm:
        slots = swarm.read_slots()
        for step, goes_back in MOVE_STEPS.items():
            swarm.kill_at(step, *swarm.take_over, "--yes", after=PLAN)
            if goes_back:
                swarm.swarmd(*HAND_BACK)
                check_whole(swarm, slots, is_swarmd=False)
        swarm.swarmd(*swarm.take_over, "--yes")
        check_whole(swarm, slots, is_swarmd=True)

        for step in RETURN_STEPS:
            swarm.kill_at(step, *HAND_BACK)
        swarm.swarmd(*HAND_BACK)
        check_whole(swarm, slots, is_swarmd=False)

        swarm.site.hosts[2].write(BROKEN_UNIT, "[Service]\nExecStartPre=/bin/false\nRestart=no\n")
        swarm.site.hosts[2].run("systemctl", "daemon-reload")
        assert "Docker's swarm runs as before" in swarm.swarmd(*swarm.take_over, "--yes", status=1)
        check_whole(swarm, slots, is_swarmd=False)
