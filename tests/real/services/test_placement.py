"""Constraints, placement by load and preemption on three hosts."""

import pytest

from tests.real.services.helpers.scaling import CREATE, swarmd
from tests.real.swarm import RealSwarm

pytestmark = [pytest.mark.real, pytest.mark.shares_swarm]

SLEEP = ("busybox", "sleep", "600")


def test_racks_get_equal_shares_and_a_service_keeps_apart(swarm: RealSwarm) -> None:
    for number, rack in enumerate("aab", 1):
        swarm.docker(1, "node", "update", "--label-add", f"rack={rack}", swarm.host(number))
    grouped = ("--replicas", "2", "--constraint", "node.labels.rack GROUP_BY 2")
    swarm.docker(1, *CREATE, "db", *grouped, *SLEEP)
    taken = {task.place for task in swarm.settled("db", 2)}
    assert taken in ({1, 3}, {2, 3})
    apart = ("--replicas", "2", "--constraint", "node.hostname APART db")
    swarmd(swarm, *CREATE, "web", *apart, "--strategy", "least-load", *SLEEP)
    assert {task.place for task in swarm.settled("web", 2)} == {1, 2} - taken


def test_a_service_with_priority_preempts_within_the_budget(swarm: RealSwarm) -> None:
    field = "{{.Description.Resources.MemoryBytes}}"
    memory = swarm.docker(1, "node", "inspect", "--format", field, "self").strip()
    whole = ("--reserve-memory", memory, "--replicas", "3")
    swarmd(swarm, *CREATE, "batch", *whole, "--min-running", "2", *SLEEP)
    before = swarm.settled("batch", 3)
    swarmd(swarm, *CREATE, "shop", *whole, "--priority", "10", *SLEEP)
    swarm.settled("shop", 1)
    assert set(swarm.settled("batch", 2)) < set(before)
    assert "preempted by shop" in swarmd(swarm, "service", "explain", "batch")
    assert "shop had a higher priority" in swarmd(swarm, "history", "batch")
    swarm.docker(1, "service", "rm", "shop")
    swarm.settled("batch", 3)
