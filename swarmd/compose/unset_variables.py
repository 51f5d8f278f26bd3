"""Refuses a deployment in which an unset variable would blank a deployed value.

An unset variable is an empty string, as in Compose.  That is harmless while it has always been
unset.  So it is refused only where the value that it is part of differs from the deployed one.
"""

import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import NamedTuple

from swarmd.compose import api
from swarmd.compose.convert import IMAGE_LABEL, StackSpecs
from swarmd.compose.dialects.relations import name_in
from swarmd.compose.errors import ComposeError
from swarmd.compose.load import Loaded
from swarmd.compose.notes import Note
from swarmd.compose.reading.document import Document
from swarmd.compose.reading.envfile import EMPTIED_NOTE
from swarmd.compose.reading.interpolate import UNSET_NOTE

_CONTAINER = ("TaskTemplate", "ContainerSpec")
#: For each key of a service, the field of the spec that it becomes.
_FIELDS = {
    "command": (*_CONTAINER, "Args"),
    "entrypoint": (*_CONTAINER, "Command"),
    "user": (*_CONTAINER, "User"),
    "group_add": (*_CONTAINER, "Groups"),
    "hostname": (*_CONTAINER, "Hostname"),
    "working_dir": (*_CONTAINER, "Dir"),
    "extra_hosts": (*_CONTAINER, "Hosts"),
    "healthcheck.test": (*_CONTAINER, "Healthcheck", "Test"),
    "image": ("Labels", IMAGE_LABEL),
    "logging.options": ("TaskTemplate", "LogDriver", "Options"),
}
#: The same for the keys whose entries have names.  Each entry is compared by itself.
_NAMED_FIELDS = {
    "environment": (*_CONTAINER, "Env"),
    "labels": (*_CONTAINER, "Labels"),
    "deploy.labels": ("Labels",),
}


class _Use(NamedTuple):
    """A value of a service that has an unset variable in it."""

    #: a key of `_FIELDS` or `_NAMED_FIELDS`, or `volumes` or `ports`
    key: str
    #: the name of the entry, for one of `_NAMED_FIELDS`
    entry: str = ""


def has_unset_variables(loaded: Loaded) -> bool:
    """Return whether `check_unset_variables` has anything to compare with the deployed specs."""
    notes = (note for document in loaded.documents for note in document.notes)
    environments = (service.get("environment", {}) for service in loaded.model["services"].values())
    return any(note.text.endswith((UNSET_NOTE, EMPTIED_NOTE)) for note in notes) or any(
        None in environment.values() for environment in environments
    )


def check_unset_variables(
    loaded: Loaded, specs: StackSpecs, deployed: Mapping[str, api.ServiceSpec]
) -> None:
    """Raise ComposeError for the first unset variable that would blank a deployed value."""
    for name, service in loaded.model["services"].items():
        full_name = name_in(specs.stack, name)
        old = deployed.get(full_name)
        new = specs.services.get(full_name)
        if not (old and new):
            continue
        for document, note in _list_notes(loaded, name):
            use = _find_use(document, note)
            if use and _is_blanked(use, old, new):
                raise _refuse(note, f"service {name}", use.entry or use.key, service=name)
        for variable, value in service.get("environment", {}).items():
            if value is None and _is_blanked(_Use("environment", variable), old, new):
                raise loaded.place("services", name, "environment").refusal(
                    f"variable {variable} is not set, which would remove its deployed value: set "
                    f"it in .env. To do without it, write {variable}=${{{variable}-}}"
                )


def check_unset_in_configs(
    loaded: Loaded,
    specs: StackSpecs,
    find_configs: Callable[[Sequence[str]], Mapping[str, api.Payload]],
) -> None:
    """Raise ComposeError if an unset variable would blank a part of a deployed config's `content`."""
    notes = (note for document in loaded.documents for note in document.notes)
    unset_by_key = {note.key: note for note in notes if note.text.endswith(UNSET_NOTE)}
    for full_name, at in specs.configs.declared.items():
        name = at.path[-1]
        note = unset_by_key.get(f"configs.{name}.content")
        deployed = find_configs([full_name]).get(full_name) if note else None
        data = specs.configs.specs[full_name].get("Data")
        if note and deployed and deployed["Spec"].get("Data") != data:
            raise _refuse(note, f"config {name}", "content")


def _list_notes(loaded: Loaded, service: str) -> Iterator[tuple[Document, Note]]:
    """Yield the notes on the service, on those that it extends, and on the declared volumes."""
    names = [service]
    for name in names:
        bases = (document.bases.get(name) for document in loaded.documents)
        names += [base.service for base in bases if base and base.service not in names]
    for document in loaded.documents:
        for note in document.notes:
            if note.service in names or (not note.service and note.key.startswith("volumes.")):
                yield document, note


def _find_use(document: Document, note: Note) -> _Use | None:
    if note.text.endswith(EMPTIED_NOTE):
        return _Use("environment", note.text.removesuffix(EMPTIED_NOTE).split()[-1])
    if not note.text.endswith(UNSET_NOTE):
        return None
    for key in _NAMED_FIELDS:
        if note.key.startswith(f"{key}."):
            entry = note.key.removeprefix(f"{key}.")
            entries = _look_up(document.values, ("services", note.service, *key.split(".")))
            if isinstance(entries, list):
                entry = str(entries[int(entry)]).partition("=")[0]
            return _Use(key, entry)
    keys = (*_FIELDS, "volumes", "ports")
    return next((_Use(key) for key in keys if f"{note.key}.".startswith(f"{key}.")), None)


def _is_blanked(use: _Use, old: api.ServiceSpec, new: api.ServiceSpec) -> bool:
    if use.key in ("volumes", "ports"):
        return not _list_items(use.key, old) <= _list_items(use.key, new)
    deployed_value = _read(use, old)
    return bool(deployed_value) and deployed_value != _read(use, new)


def _list_items(key: str, spec: api.ServiceSpec) -> set[object]:
    """Return the sources of the mounts, or the numbers of the published ports."""
    if key == "volumes":
        mounts = spec["TaskTemplate"]["ContainerSpec"].get("Mounts", ())
        return {mount["Source"] for mount in mounts if mount.get("Source")}
    ports = spec.get("EndpointSpec", {}).get("Ports", ())
    return {port["PublishedPort"] for port in ports if port.get("PublishedPort")}


def _read(use: _Use, spec: api.ServiceSpec) -> object:
    if use.key in _FIELDS:
        return _look_up(spec, _FIELDS[use.key])
    entries = _look_up(spec, _NAMED_FIELDS[use.key])
    if isinstance(entries, list):
        entries = {name: value for name, _, value in (text.partition("=") for text in entries)}
    return _look_up(entries, (use.entry,))


def _look_up(value: object, path: tuple[str, ...]) -> object:
    for key in path:
        value = value.get(key) if isinstance(value, Mapping) else None
    return value


def _refuse(note: Note, subject: str, what: str, *, service: str = "") -> ComposeError:
    if match := re.match(r"variable (\w+) is not set", note.text):
        problem = (
            f"variable {match[1]} is not set, which would blank the deployed value of {what}: set "
            f"it in .env. If it is meant to be empty, write ${{{match[1]}-}}"
        )
    else:
        problem = (
            f"{note.text.removesuffix(EMPTIED_NOTE)}names a variable that is not set, which would "
            "blank its deployed value: set it in .env. If it is meant to be empty, write ${NAME-}"
        )
    return ComposeError(
        f"{subject}: {problem}",
        file=note.file,
        line=note.line,
        service=service,
        key=note.key,
    )
