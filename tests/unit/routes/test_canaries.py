"""Canaries behind a route in a simulated swarm: their options, and the leader's verdict."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from swarmd.model.service import Awaited, UpdateStatus
from tests.unit.routes.helpers.swarm import create, do, proxies, routes
from tests.unit.stacks.helpers.deployments import deploy, images
from tests.unit.stacks.simulated import Shop, simulated

pytestmark = pytest.mark.slow

OLD = "busybox:1"
NEW = "busybox:2"
UPDATE = f"service update --no-resolve-image --image {NEW} shop_web"
LABELS = {"swarmd.route": "shop.test:80", "swarmd.canary": "10%", "swarmd.canary-verdict": "1m"}


def web(image: str) -> dict[str, object]:
    return {"web": {"image": image, "deploy": {"replicas": 2, "labels": LABELS}}}


@pytest.fixture
def shop(tmp_path: Path) -> Iterator[Shop]:
    with simulated(1, tmp_path) as made:
        assert deploy(made, web(OLD)).code == 0
        yield made


def send_once(shop: Shop, *, errors: int, speed: int) -> None:
    for proxy in proxies(shop):
        for service_id, tasks in proxy.servers.items():
            for address, share in tasks.items():
                is_new = share is not None
                proxy.serve(
                    service_id, address, count=2, errors=errors * is_new, speed=speed * is_new
                )


def send_requests(shop: Shop, *, errors: int = 0, speed: int = 0) -> None:
    """From now on each node asks each task twice a second.  The options are the canaries'."""
    send_once(shop, errors=errors, speed=speed)
    shop.swarm.loop.call_later(1, lambda: send_requests(shop, errors=errors, speed=speed))


def status(shop: Shop) -> UpdateStatus:
    return shop.view.service_named("shop_web").update_status


def test_a_good_canary_is_promoted_after_its_time_without_a_reload(shop: Shop):
    send_requests(shop)
    began = shop.swarm.loop.now
    starts = [proxy.starts for proxy in proxies(shop)]
    said = shop.ok(UPDATE)
    assert "10% of requests for 1m0s" in said
    assert shop.swarm.loop.now - began > 60
    assert (images(shop), [proxy.starts for proxy in proxies(shop)]) == ([NEW, NEW], starts)
    for text in (said, shop.ok("history"), shop.ok("service explain shop_web")):
        assert "did as well" in text
        assert "(canaries: 0 of" in text


@pytest.mark.parametrize("options", ["", "--atomic"])
def test_a_deployment_fails_early_with_a_bad_canary(shop: Shop, options: str):
    send_requests(shop, errors=1)
    began = shop.swarm.loop.now
    ran = deploy(shop, web(NEW), options)
    assert (ran.code, shop.swarm.loop.now - began < 90) == (1, True)
    assert "the canaries failed more often" in ran.out + ran.err
    assert "canary aborted, because the canaries failed more often" in shop.ok("history")
    if not options:
        shop.wait(1)  # only an atomic deployment waits for its rollback
    assert images(shop) == [OLD, OLD]


def test_a_canary_that_warms_up_is_judged_by_what_follows(shop: Shop):
    warm_at = shop.swarm.loop.now + 50

    def send_until_warm() -> None:
        is_warm = shop.swarm.loop.now >= warm_at
        if is_warm:
            send_requests(shop)
        else:
            send_once(shop, errors=2, speed=4)
            shop.swarm.loop.call_later(1, send_until_warm)

    send_until_warm()
    said = shop.ok(UPDATE)
    assert ("warming up" in said, images(shop)) == (True, [NEW, NEW])


def test_an_atomic_deployment_succeeds_with_a_good_canary(shop: Shop):
    send_requests(shop)
    ran = deploy(shop, web(NEW), "--atomic")
    assert (ran.code, images(shop)) == (0, [NEW, NEW])
    assert "did as well as the old tasks" in ran.out


def test_a_slow_canary_is_taken_back(shop: Shop):
    send_requests(shop, speed=4)
    ran = shop(UPDATE)
    assert (ran.code, "90% took up to 400 ms" in ran.out) == (1, True)
    assert "answered more slowly" in shop.ok("service explain shop_web")


def test_a_canary_without_requests_waits_for_them_and_writes_nothing(shop: Shop):
    assert "too little traffic" in shop.ok(UPDATE)
    assert "too little traffic" in shop.ok("history")
    assert "the canaries need 100 requests" in shop.ok("service explain shop_web")
    before = shop.view.service_named("shop_web")
    shop.wait(30)
    assert shop.view.service_named("shop_web") == before
    send_requests(shop)
    shop.wait(60)
    assert images(shop) == [NEW, NEW]


def test_a_paused_canary_gets_no_verdict(shop: Shop):
    do(shop, f"{UPDATE} -d", wait_s=20)
    assert "until its verdict" in shop("service resume shop_web").err
    shop.ok("service pause shop_web")
    send_requests(shop, errors=2)
    shop.wait(90)
    assert images(shop) == [OLD, OLD, NEW]
    do(shop, "service resume -d shop_web", wait_s=30)
    assert images(shop) == [OLD, OLD]


def test_a_new_leader_goes_on_with_the_figures_and_the_time(shop: Shop):
    send_requests(shop)
    do(shop, f"{UPDATE} -d", wait_s=40)
    before = status(shop)
    world = shop.swarm.world
    assert (before.awaits, before.trial.new.requests > 100) == (Awaited.VERDICT, True)
    leader = next(one for one in world.machines if one.daemon.node.manager.leading)
    world.kill(leader)
    shop.swarm.loop.call_later(5, world.revive, leader)
    shop.wait(60)
    after = status(shop).trial
    assert (after.began_at, images(shop)) == (before.trial.began_at, [NEW, NEW])
    assert before.trial.new.requests < after.new.requests <= 6 * 63


def test_a_preview_has_the_paths_and_rules_of_its_service_and_belongs_to_it(shop: Shop):
    options = "--route a.test:80 --route a.test/api:90 --route-allow 10.0.0.0/8 --canary 0%"
    do(shop, create("a", f"{options} --canary-preview Next.test"))
    previews = {name: one for name, one in routes(shop).items() if one.is_preview}
    assert {name: one.port for name, one in previews.items()} == {
        "next.test": 80,
        "next.test/api": 90,
    }
    assert previews["next.test"].allowed == ("10.0.0.0/8",)
    assert "next.test" in [one.host for one in proxies(shop)[0].table.certificates]
    assert "belongs to service a" in shop("service update -d --route next.test/x:1 shop_web").err
    assert "belongs to stack shop" in shop("service update -d --canary-preview shop.test a").err


def test_an_option_that_could_have_no_effect_is_refused(shop: Shop):
    for options, refusal in {
        "--canary 10% --canary-verdict 5m": "needs a route",
        "--route a.test:80 --canary-verdict 5m": "needs swarmd.canary",
        "--route a.test:80 --canary 100% --canary-verdict 5m": "no requests to compare with",
        "--route a.test:80 --canary 0% --canary-preview a.test": "has a route for that host",
        "--route a.test:80 --canary 0% --canary-preview b.test/x": "write a host",
        "--route a.test:80 --canary 0% --canary-header a)b": "write the name of a header",
    }.items():
        assert refusal in shop(create("a", options)).err
