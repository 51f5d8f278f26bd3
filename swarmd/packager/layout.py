"""Lays out all files of an installation, and writes them as a tar archive."""

import gzip
import io
import subprocess
import sys
import tarfile
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path

from swarmd import __version__
from swarmd.packager.sources import CODE, PACKAGING, ROOT


@dataclass(frozen=True)
class File:
    """A file of a package."""

    content: bytes | Path
    is_program: bool = False

    @property
    def size(self) -> int:
        """In bytes."""
        return len(self.content) if isinstance(self.content, bytes) else self.content.stat().st_size


@dataclass(frozen=True)
class Link:
    """A symbolic link of a package."""

    target: str


@dataclass(frozen=True)
class Folder:
    """A folder of a package."""


type Entries = Mapping[str, File | Link | Folder]

#: -I keeps the user's variables and folders out of Python's path.
_COMMAND = "#!{prefix}/lib/swarmd/bin/python -I\nfrom swarmd.__main__ import main\n\nmain()\n"
_UNITS = ("[!.]*.service", "[!.]*.socket", "*.service.d/[!.]*.conf")
_ZSH_FOLDERS = {"/usr": "vendor-completions", "/usr/local": "site-functions"}
_OTHER_LICENCES = """
The licences of Python, of its C libraries and of restic are in {prefix}/lib/swarmd/licenses.
Those of the Python packages are in their folders *.dist-info, below {prefix}/lib/swarmd/lib.
"""


def list_entries(runtime: Path, prefix: str) -> Entries:
    """Return the files and links of an installation, by their paths below `prefix`."""
    entries: dict[str, File | Link] = {}
    for path in runtime.rglob("*"):
        name = f"lib/swarmd/{path.relative_to(runtime)}"
        if path.is_symlink():
            entries[name] = Link(str(path.readlink()))
        elif path.is_file():
            entries[name] = File(path, is_program=path.parent == runtime / "bin")
    for path in (path for pattern in _UNITS for path in PACKAGING.glob(pattern)):
        text = path.read_bytes().replace(b"/usr/local/bin", f"{prefix}/bin".encode())
        entries[f"lib/systemd/system/{path.relative_to(PACKAGING)}"] = File(text)
    for path in PACKAGING.glob("monitoring/[!.]*"):
        entries[f"share/swarmd/monitoring/{path.name}"] = File(path)
    licences = (ROOT / "LICENSE").read_bytes() + _OTHER_LICENCES.format(prefix=prefix).encode()
    return entries | {
        "bin/swarmd": Link("../lib/swarmd/swarmd"),
        "lib/swarmd/swarmd": File(_COMMAND.format(prefix=prefix).encode(), is_program=True),
        "share/bash-completion/completions/swarmd": File(_run_swarmd("completion", "bash")),
        "share/fish/vendor_completions.d/swarmd.fish": File(_run_swarmd("completion", "fish")),
        f"share/zsh/{_ZSH_FOLDERS[prefix]}/_swarmd": File(_run_swarmd("completion", "zsh")),
        "share/doc/swarmd/copyright": File(licences),
        "share/man/man1/swarmd.1.gz": File(gzip.compress(_make_manual(), mtime=0)),
    }


def _run_swarmd(*args: str) -> bytes:
    """Return this command's output.  The user's variables, such as COLUMNS, do not change it."""
    command = (sys.executable, "-P", "-m", "swarmd", *args)
    environment = {"PYTHONPATH": str(CODE.parent), "PYTHONDONTWRITEBYTECODE": "1"}
    return subprocess.run(command, env=environment, stdout=subprocess.PIPE, check=True).stdout


def _make_manual() -> bytes:
    usage = _run_swarmd("--help").replace(b"\\", b"\\e").replace(b"-", b"\\-")
    page = (PACKAGING / "swarmd.1").read_bytes()
    return page.replace(b"@VERSION@", __version__.encode()).replace(b"@USAGE@\n", usage)


def write_tar(archive: tarfile.TarFile, entries: Entries, timestamp: int) -> None:
    """Add the entries as root's, and readable by all, whatever this user's umask is."""
    for name, entry in sorted(entries.items()):
        member = tarfile.TarInfo(name)
        member.mtime = timestamp
        member.uname = member.gname = "root"
        member.mode = 0o755
        match entry:
            case Folder():
                member.type = tarfile.DIRTYPE
                archive.addfile(member)
            case Link(target):
                member.type = tarfile.SYMTYPE
                member.linkname = target
                archive.addfile(member)
            case File(content, is_program):
                member.mode = 0o755 if is_program else 0o644
                member.size = entry.size
                data = content if isinstance(content, bytes) else content.read_bytes()
                archive.addfile(member, io.BytesIO(data))
