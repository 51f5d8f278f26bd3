"""The shop's database is dumped to S3, and comes back after all hosts are destroyed.

The tests are the steps of one story, in this order.
"""

import http.client
import json
import os
import shutil
import socket
import ssl
import subprocess
import sys
from collections.abc import Iterator
from concurrent.futures import wait
from contextlib import ExitStack, closing
from pathlib import Path

import pytest

from tests.real.s3 import Store, s3
from tests.real.shop import ROOT, Shop, opened
from tests.real.shop_load import SITE, ask, outside
from tests.real.shop_processes import find_processes, freeze
from tests.real.swarm import RealSwarm
from tests.unit.agent.helpers.folder_store import write
from tools.lab.waits import stretch

pytestmark = [pytest.mark.real, pytest.mark.timeout(900)]

#: As in docs/reference/backups.md.
DUMP = "pg_dump -U shop --clean --if-exists shop"
LOAD = (
    "sh -c 'until pg_isready -qh 127.0.0.1; do sleep 1; done; psql -U shop -v ON_ERROR_STOP=1 shop'"
)


@pytest.fixture(scope="module")
def shop(hosts: RealSwarm, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Shop]:
    hosts.reset()
    hosts.form(managers=3)
    with opened(hosts, tmp_path_factory.mktemp("shop")) as made:
        made.environment["DUMP_SCHEDULE"] = "@yearly"
        made.push("1")
        deployed = made.deploy("1")
        assert deployed.returncode == 0, deployed.stdout
        yield made


@pytest.fixture(scope="module")
def store(hosts: RealSwarm, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Store]:
    with s3(hosts, tmp_path_factory.mktemp("s3")) as made:
        yield made


def said(shop: Shop, *argv: str) -> str:
    done = shop.swarmd(*argv)
    assert done.returncode == 0, done.stdout + shop.swarm.logs()
    return done.stdout


def place(shop: Shop) -> int:
    (database,) = shop.swarm.settled("shop_db", 1)
    return database.place


def confirmed(shop: Shop) -> set[tuple[int | None, str]]:
    return {one.row for one in shop.load.seen() if one.order is not None}


def deploy_site(swarm: RealSwarm, folder: Path, release: str) -> None:
    """A built service, without a backup, with an upload and a folder that becomes a volume."""
    web = {
        "build": ".",
        "command": "sleep 1000",
        "stop_signal": "SIGKILL",
        "volumes": ["./conf:/conf:ro", "./www:/www"],
    }
    files = {
        "compose.yaml": json.dumps({"name": "site", "services": {"web": web}}),
        "Dockerfile": "FROM busybox\nCOPY built /built\n",
        "www/large": "x" * (3 << 20),
    }
    write(folder, files | dict.fromkeys(("built", "conf/uploaded", "www/sent"), f"{release}\n"))
    variables = os.environ | {
        "PATH": f"{Path(swarm.docker_command(1)[0]).parent}:{os.environ['PATH']}",
        "DOCKER_HOST": f"unix://{swarm.lab.socket_path(swarm.host(1))}",
    }
    argv = [sys.executable, "-m", "swarmd", "--host", swarm.daemons[1].url, "up", "--pull=never"]
    done = subprocess.run(
        argv, cwd=folder, env=variables, capture_output=True, text=True, check=False
    )
    assert done.returncode == 0, done.stdout + done.stderr


def read_site(swarm: RealSwarm) -> list[str]:
    (task,) = swarm.settled("site_web", 1)
    script = "cat /built /conf/uploaded /www/sent; wc -c </www/large"
    return swarm.engine_docker(task.place, "exec", task.container_id, "sh", "-ec", script).split()


def remove_built_images(swarm: RealSwarm) -> None:
    for number in swarm.numbers:
        names = swarm.engine_docker(number, "images", "--format={{.Repository}}:{{.Tag}}").split()
        if built := [name for name in names if "/site/" in name]:
            swarm.engine_docker(number, "rmi", "--force", *built)


def test_an_order_waits_for_a_database_that_stalls(shop: Shop) -> None:
    """As on a host that is busy with updates: the kernel accepts, and the server answers late."""
    with outside(shop.swarm) as customer:
        with ExitStack() as repairs:
            for process in find_processes(shop, place(shop), "postgres"):
                freeze(process, repairs)
            order = customer.submit(ask, shop.swarm.ip(1), "POST", "late")
            assert not wait([order], timeout=4).done, order.result()
        status, answer = order.result()
    assert status == 201, answer
    assert (answer["id"], "late") in shop.orders()


def test_visitors_of_the_stopped_shop_are_asked_to_come_back(shop: Shop) -> None:
    trust = ssl.create_default_context(cadata=shop.load.street.authority())

    def visit() -> tuple[int, str, str, bool]:
        with closing(http.client.HTTPConnection(SITE)) as connection:
            plain = socket.create_connection((shop.swarm.ip(1), 443), 20)
            connection.sock = trust.wrap_socket(plain, server_hostname=SITE)
            connection.request("GET", "/")
            page = connection.getresponse()
            is_decent = b"<h1>Back soon</h1>" in page.read()
            return page.status, page.headers["Content-Type"], page.headers["Retry-After"], is_decent

    said(shop, "-p", "shop", "stop", "web")
    with outside(shop.swarm) as thread:
        shop.swarm.eventually(
            "the proxy has its own page",
            lambda: thread.submit(visit).result() == (503, "text/html", "15", True),
        )
    said(shop, "-p", "shop", "start", "web")


