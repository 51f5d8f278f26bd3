"""The web console in Chromium, on a swarm of three managers.  The last test kills the leader."""

import json
import re
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest
from playwright.sync_api import Browser, Page, expect

from swarmd.model.networking.devices import RESOLVER_PORT
from tests.browser import SET_HIDDEN, checked_page, confirm, console, follow, press, sees, tls_flags
from tests.real.swarm import LONGEST_S, SLEEP, RealSwarm
from tests.unit.console.helpers.apps import write_template

pytestmark = pytest.mark.real

PASSWORD = "correct horse battery"
MARKUP = "<img src=x> says"
STACK = f"""
services:
  web:
    image: busybox
    command: [sh, -c, "echo '{MARKUP}' $$WORD; {SLEEP[-1]}"]
    hostname: "on-{{{{.Node.Hostname}}}}"
    environment: [WORD=one]
    deploy:
      replicas: 2
      restart_policy: {{delay: 0s}}
      update_config: {{parallelism: 0, monitor: 1s}}
      rollback_config: {{parallelism: 0, monitor: 1s}}
"""
DROP = """text => {
    const dataTransfer = new DataTransfer();
    dataTransfer.items.add(new File([text], "shop.yml"));
    document.body.dispatchEvent(new DragEvent("drop", {dataTransfer, bubbles: true}));
}"""


@pytest.fixture(scope="module")
def swarm(hosts: RealSwarm) -> RealSwarm:
    hosts.reset()
    hosts.form(managers=3)
    return hosts


@pytest.fixture
def page(browser: Browser) -> Iterator[Page]:
    with checked_page(browser, LONGEST_S) as opened:
        yield opened


def test_a_daemon_opens_no_port_for_the_console_or_metrics(swarm: RealSwarm) -> None:
    listening = swarm.lab.run(swarm.host(1), ["ss", "-Hltnp"]).splitlines()
    ports = [
        (line.split()[3].rpartition(":")[2], re.findall(r"pid=\d+", line)) for line in listening
    ]
    daemon = next(owner for port, owner in ports if port == "2377")
    assert {port for port, owner in ports if owner == daemon} <= {"2377", str(RESOLVER_PORT)}


def test_a_reader_logs_in_over_tls_until_removed(
    swarm: RealSwarm, page: Page, tmp_path: Path
) -> None:
    user = [sys.executable, "-m", "swarmd", "--host", swarm.daemons[1].url, "user"]
    subprocess.run(
        [*user, "create", "--password-stdin", "bob"], input=PASSWORD.encode(), check=True
    )
    with console(swarm.daemons[2].url, *tls_flags(tmp_path)) as served:
        page.goto(served.url)
        page.get_by_label("Name").fill("bob")
        for attempt, answer in (("wrong", "password is wrong"), (PASSWORD, "3 nodes")):
            page.get_by_label("Password").fill(attempt)
            page.keyboard.press("Enter")
            sees(page, answer)
        follow(page, swarm.host(3))
        sees(page, "What fits")
        expect(page.get_by_role("button", name=re.compile("Drain|Deploy"))).to_have_count(0)
        subprocess.run([*user, "rm", "bob"], check=True)
        sees(page, "Your session has ended.")


