"""What the console shows of an outage, and its buttons for a service's data, in Chromium."""

import re

import pytest
from msgspec.structs import replace
from playwright.sync_api import Page, expect

from swarmd.health.problem import Problem, Topic
from swarmd.lib.advice import NextStep
from swarmd.model.cluster import HOUR
from swarmd.model.names import NAMESPACE_LABEL
from swarmd.model.node import Availability, NodeState
from swarmd.model.settings import home_label
from swarmd.model.storage.loss import Loss
from swarmd.model.storage.mirror import Mirror, MirrorCopy
from swarmd.model.storage.operation import Action, Phase
from swarmd.model.task import VACATED
from swarmd.store.entry import PutLoss, PutMirror, PutNode
from swarmd.store.homes import homes_of
from swarmd.volumes.phases import cancelled
from swarmd.volumes.requests import queued
from tests.browser import confirm, follow, press, sees
from tests.unit.api.backed_up import backed_up, good, operation
from tests.unit.api.fake_cluster import service, worker
from tests.unit.console.helpers.timeline import MINUTE, create_web, end_first_slot
from tests.unit.console.parts import has_problems, release
from tests.unit.console.simulated import DAY, GIB, Simulated

pytestmark = pytest.mark.real

#: An hour, with an outage that began in its middle and lasted four minutes.
OUTAGE = {
    "Cores": [0.5] * 61,
    "MemoryBytes": [GIB] * 61,
    "Connections": [],
    "Requests": [4] * 61,
    "Answers": [240] * 60 + [0],
    "Errors": [0] * 31 + [240] * 4 + [0] * 26,
    "LatencyP50Ms": [25] * 61,
    "LatencyP95Ms": [50] * 31 + [None] * 4 + [1600, 400] + [100] * 23 + [None],
    "OOMKills": [0] * 40 + [9, 5] + [0] * 19,
}


def list_open_operations(swarm: Simulated) -> list[str]:
    return sorted(swarm.cluster.view().open_operations())


def test_charts_show_an_outage_beside_the_release_that_caused_it(
    swarm: Simulated, page: Page, monkeypatch: pytest.MonkeyPatch
) -> None:
    for key, values in OUTAGE.items():
        monkeypatch.setitem(DAY, key, values)
    spec = service(Labels={"swarmd.route": "shop.test:80"}, UpdateConfig={"Order": "start-first"})
    key = f"answers/{swarm.run(swarm.api.create(spec))}/shop.test"
    has_problems(swarm, Problem(key=key, topic=Topic.ROUTE, title="failing", command="logs"))
    swarm.run(swarm.cluster.settle())
    swarm.cluster.now += 2 * HOUR
    swarm.run(release(swarm, "web", f"swarmd.invalid/shop/web:amd64-{'a' * 64}"))
    swarm.cluster.now += 30 * MINUTE
    follow(page, "web")
    expect(page.locator("td .badge.bad")).to_have_text("failing now")
    charts = page.get_by_role("figure")
    expect(charts).to_contain_text(["Requests", "Errors0%", "≤ 100 ms", "CPU", "14 OOM kills"])
    expect(charts).to_have_count(5)
    errors = charts.nth(1)
    expect(errors).to_contain_text(re.compile("960 of 14,400 requests failed.*peak 100%"))
    expect(errors.locator(".bad polyline")).to_have_attribute("points", re.compile("^50,98 "))
    assert 40 < float(errors.locator(".deployment").get_attribute("x1")) <= 50
    sees(page, f"updated to web:{'a' * 12})")
    page.get_by_label("Range of the charts").select_option("Last 15 minutes")
    expect(errors).to_contain_text("0 of 3,360 requests failed")
    expect(charts.locator(".bad polyline, .deployment, .kill")).to_have_count(0)
    press(page, "Roll back to busybox:latest")
    confirm(page, f"web:{'a' * 12} → busybox:latest", "Roll back")


def test_the_timeline_has_deleted_tasks_and_marks_no_planned_stop(
    swarm: Simulated, page: Page
) -> None:
    swarm.run(create_web(swarm))
    swarm.run(end_first_slot(swarm, "exit 3", *[VACATED] * 5))
    follow(page, "web")
    bars = page.locator(".track button")
    expect(bars).to_have_class(["old mark", *["old"] * 5, "new", "new"])
    expect(page.locator(".unknown")).to_have_count(0)
    bars.first.press("Enter")
    expect(page.get_by_role("dialog")).to_contain_text("failed on host-n1: exit 3")


