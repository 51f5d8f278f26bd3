"""An undo restores no host folder, so it must not start an older image on a database in one."""

import pytest

from tests.advice import find_commands
from tests.sim.commands import docker
from tests.unit.protection.conftest import PROTECT, Blog

pytestmark = pytest.mark.slow

UNDO = "swarmd stack rollback --with-data --yes --no-resolve-image blog"
FOLDER = "/srv/db"


def release(blog: Blog, version: int, target: str = "/var/lib/mysql") -> None:
    db = {"image": f"mariadb:{version}", "volumes": [f"{FOLDER}:{target}"]}
    blog.write_file(db=db, web={"image": f"app:{version}", "volumes": ["files:/files"]})
    assert docker.deploy("blog", sorted).code == 0
    blog.user.wait(30)


def migrate(blog: Blog, target: str = "/var/lib/mysql") -> None:
    blog.user.turn_to(blog.swarm.first)
    release(blog, 1, target)
    blog.find_host("db").engine.directories[FOLDER] = ("a row",)
    blog.write("web", "files", "an upload")
    blog.user.wait(20)
    blog.run(f"{PROTECT} blog")
    release(blog, 2, target)
    blog.find_host("db").engine.directories[FOLDER] = ("migrated",)
    blog.write("web", "files", "a later upload")


def read_image(blog: Blog) -> str:
    return blog.view.spec(blog.view.service_named("blog_db")).image.partition("@")[0]


def test_the_undo_is_refused_with_steps_that_bring_everything_back(one_host: Blog) -> None:
    blog = one_host
    migrate(blog)
    refusal = blog.run(UNDO, 1)
    assert f"blog_db has its database in the host's folder {FOLDER}" in refusal
    assert read_image(blog) == "mariadb:2"
    *preparations, rollback, start = find_commands(refusal)
    for command in preparations:
        blog.run(command)
        blog.user.wait(10)
        assert blog.find_host("db") is None
    blog.run(f"{rollback} --no-resolve-image")
    blog.run(start)
    assert read_image(blog) == "mariadb:1"
    rows = blog.find_host("db").engine.directories[FOLDER]
    assert {"a row", "migrated"} & set(rows) == {"a row"}
    assert {"an upload", "a later upload"} & set(blog.read("web", "files")) == {"an upload"}


def test_another_folder_of_a_database_does_not_prevent_it(one_host: Blog) -> None:
    migrate(one_host, "/dumps")
    assert f"{FOLDER} is not restored" in one_host.run(UNDO)
