"""The syntax tree of a template.  Nodes print as in Go, since errors quote them.

They are named tuples, because dataclasses take much longer to define, and every list has a template.
"""

from typing import NamedTuple


class Dot(NamedTuple):
    """The current value, written `.`."""

    at: int

    def __str__(self) -> str:
        return "."


class Nil(NamedTuple):
    """`nil`."""

    at: int

    def __str__(self) -> str:
        return "nil"


class Literal(NamedTuple):
    """A string, character, number or boolean; `text` is its source text."""

    at: int
    text: str
    value: str | int | float | bool

    def __str__(self) -> str:
        return self.text


class Name(NamedTuple):
    """A function's name."""

    at: int
    name: str

    def __str__(self) -> str:
        return self.name


class Fields(NamedTuple):
    """A variable or a chain of fields: `.A.B`, `$x.A`, `$x`, `(…).A`.

    Attributes:
        of: where the fields are looked up: None for the dot, a variable's name, or an operand.
    """

    at: int
    of: str | Operand | None
    names: tuple[str, ...]

    def __str__(self) -> str:
        fields = "".join(f".{name}" for name in self.names)
        return fields if self.of is None else shown(self.of) + fields


class Command(NamedTuple):
    """An operand, or a function or method with its arguments."""

    at: int
    operands: tuple[Operand, ...]

    def __str__(self) -> str:
        return " ".join(map(shown, self.operands))


class Pipeline(NamedTuple):
    """Commands; each gets the value of the one before it as its last argument.

    Attributes:
        variables: the variables that get the value.
        declares: True for `:=`, and False for `=`.
    """

    at: int
    commands: tuple[Command, ...]
    variables: tuple[str, ...] = ()
    declares: bool = True

    def __str__(self) -> str:
        sign = " := " if self.declares else " = "
        assignment = ", ".join(self.variables) + sign if self.variables else ""
        return assignment + " | ".join(map(str, self.commands))


type Operand = Dot | Nil | Literal | Name | Fields | Pipeline


class Action(NamedTuple):
    """`{{pipeline}}`."""

    pipeline: Pipeline


class Branches(NamedTuple):
    """`if` or `with`: the first pipeline that is true decides what is written."""

    is_with: bool
    arms: tuple[tuple[Pipeline, Body], ...]
    otherwise: Body


class Range(NamedTuple):
    """`range`: the body for each item, or `otherwise`."""

    pipeline: Pipeline
    body: Body
    otherwise: Body


class Leave(NamedTuple):
    """`break` or `continue`."""

    keyword: str


class Include(NamedTuple):
    """A `template` action, or the call that a `block` makes.  Without a pipeline the data is nil."""

    at: int
    name: str
    pipeline: Pipeline | None

    def __str__(self) -> str:
        data = f" {self.pipeline}" if self.pipeline else ""
        return f'{{{{template "{self.name}"{data}}}}}'


type Node = str | Action | Branches | Range | Leave | Include
type Body = tuple[Node, ...]
#: The nodes that an error can refer to.
type Located = Operand | Command | Include


def shown(operand: str | Operand) -> str:
    """Return the operand as source text, with parentheses around a pipeline."""
    return f"({operand})" if isinstance(operand, Pipeline) else str(operand)
