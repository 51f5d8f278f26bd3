"""Quotas of stacks, through the command line on a simulated swarm."""

import json
from typing import Any

import pytest

from swarmd.client.http import ApiError
from swarmd.model.spec import Limits
from tests.unit.stacks.simulated import Shop

pytestmark = pytest.mark.slow

CREATE = "service create -d --no-resolve-image --label com.docker.stack.namespace=shop --name"
MIB = 1 << 20


def sized(replicas: int, cpus: str = "1", **deploy: object) -> dict[str, Any]:
    return {"deploy": {"replicas": replicas, "resources": {"limits": {"cpus": cpus}}, **deploy}}


def running(shop: Shop, seconds: float = 10) -> int:
    shop.wait(seconds)
    return sum(task.is_wanted and task.is_running for task in shop.view.tasks())


def limits(shop: Shop, name: str) -> Limits | None:
    resources = shop.specs()[name].task_template.resources
    return resources.limits if resources else None


def test_a_quota_is_set_before_its_stack_changed_by_parts_and_outlives_the_stack(
    shop: Shop,
) -> None:
    ran = shop("stack limit shop --cpus 8 --memory 16G --tasks 100 --default-memory 256M")
    assert ran.err == "Stack shop has no services.\n"
    shop.deploy({"web": sized(3, "0.5")})
    assert shop.ok("stack limit shop --tasks none").splitlines() == [
        "RESOURCE   BOOKED    QUOTA     DEFAULT LIMIT",
        "cpus       1.5       8         -",
        "memory     768MiB    16GiB     256MiB",
        "tasks      3         none      -",
    ]
    shop.ok("stack rm --purge shop")
    assert shop.ok("stack limit").split()[4:] == ["shop", "0/8", "0B/16GiB", "0/-"]
    shop.ok("stack limit shop --rm")
    assert shop.ok("stack limit --json") == "[]\n"
    history = shop.ok("history")
    told = "set to 8 CPUs, 16GiB of memory, 100 tasks, by default 256MiB of memory a task"
    assert f"quota of stack shop {told}" in history
    assert "quota of stack shop removed" in history


def test_what_cannot_be_a_quota_is_refused_with_its_cause(shop: Shop) -> None:
    for flags, cause in {
        "shop --tasks 0": 'give an amount above 0, or "none"',
        "shop --cpus=-1": 'give an amount above 0, or "none"',
        "shop --memory 16": "no task can run with 16B of memory: give at least 6MiB",
        "shop --cpus 1 --default-cpus 2": "lower --default-cpus, or raise --cpus",
        "shop --rm --cpus 1": "--rm removes all values",
        "--cpus 1": "name the stack",
    }.items():
        assert cause in shop(f"stack limit {flags}").err
    for body in ({"Tasks": -1}, {"Tasks": 2**64}, {"Task": 1}, {"Tasks": None}):
        with pytest.raises(ApiError) as refusal:
            shop.call("POST", "/swarmd/stacks/shop/quota", body=body)
        assert refusal.value.status == 400
    assert shop.ok("stack limit --json") == "[]\n"


def test_every_way_to_grow_beyond_the_quota_is_refused_and_changes_nothing(shop: Shop) -> None:
    shop.deploy({"web": sized(5)})
    shop.deploy({"web": sized(2)})
    shop.ok("service create -d --no-resolve-image --name outside --limit-cpu 3 busybox")
    apply = shop.plan({"web": sized(5)})
    shop.ok("stack limit shop --cpus 4")
    before = (running(shop), shop.specs())
    (refusal,) = shop("service scale -d shop_web=5").err.splitlines()
    for words in (
        "stack shop would need 5 CPUs",
        "quota is 4 CPUs",
        "shop_web would take 5 CPUs",
        "swarmd stack limit shop --cpus",
    ):
        assert words in refusal
    for line in (
        apply,
        f"stack plan {shop.write({'web': sized(5)})}",
        f"stack deploy -d {shop.write({'web': sized(5)})}",
        "stack rollback -d shop 1",
        "stack rollback --dry-run shop 1",
        "service rollback -d shop_web",
        "service update -d --limit-cpu 2.5 shop_web",
        "service update -d --reserve-cpu 2.5 shop_web",
        "service update -d --replicas 100000 --limit-cpu 9000000000 shop_web",
        "service update -d --autoscale cpu=50% --min 5 --max 9 shop_web",
        "service update -d --label-add com.docker.stack.namespace=shop outside",
        f"{CREATE} agent --mode global --limit-cpu 1 busybox",
        f"{CREATE} job --mode replicated-job --replicas 9 --max-concurrent 3 --limit-cpu 1 work",
    ):
        assert "quota is 4 CPUs" in shop(line).err, line
    assert (running(shop), shop.specs()) == before


