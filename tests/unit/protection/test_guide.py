"""The commands of docs/guide/protect.md, typed in their order on simulated hosts."""

import re

import pytest

from tests import guide
from tests.unit.protection.conftest import DB, WEB, Blog

pytestmark = pytest.mark.slow


def test_each_command_works_and_the_data_stays(blog: Blog) -> None:
    page = (guide.GUIDE / "protect.md").read_text()
    page = page.replace("s3.example.com", "127.0.0.1:1").replace(" shop\n", " blog\n")
    for _, command, _ in guide.find_steps(page):
        if "--with-data" in command:
            blog.up(db=DB, web={**WEB, "image": "busybox:2"})
            blog.write("db", "data", "damage")
        blog.run(re.sub(r"swarmd (protect(?! --trial)|stack rollback)", r"\g<0> --yes", command))
        blog.user.wait(30)
        rows = blog.read("db", "data")
        assert ("a row" in rows, "damage" in rows) == (True, False), command
    assert "swarmd.backup" not in blog.labels("db") | blog.labels("web")
