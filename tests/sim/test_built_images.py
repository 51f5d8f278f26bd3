"""Whole daemons take built images, keep them on three nodes, and prune them."""

import asyncio
import gzip
import json
from collections.abc import AsyncIterator, Coroutine, Iterator
from random import Random
from typing import Any

import pytest

from swarmd.api.message import Request, Upload
from swarmd.deploy.ship.copies import warn_of_missing_copies
from swarmd.engine.archive import digest_of
from swarmd.errors import BadRequestError, NotFoundError, NotPermittedError
from swarmd.images import arrivals, built, copies, keeping
from swarmd.images._compression import zstd
from swarmd.model.names import NAMESPACE_LABEL, built_name
from swarmd.model.node import Role
from swarmd.model.task import Task
from swarmd.ports import DiskSpace, Peer, Reading
from swarmd.sim.fakes.engine import SimEngine
from swarmd.sim.fakes.engine_state import archive_of
from swarmd.sim.fakes.meters import IdleMeters
from swarmd.sim.workloads.client import API, Client, answer
from swarmd.sim.world import Machine
from swarmd.wire.packed import unpack
from tests.sim.helpers.succession import post
from tests.unit.api.access.parts import caller
from tests.unit.daemon.swarm import Swarm

BASE = Random(0).randbytes(200_000)


class Hosts(Swarm):
    """A manager and four workers."""

    def do(self, work: Coroutine[Any, Any, Any]) -> Any:
        return self.loop.run_until_complete(work)

    def ship(self, *layers: bytes, stack: str = "shop") -> str:
        return self.do(Client(self.world).ship(stack, "web", *layers))

    def load(self, service: str, *layers: bytes, known: int = 0) -> str:
        """Upload an image to the manager alone, as `swarmd up` does."""
        config = json.dumps({"rootfs": {"diff_ids": list(map(digest_of, layers))}}).encode()
        name = built_name("shop", service, "amd64", digest_of(config))
        data = zstd.compress(archive_of(config, *layers[known:]))
        self.upload("shop", name, data, query={"name": name, "only": "load"})
        return name

    def having(self, image: str) -> list[Machine]:
        return [one for one in self.world.live() if image in one.engine.images]

    def create(self, name: str, image: str, machine: Machine) -> None:
        template = {
            "ContainerSpec": {"Image": image},
            "Placement": {"Constraints": [f"node.hostname=={machine.name}"]},
            "RestartPolicy": {"Condition": "none"},
        }
        spec = {"Name": name, "Labels": {NAMESPACE_LABEL: "shop"}, "TaskTemplate": template}
        self.do(post(self.first, "service_create", spec))

    def run(self, name: str, image: str, machine: Machine) -> Task:
        self.create(name, image, machine)
        self.do(asyncio.sleep(5))
        view = self.first.daemon.view()
        [task] = view.tasks_of(view.service_named(name).id).values()
        return task

    def upload(self, stack: str, name: str, data: bytes, **more: Any) -> None:
        async def chunks() -> AsyncIterator[bytes]:
            yield data

        parts = {"params": {"id": stack}, "query": {"name": name}, "chunks": chunks(), **more}
        request = Upload(method="POST", target="/", version=API, **parts)
        self.do(answer(self.first, self.first.daemon.images.upload(request)))


@pytest.fixture
def swarm() -> Iterator[Hosts]:
    made = Hosts(hosts=5)
    made.do(made.found())
    for machine in made.world.machines[1:]:
        made.do(made.join(machine, Role.WORKER))
    made.do(asyncio.sleep(5))
    yield made
    made.end()


def test_three_nodes_keep_an_image_and_get_only_the_layers_that_they_lack(swarm: Hosts) -> None:
    first = swarm.ship(BASE, b"1")
    second = swarm.ship(BASE, b"2")
    assert len(swarm.having(first)) == len(swarm.having(second)) == 3
    assert swarm.ship(BASE, b"2") == second
    for machine in swarm.having(second):
        assert [size > len(BASE) for size in machine.engine.loaded] == [True, False]


