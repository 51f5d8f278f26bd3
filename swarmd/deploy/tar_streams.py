"""Reads a folder, or an archive that may be compressed, as a stream in tar's format."""

import contextlib
import errno
import gzip
import hashlib
import io
import lzma
import os
import re
import stat
import sys
import tarfile
import zlib
from collections.abc import Iterator
from compression import zstd
from pathlib import Path
from typing import IO, NamedTuple, cast

from swarmd.client.files import STDIN, explained
from swarmd.errors import InvalidArgumentError
from swarmd.ports.volumes import ARCHIVED_ATTRIBUTES

_CHUNK_BYTES = 256 << 10
#: GNU tar escapes these characters in the name of an extended attribute.
_KEYWORD_ESCAPES = str.maketrans({"%": "%25", "=": "%3D"})
#: Maps the attribute of each binary ACL to a pattern for its text form.  An access ACL matters only
#: if it has a mask, because otherwise the mode says as much.
_TEXT_ACLS = {
    b"posix_acl_access=": re.compile(rb" SCHILY\.acl\.access=[^=]*mask:"),
    b"posix_acl_default=": re.compile(rb" SCHILY\.acl\.default=\w"),
}
_EXTENDED_SIZE = re.compile(rb"^\d+ size=(\d{1,19})$", re.MULTILINE)
_MAX_HEADER_BYTES = 1 << 20
#: The tar type of each file type.  Sockets are missing, because an archive cannot hold them.
_TYPES = {
    stat.S_IFREG: tarfile.REGTYPE,
    stat.S_IFDIR: tarfile.DIRTYPE,
    stat.S_IFLNK: tarfile.SYMTYPE,
    stat.S_IFIFO: tarfile.FIFOTYPE,
    stat.S_IFCHR: tarfile.CHRTYPE,
    stat.S_IFBLK: tarfile.BLKTYPE,
}


class TarStream(NamedTuple):
    """An archive that is read once."""

    #: The archive's bytes.  The iterator raises InvalidArgumentError rather than end an incomplete
    #: archive.
    chunks: Iterator[bytes]
    #: The estimated size, for the check of free space, or 0 if it is unknown.
    size_bytes: int = 0
    #: The name of the first entry.  It is `.` if the archive begins with the folder itself, and so
    #: records that folder's owner.
    first_name: str = "."


def read_folder(
    folder: Path, *, with_files: bool = True, owner: tuple[int, int] | None = None
) -> TarStream:
    """Stream a folder as a tar archive, with owners, modes, times, links and attributes.

    A file is read like a folder that has only that file.  `owner` replaces all uids and gids.
    Raises InvalidArgumentError.
    """
    with explain_errors(str(folder)):
        size, fingerprint = _fingerprint(folder)

    def generate() -> Iterator[bytes]:
        with explain_errors(str(folder)):
            yield from _pack(folder, owner, with_files=with_files)
            if _fingerprint(folder) != (size, fingerprint):
                raise describe_change(folder)

    return TarStream(join_pieces(generate()), size)


def join_pieces(pieces: Iterator[bytes]) -> Iterator[bytes]:
    """Join an archive's pieces into larger chunks, and append the end-of-archive marker."""
    buffer = bytearray()
    for piece in pieces:
        buffer += piece
        if len(buffer) >= _CHUNK_BYTES:
            yield bytes(buffer)
            buffer.clear()
    yield bytes(buffer) + bytes(2 * tarfile.BLOCKSIZE)


@contextlib.contextmanager
def open_source(name: str) -> Iterator[TarStream]:
    """Open a folder, an archive, or "-" for standard input.  Raises InvalidArgumentError."""
    if name != STDIN and Path(name).is_dir():
        yield read_folder(Path(name))
        return
    with contextlib.ExitStack() as stack:
        with explain_errors(name):
            raw = sys.stdin.buffer if name == STDIN else stack.enter_context(Path(name).open("rb"))
            source = _Rewindable(raw)
            archive = stack.enter_context(tarfile.open(fileobj=source))
            first_entry = archive.next()
            # The node gets the archive's own bytes, since `tarfile` would fill in sparse files.
            file = cast("IO[bytes]", archive.fileobj)
            file.seek(0)
            source.keeps_bytes = False
            head = file.read(_CHUNK_BYTES)

        def generate() -> Iterator[bytes]:
            yield head
            with explain_errors(name):
                yield from iter(lambda: file.read(_CHUNK_BYTES), b"")

        yield TarStream(
            _check_acls(generate()),
            os.fstat(raw.fileno()).st_size,
            first_entry.name if first_entry else ".",
        )


