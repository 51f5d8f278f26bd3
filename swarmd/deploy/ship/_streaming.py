"""Turns the output of `docker save` into an upload while it arrives, without a temporary file.

That needs the classic image store of Engine 25 or later, which names each layer by its digest.
"""

import functools
import tarfile
import time
from collections.abc import Generator, Iterator
from typing import IO, cast

from swarmd.deploy.ship.archives import make_zstd_compressor
from swarmd.engine.archive import TAR_BLOCK_BYTES, layers_of, make_tar_header
from swarmd.errors import PreconditionError

_CHUNK_BYTES = 256 << 10
#: A manager ends an upload that is silent for 30 seconds.
_MAX_SILENCE_S = 5.0


def has_digest_names(start: bytes) -> bool:
    """Return whether an archive that begins with these bytes names its files by their digests."""
    return start.startswith(b"blobs/")


def stream_archive(config: bytes, saved: Iterator[bytes], known: int) -> Generator[bytes]:
    """Yield a zstd archive of the config and all but the lowest `known` layers.

    While skipped layers are read, empty files are sent to keep the upload alive.  Raises
    PreconditionError.
    """
    compressor = make_zstd_compressor()
    sent_at = time.perf_counter()
    try:
        for part, is_between_files in _select_files(config, saved, known):
            data = compressor.compress(part)
            if not data and time.perf_counter() - sent_at > _MAX_SILENCE_S:
                filler = make_tar_header("empty", 0) if is_between_files else b""
                data = compressor.compress(filler, compressor.FLUSH_BLOCK)
            if data:
                yield data
                sent_at = time.perf_counter()
    except tarfile.TarError as error:
        raise PreconditionError(f"the output of `docker save` is damaged: {error}") from error
    yield compressor.compress(bytes(2 * TAR_BLOCK_BYTES), compressor.FLUSH_FRAME)


def _select_files(
    config: bytes, saved: Iterator[bytes], known_count: int
) -> Iterator[tuple[bytes, bool]]:
    """Yield the parts of the new tar archive, each with whether it ends between two files.

    A skipped file yields empty parts, so that the caller can keep the upload alive.
    """
    missing_blobs = {
        f"blobs/{digest.replace(':', '/')}" for digest in layers_of(config)[known_count:]
    }
    yield make_tar_header("config", len(config)) + config + _pad(len(config)), True
    with tarfile.open(fileobj=cast("IO[bytes]", _Reader(saved)), mode="r|") as archive:
        for member in filter(tarfile.TarInfo.isfile, archive):
            content = cast("IO[bytes]", archive.extractfile(member))
            chunks = iter(functools.partial(content.read, _CHUNK_BYTES), b"")
            if member.name in missing_blobs:
                yield make_tar_header(member.name, member.size), False
                yield from ((chunk, False) for chunk in chunks)
                yield _pad(member.size), True
            else:
                yield from ((b"", True) for _ in chunks)


def _pad(size: int) -> bytes:
    return bytes(-size % TAR_BLOCK_BYTES)


class _Reader:
    """Presents chunks as a file.  `read` ignores the size, because `tarfile` buffers any excess."""

    def __init__(self, chunks: Iterator[bytes]) -> None:
        self._chunks = chunks

    def read(self, _size: int) -> bytes:
        return next(self._chunks, b"")
