"""What `status` advises when a slot's last backup is older than its service."""

import pytest

from swarmd.store.losses import find_last_backup
from tests.advice import find_commands
from tests.unit.protection.conftest import DB, PROTECT, WEB, Blog

pytestmark = pytest.mark.slow

DOUBT = "may lack the data of its last backup"


@pytest.mark.parametrize(("flags", "is_in_doubt"), [("", False), ("--volumes --yes", True)])
def test_a_move_changes_no_doubt(one_host: Blog, flags: str, *, is_in_doubt: bool) -> None:
    blog = one_host
    blog.up(db=DB)
    blog.write("db", "data", "a row")
    blog.run(PROTECT)
    blog.run(f"swarmd down {flags}")
    blog.up(db=DB)
    blog.grow("worker")
    blog.run("swarmd volume move blog_db")
    assert (DOUBT in blog.user.run(blog.swarm.first, "swarmd status").out) == is_in_doubt


def test_a_backup_that_has_failed_its_trial_is_not_the_first_choice(one_host: Blog) -> None:
    blog = one_host
    blog.up(db=DB)
    blog.write("db", "data", "a row")
    blog.run(PROTECT)
    blog.run("swarmd down --volumes --yes")
    blog.up(db=DB)
    blog.write("db", "data", "a new row")
    contents = blog.world.storage.contents
    contents.update({key: {} for key, saved in contents.items() if "blog_data" in saved})
    blog.run("swarmd volume restore --trial blog_db", 1)
    status = blog.run("swarmd status")
    assert "although its trial has failed" in status
    blog.run(find_commands(status)[0])
    assert "Nothing is wrong" in blog.run("swarmd status")
    assert "a new row" in blog.read("db", "data")


def test_a_new_owner_gets_the_backup_of_one_that_has_no_volumes_any_more(one_host: Blog) -> None:
    blog = one_host
    blog.up(web=WEB | {"depends_on": [], "volumes": DB["volumes"]})
    blog.write("web", "data", "a row")
    blog.run(PROTECT)
    backup = find_last_backup(blog.view, ("blog_web", 1))
    blog.up(db=DB, web=WEB | {"volumes": []})
    assert find_last_backup(blog.view, ("blog_db", 1)).id == backup.id
    blog.run("swarmd volume restore blog_db")
    assert "a row" in blog.read("db", "data")


@pytest.mark.parametrize(("first_name", "last_host"), [("db", "h1"), ("db", "h3"), ("old", "h3")])
def test_the_first_advice_after_two_moves_keeps_the_newer_writes(
    one_host: Blog, first_name: str, last_host: str
) -> None:
    blog = one_host
    redeploy_after_backup(blog, first_name, "swarmd down")
    backup, restore, *_ = advise_after_moves(blog, "h2", last_host)
    assert restore == "swarmd volume restore blog_db.1"
    blog.run(backup)
    assert "a new row" in blog.read("db", "data")
    assert DOUBT not in blog.run("swarmd status")


@pytest.mark.parametrize("hosts", [("h2",), ("h2", "h3")])
def test_the_first_advice_for_removed_volumes_is_a_restore_after_moves_too(
    one_host: Blog, hosts: tuple[str, ...]
) -> None:
    blog = one_host
    redeploy_after_backup(blog, "db", "swarmd down --volumes --yes")
    blog.run(advise_after_moves(blog, *hosts)[0])
    assert "a row" in blog.read("db", "data")


def redeploy_after_backup(blog: Blog, first_name: str, removal: str) -> None:
    blog.up(**{first_name: DB})
    blog.write(first_name, "data", "a row")
    blog.run(PROTECT)
    blog.run(removal)
    blog.up(db=DB)
    blog.write("db", "data", "a new row")


def advise_after_moves(blog: Blog, *hosts: str) -> list[str]:
    blog.grow("worker")
    for host in hosts:
        blog.run(f"swarmd volume move blog_db {host}")
    return find_commands(blog.run("swarmd status").partition(DOUBT)[2])