def test_a_scheduled_dump_is_saved_tried_and_followed_by_the_state(
    shop: Shop, store: Store
) -> None:
    said(shop, "secret", "create", "store", str(store.secret_file))
    said(shop, "swarm", "update", "--backup-to", store.location, "--backup-secret", "store")
    commands = ("--backup-command", DUMP, "--restore-command", LOAD)
    database = shop.swarm.containers("shop_db")
    said(shop, "service", "update", "-d", "--backup", "* * * * *", *commands, "shop_db")
    wanted = {"shop_db.1 backup done", "shop_db.1 trial done", "(swarm) backup done"}
    form = ("volume", "ps", "--format", "{{.Slot}} {{.Action}} {{.Status}}")
    with shop.load.running():
        shop.swarm.eventually(
            "all are done", lambda: wanted <= set(said(shop, *form).splitlines()), 180
        )
    said(shop, "service", "update", "-d", "--backup", "@yearly", "shop_db")
    assert shop.swarm.containers("shop_db") == database
    assert "trial restore of shop_db.1 done" in said(shop, "history", "shop_db")


def test_one_command_rebuilds_the_shop_on_empty_hosts(
    shop: Shop, store: Store, tmp_path: Path
) -> None:
    swarm = shop.swarm

    def statuses() -> set[str]:
        return set(said(shop, "volume", "ps", "--format", "{{.Status}}").splitlines())

    def has_saved_site() -> bool:
        if statuses() != {"done"}:  # one state may be under way since the deployment
            return False
        states = swarm.get(1, "/swarmd/backups")
        return states[-1]["Time"] > swarm.get(1, "/swarmd/backups?of=shop_db")[-1]["Time"]

    def run_in_database(script: str) -> str:
        (task,) = swarm.settled("shop_db", 1)
        return swarm.engine_docker(task.place, "exec", "-u0", task.container_id, "sh", "-c", script)

    for release in "12":
        deploy_site(swarm, tmp_path, release)
    shutil.rmtree(tmp_path)
    swarm.eventually("nothing is under way", lambda: statuses() == {"done"})
    mount = "--mount-add=type=volume,source=shop_invoices,target=/invoices"
    said(shop, "service", "update", mount, "--dump-covers=/var/lib/postgresql/data", "shop_db")
    run_in_database("echo paid >/invoices/1")
    with shop.load.running():
        shop.load.next()
        before = confirmed(shop)
        said(shop, "volume", "backup", "shop_db")
        shop.load.next()
    swarm.eventually("the state is saved", has_saved_site, 180)

    swarm.reset()
    remove_built_images(swarm)
    swarm.start()
    source = ("--from", store.location, "--secret-file", str(store.secret_file))
    restore = ("restore", *source, "--nodes=3", "--advertise-addr", swarm.ip(1))
    argv = [
        "env",
        "-C",
        str(ROOT),
        sys.executable,
        "-m",
        "swarmd",
        "-H",
        swarm.daemons[1].url,
        *restore,
    ]
    log = shop.files / "restore.log"
    with log.open("w") as output:
        restoring = swarm.lab.popen(swarm.host(1), argv, output=output.fileno())
        try:
            swarm.eventually("it says how to join", lambda: "swarm join" in log.read_text())
            for number in (2, 3):
                swarm.join(number, swarm.token("worker"))
            assert restoring.wait(stretch(240)) == 1, log.read_text() + swarm.logs()
        except (AssertionError, subprocess.TimeoutExpired) as error:
            restoring.terminate()
            restoring.wait()
            raise AssertionError(log.read_text()) from error
    assert "shop_db.1 has the data of the backup now" in log.read_text()
    assert before
    assert before <= shop.orders()
    assert run_in_database("cat /invoices/1") == "paid\n"
    # Only the site's writes have no backup.  It starts once its old node is given up.
    problems = [line for line in log.read_text().splitlines() if "keeps waiting" in line]
    assert [line.partition(" keeps")[0].split()[-1] for line in problems] == ["site_web.1"]
    assert "the backups lack" not in log.read_text()


def test_the_site_returns_and_rolls_back_without_its_sources(shop: Shop) -> None:
    swarm = shop.swarm
    size = str(3 << 20)
    lost = [node["ID"] for node in swarm.get(1, "/nodes") if node["Status"]["State"] == "down"]
    said(shop, "node", "rm", "--force", *lost)
    assert read_site(swarm) == ["2", "2", "2", size]
    said(shop, "stack", "rollback", "--detach=false", "site")
    assert read_site(swarm) == ["1", "1", "1", size]
    swarm.empty()
    remove_built_images(swarm)