def test_a_limited_user_deploys_and_sees_only_its_stack(
    swarm: RealSwarm, page: Page, tmp_path: Path
) -> None:
    command = [sys.executable, "-m", "swarmd", "--host", swarm.daemons[1].url]
    rights = ("--role=deploy", "--stack=own", "--grant=managers", "--password-stdin")
    subprocess.run(
        [*command, "user", "create", *rights, "eve"], input=PASSWORD.encode(), check=True
    )
    subprocess.run([*command, "stack", "limit", "own", "--tasks=9"], check=True)
    swarm.docker(
        1, "service", "create", "-d", "--no-resolve-image", "--name=foreign", "busybox", *SLEEP
    )
    with console(swarm.daemons[2].url, *tls_flags(tmp_path)) as served:
        page.goto(served.url)
        page.get_by_label("Name").fill("eve")
        page.get_by_label("Password").fill(PASSWORD)
        page.keyboard.press("Enter")
        sees(page, "0 services")
        page.evaluate(DROP, STACK + "    volumes: [/srv:/srv]\n    cap_add: [NET_ADMIN]\n")
        press(page, "Show plan")
        expect(page.get_by_role("alert")).to_contain_text("needs the grant bind=/srv")
        press(page, "Cancel")
        page.evaluate(DROP, STACK)
        press(page, "Show plan")
        expect(page.get_by_role("dialog")).to_contain_text("Quota: afterwards")
        confirm(page, "Quota: afterwards", "Deploy")
        sees(page, "2 tasks running")
        expect(page.locator("body")).not_to_contain_text(
            re.compile("foreign|Volumes|Tokens|Memory")
        )
        follow(page, swarm.host(3))
        sees(page, "Events")
        expect(page.get_by_role("button", name="Drain")).to_have_count(0)
        follow(page, "Services")
        follow(page, "own_web")
        follow(page, "Logs")
        sees(page, MARKUP)
        follow(page, "Terminal")
        page.get_by_role("button", name="Open a shell in own_web.1").click()
        sees(page, "/ #")
        page.keyboard.type("echo $WORD$WORD\n")
        sees(page, "oneone")
        follow(page, "History")
        sees(page, "eve via")
        expect(page.get_by_role("main")).not_to_contain_text("foreign")
    swarm.docker(1, "service", "rm", "foreign")
    swarm.docker(1, "stack", "rm", "own")


def test_a_limited_user_installs_an_app_with_files_and_data(
    swarm: RealSwarm, page: Page, tmp_path: Path
) -> None:
    script = f"test -s /etc/app/a.ini && echo password of $${{#DB}} letters; {SLEEP[-1]}"
    volumes = ["../files:/etc/app", "./data:/data"]
    write_template(
        tmp_path, domains="", image="busybox", command=["sh", "-c", script], volumes=volumes
    )
    command = [sys.executable, "-m", "swarmd", "--host", swarm.daemons[1].url]
    rights = ("--role=deploy", "--stack=wiki", "--grant=managers", "--password-stdin")
    subprocess.run(
        [*command, "user", "create", *rights, "ida"], input=PASSWORD.encode(), check=True
    )
    with console(swarm.daemons[2].url, *tls_flags(tmp_path), f"--catalogue={tmp_path}") as served:
        page.goto(served.url)
        page.get_by_label("Name").fill("ida")
        page.get_by_label("Password").fill(PASSWORD)
        page.keyboard.press("Enter")
        follow(page, "Apps")
        press(page, "Install wiki")
        press(page, "Show plan")
        confirm(page, "service wiki_web", "Install")
        follow(page, "wiki")
        sees(page, "ida via")
        sees(page, "1/1 running")
        follow(page, "wiki_web")
        follow(page, "Logs")
        sees(page, "password of 16 letters")
    swarm.docker(1, "service", "rm", "wiki_web")


def test_a_hidden_tab_disconnects_and_catches_up(swarm: RealSwarm, page: Page) -> None:
    with console(swarm.daemons[1].url) as served:
        page.goto(served.url.partition("#")[0])
        sees(page, "To log in, open the link")
        with page.expect_websocket() as opened:
            page.evaluate("url => { location = url }", served.url)
        follow(page, "Networks")
        sees(page, "ingress")
        with opened.value.expect_event("close"):
            page.evaluate(SET_HIDDEN, True)
        swarm.docker(1, "network", "create", "--driver", "overlay", "meanwhile")
        page.evaluate(SET_HIDDEN, False)
        sees(page, "meanwhile")
    expect(page.get_by_role("status")).to_contain_text("This page is out of date.")


