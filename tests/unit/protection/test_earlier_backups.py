"""What `status` advises when a slot's last backup is older than its service."""

import pytest

from swarmd.store.losses import find_last_backup
from tests.advice import find_commands
from tests.unit.protection.conftest import DB, PROTECT, WEB, Blog

pytestmark = pytest.mark.data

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
