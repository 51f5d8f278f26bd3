"""Verifies an untrusted `docker save` archive against a digest, while it streams to the engine.

The engine never sees the sender's file names, links, index or tags.  It gets each file's content
under a number, and loads nothing without a `manifest.json`.  That file is written here, last, and
names only content that the digest leads to: index → manifest → config → layers.
"""

import hashlib
import re
from collections.abc import Callable, Container, Iterable, Iterator
from typing import NamedTuple
lazy import tarfile

import msgspec

from swarmd.errors import WireError
from swarmd.lib.decoding import UNREADABLE

DIGEST = re.compile(r"sha256:[0-9a-f]{64}")
#: The largest manifest that registries accept.  Configs have the same limit here.
DOCUMENT_BYTES = 4 << 20
_ALL_DOCUMENTS_BYTES = 32 << 20
_MAX_FILES = 4096
TAR_BLOCK_BYTES = 512
_PAX_SIZE = re.compile(rb"^\d+ size=(\d{1,18})$", re.MULTILINE)
#: For the kernel's name of an architecture, the image platforms that run on it, the best first.
_PLATFORMS = {
    "x86_64": ("amd64",),
    "i686": ("386",),
    "aarch64": ("arm64",),
    "armv8l": ("arm/v8", "arm/v7", "arm/v6", "arm/v5"),
    "armv7l": ("arm/v7", "arm/v6", "arm/v5"),
    "armv6l": ("arm/v6", "arm/v5"),
    "armv5tel": ("arm/v5",),
}
#: The 32-bit architecture that a 64-bit processor also runs.
_32_BIT_ARCHITECTURES = {"x86_64": "386", "aarch64": "arm"}
_SYNONYMS = {"arm": "arm/v7", "arm64/v8": "arm64", "amd64/v1": "amd64"}


class _Platform(msgspec.Struct, frozen=True):
    variant: str = ""


class _Descriptor(msgspec.Struct, frozen=True):
    digest: str = ""
    size: int = 0
    platform: _Platform | None = None


class _RootFS(msgspec.Struct, frozen=True):
    diff_ids: tuple[str, ...] | None = None


class _Document(msgspec.Struct, frozen=True):
    """An index, a manifest or a config."""

    manifests: tuple[_Descriptor, ...] = ()
    config: _Descriptor | None = None
    layers: tuple[_Descriptor, ...] | None = None
    rootfs: _RootFS | None = None
    architecture: str = ""
    variant: str = ""
    os: str = ""


def pinned_digest(reference: str) -> str:
    """Return the digest or image id in a reference, or "" if it has only a tag."""
    digest = reference.rpartition("@")[2]
    return digest if DIGEST.fullmatch(digest) else ""


def is_foreign(architecture: str, machine: str) -> bool:
    """Whether an image's architecture is known to need emulation on the kernel's `machine`."""
    if not architecture or machine not in _PLATFORMS:
        return False
    native, _, _variant = _PLATFORMS[machine][0].partition("/")
    return architecture not in (native, _32_BIT_ARCHITECTURES.get(machine))


def platform_of(machine: str) -> str:
    """Return the best image platform for a kernel's architecture, such as linux/amd64 for x86_64."""
    return list_platforms(machine)[0]


def list_platforms(machine: str) -> list[str]:
    """Return the image platforms that suit a kernel's architecture, the best first."""
    return [f"linux/{name}" for name in _PLATFORMS.get(machine, (machine,))]


def layers_of(config: bytes) -> tuple[str, ...]:
    """Return the digests of an image's uncompressed layers, the lowest first."""
    rootfs = _parse_document(config).rootfs or _RootFS()
    return rootfs.diff_ids or ()


def layer_sizes(manifest: bytes) -> dict[str, int]:
    """Return the size of each layer of a manifest, by its digest."""
    return {layer.digest: layer.size for layer in _parse_document(manifest).layers or ()}


def digest_of(data: bytes) -> str:
    """Return the digest by which images refer to this content."""
    return f"sha256:{hashlib.sha256(data).hexdigest()}"


