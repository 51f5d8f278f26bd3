"""Decoding input that may be malformed."""

from typing import TypeVar

import msgspec

T = TypeVar("T")

#: Not msgpack or JSON of that type; text that is not UTF-8; nested deeper than the stack.
UNREADABLE = (msgspec.DecodeError, UnicodeError, RecursionError)


def json_list(output: str | bytes, kind: type[T]) -> list[T]:
    """Decode a list that iproute2 printed; it may print nothing for none.  Raises ValueError."""
    try:
        return msgspec.json.decode(output.strip() or "[]", type=list[kind])  # type: ignore[valid-type]  # a type made at run time
    except RecursionError:
        raise ValueError("JSON is nested too deeply") from None
