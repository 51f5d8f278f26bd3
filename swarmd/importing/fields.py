"""Typed access to an imported document, with a record of what becomes of each field.

An import ends with a *report*, which tells the user the outcome of every field of the input.  The
translators write it as they go, by calling one of three methods on each `Field` that they handle:

    field.kept(where)       the stack file has the same value, at `where`
    field.to(what)          the field was translated to `what`
    field.left_out(why)     the stack file has nothing for it

These methods convert nothing and do not change the stack file.  They only set the field's line in
the report, and return the field, so that calls can be chained: `app["cpus"].to("…").number()`.  A
later call replaces an earlier one.  A field that nobody has marked is reported as left out.
"""

from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from enum import StrEnum
from typing import Any, NamedTuple

from swarmd.errors import InvalidArgumentError


class Outcome(StrEnum):
    """What became of a field."""

    KEPT = "kept"
    TRANSLATED = "translated"
    LEFT_OUT = "left out"


class ReportLine(NamedTuple):
    """One line of the report."""

    outcome: Outcome
    path: str
    #: where the field went, or why it is left out
    text: str


@dataclass(frozen=True)
class Scalar:
    """An unquoted number or boolean with its spelling, because `1.10` as text is not `1.1`."""

    value: object
    spelling: str

    def __str__(self) -> str:
        return self.spelling


class Field:
    """A value in a document.  An absent or null field is false, and so are its children.

    `text`, `number` and the other getters raise InvalidArgumentError for a value of the wrong type.
    Errors and the report name a field by its path and never quote its value, which may be a
    password.
    """

    def __init__(self, value: Any, origin: str, path: str = "") -> None:
        self.value: Any = value.value if isinstance(value, Scalar) else value
        self._spelling = value.spelling if isinstance(value, Scalar) else ""
        self.origin = origin
        self.path = path
        self._children: dict[object, Field] = {}
        self._line: ReportLine | None = None

    def __bool__(self) -> bool:
        return self.value is not None

    def __getitem__(self, path: str) -> Field:
        """The descendant at a dotted path."""
        key, _, rest = path.partition(".")
        child = self._child(key, self._check_type(dict, "a mapping", {}).get(key), f".{key}")
        return child[rest] if rest else child

    def entries(self) -> dict[str, Field]:
        """The fields of a mapping."""
        mapping = self._check_type(dict, "a mapping", {})
        return {str(key): self._child(key, value, f".{key}") for key, value in mapping.items()}

    def each(self) -> list[Field]:
        """The fields of a list."""
        items = self._check_type(list, "a list", [])
        return [self._child(index, value, f"[{index}]") for index, value in enumerate(items)]

    def _child(self, key: object, value: object, suffix: str) -> Field:
        if key not in self._children:
            self._children[key] = Field(value, self.origin, (self.path + suffix).removeprefix("."))
        return self._children[key]

    def _check_type(self, kind: type | tuple[type, ...], description: str, default: object) -> Any:
        if self and not isinstance(self.value, kind):
            raise self.error(f"must be {description}")
        return self.value if self else default

    def text(self, default: str = "") -> str:
        """A scalar, as a string."""
        value = self._check_type((str, int, float), "a string", default)
        if self._spelling:
            return self._spelling
        return str(value).lower() if isinstance(value, bool) else str(value)

    def required(self) -> str:
        """A string that must not be empty."""
        if not self.text():
            raise self.error("is missing: add it")
        return self.text()

    def texts(self) -> list[str]:
        """A list of strings."""
        return [item.text() for item in self.each()]

    def pairs(self) -> dict[str, str]:
        """A mapping of strings."""
        return {key: item.text() for key, item in self.entries().items()}

    def number(self, default: float = 0) -> float:
        """A finite number that is not negative."""
        value: float = self._check_type((int, float), "a number", default)
        if not 0 <= value < 2**63:
            raise self.error("is out of range: write 0 or a positive number")
        return value

    def count(self, default: int = 0) -> int:
        """A whole number that is not negative."""
        if self.number(default) % 1:
            raise self.error("must be a whole number")
        return int(self.number(default))

    def seconds(self, default: int = 0) -> str:
        """Read a number of seconds, and return it as a Compose duration."""
        return f"{self.number(default)}s"

    def flag(self) -> bool:
        """A boolean; false if absent."""
        return bool(self._check_type(bool, "true or false", False))

    def error(self, problem: str) -> InvalidArgumentError:
        """An error that names this field."""
        return InvalidArgumentError(f"{self.origin}: {self.path or 'the object'} {problem}")

    def kept(self, where: str) -> Field:
        """Record that the stack has the same value at `where`."""
        return self._mark(Outcome.KEPT, where)

    def to(self, what: str) -> Field:
        """Record that the field is translated to `what`.

        This covers the fields inside it that have been read.
        """
        return self._mark(Outcome.TRANSLATED, what)

    def left_out(self, why: str) -> Field:
        """Record why the field, with everything in it, is left out."""
        return self._mark(Outcome.LEFT_OUT, why)

    def _mark(self, outcome: Outcome, text: str) -> Field:
        self._line = ReportLine(outcome, self.path, text)
        return self

    @property
    def is_marked(self) -> bool:
        """Whether an outcome is recorded for this field or for one in it."""
        children = self._children.values()
        return bool(self) and (self._line is not None or any(child.is_marked for child in children))

    def lines(self, reasons: Mapping[str, str]) -> Iterator[ReportLine]:
        """Yield report lines that cover this field and all fields inside it.

        `reasons` maps the key of an unmarked field to the reason why it is left out.
        """
        if self._line is not None:
            yield self._line
            if self._line.outcome is not Outcome.LEFT_OUT:
                yield from self._list_unread(reasons)
        elif self.is_marked:
            children = self.each() if isinstance(self.value, list) else self.entries().values()
            for child in children:
                if child.value not in (None, [], {}) or child.is_marked:
                    yield from child.lines(reasons)
        else:
            key = self.path.rpartition(".")[2].partition("[")[0]
            yield ReportLine(
                Outcome.LEFT_OUT, self.path, reasons.get(key, "a stack has no equivalent")
            )

    def _list_unread(self, reasons: Mapping[str, str]) -> Iterator[ReportLine]:
        """Yield lines for the parts of a translated field that are left out or were never read."""
        for child in self._children.values():
            line = child._line  # noqa: SLF001 - of the same class
            if child and line and line.outcome is Outcome.LEFT_OUT:
                yield line
            else:
                yield from Field._list_unread(child, reasons)
        if isinstance(self.value, dict):
            for key, value in self.value.items():
                if key not in self._children and value not in (None, [], {}):
                    yield from Field(value, self.origin, f"{self.path}.{key}").lines(reasons)


#: Maps a path in the input to a path in the Compose service and a function that reads the value.
type Table = Mapping[str, tuple[str, Callable[[Field], object]]]


def reasons_by_key(reasons: Mapping[str, str]) -> dict[str, str]:
    """Expand a table whose keys are lists of field names, separated by spaces."""
    return {key: why for keys, why in reasons.items() for key in keys.split()}
