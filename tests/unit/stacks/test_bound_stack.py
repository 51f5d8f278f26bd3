"""An image's VOLUME in a plain stack, on a simulated swarm."""

import json

import pytest

from tests.advice import find_commands
from tests.unit.stacks.helpers.expiry import _list_volumes as _list_volumes

pytestmark = pytest.mark.slow


def deploy(shop, image):
    shop.swarm.world.registry.volumes["db:1"] = ("/data",)
    file = shop.folder / "stack.yml"
    file.write_text(json.dumps({"services": {"db": {"image": image}}}))
    shop.ok(f"stack deploy --resolve-image never -c {file} shop")
    shop.wait(20)


def list_mounted(shop):
    engines = (host.engine for host in shop.swarm.world.machines)
    containers = (one for engine in engines for one in engine.containers.values())
    return [mount.volume for one in containers if one.status == "running" for mount in one.mounts]


def test_it_is_mounted_only_by_an_image_that_has_a_place_for_it(shop):
    deploy(shop, "db:1")
    (volume,) = list_mounted(shop)
    deploy(shop, "db:2")
    assert list_mounted(shop) == []
    deploy(shop, "db:1")
    assert list_mounted(shop) == [volume]


def test_it_goes_when_its_stack_expires(shop):
    file = shop.folder / "compose.yaml"
    file.write_text(json.dumps({"services": {"web": {"image": "busybox"}}}))
    shop.ok(f"up -d -p shop --pull never -f {file} --ttl 1h")
    deploy(shop, "db:1")
    assert list_mounted(shop)
    shop.ok("stack ttl shop 1s")
    shop.wait(30)
    assert not any(host.engine.volumes for host in shop.swarm.world.machines)
    assert not shop.view.bindings()


@pytest.mark.parametrize(
    ("image", "notice"), [("db:1", "all 2 replicas"), ("consul", "only the first")]
)
def test_scaling_up_says_what_becomes_of_the_data(shop, image, notice):
    shop.ok(f"service create -d --no-resolve-image --name db --mount src=data,dst=/v {image}")
    shop.wait(20)
    ran = shop("service scale -d db=2")
    assert notice in ran.out + ran.err


def test_after_a_rename_without_prune_the_first_advice_starts_the_new_server(shop):
    file = shop.folder / "stack.yml"
    server = {"image": "postgres", "volumes": ["data:/var/lib/postgresql/data"]}
    for name in ("db", "postgres"):
        file.write_text(json.dumps({"services": {name: server}, "volumes": {"data": {}}}))
        shop(f"stack deploy --detach --resolve-image never -c {file} shop")
        shop.wait(60)
    first, second = find_commands(shop("status").out)[:2]
    assert first == "swarmd service scale shop_db=0"
    assert second == "swarmd service scale shop_postgres=0"
    shop.ok(first.removeprefix("swarmd "))
    shop.wait(30)
    assert list_mounted(shop) == ["shop_data"]
    assert "Nothing is wrong" in shop.ok("status")
