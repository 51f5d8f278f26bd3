"""Commands and `status` name what would surprise a user later, and their advice prevents it."""

import functools
import json
import re
from pathlib import Path

import pytest

from swarmd.api.message import Request
from swarmd.health import earlier_data
from swarmd.model.user import Caller, Rights, UserRole
from swarmd.sim.fakes.engine_state import volume_path
from tests.advice import find_commands
from tests.unit.advice.conftest import ROW, Site
from tests.unit.advice.helpers.chores import connect
from tests.unit.advice.helpers.projects import UP, write_project

pytestmark = pytest.mark.slow

SHOP = "services: {store: {image: busybox, volumes: ['orders:/d']}}\nvolumes: {orders: {}}\n"
RENAMED = "corner runs on new volumes, while the data of shop lies unused"
FINE = "Nothing is wrong"


@pytest.fixture(autouse=True)
def _enter_the_folder(site: Site, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(site.folder)
    monkeypatch.setenv("DOCKER_CONFIG", str(site.folder))


def run(site: Site, command: str) -> str:
    ran = site.user.run(site.swarm.first, command)
    assert ran.code == 0, ran
    return ran.out + ran.err


def read_status(site: Site) -> str:
    site.user.wait(10)
    return site.user.run(site.swarm.first, "swarmd status").out.partition("Last changes")[0]


def deploy_in(
    site: Site, monkeypatch: pytest.MonkeyPatch, name: str, text: str = SHOP, flags: str = ""
) -> None:
    folder = site.folder / name
    folder.mkdir()
    (folder / "compose.yaml").write_text(text)
    monkeypatch.chdir(folder)
    run(site, f"{UP} {flags}")


@pytest.fixture
def renamed(site: Site, monkeypatch: pytest.MonkeyPatch) -> Site:
    deploy_in(site, monkeypatch, "shop")
    site.swarm.first.engine.directories[volume_path("shop_orders")] += (ROW,)
    run(site, "swarmd down")
    assert FINE in read_status(site)
    deploy_in(site, monkeypatch, "corner", flags="-p corner")  # the user overrules the refusal
    return site


def test_status_leads_a_renamed_project_back_to_its_data(renamed: Site) -> None:
    status = read_status(renamed)
    assert RENAMED in status
    down, up, *_ = find_commands(status)
    run(renamed, down)
    Path("compose.yaml").write_text(re.search("`(name: .*?)`", status)[1] + "\n" + SHOP)
    assert "starts empty" not in run(renamed, f"{up} --pull never")
    assert ROW in renamed.swarm.first.engine.directories[volume_path("shop_orders")]
    assert FINE in read_status(renamed), "the volume of corner is the newer one"


def test_a_caller_limited_to_the_new_project_learns_nothing_of_the_old_one(
    renamed: Site, monkeypatch: pytest.MonkeyPatch
) -> None:
    assert RENAMED in read_status(renamed)
    caller = Caller(name="viewer", rights=Rights(role=UserRole.READ, stacks=("corner",)))
    monkeypatch.setattr("tests.advice.Request", functools.partial(Request, caller=caller))
    assert "shop" not in json.dumps(connect().get("/swarmd/problems"))


def test_the_doubt_about_a_rename_ends_with_the_old_volume(renamed: Site) -> None:
    _, _, delete, *_ = find_commands(read_status(renamed))
    run(renamed, delete)
    assert FINE in read_status(renamed)
    assert "corner_orders" in renamed.swarm.first.engine.volumes


def test_the_doubt_about_a_rename_ends_by_itself(
    renamed: Site, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(earlier_data, "_RENAME_DOUBT", 60 * 10**9)
    assert RENAMED in read_status(renamed)
    renamed.user.wait(60)
    assert FINE in read_status(renamed)


def test_projects_that_have_run_side_by_side_or_differ_are_no_rename(
    site: Site, monkeypatch: pytest.MonkeyPatch
) -> None:
    deploy_in(site, monkeypatch, "shop")
    deploy_in(site, monkeypatch, "staging")
    site.user.wait(120)
    run(site, "swarmd -p shop down")
    deploy_in(site, monkeypatch, "wiki", SHOP.replace("store", "pages"))
    assert FINE in read_status(site)


def read_image(site: Site) -> str:
    (service,) = json.loads(run(site, "swarmd service inspect blog_web"))
    return service["Spec"]["TaskTemplate"]["ContainerSpec"]["Image"]


@pytest.mark.parametrize(
    "command",
    [
        "service abort blog_web",
        "service rollback blog_web",
        "service rollback --last-good blog_web",
        "stack rollback --no-resolve-image blog 1",
    ],
)
def test_a_rollback_says_that_the_files_still_name_the_image(site: Site, command: str) -> None:
    deploy = {"labels": {"swarmd.canary": "10%"}}
    write_project(web={"image": "busybox:1", "deploy": deploy})
    run(site, UP)
    site.user.wait(30)
    write_project(web={"image": "busybox:2", "deploy": deploy})
    run(site, f"{UP} --detach")
    site.user.wait(10)
    said = run(site, f"swarmd {command}")
    assert "the files of blog still name busybox:2 for " in said
    write_project(web={"image": re.search(r"Write (\S+) or", said)[1], "deploy": deploy})
    run(site, UP)
    assert read_image(site).startswith("busybox:1")


def test_the_plan_of_an_abort_which_the_console_shows_has_that_warning(site: Site) -> None:
    for image in ("busybox:1", "busybox:2"):
        write_project(web={"image": image, "deploy": {"labels": {"swarmd.canary": "10%"}}})
        run(site, f"{UP} --detach")
        site.user.wait(30)
    request = {"Method": "POST", "Path": "/swarmd/services/blog_web/abort", "Body": {}}
    (answer,) = connect().post("/swarmd/plan", {"Requests": [request]})["Answers"]
    assert "still name busybox:2" in answer["Body"]["Warnings"][-1]


def test_a_rollback_warns_only_if_it_leaves_what_the_files_have(site: Site) -> None:
    for colour in ("red", "blue"):
        write_project(web={"environment": {"COLOUR": colour}})
        run(site, UP)
    run(site, "swarmd service update --no-resolve-image --env-add A=1 blog_web")
    assert "the files" not in run(site, "swarmd service rollback blog_web")
    write_project(web={"environment": {"COLOUR": "green"}})
    run(site, UP)
    assert "the files of blog stay as they are" in run(site, "swarmd service rollback blog_web")
    assert "the files" not in run(site, "swarmd service rollback blog_web")


@pytest.mark.parametrize("is_sticky", [True, False])
def test_the_label_for_a_constraint_goes_to_the_node_with_the_data(
    site: Site, is_sticky: bool
) -> None:
    site.form(1, flags="--sticky" if is_sticky else "--constraint node.hostname==h2")
    flags = "--constraint-add node.labels.disk==ssd"
    if not is_sticky:
        run(site, "swarmd node update --label-rm swarmd.home.db.1 h2")
        flags += " --constraint-rm node.hostname==h2"
    run(site, f"swarmd service update -d {flags} db")
    site.user.wait(60)
    label = "swarmd node update --label-add disk=ssd h2"
    assert find_commands(run(site, "swarmd service explain db"))[-1] == label
    assert label in find_commands(read_status(site))
    run(site, label)
    site.check(site.swarm.first, 1)


def test_a_constraint_gets_nobody_to_set_a_label_of_swarmd(site: Site) -> None:
    constraint = "node.labels.swarmd.proxy==yes"
    run(site, f"swarmd service create -d --name web --constraint {constraint} busybox")
    site.user.wait(60)
    for text in (read_status(site), run(site, "swarmd service explain web")):
        assert constraint in text
        assert "swarmd.proxy=yes" not in text


def test_the_user_chooses_among_nodes_that_lack_the_same_label(site: Site) -> None:
    first, second, third = site.world.machines
    for machine in (second, third):
        site.join(machine, first, "worker")
    run(site, "swarmd node update --availability pause h1")
    run(site, "swarmd service create -d --name web --constraint node.labels.disk==ssd busybox")
    site.user.wait(60)
    assert "choose one of h2, h3, and give it the label disk=ssd" in read_status(site)
    label = find_commands(run(site, "swarmd service explain web"))[-1]
    command, _, remark = label.partition(";    # ")
    assert remark == "choose NODE from h2, h3"
    run(site, command.replace("NODE", "h3"))
    site.user.wait_until(lambda: site.find_hosts() == [third])
