"""The two daemons, for all tests that compare them."""

import os
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.compat.twins import CLI_29, Twins, twins_of
from tests.real.single_engine import ENGINE_BIN
from tools.lab.lab import EngineOptions, Lab


@pytest.fixture(scope="session")
def twins_lab() -> Iterator[Lab]:
    """The two hosts."""
    if not (ENGINE_BIN / "dockerd").exists():
        pytest.fail(f"no engine in {ENGINE_BIN}: run `tools/get-engine .engine`")
    if not CLI_29.exists():
        pytest.fail("no docker CLI 29: install micromamba, and run `make .cli/bin/docker`")
    lab = Lab(os.environ.get("SWARMD_TEST_LAB", "test") + "c")
    lab.destroy()  # what an interrupted run left
    try:
        lab.create(2, engine=EngineOptions(program=str(ENGINE_BIN / "dockerd")))
        yield lab
    finally:
        lab.destroy()


@pytest.fixture(scope="session")
def twins(twins_lab: Lab, tmp_path_factory: pytest.TempPathFactory) -> Twins:
    """Swarmd beside an engine, and such an engine's own swarm mode, each on a host of its own."""
    return twins_of(twins_lab, tmp_path_factory.mktemp("compat"))


@pytest.fixture(scope="session")
def composes() -> Path:
    """The folder of compose files."""
    return Path(__file__).parent / "compose"
