"""The import hook that applies the tables of `moved` and `changed` as each module is loaded."""

import sys
from collections.abc import Iterable, Sequence
from importlib import import_module
from importlib.machinery import ModuleSpec, PathFinder
from types import ModuleType
from typing import Any

from swarmd.legacy.changed import ADAPTERS, KEYWORDS, MEMBERS
from swarmd.legacy.moved import OLD_NAMES

_PREFIX = "swarmd."


def install() -> None:
    """Make `import` find the old names."""
    if not any(isinstance(finder, _Finder) for finder in sys.meta_path):
        sys.meta_path.insert(0, _Finder())


def _resolve(path: str) -> Any:
    """Import and return the object at a table's `module:name`."""
    module, _, name = path.partition(":")
    return getattr(import_module(_PREFIX + module), name)


def _group_by_module(paths: Iterable[str]) -> dict[str, list[str]]:
    names: dict[str, list[str]] = {}
    for path in paths:
        module, _, name = path.partition(":")
        names.setdefault(module, []).append(name)
    return names


_CALLABLES = _group_by_module([*KEYWORDS, *ADAPTERS])
_MEMBERS = _group_by_module(MEMBERS)
_MODULES = {_PREFIX + path.partition(":")[0] for path in (*OLD_NAMES, *_CALLABLES, *_MEMBERS)}


class _Finder:
    """Finds the modules in the tables, before Python looks for their files."""

    def find_spec(
        self, name: str, path: Sequence[str] | None, _target: ModuleType | None = None, /
    ) -> ModuleSpec | None:
        if name not in _MODULES:
            return None
        old = name.removeprefix(_PREFIX)
        if old in OLD_NAMES:
            is_package = any(other.startswith(f"{old}.") for other in OLD_NAMES)
            spec = ModuleSpec(name, None, is_package=is_package)
        elif (found := PathFinder.find_spec(name, path)) is not None:
            spec = found
        else:
            return None
        spec.loader = _Loader(old, spec.loader)  # type: ignore[assignment]  # importlib.abc is slow to import
        return spec


class _Loader:
    """Fills a module from its own file or from its successor, and adds its old names."""

    def __init__(self, path: str, file_loader: Any) -> None:
        self._path, self._file_loader = path, file_loader

    def create_module(self, _spec: ModuleSpec) -> None:
        """Let Python make an ordinary module."""

    def exec_module(self, module: ModuleType) -> None:
        names = vars(module)
        if self._file_loader is not None:
            self._file_loader.exec_module(module)
        else:
            successor = import_module(_PREFIX + OLD_NAMES[self._path])
            # A package's modules are imported by their own old paths, which may have more names.
            names.update(
                (name, value)
                for name, value in vars(successor).items()
                if not name.startswith("__") and f"{self._path}.{name}" not in OLD_NAMES
            )
        names["__getattr__"] = self._find_renamed
        for member in _MEMBERS.get(self._path, ()):
            owner, name = member.split(".")
            setattr(names[owner], name, _OldMember(MEMBERS[f"{self._path}:{member}"]))
        if changed := [name.partition(".")[0] for name in _CALLABLES.get(self._path, ())]:
            descriptors = {name: _ChangedCallable(self._path, name, module) for name in changed}
            module.__class__ = type("module", (ModuleType,), descriptors)

    def _find_renamed(self, name: str) -> object:
        if f"{self._path}.{name}" in OLD_NAMES:
            return import_module(f"{_PREFIX}{self._path}.{name}")
        new = OLD_NAMES.get(f"{self._path}:{name}")
        if new is None:
            raise AttributeError(f"module '{_PREFIX}{self._path}' has no attribute '{name}'")
        return _resolve(new)


class _OldMember:
    """Forwards a removed member of a class to its target in `MEMBERS`."""

    def __init__(self, target: str) -> None:
        self._target = target

    def __get__(self, instance: object, owner: type) -> object:
        if ":" in self._target:
            return _resolve(self._target).__get__(instance, owner)
        if instance is None:
            return getattr(owner, self._target, self)
        return getattr(instance, self._target)

    def __set__(self, instance: object, value: object) -> None:
        if ":" in self._target:
            raise AttributeError("this member of version 0.2.0 is read-only")
        setattr(instance, self._target, value)


class _ChangedCallable:
    """An attribute of a module that other programs get in a form that also takes the old arguments.

    Many such modules have kept their path, so only the importer's name tells who asks.  swarmd's
    own modules get the plain object, and a daemon never loads or runs an adapter.
    """

    def __init__(self, path: str, name: str, module: ModuleType) -> None:
        self._path, self._name = f"{path}:{name}", name
        self._plain = self._adapted = vars(module)[name] = getattr(module, name)
        self._is_adapted = False

    def __get__(self, module: ModuleType | None, _owner: type) -> object:
        if module is None:
            return self
        if self._name not in vars(module):
            raise AttributeError(self._name)
        value = vars(module)[self._name]
        importer = sys._getframe(1).f_globals.get("__name__", "")
        if value is not self._plain or importer.startswith(_PREFIX):
            return value
        if not self._is_adapted:
            from swarmd.legacy.calls import adapt  # noqa: PLC0415 - a daemon never needs it

            self._adapted, self._is_adapted = adapt(self._path, value), True
        return self._adapted

    def __set__(self, module: ModuleType, value: object) -> None:
        vars(module)[self._name] = self._plain if value is self._adapted else value

    def __delete__(self, module: ModuleType) -> None:
        del vars(module)[self._name]
