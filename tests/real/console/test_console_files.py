"""A project's files in Chromium: drafts, revisions and pasting."""

import re
from pathlib import Path

import pytest
from playwright.sync_api import Browser, Page, expect

from swarmd.health.problem import Problem, Topic
from tests.browser import checked_page, confirm, console, follow, press, sees, tls_flags
from tests.real.swarm import LONGEST_S
from tests.unit.console.helpers.access import PASSWORD, account
from tests.unit.console.helpers.projects import (
    COMPOSE,
    deploy_project,
    edit_project,
    succeed,
    take_back,
)
from tests.unit.console.parts import has_problems
from tests.unit.console.simulated import Simulated

pytestmark = pytest.mark.real

DRAFT = COMPOSE.replace("the site", "my draft")
STORED = """async () => JSON.stringify([
    {...localStorage}, {...sessionStorage}, document.cookie, history.state, location.href,
    await indexedDB.databases(), await caches.keys(),
])"""
WOULD_ASK = """() => !dispatchEvent(new Event("beforeunload", {cancelable: true}))"""


def open_files(page: Page) -> None:
    follow(page, "Stacks")
    follow(page, "shop")
    follow(page, "Files")


def answer(page: Page, button: str, *, agrees: bool) -> str:
    """Press a button that asks, and return its question."""
    questions = []

    def reply(dialog) -> None:
        questions.append(dialog.message)
        dialog.accept() if agrees else dialog.dismiss()

    page.once("dialog", reply)
    press(page, button)
    (question,) = questions
    return question


def test_no_draft_is_dropped_unasked_or_stored(swarm: Simulated, page: Page) -> None:
    deploy_project(swarm.host)
    open_files(page)
    editor = page.get_by_role("textbox", name="compose.yaml", exact=True)
    editor.fill(DRAFT)
    follow(page, "Services")
    sees(page, "Your draft of the files of shop is not deployed.")
    follow(page, "shop_web")
    press(page, "Update")
    page.get_by_text("Edit the whole spec").click()
    page.get_by_label("Spec", exact=True).fill("my draft of a spec")
    page.keyboard.press("Escape")
    sees(page, "Your draft of the spec of shop_web")
    press(page, "Update")
    expect(page.get_by_label("Spec", exact=True)).to_have_value("my draft of a spec")
    assert "the spec of shop_web" in answer(page, "Discard", agrees=False)
    press(page, "Cancel")
    answer(page, "Discard", agrees=True)
    assert "the files of shop" in answer(page, "Log out", agrees=False)
    assert page.evaluate(WOULD_ASK)
    assert "draft" not in page.evaluate(STORED)

    edit_project(swarm.host, variables="PASSWORD=other\nTAG=1")
    follow(page, "the files of shop")
    expect(editor).to_have_value(DRAFT)
    sees(page, "Other files were deployed since you began.")
    press(page, "Go on with my draft")
    press(page, "Show plan")
    confirm(page, "No service changes.", "Deploy")
    follow(page, "Files")
    expect(editor).to_have_value(DRAFT)
    expect(page.get_by_label("Variables")).to_have_value(re.compile("PASSWORD=other"))
    assert not page.evaluate(WOULD_ASK)


def test_a_draft_outlasts_a_session_only_for_its_author(
    swarm: Simulated, browser: Browser, tmp_path: Path
) -> None:
    def log_in(name: str) -> None:
        page.get_by_label("Name").fill(name)
        page.get_by_label("Password", exact=True).fill(PASSWORD)
        press(page, "Log in")

    def end_session() -> None:
        swarm.run(swarm.api.ask("user_update", id="bob", body={"Role": "deploy"}))
        swarm.run(swarm.api.ask("user_update", id="bob", body={"Role": "administer"}))
        sees(page, "Your session has ended.")

    deploy_project(swarm.host)
    for name in ("bob", "eve"):
        swarm.run(swarm.api.ask("user_create", body=account("administer") | {"Name": name}))
    with (
        console(swarm.host, *tls_flags(tmp_path)) as served,
        checked_page(browser, LONGEST_S) as page,
    ):
        page.goto(served.url)
        log_in("bob")
        open_files(page)
        page.get_by_label("compose.yaml").fill(DRAFT)
        for name, text in (("bob", DRAFT), ("eve", COMPOSE)):
            end_session()
            log_in(name)
            expect(page.get_by_label("compose.yaml")).to_have_value(text)


