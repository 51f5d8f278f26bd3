"""Advice about nodes and volumes never starts the database without its row."""

import json
import re
import shlex
from functools import partial

import pytest

from swarmd.api.access.roles import check_role
from swarmd.api.message import Request, Response
from swarmd.cli.commands.hosts.turns import stranded
from swarmd.cli.commands.swarm.ca import rotation_lines
from swarmd.client.http import Client
from swarmd.client.operations import OPERATIONS
from swarmd.errors import PreconditionError
from swarmd.model.names import NAMESPACE_LABEL
from swarmd.model.user import Caller, Rights, UserRole
from swarmd.sim.world import Machine
from tests import advice as terminal
from tests.advice import find_commands
from tests.house.tree import PRODUCT
from tests.unit.advice.conftest import DATA, Site

pytestmark = pytest.mark.slow

#: It asks the host on which the last command ran.
API = Client("unix:///simulated")


def finish_rotation(site: Site, manager: Machine) -> None:
    for _ in range(60):
        if not API.get("/swarm")["RootRotationInProgress"]:
            return
        site.user.wait(1)
    pytest.fail(f"the rotation on {manager.name} does not end")


def test_a_rotation_waits_for_a_lost_manager_with_data(
    site: Site, monkeypatch: pytest.MonkeyPatch
) -> None:
    first, second, _ = site.form(managers=3)
    site.back_up_volume()
    site.lose(second)

    def interrupt(_seconds: float) -> None:
        raise KeyboardInterrupt

    with monkeypatch.context() as patch:
        patch.setattr("swarmd.client.polling.pause", interrupt)
        code, text, _ = site.user.run(first, "swarmd swarm ca --rotate")
    assert code == 130
    assert re.search(r"restore 1 replica from its backup of \w+ ago.*restore --lost`", text)
    lines, _ = rotation_lines(API.get("/swarm"), API.list("/nodes"))
    site.user.follow(first, lines[-1].text)
    finish_rotation(site, first)
    site.check(first, managers=2)


def test_a_restore_with_a_new_ca_waits_for_a_lost_node_with_data(site: Site) -> None:
    first, second, _ = site.form(managers=1)
    site.back_up_volume()
    file = site.back_up_swarm(first)
    lost = [first.node_id, second.node_id]
    site.stop(second, power=True)
    site.erase_state(first)
    text = site.user.ok(first, f"swarmd restore --new-ca {file}")
    (advice,) = re.findall("A new root CA.*`", text)
    for node_id in lost:
        site.wait_until_down(first, node_id)
    for node_id in lost:
        site.user.follow(first, advice, NODE=node_id)
    finish_rotation(site, first)
    site.check(first, managers=1)


def test_a_lost_manager_is_removed_for_its_subnet(site: Site) -> None:
    first, _, third = site.form(managers=2)
    (join,) = find_commands(site.user.ok(first, "swarmd swarm join-token manager"))
    site.user.ok(third, "swarmd swarm leave")
    site.user.ok(third, f"{join} --data-path-addr 192.168.7.3")
    site.check(first, managers=3)
    site.lose(third)
    create = "swarmd network create -d overlay --subnet 192.168.7.0/24 net"
    site.user.follow(first, site.user.refused(first, create))
    site.user.ok(first, create)
    site.check(first, managers=2)


def test_a_lost_node_with_data_is_restored_before_it_is_removed_for_its_subnet(site: Site) -> None:
    first, _, third = site.form(managers=1)
    (join,) = find_commands(site.user.ok(first, "swarmd swarm join-token worker"))
    site.user.ok(third, "swarmd swarm leave")
    site.user.wait(3)
    site.user.ok(third, f"{join} --data-path-addr 192.168.7.3")
    site.user.wait(3)
    site.user.ok(first, f"swarmd volume move db {third.node_id}")
    site.back_up_volume()
    site.lose(third)
    create = "swarmd network create -d overlay --subnet 192.168.7.0/24 net"
    refusal = site.user.refused(first, create)
    assert find_commands(refusal)[0] == "swarmd volume restore --lost"
    assert re.search(r"its backup of \d+s ago", refusal)
    site.user.follow(first, refusal)
    site.user.ok(first, create)
    site.check(first, managers=1)


