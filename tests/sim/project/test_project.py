"""Seeds of the project's workload.  `SWARMD_TEST_SEEDS="$(seq 50)"` runs others."""

import os
from pathlib import Path

import pytest

from swarmd.volumes.take_over.copies import Copies
from tests.sim.project.workload import run_seed


@pytest.mark.parametrize("seed", os.environ.get("SWARMD_TEST_SEEDS", "3 11 16").split())
def test_a_project_keeps_its_writes_and_gets_its_edits(seed: str, tmp_path: Path) -> None:
    run_seed(int(seed), tmp_path)


def test_a_take_over_without_its_last_copy_is_found(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    update = Copies.update

    async def update_only_live(copies: Copies, *, is_live: bool) -> None:
        if is_live:
            await update(copies, is_live=True)

    monkeypatch.setattr(Copies, "update", update_only_live)
    with pytest.raises(AssertionError, match="has lost row"):
        run_seed(16, tmp_path)


def test_a_node_that_merges_no_files_is_found(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("swarmd.agent.folders.store._write", lambda _, changes, __: set(changes))
    with pytest.raises(AssertionError, match="an edit has not arrived"):
        run_seed(16, tmp_path)
