"""The package that `make package` left in dist."""

import subprocess
from pathlib import Path

import pytest

_DIST = Path(__file__).parents[2] / "dist"


def newest() -> Path:
    """The .deb for this machine's architecture; without one the test fails."""
    own = subprocess.check_output(["dpkg", "--print-architecture"], text=True).strip()
    found = sorted(_DIST.glob(f"swarmd_*_{own}.deb"), key=lambda path: path.stat().st_mtime)
    if not found:
        pytest.fail(f"no package in {_DIST}: run `make package`")
    return found[-1]
