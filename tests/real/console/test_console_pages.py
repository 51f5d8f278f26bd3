"""What the console's pages show in Chromium, for a simulated swarm whose figures the test chooses."""

import asyncio
import colorsys
import re
import time
from collections.abc import AsyncIterator

import pytest
from msgspec.structs import replace
from playwright.sync_api import Locator, Page, expect

from swarmd.health.problem import Problem, Topic
from swarmd.model.assignment import LogBatch, LogMessage
from swarmd.model.cluster import HOUR
from swarmd.model.names import NAMESPACE_LABEL
from swarmd.model.receiver import Severity
from swarmd.model.storage.operation import Action, Phase
from swarmd.model.task import TaskState, TaskStatus
from swarmd.model.usage import POINTS
from swarmd.ports import Volume
from swarmd.stacks.content import revisions
from swarmd.store.entry import PatchTask, PutNode, PutStackRevision, PutTask
from swarmd.volumes.phases import advance
from swarmd.wire.swarm import Standing
from tests.browser import SET_HIDDEN, confirm, follow, press, sees
from tests.unit.api.backed_up import backed_up, good, operation
from tests.unit.api.fake_cluster import service, worker
from tests.unit.console.parts import add_token, canary, has_problems
from tests.unit.console.simulated import DAY, GIB, Simulated

pytestmark = pytest.mark.real

SWATCHES = """all => all.map(one => {
    const canvas = new OffscreenCanvas(1, 1).getContext("2d");
    canvas.fillStyle = getComputedStyle(one, "::before").backgroundColor;
    canvas.fillRect(0, 0, 1, 1);
    return [...canvas.getImageData(0, 0, 1, 1).data].slice(0, 3);
})"""
COUNT_CALLS = """() => {
    const original = fetch;
    window.calls = 0;
    window.fetch = (...all) => (calls++, original(...all));
}"""


def row(page: Page, text: str) -> Locator:
    return page.get_by_role("row").filter(has_text=text)


def colours(elements: Locator, count: int, name: str) -> list[str]:
    expect(elements).to_have_count(count)
    return elements.evaluate_all("(all, name) => all.map(one => getComputedStyle(one)[name])", name)


def test_the_overview_shows_tasks_usage_and_why_a_task_waits(swarm: Simulated, page: Page) -> None:
    swarm.create("db", 1)
    swarm.create("web", 3, gib=3)
    node = page.get_by_role("region", name="host-n1")
    expect(node.locator(".block")).to_have_text([re.compile(f"^{n}") for n in ("db", "web", "web")])
    db, *web = colours(node.locator(".block"), 3, "backgroundColor")
    assert db != web[0] == web[1]
    expect(node).to_contain_text(re.compile(r"CPU\s*1\s*/ 4.*1 GiB\s*/ 8 GiB.*30 GiB\s*/ 40 GiB"))
    bars = node.get_by_role("img", name="Memory: 6 GiB reserved").locator("i")
    assert bars.evaluate_all("all => all.map(one => one.style.width)") == ["75%", "12.5%"]

    problem = page.get_by_role("region", name="Problems")
    expect(problem).to_contain_text("waits: host-n1 does not have 3 GiB of memory free")
    assert problem.bounding_box()["y"] < node.bounding_box()["y"]
    follow(page, "web has 2 of 3 replicas")
    why = page.get_by_role("region", name="Why").get_by_role("listitem").first
    expect(why).to_have_text("host-n1: each task reserves 3GiB of memory: 2GiB of 8GiB are free")


def test_effects_stand_below_their_cause_and_on_their_own_page(
    swarm: Simulated, page: Page
) -> None:
    web = swarm.run(swarm.api.create(service(replicas=0)))
    disk = Problem(key="a", topic=Topic.DISK, title="full", command="df", node_id="n1")
    down = replace(disk, key="b", severity=Severity.CRITICAL, title="down", cause="<b>why")
    short = replace(disk, key="c", title="short", command="explain", follows="b", service_id=web)
    has_problems(swarm, down, short, replace(short, key="d", title="other", service_id=""), disk)
    swarm.create("db", 0)
    incidents = page.get_by_role("article")
    expect(incidents).to_have_text(["downcritical<b>whyNext: dfshortother", "fullwarningNext: df"])
    expect(incidents).to_have_class(["bad", "warn"])
    expect(page).to_have_title("(2) Overview · swarmd")
    follow(page, "short")
    expect(incidents).to_have_text(["downcritical<b>whyNext: dfshortNext: explain"])
    follow(page, "down")
    expect(page.get_by_role("heading", level=1)).to_have_text("host-n1")
    expect(incidents).to_have_count(2)
    expect(incidents.get_by_role("link")).to_have_text(["short"])

    swarm.unknown = {"problem_list"}
    swarm.create("cache", 0)
    follow(page, "Overview")
    expect(incidents).to_have_text([re.compile("^the problems cannot be listed")])
    expect(page.get_by_role("main")).not_to_contain_text("no problems")


