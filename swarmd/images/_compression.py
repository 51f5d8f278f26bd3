"""Decompresses the archives of built images, whose senders are not trusted."""

import asyncio
import zlib
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Iterator
from compression import zstd

from swarmd.engine.built import GZIP_MAGIC, ZSTD_MAGIC
from swarmd.errors import WireError

_PIECE_BYTES = 256 << 10
#: A zstd frame chooses how much memory its reader needs. This limit is 8 MiB, which is enough for
#: compression levels up to 19.
_MAX_WINDOW_LOG = 23
#: Receivers limit only the decompressed size, so input that yields no content needs its own limit.
_MAX_OVERHEAD_BYTES = 1 << 20

#: A function that takes the next chunk, and yields its decompressed content in pieces.
_Decoder = Callable[[bytes], Iterator[bytes]]


async def decompress(chunks: AsyncIterator[bytes]) -> AsyncGenerator[bytes]:
    """Decompress gzip or zstd in small pieces, and pass other data through. Raises WireError."""
    header = b""
    decode = None
    read_bytes = content_bytes = 0
    async for chunk in chunks:
        read_bytes += len(chunk)
        data = header + chunk
        header = b""
        if decode is None and len(data) < len(ZSTD_MAGIC):
            header = data
            continue
        decode = decode or _choose_decoder(data)
        try:
            for piece in decode(data):
                content_bytes += len(piece)
                yield piece
                await asyncio.sleep(0)  # heartbeats must not wait for a large layer
        except (zlib.error, zstd.ZstdError) as error:
            raise WireError(f"the archive cannot be decompressed: {error}") from error
        if read_bytes > 2 * content_bytes + _MAX_OVERHEAD_BYTES:
            raise WireError("the archive is much larger than its content")


def _choose_decoder(start: bytes) -> _Decoder:
    if start.startswith(ZSTD_MAGIC):
        return _make_zstd_decoder()
    if start.startswith(GZIP_MAGIC):
        return _make_gzip_decoder()
    return lambda data: iter([data])


def _make_gzip_decoder() -> _Decoder:
    stream = zlib.decompressobj(16 + zlib.MAX_WBITS)

    def decode(data: bytes) -> Iterator[bytes]:
        while not stream.eof and (piece := stream.decompress(data, _PIECE_BYTES)):
            data = stream.unconsumed_tail
            yield piece

    return decode


def _make_zstd_decoder() -> _Decoder:
    stream = zstd.ZstdDecompressor(
        options={zstd.DecompressionParameter.window_log_max: _MAX_WINDOW_LOG}
    )

    def decode(data: bytes) -> Iterator[bytes]:
        while not stream.eof and (piece := stream.decompress(data, _PIECE_BYTES)):
            data = b""  # the stream keeps the rest
            yield piece

    return decode
