"""Every module says what it is, and somebody uses it."""

import ast
import re
from graphlib import TopologicalSorter

from tests.house.tree import PRODUCT, ROOT, files, imports, name_of, others, parsed

#: Entry points: started by a person, a script or a lazy table of commands.
ENTRIES = {"swarmd", "swarmd.__main__", "swarmd.sim.__main__"}


def test_every_module_has_a_docstring() -> None:
    silent = [name_of(f) for f in files() if not ast.get_docstring(parsed(f))]
    assert silent == []


def test_every_package_maps_its_modules() -> None:
    """Its docstring names each of them; `__main__` speaks for itself."""
    unmapped = [
        name_of(file)
        for package in files()
        if package.name == "__init__.py" and package.parent != PRODUCT
        for file in sorted(package.parent.glob("*.py"))
        if not file.stem.startswith("__")
        and not re.search(rf"\b{file.stem}\b", ast.get_docstring(parsed(package)) or "")
    ]
    assert unmapped == []


def test_the_map_of_the_source_has_every_package() -> None:
    docstring = ast.get_docstring(parsed(PRODUCT / "__init__.py")) or ""
    mapped = " ".join(re.findall(r"(?m)^    (.+?)  ", docstring)).split()
    assert sorted(mapped) == sorted(file.parent.name for file in PRODUCT.glob("*/__init__.py"))


def test_no_module_is_dead() -> None:
    """Imported by another module of the product, or named in a lazy table (`swarmd.cli.x:y`)."""
    used: set[str] = set()
    for file in files():
        used |= imports(file) - {name_of(file)}
    texts = "".join(file.read_text() for file in files())
    dead = [
        name
        for file in files()
        if (name := name_of(file)) not in ENTRIES
        and name not in used
        and f'"{name}:' not in texts
        and file.name != "__init__.py"
    ]
    assert dead == []


def test_imports_form_no_cycle() -> None:
    """Lazy imports and those inside functions count too; a module's own packages do not."""
    graph = {
        name_of(file): {
            name for name in imports(file) if not f"{name_of(file)}.".startswith(f"{name}.")
        }
        for file in files()
    }
    TopologicalSorter(graph).prepare()  # its CycleError names the modules


def test_what_plans_a_deployment_reads_no_untyped_json() -> None:
    """Mypy forbids `Any` there, but does not look into an alias.  Use the types of `compose.api`."""
    untyped = {"swarmd.client.http.Json", "swarmd.model.storage.volumes.Spec"}
    planners = (
        f for f in files() if name_of(f).startswith(("swarmd.compose", "swarmd.deploy.planner"))
    )
    assert [name_of(file) for file in planners if imports(file) & untyped] == []


def test_each_https_client_of_the_daemon_names_its_context() -> None:
    """In the daemon, aiohttp's default context lacks the CA bundle (`daemon/footprint.py`)."""
    texts = {name_of(file): file.read_text() for file in files()}
    lacking = [
        name
        for name, text in texts.items()
        if "ClientSession(" in text and "UnixConnector(" not in text and "ssl=" not in text
    ]
    assert not lacking, "pass `ssl=`, such as `net.contexts.public_context()`"


def test_nothing_unfinished_is_left() -> None:
    marks = ("TODO", "FIXME", "XXX", "NotImplementedError")
    places = [
        f"{file.relative_to(ROOT)}: {mark}"
        for folder in ("swarmd", "tools", "benchmarks")
        for file in sorted((ROOT / folder).rglob("*.py"))
        for mark in marks
        if mark in file.read_text()
    ]
    assert places == []


def test_nothing_is_imported_from_a_test_file() -> None:
    found = {
        name for file in others() for name in imports(file) if re.match(r"tests\..*\.test_", name)
    }
    assert found == set(), "move what is shared to the folder's helpers/"
