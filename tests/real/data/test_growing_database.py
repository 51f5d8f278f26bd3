"""PostgreSQL makes its pools grow tenfold without a person, and returns from a dead host.

The sizes are small, so that it takes minutes.  The disks are nearly full at first, so `protect` makes
pools of 1 GiB instead of 3 GiB, until the first prune frees them.  Each of three days begins with a
prune of all engines, and adds 1.5 GiB to a table.  So the database ends with 4.5 GiB, in pools of over
10 GiB on two hosts.  Its pages are nine tenths empty, but only the disks below the pools compress.
A client writes all the time, and the bucket's keys change after the first day.
"""

import contextlib
import json
import time
from pathlib import Path

import pytest

from tests.real.data.helpers.ledger import PUBLISHED, check_death_of_home, keep_ledger
from tests.real.data.helpers.plain_stack import Database
from tests.real.pools import await_copies, cleaning_pools, run_on
from tests.real.s3 import KEYS, Keys, serve_bucket
from tests.real.swarm import RealSwarm
from tests.real.thin_disks import thin_disks

pytestmark = [pytest.mark.real, pytest.mark.timeout(1500)]

_GIB = 1 << 30
_DAYS = 3
_BYTES_PER_DAY = 3 * _GIB // 2
_POOL_GROWTH = 10
_DISK_GIB = 50
_NEW_KEYS = Keys("swarmd-tests-2", "not-a-real-secret-either")
_PAGES_PER_DAY = _BYTES_PER_DAY // 8192
#: With this fill factor, each row of `_ADD_ROWS` has a page to itself.  A vacuum would write all again.
_CREATE_BULK = (
    "CREATE TABLE bulk (number int, filler text) WITH (fillfactor = 10, autovacuum_enabled = off)"
)
_ADD_ROWS = f"INSERT INTO bulk SELECT generate_series(1, {_PAGES_PER_DAY}), repeat('x', 400)"
_SAMPLE_BULK = "SELECT count(*), sum(number) FROM bulk TABLESAMPLE SYSTEM (0.02) REPEATABLE (1)"
#: The hosts with the data and its mirror.
_POOL_HOSTS = (2, 3)


def measure_pool(swarm: RealSwarm, number: int) -> int:
    host = swarm.host(number)
    file = swarm.lab.host_folder(host) / "docker/volumes-pool.img"
    return int(swarm.lab.run(host, ["stat", "--format=%s", str(file)]))


def change_keys(database: Database, location: str) -> None:
    """The server has revoked the former keys."""
    swarm = database.swarm
    assert "swarmd protect --backup-to" in run_on(swarm, 1, "swarmd volume backup app_db", 1)
    assert "The swarm has the new keys" in database.protect(location, _NEW_KEYS)
    run_on(swarm, 1, "swarmd volume backup app_db")
    (file,) = database.folder.glob("swarmd/backups-*.env")
    listing = f"restic --no-cache --no-lock --repo {location}/swarm snapshots --json"
    assert json.loads(run_on(swarm, 1, f"set -a; . {file}; {listing}"))


def fill_disk(swarm: RealSwarm, number: int) -> None:
    """An unused volume leaves a little over 1 GiB beyond the fifth that is kept for the engine."""
    host = swarm.host(number)
    volume = swarm.engine_docker(number, "volume", "create").strip()
    folder = swarm.lab.host_folder(host) / "docker/volumes" / volume / "_data"
    usage = swarm.lab.run(host, ["df", "--block-size=1", "--output=used,avail", str(folder)])
    used, free = map(int, usage.split()[-2:])
    size = free - (used + free) // 5 - _GIB - _GIB // 8
    swarm.lab.run(host, ["fallocate", f"--length={size}", str(folder / "ballast")])


def prune(swarm: RealSwarm) -> float:
    """Return the time.  It goes to the engines' own sockets, as a cron job's does."""
    holders = ("ps", "--all", "--quiet", "--filter=label=swarmd.keeps-image")
    swarm.eventually(  # a real day leaves time for that
        "the image is back from the last prune",
        lambda: all(swarm.engine_docker(number, *holders) for number in swarm.numbers),
        120,
    )
    for number in swarm.numbers:
        swarm.engine_docker(number, "system", "prune", "--all", "--force", "--volumes")
    return time.perf_counter()


def await_pools(swarm: RealSwarm, size_bytes: int) -> None:
    swarm.eventually(
        f"the pools have over {size_bytes} bytes",
        lambda: all(measure_pool(swarm, number) > size_bytes for number in _POOL_HOSTS),
    )


def add_rows(database: Database) -> None:
    assert database.query(_ADD_ROWS)[1] == f"INSERT 0 {_PAGES_PER_DAY}"


def test_it_outgrows_its_pools_and_returns_as_forecast(hosts: RealSwarm, tmp_path: Path) -> None:
    hosts.reset()
    with cleaning_pools(hosts), thin_disks(hosts, _DISK_GIB), contextlib.ExitStack() as stack:
        hosts.form(managers=3)
        database = Database(hosts, tmp_path)
        database.create(db=PUBLISHED)
        assert database.query(_CREATE_BULK)[1] == "CREATE TABLE"
        for number in _POOL_HOSTS:
            fill_disk(hosts, number)
        with serve_bucket(hosts, tmp_path, KEYS) as location:
            database.protect(location, KEYS)
            (first_bytes,) = {measure_pool(hosts, number) for number in _POOL_HOSTS}
            ledger = stack.enter_context(keep_ledger(database))
            began_at = time.perf_counter()
            containers = hosts.containers("app_db")
            prune(hosts)
            await_pools(hosts, first_bytes)
            add_rows(database)

        stack.enter_context(serve_bucket(hosts, tmp_path, _NEW_KEYS))
        change_keys(database, location)
        for _ in range(_DAYS - 1):
            pruned_at = prune(hosts)
            add_rows(database)
        # The forecast does not cover the time in which PostgreSQL replays a long log.
        assert database.query("CHECKPOINT")[1] == "CHECKPOINT"
        await_copies(hosts, 1)

        size = database.query("SELECT pg_relation_size('bulk')")[1]
        sample = database.query(_SAMPLE_BULK)[1]
        print(f"The longest write took {ledger.measure_longest_gap(began_at):.1f}s.")  # noqa: T201
        assert int(size) >= _DAYS * _BYTES_PER_DAY
        assert ledger.errors == []
        assert hosts.containers("app_db") == containers
        await_pools(hosts, _POOL_GROWTH * first_bytes)
        hosts.eventually("nothing is wrong", lambda: database.swarmd("status").returncode == 0)

        check_death_of_home(database, ledger, pruned_at)
        assert database.query("SELECT pg_relation_size('bulk')")[1] == size
        assert database.query(_SAMPLE_BULK)[1] == sample

        # A person can still enlarge a pool, from another host.
        survivor, _ = database.count_rows()
        wanted_bytes = measure_pool(hosts, survivor) + _GIB
        run_on(hosts, 1, f"swarmd volume pool grow {hosts.host(survivor)} --size {wanted_bytes}")
        assert measure_pool(hosts, survivor) == wanted_bytes