@pytest.mark.parametrize("is_missing", [False, True], ids=["empty", "missing"])
def test_a_volume_that_lost_its_files_is_restored(site: Site, is_missing: bool) -> None:
    first, second, _ = site.form(managers=1, flags="--sticky --backup-mode live")
    site.back_up_volume()
    second.engine.directories[DATA] = ()
    if is_missing:
        del second.engine.directories[DATA]
    site.user.follow(first, site.user.refused(first, "swarmd volume backup db"))
    site.check(first, managers=1)
    site.user.ok(first, "swarmd volume backup db")


def test_data_moves_with_a_drain_and_before_a_reboot_under_older_managers(site: Site) -> None:
    first, second, _ = site.form(managers=1)
    site.user.ok(first, "swarmd node update --availability drain h2")
    site.user.wait(10)
    site.check(first, managers=1)
    assert site.find_hosts() != [second]

    (home,) = site.find_hosts()
    node = API.get(f"/nodes/{home.name}")
    homes = API.get(OPERATIONS)["Homes"]
    site.user.follow(first, stranded(node, {"Services": []}, homes)["db"])
    site.check(first, managers=1)
    assert site.find_hosts() != [home]


def test_a_plan_that_leaves_a_volume_behind_says_how_to_keep_it(site: Site) -> None:
    flags = "--label swarmd.sticky=no --constraint node.hostname==h2"
    first, _, _ = site.form(managers=1, flags=flags)
    site.user.ok(first, "swarmd node update --label-rm swarmd.home.db.1 h2")
    site.user.ok(first, "swarmd service update -d --constraint-rm node.hostname==h2 db")
    site.check(first, managers=1)
    plan = site.user.run(first, "swarmd node update --dry-run --availability drain h2").out
    (flag,) = re.findall(r"make the service sticky: (--\w+)", plan)
    site.user.ok(first, f"swarmd service update -d {flag} db")
    site.check(first, managers=1)
    plan = site.user.run(first, "swarmd node rm --force --dry-run h2").out
    (advice,) = re.findall("To move db.1 .*", plan)
    (command,) = find_commands(advice)
    (in_console,) = re.findall(
        '"(To move a task.*)"', (PRODUCT / "console/static/plan.js").read_text()
    )
    assert find_commands(in_console, REPLICA="db.1", NODE=command.split()[-1]) == [command]
    site.user.ok(first, command)
    site.user.ok(first, "swarmd node rm --force h2")
    site.check(first, managers=1)


def test_the_old_copy_of_a_move_is_removed(site: Site) -> None:
    first, second, _ = site.form(managers=1)
    text = site.user.ok(first, "swarmd volume move db.1 h3")
    assert "h2 keeps the old copy" in text
    site.user.follow(first, text)
    assert DATA not in second.engine.directories
    site.check(first, managers=1)


def test_a_move_that_has_just_ended_does_not_hide_the_death_of_the_new_home(site: Site) -> None:
    first, _, third = site.form(managers=1)
    site.user.ok(first, "swarmd volume move db.1 h3")
    site.lose(third)
    ran = site.user.run(first, "swarmd status")
    assert "because of it: db has 0 of 1 replicas" in ran.out
    assert ran.code == 1


def test_no_current_or_last_copy_is_removed_unasked(site: Site) -> None:
    first, second, third = site.form(managers=1)
    (outdated_advice,) = find_commands(site.user.ok(first, "swarmd volume move db.1 h3"))
    site.user.ok(first, "swarmd volume move db.1 h2")
    assert "is used by db.1" in site.user.refused(first, f"{outdated_advice} --force")
    assert site.user.ok(first, "swarmd volume rm --old-copies --dry-run").count("Would") == 2

    site.lose(second)
    refusal = site.user.refused(first, "swarmd volume rm --old-copies")
    assert "data on h3 may be the only copy" in refusal
    assert "the volumes on h2 stay" in refusal
    site.start(second)
    site.check(first, managers=1)
    site.user.ok(first, "swarmd volume ls")  # ends the connection from before the power cut
    assert "add --force" in site.user.refused(first, "swarmd volume rm --old-copies")
    assert not third.engine.volumes, "a move has left that copy"
    site.user.ok(first, "swarmd volume rm --old-copies --force")
    assert (list(second.engine.volumes), list(third.engine.volumes)) == (["data"], [])

    site.user.ok(first, "swarmd service rm db")
    site.user.wait_until(lambda: not second.engine.containers)
    assert "may be the only copy" in site.user.refused(first, outdated_advice)
    site.user.ok(first, "swarmd volume rm --force data")
    assert not second.engine.volumes


