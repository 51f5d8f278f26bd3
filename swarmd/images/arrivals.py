"""Caches the archives in which built images recently arrived, to pass them on unchanged.

An engine exports only whole images, and without compression. That takes seconds, even if the
receiver lacks only one small layer.
"""

from collections.abc import Iterator

#: An archive up to this size counts as small. All small archives together are limited to it too.
MOST_BYTES = 16 << 20
_CHUNK_BYTES = 256 << 10

#: Archives, oldest first, by their image and the number of its layers that this node already had.
_Archives = dict[tuple[str, int], bytes | bytearray]


class Arrivals:
    """One node's cache of archives, in memory.

    An archive omits the layers that this node already had, so it suits only nodes that have the
    same number of them.
    """

    def __init__(self) -> None:
        self._small: _Archives = {}
        self._large: _Archives = {}

    def add(
        self, image: str, known_count: int, archive: bytes | bytearray, most_bytes: int = 0
    ) -> None:
        """Keep a verified archive, and drop the oldest ones to make room.

        Large archives share `most_bytes`, and never displace a small one.
        """
        is_small = len(archive) <= MOST_BYTES
        archives = self._small if is_small else self._large
        limit_bytes = MOST_BYTES if is_small else most_bytes
        archives[image, known_count] = archive
        while sum(map(len, archives.values())) > limit_bytes:
            oldest = next(iter(archives))
            del archives[oldest]

    def chunks(self, image: str, known_count: int) -> Iterator[bytes] | None:
        """Return the archive for a node that has the lowest `known_count` layers, or None."""
        key = image, known_count
        if (archive := self._small.get(key) or self._large.get(key)) is None:
            return None
        view = memoryview(archive)
        return (
            bytes(view[offset : offset + _CHUNK_BYTES])
            for offset in range(0, len(view), _CHUNK_BYTES)
        )

    def clear(self) -> None:
        """Free the memory."""
        self._small.clear()
        self._large.clear()
