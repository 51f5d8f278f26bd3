"""Parts of a JSON Schema, with which each shape describes what it accepts.

An editor sees a file before interpolation, so a text with `$` passes for any scalar.  A schema may
accept more than its shape.  It must not refuse a file that works.
"""

import re
from collections.abc import Callable
from typing import Any

from swarmd.lib.golang import DURATION_PATTERN

type Schema = dict[str, Any]

#: The YAML language server shows this keyword's text instead of a pattern that does not match.
PATTERN_MESSAGE = "patternErrorMessage"
STRING: Schema = {"type": ["string"]}
NUMBER: Schema = {"type": ["number"]}
INTEGER: Schema = {"type": ["integer"]}
BOOLEAN: Schema = {"type": ["boolean"]}
NULL: Schema = {"type": ["null"]}
SCALAR: Schema = {"type": ["string", "number", "boolean", "null"]}


def accepts[Shape: Callable[..., Any]](build: Callable[[], Schema]) -> Callable[[Shape], Shape]:
    """Attach a schema to a shape.  It is built on demand, so it may name later shapes."""

    def decorate(shape: Shape) -> Shape:
        vars(shape)["build_schema"] = build
        return shape

    return decorate


def describe(shape: Callable[..., Any]) -> Schema:
    """Return a shape's schema.  Without one, the schema accepts everything."""
    schema: Schema = getattr(shape, "build_schema", dict)()
    return schema


def either(first: Schema, second: Schema) -> Schema:
    """Join two schemas of different types.  Editors explain that better than `anyOf`."""
    if "type" not in first:
        return first
    return first | second | {"type": list(dict.fromkeys(first["type"] + second["type"]))}


def list_of(item: Schema) -> Schema:
    """Return the schema of a list of such items."""
    return {"type": ["array"], "items": item}


def mapping_of(value: Schema) -> Schema:
    """Return the schema of a mapping from any keys to such values."""
    return {"type": ["object"], "additionalProperties": value}


def object_with(properties: dict[str, Schema], free_keys: str) -> Schema:
    """Return the schema of a mapping with these optional keys, and any that match `free_keys`."""
    return {
        "type": ["object"],
        "properties": {key: either(schema, NULL) for key, schema in properties.items()},
        "patternProperties": {free_keys: {}},
        "additionalProperties": False,
    }


def string_matching(pattern: str, prefix: str = "") -> Schema:
    """Return the schema of a text that matches `prefix`, then `pattern`.

    If the pattern lists words, editors offer them.
    """
    schema = STRING | {"pattern": rf"^{prefix}({pattern})$|\$"}
    if pattern.startswith(DURATION_PATTERN):
        schema[PATTERN_MESSAGE] = "Write a duration such as 90s or 1h30m."
    elif re.fullmatch(r"[a-z0-9|-]+", pattern):
        words = [word for word in pattern.split("|") if word]
        schema[PATTERN_MESSAGE] = f"Write {' or '.join(words)}."
        if not prefix:
            schema["examples"] = words
    return schema
