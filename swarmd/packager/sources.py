"""What a package is made from: this command's code, the files of `packaging`, and the locks."""

import hashlib
import os
import platform
import re
from pathlib import Path

import msgspec

import swarmd

ARCHITECTURES = ("amd64", "arm64")
CODE = Path(swarmd.__file__).parent
#: A wheel and a package have `_FILES` in this folder beside the code, and a checkout at its root.
FILES_FOLDER = "swarmd.files"
_FILES = ("LICENSE", "packaging/**/*", "requirements.lock")
ROOT = CODE.with_name(FILES_FOLDER) if CODE.with_name(FILES_FOLDER).is_dir() else CODE.parent
PACKAGING = ROOT / "packaging"
ARCHIVES_LOCK = PACKAGING / "archives.lock"
#: Only a package has this file in `FILES_FOLDER`.
ARCHITECTURE_FILE = "architecture"
#: Only a build needs these.
_BUILD_TOOLS = {"py-rattler", "uv"}


class Archive(msgspec.Struct, frozen=True):
    """A package of conda-forge or Debian, as it is locked."""

    name: str
    version: str
    licence: str
    url: str
    sha256: str


class Archives(msgspec.Struct, frozen=True):
    """The locked archives of one architecture."""

    #: Python, and the C libraries that it needs.
    python: tuple[Archive, ...]
    restic: Archive


def read_archives(architecture: str) -> Archives:
    """Return what `tools/lock_archives.py` has locked."""
    return msgspec.json.decode(ARCHIVES_LOCK.read_bytes(), type=dict[str, Archives])[architecture]


def read_requirements(project: str) -> str:
    """Return the entries of requirements.lock that `project` needs, by their `# via` comments."""
    lock = (ROOT / "requirements.lock").read_text(encoding="utf-8")
    entries = re.findall(r"(?m)^(([\w.-]+)==.*\n(?: +--hash.*\n)*)((?: +#.*\n)*)", lock)
    dependents = {name: set(via.split()) for _, name, via in entries if name not in _BUILD_TOOLS}
    needed = {project}
    while more := {name for name, via in dependents.items() if needed & via} - needed:
        needed |= more
    return "".join(text for text, name, _ in entries if name in needed)


def get_machine_architecture() -> str:
    """Return Debian's name for this machine's processor."""
    machine = platform.machine()
    return {"x86_64": "amd64", "aarch64": "arm64"}.get(machine, machine)


def read_own_architecture() -> str:
    """Return the architecture of the package that this command came from, or else ""."""
    file = ROOT / ARCHITECTURE_FILE
    return file.read_text(encoding="ascii") if file.exists() else ""


def list_files() -> dict[str, Path]:
    """Return swarmd's own files, by their paths in the package's site-packages.

    Beside the code, only `*.py` counts, because a checkout may have private files there.
    """
    code = (*CODE.glob("**/*.py"), *CODE.glob("console/static/**/*"))
    files = {
        str(path.relative_to(CODE.parent)): path
        for path in code
        if not path.is_relative_to(CODE / "sim")
    }
    for pattern in _FILES:
        files |= {f"{FILES_FOLDER}/{path.relative_to(ROOT)}": path for path in ROOT.glob(pattern)}
    return {
        name: path for name, path in sorted(files.items()) if path.is_file() and "/." not in name
    }


def compute_digest() -> str:
    """Return a hash of all that decides what a package holds."""
    digest = hashlib.sha256()
    for name, path in list_files().items():
        digest.update(os.fsencode(name) + hashlib.sha256(path.read_bytes()).digest())
    return digest.hexdigest()


def read_timestamp() -> int:
    """Return the time that a package's files get, so that two builds of one source are equal."""
    if given := os.environ.get("SOURCE_DATE_EPOCH"):
        return int(given)
    return int(max(path.stat().st_mtime for path in list_files().values()))
