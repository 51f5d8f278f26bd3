"""An image that no registry has is on further nodes, or else its lack is told."""

import pytest

from swarmd.agent.actions import Pull
from swarmd.dispatcher.local_images import describe_missing_image
from swarmd.errors import EngineError, NotPermittedError
from swarmd.images.holding import LEASE_S
from swarmd.images.sources import send_image
from swarmd.ports import Peer
from swarmd.sim.fakes.engine import SimEngine
from swarmd.sim.workloads.client import Client
from swarmd.sim.world import Machine
from swarmd.wire.packed import pack
from tests.unit.protection.conftest import DB, Blog

pytestmark = pytest.mark.slow

FIVE_HOSTS = pytest.mark.parametrize("one_host", [5], indirect=True)


def create(blog: Blog, image: str, host: Machine, flags: str = "") -> None:
    """The service blog_web starts on that host, and may go anywhere."""
    place = f"--prefer node.hostname=={host.name} --label com.docker.stack.namespace=blog"
    blog.run(f"swarmd service create -d --no-resolve-image --name blog_web {place} {flags} {image}")
    blog.user.wait_until(lambda: blog.find_host("web") is host)


def describe(blog: Blog, host: Machine) -> str:
    return describe_missing_image(blog.view, blog.view.service_named("blog_web"), host.node_id)


def list_holding(blog: Blog) -> list[str]:
    return [machine.name for machine in blog.world.live() if machine.engine.held_images]


def add_workers(blog: Blog) -> list[Machine]:
    workers = blog.world.machines[3:]
    for machine in workers:
        blog.join(machine, blog.swarm.first, "worker")
    blog.user.wait(5)
    return workers


@FIVE_HOSTS
@pytest.mark.parametrize("kind", ["an id on a worker", "a tag on a manager"])
def test_a_task_outlives_the_host_that_has_built_its_image(one_host: Blog, kind: str) -> None:
    blog = one_host
    blog.grow()
    worker, last = add_workers(blog)
    origin = worker if kind == "an id on a worker" else blog.swarm.second
    image_id = origin.engine.build_image("by-hand")
    create(blog, image_id if origin is worker else "by-hand", origin)
    if origin is worker:
        assert "no other node has a copy" in describe(blog, origin)
    revisions = blog.view.stacks()["blog"].keys()
    blog.user.wait(25)
    assert describe(blog, origin) == ""
    assert blog.view.stacks()["blog"].keys() == revisions
    for machine in blog.world.machines:
        machine.engine.prune_images()
    assert all(image_id in machine.engine.images for machine in blog.world.machines[:3])

    for machine in blog.world.machines:
        machine.engine.prune_images(with_containers=True)
    blog.user.wait(45)
    assert list_holding(blog) == ["h1", "h2", "h3"]
    assert "Nothing is wrong" in blog.run("swarmd status")
    # The task's next node has no copy yet.
    for machine in blog.world.machines:
        if machine not in (origin, last):
            blog.run(f"swarmd node update --availability pause {machine.name}")
    blog.lose(origin)
    blog.user.wait_until(lambda: blog.find_host("web") is last, 60)
    assert image_id in last.engine.images

    blog.run("swarmd service rm blog_web")
    blog.user.wait(15)
    assert list_holding(blog) == []


def test_hosts_that_join_get_the_image_and_a_mirror_starts_a_tag_from_its_copy(
    one_host: Blog,
) -> None:
    blog = one_host
    origin = blog.swarm.first
    origin.engine.build_image("by-hand")
    blog.up(web={**DB, "image": "by-hand"})
    blog.write("web", "data", "a row")
    blog.user.wait(60)
    assert describe(blog, origin) == "", "it has nowhere to go"
    blog.grow()
    blog.run("swarmd protect --yes")
    blog.user.wait(120)
    assert [mirror.image_problem for mirror in blog.view.mirrors().values()] == [""]
    for machine in blog.world.machines:
        machine.engine.prune_images()
    blog.swarm.first = blog.swarm.second
    blog.lose(origin)
    assert "a row" in blog.read("web", "data")
    assert blog.find_host("web") is not origin


