"""Substitutes variables in values: `$VAR`, `${VAR}`, and the operators below.

    ${VAR:-default}   default if VAR is unset or empty      ${VAR-default}   if it is unset
    ${VAR:?problem}   refused if VAR is unset or empty      ${VAR?problem}   if it is unset
    ${VAR:+other}     other if VAR is set and not empty     ${VAR+other}     if it is set
    $$                a dollar sign

Only values are substituted, never keys.  An unset variable without an operator is an empty string.
The text after an operator may contain variables too, and is evaluated only if it is used.  In that
text, as in a `.env` file, a `$` that names no variable is kept, because password hashes are full of
them.  Docker's own stack command reads `$VAR-x` as a default; here, as in every shell and in
Compose itself, an operator needs braces.

Elsewhere, Compose keeps a dollar that starts no name.  Docker's stacks refuse it, or drop it if a
variable follows in the same string.
"""

import re
from collections.abc import Mapping
from dataclasses import dataclass, field

from swarmd.compose.errors import ComposeError
from swarmd.compose.notes import Severity
from swarmd.compose.reading.budget import TOO_LARGE, Budget, text_steps
from swarmd.compose.reading.document import Json, Place
from swarmd.lib.golang import quoted

_NAME = re.compile(r"[_a-zA-Z][_a-zA-Z0-9]*")
_BRACED = re.compile(rf"(?P<name>{_NAME.pattern})(?:(?P<operator>:?[-?+])(?P<word>.*))?", re.DOTALL)
_BRACE_OR_ESCAPE = re.compile(r"\$\$|\$\{|\}")
_MAX_NESTING = 20
#: Ends the note on a variable that has no value.
UNSET_NOTE = "is not set: using an empty string. Set it in .env, or give it a default with :-"


class Substituted(str):
    """A text in which a variable was replaced: Compose reads `"${REPLICAS}"` as a number."""

    __slots__ = ()


class TemplateError(ValueError):
    """Invalid syntax after a `$`, or a required variable that is missing."""


class MissingVariableError(TemplateError):
    """The variable of a `${NAME:?problem}` has no value."""

    def __init__(self, name: str, problem: str) -> None:
        super().__init__(f"required variable {name} is missing a value: {problem}")
        self.name = name


class _TooLargeError(TemplateError):
    """The load's budget is used up."""


def interpolate(value: Json, at: Place, environment: Mapping[str, str]) -> Json:
    """Return the value with every string in it substituted.  Raises ComposeError."""
    if isinstance(value, str):
        return _interpolate_string(value, at, environment)
    if isinstance(value, dict):
        return {key: interpolate(item, at / key, environment) for key, item in value.items()}
    if isinstance(value, list):
        return [interpolate(item, at / index, environment) for index, item in enumerate(value)]
    return value


def substitute(
    template: str,
    environment: Mapping[str, str],
    *,
    is_loose: bool = False,
    budget: Budget | None = None,
) -> str:
    """Substitute the variables in one string.

    With `is_loose`, a `$` that does not start a variable is kept.  Raises TemplateError.
    """
    whole = _Template(template, environment, budget or Budget())
    return whole.text(template, _MAX_NESTING, is_loose=is_loose)


def substitute_as_compose(
    template: str, environment: Mapping[str, str], budget: Budget
) -> tuple[str, list[str]]:
    """Substitute as Compose does, and also return the unset variables.  Raises TemplateError."""
    whole = _Template(template, environment, budget, is_compose=True)
    return whole.text(template, _MAX_NESTING, is_loose=False), whole.unset


def plain(value: Json) -> Json:
    """Return the value with each `Substituted` turned into an ordinary string, for printing."""
    if isinstance(value, str):
        return str(value)
    if isinstance(value, dict):
        return {key: plain(item) for key, item in value.items()}
    if isinstance(value, list):
        return [plain(item) for item in value]
    return value


def _interpolate_string(value: str, at: Place, environment: Mapping[str, str]) -> str:
    if "$" not in value:
        return value
    template = _Template(value, environment, at.document.budget, at.is_compose)
    try:
        text = Substituted(template.text(value, _MAX_NESTING, is_loose=False))
    except _TooLargeError as error:
        raise at.refusal(TOO_LARGE) from error
    except TemplateError as error:
        if at.is_compose and isinstance(error, MissingVariableError):
            # Docker's stacks advise `$$` here, which would make the template the value.
            raise at.refusal(f"{str(error).rstrip(': .')}. Set it in .env") from error
        raise _error(at, str(error)) from error
    for name in dict.fromkeys(template.unset):
        at.note(Severity.DOUBTFUL, f"variable {name} {UNSET_NOTE}")
    if template.dropped:
        at.note(Severity.DIFFERENT, "a $ that starts no variable name is dropped: write $$")
    return text


