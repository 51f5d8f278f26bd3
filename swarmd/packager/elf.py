"""Drops the symbols of programs and libraries, which are nearly half of a package's size.

`strip` would have to be installed, and for each architecture.
"""

import struct

_MAGIC = b"\x7fELF\x02\x01"  # 64 bits, little-endian
#: The offset of the table of segments, the size of an entry, and the number of entries.
_SEGMENT_TABLE = struct.Struct("<32xQ14xHH")
#: A segment's offset in the file, and its size there.
_SEGMENT = struct.Struct("<8xQ16xQ")
#: The header's fields that point to the table of sections.
_SECTION_FIELDS = ((40, 8), (60, 4))


def strip(content: bytes) -> bytes:
    """Cut an ELF file behind its last segment, which is all that is loaded.  Other files stay whole."""
    if not content.startswith(_MAGIC):
        return content
    start, entry_size, count = _SEGMENT_TABLE.unpack_from(content)
    table_end = start + entry_size * count
    segments = (_SEGMENT.unpack_from(content, at) for at in range(start, table_end, entry_size))
    stripped = bytearray(content[: max(table_end, *(offset + size for offset, size in segments))])
    for offset, size in _SECTION_FIELDS:
        stripped[offset : offset + size] = bytes(size)
    return bytes(stripped)
