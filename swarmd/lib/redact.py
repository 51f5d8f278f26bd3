"""Hides secret fields in a record's repr, so that it is safe in logs and errors."""


def redacted(record: object, *hidden: str) -> str:
    """The record's `repr`, which shows only whether each hidden field is set."""
    names: tuple[str, ...] = type(record).__struct_fields__  # type: ignore[attr-defined]
    parts = []
    for name in names:
        value = getattr(record, name)
        parts.append(f"{name}={'...' if name in hidden and value else repr(value)}")
    return f"{type(record).__name__}({', '.join(parts)})"