def test_a_workers_tag_is_not_copied_but_named_until_it_is_loaded(one_host: Blog) -> None:
    blog = one_host
    blog.grow("worker")
    manager, origin, other = blog.world.machines
    image_id = origin.engine.build_image("by-hand")
    create(blog, "by-hand", origin)
    blog.user.wait(60)
    assert image_id not in manager.engine.images | other.engine.images
    assert describe(blog, origin) == (
        "no registry has its image by-hand:latest, and no other node has a copy"
    )
    assert describe(blog, other) == ""
    status = blog.run("swarmd status")
    assert "only h2 has the image of blog_web" in status
    assert "docker save by-hand" in " ".join(status.split())

    other.engine.build_image("by-hand")
    blog.user.wait(45)
    other.engine.prune_images()
    assert (describe(blog, origin), "by-hand" in other.engine.images) == ("", True)
    assert "has the image" not in blog.user.run(manager, "swarmd status").out
    blog.lose(other)
    assert "no other node has a copy" in describe(blog, origin)


@pytest.mark.parametrize("cause", ["the copies fail", "the service shares nothing"])
def test_an_image_without_copies_is_a_problem(
    one_host: Blog, monkeypatch: pytest.MonkeyPatch, cause: str
) -> None:
    async def fail(*_: object) -> str:
        raise EngineError(500, "no space left on device")

    blog = one_host
    blog.grow()
    origin = blog.swarm.second
    image_id = origin.engine.build_image("by-hand")
    with monkeypatch.context() as patch:
        flags = "--label swarmd.share-image=no"
        if cause == "the copies fail":
            flags = ""
            patch.setattr(SimEngine, "load_image", fail)
        create(blog, image_id, origin, flags)
        blog.user.wait(60)
        assert "only h2 has the image of blog_web" in blog.run("swarmd status")
    blog.run("swarmd service update -d --label-add swarmd.share-image=yes blog_web")
    blog.user.wait(60)
    assert "Nothing is wrong" in blog.run("swarmd status")


def test_a_service_gets_no_copy_of_an_image_that_it_has_never_run(one_host: Blog) -> None:
    blog = one_host
    blog.grow("worker")
    manager, worker, _ = blog.world.machines
    secret = manager.engine.build_image("private")
    flags = "-d --no-resolve-image --constraint node.hostname==h2"
    blog.run(f"swarmd service create {flags} --name thief {secret}")
    blog.user.wait(60)
    assert secret not in worker.engine.images

    manager.engine.build_image("by-hand")
    create(blog, "by-hand", manager)
    blog.user.wait(25)
    stored = blog.view.current(blog.view.service_named("blog_web"))
    request = pack(Pull(image="by-hand", version=(stored.service_id, stored.version)))
    peer = Peer(node_id=worker.node_id)
    chunks = send_image(SimEngine(manager.engine, lambda: True), blog.view, None, peer, request)
    with pytest.raises(NotPermittedError, match="only the image that it has run"):
        blog.swarm.loop.run_until_complete(anext(chunks))


def test_a_build_is_held_until_another_replaces_it_but_not_without_a_leaders_word(
    one_host: Blog,
) -> None:
    blog = one_host
    blog.grow("worker")
    manager, worker, _ = blog.world.machines
    ship = Client(blog.world).ship
    first, second = (
        blog.swarm.loop.run_until_complete(ship("blog", "web", layer)) for layer in (b"1", b"2")
    )
    create(blog, first, manager)
    blog.user.wait(15)
    assert worker.engine.held_images == {first}
    blog.run(f"swarmd service update -d --no-resolve-image --image {second} blog_web")
    blog.user.wait(30)
    assert worker.engine.held_images == {second}

    blog.stop(manager)
    blog.user.wait(2 * LEASE_S)
    assert worker.engine.held_images == {second}
    blog.start(manager)
    blog.run("swarmd service rm blog_web")  # before this leader has asked any node
    blog.user.wait(LEASE_S + 30)
    assert list_holding(blog) == []


@FIVE_HOSTS
def test_a_service_that_must_stay_off_the_managers_puts_no_image_there(one_host: Blog) -> None:
    blog = one_host
    blog.grow()
    origin, other = add_workers(blog)
    image_id = origin.engine.build_image("by-hand")
    create(blog, image_id, origin, "--constraint node.role!=manager")
    blog.user.wait(70)
    assert [host for host in blog.world.machines if image_id in host.engine.images] == [
        origin,
        other,
    ]
    assert "Nothing is wrong" in blog.run("swarmd status")
