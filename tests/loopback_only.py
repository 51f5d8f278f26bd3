"""Fails a test that tries to reach beyond the loopback, even if its code swallows the error.

The attempt is refused before a packet leaves (`loopback_site/sitecustomize.py`), also in Python
child processes that inherit PYTHONPATH.  Other programs are not guarded.
"""

import os
import sys
import tempfile
from collections.abc import Generator
from pathlib import Path
from typing import IO

import pytest

from tests.loopback_site import sitecustomize as guard

#: These tests talk to hosts in network namespaces or virtual machines of their own.
_EXEMPT = tuple(
    f"{Path(__file__).parent / name}/" for name in ("benchmarks", "compat", "machine", "real")
)
_SITE = str(Path(guard.__file__).parent)
_LOG = pytest.StashKey[IO[bytes]]()


def pytest_configure(config: pytest.Config) -> None:
    log = tempfile.NamedTemporaryFile(prefix="swarmd-refused-")  # noqa: SIM115 - pytest closes it
    config.stash[_LOG] = log
    config.add_cleanup(log.close)
    sys.addaudithook(guard.audit)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_protocol(item: pytest.Item) -> Generator[None, object, object]:
    """Guard the test together with its fixtures."""
    with pytest.MonkeyPatch.context() as patch:
        if not str(item.path).startswith(_EXEMPT):
            log_path = item.config.stash[_LOG].name
            patch.setattr(guard, "log_path", log_path)
            patch.setenv(guard.LOG_VARIABLE, log_path)
            patch.setenv("PYTHONPATH", _SITE, prepend=os.pathsep)
        return (yield)


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_runtest_makereport(
    item: pytest.Item,
) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    report = yield
    if attempts := item.config.stash[_LOG].read().decode():
        report.outcome = "failed"
        report.longrepr = (
            f"The test tried to reach beyond the loopback:\n{attempts}"
            "Use a simulated port or a server on 127.0.0.1, or move the test to tests/real.\n"
            f"{report.longreprtext}"
        )
    return report
