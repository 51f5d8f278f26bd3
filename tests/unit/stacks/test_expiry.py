"""`swarmd up --ttl` against a simulated swarm: what expires, when, and what stays."""

import json
from functools import partial

import pytest

from swarmd.api import message
from swarmd.api.writes.ttl import count_down
from swarmd.client.http import ApiError
from swarmd.model.names import NAMESPACE_LABEL
from swarmd.model.spec import SECOND
from swarmd.model.time_reset import TimeReset
from swarmd.stacks.content import forked
from swarmd.store.stored_times import shift_times
from tests.unit.api.access.parts import caller
from tests.unit.cli.conftest import Ran
from tests.unit.daemon.lifecycle.helpers.restore import bring_back, empty, taken
from tests.unit.stacks.helpers.expiry import _list_volumes as _list_volumes
from tests.unit.stacks.helpers.expiry import list_remains
from tests.unit.stacks.simulated import Shop

pytestmark = pytest.mark.slow

YEAR = 365 * 86_400 * SECOND


def try_up(shop: Shop, flags: str = "", image: str = "busybox", **volumes: dict) -> Ran:
    volumes = {"data": {}, **volumes}
    db = {"image": image, "volumes": [f"{name}:/{name}" for name in volumes], "secrets": ["key"]}
    secrets = {"key": {"x-swarmd-generate": "password"}}
    file = shop.folder / "compose.yaml"
    file.write_text(json.dumps({"services": {"db": db}, "volumes": volumes, "secrets": secrets}))
    return shop(f"up -d -p shop --pull never -f {file} {flags}")


def up(shop: Shop, flags: str = "", **parts) -> str:
    ran = try_up(shop, flags, **parts)
    assert ran.code == 0, ran
    return ran.out


def test_a_stack_expires_with_all_that_it_made_and_frees_its_name(shop: Shop) -> None:
    assert "deleted with its volumes 20s after" in try_up(shop, "--ttl 20s --dry-run").out
    assert not shop.view.expiries()
    assert "Stack shop expires at 2" in up(shop, "--ttl 20s")
    assert shop.ok("stack ls").split()[2::5] == ["EXPIRES", "UTC"]
    shop.wait(15)
    assert "Stack shop expires at 2" in up(shop)
    shop.wait(15)
    assert list_remains(shop) == {"shop_db", "shop_data", "shop_key", "shop_default"}
    shop.wait(20)
    assert list_remains(shop) == set()
    assert not shop.view.stacks()
    history = shop.ok("history")
    for event in ("expires 20s after its last `up`", "has expired", "was removed with its volumes"):
        assert f"stack shop {event}" in history
    output = up(shop, "--ttl 3d")
    assert "its volumes 3d after" in output
    assert "no backup" not in output
    codes = [try_up(shop, f"--dry-run --ttl {ttl}").code for ttl in ("3d", "1d", "none")]
    assert codes == [0, 2, 2]


def test_a_stack_that_exists_or_has_left_data_gets_no_ttl(shop: Shop) -> None:
    up(shop)
    assert "only a new stack" in try_up(shop, "--ttl 1h").err
    assert "no stack shop has a TTL" in shop("stack ttl shop 1h").err
    shop.ok("stack rm --purge --detach=false shop")
    assert "in use by secret shop_key" in try_up(shop, "--ttl 1h").err
    shop.ok("secret rm --force shop_key")
    with pytest.raises(ApiError, match="in use by volume shop_data on"):
        shop.call("POST", "/swarmd/stacks/shop/expiry", body={"TTL": YEAR})
    assert "with an underscore" in try_up(shop, "--ttl 1h -p pr-1_x").err
    for ttl, reason in (("0", "above 0"), ("1ms", "at least a second"), ("9999d", "at most")):
        assert reason in try_up(shop, f"--ttl {ttl} -p new").err
    assert not shop.view.expiries()


