"""The form that installs an app, in Chromium."""

import pytest
from playwright.sync_api import expect

from tests.browser import checked_page, confirm, console, follow, press, sees
from tests.real.swarm import LONGEST_S
from tests.unit.console.helpers.apps import MARKUP, write_template

pytestmark = pytest.mark.real


def test_a_form_installs_an_app_after_its_plan_and_consent(browser, swarm, tmp_path):
    write_template(tmp_path / "apps", ports=["2222:22"])
    swarm.digest = f"sha256:{'a' * 64}"
    with (
        console(swarm.host, f"--catalogue={tmp_path}/apps") as served,
        checked_page(browser, LONGEST_S) as page,
    ):
        page.goto(served.url)
        follow(page, "Apps")
        page.get_by_label("Search apps").fill("notes")
        sees(page, f"Notes {MARKUP}")
        press(page, "Install wiki")
        dialog = page.get_by_role("dialog")
        expect(dialog.get_by_label("admin")).to_have_attribute("type", "password")
        dialog.get_by_label("title").fill(f"$HOME {MARKUP}")
        press(page, "Show plan")
        expect(dialog).to_contain_text("fill in the domain")
        dialog.get_by_label("Domain").fill("wiki.test")
        press(page, "Show plan")
        press(page, "Install")
        expect(dialog.get_by_label("Allow port=2222")).to_be_focused()
        expect(page.locator("main img")).to_have_count(0)
        assert not swarm.cluster.view().services()
        dialog.get_by_label("Allow port=2222").check()
        confirm(page, "service wiki_web", "Install")
        follow(page, "wiki")
        sees(page, "app wiki")
    view = swarm.cluster.view()
    (web,) = view.services().values()
    assert f"TITLE=$HOME {MARKUP}" in view.spec(web).task_template.container_spec.env
