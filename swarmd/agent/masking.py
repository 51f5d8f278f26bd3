"""Hides the secrets that a node has filled in, where the engine or a health check quotes them.  Pure.

Statuses reach viewers, receivers, logs and the history.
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

HIDDEN = "(hidden)"
#: Anything shorter occurs in texts by chance.
_MIN_CHARS = 4
#: A shell splits a value, and may quote any part.  Such runs also survive every way of escaping.
_WORD = re.compile("[A-Za-z0-9]{6,}")
_LONG_WORD = re.compile("[A-Za-z0-9]{16,}")
#: How the engine ends a health check's output that it has cut.
_ELLIPSIS = "..."
#: A missing image or network, and a taken name.  The agent reads these, and they quote only names.
_NAME_STATUSES = (404, 409)


def has_text(action: Action, outcome: Outcome) -> bool:
    """Whether the outcome has a text that may quote a command or a variable."""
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
    """Mask the outcome's texts.  If the secrets are unknown, those are hidden as a whole."""
    replace = msgspec.structs.replace

    def hide(text: str) -> str:
        return text and (HIDDEN if secrets is None else mask(text, secrets))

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
    value = from_utf8(secret).removeprefix("\ufeff").strip()
    if len(value) < _MIN_CHARS:
        return set()
    forms = {value, value.encode(errors="replace").hex(), *escape_all(value)}
    for _ in range(2):  # the engine quotes what its runtime has quoted
        forms |= {text[1:-1] for form in forms for text in (quoted(form), json.dumps(form))}
    forms |= {" ".join(form.split()) for form in forms}
    # The short words of a whole file are no secrets.
    return forms | set((_LONG_WORD if "\n" in value else _WORD).findall(value))


def _find_spans(text: str, form: str) -> Iterator[tuple[int, int]]:
    start = text.find(form)
    while start >= 0:
        yield start, start + len(form)
        start = text.find(form, start + len(form))
    whole = text.removesuffix(_ELLIPSIS)
    if length := _measure_overlap(form, whole):
        yield 0, length
    if length := _measure_overlap(whole, form):
        yield len(whole) - length, len(whole)


def _measure_overlap(first: str, second: str) -> int:
    """The length of the longest end of `first` with which `second` begins; 0 for a short one."""
    head = second[:_MIN_CHARS]
    start = first.find(head, max(len(first) - len(second), 0)) if len(head) == _MIN_CHARS else -1
    while start >= 0 and not second.startswith(first[start:]):
        start = first.find(head, start + 1)
    return len(first) - start if start >= 0 else 0
