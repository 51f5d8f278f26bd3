"""An upgrade under a running process, in the way of each installer."""

import importlib
import os
import py_compile
import shutil
import subprocess
import sys

import pytest

import swarmd
from swarmd.daemon.import_guard import guard_imports
from swarmd.errors import UnavailableError

MODULES = ("swarmd.upgraded.late", "upgraded.late")


def build(folder, version, *, is_compiled):
    for package in ("own/upgraded", "site/upgraded"):
        (folder / package).mkdir(parents=True)
        for name in ("__init__.py", "late.py"):
            file = folder / package / name
            file.write_text(f"VERSION = {version}")
            if is_compiled:
                py_compile.compile(file, file.with_suffix(".pyc"))
                file.unlink()
    (folder / "own/__init__.py").touch()
    for file in folder.rglob("*.py*"):
        os.utime(file, (version, version))  # packages carry the date of their commit


def rename_like_dpkg(new, installed):
    for file in list(new.rglob("*.py*")):
        os.utime(file, (1, 1))  # neither size nor date tells the versions apart
        file.replace(installed / file.relative_to(new))


def unpack_with_tar(new, installed):
    subprocess.run(["tar", "-C", new, "-cf", f"{new}.tar", "."], check=True)
    subprocess.run(["tar", "-C", installed, "-xf", f"{new}.tar"], check=True)


def reinstall_like_pip(new, installed):
    shutil.rmtree(installed)
    shutil.copytree(new, installed, copy_function=shutil.copyfile)


def overwrite(new, installed):
    shutil.copytree(new, installed, dirs_exist_ok=True)


def uninstall(_new, installed):
    shutil.rmtree(installed)


@pytest.fixture(params=["source", "bytecode"])
def installed(request, tmp_path, monkeypatch):
    """PyInstaller's package has bytecode; pip and `node add` install source."""
    for version, name in enumerate(("installed", "new"), 1):
        build(tmp_path / name, version, is_compiled=request.param == "bytecode")
    monkeypatch.syspath_prepend(tmp_path / "installed/site")
    monkeypatch.setattr(swarmd, "__path__", [str(tmp_path / "installed/own")])
    monkeypatch.setattr(swarmd, "__file__", str(tmp_path / "installed/own/__init__.py"))
    yield tmp_path / "installed"
    vars(swarmd).pop("upgraded", None)
    for name in MODULES:
        sys.modules.pop(name, None)
        sys.modules.pop(name.removesuffix(".late"), None)


@pytest.mark.parametrize("name", MODULES)
@pytest.mark.parametrize(
    "upgrade", [rename_like_dpkg, unpack_with_tar, reinstall_like_pip, overwrite, uninstall]
)
def test_a_module_of_another_version_is_refused(installed, upgrade, name):
    refusals = []
    with guard_imports() as guard:
        guard.on_refusal = refusals.append
        assert importlib.import_module(name.removesuffix(".late")).VERSION == 1
        upgrade(installed.with_name("new"), installed)
        for _ in range(2):
            with pytest.raises(UnavailableError, match="has changed since swarmd started"):
                importlib.import_module(name)
    assert len(refusals) == 2
    assert name not in sys.modules


def test_other_changes_refuse_nothing(installed):
    with guard_imports():
        (installed / "site/unrelated.py").touch()
        for file in installed.rglob("*.py*"):
            file.chmod(0o600)
        assert [importlib.import_module(name).VERSION for name in MODULES] == [1, 1]
        with pytest.raises(ModuleNotFoundError):
            importlib.import_module("upgraded.optional")


def test_a_library_that_was_upgraded_without_swarmd_is_imported(installed):
    with guard_imports():
        overwrite(installed.with_name("new") / "site", installed / "site")
        assert [importlib.import_module(name).VERSION for name in MODULES] == [1, 2]


def test_the_standard_library_is_never_refused(installed, monkeypatch):
    monkeypatch.setattr(sys, "stdlib_module_names", {"upgraded"})
    with guard_imports():
        overwrite(installed.with_name("new"), installed)
        assert importlib.import_module("upgraded.late").VERSION == 2


def test_a_lazy_import_is_refused_too(installed):
    names = {}
    with guard_imports():
        exec("lazy from swarmd.upgraded.late import VERSION", names)  # noqa: S102
        overwrite(installed.with_name("new"), installed)
        with pytest.raises(UnavailableError, match="has changed since swarmd started"):
            eval("VERSION", names)
