"""Decoding input that may be malformed."""

import msgspec

#: Not msgpack or JSON of that type; text that is not UTF-8; nested deeper than the stack.
UNREADABLE = (msgspec.DecodeError, UnicodeError, RecursionError)