def _error(at: Place, template: str) -> ComposeError:
    path = ".".join("[]" if isinstance(part, int) else part for part in at.path)
    return at.error(
        f"invalid interpolation format for {path}: {quoted(template)}; "
        "you may need to escape any $ with another $"
    )


@dataclass(frozen=True, slots=True)
class _Template:
    """The state of the substitution of one string."""

    whole: str
    environment: Mapping[str, str]
    budget: Budget
    is_compose: bool = False
    #: unset variables that have no default
    unset: list[str] = field(default_factory=list)
    #: The positions of the `$` signs that Docker drops.
    dropped: list[int] = field(default_factory=list)

    def text(self, part: str, nesting: int, *, is_loose: bool) -> str:
        """Return a part of the string with its variables replaced."""
        pieces: list[str] = []
        at = 0
        # Docker accepts a stray `$` only if a variable follows it in the same string.
        are_strays_acceptable = True
        while (dollar := part.find("$", at)) >= 0:
            expansion = self._expand_dollar(
                part, dollar, nesting, is_loose=is_loose and not self.is_compose
            )
            if expansion is None and not is_loose and part.startswith("${", dollar):
                raise TemplateError(self.whole)
            if expansion is None and not (is_loose or self.is_compose):
                self.dropped.append(dollar)
                expansion = ("", dollar + 1)
                are_strays_acceptable = False
            elif not part.startswith("$$", dollar):
                are_strays_acceptable = True
            piece, end = expansion or ("$", dollar + 1)
            self._spend(text_steps(piece))
            pieces += part[at:dollar], piece
            at = end
        if not are_strays_acceptable:
            raise TemplateError(self.whole)
        return "".join([*pieces, part[at:]])

    def _spend(self, steps: int) -> None:
        if not self.budget.take(steps):
            raise _TooLargeError(TOO_LARGE)

    def _expand_dollar(
        self, part: str, dollar: int, nesting: int, *, is_loose: bool
    ) -> tuple[str, int] | None:
        """Expand what begins at a `$`.

        Return its value and where it ends, or None if it is invalid.
        """
        at = dollar + 1
        if part.startswith("$", at):
            return "$", at + 1
        if part.startswith("{", at):
            end = _find_closing_brace(part, at + 1)
            searched = part[at : end if end >= 0 else None]
            self._spend(text_steps(searched) + searched.count("$"))
            braced = _BRACED.fullmatch(part, at + 1, max(end, at + 1))
            if braced is None:
                return None
            value = self._expand_braced(braced["name"], braced["operator"], braced["word"], nesting)
            return value, end + 1
        name = _NAME.match(part, at)
        if name is None or (is_loose and name[0] not in self.environment):
            return None
        return self._value(name[0]), name.end()

    def _value(self, name: str) -> str:
        value = self.environment.get(name)
        if value is None:
            self.unset.append(name)
        return value or ""

    def _expand_braced(self, name: str, operator: str | None, word: str, nesting: int) -> str:
        """Return the value of `${name}`, or of a form with an operator such as `${name:-word}`."""
        if operator is None:
            return self._value(name)
        value = self.environment.get(name)
        if nesting == 0:
            raise TemplateError(self.whole)
        is_set = bool(value) if operator.startswith(":") else value is not None
        if operator.endswith("+"):
            return self.text(word, nesting - 1, is_loose=True) if is_set else ""
        if is_set:
            return value or ""
        text = self.text(word, nesting - 1, is_loose=True)
        if operator.endswith("?"):
            raise MissingVariableError(name, text)
        return text


def _find_closing_brace(text: str, at: int) -> int:
    """Return the index of the `}` that closes a `${` whose content begins at `at`, or -1."""
    depth = 1
    for token in _BRACE_OR_ESCAPE.finditer(text, at):
        if token[0] == "${":
            depth += 1
        elif token[0] == "}":
            depth -= 1
        if depth == 0:
            return token.start()
    return -1
