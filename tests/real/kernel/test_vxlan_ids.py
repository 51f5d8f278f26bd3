"""The VXLAN interfaces that Docker's swarm leaves in its namespaces block no new network."""

import subprocess

import pytest

from swarmd.cli.commands.swarm_mode import _scripts
from swarmd.dispatcher.control.addresses import next_vni
from swarmd.model.networking.devices import vxlan_name
from tests.real.kernel.helpers.netlink_writes import new_namespace, run
from tests.unit.cli.commands.swarm_mode.helpers.listed import Listed

pytestmark = pytest.mark.real

_HOLDER = ["unshare", "--net", "sh", "-c", "echo; read end"]


def add_vxlan(vni: int) -> str:
    return run(f"ip link add {vxlan_name(vni)} type vxlan id {vni} dstport 4789 2>&1 || true")


def test_allocated_ids_are_free_where_docker_has_left_its_own() -> None:
    with (
        new_namespace(),
        subprocess.Popen(_HOLDER, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as sandbox,
    ):
        sandbox.stdout.readline()
        for vni in range(4096, 4100):
            run(f"ip link add vx-{vni} type vxlan id {vni} dstport 4789")
            run(f"ip link set vx-{vni} netns {sandbox.pid}")
        assert not run("ip link show type vxlan")
        assert "specified VNI already exists" in add_vxlan(4097)
        # The first of a new swarm, and the next of one that has counted from 4096.
        for last in (0, 4097):
            assert not add_vxlan(next_vni([], last))


def run_on_stopped_engine(folder: str, *scripts: str) -> subprocess.CompletedProcess:
    """Run the scripts on a host whose engine has left the id 4097 in a namespace in the folder."""
    leave_overlay = f"""set -e; mount -t tmpfs none /run; mkdir -p {folder}; touch {folder}/0-net
unshare --net={folder}/0-net true
ip link add vxlan0 type vxlan id 4097 dstport 4789; ip link set vxlan0 netns {folder}/0-net"""
    script = "\n".join((leave_overlay, "port=4789", *scripts))
    argv = ["unshare", "--net", "--mount", "sh", "-c", script]
    return subprocess.run(argv, capture_output=True, text=True, check=False)


@pytest.fixture
def trial() -> str:
    swarm = Listed()
    swarm.add_network("shop_default", "10.0.1.0/24")
    plan = swarm.plan_move()
    return _scripts.try_overlays(plan.record, plan.record.nodes[0], plan.names_by_vni)


@pytest.mark.parametrize("folder", ["/run/docker/netns", "/run/docker/netns/overlay"])
def test_a_take_over_frees_the_ids_of_old_and_new_engines(folder, trial) -> None:
    result = run_on_stopped_engine(folder, _scripts._CLEAR_KERNEL, trial, "ip link show type vxlan")
    assert (result.returncode, result.stdout) == (0, ""), result.stderr


def test_a_take_over_fails_for_an_id_that_it_has_not_found(trial) -> None:
    result = run_on_stopped_engine("/run/other-exec-root/netns", _scripts._CLEAR_KERNEL, trial)
    assert result.returncode == 1
    assert "shop_default cannot get its VXLAN id 4097" in result.stderr
