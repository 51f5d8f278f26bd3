"""How GNU tar reads the end of an archive, and the headers that swarmd writes."""

import bz2
import contextlib
import gzip
import io
import lzma
import os
import random
import tarfile
import threading
from collections.abc import AsyncIterator, Iterator
from pathlib import Path

import pytest

from swarmd.deploy.tar_streams import open_source, read_folder, zstd
from swarmd.errors import InvalidArgumentError, ProgramError
from swarmd.linux.storage import tar

ZEROS = bytes(1 << 17)


@pytest.fixture
def file(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """It ends with zeros, as a database's log does."""
    monkeypatch.setattr("swarmd.linux.programs.confine_thread", lambda *_: None)  # it needs root
    for name in ("source", "volume"):
        (tmp_path / name).mkdir()
    (path := tmp_path / "source/file").write_bytes(ZEROS)
    return path


def pack(file: Path) -> bytes:
    return b"".join(read_folder(file.parent).chunks)


async def unpack(tmp_path: Path, archive: bytes) -> Path:
    async def generate() -> AsyncIterator[bytes]:
        for start in range(0, len(archive), 7000):
            yield archive[start : start + 7000]

    await tar.unpack(str(tmp_path / "volume"), generate())
    return tmp_path / "volume/file"


@pytest.mark.parametrize("archives", [1, 2])
async def test_the_zeros_of_a_file_are_not_the_end_of_an_archive(
    tmp_path: Path, file: Path, archives: int
) -> None:
    with pytest.raises(ProgramError, match="its end is missing"):
        await unpack(tmp_path, (pack(file) * archives)[:-1024])


@pytest.mark.parametrize("record_bytes", [512, 10240, 1 << 16, 1 << 20])
async def test_any_padding_may_follow_the_end(
    tmp_path: Path, file: Path, record_bytes: int
) -> None:
    archive = pack(file)
    copy = await unpack(tmp_path, archive + bytes(-len(archive) % record_bytes))
    assert copy.read_bytes() == ZEROS


@pytest.mark.parametrize("name", ["user.a=b", "user.a%3D", "user.100%"])
async def test_an_attribute_keeps_its_name(tmp_path: Path, file: Path, name: str) -> None:
    os.setxattr(file, name, b"value")
    assert os.getxattr(await unpack(tmp_path, pack(file)), name) == b"value"


@pytest.mark.parametrize("time_ns", [-1_250_000_000, -1, 1])
async def test_a_time_around_1970_is_kept(tmp_path: Path, file: Path, time_ns: int) -> None:
    os.utime(file, ns=(0, time_ns))
    assert (await unpack(tmp_path, pack(file))).stat().st_mtime_ns == time_ns


@pytest.mark.parametrize(
    ("headers", "is_refused"),
    [
        ({"acl.access": "user::rw-\nuser:ada:rw-\nmask::rw-\n"}, True),
        ({"acl.default": "user::rwx\n"}, True),
        ({"acl.access": "user::rw-\n", "acl.default": ""}, False),
        ({"acl.access": "mask::rw-\n", "xattr.system.posix_acl_access": "2"}, False),
    ],
)
@pytest.mark.parametrize("size", [0, (256 << 10) - 1024, 1 << 20])
def test_an_acl_that_would_be_lost_is_refused(
    tmp_path: Path, headers: dict[str, str], size: int, *, is_refused: bool
) -> None:
    first = tarfile.TarInfo("first")
    second = tarfile.TarInfo("second")
    first.size = size
    second.pax_headers = {f"SCHILY.{key}": headers[key] for key in headers}
    with tarfile.open(inner := tmp_path / "inner.tar", "w") as archive:
        archive.addfile(first, io.BytesIO(b"x" * size))
        archive.addfile(second)
    with tarfile.open(outer := tmp_path / "outer.tar", "w") as archive:
        archive.add(inner)
    for path in (outer, inner):
        with open_source(str(path)) as source:
            if is_refused and path == inner:
                with pytest.raises(InvalidArgumentError, match=r"ACL of 'second'.*--xattrs"):
                    list(source.chunks)
            else:
                assert b"".join(source.chunks) == path.read_bytes()


@contextlib.contextmanager
def piped(data: bytes, monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    """Standard input is a pipe with these bytes."""
    reader, writer = os.pipe()

    def write() -> None:
        with contextlib.suppress(BrokenPipeError), os.fdopen(writer, "wb") as pipe:
            pipe.write(data)

    thread = threading.Thread(target=write)
    thread.start()
    with os.fdopen(reader) as stdin:
        monkeypatch.setattr("sys.stdin", stdin)
        yield
    thread.join()


def make_large_archive() -> bytes:
    content = random.Random(1).randbytes(300_000)
    member = tarfile.TarInfo("first")
    member.size = len(content)
    with tarfile.open(fileobj=(buffer := io.BytesIO()), mode="w") as archive:
        archive.addfile(member, io.BytesIO(content))
    return buffer.getvalue()


@pytest.mark.parametrize(
    "compress", [bytes, gzip.compress, bz2.compress, lzma.compress, zstd.compress]
)
def test_the_compression_of_a_pipe_is_found(compress, monkeypatch: pytest.MonkeyPatch) -> None:
    data = make_large_archive()
    in_two_streams = compress(data[:200_000]) + compress(data[200_000:])
    with piped(in_two_streams, monkeypatch), open_source("-") as source:
        assert source.first_name == "first"
        assert b"".join(source.chunks) == data


def compress_as_the_zstd_command(data: bytes) -> bytes:
    return zstd.compress(data, options={zstd.CompressionParameter.checksum_flag: 1})


@pytest.mark.parametrize(
    ("compress", "checksum_offset"), [(gzip.compress, -8), (compress_as_the_zstd_command, -4)]
)
def test_a_wrong_checksum_fails_the_stream(
    compress, checksum_offset: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    damaged = bytearray(compress(make_large_archive()))
    damaged[checksum_offset] ^= 1
    with (
        piped(bytes(damaged), monkeypatch),
        pytest.raises(InvalidArgumentError, match="is damaged"),
        open_source("-") as source,
    ):
        list(source.chunks)
