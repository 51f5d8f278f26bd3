"""The system's Chromium, a `swarmd console` for it to open, and what a user does on its pages."""

import contextlib
import re
import shutil
import subprocess
import sys
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import NamedTuple
from urllib.parse import urlsplit

from playwright.sync_api import Browser, Page, expect, sync_playwright

from tools.lab.waits import stretch

SET_HIDDEN = """value => {
    Object.defineProperty(document, "hidden", {value, configurable: true});
    document.dispatchEvent(new Event("visibilitychange", {bubbles: true}));
}"""


class RunningConsole(NamedTuple):
    """The address that it printed, and its process."""

    url: str
    pid: int


@contextlib.contextmanager
def chromium() -> Iterator[Browser]:
    """A headless browser that resolves no names."""
    program = shutil.which("chromium")
    assert program, "there is no chromium: run `tools/system test`"
    flags = ["--no-proxy-server", "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1"]
    with sync_playwright() as playwright:
        browser = playwright.chromium.launch(executable_path=program, args=flags)
        with contextlib.closing(browser):
            yield browser


@contextlib.contextmanager
def console(
    host: str, *flags: str, program: Sequence[str] = (sys.executable, "-m", "swarmd")
) -> Iterator[RunningConsole]:
    """Run the command.  It must end cleanly."""
    argv = [*program, "--host", host, "console", "--no-browser", *flags]
    pipe = subprocess.PIPE
    with subprocess.Popen(
        argv, stdin=subprocess.DEVNULL, stdout=pipe, stderr=pipe, text=True
    ) as process:
        try:
            urls = (url for line in process.stdout for url in re.findall(r"https?://\S+", line))
            yield RunningConsole(next(urls), process.pid)
        finally:
            process.terminate()
            log = process.communicate(timeout=stretch(60))[1]
            sys.stderr.write(log)
    assert process.returncode == 0
    assert "Traceback" not in log


def tls_flags(folder: Path) -> tuple[str, str]:
    request = "openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=console -keyout key -out cert"
    subprocess.run(request.split(), cwd=folder, check=True)
    return f"--tls-cert={folder}/cert", f"--tls-key={folder}/key"


@contextlib.contextmanager
def checked_page(browser: Browser, longest_s: float) -> Iterator[Page]:
    """A page that must throw nothing, and request nothing from anywhere else."""
    errors = []
    origins = set()
    expect.set_options(timeout=stretch(longest_s) * 1000)
    with browser.new_context(ignore_https_errors=True) as context:
        context.set_default_timeout(stretch(longest_s) * 1000)
        opened = context.new_page()
        opened.on("pageerror", lambda error: errors.append(error.stack))
        opened.on("request", lambda request: origins.add(urlsplit(request.url).netloc))
        yield opened
    assert errors == []
    assert len(origins) == 1


def press(page: Page, name: str) -> None:
    page.get_by_role("button", name=name, exact=True).last.click()


def follow(page: Page, name: str) -> None:
    page.get_by_role("link", name=name, exact=True).first.click()


def sees(page: Page, text: str) -> None:
    expect(page.get_by_role("main")).to_contain_text(text)


def confirm(page: Page, planned: str, verb: str) -> None:
    dialog = page.get_by_role("dialog")
    expect(dialog).to_contain_text(planned)
    dialog.get_by_role("button", name=verb, exact=True).click()
    expect(dialog).to_have_count(0)