def manifests_under(digest: str, read: Callable[[str], bytes | None]) -> list[bytes]:
    """Return the document with this digest and, if it is an index, the manifests `read` finds."""
    if (top := read(digest)) is None:
        return []
    manifests = (read(listed.digest) for listed in _parse_document(top).manifests)
    return [top, *filter(None, manifests)]


def _parse_document(data: bytes) -> _Document:
    try:
        return msgspec.json.decode(data, type=_Document)
    except UNREADABLE:
        return _Document()


def _format_platform(config: _Document, listed: _Platform | None) -> str:
    """Return a platform such as linux/arm/v7.  Older images have their variant only in the index."""
    variant = (listed and listed.variant) or config.variant
    name = f"{config.architecture}/{variant}".removesuffix("/")
    return f"{config.os}/{_SYNONYMS.get(name, name)}"


def make_tar_header(name: str, size: int, mode: int = 0o644) -> bytes:
    """Return the block that begins a file in a tar archive."""
    info = tarfile.TarInfo(name)
    info.size = size
    info.mode = mode
    return info.tobuf(tarfile.GNU_FORMAT)


def _count_padding(size: int) -> int:
    """Return how many bytes fill up the last block of a file in a tar archive."""
    return -size % TAR_BLOCK_BYTES


class _Image(NamedTuple):
    """An image in an archive, by the new names of its files.  A missing file's name is None."""

    #: The position of its platform among those that run here.  The best is 0.
    rank: int
    config: str | None
    layers: list[str | None]


class _File:
    """The file that is being received."""

    def __init__(self, name: str, size: int, *, is_pax: bool) -> None:
        #: The file's name in the rewritten archive, or empty if it is left out.
        self.name = name
        self.size = size
        #: The number of bytes that have yet to arrive.
        self.left = size
        self.is_pax = is_pax
        self.hash = hashlib.sha256()
        #: The content so far.  It stays empty if the file is too large to be a document.
        self.content = bytearray()


class Rewriter:
    """Rewrites a tar archive so that each file has a number as its name, and hashes the files.

    It leaves out the files whose names end in one of `skipped`.  `prefix` begins each new name.
    """

    def __init__(self, most_bytes: int, skipped: Container[str] = (), prefix: str = "") -> None:
        self._max_bytes = most_bytes
        self._skipped = skipped
        self._prefix = prefix
        self._documents: dict[str, bytes] = {}
        #: Each file's name in the rewritten archive, by its digest.
        self._names: dict[str, str] = {}
        #: Each file's size, by its digest.
        self._sizes: dict[str, int] = {}
        self._buffer = bytearray()
        self._file: _File | None = None
        self.bytes_fed = 0
        #: The number of files so far.
        self._file_count = 0
        #: The bytes that fill the last block of the current file.
        self._padding = 0
        #: The next file's size if a PAX header has announced it, or else 0.
        self._next_size = 0
        self._has_ended = False

    def allow(self, most_bytes: int) -> None:
        """Change the limit on the archive's size."""
        self._max_bytes = most_bytes

    def feed(self, chunk: bytes) -> bytes:
        """Consume a chunk, and return the next part of the rewritten archive.  Raises WireError."""
        self.bytes_fed += len(chunk)
        if self.bytes_fed > self._max_bytes:
            raise WireError("the archive is too large for the free space on this node's disk")
        self._buffer += chunk
        parts = []
        while not self._has_ended:
            if self._file is not None and self._buffer:
                parts.append(self._consume_content(self._file))
            elif len(self._buffer) >= self._padding + TAR_BLOCK_BYTES:
                self._take(self._padding)  # skip the previous file's padding
                header = self._take(TAR_BLOCK_BYTES)
                parts.append(self._begin_file(header))
            else:
                return b"".join(parts)
        self._buffer.clear()
        return b"".join(parts)

    def finish(self) -> bytes:
        """Return the last part of the rewritten archive.  Raises WireError."""
        if not self._has_ended:
            raise WireError("the archive is truncated")
        files = self._last_files().items()
        parts = (
            make_tar_header(name, len(data)) + data + bytes(_count_padding(len(data)))
            for name, data in files
        )
        return b"".join(parts) + bytes(2 * TAR_BLOCK_BYTES)  # two empty blocks end an archive

    def _last_files(self) -> dict[str, bytes]:
        """Return the final files that make the archive loadable, by name."""
        return {}

    def _take(self, count: int) -> bytes:
        data = bytes(self._buffer[:count])
        del self._buffer[:count]
        return data

    def _begin_file(self, block: bytes) -> bytes:
        if not any(block):
            self._has_ended = True
            return b""
        try:
            info = tarfile.TarInfo.frombuf(block, "ascii", "replace")
        except tarfile.HeaderError as error:
            raise WireError(f"the archive is damaged: {error}") from error
        self._file_count += 1
        if self._file_count > _MAX_FILES:
            raise WireError(f"the archive has more than {_MAX_FILES} files")
        size = self._next_size or max(info.size, 0)
        self._next_size = 0
        self._padding = _count_padding(size)
        if not size:
            return b""
        is_skipped = info.name.rpartition("/")[2] in self._skipped
        name = "" if is_skipped else f"{self._prefix}{self._file_count}"
        self._file = _File(name, size, is_pax=info.type == tarfile.XHDTYPE)
        return make_tar_header(name, size) if name else b""

    def _consume_content(self, file: _File) -> bytes:
        data = self._take(file.left)
        file.left -= len(data)
        if not file.name:
            self._file = file if file.left else None
            return b""
        file.hash.update(data)
        if file.size <= DOCUMENT_BYTES:
            file.content += data
        if file.left:
            return data
        self._file = None
        digest = f"sha256:{file.hash.hexdigest()}"
        self._names[digest] = file.name
        self._sizes[digest] = file.size
        # A layer above 8 GiB has its size in a PAX header.
        if file.is_pax and (size := _PAX_SIZE.search(file.content)):
            self._next_size = int(size[1])
        elif file.content.lstrip().startswith(b"{"):
            self._documents[digest] = bytes(file.content)
            if sum(map(len, self._documents.values())) > _ALL_DOCUMENTS_BYTES:
                raise WireError("the archive has too much metadata")
        return data + bytes(self._padding)


