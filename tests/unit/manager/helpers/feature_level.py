"""The helpers of `test_feature_level` that other tests use too."""

from swarmd.manager.manager import Manager
from swarmd.sim.world import Machine


def manager_of(machine: Machine) -> Manager:
    assert machine.daemon is not None
    assert machine.daemon.node is not None
    manager = machine.daemon.node.manager
    assert manager is not None
    return manager
