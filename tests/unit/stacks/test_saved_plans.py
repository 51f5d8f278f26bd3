"""Saved plans: when they apply, when they are refused, and when they are deleted."""

from typing import Any

import pytest

from swarmd.client.http import Client, Response
from swarmd.model.spec import SECOND
from swarmd.store.apply import restore, snapshot
from swarmd.store.entry import PutPlan, encode
from tests.unit.stacks.simulated import Shop
from tests.unit.store.records import entry

THREE = {"web": {"deploy": {"replicas": 3}, "user": "new"}}


def test_a_plan_survives_its_leader_and_applies_once(shop: Shop) -> None:
    apply = shop.plan({"web": {"secrets": ["pw"], "deploy": {"replicas": 0}}}, pw="sesame")
    (plan,) = shop.view.plans().values()
    assert plan.key not in encode(entry(PutPlan(record=plan)))
    assert restore(snapshot(shop.view)).plans() == shop.view.plans()
    shop.wait(5)
    for machine in shop.swarm.world.machines:
        shop.swarm.world.kill(machine)
    shop.wait(1)
    for machine in shop.swarm.world.machines:
        shop.swarm.loop.call_soon(shop.swarm.world.revive, machine)
    shop.wait(10)
    assert "is for stack shop" in shop(apply.replace("shop", "other")).err
    shop.ok(apply)
    assert shop.state()["shop_pw"] == b"sesame"
    assert '"pw"' in shop.ok("stack history shop 1")
    assert "applies once" in shop(apply).err


@pytest.mark.slow
@pytest.mark.parametrize(
    ("change", "reason"),
    [
        ("service scale -d shop_web=2", "service shop_web has changed (deploy.replicas)"),
        ("service rm shop_web", "service shop_web was removed"),
        ("node update --availability pause h3", "node h3 has changed (availability)"),
    ],
)
def test_a_refusal_says_what_has_changed(shop: Shop, change: str, reason: str) -> None:
    shop.deploy({"web": {}})
    apply = shop.plan(THREE)
    shop.ok(change)
    before = shop.state()
    ran = shop(apply)
    assert ran.code == 1
    assert reason in ran.err
    assert shop.state() == before


def test_status_reports_and_other_services_do_not_matter(shop: Shop) -> None:
    shop.deploy({"web": {}})
    apply = shop.plan(THREE)
    shop.wait(5)
    shop.deploy({"web": {}})
    shop.ok("service create -d --no-resolve-image --name other busybox")
    shop.ok(apply)
    assert shop.specs()["shop_web"].replicas == 3


def test_a_plan_shows_the_capacity_left_and_is_refused_without_it(shop: Shop) -> None:
    description = shop.swarm.nodes()[0].description
    assert description is not None
    most = description.resources.memory_bytes - (100 << 20)
    large = {"web": {"deploy": {"resources": {"reservations": {"memory": str(most)}}}}}
    assert "CPUs, 100MiB\n" in shop(f"stack plan {shop.write(large)}").out
    apply = shop.plan(large)
    shop.ok("service create -d --no-resolve-image --mode global --reserve-memory 200M busybox")
    shop.wait(1)
    assert "service shop_web no longer fits" in shop(apply).err


def test_a_port_moves_from_one_service_to_the_next(shop: Shop) -> None:
    shop.deploy({"a": {"ports": ["80:80"]}, "b": {}})
    shop.ok(shop.plan({"a": {}, "b": {"ports": ["80:80"]}}))
    shop.wait(1)
    assert [len(one.ports) for one in shop.view.services().values()] == [0, 1]


def test_a_plan_sends_each_write_a_few_times_however_many_there_are(
    shop: Shop, monkeypatch: pytest.MonkeyPatch
) -> None:
    sent: list[int] = []

    def call(_: Client, *args: Any, **named: Any) -> Response:
        body = args[4] if len(args) > 4 else named.get("body")
        sent.append(len((body or {}).get("Requests", ())))
        return shop.call(*args, **named)

    monkeypatch.setattr(Client, "call", call)
    names = [f"s{number}" for number in range(12)]
    for data in ("created", "updated"):
        keys = {"deploy": {"replicas": 0}, "user": data}
        services = {name: {**keys, "secrets": [f"{name}_key"]} for name in names}
        sent.clear()
        apply = shop.plan(services, **{f"{name}_key": data for name in names})
        assert 24 <= max(sent) < sum(sent) <= 4 * max(sent)
        shop.ok(apply)
        state = shop.state()
        assert (len(shop.specs()), {state[f"shop_{name}_key"] for name in names}) == (
            12,
            {data.encode()},
        )


def test_a_plan_ends_at_the_first_service_that_is_refused(shop: Shop) -> None:
    port = {"ports": ["80:80"]}
    ran = shop(f"stack plan {shop.write({'a': port, 'b': port, 'c': {}})}")
    assert (ran.code, "failed to create service shop_b" in ran.err) == (1, True)
    assert [name in ran.out for name in ("shop_a", "shop_b", "shop_c")] == [True, False, False]


def test_a_retry_gets_the_first_answer(shop: Shop) -> None:
    shop.plan(THREE)
    (identity,) = shop.view.plans()
    request = (
        "POST",
        "/swarmd/stacks/shop/apply",
        {"plan": identity},
        {"X-Swarmd-Request-Id": "1"},
    )
    assert all(b'"Number": 1' in shop.call(*request).read() for _ in range(2))


def test_plans_are_bounded_and_expire(shop: Shop, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("swarmd.api.extensions.saved_plans.LIFETIME", 3 * SECOND)
    monkeypatch.setattr("swarmd.api.extensions.saved_plans.KEPT", 2)
    for _ in range(3):
        shop.plan(THREE)
    assert len(shop.view.plans()) == 2
    shop.wait(10)
    assert not shop.view.plans()


def test_a_dry_run_of_leaving_shows_where_tasks_go(shop: Shop) -> None:
    shop.deploy(THREE)
    shop.wait(5)
    assert shop("swarm leave --dry-run").code == 1
    ran = shop("swarm leave --dry-run --force")
    assert (ran.code, ran.err) == (2, "")
    assert "stops on h2, starts on" in ran.out
    assert all(map(shop.swarm.is_voter, shop.swarm.nodes()))
