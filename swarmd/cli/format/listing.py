"""Lists: rows of named columns, printed as a table, as JSON or by a template.  Pure.

Each list command builds rows that map column names to values, and names each column's heading.
`listed` then applies docker's `--format` and `-q`.
"""

from collections.abc import Mapping, Sequence

from swarmd.cli.format.cells import LabelsCell as LabelsCell  # noqa: PLC0414  re-exported
from swarmd.cli.format.cells import Row as Row  # noqa: PLC0414  re-exported
from swarmd.cli.format.tables import json_text
from swarmd.errors import InvalidArgumentError
lazy from swarmd.cli.format.rows import rendered

_ESCAPES = {r"\t": "\t", r"\n": "\n"}


def listed(
    rows: Sequence[Row],
    headings: Mapping[str, str],
    *,
    format_: str,
    default: str,
    is_quiet: bool,
    raw: Mapping[str, str] = frozendict(),
) -> str:
    """Format the rows of a list.

    `format_` is the user's `--format`. "" or "table" selects the `default` table, whose columns are
    separated by tabs.  The other values are "table TEMPLATE", "json", "raw", or a template for each
    row. "raw" prints a line for each entry of `raw`, which maps the line's name to a column and
    starts with the id.

    Raises:
        TemplateError: the template cannot be parsed or rendered.
    """
    rows = [dict(sorted(row.items())) for row in rows]
    if format_ in ("", "table"):
        format_ = "{{.ID}}" if is_quiet else f"table {default}"
    if format_ == "json":
        return "".join(json_text(row) + "\n" for row in rows)
    if format_ == "raw" and raw:
        lines = [f"{name}: {{{{.{column}}}}}" for name, column in raw.items()]
        format_ = lines[0] if is_quiet else "".join(f"{line}\n" for line in lines)
    source = format_.removeprefix("table").strip(" ")
    for escape, char in _ESCAPES.items():
        source = source.replace(escape, char)
    return rendered(rows, headings, source, is_table=format_.startswith("table"))


def parsed_filters(given: Sequence[str]) -> dict[str, list[str]]:
    """Group `--filter` values for a query: ("label=a", "name=b") gives {"label": ["a"], …}."""
    filters: dict[str, list[str]] = {}
    for text in given:
        name, _, value = text.partition("=")
        filters.setdefault(name.strip().lower(), []).append(value.strip())
    return filters


def filter_value(text: str) -> str:
    """Return `text` if it is a valid filter.

    Raises:
        InvalidArgumentError: it has no "=".
    """
    if "=" not in text:
        raise InvalidArgumentError("bad format of filter (expected name=value)")
    return text