@pytest.mark.parametrize("way", ["flag", "command", "new up", "new deployment"])
def test_a_permanent_stack_stays_so_even_after_a_rollback(shop: Shop, way: str) -> None:
    up(shop, "--ttl 1h")
    if way.startswith("new"):
        shop.ok("stack rm --detach=false shop")
        assert shop.view.expiries()
    if way == "command":
        assert "no longer has a TTL" in shop.ok("stack ttl shop none")
    elif way == "new deployment":
        shop.deploy({"web": {}})
    else:
        assert "becomes permanent" in up(shop, "--ttl none" * (way == "flag"), image="busybox:2")
    shop.ok("stack rollback -d shop 1")
    assert not shop.view.expiries()
    assert "only a new stack" in try_up(shop, "--ttl 1h").err


@pytest.mark.parametrize("is_away", [False, True])
def test_a_token_does_not_hasten_the_end_of_data_on_a_manager(
    shop: Shop, monkeypatch, is_away: bool
) -> None:
    def set_ttl(ttl: str, grants: str = "") -> Ran:
        with monkeypatch.context() as patch:
            token = caller(stacks="sh*", grants=grants)
            patch.setattr(message, "Request", partial(message.Request, caller=token))
            return shop(f"stack ttl shop {ttl}")

    up(shop, f"--ttl 1h --node {shop.swarm.third.name}")
    shop.ok("stack rm --detach=false shop")
    if is_away:
        shop.swarm.world.kill(shop.swarm.third, power=True)
        shop.wait(20)
    assert "needs the grant managers" in set_ttl("1s").err
    assert set_ttl("2h").code == 0
    assert set_ttl("1s", "managers").code == 0


def test_a_failed_first_deployment_expires_too(shop: Shop) -> None:
    assert try_up(shop, "--ttl 1h --wait", image="broken").code == 1
    shop.ok("stack ttl shop 1s")
    shop.wait(15)
    assert list_remains(shop) == set()


def test_volumes_that_are_not_its_alone_stay_with_the_generated_secret(shop: Shop) -> None:
    engine = shop.swarm.first.engine
    node = f"--node {shop.swarm.first.name}"
    volumes = {"lent": {}, "held": {}, "given": {}, "named": {"name": "cache"}}
    up(shop, f"--ttl 1h {node}", **volumes)
    copies = [f"{name}-before-20260101T000000Z" for name in ("manual", "lent", "data")]
    for name in ("manual", *copies):
        engine.volume(f"shop_{name}", {})
    engine.volume("shop_x_data", {NAMESPACE_LABEL: "shop_x"})
    up(shop, **volumes | {"manual": {}, "given": {"external": True, "name": "shop_given"}})
    engine.add_foreign("debugger", "shop_held", {})
    shop.ok("service create -d --name other --replicas 0 --mount src=shop_lent,dst=/d busybox")
    assert "cannot join" in shop(f"service update -d --label-add {NAMESPACE_LABEL}=shop other").err
    shop.ok("service rm other")
    shop.ok("stack ttl shop 1s")
    shop.wait(15)
    kept = {f"shop_{name}" for name in ("lent", "held", "given", "manual", "x_data", "key")}
    assert list_remains(shop) == {"cache", *kept, *(f"shop_{name}" for name in copies[:2])}
    assert "stack shop was removed, except for volume" in shop.ok("history")


def test_an_external_volume_keeps_the_generated_secret(shop: Shop) -> None:
    shop.swarm.first.engine.volume("seed", {})
    up(shop, f"--ttl 1h --node {shop.swarm.first.name}")
    up(shop, "--ttl 10s", seed={"external": True})
    shop.wait(25)
    assert list_remains(shop) == {"seed", "shop_key"}


def test_both_copies_of_a_moved_volume_go(shop: Shop) -> None:
    up(shop, "--ttl 1h")
    target = next(host for host in shop.swarm.world.machines if not host.engine.volumes)
    shop.ok(f"volume move shop_db {target.name}")
    shop.ok("stack ttl shop 1s")
    shop.wait(15)
    assert list_remains(shop) == set()
    assert not any(node.spec.labels for node in shop.view.nodes().values())


