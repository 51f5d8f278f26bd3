"""Makes a function, method or class take the arguments of version 0.2.0 besides its current ones."""

import functools
import inspect
from collections.abc import Callable, Mapping, Sequence
from pkgutil import resolve_name
from typing import Any

import msgspec

from swarmd.legacy.changed import ADAPTERS, KEYWORDS

_Function = Callable[..., Any]

#: Old calls that also fit the current signature: the parameter whose value gives them away.
_AMBIGUOUS: Mapping[str, tuple[str, Callable[[Any], bool]]] = {
    "api.server:Server": ("guards", lambda value: type(value) in (list, tuple)),
    "cli.service:post_update": ("spec", lambda _: True),
    "cli.stack_revision:wait_for": ("sent", lambda value: type(value) in (list, tuple)),
    "compose.document:Document": ("is_compose", lambda value: isinstance(value, list)),
    "daemon.addresses:cards": ("links", lambda value: isinstance(value, bytes | str)),
    "daemon.addresses:interfaces": ("links", lambda value: isinstance(value, bytes | str)),
    "overlay.ends:attach_lines": ("inner", lambda value: isinstance(value, str)),
    "overlay.observe:Route": ("gateway", str.isalpha),
}


class RenamedFields(msgspec.StructMeta):
    """The type of a struct that has kept its module, and has a row in `KEYWORDS`."""

    def __call__(self, *args: Any, **kwargs: Any) -> Any:
        """Make the struct, also from the former names of its fields."""
        renamed = KEYWORDS.get(f"{self.__module__.removeprefix('swarmd.')}:{self.__name__}", {})
        old = {new: kwargs.pop(name) for name, new in renamed.items() if name in kwargs}
        return super().__call__(*args, **kwargs, **old)


def adapt(path: str, current: Any) -> Any:
    """Return the object for `path`.  An ordinary class is changed in place."""
    if not isinstance(current, type):
        return _wrap(path, current)
    if isinstance(current, RenamedFields):
        return current
    if issubclass(current, msgspec.Struct):
        return _make_stand_in(path, current)
    for row in (*KEYWORDS, *ADAPTERS):
        if row == path or row.startswith(f"{path}."):
            method = row[len(path) + 1 :] or "__init__"
            setattr(current, method, _wrap(row, getattr(current, method)))
    return current


def _wrap(path: str, current: _Function) -> _Function:
    signature = inspect.signature(current)
    renamed = KEYWORDS.get(path, {})

    def call(*args: Any, **kwargs: Any) -> Any:
        if path in ADAPTERS and not _is_current(path, _bind(signature, args, kwargs)):
            adapter = resolve_name(f"swarmd.{ADAPTERS[path]}")
            if _bind(inspect.signature(adapter), args, kwargs) is not None:
                return adapter(*args, **kwargs)
        old = {new: kwargs.pop(name) for name, new in renamed.items() if name in kwargs}
        return current(*args, **kwargs, **old)

    async def call_async(*args: Any, **kwargs: Any) -> Any:
        return await call(*args, **kwargs)

    wrapper = call_async if inspect.iscoroutinefunction(current) else call
    return functools.update_wrapper(wrapper, current, updated=())


def _bind(
    signature: inspect.Signature, args: Sequence[Any], kwargs: Mapping[str, Any]
) -> Mapping[str, Any] | None:
    try:
        return signature.bind(*args, **kwargs).arguments
    except TypeError:
        return None


def _is_current(path: str, arguments: Mapping[str, Any] | None) -> bool:
    if arguments is None or path not in _AMBIGUOUS:
        return arguments is not None
    name, is_old = _AMBIGUOUS[path]
    return not (name in arguments and is_old(arguments[name]))


class _StandIn(msgspec.StructMeta):
    """The type of a subclass that makes and recognises instances of its base, a struct.

    Only a struct's former path leads to one.  Its constructor is written in C and cannot be replaced.  Patches of the stand-in reach
    the struct, and a program's own subclasses behave as usual.
    """

    def __call__(self, *args: Any, **kwargs: Any) -> Any:
        return _constructors.get(self, super().__call__)(*args, **kwargs)

    def __instancecheck__(self, instance: object) -> bool:
        return type.__instancecheck__(_unwrap(self), instance)

    def __subclasscheck__(self, subclass: type) -> bool:
        return type.__subclasscheck__(_unwrap(self), subclass)

    def __setattr__(self, name: str, value: object) -> None:
        # msgspec caches a class's own decoder in a special name.
        type.__setattr__(self if name.startswith("__") else _unwrap(self), name, value)

    def __delattr__(self, name: str) -> None:
        type.__delattr__(self if name.startswith("__") else _unwrap(self), name)

    def __getattribute__(self, name: str) -> Any:
        return type.__getattribute__(_unwrap(self) if name == "__dict__" else self, name)


_constructors: dict[type, _Function] = {}


def _unwrap(cls: type) -> type:
    return cls.__mro__[1] if cls in _constructors else cls


def _make_stand_in(path: str, struct: type[msgspec.Struct]) -> type:
    namespace = {"__module__": struct.__module__, "__doc__": struct.__doc__}
    stand_in = _StandIn(struct.__name__, (struct,), namespace)
    _constructors[stand_in] = _wrap(path, struct)
    return stand_in
