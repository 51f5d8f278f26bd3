"""Who may see and change a whole stack."""

from types import SimpleNamespace

import pytest

from swarmd.compose.reading.envfile import format_variables, parse_as_compose
from swarmd.console.applications import _link_repository
from swarmd.model.names import NAMESPACE_LABEL
from tests.unit.api.fake_cluster import service
from tests.unit.console.helpers.access import PASSWORD, account, logged_in
from tests.unit.console.parts import Daemon


@pytest.mark.slow
@pytest.mark.parametrize(
    ("role", "actions"),
    [
        ("read", "stop start"),
        ("operate", "edit pull remove"),
        ("deploy", "protect unprotect trial"),
    ],
)
async def test_each_chore_needs_its_role(
    daemon: Daemon, shared: SimpleNamespace, role: str, actions: str
) -> None:
    page = await logged_in(daemon, shared, role)
    for action in actions.split():
        chore = {"stack": "shop", "action": action}
        assert await page.status("/api/chores/plan", chore) == 403
        assert await page.status("/api/chores/apply", {**chore, "version": "1"}) == 403
    assert await page.status("/api/stacks/shop/files") == (200 if role == "deploy" else 403)


@pytest.mark.slow
async def test_an_edit_has_only_its_authors_grants(daemon: Daemon, shared: SimpleNamespace) -> None:
    text = "services: {web: {image: busybox, environment: [PASSWORD]}}"
    inputs = {"Folder": "/shop", "MainFiles": ["c.yml"], "Variables": {"PASSWORD": "sesame"}}
    for stack in ("shop", "bank"):
        spec = service(f"{stack}_web", 1) | {"Labels": {NAMESPACE_LABEL: stack}}
        body = {
            "Seed": stack,
            "Requests": [{"Method": "POST", "Path": "/services/create", "Body": spec}],
            "Files": [{"Name": "c.yml", "Text": text, "Inputs": inputs}],
        }
        await shared.access._client.post(f"/swarmd/stacks/{stack}/deploy", body)
    rights = {"Stacks": ["shop"], "Grants": ["managers"]}
    await daemon.api.ask("user_create", body=account("deploy") | rights)
    await (page := shared.page).log_in(name="bob", password=PASSWORD)
    assert "sesame" not in str(await page.call("/api/stacks/bank/files"))
    _, files = await page.call("/api/stacks/shop/files")
    assert files["variables"] == "PASSWORD=sesame\n"
    texts = {"c.yml": text.replace("image:", "volumes: ['/srv:/srv'], image:")}
    chore = {"stack": "shop", "action": "edit", "base": files["base"], "texts": texts}
    status, refusal = await page.call("/api/chores/plan", chore)
    assert status == 400
    assert "bind=/srv" in refusal["message"]


@pytest.mark.parametrize("value", ["", "a b #c", "$A ${B} $$", "'\"\\n\\", "two\r\nlines\n", " ü "])
def test_a_variable_survives_the_editor(value: str) -> None:
    text = format_variables({"A": value})
    assert parse_as_compose(text, {}, name="", warn=pytest.fail) == {"A": value}


@pytest.mark.parametrize(
    ("url", "link"),
    [
        ("https://ada:token@git.test:3000/ada/blog.git", "https://git.test:3000/ada/blog"),
        ("git@git.test:ada/blog.git", "https://git.test/ada/blog"),
        ("ssh://git@git.test:2222/ada/blog", "https://git.test/ada/blog"),
        ("file:///srv/blog", ""),
        ("javascript:alert(1)", ""),
    ],
)
def test_the_link_to_a_repository_has_no_login(url: str, link: str) -> None:
    assert _link_repository(url) == link