def test_a_node_shows_what_runs_what_fits_and_its_events(swarm: Simulated, page: Page) -> None:
    swarm.create("web", 1, gib=2)
    follow(page, "host-n1")
    expect(row(page, "web.1").first).to_contain_text("running")
    expect(row(page, "more task")).to_have_text(re.compile(r"web\s*3 more tasks"))
    (task,) = swarm.cluster.view().tasks()
    waits = replace(task.status, state=TaskState.READY)
    swarm.run(swarm.cluster.commit(PutTask(record=replace(task, status=waits))))
    expect(row(page, "web.1").locator(".badge.warn")).to_have_text("ready")
    press(page, "Drain")
    confirm(page, "web.1 stops on host-n1", "Drain")
    sees(page, "a node that is drained gets no new tasks")
    expect(row(page, "root")).to_contain_text("drain")


def test_a_service_shows_its_day_and_why_a_task_ended(swarm: Simulated, page: Page) -> None:
    swarm.create("web", 1, RestartPolicy={"Condition": "any", "Delay": 0})
    (task,) = swarm.cluster.view().tasks()
    failed = TaskStatus(state=TaskState.FAILED, timestamp=time.time_ns(), err="<b>exit 3</b>")
    swarm.run(swarm.cluster.commit(PatchTask(id=task.id, status=failed)))
    swarm.run(swarm.cluster.settle())
    follow(page, "web")
    for title, text in (("CPU", "0.5 cores.*peak 3"), ("Memory", "1 GiB"), ("Connections", "7/s")):
        chart = page.get_by_role("figure", name=title)
        expect(chart).to_contain_text(re.compile(text))
        assert len(chart.locator("polyline").get_attribute("points").split()) == POINTS
    expect(page.locator(".timeline")).to_contain_text("<b>exit 3</b>")
    expect(page.locator(".track button")).to_have_class(["old mark", "new"])
    expect(page.get_by_label("Legend")).to_contain_text("failed here")
    page.get_by_role("button", name="web.1 on host-n1: failed").press("Enter")
    expect(page.get_by_role("dialog")).to_contain_text("<b>exit 3</b>")


def test_a_service_shows_each_warning_of_the_engine_once(swarm: Simulated, page: Page) -> None:
    swarm.create("web", 2)
    follow(page, "web")
    for task in swarm.cluster.view().tasks():
        warned = replace(task.status, warnings=("<b>Limitation</b> discarded.",))
        swarm.run(swarm.cluster.commit(PatchTask(id=task.id, status=warned)))
    warnings = page.get_by_text("Warning of the engine")
    expect(warnings).to_have_text(
        ["Warning of the engine about web.1, web.2: <b>Limitation</b> discarded."]
    )
    for task in swarm.cluster.view().tasks():
        stopped = replace(task, desired_state=TaskState.SHUTDOWN)
        swarm.run(swarm.cluster.commit(PutTask(record=stopped)))
    expect(warnings).to_have_count(0)


def test_charts_show_the_limit_and_leave_out_what_was_not_measured(
    swarm: Simulated, page: Page, monkeypatch: pytest.MonkeyPatch
) -> None:
    for key, values in (("MemoryBytes", [GIB, GIB, 0, GIB]), ("Cores", [1, 1, 0, 0])):
        monkeypatch.setitem(DAY, key, values)
    monkeypatch.setitem(DAY, "Connections", [])
    swarm.create("web", 2, Resources={"Limits": {"MemoryBytes": 2 * GIB}})
    follow(page, "web")
    cpu, memory, connections = (page.get_by_role("figure").nth(index) for index in range(3))
    expect(memory).to_contain_text("limit 4 GiB (2 \N{MULTIPLICATION SIGN} 2 GiB)")
    expect(memory.locator(".limit")).to_have_attribute("y1", "10")
    expect(memory.locator("polyline").last).to_have_attribute("points", "100,76 100,76")
    expect(cpu).to_contain_text(re.compile("0 cores.*no limit"))
    expect(cpu.locator("polyline")).to_have_count(2)
    expect(connections).to_contain_text("Not measured")
    expect(connections).not_to_contain_text("0/s")


