"""What goes into a package."""

import re
import tomllib
from importlib import metadata

import pytest
from packaging.requirements import Requirement
from packaging.utils import canonicalize_name

from swarmd.errors import PreconditionError
from swarmd.packager import runtime, sources
from tests.house.tree import ROOT


def list_applicable(requirements) -> set[str]:
    return {
        canonicalize_name(requirement.name)
        for requirement in map(Requirement, requirements)
        if not requirement.marker or requirement.marker.evaluate()
    }


def test_it_gets_exactly_the_libraries_that_swarmd_needs() -> None:
    """If this fails, the lock's `# via` comments are wrong: run `make lock`."""
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
    needed = set()
    pending = list_applicable(project["dependencies"]) - {"py-rattler", "uv"}
    while pending:
        needed.add(name := pending.pop())
        pending |= list_applicable(metadata.requires(name) or ()) - needed
    for name, names in (("swarmd", needed), ("setuptools", {"setuptools"})):
        text = sources.read_requirements(name)
        assert list_applicable(re.findall(r"(?m)^(\w.*) \\\n +--hash", text)) == names


@pytest.mark.parametrize("architecture", sources.ARCHITECTURES)
def test_the_locked_python_is_the_projects(architecture):
    python = sources.read_archives(architecture).python[0]
    assert (ROOT / ".python-version").read_text().strip() == runtime.PYTHON_VERSION
    assert (
        f"/{runtime.CONDA_PLATFORMS[architecture]}/python-{runtime.PYTHON_VERSION}." in python.url
    )


def test_a_python_without_the_gil_would_choose_other_wheels(tmp_path, monkeypatch):
    monkeypatch.setattr("sys.abiflags", "t")
    with pytest.raises(PreconditionError, match=r"--python 3\.15"):
        runtime.fill(tmp_path / "runtime", "amd64", tmp_path)


def test_private_files_of_a_checkout_stay_out_and_each_other_change_counts(tmp_path, monkeypatch):
    monkeypatch.setattr(sources, "ROOT", tmp_path)
    monkeypatch.setattr(sources, "CODE", tmp_path / "swarmd")
    packed = ("swarmd/a.py", "swarmd/console/static/a.js", "packaging/deb/control")
    others = ("swarmd/private.key", "swarmd/sim/a.py", "packaging/.env", "README.md")
    digests = {sources.compute_digest()}
    for name in (*packed, *others):
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).touch()
        digests.add(sources.compute_digest())
    assert set(sources.list_files().values()) == {tmp_path / name for name in packed}
    (tmp_path / packed[0]).write_text("changed")
    assert len(digests | {sources.compute_digest()}) == 2 + len(packed)