class _Rewindable(io.BufferedIOBase):
    """Lets `tarfile` try each compression, also on a pipe, by keeping the bytes that it has read.

    Its mode for pipes would not do: that checks no checksum of gzip, and ends at a second stream.
    """

    keeps_bytes = True

    def __init__(self, file: IO[bytes]) -> None:
        self._file = file
        self._kept = io.BytesIO()

    def read(self, size: int | None = -1) -> bytes:
        assert size is not None
        kept = self._kept.read(size)
        fresh = self._file.read(size - len(kept))
        if self.keeps_bytes:
            self._kept.write(fresh)
        return kept + fresh

    def seekable(self) -> bool:
        return True

    def seek(self, offset: int, whence: int = os.SEEK_SET) -> int:
        return self._kept.seek(offset, whence)


def _check_acls(chunks: Iterator[bytes]) -> Iterator[bytes]:
    """Pass the chunks through, and refuse an ACL that the archive has only in text form.

    That form names users, whose ids are known only to the host that made the archive.
    """
    buffer = b""
    offset = 0  # where the next header starts, relative to `buffer`; it may lie beyond its end
    pax_header = b""  # the extended header that applies to the next entry
    for chunk in chunks:
        skipped = min(offset, len(buffer))
        buffer = buffer[skipped:] + chunk
        offset -= skipped
        while (data_start := offset + tarfile.BLOCKSIZE) <= len(buffer):
            try:
                header = tarfile.TarInfo.frombuf(buffer[offset:data_start], "utf-8", "replace")
            except tarfile.TarError:  # padding, or damage that the node reports
                offset = data_start
                continue
            size = max(header.size, 0)
            if header.type == tarfile.XHDTYPE and size <= _MAX_HEADER_BYTES:
                if data_start + size > len(buffer):
                    break
                pax_header = buffer[data_start : data_start + size]
            elif any(
                pattern.search(pax_header) and key not in pax_header
                for key, pattern in _TEXT_ACLS.items()
            ):
                raise InvalidArgumentError(
                    f"the archive has the ACL of {header.name!r} only as text, which would be lost: "
                    "make it with `tar -C FOLDER --xattrs -cf FILE .`, or import the folder"
                )
            else:
                if match := _EXTENDED_SIZE.search(pax_header):
                    size = int(match[1])
                pax_header = b""
            padding = -size % tarfile.BLOCKSIZE
            offset = data_start + size + padding
        yield chunk


@contextlib.contextmanager
def explain_errors(name: str) -> Iterator[None]:
    """Turn a failure to read `name` into an InvalidArgumentError with the remedy."""
    try:
        yield
    except PermissionError as error:
        raise InvalidArgumentError(
            f'{explained(error)}. Run this as root, or pipe `sudo tar -C FOLDER --xattrs -c .` to the source "-"'
        ) from error
    except (
        tarfile.TarError,
        EOFError,
        zlib.error,
        lzma.LZMAError,
        gzip.BadGzipFile,
        zstd.ZstdError,
    ) as error:
        reason = str(error).partition(":\n")[0]  # then `tarfile` lists each compression
        raise InvalidArgumentError(
            f"{name} is damaged, or no tar archive ({reason}): name a folder, or an archive that is "
            "plain or compressed with gzip, bzip2 or xz"
        ) from error
    except OSError as error:
        raise InvalidArgumentError(f"cannot read {name}: {explained(error)}") from error


def describe_change(path: Path) -> InvalidArgumentError:
    """Return the error for a source that changed while it was read."""
    return InvalidArgumentError(
        f"{path} changed while it was read: stop what writes to it, and try again"
    )


