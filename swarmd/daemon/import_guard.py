"""Keeps a running daemon from importing the modules of another version.

The daemon imports some modules late, and a package upgrade may have replaced their files by then.
So it records the files at its start, and every later import passes a check.  If that fails, the
daemon stops, and systemd starts the new version.  Nothing is copied, so a full disk does not matter.
"""

import contextlib
import os
import sys
from collections.abc import Callable, Iterator, Sequence
from importlib.machinery import all_suffixes
from types import ModuleType

import swarmd
from swarmd.errors import UnavailableError

_SUFFIXES = all_suffixes()


class ImportGuard:
    """An entry of `sys.meta_path` that finds nothing, but refuses modules that were replaced.

    Each of swarmd's modules is checked by its own file.  A library is checked by its top module,
    since installers replace all its files.
    """

    def __init__(self) -> None:
        #: the error of the last refused import
        self.refusal: UnavailableError | None = None
        #: called with each refusal, in the thread that imports
        self.on_refusal: Callable[[], object] = lambda: None
        #: path and fingerprint, by the module's name
        self._files: dict[str, tuple[str, int | None]] = {}
        for folder in reversed(sys.path):
            for name, path in _list_modules(folder or "."):
                self._files[name] = path, _fingerprint(path)
        self._files["swarmd"] = swarmd.__file__, _fingerprint(swarmd.__file__)
        self._record_package("swarmd", swarmd.__path__[0])

    def _record_package(self, package: str, folder: str) -> None:
        for name, path in _list_modules(folder):
            self._files[f"{package}.{name}"] = path, _fingerprint(path)
            if path.startswith(f"{folder}/{name}/"):
                self._record_package(f"{package}.{name}", f"{folder}/{name}")

    def find_spec(
        self, name: str, _path: Sequence[str] | None, _target: ModuleType | None = None, /
    ) -> None:
        """Leave the module to the next finder.  Raises UnavailableError if it was replaced."""
        if name in sys.builtin_module_names:
            return
        files = self._files
        # An unknown module is in the package's archive, or has come with a new version.
        path, recorded = files.get(name) or files.get(name.partition(".")[0]) or files["swarmd"]
        if _fingerprint(path) != recorded:
            # Not an ImportError, which a library would take for a missing option.
            self.refusal = UnavailableError(
                f"{path} has changed since swarmd started, so swarmd stops rather than mix two "
                "versions. systemd starts it again; without systemd, start it yourself"
            )
            self.on_refusal()
            raise self.refusal
        if "." in name:
            files.pop(name, None)  # a module is imported once, so its record can be freed


@contextlib.contextmanager
def guard_imports() -> Iterator[ImportGuard]:
    """Record the installed files, and check all imports within the block."""
    guard = ImportGuard()
    sys.meta_path.insert(0, guard)
    try:
        yield guard
    finally:
        sys.meta_path.remove(guard)


def _list_modules(folder: str) -> Iterator[tuple[str, str]]:
    """The name and the file of each module and package in a folder, if it is one."""
    with contextlib.suppress(OSError), os.scandir(folder) as entries:
        for entry in entries:
            name, dot, extension = entry.name.partition(".")
            if dot + extension in _SUFFIXES:
                yield name, entry.path
            elif not dot:
                paths = (f"{entry.path}/__init__{suffix}" for suffix in _SUFFIXES)
                if path := next(filter(os.path.exists, paths), None):
                    yield name, path


def _fingerprint(path: str) -> int | None:
    """Changes when a file is written or replaced, but not with its mode.  None if it is gone."""
    try:
        status = os.stat(path)  # noqa: PTH116 - a Path for each module would slow the start
    except (FileNotFoundError, NotADirectoryError):
        return None
    return hash((status.st_ino, status.st_size, status.st_mtime_ns))