def test_no_service_is_red_amber_or_green(swarm: Simulated, page: Page) -> None:
    for number in range(9):
        swarm.create(f"web{number}", 0)
    expect(page.locator(".legend .service")).to_have_count(9)
    for scheme in ("light", "dark"):
        page.emulate_media(color_scheme=scheme)
        found = page.locator(".legend .service").evaluate_all(SWATCHES)
        assert len(set(map(tuple, found))) == 8
        assert all(185 < 360 * colorsys.rgb_to_hsv(*one)[0] < 285 for one in found), found


def test_the_overview_leads_to_revisions_and_runs(swarm: Simulated, page: Page) -> None:
    swarm.run(backed_up(swarm.api))
    failed = operation(Action.BACKUP, Phase.FAILED, swarm.cluster.now, problem="<b>no room</b>")
    swarm.run(swarm.cluster.commit(failed))
    job = service("shop_dump", Mode={"ReplicatedJob": {}}, Labels={NAMESPACE_LABEL: "shop"})
    swarm.run(swarm.api.create(job, {"x-swarmd-deployment": "one;message=%3Cb%3Efirst"}))
    swarm.run(swarm.cluster.settle())
    page.reload()
    for title, text in (
        ("deployments", "shop, revision 1converged.*<b>first"),
        ("jobs", "shop_dumpcomplete"),
        ("backups", "db.1failed.*<b>no room</b>"),
    ):
        expect(page.get_by_role("region", name=f"Last {title}")).to_contain_text(re.compile(text))
    follow(page, "shop, revision 1")
    expect(page.get_by_role("heading", level=2)).to_have_text(["Services", "Revisions"])
    expect(row(page, "1: deploy")).to_contain_text(re.compile("<b>first.*busybox:latest"))
    follow(page, "shop_dump")
    press(page, "Run now")
    confirm(page, "starts on host-n1", "Run now")
    swarm.run(swarm.cluster.settle())
    runs = [re.compile(f"^Run {number}complete") for number in (1, 0)]
    expect(page.locator("tbody tr")).to_have_text(runs)
    press(page, "Explain")
    expect(page.get_by_role("dialog")).to_contain_text("host-n1")


@pytest.mark.parametrize("outcome", ["verifying", "superseded", "removed"])
def test_an_outcome_that_is_no_fault_is_no_warning(swarm: Simulated, page: Page, outcome) -> None:
    swarm.run(swarm.api.create(service("shop_web", Labels={NAMESPACE_LABEL: "shop"})))
    swarm.run(swarm.cluster.settle())
    [revision] = revisions(swarm.cluster.view(), "shop")
    swarm.run(swarm.cluster.commit(PutStackRevision(record=replace(revision, outcome=outcome))))
    page.reload()
    deployments = page.get_by_role("region", name="Last deployments")
    expect(deployments.locator(".badge.plain")).to_have_text(outcome)


def test_a_phone_reaches_routes_and_tokens_from_one_row(swarm: Simulated, page: Page) -> None:
    swarm.run(swarm.api.create(service(Labels={"swarmd.route": "shop.test:80"})))
    swarm.run(add_token(swarm, "ci", days=3))
    page.set_viewport_size({"width": 360, "height": 800})
    for title, text in (("Routes", "shop.test.*web"), ("Tokens", "ciexpires soon")):
        expect(page.get_by_role("navigation")).to_have_count(0)
        press(page, "Menu")
        follow(page, title)
        expect(page.locator("tbody tr")).to_contain_text(re.compile(text))
        assert page.locator("header").bounding_box()["height"] < 60
        assert page.evaluate("document.documentElement.scrollWidth") <= 360
    press(page, "Revoke ci")
    confirm(page, "This is the plan", "Revoke")
    sees(page, "There are no tokens.")


