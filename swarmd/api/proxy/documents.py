"""Reads and extends the engine's JSON documents.

A `Document` keeps the value of each key undecoded, so that fields which swarmd does not know reach
the client unchanged.
"""

from collections.abc import Mapping

import msgspec

from swarmd.api.message import Response
from swarmd.errors import EngineError
from swarmd.lib.decoding import UNREADABLE

Document = dict[str, msgspec.Raw]


def read[T](data: bytes | msgspec.Raw | None, kind: type[T]) -> T | None:
    """Decode JSON as `kind`; None if `data` is empty or does not match."""
    if not data:
        return None
    try:
        return msgspec.json.decode(data, type=kind)
    except UNREADABLE:
        return None


def answered[T](answer: Response, kind: type[T]) -> T:
    """Decode the engine's response as `kind`.  Raises EngineError (502) if it does not match."""
    assert isinstance(answer.body, bytes)
    document = read(answer.body, kind)
    if document is None:
        raise EngineError(502, "the engine's answer cannot be read")
    return document


def raw(value: object) -> msgspec.Raw:
    """Encode a value as raw JSON for use in a document."""
    return msgspec.Raw(msgspec.json.encode(value))


def merged(document: Mapping[str, msgspec.Raw], **parts: object) -> Document:
    """A copy of the document with the given keys added or replaced."""
    return {**document, **{name: raw(part) for name, part in parts.items()}}
