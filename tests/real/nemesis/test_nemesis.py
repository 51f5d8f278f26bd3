"""Five managers are killed, stopped, cut off, run full and misdated, and keep what they acknowledged."""

import asyncio
import os
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.real.nemesis.managers import Managers
from tests.real.nemesis.ordeal import undergo
from tools.lab.lab import Lab

pytestmark = pytest.mark.real

SEED = 1
#: Long enough for each kind of fault to strike while the clients compete.
SECONDS = 40.0


@pytest.fixture
def managers(engine_bin: Path, tmp_path: Path) -> Iterator[Managers]:
    lab = Lab(os.environ.get("SWARMD_TEST_LAB", "test")[:4] + "five")
    lab.destroy()  # what an interrupted run left
    try:
        yield Managers(lab, engine_bin, tmp_path)
    finally:
        lab.destroy()


def test_whatever_befalls_managers_clients_were_told_the_truth(managers: Managers) -> None:
    story: list[str] = []
    judgement = asyncio.run(undergo(managers, SEED, SECONDS, story.append))
    print(judgement.availability)  # noqa: T201 - for whoever runs it with -s
    assert not judgement.violations, "\n".join((*story, *judgement.violations))
