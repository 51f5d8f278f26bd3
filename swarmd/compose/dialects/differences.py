"""Notes where a stack file would mean something else to Compose, by reading it in both dialects.

The notes name keys and variables, and never their values, which may be passwords.

A *dialect* is one way to read a Compose file: as `docker stack deploy` does, or as Docker Compose
and `swarmd up` do.  Here `loaded` is the stack's reading, and `compose_reading` is Compose's.
"""

from collections.abc import Callable, Iterator, Mapping
from dataclasses import replace
from typing import Any

from swarmd.compose.load import Loaded
from swarmd.compose.model import DERIVED_MOUNT_KEYS
from swarmd.compose.notes import Note, Severity
from swarmd.compose.reading.reader import SECTIONS
from swarmd.errors import SwarmError

_MERGE_REASON = "Compose merges the files, or `extends`, to another value: write it in one place"
#: The explanations, by key, for a value that differs although it is written in only one place.
_REASON_BY_KEY = {
    "volumes": "Compose keeps only the last mount at each path: remove the others",
    "extra_hosts": "Compose splits the addresses at commas: write an entry for each",
}
_DEFAULT_REASON = "Compose reads this as another value: if it has a literal $, write $$"
_SPLIT_REASON = "Compose splits this command into different arguments: write a list"
_VARIABLES_REASON = (
    "Compose gives {} another value. A stack keeps the quotes, comments and $ of an env_file, "
    "fills an empty variable from the client, and lets no empty value override"
)
#: These keys are skipped, because each has a note of its own or ends up with the same meaning.
_SKIPPED_KEYS = frozenset({"depends_on", "tmpfs", "security_opt", "device_path"})
#: The keys whose lists are compared in order.
_ORDERED_KEYS = frozenset({"command", "entrypoint", "test"})
#: Compose's dialect writes these into a port in the long form, and a stack's leaves them implied.
_PORT_DEFAULTS = {"mode": "ingress", "protocol": "tcp"}
_MAX_NAMES = 5


def with_differences(loaded: Loaded, as_compose: Callable[[], Loaded]) -> Loaded:
    """Add a note for each key that `swarmd up` would deploy differently, unless it already has one."""
    try:
        compose_reading = as_compose()
    except SwarmError, OSError:
        return loaded  # Compose would refuse the files, so there is nothing to compare
    noted = {(note.service, note.key.partition(".")[0]) for note in loaded.notes if note.service}
    new_notes = [
        note
        for note in _list_notes(loaded, compose_reading)
        if (note.service, note.key) not in noted
    ]
    return replace(loaded, notes=(*loaded.notes, *new_notes))


def _list_notes(loaded: Loaded, compose_reading: Loaded) -> Iterator[Note]:
    # `written` is the merged content of the files.  `model` is that content after the keys that
    # only Compose honours were translated for the swarm.
    stack_as_written: Mapping[str, Any] = loaded.written
    compose_as_written: Mapping[str, Any] = compose_reading.written
    for section in SECTIONS:
        for name in sorted(stack_as_written[section].keys() & compose_as_written[section].keys()):
            stack_entry = stack_as_written[section][name]
            compose_entry = compose_as_written[section][name]
            is_merged = _is_merged(loaded, section, name)
            for key in sorted((stack_entry.keys() | compose_entry.keys()) - _SKIPPED_KEYS):
                if why := _explain_difference(
                    key, stack_entry.get(key), compose_entry.get(key), is_merged=is_merged
                ):
                    yield loaded.place(section, name, key).remark(Severity.DIFFERENT, why)
    translated_services = loaded.model["services"]
    for name, service in translated_services.items():
        deploy = service.get("deploy", {})
        ignores_restart_key = "restart_policy" in deploy or deploy.get("mode", "").endswith("-job")
        if service.get("restart") == "no" and not ignores_restart_key:
            why = (
                "the task is restarted whenever it ends: set deploy.restart_policy.condition: none"
            )
            yield loaded.place("services", name, "restart").remark(Severity.DIFFERENT, why)


def _is_merged(loaded: Loaded, section: str, name: str) -> bool:
    """Return whether an entry is merged from several files or through `extends`."""
    path = (section, name)
    # `depth` counts how many leading keys of the path a file has.  The entry needs all of them.
    defining_files = [file for file in loaded.documents if file.depth(path) == len(path)]
    is_extending = section == "services" and any(name in file.bases for file in defining_files)
    return is_extending or len(defining_files) > 1


def _explain_difference(key: str, stack_value: Any, compose_value: Any, *, is_merged: bool) -> str:
    if key == "environment":
        stack_value = stack_value or {}
        compose_value = compose_value or {}
        names = [
            name
            for name in compose_value
            if name in stack_value and stack_value[name] != compose_value[name]
        ]
        more = " and others" if len(names) > _MAX_NAMES else ""
        return _VARIABLES_REASON.format(", ".join(names[:_MAX_NAMES]) + more) if names else ""
    if key == "entrypoint" and compose_value == []:
        return 'an empty one is dropped, and does not clear the entrypoint: write [""]'
    if key == "ports":
        stack_value = [_PORT_DEFAULTS | port for port in stack_value or ()]
    if key.startswith("x-") or _normalize(key, stack_value) == _normalize(key, compose_value):
        return ""
    if key in _ORDERED_KEYS and compose_value:
        return _SPLIT_REASON
    return _MERGE_REASON if is_merged else _REASON_BY_KEY.get(key, _DEFAULT_REASON)


def _normalize(key: str, value: Any) -> object:
    """Return a value for comparison, without zeros, duplicates, or an order that does not matter."""
    if isinstance(value, dict):
        items = ((name, _normalize(name, value[name])) for name in sorted(value))
        return [
            (name, item) for name, item in items if item and name not in DERIVED_MOUNT_KEYS
        ] or None
    if isinstance(value, list) and key not in _ORDERED_KEYS:
        return sorted({repr(_normalize("", item)) for item in value}) or None
    return value or None
