"""A week's chores on a project, in Chromium.  The days build on each other, so they are one test.

Each page has to fit a phone too.  At the end, what the `docker` command has deployed is protected.
"""

import re
from dataclasses import dataclass
from functools import partial
from pathlib import Path

import pytest
from playwright.sync_api import Browser, Page, expect

from tests.browser import checked_page, confirm, console, follow, press, sees
from tests.real.pools import cleaning_pools, run_on
from tests.real.registry import ADDRESS, PASSWORD, USER, registry
from tests.real.s3 import KEYS, serve_bucket
from tests.real.swarm import LONGEST_S, SLEEP, RealSwarm

pytestmark = [pytest.mark.real, pytest.mark.timeout(1800)]

IMAGE = f"{ADDRESS}/blog:2.4"
COMPOSE = """services:
  web:
    image: IMAGE
    command: /serve.sh
    init: true
    restart: always
    depends_on: [db]
    ports: ["8080:80"]
    environment:
      TITLE: ${TITLE}
    secrets: [key]
    volumes: ["./serve.sh:/serve.sh:ro"]
  db:
    image: IMAGE
    command: sh -c 'echo ready for queries; exec sleep 1000000'
    init: true
    restart: always
    volumes: ["data:/data"]
volumes:
  data:
secrets:
  key: {environment: KEY}
""".replace("IMAGE", IMAGE)
SERVE = """#!/bin/sh
echo "serving ${TITLE:?the title is empty}"
echo "$TITLE $(cat /run/secrets/key) $BUILD" > /var/www/index.html
exec httpd -f -p 80 -h /var/www
"""
#: By its program, swarmd takes `db` for a database, whose files are in an anonymous volume.
STACK = """services:
  db:
    image: busybox
    command: /usr/local/bin/redis-server
    volumes: [/data]
    configs: [{source: server, target: /usr/local/bin/redis-server, mode: 0555}]
configs:
  server: {file: server.sh}
"""
SERVER = "#!/bin/sh\ntrap 'exit 0' TERM\nsleep 1000000 &\nwait\n"
OVERFLOWS = (
    "[...document.querySelectorAll('html, dialog')].some(e => e.scrollWidth > e.clientWidth)"
)
PHONE = {"width": 390, "height": 844}
DESK = {"width": 1280, "height": 800}


@dataclass
class Week:
    swarm: RealSwarm
    page: Page
    folder: Path
    #: of a bucket without backups
    location: str

    def look(self, name: str) -> None:
        """The chores go on at a phone's width."""
        for size in (DESK, PHONE):
            self.page.set_viewport_size(size)
            assert not self.page.evaluate(OVERFLOWS), (name, size)

    def agree(self, planned: str, verb: str) -> None:
        expect(self.page.get_by_role("dialog")).to_contain_text("This is the plan")
        self.look(f"plan-{verb.lower().replace(' ', '-')}")
        confirm(self.page, planned, verb)

    def type(self, command: str, status: int = 0) -> str:
        return run_on(self.swarm, 1, f"cd {self.folder}/blog && {command}", status)

    def push(self, build: str) -> None:
        docker = partial(self.swarm.docker, 1)
        docker("login", "-u", USER, "-p", PASSWORD, ADDRESS)
        container = docker("create", "busybox").strip()
        docker("commit", "-c", f"ENV BUILD={build}", container, IMAGE)
        docker("rm", container)
        docker("push", "-q", IMAGE)

    def await_post(self) -> None:
        listing = "swarmd exec -T db ls /data || true"
        self.swarm.eventually("the post is back", lambda: "post" in self.type(listing), 180)

    def await_page(self, text: str) -> None:
        curl = f"curl -sm 5 --noproxy '*' {self.swarm.ip(1)}:8080 || true"
        self.swarm.eventually(f"the site says {text}", lambda: text in self.type(curl))

    def await_state(self, text: str) -> None:
        expect(self.page.locator(".heading").get_by_text(text, exact=True)).to_be_visible()

    def set_title(self, title: str) -> None:
        follow(self.page, "Files")
        self.page.get_by_text("Show the variables").click()
        variables = self.page.get_by_label("Variables")
        expect(variables).to_have_value(re.compile(r"^TITLE=\w+\n$"))
        variables.fill(f"TITLE={title}")
        self.look("files")
        press(self.page, "Show plan")
        self.agree("TITLE", "Deploy")