def test_the_copies_of_one_image_are_found_without_listing_all(swarm: Hosts, monkeypatch) -> None:
    image = swarm.ship(BASE, b"1")
    swarm.do(asyncio.sleep(5))
    monkeypatch.delattr(SimEngine, "image_names")
    daemon = swarm.first.daemon
    assert len(swarm.do(daemon.node.images.keeping.holders(daemon.view(), image))) == 3


def test_a_small_change_is_passed_on_without_an_export_for_a_while(
    swarm: Hosts, monkeypatch: pytest.MonkeyPatch
) -> None:
    exports: list[str] = []
    save = SimEngine.save_image
    monkeypatch.setattr(SimEngine, "save_image", lambda e, one: exports.append(one) or save(e, one))
    monkeypatch.setattr(built, "MOST_BYTES", len(BASE) // 2)
    monkeypatch.setattr(built, "_MAX_UPLOADS_BYTES", 0)
    monkeypatch.setattr(built, "PERIOD_S", 20)

    def count(image: str, *machines: Machine) -> int:
        """The exports since the last call, once the image runs on these machines."""
        for machine in machines:
            assert swarm.run(f"shop_{machine.name}{image[-8:]}", image, machine).is_running
        found = len(exports)
        exports[:] = []
        return found

    first = swarm.ship(BASE, b"1")
    early, late = (one for one in swarm.world.machines if one not in swarm.having(first))
    assert count(first, late) == 3  # it is too large
    second = swarm.ship(BASE, b"2")
    assert (len(swarm.having(second)), count(second)) == (3, 0)
    assert count(second, early) == 1  # which lacks the base too
    third = swarm.ship(BASE, b"3")
    assert count(third, early) == 0
    swarm.do(asyncio.sleep(2 * built.PERIOD_S))
    assert count(third, late) == 1
    assert late.engine.loaded[-1] < len(BASE)


def test_the_oldest_archives_make_room_for_a_new_one() -> None:
    kept = arrivals.Arrivals()
    half = bytes(arrivals.MOST_BYTES // 2)
    for image in "abc":
        kept.add(image, 1, half)
    assert [b"".join(kept.chunks(image, 1) or ()) for image in "abc"] == [b"", half, half]


def test_large_archives_have_room_of_their_own() -> None:
    kept = arrivals.Arrivals()
    large = bytes(arrivals.MOST_BYTES + 1)
    for image, archive in {"a": b"small", "b": large, "c": large, "d": b"small"}.items():
        kept.add(image, 1, archive, len(large))
    assert [kept.chunks(image, 1) is not None for image in "abcd"] == [True, False, True, True]


@pytest.mark.parametrize(("used_bytes", "exports"), [(0, 0), ((8 << 30) - len(BASE), 1)])
def test_a_manager_passes_a_large_upload_on_if_it_has_the_memory(
    swarm: Hosts, monkeypatch: pytest.MonkeyPatch, used_bytes: int, exports: int
) -> None:
    saved: list[str] = []
    save = SimEngine.save_image
    monkeypatch.setattr(SimEngine, "save_image", lambda e, one: saved.append(one) or save(e, one))
    monkeypatch.setattr(IdleMeters, "host", lambda _: Reading(memory_bytes=used_bytes))
    for module in (built, arrivals):
        monkeypatch.setattr(module, "MOST_BYTES", len(BASE) // 2)
    image = swarm.load("web", BASE)
    assert swarm.run("shop_a", image, swarm.world.machines[1]).is_running
    assert len(saved) == exports
    swarm.do(asyncio.sleep(keeping.PERIOD_S))
    assert len(swarm.having(image)) >= 3
    assert bool(saved) == bool(exports)


@pytest.fixture
def slow_copies(monkeypatch: pytest.MonkeyPatch) -> list[int]:
    """Each copy takes 100 s.  For each that has begun, the number of layers that its receiver had."""
    begun = []
    send = copies.Copies.send_layers

    async def send_late(self: copies.Copies, peer: Peer, payload: bytes) -> AsyncIterator[bytes]:
        begun.append(len(unpack(payload, copies.Wanted).chains))
        chunks = [chunk async for chunk in send(self, peer, payload)]
        await asyncio.sleep(100)
        for chunk in chunks:
            yield chunk

    monkeypatch.setattr(copies.Copies, "send_layers", send_late)
    return begun


def test_the_leader_makes_no_spare_copy_while_a_task_waits_for_its_own(
    slow_copies: list[int], swarm: Hosts
) -> None:
    image = swarm.load("web", BASE)
    swarm.create("shop_a", image, swarm.world.machines[1])
    swarm.do(asyncio.sleep(95))
    assert len(slow_copies) == 1
    swarm.do(asyncio.sleep(keeping.PERIOD_S + 110))
    assert len(swarm.having(image)) >= 3


def test_a_task_does_not_hold_the_spare_copies_up_for_ever(
    slow_copies: list[int], swarm: Hosts, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(keeping, "_MAX_DELAY_S", keeping.PERIOD_S)
    swarm.create("shop_a", swarm.load("web", BASE), swarm.world.machines[1])
    swarm.do(asyncio.sleep(95))
    assert len(slow_copies) > 1


def test_a_node_fetches_a_new_base_once_for_the_tasks_of_two_images(
    slow_copies: list[int], swarm: Hosts
) -> None:
    node = swarm.world.machines[1]
    images = swarm.load("web", BASE, b"web"), swarm.load("job", BASE, b"job", known=1)
    for name, image in zip(("shop_web", "shop_job"), images, strict=True):
        swarm.create(name, image, node)
    swarm.do(asyncio.sleep(205))
    assert slow_copies[:2] == [0, 2]
    assert [size > len(BASE) for size in node.engine.loaded] == [True, False]


def test_any_other_node_gets_it_with_a_task_and_asks_no_registry(swarm: Hosts) -> None:
    image = swarm.ship(BASE, b"1")
    other = next(one for one in swarm.world.machines if one not in swarm.having(image))
    assert swarm.run("shop_a", image, other).is_running
    assert len(swarm.having(image)) == 4
    # The simulated registry has every image.
    lost = built_name("shop", "web", "amd64", digest_of(b""))
    assert "deploy with --build" in swarm.run("shop_b", lost, other).status.err


def test_the_leader_replaces_a_lost_copy_and_passes_over_a_wrong_one(
    swarm: Hosts, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(built, "MOST_BYTES", 0)  # each copy comes from an engine
    monkeypatch.setattr(built, "_MAX_UPLOADS_BYTES", 0)
    image = swarm.ship(BASE, b"1")
    swarm.run("shop_a", image, swarm.first)
    manager, lost, _ = swarm.having(image)
    good = manager.engine.built[image]
    manager.engine.built[image] = (*good[:-1], b"another")
    swarm.world.kill(lost)
    swarm.do(asyncio.sleep(3 * keeping.PERIOD_S))
    assert [one.engine.built[image] for one in swarm.having(image)[1:]] == [good, good]


def test_an_image_stays_as_long_as_a_revision_names_it(
    swarm: Hosts, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(built, "GRACE_S", 100)
    monkeypatch.setattr(built, "PERIOD_S", 20)
    used = swarm.ship(BASE, b"1")
    unused = swarm.ship(BASE, b"2")
    swarm.run("shop_a", used, swarm.first)
    swarm.do(asyncio.sleep(10))  # the removal is another revision
    swarm.do(Client(swarm.world).write("service_remove", "DELETE", "shop_a"))
    swarm.do(asyncio.sleep(60))
    assert not list(swarm.first.daemon.view().all_specs())
    assert len(swarm.having(unused)) == 3
    swarm.do(asyncio.sleep(80))
    assert (len(swarm.having(used)), swarm.having(unused)) == (3, [])


def test_a_caller_ships_only_its_own_content_under_the_names_of_its_stack(swarm: Hosts) -> None:
    theirs = swarm.ship(BASE, stack="bank")
    config = swarm.first.engine.built[theirs][0]
    limited = caller("deploy", "shop", "build")
    own = theirs.replace("/bank/", "/shop/")
    whole = gzip.compress(archive_of(config, BASE))
    with pytest.raises(NotFoundError, match="limited to shop"):
        swarm.upload("bank", theirs, whole, caller=limited)
    with pytest.raises(NotPermittedError, match="needs the grant build"):
        swarm.upload("shop", own, whole, caller=caller("deploy", "shop", "managers"))
    for name, data, said in (
        (theirs, whole, "name the image swarmd.invalid/shop/"),
        ("busybox:latest", whole, "name the image"),
        (own, gzip.compress(archive_of(config)), "lacks the layer"),  # which only `bank` has
        (own, gzip.compress(archive_of(b"{}", BASE)), "does not match"),
        (own, whole[:100], "truncated"),
        (own, b"no archive" * 100, "damaged"),
    ):
        with pytest.raises(BadRequestError, match=said):
            swarm.upload("shop", name, data, caller=limited)
    assert swarm.first.engine.images == {theirs}
    swarm.upload("shop", own, whole, caller=limited)
    assert len(swarm.having(own)) == 3


def test_a_caller_learns_where_its_own_images_are_and_nothing_of_others(swarm: Hosts) -> None:
    def ask(route: str, stack: str, name: str) -> Any:
        parts = {"params": {"id": stack}, "query": {"name": name}}
        request = Request(
            method="GET", target="/", version=API, caller=caller("deploy", "shop", "build"), **parts
        )
        handler = swarm.first.daemon.images.handlers()[route]
        return json.loads(swarm.do(answer(swarm.first, handler(request))).body)

    own = swarm.ship(b"own")
    theirs = swarm.ship(b"theirs", stack="bank")
    assert ask("stack_layers", "shop", "")["Chains"] == [digest_of(b"own")]
    assert ask("stack_image_nodes", "shop", own)["Nodes"] == [one.name for one in swarm.having(own)]
    assert ask("stack_image_nodes", "shop", theirs.replace("/bank/", "/shop/")) == {"Nodes": []}
    for route in ("stack_layers", "stack_image_nodes"):
        with pytest.raises(NotFoundError, match="limited to shop"):
            ask(route, "bank", theirs)


def test_an_upload_leaves_room_on_the_disk(swarm: Hosts, monkeypatch: pytest.MonkeyPatch) -> None:
    async def nearly_full(_self: IdleMeters, _path: str) -> DiskSpace:
        return DiskSpace(total_bytes=100 << 30, used_bytes=(98 << 30) - len(BASE))

    monkeypatch.setattr(IdleMeters, "disk", nearly_full)
    with pytest.raises(BadRequestError, match="too large for the free space"):
        swarm.ship(BASE)
    assert len(swarm.having(swarm.ship(b"small"))) == 3


def test_a_node_that_cannot_take_its_copy_is_named_and_gets_it_later(swarm: Hosts) -> None:
    async def only_the_first_has_room(images: built.BuiltImages) -> int:
        return 1 << 30 if images is own.built else 0

    own = swarm.first.daemon.node.images
    warnings = []
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(built.BuiltImages, "_measure_room", only_the_first_has_room)
        image = swarm.ship(BASE)
        kept = swarm.do(own.keeping.spread(swarm.first.daemon.view(), [image]))[image]
        assert swarm.run("shop_a", image, swarm.first).is_running
    warn_of_missing_copies("web", {"Problems": kept.problems}, warnings.append)
    assert f"too few copies: {swarm.world.machines[1].name}: not copied from" in warnings[0]
    assert "too large for the free space" in warnings[0]
    swarm.do(asyncio.sleep(2 * keeping.PERIOD_S))
    assert len(swarm.having(image)) == 3
