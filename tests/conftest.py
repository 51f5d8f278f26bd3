"""What holds for all tests: property tests are seeded, and a busy machine is no failure."""

import gc
from collections.abc import Generator
from pathlib import Path

import pytest
from hypothesis import HealthCheck, settings
from hypothesis.internal.conjecture import providers
from hypothesis.internal.constants_ast import Constants

_ROOT = Path(__file__).parents[1]
pytest.register_assert_rewrite(
    *(".".join(folder.relative_to(_ROOT).parts) for folder in _ROOT.glob("tests/**/helpers"))
)
pytest_plugins = [
    "tests.loopback_only",
    "tests.missing_tools",
    "tests.selection",
    "tests.time_limit",
    "tests.workers",
]
#: It boots a machine, mostly in emulation: only `make booted` runs it.
collect_ignore = ["machine"]

_UNHURRIED = settings(deadline=None, suppress_health_check=[HealthCheck.too_slow], print_blob=True)
settings.register_profile("seeded", _UNHURRIED, derandomize=True, database=None)
# `pytest --hypothesis-profile=random` draws other examples in each run.
settings.register_profile("random", _UNHURRIED, derandomize=False)
settings.load_profile("seeded")


@pytest.hookimpl(trylast=True)
def pytest_configure() -> None:
    """Seeded examples must not change with the source, whose constants Hypothesis would draw."""
    if settings().derandomize:
        pytest.MonkeyPatch().setattr(providers, "constants_from_imports", lambda _: Constants())


@pytest.hookimpl(wrapper=True)
def pytest_collection() -> Generator[None, object, object]:
    """Modules and tests stay to the end, so the garbage collector need not go through them."""
    gc.disable()
    try:
        return (yield)
    finally:
        gc.collect()
        gc.freeze()
        gc.enable()
