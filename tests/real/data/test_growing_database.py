"""PostgreSQL outgrows the pools that `protect` has sized, is pruned around, and returns as forecast."""

import re

import pytest

from tests.real.data.helpers.plain_stack import Database
from tests.real.pools import await_copies, cleaning_pools, run_on

pytestmark = [pytest.mark.real, pytest.mark.timeout(900)]

#: With its write-ahead log, that leaves a first pool no room for a restore.
_BULK = "CREATE TABLE bulk AS SELECT repeat(md5(n::text), 30) FROM generate_series(1, 400000) n"
_DETECTION_AND_START_S = 40


def measure_pool(swarm, number):
    return (swarm.lab.host_folder(swarm.host(number)) / "docker/volumes-pool.img").stat().st_size


def test_it_grows_without_a_person_and_returns_from_a_dead_host(hosts, tmp_path):
    hosts.reset()
    hosts.form(managers=3)
    with cleaning_pools(hosts):
        database = Database(hosts, tmp_path)
        database.create()
        run_on(hosts, 1, "swarmd protect --yes app")
        first_bytes = measure_pool(hosts, 2)
        running = hosts.settled("app_db", 1)

        assert database.query(_BULK)[1] == "SELECT 400000"
        for number in (2, 3):
            hosts.eventually(
                f"the pool of host {number} has grown",
                lambda number=number: measure_pool(hosts, number) > first_bytes,
                180,
            )
        assert hosts.settled("app_db", 1) == running
        grown_bytes = measure_pool(hosts, 3)
        run_on(
            hosts, 1, f"swarmd volume pool grow {hosts.host(3)} --size {grown_bytes + (1 << 30)}"
        )
        assert measure_pool(hosts, 3) > grown_bytes

        for number in hosts.numbers:
            hosts.docker(number, "system", "prune", "--all", "--force", "--volumes")
        database.home, rows = database.count_rows()
        await_copies(hosts, 1)
        said = run_on(hosts, 1, "swarmd protect --dry-run app")
        promise = re.search(r"another host starts db after about (\d+)s", said)
        assert promise, said
        hosts.lab.poweroff(hosts.host(database.home))
        limit_s = int(promise[1]) + _DETECTION_AND_START_S
        hosts.eventually("it runs elsewhere", database.runs_elsewhere, limit_s)
        assert database.count_rows()[1] == rows
        assert database.query("SELECT count(*) FROM bulk")[1] == "400000"
