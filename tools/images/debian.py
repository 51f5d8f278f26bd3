"""A layer from Debian's packages: downloaded from this machine's apt sources, and only unpacked.

No package's script runs.  Of the dependencies only libraries are taken, and those that the recipe
names; the rest serve those scripts.  Shell and tools come from the lab's busybox, a layer below.
"""

import fcntl
import hashlib
import inspect
import io
import re
import shutil
import subprocess
import tarfile
import tempfile
from collections.abc import Callable
from pathlib import Path
from typing import NamedTuple

from tools.images.oci import Layer
from tools.lab.shell import LabError

CACHE = Path(__file__).parents[2] / ".images"
_APT_SUITE = Path(__file__).parents[1] / "apt-suite"
#: Perl serves the packages' scripts, LLVM and Z3 PostgreSQL's optional compiler.
_LIBRARY = re.compile(r"(?!lib(perl|llvm|z3|c-bin|c-l10n|pam-modules)|.*-perl$)(lib|zlib).*")
_UNUSED = ("usr/share/doc", "usr/share/man", "usr/share/locale", "usr/lib/*/gconv")


class Recipe(NamedTuple):
    """What a layer holds."""

    name: str
    packages: tuple[str, ...]
    #: a regular expression for the packages to take beside libraries
    taken: str
    #: changes the unpacked tree
    finish: Callable[[Path], None]
    #: a release of Debian, if not this machine's
    suite: str = ""


def layer(recipe: Recipe) -> Layer:
    """From the cache, unless the recipe, this module or the machine's release has changed.  Raises LabError."""
    texts = (Path(__file__).read_text(), Path("/etc/os-release").read_text())
    chosen = (recipe.suite, recipe.packages, recipe.taken)
    described = (*texts, *chosen, inspect.getsource(recipe.finish))
    key = hashlib.sha256(repr(described).encode()).hexdigest()[:12]
    packed, diff_id = (CACHE / f"{recipe.name}-{key}.{end}" for end in ("tar.gz", "id"))
    CACHE.mkdir(exist_ok=True)
    with (CACHE / "lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not diff_id.exists():
            made = _make(recipe)
            for old in CACHE.glob(f"{recipe.name}-*"):
                old.unlink()
            packed.write_bytes(made.packed)
            diff_id.write_text(made.diff_id)
        return Layer(packed.read_bytes(), diff_id.read_text())


def run(*argv: str | Path, cwd: Path | None = None) -> str:
    """A program's output.  Raises LabError with its error."""
    done = subprocess.run(argv, cwd=cwd, capture_output=True, text=True, check=False)
    if done.returncode:
        raise LabError(f"{' '.join(map(str, argv))}: {done.stderr.strip() or done.stdout}")
    return done.stdout


def _make(recipe: Recipe) -> Layer:
    with tempfile.TemporaryDirectory(prefix="swarmd-image-") as folder:
        root = Path(folder, "root")
        for package in _download(recipe, Path(folder)):
            run("dpkg-deb", "--extract", package, root)
        # Debian 12 has libraries in /lib and /usr/lib, 13 only in the latter.  /bin is busybox's.
        for name in ("bin", "lib", "lib64"):
            if (root / name).exists():
                run("cp", "--archive", root / name, root / "usr")
                shutil.rmtree(root / name)
            if name != "bin":
                (root / name).symlink_to(f"usr/{name}")
        for unused in (path for pattern in _UNUSED for path in list(root.glob(pattern))):
            shutil.rmtree(unused)
        recipe.finish(root)
        out = io.BytesIO()
        with tarfile.open(fileobj=out, mode="w") as tar:
            for path in sorted(root.iterdir()):
                tar.add(path, path.name)
        return Layer.of_tar(out.getvalue())


def _download(recipe: Recipe, folder: Path) -> list[Path]:
    """The packages, chosen as for a machine on which nothing is installed."""
    (folder / "lists" / "partial").mkdir(parents=True)
    (folder / "status").touch()
    options = (
        f"Dir::State::Lists={folder}/lists",
        f"Dir::State::status={folder}/status",
        f"Dir::Cache={folder}",
        "APT::Sandbox::User=root",
    )
    program = (_APT_SUITE, folder, recipe.suite) if recipe.suite else ("apt-get", "-q")
    apt = (*program, *(f"-o{option}" for option in options))
    run(*apt, "update")
    plan = run(*apt, "install", "--simulate", "--no-install-recommends", *recipe.packages)
    names = re.findall(r"^Inst (\S+)", plan, re.MULTILINE)
    taken = [name for name in names if _LIBRARY.fullmatch(name) or re.fullmatch(recipe.taken, name)]
    run(*apt, "download", *taken, cwd=folder)
    return sorted(folder.glob("*.deb"))
