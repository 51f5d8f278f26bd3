"""A removed node is gone from logs and lists, and its host can come back with its data."""

import pytest

from swarmd.cli.commands.hosts import joining
from swarmd.cli.commands.hosts.facts import Facts
from swarmd.client.http import Client
from swarmd.sim.world import Machine
from tests.advice import find_commands
from tests.unit.advice.conftest import DATA, ROW, Site

pytestmark = pytest.mark.slow


def survey(site: Site, machine: Machine) -> Facts:
    """What `node add` reads of a host's swarmd."""
    site.user.turn_to(machine)
    swarm = Client("unix:///simulated").get("/info")["Swarm"]
    return Facts(
        f"root@{machine.name}",
        state=swarm["LocalNodeState"],
        node_id=swarm["NodeID"],
        error=swarm["Error"],
        managers=tuple(manager["NodeID"] for manager in swarm["RemoteManagers"]),
    )


def test_no_command_fails_for_a_removed_node_or_shows_its_id(site: Site) -> None:
    first, second, _ = site.form(managers=1)
    in_shop = "--label com.docker.stack.namespace=shop"
    site.user.ok(first, f"swarmd service create -d --name web --replicas 3 {in_shop} busybox")
    site.user.wait(5)
    node_id = second.node_id
    view = first.daemon.view()
    (task,) = (t for t in view.tasks_on(node_id).values() if view.spec_of(t).name == "web")
    logs = ("service logs web", f"service logs web.{task.slot}", "stack logs shop", "-p shop logs")
    site.lose(second)
    for command in logs:
        assert "node h2 is not available" in site.user.refused(first, f"swarmd {command}")

    site.user.ok(first, "swarmd node rm --force h2")
    site.user.wait(5)
    for command in logs:
        ran = site.user.run(first, f"swarmd {command}")
        assert (ran.code, bool(ran.out), ran.err) == (0, True, ""), command
    own = site.user.run(first, f"swarmd service logs {task.id}")
    assert own == (0, "", "WARNING: the node with this task's log is no longer in the swarm\n")
    for command, words in {
        "service ps web": "(removed)",
        "history web": "orphaned on h2, because node h2 was removed",
        f"task explain {task.id}": "orphaned on h2, because node h2 was removed",
    }.items():
        output = site.user.ok(first, f"swarmd {command}")
        assert words in output
        assert node_id[:12] not in output
    assert node_id in site.user.ok(first, "swarmd service ps --format {{.Node}} web")


@pytest.mark.parametrize("managers", [1, 3])
def test_a_host_that_was_removed_while_it_was_down_is_added_again(
    site: Site, managers: int
) -> None:
    first, second, third = site.form(managers=managers)
    site.back_up_volume()  # so the database waits, and does not start empty
    site.lose(second)
    site.user.ok(first, "swarmd node demote h2")
    site.user.ok(first, "swarmd node rm --force h2")
    site.start(second)

    members = [first.node_id, third.node_id]
    text = joining.refusal(survey(site, second), members, [], installs_engine=False, how_to_get="")
    assert text.startswith("root@h2 was removed from its swarm")
    (leave,) = find_commands(text)
    assert leave == "swarmd -H ssh://root@h2 swarm leave --force"
    site.user.ok(second, leave.replace("-H ssh://root@h2 ", ""))
    assert ROW in second.engine.directories[DATA]
    site.join(second, first, "manager" if managers == 3 else "worker")
    site.check(first, managers)
