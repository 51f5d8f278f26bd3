"""No command cuts the project's prefix from a name that the file gives in full."""

import json
from pathlib import Path

import pytest

from tests.unit.advice.conftest import Site
from tests.unit.advice.helpers.projects import UP

pytestmark = pytest.mark.slow


def declare(**keys: object) -> None:
    files = {
        "name": "blog",
        "services": {"app": {"image": "busybox", "networks": ["front", "back"], **keys}},
        "networks": {"front": {"name": "blog_outer"}, "back": {}},
        "volumes": {"data": {"name": "blog_rows"}},
    }
    Path("compose.yaml").write_text(json.dumps(files))


@pytest.mark.parametrize(("down", "back"), [("down", "back"), ("down -p blog", "blog_back")])
def test_the_history_a_rollback_and_down_print_names_that_exist(
    site: Site, monkeypatch: pytest.MonkeyPatch, down: str, back: str
) -> None:
    monkeypatch.chdir(site.folder)
    monkeypatch.setenv("DOCKER_CONFIG", str(site.folder))
    host = site.swarm.first
    declare()
    site.user.ok(host, UP)
    declare(volumes=["data:/data"])
    site.user.ok(host, UP)
    assert "blog_outer" in site.user.ok(host, "swarmd stack history blog")
    planned = site.user.run(host, "swarmd stack rollback --dry-run blog").out
    assert "blog_rows:/data" in planned
    removed = site.user.ok(host, f"swarmd {down} --volumes")
    for words in ("network blog_outer\n", f"network {back}\n", "volume blog_rows "):
        assert f"Removing {words}" in removed
