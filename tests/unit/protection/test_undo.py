"""`swarmd protect` meets the rollback with data."""

import pytest

from swarmd.model.deployment.rollout import SAVE_BEFORE_RELEASE
from tests.advice import find_commands
from tests.sim.commands import ways
from tests.unit.protection.conftest import DB, PROTECT, WEB, Blog

pytestmark = pytest.mark.slow

UNDO = "swarmd stack rollback --with-data --yes blog"


def test_only_what_was_saved_since_the_homes_were_joined_goes_back(one_host: Blog) -> None:
    blog = one_host
    db = DB | {"deploy": {"labels": {SAVE_BEFORE_RELEASE: "yes"}}}
    for machine in blog.world.machines:
        machine.engine.has_pool = True
    blog.grow()
    blog.deploy(db=db)
    blog.up(db=db, web=WEB | {"image": "app:2"})
    blog.run(PROTECT)
    assert "got one home" in blog.run(UNDO, 1)
    blog.up(db=db, web=WEB | {"image": "app:3"})
    blog.write("db", "data", "a later row")
    assert "to blog_db and blog_web since their snapshot" in blog.run(UNDO)
    assert "a later row" not in blog.read("db", "data")
    assert "a row" in blog.read("db", "data")
    assert "an upload" in blog.read("web", "files")


def test_no_prune_takes_an_image_that_an_undo_needs(one_host: Blog) -> None:
    blog = one_host
    engine = blog.swarm.first.engine
    former = engine.build_image("by-hand:1")
    engine.build_image("by-hand:2")
    blog.up(db=DB, web=WEB | {"image": "by-hand:1"})
    blog.run(PROTECT)
    blog.up(db=DB, web=WEB | {"image": "by-hand:2"})
    blog.user.wait(60)
    for container in list(engine.containers.values()):
        if container.status != "running":
            engine.lose(container.id)
    engine.prune_images()
    assert former in engine.images
    blog.run(UNDO)
    assert "Only the data would change" in blog.run(f"{UNDO} --dry-run")


@pytest.mark.parametrize("way", ["console", "branch", "app"])
def test_each_way_of_a_release_saves_the_data(one_host: Blog, way: str) -> None:
    blog = one_host

    def release(image: str) -> None:
        blog.write_file(db=DB | {"image": image})
        if way == "app":
            ways.install("blog", lambda line: blog.user.run(blog.swarm.first, f"swarmd {line}"), "")
        else:
            blog.user.turn_to(blog.swarm.first)
            assert (ways.upload if way == "console" else ways.push)("blog").code == 0
        blog.user.wait(60)

    if way == "console":  # an upload of a new name makes a plain stack
        blog.up(db=DB)
    release("mariadb:1")
    blog.run(PROTECT)
    if way == "app":  # the repository is enough
        blog.run("swarmd protect --off -y")
    blog.write("db", "data", "a row")
    release("mariadb:2")
    blog.write("db", "data", "damage")
    blog.run("swarmd stack rollback --with-data --yes blog")
    assert {"a row", "damage"} & set(blog.read("db", "data")) == {"a row"}


@pytest.mark.parametrize("redos", [0, 1])
def test_a_plain_up_does_not_deploy_the_undone_image_again(one_host: Blog, redos: int) -> None:
    blog = one_host
    registry = one_host.world.registry

    def find_digest() -> str:
        return blog.view.current(blog.view.service_named("blog_db")).image_digest

    registry.push("mariadb:1")
    blog.write_file(db=DB | {"image": "mariadb:1"})
    blog.run("swarmd up")
    blog.run(PROTECT)
    good = find_digest()
    registry.push("mariadb:1")
    blog.run("swarmd pull")
    assert "gets the other" in blog.run("swarmd up")
    printed = blog.run(UNDO)
    for _ in range(redos * 2):
        printed = blog.run(f"{find_commands(printed.partition('To undo this')[2])[0]} --yes")
    for command in ("swarmd ps", "swarmd down"):
        blog.run(command)
        assert "was undone" in blog.run("swarmd up")
        assert find_digest() == good
    blog.run("swarmd up --pull always")
    assert find_digest() != good