def test_an_update_is_shown_by_slot_and_leaves_its_differences(
    swarm: Simulated, page: Page
) -> None:
    slowly = {"Parallelism": 1, "Delay": 3600 * 10**9, "Order": "start-first"}
    swarm.run(swarm.api.create(service(UpdateConfig=slowly)))
    swarm.run(swarm.cluster.settle())
    follow(page, "web")
    press(page, "Update")
    page.get_by_text("Edit the whole spec").wait_for()
    page.get_by_label("New image").fill("busybox:2")
    press(page, "Show plan")
    confirm(page, "busybox:latest → busybox:2", "Update")
    swarm.run(swarm.cluster.settle())
    sees(page, "1 of 2 up to date")
    for phase in ("old", "new"):
        expect(page.get_by_title(re.compile(rf"^web\.\d: {phase}$"))).to_have_count(1)
    follow(page, "Spec")
    expect(page.locator("pre")).to_contain_text(["busybox:2", "busybox:latest"])
    follow(page, "Changes")
    expect(row(page, "busybox:latest → busybox:2")).to_contain_text("root")
    press(page, "Restart")
    confirm(page, "web.2 is replaced on host-n1", "Restart")
    assert swarm.run(swarm.api.get("service_inspect", "web"))["Spec"]["TaskTemplate"]["ForceUpdate"]


def test_a_service_shows_its_routes_requests_and_unready_tasks(
    swarm: Simulated, page: Page, monkeypatch: pytest.MonkeyPatch
) -> None:
    labels = {"swarmd.route": "shop.test/api:8000,*.shop.test:8000", "swarmd.route-auth": "gone"}
    swarm.run(swarm.api.create(service(Labels=labels)))
    swarm.run(swarm.cluster.settle())
    follow(page, "web")
    routes = page.get_by_role("region", name="Routes")
    expect(routes.get_by_role("link")).to_have_attribute("href", "https://shop.test/api")
    expect(row(page, "*.shop.test")).to_contain_text("2 tasks8000swarm CA" + "\N{EN DASH}" * 2)
    expect(routes.get_by_role("alert").first).to_contain_text(re.compile("shop.test: .*gone"))
    chart = page.get_by_role("figure", name="Requests")
    expect(chart).to_contain_text("Not measured")

    task = min(swarm.cluster.view().tasks(), key=lambda task: task.slot)
    unready = replace(task.status, err="not ready: status 503", is_unready=True)
    swarm.run(swarm.cluster.commit(PatchTask(id=task.id, status=unready)))
    expect(page.locator(".slot .badge")).to_have_text(["not ready", "running"])
    expect(row(page, "*.shop.test")).to_contain_text("1 task")
    monkeypatch.setitem(DAY, "Requests", [40, 0])
    page.reload()
    expect(chart).to_contain_text(re.compile("Not measured.*peak 40/s"))  # no proxy reports now
    for width in (1060, 640, 390):
        page.set_viewport_size({"width": width, "height": 900})
        assert page.evaluate("document.documentElement.scrollWidth") <= width


def test_a_canary_waits_beside_the_old_tasks_and_is_steered(swarm: Simulated, page: Page) -> None:
    swarm.run(canary(swarm))
    follow(page, "web")
    sees(page, "canary 10%")
    expect(page.locator(".slot b")).to_have_text(["web.1 canary", "web.1", "web.2"])
    expect(page.get_by_role("region", name="Why")).to_have_count(0)
    expect(page.get_by_role("figure")).to_have_count(3)
    for verb, planned, message in (
        ("Promote", "web.2 is replaced on host-n1", "canary promoted"),
        ("Pause", "waits until you resume it", "paused by a user"),
        ("Resume", "The update goes on", "resumed"),
        ("Abort", "busybox:2 → busybox:latest", "update aborted"),
    ):
        press(page, verb)
        confirm(page, planned, verb)
        sees(page, message)
        expect(page.get_by_role("button", name=verb)).to_have_count(0)
    swarm.run(swarm.cluster.settle())
    press(page, "Update")
    page.get_by_label("New image").fill("busybox:3")
    press(page, "Show plan")
    expect(page.get_by_role("dialog")).to_contain_text("Old tasks run until you promote it.")
    expect(page.get_by_role("dialog")).not_to_contain_text("the update stops")


