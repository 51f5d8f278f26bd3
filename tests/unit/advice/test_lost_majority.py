"""What swarmd prints leads from the loss of managers back to a working swarm."""

from pathlib import Path

import pytest

from swarmd.dispatcher.reports import NodeReport
from swarmd.health.node_faults import Reported
from swarmd.health.paths import find_blocked_paths
from swarmd.health.problem import Facts
from swarmd.model.faults import Fault, FaultKind
from swarmd.sim.world import Machine
from tests.advice import find_commands
from tests.unit.advice.conftest import Site

pytestmark = pytest.mark.slow


def form_with_failover(site: Site) -> list[Machine]:
    machines = site.form(managers=3)
    site.back_up_volume()
    site.user.ok(machines[0], "swarmd service update -d --backup @yearly --failover-max-loss 2h db")
    site.user.wait(10)
    return machines


def lose_majority(site: Site, *lost: Machine) -> None:
    for machine in lost:
        site.stop(machine, power=True)
    site.user.wait(20)


def test_a_command_without_a_leader_leads_to_the_recovery(site: Site, tmp_path: Path) -> None:
    first, second, third = site.form(managers=3)
    lose_majority(site, first, third)
    file = tmp_path / "compose.yaml"
    file.write_text("services: {web: {image: busybox}}")
    for command in (f"-p shop -f {file} up", "node ls"):
        refusal = site.user.refused(second, f"swarmd {command}")
        assert "The swarm does not have a leader." in refusal
        assert find_commands(refusal) == ["swarmd status"]
    recover = find_commands(site.user.run(second, "swarmd status").out)[0]
    site.user.ok(second, f"{recover} --yes")
    site.check(second, managers=1)


def test_no_firewall_is_blamed_for_a_host_that_is_silent_since_the_recovery(site: Site) -> None:
    first, second, third = site.form(managers=3)
    lost_id = third.node_id
    site.user.wait(20)
    lose_majority(site, first, third)
    site.user.ok(second, "swarmd recover --yes")
    assert "Nodes ready: 3 of 3 (2 not answering)" in site.user.run(second, "swarmd status").out
    view = second.daemon.view()
    assert view.node(lost_id).is_ready
    fault = Fault(kind=FaultKind.OVERLAY_PATH, subject=lost_id)
    reported = [Reported(view.node(second.node_id), fault, view.time)]
    assert not list(find_blocked_paths(view, reported, Facts(), view.time))
    heard = Facts(reports={lost_id: NodeReport(received_at=view.time)})
    assert list(find_blocked_paths(view, reported, heard, view.time))


def test_a_recovery_says_that_lost_data_needs_a_restore(site: Site) -> None:
    first, second, third = form_with_failover(site)
    lost_ids = (second.node_id, third.node_id)
    lose_majority(site, second, third)
    plan = site.user.ok(first, "swarmd recover --yes")
    assert "unless their data is there" in plan
    for node_id in lost_ids:
        site.wait_until_down(first, node_id)
    status = site.user.run(first, find_commands(plan)[0]).out
    assert "db.1 does not fail over: the swarm was restored or recovered" in status
    site.user.ok(first, next(line for line in find_commands(status) if "volume restore" in line))
    site.check(first, managers=1)


def test_the_returned_hosts_are_promoted_again(site: Site) -> None:
    first, second, third = form_with_failover(site)
    lose_majority(site, first, third)
    site.user.ok(second, "swarmd recover --yes")
    site.start(first)
    site.start(third)
    site.user.wait(60)
    status = site.user.run(second, "swarmd status").out
    (promote,) = (line for line in find_commands(status) if "promote" in line)
    site.user.ok(second, promote)
    site.check(second, managers=3)
    assert "no quorum without" not in site.user.run(second, "swarmd status").out


def test_the_removal_of_a_lost_manager_names_its_data_before_the_demotion(site: Site) -> None:
    first, second, _ = site.form(managers=3)
    site.lose(second)
    refusal = site.user.refused(first, "swarmd node rm h2")
    assert "must be demoted to worker before removal. h2 has the data of db.1" in refusal
    site.user.follow(first, refusal)
    site.user.wait(3)
    assert "swarmd node rm --force h2" in site.user.refused(first, "swarmd node rm h2")


def test_a_lost_manager_without_data_is_removed_as_advised(site: Site) -> None:
    first, _, third = site.form(managers=3)
    site.lose(third)
    site.user.follow(first, site.user.refused(first, "swarmd node rm h3"))
    assert "h3" not in site.user.ok(first, "swarmd node ls --format {{.Hostname}}")
