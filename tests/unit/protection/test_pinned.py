"""A constraint pins a database to one of three hosts, as in most stacks of Docker's swarm."""

import pytest

from swarmd.errors import PreconditionError
from swarmd.model.storage.volumes import FAILOVER_MAX_LOSS, MIRROR
from swarmd.sim.fakes.pool import SimPoolMaker
from tests.advice import find_commands
from tests.sim.commands import docker
from tests.unit.protection.conftest import PROTECT, Blog

pytestmark = pytest.mark.slow

PIN = "node.labels.db == true"
LABEL = "swarmd node update --label-add db=true h1"


def deploy(blog: Blog, image: str = "app:1", pin: str = PIN, more: tuple[str, ...] = ()) -> None:
    db = {
        "image": "mariadb",
        "volumes": ["data:/var/lib/mysql", *more],
        "deploy": {"placement": {"constraints": [pin]}},
    }
    blog.write_file(db=db, web={"image": image})
    blog.user.turn_to(blog.swarm.first)
    ran = docker.deploy("blog", sorted)
    assert ran.code == 0, ran.err
    blog.user.wait(30)


def find_task(blog: Blog, name: str = "db"):
    tasks = blog.view.tasks_of(blog.view.service_named(f"blog_{name}").id).values()
    (task,) = [task for task in tasks if task.is_wanted and task.is_running]
    return task


def check_nothing_stops_it(blog: Blog, image: str, **keys: object) -> None:
    task = find_task(blog)
    blog.run("swarmd volume backup blog_db")
    deploy(blog, image, **keys)
    assert blog.view.spec_of(find_task(blog, "web")).image.startswith(image)
    assert find_task(blog).id == task.id


@pytest.fixture
def pinned(one_host: Blog) -> Blog:
    one_host.grow()
    one_host.run("swarmd node update --label-add db=true h2")
    deploy(one_host)
    one_host.write("db", "data", "a row")
    return one_host


def test_no_backup_and_no_release_stops_it_and_a_release_can_be_undone(pinned: Blog) -> None:
    blog = pinned
    said = blog.run(f"{PROTECT} blog")
    assert "Make a pool for snapshots in a new file on h2." in said
    assert "each backup stops" not in said.lower()
    assert [bool(machine.engine.has_pool) for machine in blog.world.machines] == [
        False,
        True,
        False,
    ]
    assert "To protect" not in blog.run("swarmd protect blog")
    check_nothing_stops_it(blog, "app:2")
    blog.write("db", "data", "a later row")
    blog.run("swarmd stack rollback --with-data --yes --no-resolve-image blog")
    assert {"a row", "a later row"} & set(blog.read("db", "data")) == {"a row"}
    check_nothing_stops_it(blog, "app:3")


def test_it_stays_in_its_pool_with_a_restore_a_new_volume_and_a_reboot(pinned: Blog) -> None:
    blog = pinned
    blog.run(f"{PROTECT} blog")
    blog.run("swarmd volume restore blog_db")
    assert "a row" in blog.read("db", "data")
    check_nothing_stops_it(blog, "app:2")
    more = ("more:/more",)
    deploy(blog, "app:2", more=more)
    check_nothing_stops_it(blog, "app:3", more=more)
    host = blog.find_host("db")
    blog.lose(host)
    blog.start(host)
    blog.user.wait(30)
    check_nothing_stops_it(blog, "app:4", more=more)


def test_the_constraint_is_named_everywhere_and_its_advice_gives_a_mirror(pinned: Blog) -> None:
    blog = pinned
    advice = [LABEL, "swarmd protect blog"]
    dry_run = blog.run(f"{PROTECT} --dry-run blog")
    assert "add --backup-to" not in dry_run
    texts = [
        blog.run("swarmd protect --yes blog", 1),
        dry_run.partition("What it leaves without a copy")[2],
        blog.run(f"{PROTECT} blog").partition("Still exposed")[2],
        blog.run("swarmd service explain blog_db"),
        status := blog.run("swarmd status"),
    ]
    for text in texts:
        assert f"no other running host meets the constraint {PIN}" in text
        assert find_commands(text)[:2] == advice
    assert "Nothing is wrong" in status

    task = find_task(blog)
    blog.run(LABEL)
    assert "short stop" not in blog.run("swarmd protect --yes blog")
    assert {MIRROR, FAILOVER_MAX_LOSS} <= blog.labels("db").keys()
    assert find_task(blog).id == task.id
    assert "constraint" not in blog.run("swarmd status")


def test_after_a_fail_over_the_label_of_the_lost_host_is_named(pinned: Blog) -> None:
    blog = pinned
    blog.run("swarmd node update --label-add db=true h3")
    blog.run(f"{PROTECT} blog")
    blog.user.wait(30)
    blog.lose(blog.find_host("db"))
    assert "a row" in blog.read("db", "data")
    blog.user.wait(30)
    check_nothing_stops_it(blog, "app:2")
    for command in ("status --all", "service explain blog_db", "protect --dry-run blog"):
        said = blog.user.run(blog.swarm.first, f"swarmd {command}").out
        assert LABEL in find_commands(said)
        assert "node add" not in said


def test_a_constraint_that_no_label_meets_is_to_be_dropped(one_host: Blog) -> None:
    blog = one_host
    blog.grow()
    deploy(blog, pin="node.hostname == h2")
    blog.run(f"{PROTECT} blog")
    drop, protect, *_ = find_commands(blog.run("swarmd status"))
    assert "--constraint-rm 'node.hostname == h2' blog_db" in drop
    blog.run(drop)
    blog.user.wait(20)
    blog.run(f"{protect} --yes")
    assert MIRROR in blog.labels("db")
    assert blog.find_host("db").name == "h2"


def test_a_host_that_can_have_no_pool_still_gets_backups(pinned: Blog, monkeypatch) -> None:
    async def refuse(*_: object) -> int:
        raise PreconditionError("its kernel has no btrfs")

    monkeypatch.setattr(SimPoolMaker, "check", refuse)
    said = pinned.run(f"{PROTECT} blog")
    assert "each backup stops db" in said
    assert "A pool would end the stops of db, but h2 can have no pool: its kernel" in said
    assert "Each backup and each release stops db" in said


@pytest.mark.parametrize("labels", [{}, {"swarmd.sticky": "yes"}], ids=["plain", "sticky"])
def test_a_service_with_only_a_host_folder_gets_backups(one_host: Blog, labels: dict) -> None:
    blog = one_host
    blog.grow()
    deploy = {"labels": labels}
    blog.write_file(dumps={"image": "busybox", "volumes": ["/srv/dumps:/dumps"], "deploy": deploy})
    assert docker.deploy("blog", sorted).code == 0
    blog.user.wait(10)
    home = blog.find_host("dumps")
    home.engine.directories["/srv/dumps"] = ("a dump",)
    blog.user.wait(20)
    said = blog.run(f"{PROTECT} blog")
    assert "has no copy" not in said
    assert "no further backup is scheduled" not in said
    assert docker.deploy("blog", sorted).code == 0
    assert blog.labels("dumps")["swarmd.backup"] == "@daily"
    assert "swarmd.mirror" not in blog.labels("dumps")
    assert not any(machine.engine.has_pool for machine in blog.world.machines)
    home.engine.directories["/srv/dumps"] = ("damage",)
    blog.run("swarmd volume restore blog_dumps")
    assert home.engine.directories["/srv/dumps"] == ("a dump",)
