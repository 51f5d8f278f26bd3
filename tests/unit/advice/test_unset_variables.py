"""`stack deploy` refuses an unset variable that would blank a deployed value."""

import json
from pathlib import Path

import pytest

from tests.unit.advice.conftest import Site
from tests.unit.advice.helpers.daily import list_tasks, run

pytestmark = pytest.mark.slow

DEPLOY = "swarmd stack deploy --detach=false -c compose.yaml blog"


@pytest.fixture(autouse=True)
def _enter(site: Site, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(site.folder)
    monkeypatch.setenv("DOCKER_CONFIG", str(site.folder))


def write(variable: str) -> None:
    web = {"image": "app:1", "environment": [variable, "OPTIONAL=${NEVER_SET}"]}
    Path("compose.yaml").write_text(json.dumps({"services": {"web": web}}))


@pytest.mark.parametrize("variable", ["DB_KEY=${DB_KEY}", "DB_KEY"])
def test_a_deployed_value_is_blanked_only_on_request(
    site: Site, monkeypatch: pytest.MonkeyPatch, variable: str
) -> None:
    write(variable)
    monkeypatch.setenv("DB_KEY", "open sesame")
    run(site, DEPLOY)
    run(site, DEPLOY)
    (task,) = list_tasks(site, "web")
    monkeypatch.delenv("DB_KEY")
    for command in (DEPLOY, "swarmd stack plan -c compose.yaml blog"):
        refusal = run(site, command, 1)
        assert "variable DB_KEY is not set, which would" in refusal
        assert "${DB_KEY-}" in refusal
    assert [other.id for other in list_tasks(site, "web")] == [task.id]
    write("DB_KEY=${DB_KEY-}")
    run(site, DEPLOY)
    assert "open sesame" not in run(site, "swarmd service inspect --pretty blog_web")
