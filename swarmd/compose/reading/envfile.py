"""Files of variables: `.env`, which feeds interpolation, and `env_file`, which feeds a service.

The two have different rules, in Docker too.  A service's file is taken literally: what follows the
first `=` is the value, quotes and all.  A `.env` file has quotes, comments behind values, and
variables; a dollar that leads to no variable is a dollar.  A service's file that only Compose accepts
is read like a `.env` file.  Compose reads both alike, and replaces every `$NAME`, set or not.

Errors give the line's number and none of its text: any part of a malformed line may be a password.
"""

import re
from collections import ChainMap
from collections.abc import Callable, Iterator, Mapping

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
_ESCAPES = {"n": "\n", "r": "\r", "t": "\t"}
_COMPOSE_ESCAPES = _ESCAPES | {"a": "\a", "b": "\b", "f": "\f", "v": "\v", "$": "$$"}
_ESCAPED = str.maketrans({"\\": r"\\", '"': r"\"", "$": r"\$", "\n": r"\n", "\r": r"\r"})
_COMPOSE_SINGLE = re.compile(r"'((?:[^'\\]|\\.)*)'", re.DOTALL)
_COMPOSE_COMMENT = re.compile(r" #.*$")
EMPTIED_NOTE = (
    "names a variable that is not set, which is left empty: "
    "to keep a $, put the value in single quotes"
)


def parse_env_file(
    text: str,
    environment: Mapping[str, str] | None = None,
    *,
    name: str = ".env",
    budget: Budget | None = None,
) -> dict[str, str]:
    r"""The variables of a `.env` file, in its order.

    `KEY=value`, `KEY: value`, `export KEY=value`; `'literal'` and `"with \n escapes"`, over several lines too;
    ` # comment` behind a bare value.  Bare and double-quoted values may use `environment` and the
    variables above them.  A `KEY` alone is left out unless the environment has it.  Raises
    InvalidArgumentError with the line.  `budget` is that of a load which has paid for `text`.
    """
    budget = budget or _make_budget(text, name)
    known = dict(environment or {})
    found: dict[str, str] = {}
    both = ChainMap(known, found)
    budget.take(len(known) // 16)
    for line, key, value in _assignments(
        text.removeprefix("\ufeff").replace("\r\n", "\n"), name, _value
    ):
        if value is None:
            if key in known:
                found[key] = known[key]
            continue
        literal, content = value
        try:
            found[key] = (
                content if literal else substitute(content, both, is_loose=True, budget=budget)
            )
        except TemplateError as error:
            problem = "variables are nested too deeply" if str(error) == content else str(error)
            raise _error(name, line, problem) from None
    return found


def parse_as_compose(
    text: str,
    environment: Mapping[str, str],
    *,
    name: str,
    warn: Callable[[str], None],
    budget: Budget | None = None,
) -> dict[str, str]:
    """As `parse_env_file`, with Compose's rules.  `warn` hears of each line with an unset variable."""
    budget = budget or _make_budget(text, name)
    found: dict[str, str] = {}
    known = dict(environment)
    both = ChainMap(known, found)
    budget.take(len(known) // 16)
    lines = text.removeprefix("\ufeff").replace("\r\n", "\n")
    for line, key, value in _assignments(lines, name, _compose_value):
        if value is None:
            found.update({key: known[key]} if key in known else {})
            continue
        literal, content = value
        try:
            found[key], unset = (
                (content, []) if literal else substitute_as_compose(content, both, budget)
            )
        except TemplateError as error:
            problem = "invalid ${…}: write $$" if str(error) == content else str(error)
            raise _error(name, line, problem) from None
        if unset:
            warn(f"{name}:{line}: {key} {EMPTIED_NOTE}")
    return found


def format_variables(variables: Mapping[str, str]) -> str:
    """The text of a `.env` with exactly these values."""
    return "".join(
        f"{name}={value}\n"
        if re.fullmatch(r"[\w./:@,+=%-]*", value)
        else f'{name}="{value.translate(_ESCAPED)}"\n'
        for name, value in variables.items()
    )


def _make_budget(text: str, name: str) -> Budget:
    """The budget of a file that is read on its own, less the file's cost."""
    budget = Budget()
    if not budget.take(file_steps(text)):
        raise _error(name, 1, TOO_LARGE)
    return budget


def _compose_value(text: str, at: int) -> tuple[tuple[bool, str], int]:
    """As `_value`."""
    if single := _COMPOSE_SINGLE.match(text, at):
        return (True, single[1].replace("\\'", "'")), single.end()
    if double := _DOUBLE.match(text, at):
        escapes = _COMPOSE_ESCAPES | {"\\": "\\", '"': '"'}
        content = re.sub(r"\\(.)", lambda match: escapes.get(match[1], match[0]), double[1])
        return (False, content), double.end()
    bare = _BARE.match(text, at)
    assert bare is not None  # it matches the empty string
    return (False, _COMPOSE_COMMENT.sub("", bare[0]).strip()), bare.end()


def has_compose_syntax(text: str) -> bool:
    """Whether a line of an `env_file` has a form that Compose accepts and Docker's stacks refuse."""
    return any(_COMPOSE_ONLY.match(line) for line in text.removeprefix("\ufeff").split("\n"))


def parse_service_env(text: str, name: str) -> list[tuple[str, str | None]]:
    """The variables of an `env_file`; None for a name without `=`.  Raises InvalidArgumentError."""
    found: list[tuple[str, str | None]] = []
    for number, raw in enumerate(text.removeprefix("\ufeff").split("\n"), 1):
        line = raw.lstrip().removesuffix("\r")
        if not line or line.startswith("#"):
            continue
        key, equals, value = line.partition("=")
        if not key:
            raise _error(name, number, _NO_NAME)
        if " " in key or "\t" in key:
            raise _error(name, number, "the variable name contains whitespace: write NAME=value")
        found.append((key, value if equals else None))
    return found


def _assignments(
    text: str, name: str, read: Callable[[str, int], tuple[tuple[bool, str], int]]
) -> Iterator[tuple[int, str, tuple[bool, str] | None]]:
    """(line, name, (is literal, value) or None for a name alone)."""
    at = 0
    line = 1
    counted = 0
    while True:
        skipped = _SKIPPED.match(text, at)
        at = skipped.end() if skipped else at
        if at >= len(text):
            return
        line = line + text.count("\n", counted, at)
        counted = at
        start = _ASSIGNMENT.match(text, at)
        if start is None:
            raise _error(name, line, _NO_NAME)
        value = read(text, start.end()) if start[2] else (None, start.end())
        end = _REST_OF_LINE.match(text, value[1])
        if end is None:
            raise _error(name, line, "unexpected text: write NAME=value, or quote the whole value")
        yield line, start[1], value[0]
        at = end.end()


def _value(text: str, at: int) -> tuple[tuple[bool, str], int]:
    """((is literal, value), where it ends)."""
    if single := _SINGLE.match(text, at):
        return (True, single[1]), single.end()
    if double := _DOUBLE.match(text, at):
        return (False, re.sub(r"\\(.)", _unescaped, double[1], flags=re.DOTALL)), double.end()
    bare = _BARE.match(text, at)
    assert bare is not None  # it matches the empty string
    return (False, strip_comment(f" {bare[0]}")), bare.end()


def _unescaped(match: re.Match[str]) -> str:
    # `\$` becomes `$$`, which substitution turns into the dollar that was meant.
    return "$$" if match[1] == "$" else _ESCAPES.get(match[1], match[1])


def _error(name: str, line: int, problem: str) -> InvalidArgumentError:
    return InvalidArgumentError(f"{name}:{line}: {problem}")
