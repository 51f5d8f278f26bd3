"""Notes: what a compose file says and swarmd does not do, and why.  Also the kinds of a plan's lines."""

import re
from collections.abc import Iterable
from dataclasses import dataclass, replace
from enum import StrEnum
from typing import Self

from swarmd.lib.printable import one_line

#: Of the lines, services and keys of a merged note.
_MAX_NAMED = 5


class Severity(StrEnum):
    """How the deployed service differs from what was written."""

    #: has no meaning in a swarm, or none here; the service runs as it would without the key
    IGNORED = "ignored"
    #: would change the container, but services of a swarm cannot have it (Docker's list)
    UNSUPPORTED = "unsupported"
    #: Docker's list of keys that are only accepted for old files
    DEPRECATED = "deprecated"
    #: the whole service is not deployed
    LEFT_OUT = "left out"
    #: invalid YAML whose meaning is clear, so it was repaired
    CORRECTED = "corrected"
    #: used as written, but probably a mistake
    DOUBTFUL = "doubtful"
    #: used as Docker's stacks use it, and Compose would do something else
    DIFFERENT = "not as in Compose"


@dataclass(frozen=True, slots=True)
class Note:
    """A remark on a key or line that has no effect, or a different one than in other tools."""

    severity: Severity
    file: str
    #: counted from 1
    line: int
    #: short name; empty for keys outside services
    service: str
    #: dotted, below the service if there is one; empty for a line
    key: str
    #: why
    text: str
    #: the notes that say the same of other places; see `merge_notes`
    repetitions: tuple["Note", ...] = ()
    #: whether the user can do more about it than delete the key; if not, a plan does not warn
    has_remedy: bool = True

    def __str__(self) -> str:
        return self._format(f"{_join(note.key for note in self._list_all())} ({self.severity})")

    def describe(self) -> str:
        """For a project's plan: without an item's number, or a severity that the text implies."""
        keys = _join(_strip_number(note.key) for note in self._list_all())
        return self._format(
            keys if self.severity is Severity.DOUBTFUL else f"{keys} ({self.severity})"
        )

    def to_line(self) -> str:
        """As a line of a project's plan.  The keys without effect share one, unless it is verbose."""
        if self.severity is Severity.DIFFERENT:
            return self.describe()
        key = _strip_number(self.key)
        services = _join((note.service for note in self._list_all()), "/")
        item = f"{key} of {services}" if services else key
        return Remark(self.describe(), "keys without effect", item)

    def _list_all(self) -> tuple["Note", ...]:
        return (self, *self.repetitions)

    def _format(self, subject: str) -> str:
        notes = self._list_all()
        lines = (str(n.line) if n.file == self.file else f"{n.file}:{n.line}" for n in notes)
        place = f"{self.file}:{_join(lines)}: "
        if not self.key:
            return f"{place}{self.text}"
        services = {note.service: None for note in notes if note.service}
        noun = "services" if len(services) > 1 else "service"
        where = f"{noun} {_join(services)}: " if services else ""
        return f"{place}{where}{subject}: {self.text}"


def merge_notes(notes: Iterable[Note]) -> list[Note]:
    """One note for each thing that is said, with all its places.

    A probable mistake, such as an unset variable, is the same one under any key.
    """
    groups: dict[tuple[Severity, str, str], list[Note]] = {}
    for note in notes:
        key = "" if note.severity is Severity.DOUBTFUL else _strip_number(note.key)
        groups.setdefault((note.severity, key, note.text), []).append(note)
    return [replace(first, repetitions=tuple(others)) for first, *others in groups.values()]


def _strip_number(key: str) -> str:
    return re.sub(r"\.\d+$", "", key)


def _join(words: Iterable[str], separator: str = ", ") -> str:
    distinct = list(dict.fromkeys(filter(None, words)))
    more = f" and {len(distinct) - _MAX_NAMED} more" if distinct[_MAX_NAMED:] else ""
    return separator.join(distinct[:_MAX_NAMED]) + more


class Risk(str):
    """A line of a plan that is shown first, with the warnings."""

    __slots__ = ()


class Remark(str):
    """A line of a plan that needs --verbose.

    Attributes:
        brief: what stands for it otherwise, if anything.
        item: remarks that have one share a line, with their `brief` as its heading.
    """

    brief: str
    item: str

    def __new__(cls, text: str, brief: str = "", item: str = "") -> Self:
        """`text` is the whole line."""
        remark = super().__new__(cls, text)
        remark.brief = brief
        remark.item = item
        return remark


def indent(line: str) -> str:
    """A line of a plan, indented and safe to print.  A remark stays one."""
    text = one_line(f"  {line}")
    if isinstance(line, Remark):
        return Remark(text, line.brief and indent(line.brief), one_line(line.item))
    return text
