"""Whole daemons copy an image from workers while the registry refuses."""

import asyncio
import json
from collections.abc import AsyncIterator, Iterator

import pytest
from msgspec.structs import replace

from swarmd.agent.actions import Pull
from swarmd.engine.archive import digest_of
from swarmd.errors import EngineError, NotPermittedError
from swarmd.images import pre_pull
from swarmd.images.copies import Offer
from swarmd.model.node import Role
from swarmd.model.task import Task
from swarmd.peers import methods
from swarmd.ports import DiskSpace
from swarmd.ports.engine import EngineImage, EngineInfo
from swarmd.sim.fakes.engine import SimEngine
from swarmd.sim.fakes.meters import IdleMeters
from swarmd.sim.workloads.client import Client
from swarmd.wire.packed import pack
from tests.sim.helpers.succession import post
from tests.unit.daemon.swarm import Swarm
from tests.unit.engine.helpers.archive import CONFIG, LAYER, MANIFEST, OTHER, archive_of, loaded

PINNED = f"app@{digest_of(MANIFEST)}"


class Engine(SimEngine):
    """Saves real archives.  That of h2 holds another image."""

    async def image_manifests(self, _digest: str) -> list[bytes]:
        return [MANIFEST]

    async def save_image(self, _image_id: str) -> AsyncIterator[bytes]:
        yield archive_of(OTHER, b"other") if self._state.name == "h2" else archive_of(CONFIG, LAYER)

    async def load_image(self, archive: AsyncIterator[bytes]) -> str:
        try:
            config, _ = loaded(b"".join([chunk async for chunk in archive]))
        except KeyError:
            raise EngineError(500, "no manifest.json") from None
        self._state.images.add(digest_of(config))
        return digest_of(config)


class Meters(IdleMeters):
    async def disk(self, _path: str) -> DiskSpace:
        return DiskSpace(used_bytes=1 << 29, total_bytes=1 << 30)


@pytest.fixture
def swarm(monkeypatch: pytest.MonkeyPatch) -> Iterator[Swarm]:
    monkeypatch.setattr("swarmd.sim.world.SimEngine", Engine)
    monkeypatch.setattr("swarmd.sim.world.IdleMeters", Meters)
    made = Swarm(hosts=4)
    made.loop.run_until_complete(made.found())
    for machine in made.world.machines[1:]:
        machine.engine.pulling = "refuses"
        made.loop.run_until_complete(made.join(machine, Role.WORKER))
    yield made
    made.end()


def first_task(swarm: Swarm, name: str, image: str, host: str = "h4", prune_at: str = "") -> Task:
    template = {
        "ContainerSpec": {"Image": image},
        "Placement": {"Constraints": [f"node.hostname=={host}"]},
        "RestartPolicy": {"Condition": "none"},
    }
    labels = {"swarmd.share-image": "yes"} | ({"swarmd.prune-images": prune_at} if prune_at else {})
    spec = {"Name": name, "Labels": labels, "TaskTemplate": template}
    swarm.loop.run_until_complete(post(swarm.first, "service_create", spec))
    swarm.loop.run_until_complete(asyncio.sleep(5))
    view = swarm.first.daemon.view()
    [task] = view.tasks_of(view.service_named(name).id).values()
    return task


def test_only_a_matching_copy_runs_and_is_passed_on(swarm: Swarm) -> None:
    receiver = swarm.world.machines[3].engine
    swarm.second.engine.images.add(PINNED)
    assert "from h2: the archive does not match" in first_task(swarm, "a", PINNED).status.err
    swarm.third.engine.images.add(PINNED)
    assert first_task(swarm, "b", PINNED).is_running
    assert digest_of(OTHER) not in receiver.images

    swarm.third.engine.images.clear()
    assert first_task(swarm, "c", PINNED).is_running
    assert first_task(swarm, "d", PINNED, "h3").is_running


def test_a_tag_is_not_copied_from_a_worker(swarm: Swarm) -> None:
    swarm.third.engine.images |= {"app", PINNED}
    assert "name the image by digest or id" in first_task(swarm, "a", "app").status.err


def test_a_missing_id_has_one_remedy_and_names_an_absent_manager_once(swarm: Swarm) -> None:
    image_id = digest_of(CONFIG)
    task = first_task(swarm, "a", image_id)
    assert task.status.err.endswith("start a node that has it, or load it on any)")
    pull = Pull(image=image_id, version=(task.service_id, task.spec_version), is_shared=True)
    images = swarm.world.machines[3].daemon.node.images
    swarm.loop.call_soon(lambda: swarm.world.kill(swarm.first, power=True))
    with pytest.raises(EngineError) as caught:
        swarm.loop.run_until_complete(images.fetch(pull, lambda: None))
    assert caught.value.message.count(swarm.first.host.address) == 1


