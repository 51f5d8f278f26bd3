"""Builds the .deb and the archive.  A failed build leaves no file behind, and replaces none."""

import contextlib
import gzip
import os
import shutil
import sys
import tarfile
import tempfile
from collections.abc import Callable, Iterator
from pathlib import Path

from swarmd import __version__
from swarmd.errors import PreconditionError, ProgramError
from swarmd.lib.caches import get_cache_folder
from swarmd.lib.large_files import choose_large_temp_dir, replacing
from swarmd.packager import deb, layout, sources
lazy from swarmd.packager import runtime  # A package lacks what this imports.

_OUTPUT_MIB = 150
_SCRATCH_MIB = 700


def list_architectures() -> tuple[str, ...]:
    """Return those that this command can build for.  One that came from a package only repacks that."""
    own_architecture = sources.read_own_architecture()
    return (own_architecture,) if own_architecture else sources.ARCHITECTURES


def explain_other_architecture(architecture: str) -> str:
    """Say how to get a package that is not among `list_architectures`."""
    return (
        f"this command came from the package for {sources.read_own_architecture()}, and can make no "
        f"other. One that uv has installed makes it by `swarmd package --architecture {architecture}`"
    )


def write_packages(
    folder: Path, architecture: str, say: Callable[[str], None]
) -> tuple[Path, Path]:
    """Build the .deb and the archive for /usr/local, and return their paths in `folder`."""
    package = folder / f"swarmd_{__version__}_{architecture}.deb"
    archive = folder / f"swarmd-{__version__}-{architecture}.tar.gz"
    timestamp = sources.read_timestamp()
    with (
        _providing_runtime(architecture, folder, say) as runtime_folder,
        replacing(package) as package_draft,
        replacing(archive) as archive_draft,
    ):
        deb.write(package_draft, runtime_folder, architecture, timestamp)
        _write_archive(archive_draft, runtime_folder, timestamp)
    return package, archive


def _write_archive(target: Path, runtime_folder: Path, timestamp: int) -> None:
    """It has no entries of folders, so those of /usr/local keep their owners and modes."""
    with (
        gzip.GzipFile(target, "wb", compresslevel=6, mtime=timestamp) as compressed,
        tarfile.open(fileobj=compressed, mode="w") as archive,
    ):
        layout.write_tar(archive, layout.list_entries(runtime_folder, "/usr/local"), timestamp)


def provide_deb(architecture: str, say: Callable[[str], None]) -> Path:
    """Return the .deb of this command's code from the user's cache, and build it if it is not there."""
    folder = get_cache_folder() / "packages"
    package = folder / f"swarmd_{__version__}_{architecture}-{sources.compute_digest()[:16]}.deb"
    if not package.exists():
        with (
            _providing_runtime(architecture, folder, say) as runtime_folder,
            replacing(package) as draft,
        ):
            deb.write(draft, runtime_folder, architecture, sources.read_timestamp())
        for older in set(folder.glob(f"swarmd_*_{architecture}-*.deb")) - {package}:
            older.unlink(missing_ok=True)
    return package


@contextlib.contextmanager
def _providing_runtime(
    architecture: str, output: Path, say: Callable[[str], None]
) -> Iterator[Path]:
    """Provide the content of /usr/lib/swarmd, and turn the block's OSError into ProgramError."""
    if architecture not in list_architectures():
        raise PreconditionError(explain_other_architecture(architecture))
    _check_room(output, _OUTPUT_MIB, "choose another folder")
    say(f"Building swarmd {__version__} for {architecture}. That takes about a minute.")
    try:
        if sources.read_own_architecture():
            yield Path(sys.prefix)
            return
        temp_dir = Path(choose_large_temp_dir() or tempfile.gettempdir())
        _check_room(temp_dir, _SCRATCH_MIB, "name another folder in TMPDIR")
        with tempfile.TemporaryDirectory(prefix="swarmd-", dir=temp_dir) as scratch:
            runtime.fill(Path(scratch, "runtime"), architecture, Path(scratch))
            yield Path(scratch, "runtime")
    except OSError as error:
        raise ProgramError(f"cannot build the package in {output}: {error}") from error


def _check_room(folder: Path, needed_mib: int, remedy: str) -> None:
    """Create the folder if need be.  Raises PreconditionError before a build would fail there."""
    folder.mkdir(parents=True, exist_ok=True)
    if not os.access(folder, os.W_OK):
        raise PreconditionError(f"the build cannot write to {folder}: allow that, or {remedy}")
    if shutil.disk_usage(folder).free < needed_mib << 20:
        raise PreconditionError(
            f"the build needs {needed_mib} MiB in {folder}: make room there, or {remedy}"
        )