def test_the_old_copy_stays_if_the_slot_does_not_start(
    site: Site, monkeypatch: pytest.MonkeyPatch
) -> None:
    first, _, _ = site.form(managers=1)
    monkeypatch.setattr(
        "swarmd.cli.commands.volume.operations._wait_for_start", lambda *_: "failed"
    )
    ran = site.user.run(first, "swarmd volume move db.1 h3")
    assert (ran.code, find_commands(ran.out)) == (1, [])
    assert "h2 keeps the old copy" in ran.out


def test_a_rebuild_as_of_an_earlier_time_skips_later_backups(
    site: Site, monkeypatch: pytest.MonkeyPatch
) -> None:
    first, second, _ = site.form(managers=1, flags="--sticky --backup-mode live")
    site.back_up_volume()
    site.user.wait(2)
    state = API.call("POST", "/swarmd/backup").read()
    at = first.host.clock.wall()
    monkeypatch.setattr("swarmd.cli.commands.rebuild.saved_state", lambda *_: state)
    site.user.wait(2)
    second.engine.directories[DATA] = ("what a bad migration left",)
    site.user.ok(first, "swarmd volume backup db")
    lost = second.node_id
    site.stop(second, power=True)
    site.erase_state(first)
    monkeypatch.setattr("swarmd.client.operations.time.time_ns", first.host.clock.wall)
    ago_s = (first.host.clock.wall() - at) // 10**9
    text = site.user.ok(first, f"swarmd restore --from /backups --at {ago_s}s")
    site.wait_until_down(first, lost)
    site.user.follow(first, text, NODE="h3")
    site.check(first, managers=2)


def test_a_lost_slot_in_a_swarm_without_backups_waits_for_its_host(site: Site) -> None:
    first, second, _ = site.form(1)
    site.lose(second)
    refusal = site.user.refused(first, "swarmd volume restore --lost")
    assert "db.1 has no backup, as the swarm has no place for backups. " in refusal
    assert "Start the host that has its data" in refusal
    assert "--backup-to" not in refusal
    site.start(second)
    site.check(first, 1)


@pytest.mark.parametrize("has_repository", [False, True])
def test_a_limited_user_learns_why_a_lost_slot_is_not_restored(
    site: Site, monkeypatch: pytest.MonkeyPatch, has_repository: bool
) -> None:
    first, second, _ = site.form(1, f"--sticky --label {NAMESPACE_LABEL}=shop")
    if has_repository:
        site.back_up_volume()

        def refuse(*_args: object) -> None:
            raise PreconditionError("the password is gone")

        monkeypatch.setattr("swarmd.volumes.repository.credentials_in", refuse)
    site.lose(second)
    caller = Caller(name="ci", rights=Rights(role=UserRole.DEPLOY, stacks=("shop",)))
    handle = terminal._handle

    async def handle_if_allowed(machine: Machine, route: str, request: Request) -> Response:
        check_role(route, request)
        return await handle(machine, route, request)

    monkeypatch.setattr(terminal, "Request", partial(Request, caller=caller))
    monkeypatch.setattr(terminal, "_handle", handle_if_allowed)
    refusal = site.user.refused(first, "swarmd volume restore --lost")
    assert ("the password is gone" in refusal) == has_repository, refusal
    assert ("the swarm has no place for backups" in refusal) != has_repository, refusal
    assert "--backup-to" not in refusal


def test_a_failed_backup_advises_no_second_restore(site: Site) -> None:
    first, second, _ = site.form(1)
    site.back_up_volume()
    site.user.ok(first, "swarmd service update -d --label-add swarmd.backup=@daily db")
    site.user.wait(10)
    restore = "swarmd volume restore db.1"
    reports = ("swarmd status --json", "swarmd volume ps", "swarmd service explain db")
    for _ in range(2):  # an earlier restore must not hide the advice of a later failure
        second.engine.directories[DATA] = ()
        site.user.refused(first, "swarmd volume backup db")
        for report in reports:
            assert restore in site.user.run(first, report).out, report
        site.user.ok(first, restore)
        for report in reports:
            text = site.user.run(first, report).out
            assert "had files at the last backup. db.1 has been restored since" in text, report
            assert restore not in text, report
            assert "--allow-empty" not in text, report
        assert "unless that was done since" in site.user.ok(first, "swarmd history")
    (problem,) = json.loads(site.user.run(first, "swarmd status --json").out)
    site.user.ok(first, shlex.join(problem["Steps"][0]["Args"]))
    assert json.loads(site.user.ok(first, "swarmd status --json")) == []
    site.check(first, 1)
