"""Masks secrets in the texts that the engine or a health check returns.

A node can fill secrets into a container's variables and commands, which an error message may then
quote.  Such texts end up in task statuses, which reach viewers, notification receivers, logs and
the history.  This module is pure.
"""

import json
import re
from collections.abc import Collection, Iterator

import msgspec

from swarmd.agent.actions import (
    Action,
    Create,
    Created,
    HookSeen,
    Inspected,
    Outcome,
    Refused,
    Start,
)
from swarmd.lib.gotemplate.functions import escape_all
from swarmd.lib.gotemplate.literals import from_utf8, quoted
from swarmd.lib.redact import HIDDEN

#: Shorter secrets are not masked, because they occur in texts by chance.
_MIN_CHARS = 4
#: Long runs of letters and digits in a secret are masked too.  A shell may split a value and quote
#: any part of it, and such runs survive every kind of escaping.
_WORD = re.compile("[A-Za-z0-9]{6,}")
#: In a secret of several lines, only runs of this length are masked.
_LONG_WORD = re.compile("[A-Za-z0-9]{16,}")
#: How the engine ends a health check's output that it has cut.
_ELLIPSIS = "..."
#: The statuses for a missing image or network, and for a name in use.  These errors quote only
#: names, and are not masked because the agent parses them.
_NAME_STATUSES = (404, 409)


def has_text(action: Action, outcome: Outcome) -> bool:
    """Return whether the outcome has a text that may quote a command or a variable."""
    match outcome:
        case Refused() if isinstance(action, Create):
            return outcome.status not in _NAME_STATUSES
        case Refused():
            return isinstance(action, Start)
        case Created():
            return bool(outcome.warnings)
        case HookSeen():
            return bool(outcome.problem)
        case Inspected(container=container) if container:
            return bool(container.error or container.health_output)
    return False


def mask_outcome(outcome: Outcome, secrets: Collection[bytes] | None) -> Outcome:
    """Mask the secrets in the outcome's texts.  If `secrets` is None, hide the texts entirely."""
    replace = msgspec.structs.replace

    def hide(text: str) -> str:
        if not text:
            return text
        return HIDDEN if secrets is None else mask(text, secrets)

    match outcome:
        case Refused():
            return replace(outcome, message=hide(outcome.message))
        case Created():
            return replace(outcome, warnings=tuple(map(hide, outcome.warnings)))
        case HookSeen():
            return replace(outcome, problem=hide(outcome.problem))
        case Inspected(container=container) if container:
            error = hide(container.error)
            output = hide(container.health_output)
            return Inspected(container=replace(container, error=error, health_output=output))
    return outcome


def mask(text: str, secrets: Collection[bytes]) -> str:
    """Replace each secret, also if it is quoted, escaped, split or cut off."""
    forms = {form for secret in secrets for form in _list_forms(secret)}
    spans = sorted(span for form in forms for span in _find_spans(text, form))
    parts: list[str] = []
    position = 0
    for start, end in spans:
        if start > position or not parts:
            parts += [text[position:start], HIDDEN]
        position = max(position, end)
    return "".join(parts) + text[position:]


def _list_forms(secret: bytes) -> set[str]:
    """Return the strings as which a secret, or a part of it, may appear in a text."""
    value = from_utf8(secret).removeprefix("\ufeff").strip()
    if len(value) < _MIN_CHARS:
        return set()
    forms = {value, value.encode(errors="replace").hex(), *escape_all(value)}
    for _ in range(2):  # the engine quotes what its runtime has quoted
        # The slice removes the quotation marks, and leaves the escapes.
        forms |= {text[1:-1] for form in forms for text in (quoted(form), json.dumps(form))}
    forms |= {" ".join(form.split()) for form in forms}
    # A secret of several lines is a whole file, whose short words are ordinary text.
    word_pattern = _LONG_WORD if "\n" in value else _WORD
    return forms | set(word_pattern.findall(value))


def _find_spans(text: str, form: str) -> Iterator[tuple[int, int]]:
    """Yield (start, end) of each occurrence of `form`, also if an end of the text cuts it off."""
    start = text.find(form)
    while start >= 0:
        yield start, start + len(form)
        start = text.find(form, start + len(form))
    without_ellipsis = text.removesuffix(_ELLIPSIS)
    if length := _measure_overlap(form, without_ellipsis):
        yield 0, length
    if length := _measure_overlap(without_ellipsis, form):
        yield len(without_ellipsis) - length, len(without_ellipsis)


def _measure_overlap(first: str, second: str) -> int:
    """Return the length of the longest suffix of `first` that is a prefix of `second`.

    An overlap of less than `_MIN_CHARS` counts as 0.
    """
    if len(second) < _MIN_CHARS:
        return 0
    head = second[:_MIN_CHARS]
    earliest_start = max(len(first) - len(second), 0)
    start = first.find(head, earliest_start)
    while start >= 0:
        if second.startswith(first[start:]):
            return len(first) - start
        start = first.find(head, start + 1)
    return 0