def test_a_node_that_was_away_at_the_start_keeps_its_older_volume(shop: Shop) -> None:
    away = shop.swarm.third
    away.engine.volume("shop_data", {NAMESPACE_LABEL: "shop"})
    shop.swarm.world.kill(away, power=True)
    shop.wait(20)
    up(shop, f"--ttl 1h --ignore-node {away.name}")
    shop.revive(away)
    shop.wait(15)
    shop.ok("stack ttl shop 1s")
    shop.wait(15)
    assert [host for host in shop.swarm.world.machines if host.engine.volumes] == [away]


@pytest.mark.parametrize("is_rescued", [False, True])
def test_the_next_leader_waits_for_the_node_with_the_data(shop: Shop, is_rescued: bool) -> None:
    leader = shop.swarm.first
    up(shop, f"--ttl 10s --node {leader.name}")
    while shop.specs():
        shop.wait(0.05)
    shop.swarm.world.kill(leader, power=True)
    shop.wait(30)
    assert shop.ok("stack ls").split()[3:] == ["shop", "0", "expired"]
    assert "`swarmd stack ttl shop none`" in shop("stack rollback -d shop").err
    if is_rescued:
        shop.ok("stack ttl shop none")
    shop.revive(leader)
    shop.wait(75)
    assert list_remains(shop) - {"shop_default"} == (
        {"shop_data", "shop_key"} if is_rescued else set()
    )
    assert not shop.view.expiries()


def test_a_restore_suspends_the_ttl_until_it_is_given_again(shop: Shop) -> None:
    swarm = shop.swarm
    run = shop.swarm.loop.run_until_complete
    up(shop, f"--ttl 20s --node {swarm.second.name}")
    backup = run(taken(swarm.second))
    shop.ok("stack ttl shop none")
    run(empty(swarm, swarm.second))
    run(bring_back(swarm.second, backup, force=True))
    shop.wait(20)
    assert "suspended since a restore" in up(shop)
    shop.wait(40)
    assert "the TTL of stack shop is suspended" in shop("status").out
    assert "shop_db" in list_remains(shop)
    up(shop, "--ttl 5s")
    shop.wait(20)
    assert list_remains(shop) == set()


def test_only_time_that_has_really_passed_counts(shop: Shop) -> None:
    up(shop, "--ttl 3d")
    view = shop.view
    expiry = shop.view.expiries()["shop"]
    start = expiry.counted_at
    for step, counted in ((601 * SECOND, 601 * SECOND), (YEAR, 0), (-YEAR, 0)):
        (change,) = count_down("shop", view, start + step)
        assert change.record.remaining == expiry.ttl - counted
    jumped = forked(view, count_down("shop", view, start + YEAR), start + YEAR)
    shift_times(jumped, TimeReset(at=start + YEAR, step=-YEAR, right_until=start))
    assert jumped.expiries()["shop"] == expiry


def test_a_route_can_have_the_name_of_its_preview(shop: Shop) -> None:
    labels = {"swarmd.route": "${COMPOSE_PROJECT_NAME}.preview.test:80"}
    file = shop.folder / "compose.yaml"
    file.write_text(
        json.dumps({"services": {"web": {"image": "busybox", "deploy": {"labels": labels}}}})
    )
    assert "https://pr-12.preview.test" in shop.ok(
        f"up -d -p pr-12 --ttl 3d --pull never -f {file}"
    )


def test_the_revisions_of_an_earlier_stack_outlive_an_expiry(shop: Shop) -> None:
    shop.deploy({"web": {}})
    shop.ok("stack rm --detach=false shop")
    up(shop, "--ttl 5s")
    shop.wait(30)
    assert not shop.view.expiries()
    shop.ok("stack rollback -d shop 1")
    assert list(shop.specs()) == ["shop_web"]


def test_a_copy_waits_for_the_node_that_has_its_original(shop: Shop) -> None:
    home = shop.swarm.third
    copy = "shop_manual-before-20260101T000000Z"
    up(shop, f"--ttl 1h --node {home.name}")
    home.engine.volume("shop_manual", {})
    shop.swarm.first.engine.volume(copy, {})
    shop.swarm.world.kill(home, power=True)
    shop.wait(20)
    shop.ok("stack ttl shop 1s")
    shop.wait(20)
    assert copy in list_remains(shop)
