"""An archive is read in any of its forms, and costs its receiver little memory."""

import gzip

import pytest

from swarmd.errors import WireError
from swarmd.images._compression import decompress, zstd

CONTENT = b"layer" * 200_000


async def read(data: bytes, step: int) -> list[bytes]:
    async def chunks():
        for at in range(0, len(data), step):
            yield data[at : at + step]

    return [piece async for piece in decompress(chunks())]


@pytest.mark.parametrize("step", [1, 1 << 20])
@pytest.mark.parametrize("compress", [gzip.compress, zstd.compress], ids=["gzip", "zstd"])
async def test_the_content_comes_in_small_pieces(compress, step: int) -> None:
    pieces = await read(compress(CONTENT), step)
    assert b"".join(pieces) == CONTENT
    assert max(map(len, pieces)) <= 256 << 10


async def test_a_plain_archive_passes() -> None:
    assert b"".join(await read(b"plain archive", 3)) == b"plain archive"


def compress_with_large_window() -> bytes:
    compressor = zstd.ZstdCompressor(options={zstd.CompressionParameter.window_log: 27})
    return compressor.compress(b"layer") + compressor.flush()


@pytest.mark.parametrize(
    ("data", "said"),
    [
        (gzip.compress(b"")[:2] + b"damaged data", "cannot be decompressed"),
        (zstd.compress(b"")[:4] + b"\xff" * 20, "cannot be decompressed"),
        (compress_with_large_window(), "too much memory"),
        (zstd.compress(b"layer") + bytes(2 << 20), "much larger than its content"),
    ],
    ids=["gzip", "zstd", "window", "endless"],
)
async def test_bad_data_is_refused(data: bytes, said: str) -> None:
    with pytest.raises(WireError, match=said):
        await read(data, 1 << 16)
