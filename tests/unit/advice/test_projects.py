"""The ways out that `swarmd up` and `swarmd down` name keep a project's data."""

import re
from pathlib import Path

import pytest

from swarmd.model.settings import PREFER
from swarmd.sim.fakes.engine_state import volume_path
from swarmd.sim.workloads.client import Client
from swarmd.sim.workloads.data import set_up_backups
from tests.advice import find_commands
from tests.unit.advice.conftest import DATA, ROW, Site
from tests.unit.advice.helpers.projects import UP, write_project

pytestmark = pytest.mark.slow


def pin(volume: str, host: str, **deploy: object) -> dict[str, object]:
    placement = {"constraints": [f"node.hostname=={host}"]}
    return {"volumes": [f"{volume}:/d"], "deploy": {"placement": placement, **deploy}}


@pytest.fixture(autouse=True)
def _deploy(site: Site, monkeypatch: pytest.MonkeyPatch) -> None:
    """The database has its row on the second host, and may run anywhere."""
    monkeypatch.chdir(site.folder)
    monkeypatch.setenv("DOCKER_CONFIG", str(site.folder))
    first, second, third = site.world.machines
    for machine in (second, third):
        site.join(machine, first, "worker")
    for service in (pin("data", "h2"), {"volumes": ["data:/d"]}):
        write_project(db=service)
        site.user.ok(first, UP)
    second.engine.directories[DATA] += (ROW,)


def test_a_project_with_a_broken_file_is_removed_without_its_data(site: Site) -> None:
    first = site.swarm.first
    write_project(db={"volumes": 1})
    site.user.follow(first, site.user.refused(first, "swarmd down --volumes"))
    site.user.wait_until(lambda: not site.find_hosts())
    write_project(db={"volumes": ["data:/d"]})
    site.user.ok(first, UP)
    site.check(first, managers=1)


def test_a_project_in_a_renamed_folder_is_led_back_to_its_data(
    site: Site, monkeypatch: pytest.MonkeyPatch
) -> None:
    first, second, _ = site.world.machines
    text = "services: {store: {image: busybox, volumes: ['orders:/d']}}\nvolumes: {orders: {}}\n"
    folder = site.folder / "shop"
    folder.mkdir()
    (folder / "compose.yaml").write_text(text)
    monkeypatch.chdir(folder)
    assert "renamed folder" not in site.user.ok(first, f"{UP} --node h2")
    site.user.ok(first, "swarmd down")
    folder = folder.rename(site.folder / "corner")
    monkeypatch.chdir(folder)

    for command in (UP, f"{UP} --dry-run", "swarmd run -d --pull never store true"):
        refusal = site.user.refused(first, command)
        assert "may be the project shop in a renamed folder" in refusal
    assert not any("corner_orders" in host.engine.volumes for host in site.world.machines)
    shown = site.user.ok(first, f"{find_commands(refusal)[-1]} --pull never")
    site.user.ok(first, UP)
    (line,) = (line for line in shown.splitlines() if "renamed folder" in line)
    assert "shop_orders still has the data of shop" in line
    assert "Those of shop are used again" in site.user.run(first, "swarmd volume ls --no-size").err
    assert not site.user.run(first, "swarmd volume ls").err, "an empty orphan needs no advice"
    down, up = find_commands(line)
    site.user.ok(first, down)
    (folder / "compose.yaml").write_text(re.search("`(name: .*?)`", line)[1] + "\n" + text)
    assert "starts empty" not in site.user.ok(first, f"{up} --pull never")
    view = first.daemon.view()
    tasks = view.tasks_of(view.service_named("shop_store").id).values()
    assert [task.node_id for task in tasks if task.is_wanted] == [second.node_id]


def test_a_running_project_is_recognised_in_its_renamed_folder_but_not_in_a_copy(
    site: Site, monkeypatch: pytest.MonkeyPatch
) -> None:
    first = site.swarm.first
    text = "services: {store: {image: busybox, volumes: ['orders:/d']}}\nvolumes: {orders: {}}\n"
    for name in ("shop", "copy"):
        (site.folder / name).mkdir()
        (site.folder / name / "compose.yaml").write_text(text)
        monkeypatch.chdir(site.folder / name)
        site.user.ok(first, UP)
    monkeypatch.chdir((site.folder / "shop").rename(site.folder / "corner"))

    refusal = site.user.refused(first, UP)
    Path("compose.yaml").write_text(re.search("`(name: .*?)`", refusal)[1] + "\n" + text)
    site.user.ok(first, UP)
    view = first.daemon.view()
    assert view.service_named("shop_store")
    assert not view.service_named("corner_store")


def test_two_volumes_are_brought_together(site: Site) -> None:
    first, _, third = site.world.machines
    write_project(db={"volumes": ["data:/d"]}, web=pin("files", "h3"))
    site.user.ok(first, UP)
    third.engine.directories[volume_path("files")] += ("an upload",)
    write_project(db={"volumes": ["data:/d", "files:/f"]})
    (move,) = find_commands(site.user.refused(first, UP))  # a constraint keeps web on h3
    site.user.ok(first, move)
    site.user.ok(first, f"{UP} --remove-orphans")
    site.check(first, managers=1)
    assert site.find_hosts() == [third]
    assert "an upload" in third.engine.directories[volume_path("files")]


