"""Keeps a running daemon from importing the modules of another version.

The daemon imports some modules late, and a package upgrade may have replaced their files by then.
So the daemon records the state of its files at its start, and every later import is checked against
that record.  No file is copied, so a full disk does not matter.  `daemon/main.py` decides whether a
refused import stops the daemon.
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
    since installers replace all its files, and only once swarmd was replaced too.  The standard
    library is never checked: hosts upgrade it and other libraries unattended, and compatibly.
    """

    def __init__(self) -> None:
        #: Called with each refusal, in the thread that imports.
        self.on_refusal: Callable[[UnavailableError], object] = lambda _: None
        #: The path and fingerprint of each module's file, by the module's name.
        self._files: dict[str, tuple[str, int | None]] = {}
        for folder in reversed(sys.path):
            for name, path in _list_modules(folder or "."):
                if name not in sys.stdlib_module_names:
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
        package = name.partition(".")[0]
        if package == "swarmd":
            # An unknown module may have come with a new version, so swarmd's own file decides.
            self._check(name if name in self._files else package)
            if name != package:
                # A module is imported once, so its record can be freed.
                self._files.pop(name, None)
        elif package in self._files and self._has_changed("swarmd"):
            self._check(package)

    def _has_changed(self, name: str) -> bool:
        path, recorded = self._files[name]
        return _fingerprint(path) != recorded

    def _check(self, name: str) -> None:
        if self._has_changed(name):
            # This is no ImportError, which a library would mistake for a missing optional dependency.
            path, _ = self._files[name]
            error = UnavailableError(
                f"{path} has changed since swarmd started, and swarmd does not mix "
                f"two versions: restart swarmd on {os.uname().nodename}"
            )
            self.on_refusal(error)
            raise error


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
    """Yield the name and the file of each module and package in a folder, if it can be listed."""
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
    """Return a value that changes with a file's content but not its mode, or None if it is gone."""
    try:
        status = os.stat(path)  # noqa: PTH116 - a Path for each module would slow the start
    except FileNotFoundError, NotADirectoryError:
        return None
    return hash((status.st_ino, status.st_size, status.st_mtime_ns))
