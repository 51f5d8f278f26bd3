"""Fills the folder that hosts have as /usr/lib/swarmd: Python, the libraries, restic and swarmd.

The folder works at any path, so the archive has the same one in /usr/local.
"""

import asyncio
import os
import shutil
import subprocess
import sys
import sysconfig
from pathlib import Path

import rattler
import uv

from swarmd.errors import PreconditionError, ProgramError
from swarmd.lib.caches import get_cache_folder
from swarmd.packager import deb, downloads, elf, sources

PYTHON_VERSION = "3.15"
#: restic needs this C library, so the wheels may too.
GLIBC_VERSION = "2.34"
#: The names that conda and uv have for each architecture.
CONDA_PLATFORMS = {"amd64": "linux-64", "arm64": "linux-aarch64"}
_WHEEL_MACHINES = {"amd64": "x86_64", "arm64": "aarch64"}
_STANDARD_LIBRARY = f"lib/python{PYTHON_VERSION}"
SITE_PACKAGES = f"{_STANDARD_LIBRARY}/site-packages"
#: It has a folder for each locked archive.
LICENCES = "licenses"
#: What is left out of the standard library: tools for developers, and what needs Tk, curses or SQLite.
_UNUSED = (
    *("__pycache__", "config-*", "ensurepip", "idlelib", "pydoc_data", "site-packages", "test"),
    *("venv", "_test*", "_ctypes_test*", "_xxtest*", "xx*", "turtle*", "tkinter", "_tkinter*"),
    *("curses", "_curses*", "readline.*.so", "sqlite3", "_sqlite3*"),
)
#: conda writes a prefix into its files.  With this one, Python reads the host's time zones.
_CONDA_PREFIX = "/usr"
#: OpenSSL gets the host's roots, but not its openssl.cnf, which may be for a patched OpenSSL.
_HOST_ROOTS = {
    b"/usr/ssl/certs": b"/etc/ssl/certs",
    b"/usr/ssl/cert.pem": b"/etc/ssl/certs/ca-certificates.crt",
}


def fill(folder: Path, architecture: str, scratch: Path) -> None:
    """Create `folder`.  `scratch` is an empty folder.  Raises SwarmError and OSError."""
    if sysconfig.get_python_version() + sys.abiflags != PYTHON_VERSION:
        raise PreconditionError(
            f"only Python {PYTHON_VERSION} with the GIL can build the package: install this command "
            f"again, with `--python {PYTHON_VERSION}` for uv or pipx"
        )
    asyncio.run(_add_python(folder, architecture, scratch))
    _add_libraries(folder / SITE_PACKAGES, architecture, scratch)
    for path in (folder / "bin/python", *folder.rglob("*.so*")):
        if not path.is_symlink():
            path.write_bytes(elf.strip(path.read_bytes()))
    add_restic(folder, architecture)
    (folder / "restic").symlink_to("bin/restic")
    _add_code(folder / SITE_PACKAGES, architecture)
    _compile(folder, scratch)


async def _add_python(folder: Path, architecture: str, scratch: Path) -> None:
    archives = sources.read_archives(architecture).python
    files = [await downloads.fetch(archive) for archive in archives]
    unpacked = scratch / "unpacked"
    installed = scratch / "installed"
    try:
        await rattler.install(
            [await rattler.RepoDataRecord.from_package_archive(file) for file in files],
            installed,
            cache_dir=unpacked,
            platform=rattler.Subdir(CONDA_PLATFORMS[architecture]),
            execute_link_scripts=False,
            show_progress=False,
            alternative_target_prefix=_CONDA_PREFIX,
        )
    except rattler.exceptions.InstallerError as error:
        raise ProgramError(f"cannot unpack Python in {scratch}: {error}") from error
    _copy_python(installed, folder)
    for archive, file in zip(archives, files, strict=True):
        [licences] = unpacked.glob(f"{file.stem}*/info/licenses")
        shutil.copytree(licences, folder / LICENCES / archive.name)


