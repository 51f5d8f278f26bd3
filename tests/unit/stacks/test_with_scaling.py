"""Plans, revisions and rollbacks of stacks while the leader scales services and binds slots."""

from typing import Any

import pytest

from swarmd.explain.history import Objects, rewind
from swarmd.store.entry import Kind
from tests.unit.stacks.simulated import Shop

pytestmark = pytest.mark.slow


def autoscaled(**keys: object) -> dict[str, Any]:
    labels = {
        "swarmd.autoscale": "prometheus=load",
        "swarmd.prometheus": "http://prometheus.test",
        "swarmd.max": "4",
    }
    return {"web": {"deploy": {"labels": labels}, **keys}}


def running(shop: Shop) -> int:
    shop.wait(40)
    return sum(task.is_wanted and task.is_running for task in shop.view.tasks())


def test_the_autoscaler_and_deployments_do_not_disturb_each_other(shop: Shop) -> None:
    shop.deploy(autoscaled())
    first = shop.specs()
    apply = shop.plan(autoscaled(user="new"))
    shop.wait(2)
    before = shop.view.time
    shop.swarm.world.prometheus.results["load"] = 3
    assert running(shop) == 3
    assert "autoscaled to 3" in shop.ok("history")
    assert "autoscaled to 3" not in shop("status").out
    objects: Objects = {}
    list(rewind(shop.view, before, objects))
    _, then = objects[Kind.SERVICE, shop.view.service_named("shop_web").id]
    assert (then.spec, (then.scaling or then.spec).replicas) == (first["shop_web"], 1)
    shop.swarm.world.prometheus.results.clear()
    assert len(shop.view.stacks()["shop"]) == 1
    unchanged = shop(f"stack plan {shop.write(autoscaled())}")
    assert (unchanged.code, "ignored" in unchanged.err) == (0, False)
    shop.ok(apply)
    assert running(shop) == 3
    shop.ok("stack rollback -d shop 1")
    assert (running(shop), shop.specs()) == (3, first)


def test_only_the_homes_of_its_own_services_outdate_a_plan(shop: Shop) -> None:
    apply = shop.plan({"web": {"deploy": {"replicas": 3, "labels": {"swarmd.sticky": "yes"}}}})
    shop.ok("node update --label-add swarmd.home.shop_web.1=yes h3")
    assert "node h3 has changed" in shop(apply).err
    shop.ok("node update --label-rm swarmd.home.shop_web.1 h3")
    shop.ok("service create -d --no-resolve-image --label swarmd.sticky=yes busybox")
    shop.wait(2)
    shop.ok(apply)


@pytest.mark.parametrize("labels", [{"swarmd.schedule": "0 0 29 2 *"}, {}])
def test_a_rollback_does_not_repeat_a_manual_run(shop: Shop, labels: dict[str, str]) -> None:
    job = {"deploy": {"mode": "replicated-job", "labels": labels}}
    shop.deploy({"web": {}, "job": job})
    first = shop.specs()["shop_web"]
    shop.ok("service run -d shop_job")
    shop.deploy({"web": {"user": "new"}, "job": job})
    before = shop.view.service_named("shop_job")
    assert "shop_job" not in shop.ok("stack rollback -d shop 1")
    assert (shop.view.service_named("shop_job"), shop.specs()["shop_web"]) == (before, first)


def test_the_user_sees_both_numbers_and_a_metric_that_does_not_answer(shop: Shop) -> None:
    shop.deploy(autoscaled())
    shop.swarm.world.prometheus.results["load"] = 3
    assert running(shop) == 3
    shop.swarm.world.prometheus.results.clear()
    assert running(shop) == 3
    assert shop.ok("service inspect -f {{.Spec.Mode.Replicated.Replicas}} shop_web") == "3\n"
    explained = shop.ok("service explain shop_web")
    assert "Autoscaled to 3" in explained
    assert "Declared replicas: 1." in explained
    for text in (explained, shop.ok("history shop_web")):
        assert "a metric is missing: Prometheus at http://prometheus.test does not answer" in text
