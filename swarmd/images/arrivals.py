"""The small archives in which built images have lately arrived, to pass on as they are.

An engine exports only whole images.  That takes seconds, even if the receiver lacks one small layer.
"""

from collections.abc import Iterator

#: Of one archive, and of all together.
MOST_BYTES = 16 << 20
_CHUNK_BYTES = 256 << 10


class Arrivals:
    """One node's, in memory.  An archive suits the nodes that have as many of its image's layers."""

    def __init__(self) -> None:
        #: by the image and the number of its layers that this node had before; oldest first
        self._archives: dict[tuple[str, int], bytes] = {}

    def add(self, image: str, known_count: int, archive: bytes) -> None:
        """Keep a verified archive, and drop the oldest ones to make room."""
        self._archives[image, known_count] = archive
        while sum(map(len, self._archives.values())) > MOST_BYTES:
            del self._archives[next(iter(self._archives))]

    def chunks(self, image: str, known_count: int) -> Iterator[bytes] | None:
        """The archive for a node that has so many of the lowest layers, if it is here."""
        if (archive := self._archives.get((image, known_count))) is None:
            return None
        return (archive[at : at + _CHUNK_BYTES] for at in range(0, len(archive), _CHUNK_BYTES))

    def clear(self) -> None:
        """Free the memory."""
        self._archives.clear()