def test_a_drain_says_that_it_takes_the_data_along(swarm: Simulated, page: Page) -> None:
    swarm.run(backed_up(swarm.api))
    swarm.run(swarm.cluster.commit(PutNode(record=worker("n2"))))
    follow(page, "host-n1")
    press(page, "Drain")
    dialog = page.get_by_role("dialog")
    expect(dialog).to_contain_text("This node has the data of db.1, db.2. The drain copies it")
    expect(dialog).to_contain_text("db.1 moves from host-n1")
    expect(dialog).not_to_contain_text(re.compile("will be down|stay on the old node"))
    page.keyboard.press("Escape")
    expect(dialog).to_have_count(0)
    press(page, "Move")
    press(page, "Show plan")
    expect(dialog.last).to_contain_text(re.compile("from host-n1 to host-n2.*db.2 will stop while"))
    dialog.last.get_by_role("button", name="Move", exact=True).click()
    expect(dialog).to_have_count(0)
    sees(page, "move queued")
    assert list_open_operations(swarm) == ["db.2/move"]
    assert swarm.cluster.view().node("n1").spec.availability == "active"
    press(page, "Stop the move")
    confirm(page, "db.2 goes on with the data that it had.", "Stop it")
    assert list_open_operations(swarm) == []


def test_a_slot_shows_where_its_mirror_is_and_how_old(swarm: Simulated, page: Page) -> None:
    swarm.run(backed_up(swarm.api))
    copy = MirrorCopy(node_id="n2", at=swarm.cluster.now - 30 * HOUR, volumes=("data-1",))
    mirror = Mirror(service="db", slot=1, run="run", source="n1", target="n2", copy=copy)
    swarm.run(swarm.cluster.commit(PutNode(record=worker("n2")), PutMirror(record=mirror)))
    follow(page, "Volumes")
    expect(page.get_by_label("Data")).to_contain_text(re.compile("on host-n2, from .*30 h ago"))


def test_a_failed_backup_is_repeated_and_a_good_one_restored(swarm: Simulated, page: Page) -> None:
    swarm.run(backed_up(swarm.api))
    now = swarm.cluster.now
    swarm.saved["db.2"] = [good(now - 30 * HOUR)]
    swarm.run(swarm.cluster.commit(operation(Action.BACKUP, Phase.FAILED, now, problem="no room")))
    press(page, "Back up now")
    confirm(page, "db.1 will stop until the copy is complete.", "Back up")
    follow(page, "Volumes")
    press(page, "Restore")
    expect(page.get_by_role("dialog")).to_contain_text("30 h ago")
    press(page, "Show plan")
    confirm(page, "This replaces the data of db.2 (volume data-2) with the backup of", "Restore")
    assert list_open_operations(swarm) == ["db.1/backup", "db.2/restore"]


def test_a_problems_steps_are_buttons_that_ask_or_commands_to_copy(
    swarm: Simulated, page: Page
) -> None:
    swarm.run(backed_up(swarm.api))
    now = swarm.cluster.now
    swarm.saved["db.1"] = [good(now - 30 * HOUR)]
    saved = operation(Action.BACKUP, Phase.DONE, now, backup=good(now - 30 * HOUR))
    loss = Loss(service="db", slot=1, hostname="h9", node_id="n9", lost_at=now, has_started=True)
    swarm.run(swarm.cluster.commit(saved, PutLoss(record=loss)))
    incident = page.get_by_role("article").filter(has_text="db.1 has started without the data")
    steps = incident.get_by_role("list", name="Next steps").get_by_role("listitem")
    expect(steps).to_contain_text(
        ["To join h9", "To restore db.1 from its backup", "To go on without"]
    )
    expect(steps.first).to_contain_text("swarmd swarm join-token worker")
    expect(steps.get_by_role("button")).to_have_text(["Copy", "Restore", "Accept the loss"])
    press(page, "Restore")
    expect(page.get_by_role("dialog")).to_contain_text("30 h ago")
    press(page, "Cancel")
    press(page, "Accept the loss")
    expect(page.get_by_role("dialog")).to_contain_text("It gives that data up")
    assert swarm.cluster.view().losses(), "nothing is given up before the answer"
    confirm(page, "It gives that data up", "Accept the loss")
    expect(incident).to_have_count(0)

    lost = NextStep("restore all", ("swarmd", "volume", "restore", "--lost"), "it loses writes")
    back = NextStep("return", ("swarmd", "volume", "return", "db.1", "h9"), loses_data=True)
    down = Problem(
        key="down",
        topic=Topic.NODE,
        title="h9 is down",
        cause="since 2020-06-15T12:00:00Z",
        command="swarmd doctor",
        outlook="db waits for it",
        steps=(NextStep("start h9 again"), lost, back),
    )
    has_problems(swarm, down)
    swarm.create("web", 0)
    sees(page, "h9 is down. db waits for it.")
    sees(page, "since Jun 1")
    expect(page.get_by_role("list", name="Next steps").get_by_role("listitem")).to_contain_text(
        ["Start h9 again.", "swarmd volume restore --lostCopy", "Return to the data"]
    )


