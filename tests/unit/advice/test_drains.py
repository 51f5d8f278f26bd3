"""What the commands say of a drain that takes the data along, and of one that cannot."""

import json
import shlex

import pytest

from swarmd.cli.commands.hosts import remote
from swarmd.cli.commands.hosts.facts import Facts
from swarmd.client.http import Client
from swarmd.model.node import Availability
from tests.unit.advice.conftest import ROW, Site
from tests.unit.advice.helpers.backups import UP, _deploy, mount, read, write  # noqa: F401
from tests.unit.advice.helpers.daily import run
from tests.unit.advice.helpers.old_copies import list_hosts

pytestmark = pytest.mark.slow

DRAIN = "swarmd node update --availability drain h2"


@pytest.fixture(autouse=True)
def _add_a_second_slot(site: Site, _deploy: None) -> None:  # noqa: F811
    write(db=mount("data"), reader=mount("data"), web=mount("files"))
    run(site, UP)
    assert list_hosts(site) == ["h2"]


def is_drained(site: Site) -> bool:
    node = site.swarm.first.daemon.view().node(site.swarm.second.node_id)
    return node.spec.availability is Availability.DRAIN


def find_problem(site: Site, title: str) -> dict:
    problems = json.loads(site.user.run(site.swarm.first, "swarmd status --json").out)
    (problem,) = (found for found in problems if found["Title"].startswith(title))
    return problem


def check_moved(site: Site) -> None:
    assert is_drained(site)
    assert list_hosts(site) == ["h3"]
    assert len(site.find_hosts()) == 3
    assert ROW in read(site.find_hosts()[0])


def test_the_forecast_and_the_plan_know_that_the_data_moves(site: Site) -> None:
    forecast = run(site, "swarmd whatif --drain h2")
    assert "The data of blog_db.1 would move from h2 to h3." in forecast
    assert "Tasks that would move: 3. Tasks that would stay pending: 0." in forecast
    assert "Warning" not in forecast
    plan = run(site, f"{DRAIN} --dry-run", 2)
    assert "Tasks: 3 stop, 3 start" in plan
    assert "stay" not in plan
    assert "The data of blog_db.1, blog_web.1 is moving off h2" in run(site, DRAIN)
    site.user.wait(30)
    check_moved(site)
    run(site, "swarmd status")


@pytest.mark.parametrize("flag", ["", "--move-data"])
def test_the_command_waits_for_the_moves(site: Site, flag: str) -> None:
    said = run(site, f"swarmd node drain {flag} h2")
    assert "blog_db.1 is on h3 now" in said
    assert "Node h2 is drained" in said
    site.user.wait(3)
    check_moved(site)


def test_a_move_with_the_query_drain_drains_its_source(site: Site) -> None:
    api = Client("unix:///simulated")
    run(site, "swarmd status")
    api.post("/swarmd/operations", {"Action": "move", "Slot": "blog_web.1"}, {"drain": "1"})
    site.user.wait(30)
    check_moved(site)


def test_the_flag_refuses_a_drain_whose_data_has_nowhere_to_go(site: Site) -> None:
    run(site, "swarmd node update --availability pause h3")
    assert "h3 is paused" in run(site, "swarmd node drain --move-data h2", 1)
    assert not is_drained(site)
    assert "h2 keeps the data of blog_db.1, blog_web.1" in run(site, "swarmd node drain h2")
    site.user.wait(30)
    reason = find_problem(site, "blog_db")["Reason"]
    assert reason.startswith("blog_db.1 waits: its data is on h2, which is drained, and cannot")
    assert "h3 is paused" in reason


def test_the_command_fails_if_a_move_does(site: Site) -> None:
    site.world.machines[2].engine.is_full = True
    said = run(site, "swarmd node drain h2", 1)
    assert "the move of blog_db.1 failed: on h3" in said
    assert "is drained." not in said


def test_status_names_the_data_of_a_stopped_service_that_cannot_move(site: Site) -> None:
    run(site, "swarmd -p blog stop web")
    run(site, "swarmd node update --availability pause h3")
    run(site, DRAIN)
    site.user.wait(10)
    assert "cannot move" in find_problem(site, "blog_web.1 has not left h2")["Reason"]


@pytest.mark.parametrize(("position", "host"), [(0, "h2"), (1, "h3")])
def test_each_step_frees_a_slot_whose_move_was_cancelled(
    site: Site, position: int, host: str
) -> None:
    site.swarm.second.engine.copy_s = 1e6
    run(site, DRAIN)
    site.user.wait(5)
    run(site, "swarmd volume cancel blog_web")
    run(site, "swarmd volume cancel blog_db")
    site.swarm.second.engine.copy_s = 0.5
    site.user.wait(30)
    problem = find_problem(site, "blog_db")
    assert problem["Reason"].endswith("cancelled the move")
    run(site, shlex.join(problem["Steps"][position]["Args"]))
    site.user.wait(30)
    assert list_hosts(site) == [host]


@pytest.mark.parametrize(("flag", "host"), [("", "h3"), ("--allow-outage", "h2")])
def test_a_reboot_moves_the_data_unless_an_outage_is_allowed(
    site: Site, monkeypatch: pytest.MonkeyPatch, flag: str, host: str
) -> None:
    hosts_at_reboot = []

    def survey(name: str) -> Facts:
        boot = str(len(hosts_at_reboot))
        return Facts(name, "", node_id=site.swarm.second.node_id, state="active", boot=boot)

    monkeypatch.setenv("XDG_CONFIG_HOME", str(site.folder))
    monkeypatch.setattr(remote, "survey", survey)
    monkeypatch.setattr(remote, "run", lambda *_: hosts_at_reboot.append(list_hosts(site)))
    site.swarm.second.engine.copy_s = 5
    assert "h2: is back" in run(site, f"swarmd node reboot {flag} h2")
    assert hosts_at_reboot == [[] if flag else [host]]
    assert list_hosts(site) == [host]
    assert ROW in read(site.find_hosts()[0])


def test_a_reboot_says_why_the_data_cannot_move(
    site: Site, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("XDG_CONFIG_HOME", str(site.folder))
    node_id = site.swarm.second.node_id
    monkeypatch.setattr(remote, "survey", lambda name: Facts(name, "", node_id=node_id))
    run(site, "swarmd node update --availability pause h3")
    refusal = run(site, "swarmd node reboot h2", 1)
    assert "would stop until that is back, because no other node can run it" in refusal
    assert "volume move" not in refusal


def test_without_a_label_only_the_written_folder_moves(site: Site) -> None:
    _, second, third = site.world.machines
    mounts = (f"--mount type=bind,src=/srv/{name},dst=/{name}" for name in ("rows", "unused"))
    run(site, "swarmd node update --availability pause h3")
    second.engine.directories["/srv/rows"] = (ROW,)
    third.engine.directories["/srv/unused"] = ("of this host",)
    flags = f"--constraint node.role==worker {' '.join(mounts)}"
    run(site, f"swarmd service create -d --name plain {flags} busybox")
    site.user.wait(60)
    run(site, "swarmd node update --availability active h3")
    assert "plain.1 is on h3 now" in run(site, "swarmd node drain h2")
    assert third.engine.directories["/srv/rows"] == (ROW,)
    assert third.engine.directories["/srv/unused"] == ("of this host",)
