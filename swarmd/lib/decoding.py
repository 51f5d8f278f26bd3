"""Decoding input that may be malformed."""

import msgspec

from swarmd.legacy.hook import keep_old_names

#: Not msgpack or JSON of that type; text that is not UTF-8; nested deeper than the stack.
UNREADABLE = (msgspec.DecodeError, UnicodeError, RecursionError)


keep_old_names(__name__)