def test_a_failed_edit_is_taken_up_again(swarm: Simulated, page: Page) -> None:
    failed = COMPOSE.replace("busybox:1", "busybox:typo")
    deploy_project(swarm.host)
    edit_project(swarm.host, texts={"compose.yaml": failed})
    command = "swarmd stack history shop"
    problem = Problem(
        key="x", topic=Topic.DEPLOYMENT, title="undone", command=command, stack="shop"
    )
    has_problems(swarm, problem)
    swarm.run(take_back(swarm))
    follow(page, "shop")
    page.get_by_role("row").filter(has_text="2: deploy").get_by_text("Show files").click()
    dialog = page.get_by_role("dialog")
    expect(dialog.get_by_label("compose.yaml")).to_have_value(COMPOSE)
    expect(dialog).to_contain_text("the same as what is deployed")
    press(page, "Close")
    expect(page.get_by_role("button", name="Roll back to 2")).to_be_visible()
    expect(page.get_by_role("button", name="Roll back to 3")).to_have_count(0)
    follow(page, "Open the files of shop")
    page.get_by_label("compose.yaml").fill(DRAFT)
    press(page, "Take it up again")
    expect(dialog).to_contain_text("differs from what is deployed in: compose.yaml")
    answer(page, "Edit these files", agrees=True)
    expect(dialog).to_have_count(0)
    expect(page.get_by_label("compose.yaml")).to_have_value(failed)
    page.get_by_label("compose.yaml").fill(failed.replace("typo", "2"))
    expect(page.get_by_role("button", name="Take it up again")).to_have_count(0)
    press(page, "Show plan")
    confirm(page, "busybox:2", "Deploy")
    sees(page, "5: deploy")


def test_scale_changes_the_file(swarm: Simulated, page: Page) -> None:
    deploy_project(swarm.host)
    swarm.run(succeed(swarm))
    follow(page, "Services")
    follow(page, "shop_worker")
    press(page, "Update")
    page.get_by_label("New image").fill("busybox:2")
    expect(page.get_by_label("Spec", exact=True)).to_have_value(re.compile("busybox"))
    press(page, "Show plan")
    expect(page.get_by_role("dialog")).to_contain_text("image comes from a variable")
    press(page, "Cancel")
    press(page, "Scale")
    page.get_by_label("Replicas").fill("3")
    press(page, "Show plan")
    expect(page.get_by_role("dialog")).to_contain_text("also changes the project's compose.yaml")
    confirm(page, "worker.3 starts", "Scale")
    open_files(page)
    expect(page.get_by_label("compose.yaml")).to_have_value(
        f"{COMPOSE}    deploy:\n      replicas: 3\n"
    )


def test_a_pasted_file_has_the_line_that_an_error_names(swarm: Simulated, page: Page) -> None:
    text = "# a comment\n" * 40 + "services:\n  web:\n    imagee: busybox:${TAG}\n"
    press(page, "Deploy")
    editor = page.get_by_label("Or paste a Compose file")
    editor.fill(text)
    page.get_by_label("Its variables").fill("TAG=7")
    press(page, "Cancel")
    sees(page, "Your draft of a pasted file is not deployed.")
    press(page, "Deploy")
    page.get_by_label("Stack name").fill("wiki")
    press(page, "Show plan")
    expect(page.get_by_role("alert")).to_contain_text("compose.yaml:43")
    scrolled = editor.evaluate("editor => (editor.scrollTop = 9999, editor.scrollTop)")
    numbers = page.locator(".editor pre").first
    expect(numbers).to_have_attribute("data-numbers", "\n".join(map(str, range(1, 45))))
    expect(numbers).to_have_css("translate", f"0px -{scrolled}px")
    editor.fill(text.replace("imagee", "image"))
    press(page, "Show plan")
    confirm(page, "busybox:7", "Deploy")
    assert not page.evaluate(WOULD_ASK)
    follow(page, "wiki")
    follow(page, "Files")
    press(page, "Edit this file")
    expect(editor).to_have_value(text.replace("imagee", "image"))
    expect(page.get_by_label("Stack name")).to_have_value("wiki")
    assert swarm.cluster.view().service_named("wiki_web")
