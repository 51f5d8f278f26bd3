"""The console protects a project, and its edits keep that."""

import pytest

from tests.unit.advice.helpers.chores import do, judge, plan
from tests.unit.protection.conftest import PROTECT, Blog

pytestmark = pytest.mark.data


def test_the_mark_is_green_only_with_a_backup_and_a_fail_over(blog: Blog) -> None:
    assert "makes no backups" in do(blog, "protect")["risks"][0]
    assert judge() == ("unsaved", "it has no backup")
    blog.run(PROTECT)
    assert judge() == ("protected", "")
    assert not [d for d in plan("edit")["differences"] if "swarmd.mirror" in str(d["Fields"])]
    do(blog, "unprotect")
    assert judge() == ("ageing", "no further backup is scheduled")
