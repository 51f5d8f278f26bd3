"""The shop's database loses its host three times, under writes, and nobody types a command."""

import signal
from collections.abc import Iterator

import psutil
import pytest

from tests.real.data.helpers.shop_data import DUMP, LOAD
from tests.real.s3 import s3
from tests.real.shop import Shop, opened
from tests.real.shop_failover import await_failover, await_fence, check_ledger, run
from tests.real.swarm import RealSwarm
from tests.real.task_routes import route_to_tasks

pytestmark = [pytest.mark.real, pytest.mark.timeout(1200)]

FLAGS = (
    *("--backup=* * * * *", "--backup-trial=never", "--dump-covers=/var/lib/postgresql/data"),
    *(f"--backup-command={DUMP}", f"--restore-command={LOAD}", "--stop-grace-period=10s"),
    *("--failover-max-loss=10m", "--move-after=45s"),
)


@pytest.fixture(scope="module")
def shop(hosts: RealSwarm, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Shop]:
    hosts.reset()
    hosts.form(managers=3)
    folder = tmp_path_factory.mktemp("shop")
    with opened(hosts, folder) as made, s3(hosts, folder) as store:
        made.environment["DUMP_SCHEDULE"] = "@yearly"
        made.push("1")
        deployed = made.deploy("1")
        assert deployed.returncode == 0, deployed.stdout
        run(made, "secret", "create", "store", str(store.secret_file))
        run(made, "swarm", "update", "--backup-to", store.location, "--backup-secret=store")
        run(made, "service", "update", "--with-registry-auth", *FLAGS, "shop_db")
        with made.load.running():
            yield made


def test_the_kernel_fences_the_database_of_a_host_whose_swarmd_hangs(shop: Shop) -> None:
    swarm = shop.swarm
    old = await_fence(shop)
    (container,) = swarm.containers("shop_db")
    form = "--format={{range .NetworkSettings.Networks}}{{.IPAddress}} {{end}}"
    address = swarm.engine_docker(old, "inspect", form, container).split()[0]
    route_to_tasks(swarm.lab, swarm.host(old), address)

    def is_reachable() -> bool:
        probe = f"timeout 5 bash -c ': </dev/tcp/{address}/5432' && echo open; true"
        return "open" in swarm.lab.run(swarm.host(old), ["bash", "-c", probe])

    assert is_reachable()
    daemon = psutil.Process(swarm.daemons[old].pid())
    daemon.send_signal(signal.SIGSTOP)
    try:
        await_failover(shop, old)
        assert container in swarm.containers("shop_db", [old]), "nothing could stop it"
        assert not is_reachable()
    finally:
        daemon.send_signal(signal.SIGCONT)
    swarm.eventually("the old task has stopped", lambda: not swarm.containers("shop_db", [old]))
    check_ledger(shop, 1)


@pytest.mark.parametrize("failovers", [2, 3])
def test_the_next_host_dies_and_returns(shop: Shop, failovers: int) -> None:
    swarm = shop.swarm
    old = await_fence(shop)
    swarm.lab.poweroff(swarm.host(old))
    await_failover(shop, old)
    swarm.lab.poweron(swarm.host(old))
    swarm.start(old)
    check_ledger(shop, failovers)
    listed = run(shop, "volume", "ls", "--no-size", "--format", "{{.Name}} {{.Node}} {{.State}}")
    assert f"shop_data-1 {swarm.host(old)} old copy, has lost writes\n" in listed
