"""Removes the comments that follow values in a file of variables."""

import re

_COMMENT = re.compile(r"[ \t]#")


def strip_comment(text: str) -> str:
    """Return an unquoted value without its comment and outer spaces.  A comment follows a space."""
    return _COMMENT.split(text, maxsplit=1)[0].strip()
