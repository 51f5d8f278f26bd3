"""`--format`: Go's templates with the functions that the docker CLI adds.  Pure.

    {{json .}}  {{upper .Name}}  {{title .State}}  {{join .Env ", "}}  {{split .Image ":"}}
    {{truncate .ID 5}}  {{pad .Name 1 2}}

Objects are the API's JSON as Go's types (`go_types`).  A plain mapping acts as a Go map, whose
missing keys print as `<no value>`.
"""

import json
import re
from collections.abc import Mapping

from swarmd.cli.format.go_values import GoList, GoMap, GoStruct
from swarmd.cli.format.tables import json_text
from swarmd.errors import InvalidArgumentError
from swarmd.lib import gotemplate
from swarmd.lib.gotemplate.errors import CallError
from swarmd.lib.gotemplate.template import parse as parse_go
from swarmd.lib.gotemplate.values import Function, NilPointer, Struct, is_list, type_name
from swarmd.lib.gotemplate.verbs import printed
from swarmd.lib.printable import in_json


class TemplateError(InvalidArgumentError):
    """A format that cannot be parsed or rendered, in Go's words."""

    def __init__(self, cause: gotemplate.errors.TemplateError) -> None:
        super().__init__(f"template parsing error: {cause}")


class Template:
    """A parsed format; `render` may be called any number of times."""

    def __init__(self, source: str) -> None:
        self._source = source
        self._template = _parse_template(source, FUNCTIONS)

    def render(self, dot: object) -> str:
        """Render the template for one object.

        Raises:
            TemplateError: a field is unknown, or a value does not fit.
        """
        try:
            return self._template.render(dot)
        except gotemplate.errors.TemplateError as error:
            raise TemplateError(error) from error

    def header(self, names: Mapping[str, object]) -> str:
        """Render a table's header; functions that transform values leave column names unchanged.

        A template that works on a cell's value may fail on the column's name.  In that case, the
        text that was rendered up to the error is returned.
        """
        parts: list[str] = []
        try:
            _parse_template(self._source, {**FUNCTIONS, **_HEADER_FUNCTIONS}).write(names, parts)
        except gotemplate.errors.TemplateError:
            return "".join(parts)
        return "".join(parts)


def parse(source: str) -> Template:
    """Parse a format.

    Raises:
        TemplateError: not a template, in Go's words.
    """
    return Template(source)


def _parse_template(source: str, functions: Mapping[str, Function]) -> gotemplate.template.Template:
    try:
        return parse_go(source, functions=functions)
    except gotemplate.errors.TemplateError as error:
        raise TemplateError(error) from error


def _json(value: object) -> str:
    if isinstance(value, GoList | GoMap | GoStruct):
        value = value.raw
    elif isinstance(value, Struct):
        # This is a list's row, whose JSON docker escapes as Go's encoder does.
        cells = {name: cell for name, cell in value.items() if not isinstance(cell, Function)}
        return json_text(cells)
    elif isinstance(value, NilPointer):
        value = None
    return in_json(json.dumps(value, separators=(",", ":"), ensure_ascii=False))


def _join(items: object, separator: str) -> str:
    if items is None:
        return ""
    if isinstance(items, Mapping) and not isinstance(items, Struct):
        return separator.join(sorted(map(printed, items.values())))
    if not is_list(items):
        raise CallError(f"expected slice, got {type_name(items)}")
    return separator.join(map(printed, items))


def _split(text: str, separator: str) -> list[str]:
    return text.split(separator) if separator else list(text)


def _title(text: str) -> str:
    """Capitalize each word's first letter, and leave the others as they are."""
    return re.sub(r"(?<!\w)\w", lambda match: match[0].title(), text)


def _pad(text: str, before: int, after: int) -> str:
    return " " * before + text + " " * after if text else text


def _truncate(text: str, length: int) -> str:
    if length < 0:
        raise CallError(f"slice bounds out of range [:{length}]")
    return text[:length]


def _first(value: object, *_: object) -> object:
    return value


_TEXT = ("string",)

#: The functions that the docker CLI adds to Go's built-in ones.
FUNCTIONS: Mapping[str, Function] = {
    "json": Function(_json, ("any",)),
    "split": Function(_split, ("string", "string")),
    "join": Function(_join, ("any", "string")),
    "title": Function(_title, _TEXT),
    "lower": Function(str.lower, _TEXT),
    "upper": Function(str.upper, _TEXT),
    "pad": Function(_pad, ("string", "int", "int")),
    "truncate": Function(_truncate, ("string", "int")),
}
#: In a table's header, these functions return the column's name unchanged.
_HEADER_FUNCTIONS: Mapping[str, Function] = {
    name: Function(_first, ("any",), "any")
    for name in ("json", "split", "join", "title", "lower", "upper", "truncate", "slice", "index")
}
