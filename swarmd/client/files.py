"""Reads files that a user names, with Go's error messages."""

import codecs
import io
import sys
from pathlib import Path

from swarmd.errors import InvalidArgumentError
from swarmd.model.limits import PAYLOAD_BYTES, payload_problem

STDIN = "-"
#: The size limit for a text file.
MAX_TEXT_BYTES = 64 << 20


def payload_data(name: str, kind: str) -> bytes:
    """The data for a secret or config (`kind`); "-" is standard input.

    No more is read than such an object may hold, so an endless file ends as one that is too large.

    Raises:
        InvalidArgumentError: the file cannot be read, is empty or too large.
    """
    source = "STDIN" if name == STDIN else name
    try:
        data = _read_up_to(name, PAYLOAD_BYTES[kind])
    except OSError as error:
        raise InvalidArgumentError(f"error reading from {source}: {explained(error)}") from error
    problem = payload_problem(kind, len(data)) if data else "data is empty"
    if problem:
        raise InvalidArgumentError(f"error reading from {source}: {problem}")
    return data


def _read_up_to(name: str, count: int) -> bytes:
    if name == STDIN:
        return sys.stdin.buffer.read(count)
    with Path(name).open("rb") as file:
        return file.read(count)


def text(name: str) -> str:
    """Read a text file and normalise its line endings; "-" is standard input.

    It may be UTF-8, or UTF-16 as Windows' shell writes it.  Raises InvalidArgumentError for another
    encoding or an endless file, and OSError if the file cannot be read.
    """
    data = _read_up_to(name, MAX_TEXT_BYTES + 1)
    if len(data) > MAX_TEXT_BYTES:
        raise InvalidArgumentError(
            f"{name} has more than {MAX_TEXT_BYTES >> 20} MiB: name a smaller text file"
        )
    encoding = _detect_encoding(data)
    try:
        decoded = data.decode(encoding)
    except UnicodeDecodeError as error:
        line = data.count(b"\n", 0, error.start) + 1
        raise InvalidArgumentError(
            f"{name}:{line}: the byte 0x{data[error.start]:02x} is not valid {encoding.upper()}: "
            "save the file as UTF-8"
        ) from error
    return io.StringIO(decoded, newline=None).read()


def _detect_encoding(data: bytes) -> str:
    """Detect the encoding by its byte order mark, or by the zero byte of a Latin letter in UTF-16."""
    if data.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)):
        return "utf-16"
    if len(data) > 1 and (data[0] == 0) != (data[1] == 0):
        return "utf-16-be" if data[0] == 0 else "utf-16-le"
    return "utf-8"


def explained(error: OSError) -> str:
    """Go's message for a file that cannot be read: "open x: no such file or directory"."""
    reason = error.strerror or ""
    problem = reason[:1].lower() + reason[1:]
    return f"open {error.filename}: {problem}" if error.filename else str(error)