def _walk(folder: Path) -> Iterator[tuple[str, Path, os.stat_result]]:
    """Yield a folder's entries, each directory before its contents, following no link in it."""
    pending = [(f"./{folder.name}" if folder.is_file() else ".", folder.resolve())]
    while pending:
        name, path = pending.pop()
        info = path.lstat()
        if stat.S_IFMT(info.st_mode) in _TYPES:
            yield name, path, info
        if stat.S_ISDIR(info.st_mode):
            pending += sorted(
                ((f"{name}/{entry.name}", entry) for entry in path.iterdir()), reverse=True
            )


def _fingerprint(folder: Path) -> tuple[int, bytes]:
    """Estimate the folder's archive size, and compute a digest that changes with any file."""
    size = 0
    digest = hashlib.sha256()
    for name, _, info in _walk(folder):
        size += 4 * tarfile.BLOCKSIZE
        size += info.st_size // max(info.st_nlink, 1) if stat.S_ISREG(info.st_mode) else 0
        digest.update(repr((name, info.st_size, info.st_ctime_ns)).encode())
    return size, digest.digest()


def _pack(folder: Path, owner: tuple[int, int] | None, *, with_files: bool) -> Iterator[bytes]:
    first_names: dict[tuple[int, int], str] = {}
    for name, path, info in _walk(folder):
        header = _make_header(name, path, info)
        header.uid, header.gid = owner or (header.uid, header.gid)
        if not (with_files or header.isdir()):
            continue
        if header.isreg() and info.st_nlink > 1:
            first_name = first_names.setdefault((info.st_dev, info.st_ino), name)
            if first_name != name:
                header.type = tarfile.LNKTYPE
                header.linkname = first_name
                header.size = 0
        yield header.tobuf(tarfile.PAX_FORMAT, "utf-8", "surrogateescape")
        if header.size:
            yield from _read_file(path, info)


def _read_file(path: Path, info: os.stat_result) -> Iterator[bytes]:
    with os.fdopen(os.open(path, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK), "rb") as file:
        if not os.path.samestat(info, os.fstat(file.fileno())):
            raise describe_change(path)
        remaining = info.st_size
        while remaining:
            if not (piece := file.read(min(remaining, _CHUNK_BYTES))):
                raise describe_change(path)
            remaining -= len(piece)
            yield piece
    yield bytes(-info.st_size % tarfile.BLOCKSIZE)


def _make_header(name: str, path: Path, info: os.stat_result) -> tarfile.TarInfo:
    header = tarfile.TarInfo(name)
    header.type = _TYPES[stat.S_IFMT(info.st_mode)]
    header.mode = stat.S_IMODE(info.st_mode)
    header.uid = info.st_uid
    header.gid = info.st_gid
    header.size = info.st_size if header.isreg() else 0
    header.devmajor = os.major(info.st_rdev)
    header.devminor = os.minor(info.st_rdev)
    if header.issym():
        header.linkname = os.readlink(path)  # noqa: PTH115 - a Path would normalize it
    seconds, nanoseconds = divmod(abs(info.st_mtime_ns), 10**9)
    sign = "-" if info.st_mtime_ns < 0 else ""
    header.pax_headers = {"mtime": f"{sign}{seconds}.{nanoseconds:09}", **_read_attributes(path)}
    return header


def _read_attributes(path: Path) -> dict[str, str]:
    if not hasattr(os, "listxattr"):  # only Linux has it, together with getxattr
        return {}
    read_attribute = os.getxattr  # type: ignore[attr-defined, unused-ignore]
    try:
        names = os.listxattr(path, follow_symlinks=False)
    except OSError as error:
        if error.errno != errno.ENOTSUP:
            raise
        return {}
    return {
        f"SCHILY.xattr.{name.translate(_KEYWORD_ESCAPES)}": read_attribute(
            path, name, follow_symlinks=False
        ).decode(errors="surrogateescape")
        for name in names
        if name.startswith(ARCHIVED_ATTRIBUTES)
    }
