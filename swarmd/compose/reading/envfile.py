"""Parses files of variables: `.env`, which feeds interpolation, and a service's `env_file`.

In a stack, the two have different rules, as they do in Docker.  An `env_file` is taken literally:
everything after the first `=` is the value, including any quotes.  A `.env` file may have quotes,
trailing comments and variables, and a `$` that names no variable is kept.  An `env_file` whose
syntax only Compose accepts is read like a `.env` file.

Compose reads both kinds alike, and replaces every `$NAME`, whether or not it is set.

Errors give the line's number but none of its text, because any part of a malformed line may be a
password.
"""

import re
from collections import ChainMap
from collections.abc import Callable, Iterator, Mapping
from typing import NamedTuple

from swarmd.compose.reading.budget import TOO_LARGE, Budget, file_steps
from swarmd.compose.reading.interpolate import TemplateError, substitute, substitute_as_compose
from swarmd.errors import InvalidArgumentError
from swarmd.lib.env_comments import strip_comment

_ASSIGNMENT = re.compile(r"[ \t]*(?:export[ \t]+)?([^\s=:#]+)[ \t]*([=:][ \t]*)?")
_SINGLE = re.compile(r"'([^']*)'")
_DOUBLE = re.compile(r'"((?:[^"\\]|\\.)*)"', re.DOTALL)
_BARE = re.compile(r"[^\n]*")
_REST_OF_LINE = re.compile(r"[ \t]*(?:#[^\n]*)?(?:\n|$)")
_SKIPPED = re.compile(r"(?:[ \t]*(?:#[^\n]*)?\n)*[ \t]*(?:#[^\n]*$)?")
#: `export NAME=value`, `NAME = value` or `NAME: value`.
_COMPOSE_ONLY = re.compile(r"[ \t]*(?:export[ \t]|[\w.-]+(?:[ \t]+[=:]|:[ \t]))")
_NO_NAME = "no variable name: write NAME=value"
#: Copying this many known variables costs one step of the budget.
_VARIABLES_PER_STEP = 16
_ESCAPES = {"n": "\n", "r": "\r", "t": "\t"}
_COMPOSE_ESCAPES = _ESCAPES | {"a": "\a", "b": "\b", "f": "\f", "v": "\v", "$": "$$"}
_ESCAPED = str.maketrans({"\\": r"\\", '"': r"\"", "$": r"\$", "\n": r"\n", "\r": r"\r"})
_COMPOSE_SINGLE = re.compile(r"'((?:[^'\\]|\\.)*)'", re.DOTALL)
_COMPOSE_COMMENT = re.compile(r" #.*$")
EMPTIED_NOTE = (
    "names a variable that is not set, which is left empty: "
    "to keep a $, put the value in single quotes"
)


class _Value(NamedTuple):
    """The value of an assignment, without its quotes."""

    text: str
    #: Whether it was in single quotes, so that no variables are substituted in it.
    is_literal: bool


