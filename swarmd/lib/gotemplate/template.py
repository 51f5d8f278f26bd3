"""A template, parsed once and rendered for any data."""

from collections.abc import Mapping

from swarmd.lib.gotemplate import tree
from swarmd.lib.gotemplate.errors import TemplateError
from swarmd.lib.gotemplate.execution import Execution, Program
from swarmd.lib.gotemplate.functions import BUILTINS
from swarmd.lib.gotemplate.limits import Budget, Limits
from swarmd.lib.gotemplate.literals import from_utf8, utf8
from swarmd.lib.gotemplate.parser import Parser
from swarmd.lib.gotemplate.values import Function

__all__ = ["Template", "TemplateError", "parse"]

_NONE: Mapping[str, Function] = frozendict()


class Template:
    """A parsed template."""

    def __init__(self, program: Program, budget: Budget | None = None) -> None:
        self._program = program
        self._budget = budget

    def render(self, data: object) -> str:
        """Render `data` as text; bytes that are not valid UTF-8 are replaced.

        Raises TemplateError if a value is missing or has the wrong type, or a limit is exceeded.
        """
        return self.render_bytes(data).decode("utf-8", "replace")

    def render_bytes(self, data: object) -> bytes:
        """Like `render`, but returns the bytes unchanged."""
        parts: list[str] = []
        self.write(data, parts)
        return utf8("".join(parts))

    def write(self, data: object, parts: list[str]) -> None:
        """Append the text to `parts`.  After an error, they hold the text that came before it."""
        Execution(self._program, parts, self._budget).run(data)


def parse(
    source: str | bytes,
    *,
    name: str = "",
    functions: Mapping[str, Function] = _NONE,
    needs_keys: bool = False,
    limits: Limits = Limits(),  # noqa: B008 - frozen
    budget: Budget | None = None,
) -> Template:
    """Parse a template.

    `name` appears in errors.  `functions` are added to the built-in ones.  With `needs_keys`, `.A`
    of a map without A is an error instead of `<no value>`.  Templates with one `budget` share it
    for parsing and for all executions.

    Raises TemplateError, with Go's message, if the syntax is invalid.
    """
    text = from_utf8(source) if isinstance(source, bytes) else source
    all_functions = {**BUILTINS, **functions}
    parser = Parser(name, text, all_functions, budget or Budget(limits))
    parser.parse()
    templates: Mapping[str, tree.Body] = parser.templates
    return Template(Program(name, text, templates, all_functions, needs_keys, limits), budget)