def _copy_python(installed: Path, folder: Path) -> None:
    ignore = shutil.ignore_patterns(*_UNUSED)
    shutil.copytree(installed / _STANDARD_LIBRARY, folder / _STANDARD_LIBRARY, ignore=ignore)
    (folder / "bin").mkdir()
    shutil.copy(installed / f"bin/python{PYTHON_VERSION}", folder / "bin/python")
    for library in installed.glob("lib/lib*.so.*"):
        if not library.name.startswith("libpython"):  # the program has it inside
            shutil.copy(library, folder / "lib", follow_symlinks=False)
    openssl = folder / "lib/libcrypto.so.3"
    content = openssl.read_bytes()
    for own_path, host_path in _HOST_ROOTS.items():
        # conda has left room behind each path, for a longer prefix.
        room = own_path.ljust(len(host_path) + 1, b"\0")
        assert room in content
        content = content.replace(room, host_path + b"\0")
    openssl.write_bytes(content)


def _add_libraries(site: Path, architecture: str, scratch: Path) -> None:
    for project in ("swarmd", "setuptools"):
        (scratch / project).write_text(sources.read_requirements(project), encoding="utf-8")
    platform = f"{_WHEEL_MACHINES[architecture]}-manylinux_{GLIBC_VERSION.replace('.', '_')}"
    _run(
        "cannot install swarmd's libraries. If this machine does not reach PyPI, name a mirror in "
        "UV_DEFAULT_INDEX",
        scratch,
        *(uv.find_uv_bin(), "pip", "install", "--quiet", "--tls-ca-store=system"),
        # It reads the settings of the folders above, which in /var/tmp could be anybody's.
        f"--directory={get_cache_folder()}",
        # It checks no hash of what is in its cache, and other environments link into the usual one.
        f"--cache-dir={get_cache_folder() / 'wheels'}",
        *(f"--python={sys.executable}", f"--python-platform={platform}"),
        *(f"--target={site}", "--link-mode=copy", "--no-deps", "--require-hashes"),
        f"--requirements={scratch / 'swarmd'}",
        # pysyncobj has no wheel, and is pure Python.
        *("--only-binary=:all:", "--no-binary=pysyncobj"),
        f"--build-constraints={scratch / 'setuptools'}",
    )
    # These name the building machine's paths, or its times.
    shutil.rmtree(site / "bin")
    for pattern in (".lock", "*.dist-info/RECORD", "*.dist-info/uv_*.json"):
        for path in site.glob(pattern):
            path.unlink()


def add_restic(folder: Path, architecture: str) -> None:
    """Unpack restic as `folder`/bin/restic, and its licence below `LICENCES`."""
    package = asyncio.run(downloads.fetch(sources.read_archives(architecture).restic))
    licences = folder / LICENCES / "restic"
    licences.mkdir(parents=True, exist_ok=True)
    (licences / "copyright").write_bytes(deb.read_file(package, "usr/share/doc/restic/copyright"))
    modules = deb.read_fields(package)["Built-Using"].replace(", ", "\n")
    (licences / "built-using").write_text(
        f"restic contains code of these source packages of Debian, under their licences:\n{modules}\n",
        encoding="utf-8",
    )
    program = folder / "bin/restic"
    program.write_bytes(deb.read_file(package, "usr/bin/restic"))
    program.chmod(0o755)


def _add_code(site: Path, architecture: str) -> None:
    for name, path in sources.list_files().items():
        (site / name).parent.mkdir(parents=True, exist_ok=True)
        shutil.copyfile(path, site / name)
    mark = site / sources.FILES_FOLDER / sources.ARCHITECTURE_FILE
    mark.write_text(architecture, encoding="ascii")


def _compile(folder: Path, scratch: Path) -> None:
    """Write all bytecode, or root's commands would leave files behind that dpkg does not remove."""
    _run(
        "cannot write the package's bytecode",
        scratch,
        *(sys.executable, "-I", "-m", "compileall", "-q", "-f", "-j0"),
        *("--invalidation-mode=unchecked-hash", "-s", folder, folder / _STANDARD_LIBRARY),
    )


def _run(failure: str, scratch: Path, *argv: str | os.PathLike[str]) -> None:
    environment = os.environ | {"TMPDIR": str(scratch)}  # Both programs leave files behind.
    result = subprocess.run(argv, env=environment, capture_output=True, check=False)
    if result.returncode:
        lines = (result.stdout + result.stderr).decode(errors="replace").splitlines()
        raise ProgramError("\n    ".join([f"{failure}:", *filter(None, lines[-10:])]))
