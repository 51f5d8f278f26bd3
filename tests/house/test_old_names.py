"""What version 0.2.0 offered for import is still there, and swarmd itself uses only the new names."""

import copy
import subprocess
from importlib import import_module
from pathlib import Path
from types import ModuleType

import pytest

from swarmd.legacy.changed import ADAPTERS, KEYWORDS
from swarmd.legacy.moved import OLD_NAMES
from tests.house.tree import ROOT, files, imports, others
from tools.public_api import find_breakages

ADAPTED = {*KEYWORDS, *ADAPTERS}
#: What the comparison with version 0.2.0 reports although it has no row, and why.
WITHOUT_ROW = {
    "compose.model.Service.is_on_host_network": "a key of a TypedDict, now `sole_network`",
    "daemon.hooks.ManagingHooks.on_store": "hooks that are made with it have it",
    "daemon.node.Node.port": "never an attribute of the node, but of its tunnel",
    "dispatcher.scheduler.filters.host_ports": "a cache, which takes the spec by position",
    "importing.stack.Stack": "only its private fields have moved",
    "lib.gotemplate.parser.Parser": "it takes a number of tokens in the place of its budget",
    "model.sameness.in_one_order": "a cache, which takes the spec by position",
    **{
        f"{module}.Kernel.{method}": "a Protocol; both implementations have rows"
        for module in ("ports", "ports.kernel")
        for method in ("hold_port", "is_port_served")
    },
}


@pytest.mark.slow
def test_each_signature_that_differs_from_the_release_has_a_row(tmp_path: Path) -> None:
    archive = ROOT / "tests/fixtures/2a29bf8/swarmd.tar.xz"
    subprocess.run(["tar", "-C", tmp_path, "-xf", archive], check=True)
    reported = {
        line.partition(":")[0].removeprefix("swarmd.")
        for line in find_breakages(tmp_path, ROOT, allow_longer_tuples=True)
    }
    assert reported == {*WITHOUT_ROW, *(path.replace(":", ".") for path in ADAPTED)}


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
        names = {old_name: new_name} if old_name else {n: n for n in dir(before) if n[0] != "_"}
        for one, other in names.items():
            value = getattr(before, one)
            has_row = not old_name and f"{was}:{one}" in OLD_NAMES
            if not (has_row or f"{was}:{one}" in ADAPTED or isinstance(value, ModuleType)):
                assert value is vars(after)[other], old


def test_a_module_with_rows_is_loaded_like_any_other() -> None:
    module = import_module("swarmd.agent.actions")
    assert module.LeadAway is module.DrainConnections
    assert module.__loader__.get_source(module.__name__) == Path(module.__file__).read_text()
    assert copy.deepcopy(module.__spec__).origin == module.__file__
    assert not hasattr(import_module("swarmd.store.recording"), "__getattr__")


def test_a_name_that_never_existed_is_refused_as_usual() -> None:
    with pytest.raises(ModuleNotFoundError):
        import_module("swarmd.daemon.nothing")
    assert not hasattr(import_module("swarmd.daemon.life"), "Nothing")


def test_no_file_of_the_project_uses_an_old_name() -> None:
    old = {"swarmd." + name.replace(":", ".") for name in OLD_NAMES}
    used = {str(file): imports(file) & old for file in (*files(), *others())}
    assert {file: names for file, names in used.items() if names} == {}
