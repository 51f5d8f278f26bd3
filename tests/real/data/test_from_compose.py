"""PostgreSQL comes from Docker Compose, moves and loses its host.  The printed advice keeps all rows."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.advice import find_commands
from tests.real.data.helpers.from_compose import IMAGE, Operator
from tests.real.s3 import s3
from tests.real.swarm import RealSwarm
from tools.images import bases, oci

pytestmark = [pytest.mark.real, pytest.mark.timeout(900)]

UP = "swarmd up --pull never"


@pytest.fixture
def operator(hosts: RealSwarm, engine_bin: Path, tmp_path: Path) -> Iterator[Operator]:
    hosts.reset()
    (tmp_path / "image.tar").write_bytes(oci.archive(bases.postgres(), IMAGE))
    for number in hosts.numbers:
        hosts.engine_docker(number, "load", "-qi", str(tmp_path / "image.tar"))
    hosts.form(managers=3)
    yield Operator(hosts, tmp_path, engine_bin)
    hosts.reset()
    for number in hosts.numbers:
        hosts.engine_docker(number, "rmi", "--force", IMAGE)
        if volumes := hosts.engine_docker(number, "volume", "ls", "-qf", "name=ledger_").split():
            hosts.docker(number, "volume", "rm", *volumes)


def take_over(operator: Operator) -> None:
    operator.run(1, "docker compose up --wait --pull never")
    fill = "CREATE TABLE entries AS SELECT generate_series(1, 100) AS n"
    operator.run(1, f"docker compose exec -T db psql -U postgres -c '{fill}'")
    host = operator.swarm.host(1)
    obstacle = f"container ledger-db-1 of Docker Compose on {host} writes to volume ledger_data"
    assert obstacle in operator.run(2, f"{UP} --dry-run", status=1)
    operator.run(1, "docker compose stop")
    stopped = operator.run(1, UP, status=1)
    assert "starts again with its engine" in stopped
    assert "ledger_default already exists: Docker Compose made it" in stopped
    operator.run(1, "docker compose up --wait --pull never && docker compose pause")
    refusal = operator.run(1, UP, status=1)
    assert obstacle in refusal
    assert operator.swarm.get(1, "/services") == []
    operator.follow(refusal)
    assert "ledger-db-1" not in operator.run(1, UP)


def meet_a_later_writer(operator: Operator) -> None:
    run = "docker run -d --init --network none -v ledger_data:/data"
    operator.run(1, f"{run}:ro --name reader busybox sleep 600")
    operator.run(1, f"{run} --name intruder busybox sleep 600")
    assert "is also mounted by intruder. Two writers" in operator.await_status("CRITICAL")
    operator.run(1, "swarmd service update --detach --force ledger_db")
    operator.swarm.eventually(
        "the next task waits",
        lambda: "waiting for container intruder" in str(operator.swarm.get(1, "/tasks")),
    )
    operator.follow(operator.await_status("The task starts once"))
    operator.swarm.settled("ledger_db", 1)
    operator.run(1, "docker rm --force reader intruder")


def test_the_printed_advice_keeps_every_row(operator: Operator, tmp_path: Path) -> None:
    swarm = operator.swarm
    take_over(operator)
    operator.check_rows(100)
    meet_a_later_writer(operator)
    operator.query("INSERT INTO entries SELECT generate_series(101, 200)")
    operator.run(1, f"swarmd volume move ledger_db {swarm.host(3)}")
    assert swarm.settled("ledger_db", 1)[0].place == 3
    operator.query(
        "INSERT INTO entries SELECT generate_series(201, 300)"
    )  # the old copy lacks these
    with s3(swarm, tmp_path) as store:
        operator.run(1, f"swarmd secret create store {store.secret_file}")
        operator.run(1, f"swarmd swarm update --backup-to {store.location} --backup-secret store")
        operator.run(1, "swarmd volume backup ledger_db")
        operator.check_rows(300)

        swarm.lab.poweroff(swarm.host(3))
        status = operator.await_status("swarmd volume restore --lost")
        doctor = operator.run(1, "swarmd doctor", status=None)
        advice = find_commands(doctor.partition(" is down")[2].partition("\n")[0])
        assert advice[0] == find_commands(status)[0]
        for command in advice:
            operator.run(1, command)
        operator.check_rows(300)
        operator.follow(operator.run(1, "swarmd down --volumes", status=1))
        operator.run(1, "swarmd down --volumes")
        assert "ledger_data" not in swarm.engine_docker(1, "volume", "ls", "-q").split()
