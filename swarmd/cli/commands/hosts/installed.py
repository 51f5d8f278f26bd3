"""Packs the Debian package that this command was installed from, out of its installed files."""

import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

from swarmd.errors import ProgramError
from swarmd.lib.large_files import choose_large_temp_dir

_PROGRAM = "/usr/lib/swarmd/swarmd"
#: What dpkg adds to a package's own fields.
_STATE = ("Status:", "Config-Version:", "Conffiles:", " /")
#: A machine may be set to leave out manuals, and an administrator may delete settings.
_OPTIONAL = ("/usr/share/", "/etc/")


def is_package() -> bool:
    """Whether this command is the package's."""
    return Path(sys.executable).resolve() == Path(_PROGRAM)


def package() -> bytes:
    """The .deb.  It needs no root.  Raises ProgramError."""
    with tempfile.TemporaryDirectory(prefix="swarmd-", dir=choose_large_temp_dir()) as folder:
        tree = Path(folder, "tree")
        file = Path(folder, "swarmd.deb")
        for name in _query("--listfiles").splitlines():
            _copy(name, tree)
        _describe(tree)
        _run("dpkg-deb", "--root-owner-group", "-Zgzip", "-z1", "--build", str(tree), str(file))
        return file.read_bytes()


def _copy(name: str, tree: Path) -> None:
    if not name.startswith("/"):
        return  # a remark on a diversion
    source = Path(name)
    target = tree / name.lstrip("/")
    try:
        if source.is_dir() and not (source.is_symlink() and name.startswith("/usr/lib/swarmd/")):
            _make(target)
        else:
            shutil.copy2(source, target, follow_symlinks=False)
    except FileNotFoundError as error:
        if not name.startswith(_OPTIONAL):
            raise ProgramError(
                f"{name} is missing: install swarmd here again, or give --package"
            ) from error


def _make(folder: Path) -> None:
    folder.mkdir()
    folder.chmod(0o755)  # whatever the umask


def _describe(tree: Path) -> None:
    _make(folder := tree / "DEBIAN")
    fields = (line for line in _query("--status").splitlines() if not line.startswith(_STATE))
    (folder / "control").write_text("\n".join([*fields, ""]), encoding="utf-8")
    for name in {*_query("--control-list").split()} - {"md5sums", "conffiles"}:
        (folder / name).write_text(_query("--control-show", name), encoding="utf-8")
        (folder / name).chmod(0o755)
    settings = (f"/{file.relative_to(tree)}\n" for file in tree.glob("etc/**/*") if file.is_file())
    (folder / "conffiles").write_text("".join(settings), encoding="utf-8")


def _query(action: str, *more: str) -> str:
    return _run("dpkg-query", action, "swarmd", *more)


def _run(*argv: str) -> str:
    done = subprocess.run(argv, capture_output=True, encoding="utf-8", check=False)
    if done.returncode:
        raise ProgramError(
            f"cannot pack this machine's swarmd ({done.stderr.strip()}): give --package"
        )
    return done.stdout
