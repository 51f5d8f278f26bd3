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


def test_an_external_volume_is_not_made_up_on_a_node_that_does_not_share_it(swarm, tmp_path):
    """A folder that the hosts have in common stands in for NFS.  The last host lacks the volume."""
    shared = ("--opt=type=none", "--opt=o=bind", f"--opt=device={tmp_path}")
    for number in (2, 3):
        swarm.engine_docker(number, "volume", "create", *shared, "uploads")

    def move_to(number):
        for other in swarm.numbers:
            label = f"--label-add=here={other == number}"
            swarm.docker(1, "node", "update", label, swarm.host(other))

    def list_left(number):
        swarm.eventually(
            "it runs there", lambda: [t.place for t in swarm.running("web")] == [number]
        )
        swarm.settled("web", 1)
        problems = swarm.get(1, "/swarmd/problems")
        return [problem["Title"] for problem in problems if "without the data" in problem["Title"]]

    move_to(3)
    mount = "--mount=source=uploads,target=/uploads"
    swarm.docker(1, *CREATE, "web", mount, "--constraint=node.labels.here==True", *SLEEP)
    assert list_left(3) == []
    move_to(2)
    assert list_left(2) == []
    move_to(1)
    swarm.settled("web", 0)
    assert "uploads" not in swarm.engine_docker(1, "volume", "ls", "-q")
    move_to(3)
    assert list_left(3) == []