def parse_env_file(
    text: str,
    environment: Mapping[str, str] | None = None,
    *,
    name: str = ".env",
    budget: Budget | None = None,
) -> dict[str, str]:
    r"""Return the variables of a `.env` file, in the file's order.

    A line may be `KEY=value`, `KEY: value` or `export KEY=value`.  A value may be `'literal'` or
    `"with \n escapes"`, and may then span several lines.  A bare value may be followed by ` #
    comment`.  Bare and double-quoted values may use `environment` and the variables above them.  A
    `KEY` without a value is left out unless the environment has it.

    `budget` is that of a load which has already been charged for `text`.  Raises
    InvalidArgumentError with the line's number.
    """
    budget = budget or _make_budget(text, name)
    from_environment = dict(environment or {})
    variables: dict[str, str] = {}
    visible = ChainMap(from_environment, variables)
    budget.take(len(from_environment) // _VARIABLES_PER_STEP)
    lines = text.replace("\r\n", "\n")
    for line, key, value in _parse_assignments(lines, name, _read_value):
        if value is None:
            if key in from_environment:
                variables[key] = from_environment[key]
            continue
        if value.is_literal:
            variables[key] = value.text
            continue
        try:
            variables[key] = substitute(value.text, visible, is_loose=True, budget=budget)
        except TemplateError as error:
            # An error may consist of the value itself, which must not be shown.
            problem = "variables are nested too deeply" if str(error) == value.text else str(error)
            raise _error(name, line, problem) from None
    return variables


def parse_as_compose(
    text: str,
    environment: Mapping[str, str],
    *,
    name: str,
    warn: Callable[[str], None],
    budget: Budget | None = None,
) -> dict[str, str]:
    """Parse as `parse_env_file` does, but with Compose's rules.

    `warn` is called for each line that uses an unset variable.
    """
    budget = budget or _make_budget(text, name)
    variables: dict[str, str] = {}
    from_environment = dict(environment)
    visible = ChainMap(from_environment, variables)
    budget.take(len(from_environment) // _VARIABLES_PER_STEP)
    lines = text.replace("\r\n", "\n")
    for line, key, value in _parse_assignments(lines, name, _read_compose_value):
        if value is None:
            if key in from_environment:
                variables[key] = from_environment[key]
            continue
        if value.is_literal:
            variables[key] = value.text
            continue
        try:
            variables[key], unset = substitute_as_compose(value.text, visible, budget)
        except TemplateError as error:
            # An error may consist of the value itself, which must not be shown.
            problem = "invalid ${…}: write $$" if str(error) == value.text else str(error)
            raise _error(name, line, problem) from None
        if unset:
            warn(f"{name}:{line}: {key} {EMPTIED_NOTE}")
    return variables


def format_variables(variables: Mapping[str, str]) -> str:
    """Return the text of a `.env` with exactly these values."""
    return "".join(
        f"{name}={value}\n"
        if re.fullmatch(r"[\w./:@,+=%-]*", value)
        else f'{name}="{value.translate(_ESCAPED)}"\n'
        for name, value in variables.items()
    )


def _make_budget(text: str, name: str) -> Budget:
    """Return a new budget for a file that is read on its own, with the file's cost charged."""
    budget = Budget()
    if not budget.take(file_steps(text)):
        raise _error(name, 1, TOO_LARGE)
    return budget


def _read_compose_value(text: str, at: int) -> tuple[_Value, int]:
    """Read a value as `_read_value` does, but with Compose's rules."""
    if single := _COMPOSE_SINGLE.match(text, at):
        return _Value(single[1].replace("\\'", "'"), is_literal=True), single.end()
    if double := _DOUBLE.match(text, at):
        escapes = _COMPOSE_ESCAPES | {"\\": "\\", '"': '"'}
        content = re.sub(r"\\(.)", lambda match: escapes.get(match[1], match[0]), double[1])
        return _Value(content, is_literal=False), double.end()
    bare = _BARE.match(text, at)
    assert bare is not None  # it matches the empty string
    return _Value(_COMPOSE_COMMENT.sub("", bare[0]).strip(), is_literal=False), bare.end()


def has_compose_syntax(text: str) -> bool:
    """Return whether an `env_file` has a line that Compose accepts and Docker's stacks refuse."""
    return any(_COMPOSE_ONLY.match(line) for line in text.split("\n"))


def parse_service_env(text: str, name: str) -> list[tuple[str, str | None]]:
    """Return the variables of an `env_file`.  Raises InvalidArgumentError.

    A name without `=` gets the value None.
    """
    variables: list[tuple[str, str | None]] = []
    for number, raw in enumerate(text.split("\n"), 1):
        line = raw.lstrip().removesuffix("\r")
        if not line or line.startswith("#"):
            continue
        key, equals, value = line.partition("=")
        if not key:
            raise _error(name, number, _NO_NAME)
        if " " in key or "\t" in key:
            raise _error(name, number, "the variable name contains whitespace: write NAME=value")
        variables.append((key, value if equals else None))
    return variables


def _parse_assignments(
    text: str, name: str, read: Callable[[str, int], tuple[_Value, int]]
) -> Iterator[tuple[int, str, _Value | None]]:
    """Yield the line number, the name and the value of each assignment.

    The value is None for a name without a value.
    """
    offset = 0
    line = 1
    counted_up_to = 0
    while True:
        skipped = _SKIPPED.match(text, offset)
        offset = skipped.end() if skipped else offset
        if offset >= len(text):
            return
        line = line + text.count("\n", counted_up_to, offset)
        counted_up_to = offset
        start = _ASSIGNMENT.match(text, offset)
        if start is None:
            raise _error(name, line, _NO_NAME)
        key, separator = start.groups()
        value, value_end = read(text, start.end()) if separator else (None, start.end())
        end = _REST_OF_LINE.match(text, value_end)
        if end is None:
            raise _error(name, line, "unexpected text: write NAME=value, or quote the whole value")
        yield line, key, value
        offset = end.end()


def _read_value(text: str, at: int) -> tuple[_Value, int]:
    """Read the value that begins at the offset `at`.  Return it, and the offset where it ends."""
    if single := _SINGLE.match(text, at):
        return _Value(single[1], is_literal=True), single.end()
    if double := _DOUBLE.match(text, at):
        content = re.sub(r"\\(.)", _unescape, double[1], flags=re.DOTALL)
        return _Value(content, is_literal=False), double.end()
    bare = _BARE.match(text, at)
    assert bare is not None  # it matches the empty string
    return _Value(strip_comment(f" {bare[0]}"), is_literal=False), bare.end()


def _unescape(match: re.Match[str]) -> str:
    # `\$` becomes `$$`, which substitution turns into the dollar that was meant.
    return "$$" if match[1] == "$" else _ESCAPES.get(match[1], match[1])


def _error(name: str, line: int, problem: str) -> InvalidArgumentError:
    return InvalidArgumentError(f"{name}:{line}: {problem}")
