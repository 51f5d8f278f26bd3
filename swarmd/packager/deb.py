"""Writes and reads Debian's packages, without dpkg.

A .deb is an ar archive with three members: the format's version, the control files, and the data.
"""

import email
import io
import tarfile
from collections.abc import Mapping
from compression.zstd import CompressionParameter
from pathlib import Path, PurePosixPath

from swarmd import __version__
from swarmd.errors import InvalidArgumentError
from swarmd.packager.layout import Entries, File, Folder, list_entries, write_tar
from swarmd.packager.sources import PACKAGING

_MAGIC = b"!<arch>\n"
_HEADER_BYTES = 60
_SIZE_FIELD = slice(48, 58)
_SCRIPTS = ("preinst", "postinst", "prerm", "postrm")
_COMPRESSION: Mapping[int, int] = {
    CompressionParameter.compression_level: 9,
    CompressionParameter.enable_long_distance_matching: True,
    CompressionParameter.checksum_flag: True,
}


def write(target: Path, runtime: Path, architecture: str, timestamp: int) -> None:
    """Write swarmd's package, with `runtime` as its /usr/lib/swarmd."""
    data = {f"usr/{name}": entry for name, entry in list_entries(runtime, "/usr").items()}
    data["etc/needrestart/conf.d/swarmd.conf"] = File(PACKAGING / "deb/needrestart.conf")
    size_kib = sum(entry.size // 1024 + 1 for entry in data.values() if isinstance(entry, File))
    template = (PACKAGING / "deb/control").read_text(encoding="utf-8")
    fields = template.format(version=__version__, architecture=architecture, size=size_kib)
    control = {name: File(PACKAGING / "deb" / name, is_program=True) for name in _SCRIPTS}
    control |= {"control": File(fields.encode()), "conffiles": File(PACKAGING / "deb/conffiles")}
    members = {
        "debian-binary": b"2.0\n",
        "control.tar.zst": _pack(control, timestamp),
        "data.tar.zst": _pack(data, timestamp),
    }
    with target.open("wb") as file:
        file.write(_MAGIC)
        for name, content in members.items():
            file.write(
                f"{name:16}{timestamp:<12}{0:<6}{0:<6}{100644:<8}{len(content):<10}`\n".encode()
            )
            file.write(content + b"\n" * (len(content) % 2))


def _pack(entries: Entries, timestamp: int) -> bytes:
    """The format wants an entry for each folder, and "./" before each name."""
    folders = {str(folder): Folder() for name in entries for folder in PurePosixPath(name).parents}
    named = {
        "." if name == "." else f"./{name}": entry for name, entry in {**folders, **entries}.items()
    }
    packed = io.BytesIO()
    with tarfile.open(
        fileobj=packed, mode="w:zst", format=tarfile.GNU_FORMAT, options=_COMPRESSION
    ) as archive:
        write_tar(archive, named, timestamp)
    return packed.getvalue()


def read_fields(package: Path) -> dict[str, str]:
    """Return a package's control fields.  Raises InvalidArgumentError."""
    return dict(email.message_from_bytes(_extract(package, 1, "control")))


def read_file(package: Path, name: str) -> bytes:
    """Return a file that the package installs.  Raises InvalidArgumentError."""
    return _extract(package, 2, name)


def _extract(package: Path, member_index: int, name: str) -> bytes:
    try:
        with tarfile.open(fileobj=io.BytesIO(_read_members(package)[member_index])) as archive:
            file = archive.extractfile(f"./{name}")
            assert file is not None
            return file.read()
    except (ValueError, KeyError, EOFError, tarfile.TarError) as error:
        raise InvalidArgumentError(
            f"{package} is not a complete Debian package: give a .deb of `swarmd package`"
        ) from error


def _read_members(package: Path) -> list[bytes]:
    """Raises ValueError unless the file has all three."""
    members = []
    with package.open("rb") as file:
        if file.read(len(_MAGIC)) != _MAGIC:
            raise ValueError("no ar archive")
        for _ in range(3):
            size = int(file.read(_HEADER_BYTES)[_SIZE_FIELD])
            members.append(file.read(size))
            if len(members[-1]) != size:
                raise ValueError("cut short")
            file.read(size % 2)
    return members
