"""Hides secret fields in a record's repr, so that it is safe in logs and errors."""

import re

#: Names that suggest a password, a token or a key.
CONFIDENTIAL_NAME = re.compile(
    r"passw|passphrase|secret|token|credential|(basic|digest)_?auth|(api|private|access)_?key|pwd?$"
    r"|(?<![a-z])(keys?|pass)(?![a-z])|customrequestheaders\.",
    re.IGNORECASE,
)


def redacted(record: object, *hidden: str) -> str:
    """Return the record's `repr`, which shows only whether each hidden field is set."""
    names: tuple[str, ...] = type(record).__struct_fields__  # type: ignore[attr-defined]
    parts = []
    for name in names:
        value = getattr(record, name)
        shown = "..." if name in hidden and value else repr(value)
        parts.append(f"{name}={shown}")
    return f"{type(record).__name__}({', '.join(parts)})"
