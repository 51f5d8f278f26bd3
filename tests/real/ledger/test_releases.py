"""Releases and backups fail."""

from contextlib import ExitStack

import pytest

from swarmd.model.settings import BACKUP, BACKUP_COMMAND
from tests.real.ledger.cases import Case, judge
from tests.real.ledger.observer import Observer
from tests.real.ledger.work import push_next, release, run
from tests.real.s3 import s3
from tests.real.shop import Shop

pytestmark = [pytest.mark.real, pytest.mark.timeout(900)]


def deploy_and_fail(shop: Shop, version: str, repairs: ExitStack) -> None:
    repairs.callback(release, shop)
    deployed = shop.deploy(version)
    assert deployed.returncode == 1, deployed.stdout


def migration_fails_and_task_is_killed(shop: Shop, observer: Observer, repairs: ExitStack) -> None:
    version = push_next(shop, "migration")
    victim = shop.swarm.running("shop_web")[0]
    with observer.fault("shop_migrate", needs_person=True):
        deploy_and_fail(shop, version, repairs)
    with observer.fault("shop_web"):
        shop.swarm.engine_docker(victim.place, "kill", victim.container_id)
        shop.swarm.eventually(
            "it is replaced", lambda: victim not in shop.swarm.settled("shop_web", 3)
        )


def release_crashes(shop: Shop, observer: Observer, repairs: ExitStack) -> None:
    version = push_next(shop, "crash")
    with observer.fault("shop_web", needs_person=True):
        deploy_and_fail(shop, version, repairs)


def release_answers_500(shop: Shop, observer: Observer, repairs: ExitStack) -> None:
    version = push_next(shop, "500")
    with observer.fault("shop_web", needs_person=True):
        deploy_and_fail(shop, version, repairs)
        observer.await_failure()


def dump_fails(shop: Shop, observer: Observer, repairs: ExitStack) -> None:
    store = repairs.enter_context(s3(shop.swarm, shop.files))
    run(shop, "secret", "create", "store", str(store.secret_file))
    run(shop, "swarm", "update", "--backup-to", store.location, "--backup-secret=store")
    repairs.callback(run, shop, "swarm", "update", "--backup-to=")
    removals = (f"--label-rm={label}" for label in (BACKUP, BACKUP_COMMAND))
    repairs.callback(run, shop, "service", "update", *removals, "shop_db")
    flags = ("--detach", "--backup=* * * * *", "--backup-command=pg_dump -U typo shop")
    with observer.fault("backup of shop_db", needs_person=True):
        run(shop, "service", "update", *flags, "shop_db")


CASES = (
    migration_fails_and_task_is_killed,
    release_crashes,
    release_answers_500,
    dump_fails,
)


@pytest.mark.parametrize("case", CASES)
def test_the_rule_holds(shop: Shop, case: Case) -> None:
    assert judge(shop, case) == []
