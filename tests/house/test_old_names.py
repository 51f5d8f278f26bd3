"""What version 0.2.0 offered for import is still there, and swarmd itself uses only the new names."""

from importlib import import_module
from types import ModuleType

import pytest

from swarmd.moved import OLD_NAMES
from tests.house.tree import ROOT, files, imports, others


def test_every_module_and_class_of_the_release_can_be_imported() -> None:
    lines = (ROOT / "tests/fixtures/2a29bf8/classes.txt").read_text().splitlines()
    missing = [
        f"{module}.{name}"
        for module, *names in map(str.split, lines)
        for found in [import_module(module)]
        for name in names
        if not isinstance(getattr(found, name, None), type)
    ]
    assert missing == []


def test_an_old_name_leads_to_the_same_object_as_the_new_one() -> None:
    for old, new in OLD_NAMES.items():
        (was, old_name), (now, new_name) = (one.partition(":")[::2] for one in (old, new))
        before, after = (import_module(f"swarmd.{one}") for one in (was, now))
        names = {old_name: new_name} if old_name else {n: n for n in vars(before) if n[0] != "_"}
        for one, other in names.items():
            if old_name or not isinstance(getattr(after, other, before), ModuleType):
                assert getattr(before, one) is getattr(after, other), old


def test_a_name_that_never_existed_is_refused_as_usual() -> None:
    with pytest.raises(ModuleNotFoundError):
        import_module("swarmd.daemon.nothing")
    assert not hasattr(import_module("swarmd.daemon.life"), "Nothing")


def test_no_file_of_the_project_uses_an_old_name() -> None:
    old = {"swarmd." + name.replace(":", ".") for name in OLD_NAMES}
    used = {str(file): imports(file) & old for file in (*files(), *others())}
    assert {file: names for file, names in used.items() if names} == {}
