"""Prints the model as YAML, the way `docker stack config` does.

Services and names are sorted, keys are in the format's order, and lists are indented.  A string is
quoted if any YAML reader could take it for another type.  A string of several lines becomes a
block.
"""

import copy
import re
from typing import cast

import yaml

from swarmd.compose.load import Loaded
from swarmd.compose.model import DERIVED_MOUNT_KEYS
from swarmd.compose.reading.document import PLAIN_SCALARS

#: Matches the strings that need quotes: those that Compose would read as another type, and those
#: that YAML 1.1 reads as booleans or base-60 numbers.
_NEEDS_QUOTES = re.compile(
    "|".join(
        (
            *(f"(?:{pattern})" for _, pattern, _ in PLAIN_SCALARS),
            r"(?i:y|yes|n|no|on|off)",
            r"[-+]?[0-9][0-9_]*(?::[0-5]?[0-9])+(?:\.[0-9_]*)?",
        )
    )
)
_STRING = "tag:yaml.org,2002:str"
_TOP_LEVEL_KEYS = ("version", "services", "networks", "volumes", "secrets", "configs")


def render(loaded: Loaded, project: str = "") -> str:
    """Return the merged files as YAML: validated, interpolated and in long syntax.

    A `$` is not escaped, so the output must be loaded without interpolation.  If a `project` is
    given, its name is printed instead of the version.
    """
    written = copy.deepcopy(loaded.written)
    for service in written["services"].values():
        for mount in service.get("volumes", ()):
            for key in DERIVED_MOUNT_KEYS:
                cast("dict[str, object]", mount).pop(key, None)
    for volume in written["volumes"].values():
        volume.pop("device_path", None)
    model: dict[str, object] = {**written}
    ordered = {key: model[key] for key in _TOP_LEVEL_KEYS if model[key] or key == "services"}
    if project:
        del ordered["version"]
        ordered = {"name": project, **ordered}
    extras = {key: model[key] for key in sorted(model) if key.startswith("x-")}
    return to_yaml({**ordered, **extras})


def to_yaml(value: object) -> str:
    """Return plain data as YAML that Compose reads back with the same types."""
    return yaml.dump(
        value,
        Dumper=_Dumper,
        sort_keys=False,
        allow_unicode=True,
        default_flow_style=False,
        width=float("inf"),
    )


class _Dumper(yaml.SafeDumper):
    """A dumper that resolves plain scalars as the loader does, and uses go-yaml's layout."""

    yaml_implicit_resolvers: dict[str | None, list[tuple[str, re.Pattern[str]]]] = {}

    def increase_indent(self, flow: bool = False, indentless: bool = False) -> None:
        """Indents lists below their key."""
        del indentless
        super().increase_indent(flow, False)

    def ignore_aliases(self, data: object) -> bool:
        """Print repeated values in full, without YAML aliases."""
        del data
        return True


for _tag, _pattern, _first in PLAIN_SCALARS:
    _Dumper.add_implicit_resolver(_tag, re.compile(f"^(?:{_pattern})$"), list(_first))


def _represent_text(dumper: yaml.SafeDumper, text: str) -> yaml.ScalarNode:
    style = None
    if not text.replace("\n", "").isprintable():
        style = '"'  # a reader would fold or strip Unicode's line breaks and spaces
    elif "\n" in text:
        style = "|"
    elif _NEEDS_QUOTES.fullmatch(text):
        style = '"'
    return dumper.represent_scalar(_STRING, text, style=style)


_Dumper.add_representer(str, _represent_text)