def test_a_service_needs_a_limit_and_gets_the_default_or_its_higher_reservation(shop: Shop) -> None:
    shop.ok("stack limit shop --memory 1G")
    for flags in ("--reserve-memory 4M", "--replicas 0"):
        assert "web has no memory limit" in shop(f"{CREATE} web {flags} busybox").err
    shop.ok("stack limit shop --default-memory 100M")
    reserving = {"deploy": {"resources": {"reservations": {"memory": "300M"}}}}
    stack = {"web": {}, "db": reserving}
    assert "Quota: afterwards, stack shop has booked 400MiB of 1GiB of memory." in (
        shop(f"stack plan {shop.write(stack)}").out
    )
    shop.deploy(stack)
    assert limits(shop, "shop_web") == Limits(memory_bytes=100 * MIB)
    assert limits(shop, "shop_db") == Limits(memory_bytes=300 * MIB)
    assert shop(f"stack plan {shop.write(stack)}").code == 0
    shop.ok("service update -d --limit-memory 0 shop_web")
    assert limits(shop, "shop_web") == Limits(memory_bytes=100 * MIB)


def test_a_service_that_is_older_than_the_quota_keeps_its_tasks_until_it_grows(shop: Shop) -> None:
    shop.deploy({"web": {"deploy": {"replicas": 3}}})
    assert "can use more than they book: shop_web" in shop("stack limit shop --cpus 4").err
    assert "has no CPU limit" in shop("service scale -d shop_web=4").err
    shop.ok("stack limit shop --default-cpus 1")
    shop.deploy({"web": {"deploy": {"replicas": 2}}})
    assert (limits(shop, "shop_web") or Limits()) == Limits()
    shop.ok("service scale -d shop_web=4")
    assert limits(shop, "shop_web") == Limits(nano_cpus=10**9)


def test_below_its_use_a_quota_stops_nothing_and_accepts_all_but_growth(shop: Shop) -> None:
    shop.deploy({"web": sized(4)})
    assert running(shop) == 4
    assert "over its quota of cpus and tasks" in shop("stack limit shop --cpus 1 --tasks 1").err
    shop.ok("service update --force shop_web")
    shop.ok("service scale shop_web=3")
    assert "would need 4 CPUs" in shop("service scale shop_web=4").err
    assert running(shop) == 3


def test_a_failed_atomic_deployment_is_taken_back_beyond_the_quota(shop: Shop) -> None:
    shop.deploy({"web": sized(4)})
    assert running(shop) == 4
    shop.ok("stack limit shop --cpus 2")
    broken = shop.write({"web": {**sized(1), "image": "broken"}})
    assert shop(f"stack deploy --atomic {broken}").code == 1
    assert running(shop, 30) == 4


@pytest.mark.parametrize(
    "labels",
    [
        {"swarmd.autoscale": "prometheus=load", "swarmd.prometheus": "http://prometheus.test"},
        {"swarmd.timetable": "* * * * *=5"},
    ],
)
def test_the_autoscaler_stops_at_the_quota_says_so_and_goes_on_when_there_is_room(
    shop: Shop, labels: dict[str, str]
) -> None:
    shop.ok("stack limit shop --cpus 5")
    shop.swarm.world.prometheus.results["load"] = 5
    shop.deploy({"db": sized(2), "web": sized(1, labels={**labels, "swarmd.max": "9"})})
    assert running(shop, 40) == 5
    told = shop.ok("service explain shop_web")
    assert "It needs more replicas, but the quota of stack shop is 5 CPUs." in told
    assert "Quota: stack shop has booked 5 of 5 CPUs." in told
    assert shop.ok("history shop_web").count("cannot grow: the quota of stack shop") == 1
    shop.ok("service scale -d shop_db=0")
    assert running(shop, 40) == 5
    found = json.loads(shop.ok("service explain --json shop_web"))["Autoscaling"]
    assert (found["Replicas"], found["Bound"]) == (5, "")


def test_a_task_for_one_more_node_waits_with_its_reason(shop: Shop) -> None:
    shop.ok("stack limit shop --tasks 2")
    for node in ("h1", "h2"):
        shop.ok(f"node update --label-add edge=yes {node}")
    shop.ok(f"{CREATE} agent --mode global --constraint node.labels.edge==yes busybox")
    assert running(shop) == 2
    shop.ok("node update --label-add edge=yes h3")
    assert running(shop) == 2
    reason = "waiting for room: the quota of stack shop is 2 tasks"
    for line in ("ps --no-trunc", "explain", "update --dry-run --label-add a=b"):
        ran = shop(f"service {line} agent")
        assert reason in ran.out, ran
        assert "no obstacle" not in ran.out
    shop.ok("stack limit shop --tasks 3")
    assert running(shop) == 3
