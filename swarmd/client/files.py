"""Reads files that a user names, with Go's error messages."""

import io
import sys
from pathlib import Path

lazy from yaml.reader import Reader, ReaderError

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
    """Read a UTF-8 file and normalise its line endings; "-" is standard input.

    Raises InvalidArgumentError for another encoding or an endless file, and OSError if the file
    cannot be read.
    """
    return _decode(name, _read_text_bytes(name), "utf-8-sig")


def yaml_text(name: str) -> str:
    """Do what `text` does for a YAML file, in any encoding that PyYAML reads."""
    data = _read_text_bytes(name)
    try:
        encoding = Reader(data).encoding
    except ReaderError:
        encoding = "utf-8"  # the decoder or the parser names the line
    return _decode(name, data, encoding)


def _read_text_bytes(name: str) -> bytes:
    data = _read_up_to(name, MAX_TEXT_BYTES + 1)
    if len(data) > MAX_TEXT_BYTES:
        raise InvalidArgumentError(
            f"{name} has more than {MAX_TEXT_BYTES >> 20} MiB: name a smaller text file"
        )
    return data


def _decode(name: str, data: bytes, encoding: str) -> str:
    try:
        decoded = data.decode(encoding)
    except UnicodeDecodeError as error:
        line = error.object.count(b"\n", 0, error.start) + 1
        raise InvalidArgumentError(
            f"{name}:{line}: the byte 0x{error.object[error.start]:02x} is not valid UTF-8: "
            "save the file as UTF-8"
        ) from error
    if "\0" in decoded:  # Latin letters in UTF-16 are valid UTF-8
        raise InvalidArgumentError(f"{name} has a zero byte: save the file as UTF-8")
    return io.StringIO(decoded, newline=None).read()


def explained(error: OSError) -> str:
    """Go's message for a file that cannot be read: "open x: no such file or directory"."""
    reason = error.strerror or ""
    problem = reason[:1].lower() + reason[1:]
    return f"open {error.filename}: {problem}" if error.filename else str(error)
