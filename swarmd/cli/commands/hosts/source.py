"""Bundles this command's source, so that a host can build the .deb if no built package fits it.

The bundle has the files of swarmd's wheel under `site/`, and the locked requirements.  The host
runs `packaging/build-on-host` from the bundle.  In this way swarmd is always installed as a Debian
package, which any later package can replace.
"""

import functools
import io
import re
import sys
import tarfile
from collections.abc import Iterator
from pathlib import Path

import swarmd
from swarmd.cli.commands.hosts.facts import Package

_CODE = Path(swarmd.__file__).parent
#: The folder in which the wheel carries `_BUILD_FILES`, which a checkout has at its root.  See
#: pyproject.toml.
_WHEEL_FOLDER = "swarmd.files"
_BUILD_FILES = ("LICENSE", "packaging", "requirements.lock")
BUILD_SCRIPT = f"site/{_WHEEL_FOLDER}/packaging/build-on-host"


def is_available() -> bool:
    """Whether this command has its source.  The program of `make package` has only bytecode."""
    return not getattr(sys, "frozen", False)


def make_package(architecture: str) -> Package:
    """Return this command's version, for hosts of that architecture to build."""
    return Package(swarmd.__version__, architecture, _pack_bundle(), is_source=True)


def select_requirements(lock: str, project: str) -> str:
    """Return the entries of a lock that installing `project` needs, by their `# via` comments."""
    entries = re.findall(r"(?m)^(([\w.-]+)==.*\n(?: +--hash.*\n)*)((?: +#.*\n)*)", lock)
    needed = {project}
    while (
        new_dependencies := {name for _, name, via in entries if needed & set(via.split())} - needed
    ):
        needed |= new_dependencies
    return "".join(text for text, name, _ in entries if name in needed)


@functools.cache
def _pack_bundle() -> bytes:
    bundle = io.BytesIO()
    with tarfile.open(fileobj=bundle, mode="w:gz", compresslevel=1) as archive:
        for name, content in _read_members():
            member = tarfile.TarInfo(name)  # owned by root, whoever owns the file here
            member.size = len(content)
            archive.addfile(member, io.BytesIO(content))
    return bundle.getvalue()


def _read_members() -> Iterator[tuple[str, bytes]]:
    in_wheel = _CODE.with_name(_WHEEL_FOLDER)
    root = in_wheel if in_wheel.is_dir() else _CODE.parent
    yield from _read_tree(_CODE, "site/swarmd")
    for name in _BUILD_FILES:
        yield from _read_tree(root / name, f"site/{_WHEEL_FOLDER}/{name}")
    lock = (root / "requirements.lock").read_text(encoding="utf-8")
    yield "requirements.txt", select_requirements(lock, "swarmd").encode()
    yield "build-requirements.txt", select_requirements(lock, "setuptools").encode()


def _read_tree(path: Path, name: str) -> Iterator[tuple[str, bytes]]:
    if not path.is_dir():
        yield name, path.read_bytes()
        return
    for child in sorted(path.iterdir()):
        if not child.name.startswith((".", "__pycache__")):
            yield from _read_tree(child, f"{name}/{child.name}")
