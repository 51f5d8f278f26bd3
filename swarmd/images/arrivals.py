"""The archives in which built images have lately arrived, to pass on as they are.

An engine exports only whole images, and uncompressed.  That takes seconds, even if the receiver
lacks one small layer.
"""

from collections.abc import Iterator

#: Of one small archive, and of all small ones together.
MOST_BYTES = 16 << 20
_CHUNK_BYTES = 256 << 10

#: by the image and the number of its layers that this node had before; oldest first
_Archives = dict[tuple[str, int], bytes | bytearray]


class Arrivals:
    """One node's, in memory.  An archive suits the nodes that have as many of its image's layers."""

    def __init__(self) -> None:
        self._small: _Archives = {}
        self._large: _Archives = {}

    def add(
        self, image: str, known_count: int, archive: bytes | bytearray, most_bytes: int = 0
    ) -> None:
        """Keep a verified archive, and drop the oldest ones to make room.

        The large ones share `most_bytes`, and displace no small one.
        """
        is_small = len(archive) <= MOST_BYTES
        archives, room = (self._small, MOST_BYTES) if is_small else (self._large, most_bytes)
        archives[image, known_count] = archive
        while sum(map(len, archives.values())) > room:
            del archives[next(iter(archives))]

    def chunks(self, image: str, known_count: int) -> Iterator[bytes] | None:
        """The archive for a node that has so many of the lowest layers, if it is here."""
        key = image, known_count
        if (archive := self._small.get(key) or self._large.get(key)) is None:
            return None
        view = memoryview(archive)
        return (bytes(view[at : at + _CHUNK_BYTES]) for at in range(0, len(view), _CHUNK_BYTES))

    def clear(self) -> None:
        """Free the memory."""
        self._small.clear()
        self._large.clear()
