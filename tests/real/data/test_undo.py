"""A release of the shop drops a table, and one command undoes it: by each way of saving its data."""

import contextlib
import http.client
import socket
import ssl
from datetime import datetime
from pathlib import Path

import pytest
import yaml

from swarmd.model.storage.volumes import MIRROR, PROTECTED
from tests.real.pools import await_copies, cleaning_pools, run_on
from tests.real.s3 import s3
from tests.real.shop import Shop, opened
from tests.real.shop_failover import run
from tests.real.shop_load import SITE, ask, outside
from tests.real.swarm import RealSwarm

pytestmark = [pytest.mark.real, pytest.mark.timeout(1200)]


def deploy(shop: Shop, labels: dict[str, str]) -> None:
    stack = yaml.safe_load((file := shop.files / "stack.yml").read_text())
    stack["services"]["db"]["deploy"]["labels"] = {PROTECTED: "yes", **labels}
    stack["services"]["web"]["deploy"]["replicas"] = 1
    file.write_text(yaml.safe_dump(stack))
    deployed = shop.deploy("1")
    assert deployed.returncode == 0, deployed.stdout


def order(shop: Shop) -> tuple[int, dict]:
    with outside(shop.swarm) as thread:
        return thread.submit(ask, shop.swarm.ip(1), "POST", "tea").result()


def drop_and_undo(shop: Shop, source: str) -> None:
    """Prints how many seconds the release has waited for its data to be saved."""
    shop.swarm.eventually("the shop takes an order", lambda: "id" in order(shop)[1])
    orders = shop.orders()
    get = shop.swarm.daemons[1].get
    released = shop.deploy("2")
    assert order(shop)[0] >= 500, released.stdout
    *_, revision = (r for r in get("/swarmd/stacks/shop/revisions") if r["Action"] == "deploy")
    operations = get("/swarmd/operations")["Operations"]
    (save,) = (op for op in operations if (op["Action"], op["Slot"]) == (source, "shop_db.1"))
    printed = run(shop, "stack", "rollback", "--with-data", "--yes", "shop")
    print(released.stdout, printed)  # noqa: T201 - for a failure
    assert f"since its {source} of" in printed
    assert "in shop_data-1-before-" in printed
    assert shop.orders() == orders
    assert order(shop)[1]["version"] == "1"
    began, ended = map(datetime.fromisoformat, (revision["CreatedAt"], save["Since"]))
    print(f"the {source} took {(ended - began).total_seconds():.2f} s")  # noqa: T201


def check_away_page(shop: Shop) -> None:
    trust = ssl.create_default_context(cadata=shop.load.street.authority())

    def visit() -> tuple[int, str, str, bool]:
        with contextlib.closing(http.client.HTTPConnection(SITE)) as connection:
            plain = socket.create_connection((shop.swarm.ip(1), 443), 20)
            connection.sock = trust.wrap_socket(plain, server_hostname=SITE)
            connection.request("GET", "/")
            page = connection.getresponse()
            is_decent = b"<h1>Back soon</h1>" in page.read()
            return page.status, page.headers["Content-Type"], page.headers["Retry-After"], is_decent

    run(shop, "-p", "shop", "stop", "web")
    with outside(shop.swarm) as thread:
        assert thread.submit(visit).result() == (503, "text/html", "15", True)
    run(shop, "-p", "shop", "start", "web")


def test_one_command_undoes_a_dropped_table(hosts: RealSwarm, tmp_path: Path) -> None:
    hosts.reset()
    hosts.form(managers=1)
    with cleaning_pools(hosts), opened(hosts, tmp_path) as shop, s3(hosts, tmp_path) as store:
        shop.environment["DUMP_SCHEDULE"] = "@yearly"
        for number in hosts.numbers:
            run_on(hosts, number, "swarmd volume pool create --size 1500M")
        shop.push("1")
        shop.push("2", "drop")
        deploy(shop, {MIRROR: "10s"})
        drop_and_undo(shop, "snapshot")
        await_copies(hosts, 1)
        check_away_page(shop)
        deploy(shop, {})
        drop_and_undo(shop, "snapshot")  # without a mirror, that is a copy
        run(shop, "secret", "create", "store", str(store.secret_file))
        run(shop, "swarm", "update", "--backup-to", store.location, "--backup-secret=store")
        drop_and_undo(shop, "backup")