def test_logs_are_followed_with_a_colour_for_each_replica(swarm: Simulated, page: Page) -> None:
    written: asyncio.Queue[LogMessage] = asyncio.Queue()

    async def read_logs(*_: object) -> AsyncIterator[LogBatch]:
        yield LogBatch(subscription_id="s")
        while True:
            yield LogBatch(subscription_id="s", messages=(await written.get(),))

    swarm.cluster.read_logs = read_logs
    swarm.create("web", 2)
    first, second = sorted(swarm.cluster.view().tasks(), key=lambda task: task.slot)
    follow(page, "web")
    follow(page, "Logs")
    for number, task in enumerate((first, second, first)):
        text = f"line {number}"
        line = LogMessage(task_id=task.id, stream=1, timestamp=time.time_ns(), data=text.encode())
        swarm.run(written.put(line))
        expect(page.get_by_role("log")).to_contain_text(f"web.{task.slot}{text}")
    one, other, again = colours(page.get_by_role("log").locator("b"), 3, "color")
    assert one == again != other


def test_each_list_says_which_services_use_an_object(swarm: Simulated, page: Page) -> None:
    ids = {}
    for name in ("wanted", "spare"):
        ids["Network", name] = swarm.add("network", name, Driver="overlay")
        for kind in ("Secret", "Config"):
            ids[kind, name] = swarm.add(kind.lower(), name, Data="eA==")
    container: dict[str, object] = {"Image": "busybox"}
    for kind in ("Secret", "Config"):
        file = {"Name": kind, "UID": "0", "GID": "0", "Mode": 0o444}
        container[f"{kind}s"] = [
            {f"{kind}ID": ids[kind, "wanted"], f"{kind}Name": "wanted", "File": file}
        ]
    swarm.create("other", 0)
    swarm.create("web", 0, ContainerSpec=container, Networks=[{"Target": "wanted"}])
    for title in ("Networks", "Secrets", "Configs"):
        follow(page, title)
        expect(page.get_by_role("heading", level=1)).to_have_text(title)
        expect(row(page, "wanted").get_by_role("link")).to_have_text(["web"])
        expect(row(page, "spare")).to_contain_text("no service")


def test_volumes_are_shown_with_their_problems_and_operations(swarm: Simulated, page: Page) -> None:
    swarm.run(backed_up(swarm.api))
    now = swarm.cluster.now
    copying = {"done_bytes": GIB, "total_bytes": 2 * GIB, "source": "n1", "node_id": "n2"}
    swarm.run(
        swarm.cluster.commit(
            PutNode(record=worker("n2")),
            operation(Action.BACKUP, Phase.DONE, now - HOUR, backup=good(now - HOUR)),
            operation(Action.BACKUP, Phase.FAILED, now, slot=2, problem="<b>no room</b>"),
            operation(Action.MOVE, Phase.ONLINE, now, **copying),
        )
    )
    swarm.volumes["n1"] = [
        Volume(name="data-1", driver="local", size_bytes=2 * GIB, running=("<i>by-hand</i>",)),
        Volume(name="data-2", driver="local"),
        Volume(name="forgotten", driver="local"),
        Volume(name="a" * 64, driver="local"),
    ]
    follow(page, "Volumes")
    problems = page.get_by_role("region", name="Problems")
    expect(problems).to_have_text("the last backup of db.2 failed: <b>no room</b>")
    sees(page, "The volumes of host-n2 are not listed: it did not answer in time")
    expect(row(page, "data-1")).to_contain_text(re.compile(r"host-n1in use<i>by-hand</i>.*\d:\d"))
    expect(row(page, "data-2")).to_have_text("data-2host-n1idledb.2none")
    expect(row(page, "forgotten")).to_contain_text("orphan")
    expect(row(page, "move of db.1")).to_contain_text(re.compile("host-n1 → host-n2.*1GiB of 2GiB"))
    latest = page.get_by_role("region", name="Latest operations").locator("tbody tr")
    expect(latest).to_have_text([re.compile("db.2.*failed <b>no room"), re.compile("db.1.*done")])
    assert problems.bounding_box()["y"] < row(page, "move of db.1").bounding_box()["y"]

    expect(row(page, "a" * 12)).to_have_count(0)
    page.get_by_label("Include anonymous").check()
    expect(row(page, "a" * 12)).to_have_count(1)
    assert not any("sizes" in one.query for one in swarm.requests)
    press(page, "Measure sizes")
    expect(row(page, "data-1")).to_contain_text("2 GiB")
    expect(row(page, "data-2")).to_contain_text("not measured")
    for width in (1160, 1060, 640, 390):
        page.set_viewport_size({"width": width, "height": 900})
        assert page.evaluate("document.documentElement.scrollWidth") <= width
        assert page.locator("header nav").evaluate("one => one.scrollWidth <= one.clientWidth")
    page.set_viewport_size({"width": 1280, "height": 900})

    swarm.run(swarm.cluster.commit(operation(Action.MOVE, Phase.DONE, now + 1, **copying)))
    expect(row(page, "move of db.1")).to_contain_text("done")
    follow(page, "History")
    expect(row(page, "move of db.1")).to_contain_text("service dbmove of db.1 done on host-n2")
    expect(row(page, "backup of db.2")).to_contain_text("failed: <b>no room</b>")


