"""A green run has run everything: a skip is a failure, and a failure names the missing tools."""

import os
import subprocess
import sys
from collections.abc import Generator
from functools import cache

import pytest

from tests.tiers import ENGINE_FOLDERS, ROOT, get_folder


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport() -> Generator[None, pytest.TestReport, pytest.TestReport]:
    report = yield
    _fail_if_skipped(report)
    if report.failed and get_folder(report.nodeid) in ENGINE_FOLDERS and _find_missing_packages():
        report.sections.append(("missing tools", _find_missing_packages()))
    return report


@pytest.hookimpl(wrapper=True)
def pytest_make_collect_report() -> Generator[None, pytest.CollectReport, pytest.CollectReport]:
    report = yield
    _fail_if_skipped(report)
    return report


def _fail_if_skipped(report: pytest.TestReport | pytest.CollectReport) -> None:
    if report.skipped and isinstance(report.longrepr, tuple):
        _file, _line, reason = report.longrepr
        report.outcome = "failed"
        report.longrepr = f"{reason}\nNo test may skip: fail, and say how to install what it needs."


@cache
def _find_missing_packages() -> str:
    command = [ROOT / "tools/system", "test", "--list"]
    environ = {"PYTHON": sys.executable}
    missing = subprocess.check_output(command, env=os.environ | environ, text=True).strip()
    return missing and f"These packages are missing: {missing}. Run `make test-tools` as root."
