"""The JSON Schema of a Compose file: the keys of `schema`, and the labels of the settings."""

from swarmd import __version__
from swarmd.compose.format.json_schema import (
    NULL,
    NUMBER,
    PATTERN_MESSAGE,
    SCALAR,
    STRING,
    Schema,
    describe,
    either,
    list_of,
    object_with,
    string_matching,
)
from swarmd.compose.format.schema import FILE
from swarmd.lib.golang import DURATION_PATTERN
from swarmd.model.setting_types import Setting
from swarmd.model.settings import SETTINGS

_NOT_RESERVED = r"^(?!swarmd\.)"


def build_editor_schema() -> Schema:
    """Return one schema for the files of `swarmd up` and of `stack deploy`."""
    schema = describe(FILE)
    service = schema["properties"]["services"]["additionalProperties"]["properties"]
    service["labels"] = _describe_labels("container")
    service["deploy"]["properties"]["labels"] = _describe_labels("service")
    return {
        "$schema": "http://json-schema.org/draft-07/schema#",
        "title": f"Compose file for swarmd {__version__}",
        **schema,
    }


def _describe_labels(owner_kind: str) -> Schema:
    settings = [setting for setting in SETTINGS.values() if setting.of == owner_kind]
    values = {setting.label: _describe_value(setting) for setting in settings}
    labels = either(object_with(values, _NOT_RESERVED), list_of(_describe_line(settings)))
    return either(labels, NULL)


def _describe_value(setting: Setting) -> Schema:
    schema = SCALAR
    if pattern := _value_pattern(setting):
        schema = string_matching(f"{pattern}|")  # an empty value counts as absent
        is_choice_of_words = "examples" in schema
        if not is_choice_of_words and setting.type.pattern != DURATION_PATTERN:
            schema = either(schema, NUMBER)
    default = {"default": setting.default} if setting.default else {}
    return {"description": setting.help, **schema, **default}


def _describe_line(settings: list[Setting]) -> Schema:
    """Describe `LABEL=VALUE`, an item of a list of labels."""
    patterns = {setting.label.replace(".", r"\."): _value_pattern(setting) for setting in settings}
    return STRING | {
        # The label is not one of swarmd's, or has a variable in its name, or is a known setting.
        "pattern": rf"{_NOT_RESERVED}|^[^=]*\$|^({'|'.join(patterns)})(=|$)",
        PATTERN_MESSAGE: f"swarmd has no such label for a {settings[0].of}.",
        "allOf": [
            {"if": {"pattern": f"^{label}=."}, "then": string_matching(pattern, f"{label}=")}
            for label, pattern in patterns.items()
            if pattern
        ],
    }


def _value_pattern(setting: Setting) -> str:
    return DURATION_PATTERN if setting.is_duration else setting.type.pattern