class ArchiveVerifier(Rewriter):
    """Rewrites one archive.  `manifests` are the registry's, which an archive may lack."""

    def __init__(
        self, digest: str, manifests: Iterable[bytes], architecture: str, most_bytes: int
    ) -> None:
        super().__init__(most_bytes)
        self._digest = digest
        self._platforms = list_platforms(architecture)
        self._documents |= {digest_of(data): data for data in manifests}

    def _last_files(self) -> dict[str, bytes]:
        for image in sorted(self._list_images(), key=lambda image: image.rank):
            if image.config and all(image.layers):
                manifest = {"Config": image.config, "Layers": image.layers}
                return {"manifest.json": msgspec.json.encode([manifest])}
        raise WireError(f"the archive does not match the image's digest for {self._platforms[0]}")

    def manifests(self) -> list[bytes]:
        """Return the manifests that another node needs to verify its own copy of this image."""
        return manifests_under(self._digest, self._documents.get)

    def _list_images(self) -> Iterator[_Image]:
        """Yield each image that the digest leads to, and whose platform runs here."""
        index = _parse_document(self._documents.get(self._digest, b""))
        listed = {manifest.digest: manifest.platform for manifest in index.manifests}
        for data in self.manifests():
            manifest = _parse_document(data)
            manifest_digest = digest_of(data)
            # In the classic image store, an image id is the digest of the config itself.
            config_id = (manifest.config or _Descriptor()).digest or manifest_digest
            config = _parse_document(self._documents.get(config_id, b""))
            # Without an index, the spec has chosen the platform.
            platform = (
                _format_platform(config, listed[manifest_digest])
                if manifest_digest in listed
                else self._platforms[0]
            )
            if config.rootfs is None or platform not in self._platforms:
                continue
            compressed = {
                position: layer.digest for position, layer in enumerate(manifest.layers or ())
            }
            # The archive may have a layer uncompressed, as the config names it, or compressed, as
            # the manifest names it.
            layers = [
                self._names.get(diff_id) or self._names.get(compressed.get(position, ""))
                for position, diff_id in enumerate(config.rootfs.diff_ids or ())
            ]
            yield _Image(self._platforms.index(platform), self._names.get(config_id), layers)
