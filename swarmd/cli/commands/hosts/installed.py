"""Packs the Debian package that this command was installed from, out of its installed files."""

import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

from swarmd.errors import ProgramError
from swarmd.lib.large_files import choose_large_temp_dir

_PROGRAM = "/usr/lib/swarmd/swarmd"
#: The prefixes of the lines that dpkg adds to a package's own fields.
_STATUS_PREFIXES = ("Status:", "Config-Version:", "Conffiles:", " /")
#: Files here may be missing: dpkg may be set to skip manuals, and settings may have been deleted.
_OPTIONAL_FOLDERS = ("/usr/share/", "/etc/")


def is_package() -> bool:
    """Whether this command was installed from the Debian package."""
    return Path(sys.executable).resolve() == Path(_PROGRAM)


def package() -> bytes:
    """Rebuild the .deb and return its content.  This needs no root.  Raises ProgramError."""
    with tempfile.TemporaryDirectory(prefix="swarmd-", dir=choose_large_temp_dir()) as folder:
        tree = Path(folder, "tree")
        file = Path(folder, "swarmd.deb")
        for name in _query("--listfiles").splitlines():
            _copy(name, tree)
        _write_control_files(tree)
        _run("dpkg-deb", "--root-owner-group", "-Zgzip", "-z1", "--build", str(tree), str(file))
        return file.read_bytes()


def _copy(name: str, tree: Path) -> None:
    if not name.startswith("/"):
        return  # This line is dpkg's note about a diversion, not a file.
    source = Path(name)
    target = tree / name.lstrip("/")
    try:
        if source.is_dir() and not (source.is_symlink() and name.startswith("/usr/lib/swarmd/")):
            _make_folder(target)
        else:
            shutil.copy2(source, target, follow_symlinks=False)
    except FileNotFoundError as error:
        if not name.startswith(_OPTIONAL_FOLDERS):
            raise ProgramError(
                f"{name} is missing: install swarmd here again, or give --package"
            ) from error


def _make_folder(folder: Path) -> None:
    folder.mkdir()
    folder.chmod(0o755)  # whatever the umask


def _write_control_files(tree: Path) -> None:
    folder = tree / "DEBIAN"
    _make_folder(folder)
    fields = (
        line for line in _query("--status").splitlines() if not line.startswith(_STATUS_PREFIXES)
    )
    (folder / "control").write_text("\n".join([*fields, ""]), encoding="utf-8")
    for name in {*_query("--control-list").split()} - {"md5sums", "conffiles"}:
        (folder / name).write_text(_query("--control-show", name), encoding="utf-8")
        (folder / name).chmod(0o755)
    settings = (f"/{file.relative_to(tree)}\n" for file in tree.glob("etc/**/*") if file.is_file())
    (folder / "conffiles").write_text("".join(settings), encoding="utf-8")


def _query(action: str, *more: str) -> str:
    return _run("dpkg-query", action, "swarmd", *more)


def _run(*argv: str) -> str:
    process = subprocess.run(argv, capture_output=True, encoding="utf-8", check=False)
    if process.returncode:
        raise ProgramError(
            f"cannot pack this machine's swarmd ({process.stderr.strip()}): give --package"
        )
    return process.stdout
