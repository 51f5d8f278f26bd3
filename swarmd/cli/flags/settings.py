"""The flags of the `swarmd.*` settings, made from their table, and the labels that they write."""

from collections.abc import Callable, Iterator, Mapping
from typing import Any

from swarmd.cli.command import Parsed
from swarmd.cli.flags import parse
from swarmd.lib.golang import duration_text
from swarmd.model.setting_types import Setting
from swarmd.model.settings import SETTINGS

_PARSERS: Mapping[str, tuple[str, Callable[[str], Any]]] = {
    "text": ("string", str),
    "list": ("list", str),
    "uint": ("uint", parse.unsigned),
    "duration": ("duration", parse.positive_duration),
}


def setting_options(of: str) -> Iterator[tuple[str, dict[str, Any]]]:
    """The flag of each setting of a service or of the swarm, with its arguments for click."""
    for one in _with_flags(of):
        text = f"{one.help} (default {one.default})" if one.default else one.help
        if one.type.flag == "switch":
            # None, so that `--sticky=false` can be told from no word about it.
            kind: dict[str, Any] = {"is_flag": True, "default": None}
        else:
            kind = {"type": Parsed(*_PARSERS[one.type.flag]), "multiple": one.type.flag == "list"}
        yield one.flag, {"help": text, **kind}


def setting_labels(of: str, flags: Mapping[str, Any]) -> dict[str, str]:
    """The labels for those flags that were given."""
    given = ((one, flags.get(one.flag[2:].replace("-", "_"))) for one in _with_flags(of))
    return {one.label: _text(one, value) for one, value in given if value not in (None, (), [])}


def _with_flags(of: str) -> Iterator[Setting]:
    return (one for one in SETTINGS.values() if one.of == of and one.has_flag)


def _text(setting: Setting, value: Any) -> str:
    match setting.type.flag:
        case "switch":
            return "yes" if value else "no"
        case "duration":
            return duration_text(value)
        case "list":
            # A Prometheus query goes last, because it takes the rest of its label.
            ordered = sorted(filter(None, value), key=lambda one: "prometheus=" in one)
            return setting.type.separator.join(ordered)
        case _:
            return str(value)
