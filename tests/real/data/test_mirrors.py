"""The shop's database gets a mirror, loses each host in turn under writes, and leaves the pool.

The chapters build on each other, so they are one test.
"""

import time
from pathlib import Path

import pytest

from tests.real.pools import await_copies, boot, cleaning_pools, run_on
from tests.real.s3 import s3
from tests.real.shop import Shop, opened
from tests.real.shop_failover import await_failover, await_fence, await_orders, check_ledger, run
from tests.real.swarm import RealSwarm

pytestmark = [pytest.mark.real, pytest.mark.timeout(2400)]

INTERVAL_S = 10
UPDATE = ("service", "update", "--with-registry-auth")


def find_database(shop: Shop) -> int:
    (database,) = shop.swarm.settled("shop_db", 1)
    return database.place


def make_pools(shop: Shop) -> None:
    swarm = shop.swarm
    assert "has no pool" in run_on(swarm, 1, "swarmd volume pool show", 1)
    assert "at least 1GiB" in run_on(swarm, 1, "swarmd volume pool create --size 10M", 1)
    for number in swarm.numbers:
        said = run_on(swarm, number, "swarmd volume pool create --size 1G")
        assert "half as many commits" in said
        assert "of 1.9" in run_on(swarm, number, "swarmd volume pool grow --size 2100M")
        file = swarm.lab.host_folder(swarm.host(number)) / "docker/volumes-pool.img"
        assert file.stat().st_blocks * 512 >= file.stat().st_size, "it is not sparse"
    assert "has a pool already" in run_on(swarm, 1, "swarmd volume pool create --size 1G", 1)


def enter_the_pool(shop: Shop) -> None:
    flags = (f"--mirror={INTERVAL_S}s", "--failover-max-loss=3m")
    assert "stops once" in run(shop, *UPDATE, *flags, "shop_db")
    home = await_fence(shop)
    assert "Volumes: shop_data-1" in run_on(shop.swarm, home, "swarmd volume pool show")
    assert "has volume shop_data-1" in run_on(shop.swarm, home, "swarmd volume pool rm", 1)
    listed = run(shop, "volume", "ls", "--format={{.Name}} {{.Size}}")
    assert [
        line for line in listed.splitlines() if line.startswith("shop_data-1 ") and "MiB" in line
    ]
    run(shop, "volume", "rm", "--old-copies")
    assert shop.lost() == []


def back_up(shop: Shop) -> None:
    swarm = shop.swarm
    containers = swarm.containers("shop_db")
    assert "(snapshot)" in run(shop, "volume", "backup", "shop_db")
    assert swarm.containers("shop_db") == containers
    assert "can be restored" in run(shop, "volume", "restore", "--trial", "shop_db.1")


def lose_each_host(shop: Shop) -> None:
    swarm = shop.swarm
    lost_hosts = set()
    for count in (1, 2, 3):
        old = await_fence(shop)
        lost_hosts.add(old)
        await_copies(swarm, old)
        time.sleep(INTERVAL_S * count / 4)  # each host dies at another point between two rounds
        known = set(shop.lost())
        died_at = time.perf_counter()
        swarm.lab.poweroff(swarm.host(old))
        await_failover(shop, old)
        boot(swarm, old)
        check_ledger(shop, count)
        lost = set(shop.lost()) - known
        orders = [seen for seen in shop.load.seen() if seen.order]
        first_lost = min((seen.ended for seen in orders if seen.row in lost), default=died_at)
        assert died_at - first_lost < 2 * INTERVAL_S
        back_at = min(seen.ended for seen in orders if seen.began > died_at + INTERVAL_S)
        print(f"away {back_at - died_at:.1f} s, lost {died_at - first_lost:.1f} s")  # noqa: T201
    assert lost_hosts == set(swarm.numbers)


