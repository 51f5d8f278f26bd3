"""Hides secret fields in a record's repr, so that it is safe in logs and errors."""

#: What users see in place of a value that may be a credential.
HIDDEN = "(hidden)"


def redacted(record: object, *hidden: str) -> str:
    """Return the record's `repr`, which shows only whether each hidden field is set."""
    names: tuple[str, ...] = type(record).__struct_fields__  # type: ignore[attr-defined]
    parts = []
    for name in names:
        value = getattr(record, name)
        shown = "..." if name in hidden and value else repr(value)
        parts.append(f"{name}={shown}")
    return f"{type(record).__name__}({', '.join(parts)})"
