"""Which images a filling disk gives up, and whole daemons on a small disk."""

import asyncio
import json
from collections.abc import Iterator
from random import Random

import pytest

from swarmd.agent.actions import Pull
from swarmd.dispatcher.images import ImageNeeds
from swarmd.errors import BadRequestError
from swarmd.images import prune, sources
from swarmd.images.room import ArchiveTooLargeError, NoRoomError
from swarmd.kept_logs.keeper import Keeper
from swarmd.model.names import built_name
from swarmd.node.faults import _is_filling
from swarmd.ports import DiskSpace
from swarmd.sim.fakes.engine import SimEngine
from swarmd.sim.fakes.meters import IdleMeters
from swarmd.sim.workloads.client import Client
from tests.unit.stacks.helpers.expiry import serve_volumes
from tests.unit.stacks.simulated import Shop, simulated

OLDEST, OLD, EXPIRED = (built_name("shop", "web", "amd64", digit * 64) for digit in "123")
HELD = {"id": ("app:1", 85), OLD: (OLD, 85), OLDEST: (OLDEST, 85), EXPIRED: (EXPIRED, 85)}
LAYER_BYTES = 20_000


@pytest.mark.parametrize(
    ("percent", "thresholds", "disposable"),
    [
        (85, {}, []),
        (86, {}, [EXPIRED, "id", OLDEST, OLD]),
        (60, {"app": 50}, ["id"]),
        (100, {"swarmd.invalid/shop/web": 100}, ["id"]),
        (100, {"swarmd.invalid/blog/web": 100, "app": 100}, [EXPIRED, OLDEST, OLD]),
    ],
)
def test_the_least_useful_go_first(percent: int, thresholds: dict, disposable: list[str]) -> None:
    needs = ImageNeeds(old=[OLDEST, OLD], thresholds=thresholds)
    assert needs.list_disposable(HELD, percent) == disposable


class SmallDisks(Shop):
    """Each built image takes a layer's room, beside `other_bytes`."""

    total_bytes = 100 * LAYER_BYTES
    other_bytes = 0

    def ship(self, number: int, size: int = LAYER_BYTES, stack: str = "shop") -> str:
        layer = Random(number).randbytes(size)
        client = Client(self.swarm.world)
        return self.swarm.loop.run_until_complete(client.ship(stack, "web", layer))

    def release(self, *images: str, label: str = "") -> None:
        """Deploy each image, and have the tasks and specs of the former ones forgotten."""
        labels = {"swarmd.prune-images": label} if label else {}
        for image in images:
            deploy = {"labels": labels, "update_config": {"monitor": "1s"}}
            self.deploy({"web": {"image": image, "deploy": deploy}})
            self.wait(8)

    def list_held(self, images: list[str]) -> list[str]:
        machines = self.swarm.world.machines
        return [image for image in images if any(image in host.engine.images for host in machines)]


@pytest.fixture
def shop(tmp_path, monkeypatch: pytest.MonkeyPatch) -> Iterator[SmallDisks]:
    async def disk(meters: IdleMeters, _path: str) -> DiskSpace:
        hosts = (host for host in made.swarm.world.live() if host.daemon.node)
        own = [host for host in hosts if host.daemon.node.images._pruner._meters is meters]
        count = sum(name in host.engine.built for host in own for name in host.engine.images)
        return DiskSpace(
            used_bytes=made.other_bytes + count * LAYER_BYTES, total_bytes=made.total_bytes
        )

    monkeypatch.setattr(prune, "PERIOD_S", 5)
    monkeypatch.setattr("tests.unit.stacks.simulated.Shop", SmallDisks)
    with simulated(1, tmp_path) as made:
        monkeypatch.setattr(IdleMeters, "disk", disk)
        made.ok("swarm update --task-history-limit 1")
        yield made


