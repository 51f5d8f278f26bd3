"""A stack and a service of the `docker` command are protected, deployed again, and lose their host."""

from pathlib import Path

import pytest
from playwright.sync_api import Browser, expect

from tests.browser import checked_page, console, follow, press
from tests.real.pools import await_copies, cleaning_pools, run_on
from tests.real.s3 import s3
from tests.real.swarm import LONGEST_S, SLEEP, RealSwarm

pytestmark = [pytest.mark.real, pytest.mark.timeout(1200)]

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


def run_in(hosts: RealSwarm, service: str, *argv: str, by: int = 1) -> str:
    (task,) = hosts.settled(service, 1, by=by)
    return hosts.engine_docker(task.place, "exec", task.container_id, *argv)


def protect_in_the_console(hosts: RealSwarm, browser: Browser) -> None:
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


def test_the_data_outlives_deployments_and_its_host(
    hosts: RealSwarm, browser: Browser, tmp_path: Path
) -> None:
    hosts.reset()
    hosts.form(managers=3)
    (tmp_path / "stack.yml").write_text(STACK)
    (tmp_path / "server.sh").write_text(SERVER)
    deploy = ("stack", "deploy", "--resolve-image=never", "-c", str(tmp_path / "stack.yml"), "shop")
    create = ("service", "create", "--no-resolve-image", "--name=files", "--mount=src=up,dst=/data")
    with cleaning_pools(hosts), s3(hosts, tmp_path) as store:
        for number in hosts.numbers:  # the default size is too much for three hosts on one disk
            run_on(hosts, number, "swarmd volume pool create --size 1G")
        run_on(hosts, 1, f"swarmd secret create store {store.secret_file}")
        run_on(hosts, 1, f"swarmd swarm update --backup-to {store.location} --backup-secret store")
        hosts.docker(1, *deploy)
        hosts.docker(1, *create, *SLEEP)
        for service in ("shop_db", "files"):
            run_in(hosts, service, "touch", "/data/row")

        assert "another host starts db" in run_on(hosts, 1, "swarmd protect --yes shop")
        running = hosts.settled("shop_db", 1)
        hosts.docker(1, *deploy)
        assert "another host starts db" in run_on(hosts, 1, "swarmd protect shop")
        assert hosts.settled("shop_db", 1) == running
        protect_in_the_console(hosts, browser)
        assert "row" in run_in(hosts, "files", "ls", "/data")

        hosts.docker(1, "stack", "rm", "--detach=false", "shop")
        hosts.eventually(
            "its network is gone", lambda: "shop" not in hosts.docker(1, "network", "ls")
        )
        hosts.docker(1, *deploy)
        run_in(hosts, "shop_db", "touch", "/data/later")
        assert "another host starts db" in run_on(hosts, 1, "swarmd protect shop")
        await_copies(hosts, 1)
        (task,) = hosts.settled("shop_db", 1)
        survivor = task.place % 3 + 1
        hosts.lab.poweroff(hosts.host(task.place))
        hosts.eventually(
            "another host runs the database",
            lambda: any(t.place != task.place for t in hosts.running("shop_db", by=survivor)),
            180,
        )
        assert run_in(hosts, "shop_db", "ls", "/data", by=survivor).split() == ["later", "row"]
