"""Builds the only file in the image of the volumes' holder: a program that sleeps until it is killed.

The image must need no registry, and no library of the host.  So the program is a few instructions
in the smallest file that Linux executes.
"""

import io
import struct
from typing import NamedTuple
lazy import tarfile

#: Where the image has the program.
PATH = "/sleep"


class _Machine(NamedTuple):
    #: the number of the architecture in ELF
    number: int
    instructions: bytes


#: By the name that `uname -m` prints.
_MACHINES = {
    "x86_64": _Machine(
        62,
        bytes.fromhex(
            "b822000000"  # mov eax, 34 (pause)
            "0f05"  # syscall
            "ebf7"  # jmp to the start
        ),
    ),
    "aarch64": _Machine(
        183,
        struct.pack(
            "<7I",
            0xD2800928,  # mov x8, 73 (ppoll, without files and without a timeout)
            0xD2800000,  # mov x0, 0
            0xD2800001,  # mov x1, 0
            0xD2800002,  # mov x2, 0
            0xD2800003,  # mov x3, 0
            0xD4000001,  # svc 0
            0x17FFFFFA,  # b to the start
        ),
    ),
}
_FILE_HEADER = struct.Struct("<16sHHIQQQIHHHHHH")
_SEGMENT_HEADER = struct.Struct("<IIQQQQQQ")
#: ELF, with 64 bits, little-endian, in version 1.
_IDENTIFICATION = b"\x7fELF\x02\x01\x01"
_EXECUTABLE_FILE = 2
_LOADED_SEGMENT = 1
_READ_AND_EXECUTE = 5
_ADDRESS = 0x400000
_LARGEST_PAGE_BYTES = 0x10000


def exists_for(architecture: str) -> bool:
    """Whether there is a program for this output of `uname -m`."""
    return architecture in _MACHINES


def build_program(architecture: str) -> bytes:
    """Return the executable file.  Its only segment is the whole file."""
    machine = _MACHINES[architecture]
    header_bytes = _FILE_HEADER.size + _SEGMENT_HEADER.size
    size = header_bytes + len(machine.instructions)
    file_header = _FILE_HEADER.pack(
        _IDENTIFICATION,
        _EXECUTABLE_FILE,
        machine.number,
        1,  # the version
        _ADDRESS + header_bytes,  # the first instruction
        _FILE_HEADER.size,  # the offset of the segments' headers
        0,  # the offset of the sections' headers
        0,  # flags
        _FILE_HEADER.size,
        _SEGMENT_HEADER.size,
        1,  # the number of segments
        *(0, 0, 0),  # there are no sections
    )
    segment_header = _SEGMENT_HEADER.pack(
        _LOADED_SEGMENT, _READ_AND_EXECUTE, 0, _ADDRESS, _ADDRESS, size, size, _LARGEST_PAGE_BYTES
    )
    return file_header + segment_header + machine.instructions


def build_archive(architecture: str) -> bytes:
    """Return the image's files as a tar archive.  It is empty if there is no program."""
    content = io.BytesIO()
    with tarfile.open(fileobj=content, mode="w") as archive:
        if exists_for(architecture):
            program = build_program(architecture)
            entry = tarfile.TarInfo(PATH.removeprefix("/"))
            entry.size = len(program)
            entry.mode = 0o555
            archive.addfile(entry, io.BytesIO(program))
    return content.getvalue()
