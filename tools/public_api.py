"""Checks that a release's public Python names and signatures still work.

    python -m tools.public_api tests/fixtures/COMMIT/swarmd.tar.xz

Both versions are imported, because a static tool sees neither the paths that `swarmd.legacy` keeps
nor the generated constructors of structs and named tuples.  A name is public if it has no leading
underscore, and its module defines it or lists it in `__all__`.
"""

import argparse
import ast
import dis
import inspect
import subprocess
import sys
import tempfile
from collections.abc import Iterator, Mapping, Sequence
from concurrent.futures import ProcessPoolExecutor
from enum import Enum
from importlib import import_module
from multiprocessing import get_context
from pathlib import Path
from typing import Any, NamedTuple

#: From Python 3.14 on, a method named `list` hides the type from annotations that are evaluated.
_UNEVALUATED: dict[str, Any] = {}
if sys.version_info >= (3, 14):
    from annotationlib import Format

    _UNEVALUATED["annotation_format"] = Format.STRING


class _Signature(NamedTuple):
    positional: tuple[str, ...]
    keywords: frozenset[str]
    required: frozenset[str]
    #: "*args" and "**kwargs", if it takes them
    variadic: frozenset[str]
    is_async: bool
    #: of a named tuple, which callers may unpack
    length: int | None


#: By dotted name; None for what is no function or class.
_Api = dict[str, _Signature | None]
_Names = Mapping[str, Sequence[str]]


def main() -> int:
    """Print what breaks callers of the release; 0 if nothing does."""
    parser = argparse.ArgumentParser(prog="public_api", description="compare with a release")
    parser.add_argument("archive", help="the released package, as a tar file")
    parser.add_argument(
        "--allow-longer-tuples", action="store_true", help="for releases before 0.4.0"
    )
    args = parser.parse_args()
    with tempfile.TemporaryDirectory() as released:
        subprocess.run(["tar", "-C", released, "-xf", args.archive], check=True)
        breakages = find_breakages(
            Path(released), Path(__file__).parents[1], allow_longer_tuples=args.allow_longer_tuples
        )
    if not breakages:
        print("All released names and signatures still work.")
        return 0
    print(*breakages, sep="\n")
    print(
        "Give what has moved a row in swarmd/legacy/moved.py.  Put new parameters last, with defaults."
    )
    print("A named tuple keeps its fields: put new ones into a new class.")
    return 1


def find_breakages(
    old_root: Path, new_root: Path, *, allow_longer_tuples: bool = False
) -> list[str]:
    """Compare the modules below `old_root` with those of the same names below `new_root`."""
    names = {
        ".".join(file.relative_to(old_root).with_suffix("").parts).removesuffix(".__init__"): [
            name for name in _list_definitions(file) if not name.startswith("_")
        ]
        for file in sorted(old_root.rglob("*.py"))
    }
    with ProcessPoolExecutor(2, get_context("spawn"), max_tasks_per_child=1) as pool:
        old, new = pool.map(_inspect_modules, (old_root, new_root), (names, names))
    breakages = []
    for name, signature in old.items():
        parent = name.rpartition(".")[0]
        if name in new and signature is not None:
            before = signature._replace(length=None) if allow_longer_tuples else signature
            breakages += [f"{name}: {change}" for change in _compare(before, new[name])]
        elif name not in new and (parent in new or parent not in old):
            breakages.append(f"{name}: it was removed")
    return breakages


def _list_definitions(file: Path) -> Iterator[str]:
    for node in ast.parse(file.read_bytes()).body:
        match node:
            case ast.FunctionDef() | ast.AsyncFunctionDef() | ast.ClassDef():
                yield node.name
            case ast.Assign(targets=[ast.Name(id="__all__")]):
                yield from ast.literal_eval(node.value)
            case ast.Assign(targets=[target, *_]) | ast.AnnAssign(target=target):
                targets = target.elts if isinstance(target, ast.Tuple) else [target]
                yield from (name.id for name in targets if isinstance(name, ast.Name))


def _inspect_modules(root: Path, names: _Names) -> _Api:
    """Import from `root`, which needs a process that has no other version loaded."""
    sys.path.insert(0, str(root))
    api: _Api = {}
    for path, members in names.items():
        try:
            module = import_module(path)
        except ModuleNotFoundError as error:
            if error.name not in names:
                raise
            continue
        api[path] = None
        for name in members:
            if not hasattr(module, name):
                continue
            value = getattr(module, name)
            api[f"{path}.{name}"] = _inspect_signature(value)
            if inspect.isclass(value):
                for member in _list_members(value):
                    api[f"{path}.{name}.{member}"] = _inspect_signature(
                        getattr(value, member, None)
                    )
    return api


def _list_members(cls: type) -> list[str]:
    """Return the public methods and fields, and the attributes that the constructor sets."""
    package = cls.__module__.partition(".")[0]
    names: set[str] = set()
    for base in cls.__mro__:
        if base.__module__.partition(".")[0] == package:
            names |= {*vars(base), *inspect.get_annotations(base)}
            if inspect.isfunction(constructor := vars(base).get("__init__")):
                steps = dis.get_instructions(inspect.unwrap(constructor))
                names |= {step.argval for step in steps if step.opname == "STORE_ATTR"}
    return sorted(name for name in names if not name.startswith("_"))


def _inspect_signature(value: object) -> _Signature | None:
    if not callable(value) or isinstance(value, type(Enum)):
        return None
    if type in getattr(value, "__mro__", ()):  # only a class statement calls a metaclass
        return None
    try:
        parameters = inspect.signature(value, **_UNEVALUATED).parameters.values()
    except ValueError:  # it is written in C
        return None
    stars = {inspect.Parameter.VAR_POSITIONAL: "*args", inspect.Parameter.VAR_KEYWORD: "**kwargs"}
    named = [arg for arg in parameters if arg.kind not in stars]
    return _Signature(
        positional=tuple(arg.name for arg in named if arg.kind is not arg.KEYWORD_ONLY),
        keywords=frozenset(arg.name for arg in named if arg.kind is not arg.POSITIONAL_ONLY),
        required=frozenset(arg.name for arg in named if arg.default is arg.empty),
        variadic=frozenset(stars[arg.kind] for arg in parameters if arg.kind in stars),
        is_async=inspect.iscoroutinefunction(value),
        length=_count_fields(value),
    )


def _count_fields(value: object) -> int | None:
    is_tuple = inspect.isclass(value) and issubclass(value, tuple)
    fields = getattr(value, "_fields", None) if is_tuple else None
    return None if fields is None else len(fields)


def _compare(old: _Signature, new: _Signature | None) -> Iterator[str]:
    if new is None:
        yield "it is no longer callable"
        return
    if old.is_async != new.is_async:
        yield "it is now async" if new.is_async else "it is no longer async"
    if old.length is not None and old.length != new.length:
        yield f"it is no longer a named tuple of {old.length} fields"
    if removed := (old.keywords | old.variadic) - (new.keywords | new.variadic):
        yield f"it no longer takes {', '.join(sorted(removed))}"
    elif new.positional[: len(old.positional)] != old.positional:
        yield f"its positional parameters no longer begin with {', '.join(old.positional)}"
    if added := new.required - old.required:
        yield f"it now requires {', '.join(sorted(added))}"


if __name__ == "__main__":
    sys.exit(main())