@pytest.mark.slow
def test_old_builds_give_way_and_do_not_come_back(shop: SmallDisks, monkeypatch) -> None:
    async def drop_logs(_keeper: Keeper, _disk: DiskSpace) -> bool:
        held_at_drops.append(shop.list_held(images))
        return False

    held_at_drops: list[list[str]] = []
    monkeypatch.setattr(Keeper, "drop_oldest", drop_logs)
    images = [shop.ship(number) for number in range(5)]
    shop.release(*images)
    shop.other_bytes = 81 * LAYER_BYTES
    shop.wait(6)
    assert shop.list_held(images) == images[1:]
    refused = shop("stack rollback -d shop 1")
    assert "no node that answers has the image" in refused.err
    assert shop.specs()["shop_web"].image == images[-1]

    # Five layers fit beside the reserve, and an archive takes twice its size.
    images.append(shop.ship(5, 12 * LAYER_BYTES // 5))
    assert shop.list_held(images) == images[2:]

    shop.other_bytes = 95 * LAYER_BYTES
    shop.wait(35)
    assert shop.list_held(images) == images[3:], "the last two releases, and one without a spec yet"
    with pytest.raises(BadRequestError, match="has no old image to remove"):
        shop.ship(6)
    assert held_at_drops == [images[3:]], "kept logs go last"


@pytest.mark.slow
def test_builds_that_were_replaced_within_a_period_give_way(shop: SmallDisks, monkeypatch) -> None:
    monkeypatch.setattr(prune, "PERIOD_S", 3600)
    shop.wait(5)
    shop.other_bytes = 83 * LAYER_BYTES
    for number in range(7):
        shop.release(shop.ship(number))


@pytest.mark.slow
@pytest.mark.parametrize("is_built", [True, False])
def test_the_task_history_keeps_no_image(shop: SmallDisks, monkeypatch, is_built: bool) -> None:
    async def remove_unused(engine: SimEngine, image: str) -> bool:
        containers = (await engine._call()).containers.values()
        return all(one.image != image for one in containers) and await remove(engine, image)

    remove = SimEngine.remove_image
    monkeypatch.setattr(SimEngine, "remove_image", remove_unused)
    shop.ok("swarm update --task-history-limit 5")
    images = [shop.ship(n) if is_built else f"app@sha256:{str(n) * 64}" for n in range(4)]
    shop.release(*images)
    assert shop.list_held(images) == images
    shop.other_bytes = 95 * LAYER_BYTES
    shop.wait(35)
    assert shop.list_held(images) == images[2:]
    assert len(list(shop.view.tasks())) == 4


@pytest.mark.slow
def test_pulled_images_give_way_unless_that_is_turned_off(shop: SmallDisks) -> None:
    images = [f"app:{number}" for number in range(4)]
    for host in shop.swarm.world.machines:
        host.engine.images.add("mine:1")
    shop.release("mine:1", *images)
    shop.release(images[-1], label="off")
    shop.other_bytes = 95 * LAYER_BYTES
    shop.wait(6)
    assert shop.list_held(images) == images
    shop.release(images[-1])
    assert shop.list_held(["mine:1", *images])[:1] == ["mine:1"]
    assert shop.list_held(images) == images[2:]


@pytest.mark.slow
def test_a_copy_that_does_not_fit_is_not_called_lost(shop: SmallDisks, monkeypatch) -> None:
    async def search(*_arguments: object) -> sources.Source:
        return sources.Source(node_id="other", hostname="other", address="")

    async def receive(*_arguments: object) -> str:
        raise ArchiveTooLargeError("too large")

    images = shop.swarm.world.machines[0].daemon.node.images
    monkeypatch.setattr(images, "_search", search)
    monkeypatch.setattr(images, "_receive", receive)
    with pytest.raises(NoRoomError, match=r"^too large$"):
        shop.swarm.loop.run_until_complete(
            images.fetch(Pull(image=OLD, version=("web", 1)), lambda: None)
        )


def list_running(shop: Shop) -> set[str]:
    return {task.id for task in shop.view.tasks() if task.is_wanted and task.is_running}


@pytest.mark.parametrize(
    ("used_gib", "total_gib", "begins", "goes_on"),
    [
        (69, 100, False, False),
        (70, 100, False, True),
        (75, 100, True, True),
        (8, 20, False, False),
        (9, 20, False, True),
        (11, 20, True, True),
        (0, 0, False, False),
    ],
)
def test_updates_pull_first_on_a_full_or_small_disk(used_gib, total_gib, begins, goes_on) -> None:
    space = DiskSpace(used_bytes=used_gib << 30, total_bytes=total_gib << 30)
    assert _is_filling(space, was_filling=False) == begins
    assert _is_filling(space, was_filling=True) == goes_on


@pytest.mark.slow
def test_a_pull_that_does_not_fit_stops_no_task(shop: SmallDisks, monkeypatch) -> None:
    async def pull_large(*_arguments: object) -> str:
        shop.other_bytes += 20 * LAYER_BYTES
        try:
            return await asyncio.Future()
        finally:
            shop.other_bytes -= 20 * LAYER_BYTES

    shop.other_bytes = 80 * LAYER_BYTES
    shop.release("app:1")
    shop.wait(55)
    running = list_running(shop)
    with monkeypatch.context() as patch:
        patch.setattr(SimEngine, "pull_image", pull_large)
        refused = shop("service update --no-resolve-image --image app:2 shop_web")
    assert refused.code == 1
    assert "does not fit into the 390.6KiB that are free" in refused.out + refused.err
    assert list_running(shop) == running != set()
    shop.ok("service update --force shop_web")
    assert list_running(shop).isdisjoint(running)


@pytest.mark.slow
def test_status_names_only_former_images_without_a_record(shop: SmallDisks, monkeypatch) -> None:
    async def usage(_engine: SimEngine) -> dict[str, int]:
        return {"images": shop.other_bytes}

    engine = shop.swarm.first.engine
    names = ("app:0", "app:1", "mine:1", "my/app:1")
    engine.images |= {*names, "app:built"}
    engine.digests |= {name: engine.registry.digest(name) for name in names}
    shop.release("app:1")
    monkeypatch.setattr(SimEngine, "disk_usage", usage)
    shop.other_bytes = 92 * LAYER_BYTES
    shop.wait(50)
    status = shop("status").out
    assert "no record of pulling: 1" in status
    assert "on h1: docker image rm app:0" in status
    assert "app:0" in engine.images


@pytest.mark.slow
def test_a_service_is_not_rolled_back_to_a_lost_build(shop: SmallDisks) -> None:
    images = [shop.ship(number) for number in range(2)]
    shop.release(*images)
    running = list_running(shop)
    for host in shop.swarm.world.machines:
        host.engine.images.discard(images[0])
    assert "Nothing was changed" in shop("service rollback -d shop_web").err
    shop.wait(2)
    assert (shop.specs()["shop_web"].image, list_running(shop)) == (images[1], running)


@pytest.mark.slow
def test_an_expired_stack_takes_only_its_own_pulled_images(shop: SmallDisks, monkeypatch) -> None:
    serve_volumes(shop, monkeypatch)
    shop.other_bytes = LAYER_BYTES
    file = shop.folder / "compose.yaml"
    # The simulated engine would take a tag and its digest for two images.
    own, shared = images = [f"{name}:1@sha256:{name * 64}" for name in "ab"]
    services = {image[0]: {"image": image, "deploy": {"mode": "global"}} for image in images}
    file.write_text(json.dumps({"services": services}))
    shop.ok(f"up -d -p shop -f {file} --ttl 1h")
    shop.wait(15)
    shop.ok(f"service create -d --no-resolve-image --name lasting {shared}")
    shop.wait(10)
    shop.ok("service rm lasting")
    assert shop.list_held(images) == [own, shared]
    shop.ok("stack ttl shop 1s")
    shop.wait(45)
    assert shop.list_held(images) == [shared]