def test_the_timeline_says_that_a_move_stopped_a_task(swarm: Simulated, page: Page) -> None:
    swarm.run(backed_up(swarm.api))
    cluster = swarm.cluster
    copied = {"source": "n1", "node_id": "n2", "is_reported": True, "ahead": (Phase.STOPPING,)}
    move = operation(Action.MOVE, Phase.ONLINE, cluster.now, **copied)
    swarm.run(cluster.commit(PutNode(record=worker("n2")), move))
    swarm.run(cluster.commit(*advance(cluster.view(), cluster.now, "n1")))
    swarm.run(cluster.settle())
    sees(page, "db 1/2")
    sees(page, "no problems")
    follow(page, "db")
    expect(page.locator(".timeline")).to_contain_text("waiting for the move of db.1")
    page.get_by_role("button", name="db.1 on no node: pending").press("Enter")
    expect(page.get_by_role("dialog")).to_contain_text("because the move of db.1 needed it")


def test_a_plan_says_how_a_task_keeps_its_volume(swarm: Simulated, page: Page) -> None:
    mounts = [{"Type": "volume", "Source": "data", "Target": "/d"}]
    swarm.create("db", 1, ContainerSpec={"Image": "busybox", "Mounts": mounts})
    swarm.run(swarm.cluster.commit(PutNode(record=worker("n2"))))
    follow(page, "host-n1")
    press(page, "Drain")
    confirm(page, "has the data of db.1", "Drain")


def test_many_nodes_become_tiles_that_can_be_filtered(swarm: Simulated, page: Page) -> None:
    swarm.run(swarm.cluster.commit(*(PutNode(record=worker(f"n{n}")) for n in range(2, 1001))))
    swarm.create("web", 20)
    expect(page.locator(".tile")).to_have_count(1000)
    expect(page.locator(".tile .squares i")).to_have_count(20)
    for width in (390, 2560):
        page.set_viewport_size({"width": width, "height": 900})
        assert page.evaluate("document.documentElement.scrollWidth") <= width
    page.locator("input[type=search]").fill("host-n1000")
    expect(page.locator(".node h2")).to_have_text(["host-n1000"])


def test_a_hidden_tab_stops_polling(swarm: Simulated, page: Page) -> None:
    swarm.create("web", 1)
    page.evaluate(COUNT_CALLS)
    for link, text in (("Overview", "30 GiB"), ("web", "7/s"), ("History", "service web")):
        follow(page, link)
        sees(page, text)
        with page.expect_websocket():
            page.evaluate(SET_HIDDEN, True)
            page.clock.run_for(1000)  # effects end after the next frame
            page.evaluate("calls = 0")
            page.clock.run_for(60_000)
            assert page.evaluate("calls") == 0, link
            page.evaluate(SET_HIDDEN, False)
        page.clock.run_for(1000)
        assert page.evaluate("calls") > 0, link


def test_a_page_goes_on_when_a_leader_is_back(swarm: Simulated, page: Page) -> None:
    swarm.loop.call_soon_threadsafe(swarm.has_leader.clear)
    expect(page.get_by_role("status")).to_contain_text("This page is out of date. No leader")
    sees(page, "host-n1")
    swarm.create("meanwhile", 1)
    swarm.loop.call_soon_threadsafe(swarm.has_leader.set)
    sees(page, "meanwhile")
    expect(page.get_by_role("status")).to_be_empty()


def test_a_page_waits_until_its_node_is_a_manager(swarm: Simulated, page: Page) -> None:
    manager = swarm.cluster.said
    swarm.cluster.said = Standing(state="active", node_id="n1")
    expect(page.get_by_role("status")).to_contain_text("not a swarm manager")
    page.reload()
    expect(page.get_by_role("status")).to_contain_text("not a swarm manager")
    swarm.cluster.said = manager
    sees(page, "host-n1")
    expect(page.get_by_role("status")).to_be_empty()
