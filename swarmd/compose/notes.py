"""Defines the notes, which tell the user where swarmd does not follow a Compose file, and why.

A *plan* is the list of changes that `swarmd up` prints before it deploys.  Its lines are strings.
This module also defines two special kinds of line: `Risk` and `Remark`.
"""

import re
from collections.abc import Iterable
from dataclasses import dataclass, replace
from enum import StrEnum
from typing import Self

from swarmd.lib.printable import one_line

#: A merged note lists at most this many lines, services and keys.
_MAX_NAMED = 5


class Severity(StrEnum):
    """How the deployed service differs from what was written."""

    #: The key has no meaning in a swarm, or none here.  The service runs as it would without it.
    IGNORED = "ignored"
    #: The key would change the container, but services cannot have it.  This is Docker's category.
    UNSUPPORTED = "unsupported"
    #: The key is accepted only for the sake of old files.  This is Docker's category.
    DEPRECATED = "deprecated"
    #: The whole service is not deployed.
    LEFT_OUT = "left out"
    #: The YAML was invalid, but its meaning was clear, so it was repaired.
    CORRECTED = "corrected"
    #: The key is used as written, but is probably a mistake.
    DOUBTFUL = "doubtful"
    #: The key is used as Docker's stacks use it, and Compose would do something else.
    DIFFERENT = "not as in Compose"


@dataclass(frozen=True, slots=True)
class Note:
    """A remark on a key or line that has no effect, or a different one than in other tools."""

    severity: Severity
    file: str
    #: counted from 1
    line: int
    #: The service's short name, or empty for a key outside the services.
    service: str
    #: The dotted key, relative to the service if there is one.  It is empty for a note on a line.
    key: str
    #: The explanation for the user.
    text: str
    #: The notes that say the same about other places; see `merge_notes`.
    repetitions: tuple[Note, ...] = ()
    #: Whether the user can do more about it than delete the key.  If not, a plan does not warn.
    has_remedy: bool = True

    def __str__(self) -> str:
        keys = _join(note.key for note in self._list_all())
        return self._format(f"{keys} ({self.severity})")

    def describe(self) -> str:
        """Format the note for a project's plan, without list indices or an implied severity."""
        keys = _join(_strip_list_index(note.key) for note in self._list_all())
        return self._format(
            keys if self.severity is Severity.DOUBTFUL else f"{keys} ({self.severity})"
        )

    def to_line(self) -> str:
        """Return the note as a line of a project's plan.

        Unless the plan is verbose, all keys without effect share one line.
        """
        if self.severity is Severity.DIFFERENT:
            return self.describe()
        key = _strip_list_index(self.key)
        services = _join((note.service for note in self._list_all()), "/")
        item = f"{key} of {services}" if services else key
        return Remark(self.describe(), "keys without effect", item)

    def _list_all(self) -> tuple[Note, ...]:
        return (self, *self.repetitions)

    def _format(self, subject: str) -> str:
        notes = self._list_all()
        lines = (
            str(note.line) if note.file == self.file else f"{note.file}:{note.line}"
            for note in notes
        )
        place = f"{self.file}:{_join(lines)}: "
        if not self.key:
            return f"{place}{self.text}"
        services = {note.service: None for note in notes if note.service}
        noun = "services" if len(services) > 1 else "service"
        where = f"{noun} {_join(services)}: " if services else ""
        return f"{place}{where}{subject}: {self.text}"


def merge_notes(notes: Iterable[Note]) -> list[Note]:
    """Merge the notes that say the same thing into one, which lists all their places.

    Notes on a probable mistake, such as an unset variable, are merged even if their keys differ.
    """
    groups: dict[tuple[Severity, str, str], list[Note]] = {}
    for note in notes:
        key = "" if note.severity is Severity.DOUBTFUL else _strip_list_index(note.key)
        groups.setdefault((note.severity, key, note.text), []).append(note)
    return [replace(first, repetitions=tuple(others)) for first, *others in groups.values()]


def _strip_list_index(key: str) -> str:
    return re.sub(r"\.\d+$", "", key)


def _join(words: Iterable[str], separator: str = ", ") -> str:
    distinct = list(dict.fromkeys(filter(None, words)))
    more = f" and {len(distinct) - _MAX_NAMED} more" if len(distinct) > _MAX_NAMED else ""
    return separator.join(distinct[:_MAX_NAMED]) + more


class Risk(str):
    """A line of a plan that is shown first, with the warnings."""

    __slots__ = ()


class Remark(str):
    """A line of a plan that is shown in full only with --verbose.

    Attributes:
        brief: the text that is shown instead without --verbose.  It may be empty.
        item: if set, remarks with the same `brief` share one line, which lists their items.
    """

    brief: str
    item: str

    def __new__(cls, text: str, brief: str = "", item: str = "") -> Self:
        """Create a remark whose full line is `text`."""
        remark = super().__new__(cls, text)
        remark.brief = brief
        remark.item = item
        return remark


def indent(line: str) -> str:
    """Indent a line of a plan, and make it safe to print.  A `Remark` stays a `Remark`."""
    text = one_line(f"  {line}")
    if isinstance(line, Remark):
        return Remark(text, line.brief and indent(line.brief), one_line(line.item))
    return text
