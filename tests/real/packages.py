"""The packages that `make test-tools` has built."""

import subprocess
from pathlib import Path

import pytest

_ROOT = Path(__file__).parents[2]


def newest() -> Path:
    """The .deb for this machine's architecture; without one the test fails."""
    return _find(_ROOT / "dist", "package")


def released() -> Path:
    """The same of the latest release."""
    return _find(_ROOT / ".hosts/released/dist", ".hosts/released/built")


def released_on_host() -> Path:
    """The latest release's other kind of package, which a host has built for itself."""
    return _find(_ROOT / ".hosts/released/on-host", ".hosts/released/built")


def unpack(root: Path) -> Path:
    """Unpack the newest package, with a command that works there.  Returns its /usr/lib/swarmd."""
    subprocess.run(["dpkg-deb", "--extract", newest(), root], check=True)
    command = root / "usr/lib/swarmd/swarmd"
    command.write_text(command.read_text().replace("#!/", f"#!{root}/"))
    return command.parent


def _find(folder: Path, target: str) -> Path:
    own = subprocess.check_output(["dpkg", "--print-architecture"], text=True).strip()
    found = sorted(folder.glob(f"swarmd_*_{own}.deb"), key=lambda path: path.stat().st_mtime)
    if not found:
        pytest.fail(f"no package in {folder}: run `make {target}`")
    return found[-1]