def export_lost_writes(shop: Shop) -> None:
    swarm = shop.swarm
    home = find_database(shop)
    containers = swarm.containers("shop_db")
    former_home = swarm.host(home % 3 + 1)
    export = f"swarmd volume export --node {former_home} shop_data-1 -"
    assert "PG_VERSION" in run_on(swarm, home, f"{export} | tar -t")
    assert swarm.containers("shop_db") == containers


def move_and_unmount(shop: Shop) -> None:
    """Nothing starts on an empty directory, and the advice mends it."""
    swarm = shop.swarm
    number = find_database(shop)
    run(shop, "volume", "move", "shop_db.1")
    pool = f"{swarm.lab.host_folder(swarm.host(number))}/docker/volumes-pool"
    swarm.lab.run(swarm.host(number), ["umount", "--lazy", pool])
    run_on(swarm, number, "! docker run --rm -v shop_data-1:/data busybox true")
    swarm.eventually(
        "status names the pool",
        lambda: f"mount {pool}" in " ".join(shop.swarmd("status").stdout.split()),
    )
    swarm.lab.run(swarm.host(number), ["mount", pool])
    await_orders(shop)
    assert shop.lost() == []


def load_a_dump(shop: Shop) -> None:
    """The engine fills its new, empty volume from the image, and must not leave it to root."""
    swarm = shop.swarm
    mount = "--mount=type=volume,source=owned,target=/var/lib/postgresql/data"
    flags = ("--sticky", "--mirror=1h", "--user=postgres", "--init", "--entrypoint=sleep", mount)
    dump = ("--backup-command=echo row", "--restore-command=dd of=/var/lib/postgresql/data/row")
    image = shop.environment["POSTGRES_IMAGE"]
    run(
        shop,
        "service",
        "create",
        "--name=owned",
        "--with-registry-auth",
        *flags,
        *dump,
        image,
        "1d",
    )
    run(shop, "volume", "backup", "owned")
    run(shop, "volume", "restore", "owned.1")
    (task,) = swarm.settled("owned", 1)
    listing = run_on(swarm, task.place, "docker run --rm -v owned:/d busybox stat -c %u /d /d/row")
    folder_owner, file_owner = listing.split()
    assert folder_owner == file_owner != "0"
    run(shop, "service", "rm", "owned")


def leave_the_pool(shop: Shop) -> None:
    swarm = shop.swarm
    home = await_fence(shop)
    lost = shop.lost()
    labels = ("--label-rm=swarmd.mirror", "--label-rm=swarmd.failover-max-loss")
    assert "no longer mirrored" in run(shop, *UPDATE, *labels, "shop_db")
    run(shop, "volume", "move", "shop_db.1", swarm.host(home))
    run(shop, "volume", "accept-loss", "shop_db.1")
    run(shop, "volume", "rm", "--force", "--old-copies")
    run(shop, "volume", "rm", "--force", "owned")
    print(run(shop, "volume", "ls"))  # noqa: T201 - for a failure
    for number in swarm.numbers:
        run_on(swarm, number, "swarmd volume pool rm && ! grep volumes-pool /etc/fstab")
    await_orders(shop)
    assert shop.lost() == lost


def test_the_shop_outlives_each_host(hosts: RealSwarm, tmp_path: Path) -> None:
    hosts.reset()
    hosts.form(managers=3)
    with cleaning_pools(hosts), opened(hosts, tmp_path) as shop, s3(hosts, tmp_path) as store:
        shop.environment["DUMP_SCHEDULE"] = "@yearly"
        shop.push("1")
        deployed = shop.deploy("1")
        assert deployed.returncode == 0, deployed.stdout
        run(shop, "secret", "create", "store", str(store.secret_file))
        run(shop, "swarm", "update", "--backup-to", store.location, "--backup-secret=store")
        with shop.load.running():
            for chapter in (
                make_pools,
                enter_the_pool,
                back_up,
                load_a_dump,
                move_and_unmount,
                lose_each_host,
                export_lost_writes,
                leave_the_pool,
            ):
                chapter(shop)
