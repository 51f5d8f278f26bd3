"""The comments behind the values in a file of variables."""

import re

_COMMENT = re.compile(r"[ \t]#")


def strip_comment(text: str) -> str:
    """An unquoted value without its comment and its outer spaces.  A comment follows a space."""
    return _COMMENT.split(text, maxsplit=1)[0].strip()
