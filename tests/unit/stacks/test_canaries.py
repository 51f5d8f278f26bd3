"""A deployment with a canary says what it waits for, and a rollback waits for nobody."""

from typing import Any

import pytest

from swarmd.stacks.surplus import list_stopping_services
from tests.unit.stacks.helpers.deployments import deploy, images
from tests.unit.stacks.simulated import Shop

pytestmark = pytest.mark.slow

OLD = "busybox:1"
NEW = "busybox:2"


def web(image: str) -> dict[str, Any]:
    return {"web": {"image": image, "deploy": {"replicas": 2, "labels": {"swarmd.canary": "10%"}}}}


@pytest.fixture
def running(shop: Shop) -> Shop:
    assert deploy(shop, web(OLD)).code == 0
    return shop


def test_a_deployment_names_the_next_step_and_its_rollback_needs_no_promotion(
    running: Shop,
) -> None:
    ran = deploy(running, web(NEW))
    assert (ran.code, images(running)) == (0, [OLD, OLD, NEW])
    assert "until `swarmd service promote shop_web` or `abort`" in ran.out
    assert ran.out.endswith("Revision 2 waits for your decision on shop_web.\n")
    assert "(canary)" in running.ok("service ls")
    running.ok("service promote shop_web")
    running.wait(1)
    assert images(running) == [NEW, NEW]
    running.ok("stack rollback --no-resolve-image shop 1")
    running.wait(60)
    assert images(running) == [OLD, OLD]


def test_a_rollback_of_the_stack_ends_a_canary(running: Shop) -> None:
    deploy(running, web(NEW))
    running.ok("stack rollback --no-resolve-image shop")
    running.wait(10)
    assert images(running) == [OLD, OLD]


def test_an_atomic_deployment_that_nobody_promotes_in_time_is_taken_back(running: Shop) -> None:
    ran = deploy(running, web(NEW), "--atomic --timeout 30s")
    assert "swarmd service promote shop_web" in ran.out
    assert (ran.code, images(running)) == (1, [OLD, OLD])


def test_a_stack_is_not_back_before_the_leader_has_stopped_its_canary(running: Shop) -> None:
    deploy(running, web(NEW))
    store = running.swarm.first.daemon.node.manager.store
    stopping = []
    assert not list_stopping_services(store.view(), "shop")
    store.watch(lambda _: stopping.append(list_stopping_services(store.glance(), "shop")))
    running.ok("stack rollback --no-resolve-image shop")
    running.wait(10)
    assert (["shop_web"] in stopping, stopping[-1]) == (True, [])


def test_an_abort_succeeds_and_is_in_the_history(running: Shop) -> None:
    assert "canary gets 10%" in running.ok(
        f"service update --no-resolve-image --image {NEW} shop_web"
    )
    running.ok("service abort shop_web")
    running.wait(1)
    assert images(running) == [OLD, OLD]
    assert "update aborted" in running.ok("history")


def test_a_new_share_never_looks_like_a_converged_service(running: Shop) -> None:
    running.ok(f"service update --no-resolve-image --image {NEW} shop_web")
    assert "canary gets 100%" in running.ok("service update --canary 100% shop_web")
    assert "canary gets 99%" in running.ok("service update --canary 99% shop_web")
