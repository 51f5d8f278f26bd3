"""What has passed for this source, so that a full run can be continued.

Each test file has a fingerprint of all that its results depend on.  `Memory` keeps passed tests
under that fingerprint, so after a change it finds none.

    a change of                          changes the fingerprint of
    a test file                          that file
    the manual                           the files whose code, or whose helpers' code, names a page
    any other file, a tool, a variable   all files

The tests of the house and of the tools read the whole tree, so every change counts for them.
"""

import ast
import hashlib
import json
import os
import re
import subprocess
import sys
from collections.abc import Collection, Iterable, Mapping
from functools import cache
from importlib import metadata
from pathlib import Path
from typing import NamedTuple

from tools import imports

#: Git ignores it, so a fresh clone remembers nothing.
FOLDER = Path(".passed")
_TEST_FILE = re.compile(r"tests/(.*/)?(test_[^/]*|[^/]*_test)\.py")
#: Measured figures, which only the tests of the house and of the tools read.
_FIGURES = {"tests/durations.json", "benchmarks/README.md"}
_MANUAL = re.compile(r"docs/.*|[^/]*\.md")
_NAMES_A_PAGE = re.compile(r"\.md\b|\bdocs\b")
_READ_THE_WHOLE_TREE = ("tests/house/", "tests/unit/tools/")
#: It installs the project, whose description is the README.
_BUILDS_THE_WHEEL = "tests/real/install/test_wheel.py"
_VARIABLES = re.compile(r"SWARMD_.*|PYTEST_.*|HYPOTHESIS_.*|PYTHON.+|TEST_INTEGRATION_.*|TZ")
#: These change nothing that a test asserts.  So a run may go on with longer waits.
_HARMLESS_VARIABLES = {
    "SWARMD_TEST_LAB",
    "SWARMD_TEST_WAIT_FACTOR",
    "PYTHONDONTWRITEBYTECODE",
    "PYTHONUNBUFFERED",
}


class Result(NamedTuple):
    """One test's outcome, and its time with setup and teardown."""

    seconds: float
    test: str
    #: its user property of that name
    tier: str
    has_failed: bool
    is_remembered: bool = False

    @property
    def file(self) -> str:
        """The test's file, from the project's root."""
        return self.test.partition("::")[0]


class Memory:
    """The passed tests of each file, in `folder`."""

    def __init__(self, folder: Path, fingerprints: Mapping[str, str]) -> None:
        self._folder = folder
        self._fingerprints = fingerprints

    def recall(self, file: str, tests: Collection[str]) -> list[Result] | None:
        """Return the results of these tests, if each of them has passed with this Python.

        The tests of a file share fixtures, and some build on others.  So they run all, or none.
        """
        passed = self._read(file)
        if not passed.keys() >= set(tests):
            return None
        return [passed[test]._replace(is_remembered=True) for test in tests]

    def keep(self, file: str, results: Iterable[Result]) -> None:
        """Add tests that have passed together."""
        self._write(file, self._read(file) | {result.test: result for result in results})

    def drop(self, file: str, tests: Collection[str]) -> None:
        """Remove tests that run again, so that an old pass cannot hide a new failure."""
        passed = self._read(file)
        if passed.keys() & tests:
            self._write(file, {test: passed[test] for test in passed if test not in tests})

    def forget(self, file: str) -> None:
        """Remove all tests of a file, with any Python."""
        if file in self._fingerprints:
            for path in (self._folder / self._fingerprints[file]).glob("*.json"):
                path.unlink()

    def _read(self, file: str) -> dict[str, Result]:
        try:
            rows = json.loads(self._locate(file).read_text())
        except (KeyError, FileNotFoundError, ValueError):  # a power failure may leave it empty
            return {}
        results = [Result(*row) for row in rows]
        return {result.test: result for result in results}

    def _write(self, file: str, results: Mapping[str, Result]) -> None:
        if file not in self._fingerprints:  # it was made during the run
            return
        path = self._locate(file)
        path.parent.mkdir(parents=True, exist_ok=True)
        draft = path.with_suffix(".tmp")
        draft.write_text(json.dumps(list(results.values())))
        draft.replace(path)

    def _locate(self, file: str) -> Path:
        return self._folder / self._fingerprints[file] / f"{_fingerprint_python()}.json"


def take_fingerprints(root: Path) -> dict[str, str]:
    """Return the fingerprint of each test file.  Raises CalledProcessError outside of git."""
    contents = {name: _digest_file(root / name) for name in _list_source(root)}
    tests = {name: contents[name] for name in contents if _TEST_FILE.fullmatch(name)}
    manual = {name: contents[name] for name in contents if _MANUAL.fullmatch(name)}
    others = sorted(contents.keys() - tests.keys() - manual.keys() - _FIGURES)
    of_code = _digest({name: contents[name] for name in others}, _describe_surroundings(root))
    of_code_and_manual = _digest(of_code, manual)
    of_all = _digest(of_code, contents)
    fingerprints = {}
    for file, content in tests.items():
        if file.startswith(_READ_THE_WHOLE_TREE):
            shared = of_all
        elif file == _BUILDS_THE_WHEEL or any(map(_names_a_page, imports.find_used(root, file))):
            shared = of_code_and_manual
        else:
            shared = of_code
        fingerprints[file] = _digest(shared, file, content)
    return fingerprints


def _list_source(root: Path) -> list[str]:
    """New files count too, unless they are outside of the project's folders, as a run's log is."""

    def list_files(*options: str) -> list[str]:
        command = ("git", "ls-files", "-z", *options)
        return subprocess.check_output(command, cwd=root, text=True).split("\0")[:-1]

    tracked = list_files()
    folders = {name.partition("/")[0] for name in tracked}
    new = list_files("--others", "--exclude-standard")
    new = [name for name in new if name.partition("/")[0] in folders or name.endswith(".py")]
    return sorted(name for name in (*tracked, *new) if (root / name).is_file())


def _describe_surroundings(root: Path) -> object:
    """The kernel, the variables that tests read, and the programs that `make test-tools` gets."""
    variables = {
        name: value
        for name, value in sorted(os.environ.items())
        if _VARIABLES.fullmatch(name) and name not in _HARMLESS_VARIABLES
    }
    programs = {
        str(program.relative_to(root)): program.stat().st_size
        for program in sorted(root.glob(".*/bin/*"))
        if program.is_file() and not program.parents[1].name.startswith((".venv", ".actionlint"))
    }
    return os.uname().release, variables, programs


@cache
def _names_a_page(file: Path) -> bool:
    """Whether a string in the file does.  A docstring only refers to the page, and does not count."""
    if not _NAMES_A_PAGE.search(file.read_text()):
        return False
    nodes = list(ast.walk(imports.parse(file)))
    docstrings = {node.value for node in nodes if isinstance(node, ast.Expr)}
    return any(
        _NAMES_A_PAGE.search(node.value)
        for node in nodes
        if isinstance(node, ast.Constant) and isinstance(node.value, str) and node not in docstrings
    )


@cache
def _fingerprint_python() -> str:
    packages = sorted({f"{one.name} {one.version}" for one in metadata.distributions()})
    return _digest(sys.version, packages)


def _digest_file(file: Path) -> str:
    return f"{hashlib.sha256(file.read_bytes()).hexdigest()} {os.access(file, os.X_OK)}"


def _digest(*parts: object) -> str:
    return hashlib.sha256(json.dumps(parts).encode()).hexdigest()[:32]
