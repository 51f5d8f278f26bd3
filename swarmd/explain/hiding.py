"""Hides the values of a spec's free text: variables, commands, labels and options.  Pure.

Plans and the history end up in logs.  A stored spec does not say which of its texts came from a
variable, and a name does not say whether its value is a credential.  So the kind of a field alone
decides.  An error of a task may quote such values too, and they are found by comparison.
"""

import re
from collections.abc import Iterable, Iterator

from swarmd.explain.differences import FieldChange
from swarmd.lib.redact import HIDDEN
from swarmd.model import settings
from swarmd.model.containers import container_options, container_settings
from swarmd.model.ids import ServiceID
from swarmd.model.routing import routes
from swarmd.model.spec import ServiceSpec
from swarmd.store.view import View

_COMMANDS = frozenset({"entrypoint", "command", "healthcheck.test"})
_FREE_VALUES = ("environment.", "logging.options.", "driver_opts.")
_LABELS = ("labels.", "deploy.labels.")
#: The prefix of the labels in which swarmd keeps its own records.
_RECORD_PREFIX = "io.swarmd."
#: The settings whose values are commands, URLs, queries or headers.
_FREE_SETTINGS = {
    settings.AUTOSCALE,
    settings.PROMETHEUS,
    settings.BACKUP_COMMAND,
    settings.RESTORE_COMMAND,
    container_options.READY,
    container_options.LIVE,
    container_options.POST_START,
    container_options.PRE_STOP,
    routes.ACME_DIRECTORY,
    routes.CANARY_HEADER,
    routes.FORWARD_AUTH,
    routes.RESPONSE_HEADER,
}
_SHOWN_SETTINGS = {*settings.SETTINGS, *container_settings.SETTINGS} - _FREE_SETTINGS
#: The fields whose text ends with options in JSON.
_WITH_OPTIONS = ("volumes.", "networks.")
#: Matches an object among those options whose keys and values the user chooses.
_FREE_OBJECT = re.compile(r'"(Options|Labels|DriverOpts)": \{(?:"(?:\\.|[^"\\])*+"|[^"}])*+\}')
#: Shorter values stay in an error, because they occur in texts by chance.
_MIN_QUOTED_CHARS = 6


def hide_values(kind: str, changes: Iterable[FieldChange]) -> tuple[FieldChange, ...]:
    """Return the changes of an object of this kind, with `HIDDEN` in place of free text."""
    if kind == "node":  # no file sets a node's labels, and constraints refer to their values
        return tuple(changes)
    return tuple(
        FieldChange(
            field=change.field,
            before=_hide(change.field, change.before),
            after=_hide(change.field, change.after),
        )
        for change in changes
    )


def _hide(field: str, text: str | None) -> str | None:
    if not text:  # that a value is absent or empty gives nothing away
        return text
    if field.startswith(_WITH_OPTIONS):
        return _FREE_OBJECT.sub(rf'"\1": "{HIDDEN}"', text)
    return HIDDEN if _is_free_text(field) else text


def _is_free_text(field: str) -> bool:
    if field.startswith(_LABELS):
        return is_hidden_label(field.partition("labels.")[2])
    return field in _COMMANDS or field.startswith(_FREE_VALUES)


def is_hidden_label(label: str) -> bool:
    """Whether the label's value is free text."""
    return not (label in _SHOWN_SETTINGS or label.startswith(_RECORD_PREFIX))


def hide_quoted_values(view: View, service_id: str, text: str) -> str:
    """Hide the values of a service that an error or a log line quotes.

    Only the values of the specs that the swarm still stores are known.
    """
    specs = view.specs_of(ServiceID(service_id)).values()
    quoted = {value for stored in specs for value in _list_values(stored.spec) if value in text}
    for value in sorted(quoted, key=lambda value: (-len(value), value)):
        text = text.replace(value, HIDDEN)
    return text


def _list_values(spec: ServiceSpec) -> Iterator[str]:
    """Yield the values of the variables, and the command lines that were written as one word."""
    container = spec.task_template.container_spec
    if container is None:
        return
    values = [variable.partition("=")[2] for variable in container.env]
    check = container.healthcheck.test if container.healthcheck else ()
    values += (word for word in (*container.command, *container.args, *check) if " " in word)
    for value in values:
        is_public = value in spec.name or value in spec.image
        if len(value) >= _MIN_QUOTED_CHARS and not is_public:
            yield value