def test_a_page_says_why_usage_is_missing(swarm: RealSwarm, page: Page) -> None:
    page.route("**/api/usage", lambda route: route.fulfill(status=503, json={"message": "Busy."}))
    with console(swarm.daemons[1].url) as served:
        page.goto(served.url)
        expect(page.get_by_role("alert")).to_contain_text("Usage cannot be loaded. Busy.")
        page.unroute("**/api/usage")
        expect(page.get_by_role("alert")).to_have_count(0)


def test_a_page_reconnects_after_an_hour_asleep(swarm: RealSwarm, page: Page) -> None:
    page.clock.install()
    with console(swarm.daemons[1].url) as served:
        page.goto(served.url)
        follow(page, "Networks")
        sees(page, "ingress")
        page.clock.pause_at(page.evaluate("Date.now()") / 1000 + 3600)
        expect(page.get_by_role("status")).to_contain_text("This page is out of date.")
        swarm.docker(1, "network", "create", "--driver", "overlay", "overnight")
        page.clock.resume()
        sees(page, "overnight")
        expect(page.get_by_role("status")).to_be_empty()


def test_a_page_says_when_a_service_without_tasks_will_run(swarm: RealSwarm, page: Page) -> None:
    create = ("service", "create", "--detach", "--no-resolve-image")
    job = ("--mode=replicated-job", "--label=swarmd.schedule=0 3 29 2 *")
    labels = [f"--label=swarmd.{one}" for one in ("autoscale=connections=5", "min=0", "max=3")]
    swarm.docker(1, *create, "--name=leap", *job, "busybox", "true")
    swarm.docker(1, *create, "--name=idle", "--replicas=0", "--publish=80", *labels, "busybox")
    with console(swarm.daemons[1].url) as served:
        page.goto(served.url)
        follow(page, "leap")
        sees(page, "-02-29 03:00 UTC.")
        follow(page, "Services")
        sees(page, "autoscaled, 0 to 3")
        follow(page, "idle")
        sees(page, "Autoscaled to 0")
        expect(page.get_by_role("button", name="Scale")).to_have_count(0)
    swarm.docker(1, "service", "rm", "leap", "idle")


def test_all_pages_fit_each_screen_and_work_by_keyboard(swarm: RealSwarm, page: Page) -> None:
    name = "long" * 15
    flags = ("--detach", "--no-resolve-image", f"--name={name}", "--publish=80", "--replicas=0")
    swarm.docker(1, "service", "create", *flags, "registry.example.com/team/application:1.2.3")
    lists = (
        "Services",
        "Nodes",
        "Stacks",
        "Routes",
        "Volumes",
        "Networks",
        "Secrets",
        "Configs",
        "Tokens",
        "History",
        "Overview",
    )
    with console(swarm.daemons[1].url) as served:
        page.goto(served.url)
        expect(page.get_by_role("main")).to_be_focused()
        for title in (*lists, name):
            page.get_by_role("link", name=title, exact=True).first.press("Enter")
            expect(page.get_by_role("heading", level=1)).to_have_text(title)
            expect(page.get_by_role("main")).to_be_focused()
            expect(page.get_by_text("Loading…")).to_have_count(0)
            for width in (390, 660, 2560):
                page.set_viewport_size({"width": width, "height": 900})
                assert page.evaluate("document.documentElement.scrollWidth") <= width, title
            for role in ("button", "link", "searchbox", "checkbox", "img"):
                expect(page.get_by_role(role, name=re.compile("^$"))).to_have_count(0)
        for colour in ("rgb(15, 18, 23)", "rgb(245, 246, 248)"):
            page.get_by_label("Switch between dark and light").press("Enter")
            expect(page.locator("body")).to_have_css("background-color", colour)
    swarm.docker(1, "service", "rm", name)


