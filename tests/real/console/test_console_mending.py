"""What a reader who knows only Compose needs on the pages of a broken project, in Chromium."""

from pathlib import Path

import msgspec
import pytest
from playwright.sync_api import Browser, Page, Route, expect

from swarmd.console.applications import Chore
from tests.browser import checked_page, console, follow, press, sees, tls_flags
from tests.real.swarm import LONGEST_S
from tests.unit.api.backed_up import backed_up
from tests.unit.console.helpers.access import PASSWORD, account
from tests.unit.console.helpers.projects import COMPOSE, deploy_project, edit_project
from tests.unit.console.simulated import Simulated

pytestmark = pytest.mark.real

PROTECTION = {"Service": "shop_web", "Stack": "shop", "Level": "unsaved", "Reason": "it is old"}


def test_a_backup_of_earlier_volumes_leads_to_its_restore(swarm: Simulated, page: Page) -> None:
    earlier = [{"Slot": "db.1", "Time": "2020-03-04T12:00:00Z"}]
    listed = [PROTECTION | {"Schedule": "", "EarlierBackups": earlier}]
    page.route("**/protections", lambda route: route.fulfill(json=listed))
    swarm.run(backed_up(swarm.api))
    deploy_project(swarm.host)
    expect(page.get_by_role("region", name="Last backups")).to_contain_text("earlier dataMar 4")
    follow(page, "backup of earlier data")
    sees(page, "db.1 has a backup of Mar 4")
    sees(page, "Backups no longer run.")
    expect(page.get_by_role("main").locator("button.primary")).to_have_text(["Restore"])
    sees(page, "not scheduled")
    press(page, "Restore")
    expect(page.get_by_role("dialog")).to_contain_text("Restore db.1")


@pytest.mark.parametrize(("schedule", "mark"), [("", "backups off"), ("@daily", "backup ageing")])
def test_backups_that_are_off_are_not_called_ageing(
    swarm: Simulated, page: Page, schedule: str, mark: str
) -> None:
    listed = [PROTECTION | {"Level": "ageing", "Schedule": schedule}]
    page.route("**/protections", lambda route: route.fulfill(json=listed))
    deploy_project(swarm.host)
    follow(page, mark)


def test_an_unmet_constraint_leads_to_the_files(swarm: Simulated, page: Page) -> None:
    text = COMPOSE + "    deploy: {placement: {constraints: [node.labels.rack == old]}}\n"
    deploy_project(swarm.host)
    edit_project(swarm.host, texts={"compose.yaml": text})
    swarm.run(swarm.cluster.settle())
    steps = page.get_by_role("list", name="Next steps")
    expect(steps.get_by_role("link")).to_have_text("Open the files of shop")
    follow(page, "Services")
    follow(page, "shop_worker")
    why = page.get_by_role("region", name="Why")
    expect(why).to_contain_text("correct or drop the constraint")
    expect(why).to_contain_text("If the constraint is right")
    why.get_by_role("link", name="Open the files of shop").click()
    expect(page.get_by_label("compose.yaml")).to_have_value(text)


def plan_first_protection(page: Page) -> list[dict]:
    """Show a prepared plan of backups alone, and return the list of the requests for it."""
    requests = []
    file = {"name": "backups.env", "text": "a password"}
    plan = {"lines": ["Back up."], "costs": ["It stops."], "differences": [], "rebuildFile": file}

    def answer(route: Route) -> None:
        requests.append(route.request.post_data_json)
        route.fulfill(json=plan)

    page.route("**/protections", lambda route: route.fulfill(json=[PROTECTION]))
    page.route("**/chores/plan", answer)
    page.evaluate("location.hash = '#/stacks/shop/data'")
    press(page, "Protect")
    page.get_by_label("Location").fill("/nas")
    page.get_by_label("Backups only").check()
    press(page, "Show plan")
    expect(page.get_by_role("dialog")).to_contain_text("Back up.What it costsIt stops.First")
    return requests


def test_protect_offers_backups_alone_and_asks_for_nothing_while_it_works(
    swarm: Simulated, page: Page
) -> None:
    deploy_project(swarm.host)
    (request,) = plan_first_protection(page)
    assert msgspec.convert(request, Chore).is_without_pools
    press(page, "Download the file")
    page.get_by_label("I have the file in a safe place").check()
    held: list[Route] = []
    page.route("**/chores/apply", lambda route: held.append(route))  # noqa: PLW0108
    press(page, "Protect")
    expect(page.get_by_role("dialog")).to_contain_text("This is being carried out.")
    expect(page.get_by_text("First download the file")).to_be_hidden()
    held[0].fulfill(json={"lines": []})


def test_a_generated_password_ends_with_its_session(
    swarm: Simulated, browser: Browser, tmp_path: Path
) -> None:
    deploy_project(swarm.host)
    swarm.run(swarm.api.ask("user_create", body=account("administer") | {"Name": "bob"}))
    passwords = set()
    with (
        console(swarm.host, *tls_flags(tmp_path)) as served,
        checked_page(browser, LONGEST_S) as page,
    ):
        page.goto(served.url)
        for _ in range(2):
            page.get_by_label("Name").fill("bob")
            page.get_by_label("Password", exact=True).fill(PASSWORD)
            press(page, "Log in")
            passwords.add(plan_first_protection(page)[0]["repository"]["password"])
            press(page, "Cancel")
            press(page, "Log out")
    assert len(passwords) == 2


def test_the_buttons_of_a_draft_leave_the_editors_lines_free(swarm: Simulated, page: Page) -> None:
    deploy_project(swarm.host)
    page.set_viewport_size({"width": 1280, "height": 600})
    page.evaluate("location.hash = '#/stacks/shop/files'")
    page.get_by_label("compose.yaml").fill(COMPOSE + "# more\n" * 20)
    expect(page.get_by_role("button", name="Show plan")).to_be_in_viewport()
    expect(page.locator(".unsaved")).to_have_css("background-color", "rgba(0, 0, 0, 0)")
    page.evaluate("scrollTo(0, 0)")
    assert page.evaluate("document.elementFromPoint(200, 580).tagName") == "TEXTAREA"