def look_around(week: Week) -> None:
    page = week.page
    address = f"{week.swarm.ip(1)}:8080"
    card = page.get_by_role("region", name="blog", exact=True)
    expect(card).to_have_text(re.compile("healthy.*blog:2.4.*no backup"))
    expect(card.get_by_role("link", name=address)).to_have_attribute("href", f"http://{address}")
    backups = page.get_by_role("region", name="Last backups")
    expect(backups).to_contain_text("blog_dbno backup")
    expect(backups.locator(".good")).to_have_count(0)
    week.look("overview")
    follow(page, "blog")
    sees(page, "1: deploy")
    week.look("status")
    follow(page, "Logs")
    sees(page, "webserving Monday")
    sees(page, "dbready for queries")
    week.look("logs")


def change_a_variable(week: Week) -> None:
    week.set_title("Tuesday")
    week.await_page("Tuesday opensesame")
    expect(
        week.page.get_by_role("row").filter(has_text="2: deploy").locator(".good")
    ).to_be_visible()
    assert "console's edits of TITLE" in week.type("swarmd up", 1)


def make_a_mistake(week: Week) -> None:
    week.set_title("")
    sees(week.page, "is taken back")
    expect(week.page.get_by_label("Last log lines").first).to_contain_text("the title is empty")
    week.await_page("Tuesday opensesame")
    week.look("problem")
    expect(week.page.get_by_role("region", name="Problems")).not_to_contain_text("Next:")
    follow(week.page, "Files")
    press(week.page, "Take it up again")
    expect(week.page.get_by_role("dialog").get_by_label("compose.yaml")).to_have_value(COMPOSE)
    week.look("failed-edit")
    press(week.page, "Edit these files")
    expect(week.page.get_by_role("dialog")).to_have_count(0)
    expect(week.page.get_by_label("Variables")).to_have_value("TITLE=\n")
    week.page.once("dialog", lambda question: question.accept())
    press(week.page, "Discard")


def edit_the_file(week: Week) -> None:
    page = week.page
    follow(page, "Files")
    page.get_by_label("compose.yaml").fill(COMPOSE.replace("ports:", "prots:"))
    press(page, "Show plan")
    expect(page.get_by_role("dialog")).to_contain_text("compose.yaml:8")
    week.look("typo")
    press(page, "Cancel")
    page.get_by_label("compose.yaml").fill(COMPOSE.replace("${TITLE}", "after ${TITLE}"))
    follow(page, "Logs")
    follow(page, "Files")
    press(page, "Show plan")
    week.agree("environment.TITLE", "Deploy")
    week.await_page("after Tuesday opensesame")
    week.await_state("healthy")
    expect(page.get_by_role("row").filter(has_text="5: deploy").locator(".good")).to_be_visible()


def stop_and_start(week: Week) -> None:
    press(week.page, "Stop")
    week.agree("blog_db.1 stops", "Stop")
    week.await_state("stopped")
    press(week.page, "Start")
    week.agree("blog_db.1 starts", "Start")
    week.await_state("healthy")


def set_repository(week: Week) -> None:
    page = week.page
    sees(page, "The swarm has no place for backups yet.")
    press(page, "Protect")
    page.get_by_label("Location").fill(week.location)
    page.get_by_label("Access key").fill(KEYS.key_id)
    page.get_by_label("Secret key").fill("a mistyped key")
    week.look("repository")
    press(page, "Show plan")
    dialog = page.get_by_role("dialog")
    expect(dialog).to_contain_text("cannot be used for backups")
    page.get_by_label("Secret key").fill(KEYS.secret)
    press(page, "Show plan")
    expect(dialog).to_contain_text("This is the plan")
    expect(dialog.get_by_role("button", name="Protect")).to_be_disabled()
    week.look("plan-protect")
    with page.expect_download() as download:
        press(page, "Download the file")
    download.value.save_as(week.folder / "rebuild.env")
    assert "swarmd-backups" not in week.type("swarmd secret ls")
    page.get_by_label("I have the file in a safe place").check()
    press(page, "Protect")


def protect_and_restore(week: Week) -> None:
    page = week.page
    week.type("swarmd exec -T db touch /data/post")
    follow(page, "Data")
    sees(page, "it has no backup")
    week.look("data")
    for number in week.swarm.numbers:  # the default size is too much for three hosts on one disk
        run_on(week.swarm, number, "swarmd volume pool create --size 1G")
    set_repository(week)
    expect(page.get_by_role("main")).to_contain_text("another host starts db", timeout=600_000)
    week.await_state("protected")
    week.await_state("healthy")
    week.look("protected")
    keys = week.folder / "rebuild.env"
    restic = f"restic --no-cache -r {week.location}/swarm snapshots"
    assert "swarm" in week.type(f"set -a && . {keys} && {restic}")
    follow(page, "swarmd")
    sees(page, "Dataprotected")
    week.look("overview-protected")
    follow(page, "protected")
    week.type("swarmd exec -T db rm /data/post")
    press(page, "Restore")
    expect(page.get_by_role("dialog")).to_contain_text("ago")
    press(page, "Show plan")
    week.agree("This replaces the data", "Restore")
    week.await_post()