def test_a_stack_from_its_file_to_a_lost_leader(swarm: RealSwarm, page: Page) -> None:
    leader = swarm.leader(1)
    follower = leader % 3 + 1
    with console(swarm.daemons[follower].url) as served:
        page.goto(served.url)
        sees(page, "There are no services yet.")
        deploy_and_scale(swarm, page)
        read_logs(page)
        use_a_shell(swarm, page, leader)
        update_and_roll_back(page)
        for name in ("Services", "Stacks", "shop", "Networks", "History"):
            follow(page, name)
            sees(page, "shop_web")

        follow(page, "Overview")
        follow(page, swarm.host(leader))
        press(page, "Drain")
        expect(page.get_by_role("dialog")).to_contain_text(f"moves from {swarm.host(leader)}")
        page.keyboard.press("Escape")

        follow(page, "Overview")
        swarm.lab.poweroff(swarm.host(leader))
        sees(page, f"{swarm.host(leader)} is down")
        expect(page.locator(".node.ready .block:not(.changing)")).to_have_count(3)
        expect(page.get_by_role("status")).to_be_empty()

        follow(page, "Stacks")
        follow(page, "shop")
        press(page, "Roll back to 1")
        confirm(page, "3 → 2", "Roll back")
        sees(page, "2/2 running")

        swarm.docker(follower, "stack", "rm", "shop")
        sees(page, "This stack was removed.")
        follow(page, "Stacks")
        follow(page, "shop")
        sees(page, "Roll back to 1")

        swarm.lab.poweroff(swarm.host(follower % 3 + 1))
        expect(page.get_by_role("status")).to_contain_text("This page is out of date.")


def deploy_and_scale(swarm: RealSwarm, page: Page) -> None:
    press(page, "Deploy")
    page.evaluate(DROP, STACK)
    press(page, "Show plan")
    confirm(page, "shop_web.2 starts on", "Deploy")
    sees(page, "2 tasks running")
    follow(page, "shop_web")
    press(page, "Scale")
    page.get_by_label("Replicas").fill("3")
    press(page, "Show plan")
    confirm(page, "shop_web.3 starts on", "Scale")
    sees(page, "3/3 running")
    assert len(swarm.containers("shop_web")) == 3


def read_logs(page: Page) -> None:
    follow(page, "Logs")
    lines = page.get_by_role("log").get_by_text(f"{MARKUP} one")
    expect(lines).to_have_count(3)
    page.get_by_label("Search the logs").fill("web.2")
    expect(lines).to_have_count(1)


def use_a_shell(swarm: RealSwarm, page: Page, host: int) -> None:
    follow(page, "Terminal")
    page.get_by_role("row").filter(has_text=swarm.host(host)).get_by_role("button").click()
    sees(page, "/ #")
    page.keyboard.type("hostname; sleep 4242\n")
    sees(page, f"on-{swarm.host(host)}")
    (container,) = swarm.containers("shop_web", [host])

    def is_sleeping() -> bool:
        return "sleep 4242" in swarm.docker(host, "exec", container, "ps")

    swarm.eventually("the command runs", is_sleeping)
    press(page, "Close")
    swarm.eventually("the command has ended with its terminal", lambda: not is_sleeping())
    follow(page, "Changes")
    expect(page.get_by_role("row").filter(has_text="terminal opened")).to_contain_text("root")


def update_and_roll_back(page: Page) -> None:
    follow(page, "Tasks")
    press(page, "Update")
    page.get_by_text("Edit the whole spec").click()
    spec = json.loads(page.get_by_label("Spec").input_value())
    spec["TaskTemplate"]["ContainerSpec"]["Env"] = ["WORD=two"]
    page.get_by_label("Spec").fill(json.dumps(spec))
    press(page, "Show plan")
    confirm(page, "environment.WORD", "Update")
    sees(page, "update completed")
    press(page, "Roll back to the previous settings")
    confirm(page, "environment.WORD", "Roll back")
    sees(page, "rollback completed")
    sees(page, "3 of 3 up to date")
    follow(page, "Spec")
    sees(page, '"WORD=one"')