def test_one_of_two_copies_is_marked_as_old(site: Site) -> None:
    first = site.swarm.first
    anywhere = {"labels": {"swarmd.sticky": "no"}}
    write_project(db=pin("data", "h2", **anywhere), other=pin("data", "h3", **anywhere))
    site.user.ok(first, UP)
    write_project(db={"volumes": ["data:/d"]})
    down, *marks = find_commands(site.user.refused(first, UP))
    site.user.ok(first, down)
    assert [mark.split()[-1] for mark in marks] == ["h3", "h2"], "the former home comes last"
    site.user.ok(first, marks[0])
    site.user.ok(first, UP)
    site.check(first, managers=1)


@pytest.mark.parametrize("is_removed", [True, False])
def test_an_old_copy_is_used_once_it_is_named(site: Site, is_removed: bool) -> None:
    first, _, third = site.world.machines
    site.user.ok(first, "swarmd volume move blog_db.1 h3")
    site.user.ok(first, "swarmd down")
    if is_removed:
        site.lose(third)
        site.user.ok(first, "swarmd node rm --force h3")
    else:
        del third.engine.volumes["data"]
    ran = site.user.run(first, UP)
    assert is_removed or "db will wait for its data: volume data was removed from h3" in ran.err
    site.user.follow(first, ran.err)
    site.user.ok(first, UP)
    site.check(first, managers=1)


def test_a_deployed_slot_gets_a_command_for_its_old_copy_and_no_label(site: Site) -> None:
    first, _, third = site.world.machines
    site.user.ok(first, "swarmd volume move blog_db.1 h3")
    site.user.ok(first, "swarmd stop")
    site.lose(third)
    site.user.ok(first, "swarmd node rm --force h3")
    choose, _ = find_commands(site.user.refused(first, UP))
    assert choose == "swarmd volume return blog_db.1 h2"
    site.user.ok(first, choose)
    site.user.ok(first, UP)
    site.check(first, managers=1)


def test_an_old_copy_is_passed_over_once_the_loss_is_accepted(site: Site) -> None:
    first, _, third = site.world.machines
    site.user.ok(first, "swarmd volume move blog_db.1 h3")
    site.user.ok(first, "swarmd down")
    site.lose(third)
    site.user.ok(first, "swarmd node rm --force h3")
    site.user.ok(first, find_commands(site.user.refused(first, UP))[-1])
    site.user.ok(first, UP)
    assert ROW not in first.engine.directories[DATA]


def test_all_services_of_a_home_return_to_their_host(site: Site) -> None:
    first, second, _ = site.world.machines
    write_project(db={"volumes": ["data:/d"]}, web={"volumes": ["data:/d:ro"]})
    site.user.ok(first, UP)
    site.lose(second)
    site.user.wait(10)
    site.user.ok(first, "swarmd node update --label-rm swarmd.home.blog_db.1 h2")
    site.user.wait(10)
    site.start(second)
    site.user.wait(20)
    site.user.follow(first, site.user.ok(first, "swarmd service explain blog_db"))
    site.user.wait(20)
    tasks = first.daemon.view().tasks()
    assert [task.node_id for task in tasks if task.is_running] == [second.node_id] * 2
    assert ROW in second.engine.directories[DATA]

    site.user.ok(first, "swarmd down")
    assert "stay together on h2" in site.user.ok(first, UP)
    site.user.ok(first, "swarmd down")
    next(host for host in site.world.machines if "data" not in host.engine.volumes).engine.volume(
        "data", {}
    )
    assert "stay together on h2" in site.user.ok(first, UP)


@pytest.mark.parametrize(
    ("flags", "hosts"),
    [
        ("--reserve-memory 1G", 1),
        ("--reserve-memory 5G", 2),
        (f"--label-add {PREFER}=node.hostname==h2", 1),  # as after a take-over
    ],
)
def test_a_drain_follows_its_dry_run_and_keeps_a_project_together_if_it_fits(
    site: Site, flags: str, hosts: int
) -> None:
    first = site.swarm.first
    services = {"db": {"volumes": ["data:/d"]}, "web": {"volumes": ["files:/d"]}}
    write_project(**services)
    site.user.ok(first, UP)
    for name in services:
        site.user.ok(first, f"swarmd service update -d {flags} blog_{name}")
    site.user.wait(10)
    plan = site.user.ok(first, "swarmd node drain --move-data --dry-run h2")
    planned = dict(re.findall(r"move of (\S+) .* from h2 to (h\d)", plan))
    done = site.user.ok(first, "swarmd node drain --move-data h2")
    assert dict(re.findall(r"(\S+) is on (h\d) now", done)) == planned
    assert (len(planned), len(set(planned.values()))) == (2, hosts)


def test_a_refusal_for_a_lost_host_first_names_the_restore(site: Site) -> None:
    first, second, third = site.world.machines
    site.swarm.loop.run_until_complete(set_up_backups(Client(site.world), first))
    site.user.ok(first, "swarmd volume backup blog_db")
    third.engine.volume("files", {})
    site.lose(second)
    write_project(db={"volumes": ["data:/d", "files:/f"]})
    refusal = site.user.refused(first, UP)
    assert re.search(r"h2 may have its data.*Start h2.*its backup of \d+s ago", refusal, re.DOTALL)
    doctor, restore = find_commands(refusal)
    assert (restore, doctor) == ("swarmd volume restore --lost", "swarmd doctor")
    site.user.ok(first, restore)
    site.check(first, managers=1)
