"""The system's Chromium, and a `swarmd console` for it to open."""

import contextlib
import re
import shutil
import subprocess
import sys
from collections.abc import Iterator, Sequence
from typing import NamedTuple

from playwright.sync_api import Browser, sync_playwright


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
    argv, pipe = [*program, "--host", host, "console", "--no-browser", *flags], subprocess.PIPE
    with subprocess.Popen(
        argv, stdin=subprocess.DEVNULL, stdout=pipe, stderr=pipe, text=True
    ) as process:
        try:
            urls = (url for line in process.stdout for url in re.findall(r"https?://\S+", line))
            yield RunningConsole(next(urls), process.pid)
        finally:
            process.terminate()
            log = process.communicate(timeout=60)[1]
            sys.stderr.write(log)
    assert process.returncode == 0
    assert "Traceback" not in log
