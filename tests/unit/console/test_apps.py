"""Installing an app through the console's server."""

import pytest

from swarmd.defaults import AS_HEADER
from tests.unit.console.conftest import _console
from tests.unit.console.helpers.access import PASSWORD, account
from tests.unit.console.helpers.apps import write_template

pytestmark = pytest.mark.slow

FORM = {"template": "wiki", "stack": "wiki", "domain": "a.test", "settings": {"admin": "by-bob"}}


@pytest.fixture
def catalogue(tmp_path):
    write_template(tmp_path / "apps")
    return tmp_path / "apps"


@pytest.fixture
async def log_in(daemon, catalogue):
    async with _console(daemon, None, catalogue=str(catalogue)) as console:

        async def log_in(role, **fields):
            await daemon.api.ask("user_create", body=account(role) | fields)
            await console.page.log_in(name="bob", password=PASSWORD)
            return console.page

        yield log_in


async def read_refusal(page, step, form):
    status, body = await page.call(f"/api/apps/{step}", form)
    assert status == 400, body
    return body["message"]


async def test_only_what_was_planned_and_allowed_is_installed(daemon, catalogue, log_in):
    page = await log_in("administer")
    write_template(catalogue, ports=["2222:22"])
    daemon.digest = planned_digest = f"sha256:{'a' * 64}"
    plan = await page.ok("/api/apps/plan", FORM)
    assert [need["grant"] for need in plan["needs"]] == ["port=2222"]
    assert "by-bob" not in str(plan)
    form = FORM | {"version": plan["version"]}
    assert "needs port=2222" in await read_refusal(page, "apply", form)
    form["allowed"] = ["port=2222"]
    for change in ({"version": ""}, {"settings": {"admin": "another"}}):
        assert "since this plan" in await read_refusal(page, "apply", form | change)
    write_template(catalogue, ports=["2222:22"], command="other")
    assert "since this plan" in await read_refusal(page, "apply", form)
    view = daemon.cluster.view()
    assert [*view.services(), *view.secrets(), *view.configs()] == []
    write_template(catalogue, ports=["2222:22"])
    daemon.digest = f"sha256:{'b' * 64}"
    assert "since this plan" in await read_refusal(page, "apply", form)
    daemon.digest = planned_digest
    await page.ok("/api/apps/apply", form)
    assert [service.name for service in daemon.cluster.view().services().values()] == ["wiki_web"]
    assert "exists. Choose another name" in await read_refusal(page, "apply", form)


async def test_every_write_has_only_the_users_rights(daemon, catalogue, log_in):
    page = await log_in("deploy", Stacks=["wiki"], Grants=["managers", "host=a.test"])
    daemon.requests.clear()
    assert "bob" in await read_refusal(page, "plan", FORM | {"stack": "other"})
    write_template(catalogue, ports=["2222:22"])
    assert "port=2222" in await read_refusal(page, "plan", FORM | {"allowed": ["port=2222"]})
    write_template(catalogue)
    plan = await page.ok("/api/apps/plan", FORM)
    await page.ok("/api/apps/apply", FORM | {"version": plan["version"]})
    writes = [request for request in daemon.requests if request.method != "GET"]
    assert "/swarmd/stacks/wiki/deploy" in {request.path for request in writes}
    assert {request.headers.get(AS_HEADER.lower()) for request in writes} == {"bob"}


async def test_a_browser_names_no_path_and_no_catalogue(catalogue, log_in):
    page = await log_in("administer")
    for name in (f"{catalogue}/wiki", "../apps/wiki", f"file://{catalogue}"):
        assert await page.status("/api/apps/form", {"template": name}) == 404
    assert "unknown field" in await read_refusal(page, "plan", FORM | {"catalogue": str(catalogue)})
    catalogue.rename(catalogue.with_name("gone"))
    assert await page.status("/api/apps") == 502


async def test_apps_need_the_role_deploy(log_in):
    page = await log_in("operate")
    assert await page.status("/api/apps") == 403
    for step in ("form", "plan", "apply"):
        assert await page.status(f"/api/apps/{step}", FORM) == 403


async def test_a_console_without_a_catalogue_offers_nothing(page):
    assert not (await page.ok("/api/session"))["hasApps"]
    assert await page.status("/api/apps/plan", FORM) == 404


async def test_the_form_replaces_a_public_password(daemon, catalogue, log_in):
    page = await log_in("administer")
    write_template(catalogue, environment={"ROOT_PASSWORD": "changeme"})
    fields = (await page.ok("/api/apps/form", {"template": "wiki"}))["parameters"]
    assert {"name": "ROOT_PASSWORD", "default": "changeme", "isPassword": True} in fields
    assert "fill in ROOT_PASSWORD" in str(await page.ok("/api/apps/plan", FORM))
    form = FORM | {"settings": {"ROOT_PASSWORD": "by-bob"}}
    plan = await page.ok("/api/apps/plan", form)
    await page.ok("/api/apps/apply", form | {"version": plan["version"]})
    names = [secret.spec.name for secret in daemon.cluster.view().secrets().values()]
    assert ("wiki_env.ROOT_PASSWORD" in names, "fill in" in str(plan)) == (True, False)
