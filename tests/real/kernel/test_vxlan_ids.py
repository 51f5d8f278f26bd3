"""The VXLAN interfaces that Docker's swarm leaves in its namespaces block no new network."""

import subprocess

import pytest

from swarmd.dispatcher.control.addresses import next_vni
from swarmd.model.networking.devices import vxlan_name
from tests.real.kernel.helpers.netlink_writes import new_namespace, run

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
