"""Builds the flags for swarmd's own settings, and converts their values to `swarmd.*` labels.

Each setting, such as `--sticky`, is stored as a label of a service, a container or the swarm.  The
table `SETTINGS` defines them all.
"""

from collections.abc import Callable, Iterator, Mapping
from typing import Any

from swarmd.cli.command import Parsed
from swarmd.cli.flags import parse
from swarmd.lib.golang import duration_text
from swarmd.model.setting_types import Setting
from swarmd.model.settings import SETTINGS

_PARSERS: Mapping[str, tuple[str, Callable[[str], Any]]] = {
    "text": ("text", str),
    "list": ("list", str),
    "uint": ("uint", parse.unsigned),
    "duration": ("duration", parse.positive_duration),
}


def setting_options(of: str) -> Iterator[tuple[str, dict[str, Any]]]:
    """Yield each flag, with its arguments for click, for the settings `of` "service" or "swarm"."""
    for setting in list_flag_settings(of):
        text = f"{setting.help} (default {setting.default})" if setting.default else setting.help
        if setting.type.flag == "switch":
            # The default is None, so that `--sticky=false` differs from leaving the flag out.
            click_arguments: dict[str, Any] = {"is_flag": True, "default": None}
        else:
            click_arguments = {
                "type": Parsed(*_PARSERS[setting.type.flag]),
                "multiple": setting.type.flag == "list",
            }
        metavar = "DURATION" if setting.is_duration else None
        yield setting.flag, {"help": text, "metavar": metavar, **click_arguments}


def setting_labels(of: str, flags: Mapping[str, Any]) -> dict[str, str]:
    """Return the labels for those flags that were given."""
    given = (
        (setting, flags.get(setting.flag[2:].replace("-", "_")))
        for setting in list_flag_settings(of)
    )
    return {
        setting.label: _format_label_value(setting, value)
        for setting, value in given
        if value not in (None, (), [])
    }


def list_flag_settings(of: str) -> list[Setting]:
    """Return those settings of a service, a container or the swarm that have a flag."""
    return [setting for setting in SETTINGS.values() if setting.of == of and setting.has_flag]


def _format_label_value(setting: Setting, value: Any) -> str:
    match setting.type.flag:
        case "switch":
            return "yes" if value else "no"
        case "duration":
            return duration_text(value)
        case "list":
            # A Prometheus query goes last, because it takes the rest of its label.
            ordered = sorted(filter(None, value), key=lambda entry: "prometheus=" in entry)
            return setting.type.separator.join(ordered)
        case _:
            return str(value)
