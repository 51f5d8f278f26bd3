"""The shop on compose-examples/patroni loses no confirmed order, and nobody types a command."""

import contextlib
import itertools
import secrets
import shutil
from collections.abc import Callable, Iterator

import pytest
import yaml

from tests.real.shop import ROOT, Shop, opened
from tests.real.swarm import DockerError, RealSwarm
from tools.images.patroni import patroni

pytestmark = [pytest.mark.real, pytest.mark.timeout(1200)]

EXAMPLE = ROOT / "compose-examples" / "patroni"
#: The longest time without a confirmed order.
OUTAGE_S = 60
Record = Callable[[str, object], None]


@pytest.fixture(scope="module")
def shop(hosts: RealSwarm, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Shop]:
    hosts.reset()
    hosts.form(managers=3)
    folder = tmp_path_factory.mktemp("shop")
    with opened(hosts, folder) as made:
        files = shutil.copytree(EXAMPLE, folder / "patroni")
        shutil.copy(made.files / "db_password", files)
        for name in ("admin", "replication"):
            (files / f"{name}_password").write_text(secrets.token_hex(16) + "\n")
        made.push_image(patroni(), "patroni:debian")
        made.environment |= {"PATRONI_IMAGE": f"{made.registry}/patroni:debian", "APP_USER": "shop"}
        how = ("--detach=false", "--with-registry-auth", "-c", str(files / "stack.yml"))
        run(made, "stack", "deploy", *how, "shop_pg")
        use_the_example(made)
        made.push("1")
        deployed = made.deploy("1")
        assert deployed.returncode == 0, deployed.stdout
        with made.load.running():
            await_health(made)
            yield made
        # Members that all stop at once can take a minute.
        run(made, "service", "rm", "shop_pg_patroni")
        hosts.eventually("Patroni has stopped", lambda: not kill_members(hosts))


def kill_members(swarm: RealSwarm) -> bool:
    """Return whether there was one."""
    members = [
        (n, found) for n in swarm.numbers for found in swarm.containers("shop_pg_patroni", [n])
    ]
    for number, container in members:
        with contextlib.suppress(DockerError):  # it has just stopped
            swarm.engine_docker(number, "kill", container)
    return bool(members)


def use_the_example(shop: Shop) -> None:
    """The shop gives up its own `db`, and finds that name in the example's network."""
    file = shop.files / "stack.yml"
    stack = yaml.safe_load(file.read_text())
    del stack["services"]["db"], stack["services"]["dump"], stack["volumes"]
    for service in stack["services"].values():
        del service["depends_on"]["db"]
    stack["networks"] = {"default": {"name": "database", "external": True}}
    file.write_text(yaml.safe_dump(stack))


def run(shop: Shop, *argv: str) -> str:
    done = shop.swarmd(*argv)
    assert done.returncode == 0, done.stdout + shop.swarm.logs()
    return done.stdout


def run_sql(swarm: RealSwarm, place: int, statement: str) -> str:
    """What the member on that host answers.  Raises DockerError if none runs there."""
    container = next(iter(swarm.containers("shop_pg_patroni", [place])), "missing")
    return swarm.engine_docker(place, "exec", container, "psql", "-Atc", statement).strip()


def find_primary(swarm: RealSwarm) -> int:
    """The primary's host, once `await_health` has returned."""
    query = "SELECT pg_is_in_recovery()"
    (primary,) = (number for number in swarm.numbers if run_sql(swarm, number, query) == "f")
    return primary


def await_orders(shop: Shop) -> None:
    shop.swarm.eventually(
        "no order fails", lambda: all(seen.order for seen in shop.load.next()), 120
    )


def await_health(shop: Shop) -> None:
    """All members are ready, so either replica could succeed the primary."""

    def is_healthy() -> bool:
        members = [shop.swarm.running(f"shop_pg_{name}") for name in ("etcd", "patroni")]
        if [len(tasks) for tasks in members] != [3, 3]:
            return False
        query = "SELECT count(*) FROM pg_stat_replication WHERE sync_state = 'quorum'"
        replicas = sorted(run_sql(shop.swarm, number, query) for number in shop.swarm.numbers)
        return replicas == ["0", "0", "2"] and "Nothing is wrong" in shop.swarmd("status").stdout

    shop.swarm.eventually("nothing is wrong", is_healthy, 240)
    await_orders(shop)


@contextlib.contextmanager
def checked_ledger(shop: Shop, record_property: Record) -> Iterator[None]:
    """After the block all is well again, no order is lost, and the outage was short."""
    since = shop.load.mark()
    await_orders(shop)
    yield
    await_health(shop)
    assert shop.lost() == []
    times = sorted(seen.ended for seen in shop.load.seen(since) if seen.order)
    outage_s = max(later - earlier for earlier, later in itertools.pairwise(times))
    record_property("outage_s", round(outage_s, 1))
    assert outage_s < OUTAGE_S


def erase_volumes(swarm: RealSwarm, number: int) -> None:
    volumes = swarm.lab.host_folder(swarm.host(number)) / "docker" / "volumes"
    database, etcd = sorted(volumes.glob("shop_pg_*/_data"))
    shutil.rmtree(database / "postgres")
    shutil.rmtree(etcd / "etcd")


def test_the_primarys_host_dies_and_returns_without_its_data(
    shop: Shop, record_property: Record
) -> None:
    swarm = shop.swarm
    primary = find_primary(swarm)
    with checked_ledger(shop, record_property):
        swarm.lab.poweroff(swarm.host(primary))
        await_orders(shop)
        erase_volumes(swarm, primary)
        swarm.lab.poweron(swarm.host(primary))
        swarm.start(primary)


def test_the_primary_is_cut_off_from_its_peers_but_not_from_customers(
    shop: Shop, record_property: Record
) -> None:
    """It loses one replica before the other, so that only one has its last writes."""
    swarm = shop.swarm
    primary = find_primary(shop.swarm)
    behind, ahead = (number for number in swarm.numbers if number != primary)
    with checked_ledger(shop, record_property):
        swarm.lab.cut(swarm.host(primary), swarm.host(behind))
        run_sql(swarm, primary, "CREATE TABLE last_write ()")
        swarm.lab.cut(swarm.host(primary), swarm.host(ahead))
        since = shop.load.mark()

        def list_confirming() -> set[int]:
            return {seen.place for seen in shop.load.list_ended(since) if seen.order}

        swarm.eventually(
            "the others take orders", lambda: list_confirming() >= {behind, ahead}, 120
        )
        shop.load.next()
        confirming = list_confirming()
        swarm.lab.heal()
        assert confirming == {behind, ahead}
    run_sql(swarm, find_primary(swarm), "DROP TABLE last_write")