def pull_and_undo(week: Week) -> None:
    week.push("second")
    follow(week.page, "Status")
    press(week.page, "Pull and deploy")
    week.agree("image", "Pull and deploy")
    week.await_page("second")
    pulled = week.page.get_by_role("row").filter(has_text="pulled in the console")
    expect(pulled.locator(".good")).to_be_visible()
    week.type("swarmd exec -T db rm /data/post")
    press(week.page, "Roll back with data")
    week.agree("will lack all that was written", "Roll back")
    week.await_post()
    week.await_page("first")


def remove(week: Week) -> None:
    press(week.page, "Remove")
    week.agree("blog_key", "Remove")
    week.await_state("removed")
    week.look("removed")
    assert "blog_data" in week.type("swarmd volume ls")


def run_in(hosts: RealSwarm, service: str, *argv: str) -> str:
    (task,) = hosts.settled(service, 1)
    return hosts.engine_docker(task.place, "exec", task.container_id, *argv)


def protect_an_anonymous_volume(hosts: RealSwarm, folder: Path) -> None:
    (folder / "stack.yml").write_text(STACK)
    (folder / "server.sh").write_text(SERVER)
    deploy = ("stack", "deploy", "--resolve-image=never", "-c", str(folder / "stack.yml"), "shop")
    hosts.docker(1, *deploy)
    run_in(hosts, "shop_db", "touch", "/data/row")
    assert "another host starts db" in run_on(hosts, 1, "swarmd protect --yes shop")
    running = hosts.settled("shop_db", 1)
    hosts.docker(1, *deploy)
    assert "another host starts db" in run_on(hosts, 1, "swarmd protect shop")
    assert hosts.settled("shop_db", 1) == running
    assert "row" in run_in(hosts, "shop_db", "ls", "/data")


def protect_a_single_service(hosts: RealSwarm, browser: Browser) -> None:
    create = ("service", "create", "--no-resolve-image", "--name=files", "--mount=src=up,dst=/data")
    hosts.docker(1, *create, *SLEEP)
    run_in(hosts, "files", "touch", "/data/row")
    with console(hosts.daemons[1].url) as served, checked_page(browser, 2 * LONGEST_S) as page:
        page.goto(served.url)
        follow(page, "Services")
        follow(page, "files")
        press(page, "Protect")
        press(page, "Show plan")
        expect(page.get_by_role("dialog")).to_contain_text("Make files a stack of its own")
        press(page, "Protect")
        main = page.get_by_role("main")
        expect(main).to_contain_text("another host starts files", timeout=300_000)
        main.get_by_role("link", name="files", exact=True).click()
        follow(page, "Data")
        press(page, "Try the copies")
        expect(page.get_by_role("dialog")).to_contain_text("on a clone of each copy")
        press(page, "Try the copies")
        expect(main).to_contain_text("The backup of files works", timeout=300_000)
    assert "row" in run_in(hosts, "files", "ls", "/data")


def test_a_week_needs_no_shell(hosts: RealSwarm, browser: Browser, tmp_path: Path) -> None:
    hosts.reset()
    hosts.form(managers=3)
    (project := tmp_path / "blog").mkdir()
    (project / "compose.yaml").write_text(COMPOSE)
    (project / ".env").write_text("TITLE=Monday\nKEY=opensesame\n")
    (project / "serve.sh").write_text(SERVE)
    (project / "serve.sh").chmod(0o755)
    with (
        cleaning_pools(hosts),
        registry(hosts, tmp_path),
        serve_bucket(hosts, tmp_path, KEYS) as location,
    ):
        with console(hosts.daemons[2].url) as served, checked_page(browser, 2 * LONGEST_S) as page:
            week = Week(hosts, page, tmp_path, location)
            page.goto(served.url)
            week.push("first")
            week.type(
                f"echo {PASSWORD} | swarmd registry login -u {USER} --password-stdin {ADDRESS}"
            )
            week.type("swarmd up")
            for chore in (
                look_around,
                change_a_variable,
                make_a_mistake,
                edit_the_file,
                stop_and_start,
                protect_and_restore,
                pull_and_undo,
                remove,
            ):
                chore(week)
        protect_an_anonymous_volume(hosts, tmp_path)
        protect_a_single_service(hosts, browser)