def test_a_worker_without_a_task_gets_no_copy(swarm: Swarm) -> None:
    swarm.third.engine.images.add(PINNED)
    assert first_task(swarm, "a", PINNED).is_running
    peers = swarm.second.daemon.node.peers
    address = f"{swarm.third.host.address}:2377"

    async def ask() -> None:
        offer = pack(Offer(image=PINNED, node_id=swarm.second.node_id))
        with pytest.raises(NotPermittedError, match="a worker may not"):
            await peers.call(address, methods.OFFER_IMAGE, offer, timeout_s=5)
        with pytest.raises(NotPermittedError, match="no manager has allowed"):
            await anext(peers.stream(address, methods.SEND_IMAGE, pack(PINNED)))

    swarm.loop.run_until_complete(ask())


def test_a_reported_digest_does_not_select_a_copy(swarm: Swarm) -> None:
    swarm.third.engine.images.add(PINNED)
    assert first_task(swarm, "a", PINNED).is_running
    task = first_task(swarm, "b", "app")
    pull = Pull(image=PINNED, version=(task.service_id, task.spec_version), is_shared=True)
    images = swarm.world.machines[3].daemon.node.images
    with pytest.raises(EngineError, match="cannot be verified"):
        swarm.loop.run_until_complete(images.fetch(pull, lambda: None))


@pytest.mark.parametrize(("used", "is_kept"), [(PINNED.replace("@", ":1@"), True), ("app", False)])
def test_pruning_knows_a_copy_by_its_digest(swarm: Swarm, used: str, is_kept: bool) -> None:
    task = first_task(swarm, "a", used, prune_at="1%")
    machine = swarm.second
    machine.engine.images.add("copy")
    pull = Pull(image=PINNED, version=(task.service_id, task.spec_version), prune_at=1)
    swarm.loop.run_until_complete(
        machine.daemon.node.images._pruner.record(EngineImage(id="copy"), pull)
    )
    swarm.loop.run_until_complete(asyncio.sleep(1))
    assert ("copy" in machine.engine.images) is is_kept


@pytest.mark.parametrize(("percent", "is_kept"), [(50, True), (49, False)])
def test_an_unneeded_image_stays_until_the_disk_fills(
    swarm: Swarm, percent: int, is_kept: bool
) -> None:
    """The disk is half full."""
    machine = swarm.second
    machine.engine.images.add("old")
    pull = Pull(image="old", version=("removed", 1), prune_at=percent)
    swarm.loop.run_until_complete(
        machine.daemon.node.images._pruner.record(EngineImage(id="old"), pull)
    )
    swarm.loop.run_until_complete(asyncio.sleep(1))
    assert ("old" in machine.engine.images) is is_kept


def test_a_pre_pull_from_a_follower_runs_one_forecast(monkeypatch: pytest.MonkeyPatch) -> None:
    forecasts = []
    run = pre_pull.Forecast.run
    monkeypatch.setattr(pre_pull.Forecast, "run", lambda one: forecasts.append(one) or run(one))
    swarm = Swarm()
    client = Client(swarm.world)
    container = {"Image": "app:1"}
    spec = {
        "Name": "app",
        "Labels": {"swarmd.share-image": "yes", "swarmd.pre-pull": "5m"},
        "Mode": {"Global": {}},
        "TaskTemplate": {"ContainerSpec": container},
    }

    async def story() -> None:
        await swarm.found()
        await swarm.of_managers()
        await post(swarm.first, "service_create", spec)
        await asyncio.sleep(6)
        for machine in swarm.world.machines:
            machine.engine.pulling = "refuses"
        swarm.second.engine.images.add("app:2")
        container["Image"] = "app:2"
        version = await client.version("service_inspect", "app")
        body = json.dumps(spec).encode()
        await client.write("service_update", "POST", "app", body, version=version)
        await asyncio.sleep(3)
        assert all("app:2" in machine.engine.images for machine in swarm.world.machines)
        assert len(forecasts) == 1

    try:
        swarm.loop.run_until_complete(story())
    finally:
        swarm.end()


@pytest.mark.parametrize("image", ["app", PINNED])
def test_a_managers_image_of_another_architecture_is_not_used(
    swarm: Swarm, monkeypatch: pytest.MonkeyPatch, image: str
) -> None:
    """The manager holds back a tag.  The node refuses a digest even from a manager like itself."""

    async def inspect(self: Engine, reference: str) -> EngineImage | None:
        found = await SimEngine.inspect_image(self, reference)
        return found and EngineImage(id=found.id, architecture="arm64")

    async def info(self: Engine) -> EngineInfo:
        found = await SimEngine.info(self)
        is_arm = self._state.name == "h1" and image == "app"
        return replace(found, architecture="aarch64") if is_arm else found

    async def load(self: Engine, _archive: AsyncIterator[bytes]) -> str:
        self._state.images.add("copy")
        return "copy"

    for name, method in (("inspect_image", inspect), ("info", info), ("load_image", load)):
        monkeypatch.setattr(Engine, name, method)
    monkeypatch.setattr(Engine, "image_manifests", SimEngine.image_manifests)
    swarm.first.engine.images.add(image)
    assert "its image is for arm64, not x86_64" in first_task(swarm, "a", image).status.err

    receiver = swarm.world.machines[3]
    copies = receiver.daemon.node.images.copies
    receiver.engine.images.add("copy")
    swarm.loop.run_until_complete(copies.record(PINNED, "copy"))
    assert not swarm.loop.run_until_complete(copies.find(PINNED)), "an older version's record"
