"""Encodes and decodes typed msgpack; every decoding failure is a WireError."""

import msgspec

from swarmd.errors import WireError
from swarmd.lib.decoding import UNREADABLE


def pack(value: object) -> bytes:
    """Encode a struct as msgpack."""
    return msgspec.msgpack.encode(value)


def unpack[T](data: bytes, type_: type[T]) -> T:
    """Decode msgpack as `type_`.  Raises WireError naming the type."""
    try:
        return msgspec.msgpack.decode(data, type=type_)
    except UNREADABLE as error:
        raise WireError(f"{type_.__name__}: {error}") from error
