"""Writes a compressed tar file atomically, readable only by its owner, and overwrites nothing."""

import contextlib
import errno
import io
import os
import tarfile
from collections.abc import Callable, Iterator
from pathlib import Path
from tempfile import NamedTemporaryFile

from swarmd.cli.format.tables import utc_now
from swarmd.errors import InvalidArgumentError

#: The top-level folder inside the archive.
_FOLDER = "swarmd-report"


@contextlib.contextmanager
def writing(name: str) -> Iterator[Callable[[str, str], None]]:
    """Yield a function that adds a text under a name.  Raises InvalidArgumentError or OSError."""
    file = Path(name)
    if name in ("", "-"):
        raise InvalidArgumentError("--bundle needs the name of a file, such as report.tar.gz")
    _check_free(file)
    if not os.access(file.parent, os.W_OK) or not file.parent.is_dir():
        raise InvalidArgumentError(f"cannot write {name}: choose a directory that you can write to")
    with NamedTemporaryFile(dir=file.parent, prefix=".swarmd-report.", delete=False) as temporary:
        try:
            with tarfile.open("", "w:gz", temporary, compresslevel=6) as archive:
                yield lambda member, text: _add(archive, member, text)
            temporary.flush()
            os.fsync(temporary.fileno())
            _publish(Path(temporary.name), file)
        finally:
            Path(temporary.name).unlink(missing_ok=True)


def _check_free(file: Path) -> None:
    if os.path.lexists(file):
        raise InvalidArgumentError(f"{file} exists: remove it, or name another file")


def _publish(temporary: Path, file: Path) -> None:
    """Give the new file its final name.  Unlike a rename, a link fails if that name now exists."""
    try:
        os.link(temporary, file)
    except OSError as error:
        _check_free(file)
        if error.errno not in (errno.EPERM, errno.EOPNOTSUPP):
            raise
        temporary.rename(file)  # the file system has no links, as on a memory stick


def _add(archive: tarfile.TarFile, name: str, text: str) -> None:
    data = text.encode(errors="backslashreplace")
    member = tarfile.TarInfo(f"{_FOLDER}/{name}")
    member.size = len(data)
    member.mode = 0o600
    member.mtime = int(utc_now())
    archive.addfile(member, io.BytesIO(data))
