"""Decoding input that may be malformed."""

import msgspec

#: The errors for input that is not msgpack or JSON of the expected type, is not UTF-8, or is nested
#: deeper than the stack allows.
UNREADABLE = (msgspec.DecodeError, UnicodeError, RecursionError)