def test_a_dead_host_has_buttons_to_restore_and_to_start_empty(
    swarm: Simulated, page: Page
) -> None:
    swarm.run(backed_up(swarm.api))
    now = swarm.cluster.now
    swarm.saved["db.1"] = [good(now - 30 * HOUR)]
    saved = operation(Action.BACKUP, Phase.DONE, now, backup=good(now - 30 * HOUR))
    (home,) = homes_of(swarm.cluster.view(), home_label("db", 1))
    dead = replace(home, status=replace(home.status, state=NodeState.DOWN, since=now))
    swarm.run(swarm.cluster.commit(saved, PutNode(record=dead), PutNode(record=worker("n2"))))
    swarm.run(swarm.cluster.settle())
    incident = page.get_by_role("article").filter(has_text="host-n1 is down")
    expect(incident.get_by_role("button")).to_have_text(
        ["Restore db.1", "Start empty", "Start empty"]
    )
    incident.get_by_role("button", name="Start empty").last.click()
    expect(page.get_by_role("dialog")).to_contain_text("Start db.2 empty on another host")
    confirm(page, "Its data stays on host-n1", "Start empty")
    press(page, "Restore db.1")
    press(page, "Show plan")
    confirm(page, "If it returns first, the restore is given up.", "Restore")
    operations = swarm.cluster.view().open_operations().values()
    assert {one.subject: one.starts_empty for one in operations} == {"db.1": False, "db.2": True}


def test_a_drained_home_is_activated_from_its_problem(swarm: Simulated, page: Page) -> None:
    swarm.run(backed_up(swarm.api))
    (home,) = homes_of(swarm.cluster.view(), home_label("db", 1))
    drained = replace(home, spec=replace(home.spec, availability=Availability.DRAIN))
    move = queued(swarm.cluster.view(), Action.MOVE, "db", 1, "run", home.status.since)
    move = replace(move, source=home.id, is_for_drain=True)
    (ended,) = cancelled(swarm.cluster.view(), move, "root cancelled it", home.status.since)
    swarm.run(swarm.cluster.commit(PutNode(record=drained), PutNode(record=worker("n7")), ended))
    swarm.run(swarm.cluster.settle())
    incident = page.get_by_role("article").filter(has_text="which is drained")
    steps = incident.get_by_role("list", name="Next steps")
    expect(steps.get_by_role("button")).to_have_text(["Activate", "Move"])
    incident.get_by_role("link").first.click()
    expect(page.get_by_role("region", name="Why")).to_contain_text("activate the node")
    expect(page.locator(".slot code").first).to_contain_text("swarmd volume move db.")
    expect(page.get_by_role("main")).not_to_contain_text(re.compile(r"`|swarmd\.home"))
    press(page, "Activate")
    confirm(page, "active", "Activate")
    expect(incident).to_have_count(0)


def test_a_followed_project_points_to_its_repository(swarm: Simulated, page: Page) -> None:
    branch = {"name": "main", "link": "https://git.test/shop"}
    page.route(
        "**/source", lambda route: route.fulfill(json={"source": "branch", "branch": branch})
    )
    swarm.run(swarm.api.create(service("shop_web", 1) | {"Labels": {NAMESPACE_LABEL: "shop"}}))
    follow(page, "shop")
    follow(page, "Files")
    sees(page, "shop follows branch main of git.test/shop. To change it, commit there.")
    expect(page.get_by_role("link", name="git.test/shop").first).to_have_attribute(
        "href", branch["link"]
    )
    expect(page.get_by_role("button", name="Pull and deploy")).to_have_count(0)
