"""`swarmd protect` meets the rollback with data."""

import pytest

from swarmd.model.rollout import SAVE_BEFORE_RELEASE
from tests.unit.protection.conftest import DB, PROTECT, WEB, Blog

pytestmark = pytest.mark.slow

UNDO = "swarmd stack rollback --with-data --yes blog"


def test_only_what_was_saved_since_the_homes_were_joined_goes_back(one_host: Blog) -> None:
    blog, db = one_host, DB | {"deploy": {"labels": {SAVE_BEFORE_RELEASE: "yes"}}}
    for machine in blog.world.machines:
        machine.engine.has_pool = True
    blog.grow()
    blog.deploy(db=db)
    blog.up(db=db, web=WEB | {"image": "app:2"})
    blog.run(PROTECT)
    assert "got one home" in blog.run(UNDO, 1)
    blog.up(db=db, web=WEB | {"image": "app:3"})
    blog.write("db", "data", "a later row")
    assert "since its snapshot" in blog.run(UNDO)
    assert "a later row" not in blog.read("db", "data")
    assert "a row" in blog.read("db", "data")
    assert "an upload" in blog.read("web", "files")
