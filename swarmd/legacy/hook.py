"""Serves the old names in the tables of `moved` and `changed`.  Every importer gets the same objects.

`install` adds one finder to the import system.  It supplies each module that has moved, and applies
the tables to each module that has only lost or changed some names.  It leaves all other modules alone.
"""

import sys
from collections.abc import Sequence
from functools import cache, partial
from importlib import import_module
from importlib.machinery import ModuleSpec
from types import ModuleType
from typing import Any

from swarmd.legacy.changed import ADAPTERS, KEYWORDS, MEMBERS
from swarmd.legacy.moved import OLD_NAMES

_PREFIX = "swarmd."
#: As `module:name`: the functions and classes that also take former arguments.
_ADAPTED = {
    f"{module}:{name.partition('.')[0]}"
    for module, _, name in (row.partition(":") for row in (*KEYWORDS, *ADAPTERS))
}
#: The modules that have a row for one of their names.
_MODULES_WITH_ROWS = {
    row.partition(":")[0] for row in (*OLD_NAMES, *MEMBERS, *_ADAPTED) if ":" in row
}


def install() -> None:
    """Make `import` serve the old names."""
    if not any(isinstance(finder, _Finder) for finder in sys.meta_path):
        # First, or a checkout's leftover `__pycache__` would pass for the old package.
        sys.meta_path.insert(0, _Finder())


def keep_old_names(module_name: str) -> None:
    """Apply the rows of a module that has just been executed.  The finder does this by itself."""
    names = vars(sys.modules[module_name])
    path = module_name.removeprefix(_PREFIX)
    names["__getattr__"] = partial(_find_old_name, path)
    for row, target in MEMBERS.items():
        if row.startswith(f"{path}:"):
            owner, member = row.partition(":")[2].split(".")
            setattr(names[owner], member, _OldMember(target))
    for row in _ADAPTED:
        if row.startswith(f"{path}:") and row not in OLD_NAMES:
            name = row.partition(":")[2]
            names[name] = _adapt(row, names[name])


def _resolve(path: str) -> Any:
    """Import and return the object at a table's `module:name`."""
    module, _, name = path.partition(":")
    return getattr(import_module(_PREFIX + module), name)


@cache
def _adapt(row: str, current: Any) -> Any:
    from swarmd.legacy.calls import adapt  # noqa: PLC0415 - most commands never need it

    return adapt(row, current)


def _find_old_name(path: str, name: str) -> object:
    """The `__getattr__` of the module at `path`."""
    row = f"{path}:{name}"
    if f"{path}.{name}" in OLD_NAMES:
        return import_module(f"{_PREFIX}{path}.{name}")
    if row in OLD_NAMES:
        value = _resolve(OLD_NAMES[row])
    elif path in OLD_NAMES and not name.startswith("__"):
        value = _resolve(f"{OLD_NAMES[path]}:{name}")
    else:
        raise AttributeError(f"module '{_PREFIX}{path}' has no attribute '{name}'")
    return _adapt(row, value) if row in _ADAPTED else value


class _Finder:
    """Finds the modules that the tables name.

    Neither it nor the loaders derive from `importlib.abc`, which is slow to import.
    """

    def find_spec(
        self, name: str, folders: Sequence[str] | None, _target: ModuleType | None = None, /
    ) -> ModuleSpec | None:
        if not name.startswith(_PREFIX):
            return None
        path = name.removeprefix(_PREFIX)
        if path in OLD_NAMES:
            is_package = any(row.startswith(f"{path}.") for row in OLD_NAMES)
            return ModuleSpec(name, _MovedModuleLoader(), is_package=is_package)  # type: ignore[arg-type]
        if path in _MODULES_WITH_ROWS and (spec := self._find_usual_spec(name, folders)):
            spec.loader = _ChangedModuleLoader(spec.loader)  # type: ignore[assignment]
            return spec
        return None

    def _find_usual_spec(self, name: str, folders: Sequence[str] | None) -> ModuleSpec | None:
        """Ask the other finders.  A frozen program has its own."""
        others = (finder for finder in sys.meta_path if not isinstance(finder, _Finder))
        return next(filter(None, (finder.find_spec(name, folders) for finder in others)), None)


class _ChangedModuleLoader:
    """Wraps a module's usual loader, and applies the module's rows after its code."""

    def __init__(self, loader: Any) -> None:
        self._loader = loader

    def exec_module(self, module: ModuleType) -> None:
        self._loader.exec_module(module)
        keep_old_names(module.__name__)

    def __getattr__(self, name: str) -> Any:
        """Tracebacks and `python -m` ask the loader for the source and the code."""
        loader = object.__getattribute__(self, "_loader")  # a copy has none at first
        return getattr(loader, name)


class _MovedModuleLoader:
    """Loads a module that has moved."""

    def create_module(self, spec: ModuleSpec) -> ModuleType:
        """A thread that waits for the import gets this module, even if its successor replaces it."""
        module = ModuleType(spec.name)
        vars(module)["__getattr__"] = partial(_find_old_name, spec.name.removeprefix(_PREFIX))
        return module

    def exec_module(self, module: ModuleType) -> None:
        """It is its successor, or forwards to that if it has rows of its own."""
        path = module.__name__.removeprefix(_PREFIX)
        successor = import_module(_PREFIX + OLD_NAMES[path])
        if any(row.startswith((f"{path}:", f"{path}.")) for row in (*OLD_NAMES, *_ADAPTED)):
            public = [name for name in vars(successor) if not name.startswith("_")]
            public += [row.partition(":")[2] for row in OLD_NAMES if row.startswith(f"{path}:")]
            vars(module).update(__all__=public, __dir__=public.copy)
        else:
            sys.modules[module.__name__] = successor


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
