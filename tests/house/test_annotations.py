"""Annotations can be evaluated late, when a class has all its members."""

import inspect
from collections.abc import Iterator
from importlib import import_module

from tests.house.tree import files, name_of


def list_annotated(module_name: str) -> Iterator[object]:
    for value in list(vars(import_module(module_name)).values()):
        if getattr(value, "__module__", None) == module_name:
            members = vars(value).values() if inspect.isclass(value) else ()
            yield from filter(inspect.isfunction, (value, *members))
            if inspect.isclass(value):
                yield value


def test_no_member_hides_a_type_from_the_annotations_of_its_class() -> None:
    """`inspect.signature` and `help` would fail."""
    failures = []
    for name in (name_of(file) for file in files() if file.name != "__main__.py"):
        for value in list_annotated(name):
            try:
                inspect.get_annotations(value)
            except (AttributeError, NameError, TypeError) as error:
                failures.append(f"{name} {value}: {error}")
    assert failures == []
